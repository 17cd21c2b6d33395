#!/usr/bin/env bash
# Uses HEAD through a Git URL, as the README and the guides say, outside this repository.
#
#   scripts/release/from-git.sh programs   installs detsim, deletes its sources, and runs the three jobs
#   scripts/release/from-git.sh library    runs the first example of the Rust guide in a new crate
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/release/jobs.sh
. scripts/release/jobs.sh
repository=$PWD
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
git clone --quiet --bare . "$work/origin"

# A home of Cargo's own holds the only checkout. It shares the downloaded crates, and the way to them.
mkdir "$work"/{cargo,user}
for shared in "${CARGO_HOME:-$HOME/.cargo}"/{registry,config.toml}; do
    [ ! -e "$shared" ] || ln -s "$shared" "$work/cargo"
done
export CARGO_HOME=$work/cargo CARGO_TARGET_DIR=$work/target
unset RUSTC_WORKSPACE_WRAPPER
cd "$work/user"

with_url() { sed "s,https://github.com/OWNER/REPO,file://$work/origin,"; }

programs() {
    cp "$repository"/{README.md,tests/fixtures/rehearsals/sound/etcd.service} .
    # An optimized build would take longer than a job may.
    bash -xc "$(grep -m1 '^cargo install ' README.md | with_url) --debug"
    rm -rf "$work"/{origin,target,cargo/git}
    PATH=$CARGO_HOME/bin:$PATH
    three_jobs
    gives 0 'server: detcd' detsim run bootstrap/new-three --seed 1 --world sandbox
}

# first_block LANGUAGE: the guide's first block of code in that language.
first_block() {
    awk -v start="\`\`\`$1" '/^```/ && within { exit } within; index($0, start) == 1 { within = 1 }' \
        "$repository/docs/applications/rust.md"
}

library() {
    local protoc
    protoc=$("$repository/scripts/clients/protoc.sh")
    PATH=$PATH:${protoc%/*}
    cargo init --quiet --lib --vcs none
    first_block toml | with_url >>Cargo.toml
    mkdir tests
    first_block rust >tests/first.rs
    gives 0 '^test result: ok. 1 passed' cargo test --test first
    cargo tree --prefix none --format '{p} {f}' >features
    gives 0 '^slog v\S+ default,nested-values,std$' grep -m1 '^slog ' features
}

case ${1:-} in
    programs) programs ;;
    library) library ;;
    *) fail "the head of $0 lists its commands" ;;
esac
