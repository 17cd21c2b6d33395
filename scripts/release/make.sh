#!/usr/bin/env bash
# Makes the files of a release in target/dist. README.md, beside this script, describes them.
#
#   scripts/release/make.sh [--from DIRECTORY] [--base IMAGE] [--tag TAG]
#
#   --from   packs the detsim, detcd and detcdutl of this directory, instead of building them
#   --base   builds the image on this Debian, instead of the one that the Dockerfile names
#   --tag    fails unless this is the version's tag, and the changelog has a section for it
set -euo pipefail
umask 022
fail() { echo "release: $*" >&2 && exit 1; }

etcd=3.7 from='' tag='' glibc='' build=()
while [ $# -gt 0 ]; do
    case $1 in
        --from) from=$(realpath -e "$2") ;;
        --base) build=(--build-arg "BASE=$2") ;;
        --tag) tag=$2 ;;
        *) fail "$1 is no option; the head of $0 lists them" ;;
    esac
    shift 2
done
cd "$(dirname "$0")/../.."
export CONTAINERS_CONF=$PWD/scripts/release/containers.conf
[ "$(uname -sm)" = "Linux x86_64" ] || fail "releases are made on Linux on x86-64"
for tool in cargo go jq micromamba podman python3 runc; do
    command -v $tool >/dev/null || fail "$tool is not installed"
done

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
notes=$(awk -v it="$version" '/^## / { within = $2 == it; next } within' CHANGELOG.md)
# Relative links lead nowhere from the page of a release.
notes=$(sed -E 's/\[([^]]*)\]\([^:)]*\)/\1/g' <<<"$notes")
if [ -n "$tag" ]; then
    [ "$tag" = "v$version" ] || fail "the tag is $tag, but Cargo.toml says $version"
    [ -n "$notes" ] || fail "CHANGELOG.md has no section \`## $version\`"
fi

if [ -z "$from" ]; then
    glibc=2.34
    compiler=$(scripts/release/sysroot.sh $glibc)/bin/x86_64-conda-linux-gnu-gcc
    CC=$compiler CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER=$compiler \
        cargo build --locked --release -p detsim-cli -p detcd-shell --bins
    from=${CARGO_TARGET_DIR:-target}/release
fi
[[ $("$from/detsim" --version) == "detsim $version "* ]] || fail "$from/detsim is not $version"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
rm -rf target/dist
mkdir -p target/dist

# The archive has the layout of /usr/local and ~/.local, so that unpacking it there installs it.
name=detsim-$version-x86_64-linux
root=$work/$name
doc=$root/share/doc/detsim
install -D -t "$root/bin" "$from"/{detsim,detcd,detcdutl}
install -D -m 644 -t "$doc" LICENSE server/shell/detcd.service
scripts/release/licences.sh rust >"$doc/licences-of-crates.txt"
cp "$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html" "$doc/licences-of-rust.html"
for file in bash-completion/completions/% zsh/site-functions/_% fish/vendor_completions.d/%.fish; do
    mkdir -p "$root/share/${file%/*}"
    "$from/detsim" completions "${file%%[-/]*}" >"$root/share/${file/\%/detsim}"
    "$from/detcdutl" completion "${file%%[-/]*}" >"$root/share/${file/\%/detcdutl}"
done
scripts/release/book/build.sh "$doc"
# The guides run these files.
git ls-files docs/applications scripts/farm ':!*.md' | xargs cp --parents -t "$doc"
tar --create --directory "$work" --sort=name --owner=0 --group=0 --numeric-owner \
    --mtime="@$(git log -1 --format=%ct)" "$name" | gzip >"target/dist/$name.tar.gz"

mkdir -p "$root/lib/etcd"
ln -s ../../bin "$root/lib/etcd/$etcd"
scripts/peers.sh --tools $etcd | while IFS='=' read -r _ program; do
    cp "$program" "$program.origin" "$root/bin"
done
scripts/release/licences.sh go "$root"/bin/{etcd,etcdctl,etcdutl} >"$doc/licences-of-etcd.txt"
build+=(--quiet --network host --file scripts/release/Dockerfile)
podman build "${build[@]}" --target bare --tag detsim-bare "$root"
podman build "${build[@]}" --tag "detsim:$version" "$root"
podman save --quiet "detsim:$version" | gzip >"target/dist/detsim-$version-image.tar.gz"

! objdump -p "$root"/bin/det* | grep -E '^ *(RPATH|RUNPATH) ' || fail "a program names a directory"
needed=$(objdump -p "$root"/bin/det* | sed -n 's/.* GLIBC_\([0-9]\)/\1/p' | sort -V | tail -n 1)
glibc=${glibc:-$needed}
printf '%s\n' "$needed" "$glibc" | sort --check=quiet -V || fail "glibc $needed is needed"
cd target/dist
printf 'The programs need Linux on x86-64, with glibc %s or later.\n%s\n' "$glibc" "$notes" \
    >notes.txt
sha256sum -- *.tar.gz | tee SHA256SUMS
