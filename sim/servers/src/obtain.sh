#!/usr/bin/env bash
# Finds or builds real etcd binaries. It is run as scripts/peers.sh, and is built into `detsim`.
#
#   scripts/peers.sh [--tools] [--no-build] MINOR...
#       MINOR is 3.4, 3.5, 3.6, 3.7 or all (3.5 to 3.7), or one patch, such as 3.7.2
#
# Prints one line per binary on standard output, `etcd-3.6=/path/to/etcd`, and with --tools also
# `etcdctl-3.6=` and `etcdutl-3.6=`. Progress and errors go to standard error. With --no-build,
# missing binaries are not built.
#
# Searches $DETCD_PEERS_DIR, then the cache ($XDG_CACHE_HOME/detcd-peers), both laid out as
# MINOR/etcd. A minor version stands for its pinned patch, and a binary of another patch counts as
# missing. Missing binaries are built from etcd's published Go modules, in a temporary module, with
# the local Go configuration. 3.4 was not published as a usable module, so it is unpacked from
# Debian's package, if Debian ships that version.
#
# Exit codes: 0 all requested binaries were printed; 2 usage; 3 a binary is unavailable, with the
# reason on standard error. The binaries that were found are still printed.
set -uo pipefail

cache=${XDG_CACHE_HOME:-$HOME/.cache}/detcd-peers
missing=0
may_build=yes
binaries=(etcd)
minors=()

say() { echo "peers: $*" >&2; }

usage() {
    echo "usage: peers.sh [--tools] [--no-build] MINOR..." >&2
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
# reports these versions as its own (server/src/version.rs).
patch_of() {
    case $1 in
        3.5) echo 3.5.37 ;;
        3.6) echo 3.6.18 ;;
        3.7) echo 3.7.5 ;;
        *) echo "$1" ;;
    esac
}

# is_version BINARY_PATH VERSION: whether the binary runs and reports that minor or patch version.
is_version() {
    local said
    case $1 in
        */etcd) said=$("$1" --version 2>/dev/null) ;;
        *) said=$("$1" version 2>/dev/null) ;;
    esac
    grep -qiE "version: ${2//./\\.}(\.|\$)" <<<"$said"
}

# found BINARY MINOR: the path of an existing binary.
found() {
    local dir path
    for dir in "${DETCD_PEERS_DIR:-}" "$cache"; do
        [ -n "$dir" ] || continue
        path=$dir/$2/$1
        # A patch may be in the folder of its minor version.
        if [ ! -x "$path" ] && is_version "$dir/${2%.*}/$1" "$2"; then path=$dir/${2%.*}/$1; fi
        [ -x "$path" ] || continue
        if is_version "$path" "$(patch_of "$2")"; then
            echo "$path"
            return 0
        fi
        say "$path is not $1 $(patch_of "$2"), passing it over"
    done
    return 1
}

# build BINARY MINOR: builds a binary and installs it atomically in the cache.
build() {
    local work log started=$SECONDS
    if ! command -v go >/dev/null; then
        say "no go command: cannot build $1 $2 (put a binary at \$DETCD_PEERS_DIR/$2/$1)"
        return 1
    fi
    mkdir -p "$cache/$2" || return 1
    work=$(mktemp -d) || return 1
    log=$work/log
    say "building $1 $2 from $(module "$1"), which can take minutes"
    (
        cd "$work" &&
            export CGO_ENABLED=0 GOFLAGS="${GOFLAGS:-} -mod=mod" GOWORK=off &&
            go mod init peers.invalid/build &&
            go get "$(module "$1")@v$(patch_of "$2")" &&
            nice go build -trimpath -ldflags='-s -w' -o "$work/out" "$(module "$1")" &&
            mv "$work/out" "$cache/$2/.$1.$$" &&
            mv "$cache/$2/.$1.$$" "$cache/$2/$1"
    ) >"$log" 2>&1
    local status=$?
    if [ $status -ne 0 ]; then
        say "cannot build $1 $2:"
        tail -n 5 "$log" | sed 's/^/peers:   /' >&2
    else
        say "built $1 $2 in $((SECONDS - started)) s"
    fi
    rm -rf "$work"
    return $status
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
        mkdir -p "$cache/3.4" &&
            cp "$work"/tree/usr/bin/etcd "$work"/tree/usr/bin/etcdctl "$cache/3.4/" && status=0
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
        case $may_build-$1-$2 in
            *-etcdutl-3.4*) return 0 ;;
            no-*) ;;
            *-3.4) unpack_debian ;;
            *-3.4.*) [ -e "$cache/3.4/$1" ] || unpack_debian ;;
            *) build "$1" "$2" ;;
        esac
        path=$(found "$1" "$2") || {
            say "NO $1 $2: whatever needs it cannot run"
            missing=1
            return 0
        }
    fi
    echo "$1-$2=$path"
}

for argument in "$@"; do
    case $argument in
        --no-build) may_build=no ;;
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
