#!/usr/bin/env bash
# Finds or builds real etcd binaries. It is run as scripts/peers.sh, and is built into `detsim`.
#
#   scripts/peers.sh [--tools] [--no-build] [--official] MINOR...
#       MINOR is 3.4, 3.5, 3.6, 3.7 or all (3.5 to 3.7), or one patch, such as 3.7.2
#
# Prints one line per binary on standard output, `etcd-3.6=/path/to/etcd`, and with --tools also
# `etcdctl-3.6=` and `etcdutl-3.6=`. Progress and errors go to standard error. With --no-build,
# missing binaries are not built.
#
# Searches $DETCD_PEERS_DIR, then the cache ($XDG_CACHE_HOME/detcd-peers), both laid out as
# MINOR/etcd. A minor version stands for its pinned patch, and a binary of another patch counts as
# missing.
#
# Missing binaries are built from etcd's published Go modules. The toolchain and all build settings
# are pinned, so that every machine gets the same bytes. Without Go, or with --official, etcd's own
# release is downloaded into the cache's directory `official`, and verified by its SHA256SUMS.
# $DETSIM_ETCD_DOWNLOADS names a mirror. A file BINARY.origin says which of the two a binary is.
# 3.4 was not published as a usable module, so with Go it is unpacked from Debian's package.
#
# Exit codes: 0 all requested binaries were printed; 2 usage; 3 a binary is unavailable, with the
# reason on standard error. The binaries that were found are still printed.
set -uo pipefail

cache=${XDG_CACHE_HOME:-$HOME/.cache}/detcd-peers
downloads=${DETSIM_ETCD_DOWNLOADS:-https://github.com/etcd-io/etcd/releases/download}
toolchain=go1.26.8
directories=("${DETCD_PEERS_DIR:-}" "$cache" "$cache/official")
official=
command -v go >/dev/null || official=yes
missing=0
may_build=yes
binaries=(etcd)
minors=()

say() { echo "peers: $*" >&2; }

usage() {
    echo "usage: peers.sh [--tools] [--no-build] [--official] MINOR..." >&2
    echo "MINOR is 3.4 to 3.7, all (3.5 to 3.7), or one patch, such as 3.7.2" >&2
    exit 2
}

# module BINARY: the Go module whose root is the binary's main package.
module() {
    case $1 in
        etcd) echo go.etcd.io/etcd/server/v3 ;;
        *) echo "go.etcd.io/etcd/$1/v3" ;;
    esac
}

# patch_of MINOR: the patch version to build. It is pinned because a new etcd release would change
# what an old commit is compared with, and a release's modules are not all published at once. detcd
# reports these versions as its own (server/config/src/version.rs).
patch_of() {
    case $1 in
        3.5) echo 3.5.37 ;;
        3.6) echo 3.6.18 ;;
        3.7) echo 3.7.5 ;;
        *) echo "$1" ;;
    esac
}

# recorded BINARY PATCH: the SHA-256 of that build for Linux on x86-64, if we have recorded it.
recorded() {
    [ "$(uname -sm)" != "Linux x86_64" ] || sed -n "s/^$1 $2 //p" <<'SUMS'
etcd 3.5.0 ef1e2e404dad59d8cbe12717d8b6e146d9aca12e8203e19c9a2a43e8c2e0ad9d
etcdctl 3.5.0 e9451a8e4d50223d25604d3dc37de49efb2f4d4de77d583c68c965455a013934
etcdutl 3.5.0 3bc59f4fd7b522c7cc90f5e6dd031599a46d19020676b812d8f96a5b3183a1b9
etcd 3.6.18 ff44708bb3c9529b3c7ecaf0f3577804af9b18116012ef25d1c6778bf4e088d7
etcdctl 3.6.18 6b72c473f3c15233d89d0fd36d55478249a6c2a9f90cd365ed12e742252a5681
etcdutl 3.6.18 cd1b55069f991d630e0a495ace5b07a04ae14a1de9a25e51ba44000e51bd9593
etcd 3.7.5 6e30d77abde45beeb1363166ffad11d54669e4702936a8e4791ed930fb464de0
etcdctl 3.7.5 3311da57456b1749f9a9a01963e56f620fecbb886dd97e7e0d8e085bfb539115
etcdutl 3.7.5 703e0761bfaf639b74d729414da508d7a70d502767d47cc41052808450e62182
SUMS
}

sha256() { { sha256sum "$1" 2>/dev/null || shasum -a 256 "$1"; } | cut -c 1-64; }

# is_version BINARY_PATH VERSION: whether the binary runs and reports that minor or patch version.
is_version() {
    local said
    case $1 in
        */etcd) said=$("$1" --version 2>/dev/null) ;;
        *) said=$("$1" version 2>/dev/null) ;;
    esac
    grep -qiE "version: ${2//./\\.}(\.|\$)" <<<"$said"
}

# is_pinned BINARY_PATH PATCH: whether it was built with the pinned settings, here or elsewhere.
is_pinned() {
    grep -qs "^$toolchain " "$1.origin" || [ "$(sha256 "$1")" = "$(recorded "${1##*/}" "$2")" ]
}

# found BINARY MINOR: the path of an existing binary.
found() {
    local dir path
    for dir in "${directories[@]}"; do
        [ -n "$dir" ] || continue
        path=$dir/$2/$1
        # A patch may be in the directory of its minor version.
        if [ ! -x "$path" ] && is_version "$dir/${2%.*}/$1" "$2"; then path=$dir/${2%.*}/$1; fi
        [ -x "$path" ] || continue
        if [[ $dir == "$cache" && $2 != 3.4* ]] && ! is_pinned "$path" "$(patch_of "$2")"; then
            say "$path was not built with the pinned settings, so it is ignored"
            continue
        fi
        if is_version "$path" "$(patch_of "$2")"; then
            echo "$path"
            return 0
        fi
        say "$path is not $1 $(patch_of "$2"), so it is ignored"
    done
    return 1
}

# keep FILE DIRECTORY ORIGIN: installs a binary atomically, and records where it came from.
keep() {
    local name=${1##*/}
    mkdir -p "$2" && mv "$1" "$2/.$name.$$" &&
        echo "$3 $(sha256 "$2/.$name.$$")" >"$2/$name.origin" && mv "$2/.$name.$$" "$2/$name"
}

# attempt WHAT COMMAND...: runs a command in a temporary directory, and says why if it fails.
attempt() {
    local work started=$SECONDS
    work=$(mktemp -d) || return 1
    if (cd "$work" && "${@:2}") >"$work/log" 2>&1; then
        say "it took $((SECONDS - started)) s to $1"
    else
        say "cannot $1:"
        tail -n 5 "$work/log" | sed 's/^/peers:   /' >&2
    fi
    rm -rf "$work"
}

# Drops all of the user's Go settings, except for where modules come from and where they are kept.
pin_go() {
    local name kept=()
    for name in GOPROXY GOSUMDB GONOSUMDB GOINSECURE GOAUTH GOPATH GOMODCACHE GOCACHE; do
        kept+=("$name=$(go env "$name")")
    done
    unset "${!GO@}" "${!CGO_@}"
    export "${kept[@]}" GOENV=off GOWORK=off GOTOOLCHAIN=$toolchain GOAMD64=v1 CGO_ENABLED=0 \
        GOFLAGS=-mod=mod
    # Go 1.21 and later fetch the toolchain as a module.
    [ "$(go env GOVERSION)" = $toolchain ] || { echo "this go cannot run $toolchain" && false; }
}

compile() {
    local patch expected flags=-buildid=
    patch=$(patch_of "$2") expected=$(recorded "$1" "$patch")
    # The server keeps its debugging information, for gdb.
    [ "$1" = etcd ] || flags+=' -s -w'
    pin_go && go mod init peers.invalid/build && go get "$(module "$1")@v$patch" &&
        nice go build -trimpath -buildvcs=false -ldflags="$flags" -o "$1" "$(module "$1")" || return
    if [ -n "$expected" ] && [ "$(sha256 "$1")" != "$expected" ]; then
        echo "its SHA-256 is $(sha256 "$1"), not $expected: is this $toolchain modified?"
        echo "--server etcd=$patch-official uses etcd's own build instead"
        return 1
    fi
    keep "$1" "$cache/$2" $toolchain
}

# build BINARY MINOR: builds a binary into the cache.
build() {
    say "building $1 $2 from $(module "$1") with $toolchain, which can take minutes"
    attempt "build $1 $2" compile "$@"
}

fetch() {
    local tag name file expected
    [ "$(uname -s)" = Linux ] || { echo "only releases for Linux are downloaded" && return 1; }
    tag=v$(patch_of "$1")
    name=etcd-$tag-linux-$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
    for file in SHA256SUMS "$name.tar.gz"; do
        curl --fail --silent --show-error --location -o "$file" "$downloads/$tag/$file" || return
    done
    expected=$(sed -n "s/ [ *]$name\.tar\.gz\$//p" SHA256SUMS)
    if [ -z "$expected" ] || [ "$(sha256 "$name.tar.gz")" != "$expected" ]; then
        echo "$name.tar.gz does not have the checksum that SHA256SUMS lists (${expected:-none})"
        return 1
    fi
    tar --no-same-owner -xzf "$name.tar.gz" || return
    for file in "$name"/{etcdutl,etcdctl,etcd}; do
        [ ! -f "$file" ] || keep "$file" "$cache/official/$1" official || return
    done
}

# download BINARY MINOR: downloads the official release, with its tools, into the cache.
download() {
    [ "$1" = etcd ] || return 0
    say "downloading the official etcd $2 from $downloads"
    attempt "download etcd $2" fetch "$2"
}

# unpack_debian: etcd 3.4 out of Debian's packages, without installing them.
unpack_debian() {
    local work status=1
    if ! command -v apt-get >/dev/null || ! command -v dpkg-deb >/dev/null; then
        say "no apt-get and dpkg-deb: cannot unpack etcd 3.4"
        return 1
    fi
    work=$(mktemp -d) || return 1
    chmod 755 "$work"
    say "unpacking etcd 3.4 from Debian's packages"
    if (cd "$work" && apt-get download etcd-server etcd-client) >"$work/log" 2>&1; then
        for package in "$work"/*.deb; do dpkg-deb -x "$package" "$work/tree"; done
        keep "$work/tree/usr/bin/etcdctl" "$cache/3.4" debian &&
            keep "$work/tree/usr/bin/etcd" "$cache/3.4" debian && status=0
    else
        tail -n 3 "$work/log" | sed 's/^/peers:   /' >&2
    fi
    rm -rf "$work"
    return $status
}

# obtain BINARY MINOR: prints its line, or counts it as missing.
obtain() {
    local path
    if ! path=$(found "$1" "$2"); then
        case $may_build-$official-$1-$2 in
            *-etcdutl-3.4*) return 0 ;;
            no-*) ;;
            yes-yes-*) download "$1" "$2" ;;
            *-3.4) unpack_debian ;;
            *-3.4.*) [ -e "$cache/3.4/$1" ] || unpack_debian ;;
            *) build "$1" "$2" ;;
        esac
        path=$(found "$1" "$2") || {
            say "NO $1 $2 is in the cache or in \$DETCD_PEERS_DIR/$2"
            missing=1
            return 0
        }
    fi
    echo "$1-$2=$path"
}

for argument in "$@"; do
    case $argument in
        --no-build) may_build=no ;;
        --official) official=yes directories=("$cache/official") ;;
        --tools) binaries=(etcd etcdctl etcdutl) ;;
        all) minors+=(3.5 3.6 3.7) ;;
        3.[4-7] | 3.[4-7].[0-9] | 3.[4-7].[0-9][0-9]) minors+=("$argument") ;;
        *) usage ;;
    esac
done
[ ${#minors[@]} -gt 0 ] || usage

for minor in "${minors[@]}"; do
    for binary in "${binaries[@]}"; do
        obtain "$binary" "$minor"
    done
done
[ $missing -eq 0 ] || exit 3
