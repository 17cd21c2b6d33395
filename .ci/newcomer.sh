#!/usr/bin/env bash
# Runs the two commands of the README's "Try it" as a newcomer does: without root, in a fresh clone,
# with an empty home directory, and without etcd, Go or protoc. Prints the time that each takes.
#
#   .ci/newcomer.sh [COMMIT]      HEAD by default; changes that are not committed are left out
set -euo pipefail

# The part that runs as the newcomer.
try() {
    local commands lines
    local TIMEFORMAT='newcomer: %0R s, with %0U s of user and %0S s of system CPU time'
    rm -r .cache
    git -c advice.detachedHead=false clone --quiet "$1/repository.bundle" detcd
    cd detcd
    git checkout --quiet "$2"
    mapfile -t commands < <(sed -n '/^## Try it/,/^```$/p' README.md | sed '1,/^```sh/d; $d')
    [ ${#commands[@]} -eq 2 ] || fail "the README has ${#commands[@]} commands to try, not 2"

    echo "newcomer: as user $(id -u), ${commands[0]}"
    time bash -c "${commands[0]}" 2>&1 | tee ../first.txt
    echo "newcomer: ${commands[1]}"
    time bash -c "${commands[1]}"

    lines=$(sed '1,/^ *Running /d' ../first.txt | wc -l)
    ((lines > 0 && lines <= 30)) || fail "after its build, the first command prints $lines lines"
    [ -z "$(git status --short)" ] || fail "the clone has changed: $(git status --short)"
}

fail() { echo "newcomer: $*" >&2 && exit 1; }

cd "$(dirname "$0")/.."
commit=$(git rev-parse --verify "${1:-HEAD}")
machine=$(mktemp -d)
trap 'rm -rf "$machine"' EXIT
chmod 755 "$machine"
git bundle create --quiet "$machine/repository.bundle" HEAD

# The toolchain may be in a home directory that only its owner can enter.
rust=$(rustc --print sysroot)
mkdir "$machine"/{rust,bin}
cp -a "$rust"/{bin,lib} "$machine/rust"
ln -s /usr/bin/* "$machine/bin"
rm -f "$machine"/bin/{go,gofmt,etcd*,protoc,micromamba}

# Only what says how to reach the crate registry is passed on.
mapfile -t network < <(env | grep -iE '^(https?_proxy|no_proxy|SSL_CERT_|CARGO_HTTP_)')
env -i "${network[@]}" HOME="$machine" PATH="$machine/rust/bin:$machine/bin" \
    .ci/ordinary-user.sh bash -euo pipefail -c "$(declare -f try fail); try \"\$@\"" \
    newcomer "$machine" "$commit"
