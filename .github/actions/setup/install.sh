#!/usr/bin/env bash
# Installs detsim, detcd and detcdutl for the later steps of a job. action.yml describes the variables.
#
#   install.sh download    gets the release that has the version of these files. If there is none,
#                          it sets the output `build` to a cache key for the sources
#   install.sh build       builds these files, unless the programs were restored from the cache
set -euo pipefail
fail() { echo "::error::$*" && exit 1; }

[ "$(uname -sm)" = "Linux x86_64" ] || fail "detsim needs a runner with Linux on x86-64"
sources=$(realpath "$(dirname "$0")/../../..")
setting() { sed -n "s/^$1 = \"\(.*\)\"/\1/p" "$sources/Cargo.toml"; }
version=$(setting version)
name=detsim-$version-x86_64-linux
root=$RUNNER_TEMP/detsim

# github TYPE URL: only the API serves the files of a private repository. curl does not pass the
# token on when it is redirected to another host.
github() {
    curl -fsSL --retry 3 -H "Accept: application/$1" \
        -H @<([ -z "${TOKEN:-}" ] || echo "Authorization: Bearer $TOKEN") "$2"
}

# The hash of all that the programs are built from, and of the C library that they are linked with.
sources_key() (
    cd "$sources"
    {
        getconf GNU_LIBC_VERSION
        find Cargo.* .cargo reports scenarios server sim -type f -print0 | sort -z | xargs -0 sha256sum
    } | sha256sum | cut -c 1-32
)

download() {
    local release file url
    if [ -z "${DOWNLOADS:-}" ] &&
        ! release=$(github json "$GITHUB_API_URL/repos/$REPOSITORY/releases/tags/v$version"); then
        echo "::notice::$REPOSITORY shows no release v$version, so detsim is built from its sources"
        echo "build=detsim-build/$(sources_key)" >>"$GITHUB_OUTPUT"
        return
    fi
    for file in SHA256SUMS "$name.tar.gz"; do
        if [ -n "${DOWNLOADS:-}" ]; then
            curl -fsSL --retry 3 -O "$DOWNLOADS/$file"
        else
            url=$(jq -er --arg file "$file" '.assets[] | select(.name == $file).url' <<<"$release") &&
                github octet-stream "$url" >"$file"
        fi || fail "cannot download $file from ${DOWNLOADS:-the release v$version}"
    done
    sha256sum --check --ignore-missing SHA256SUMS
    tar -xf "$name.tar.gz" --strip-components=1
    announce
}

build() {
    local rust profile=${DETSIM_PROFILE:-release} cargo=(cargo)
    if [ ! -x bin/detsim ]; then
        rust=$(setting rust-version)
        if ! printf '%s\n' "$rust" "$(cargo --version | cut -d ' ' -f 2)" | sort --check=quiet -V; then
            command -v rustup >/dev/null || fail "building detsim needs Rust $rust, or rustup"
            rustup toolchain install "$rust" --profile minimal --no-self-update
            cargo=(rustup run "$rust" cargo)
        fi
        (cd "$sources" && "${cargo[@]}" build --locked --profile "$profile" --target-dir target \
            --bin detsim --bin detcd --bin detcdutl)
        install -D -t bin "$sources/target/${profile/#dev/debug}"/{detsim,detcd,detcdutl}
    fi
    announce
}

announce() {
    bin/detsim --version
    echo "$root/bin" >>"$GITHUB_PATH"
}

mkdir -p "$root"
cd "$root"
case ${1:-} in
    download) download ;;
    build) build ;;
    *) fail "the head of $0 lists its commands" ;;
esac
