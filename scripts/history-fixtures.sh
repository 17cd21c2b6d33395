#!/usr/bin/env bash
# Regenerates tests/fixtures/histories: histories that Porcupine's types and etcd's robustness suite
# wrote, each with the verdict of the tool itself. Needs Go.
#
#   scripts/history-fixtures.sh [porcupine | 3.6 | 3.7]...      default: all
#
# Runs are not deterministic, so every regeneration gives other histories. For larger ones, set
# SUITE_FLAGS (see histories/suite.go) and DETCD_HISTORY_FIXTURES, a folder that the tests read.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
into=${DETCD_HISTORY_FIXTURES:-$here/../tests/fixtures/histories}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export CGO_ENABLED=0 GOFLAGS="${GOFLAGS:-} -mod=mod" GOWORK=off

# build NAME MODULES FILE...: builds $work/NAME/tool from files in histories/.
build() {
    local name=$1 modules=$2
    shift 2
    mkdir "$work/$name"
    (cd "$here/histories" && cp "$@" "$work/$name/")
    # shellcheck disable=SC2086
    (cd "$work/$name" && go mod init histories.invalid && go get $modules &&
        go build -trimpath -ldflags='-s -w' -o tool .)
}

# pack NAME: archives $work/out. Falsified copies differ in one file; the others become hard links.
pack() {
    local file original
    for file in "$work"/out/*/*/client-*/*.json; do
        original=$(dirname "$(dirname "$(dirname "$file")")")/recorded/client-${file##*/client-}
        if [ "$file" != "$original" ] && cmp -s "$file" "$original"; then
            ln -f "$original" "$file"
        fi
    done
    mkdir -p "$into"
    tar --sort=name --owner=0 --group=0 --mtime=@0 -C "$work/out" -c . | gzip -9n >"$into/$1.tar.gz"
    rm -rf "$work/out"
}

# suite MINOR PATCH: records with the suite of that patch version, against our pinned etcd. The
# suite is built on that etcd's modules, which Go's build cache already holds.
suite() {
    local etcd version
    etcd=$("$here/peers.sh" "$1" | cut -d= -f2)
    version=$("$etcd" --version | sed -n 's/^etcd Version: //p')
    build "$1" "go.etcd.io/etcd/tests/v3@v$2 go.etcd.io/etcd/server/v3@v$version" \
        suite.go falsify.go "suite-$1.go"
    # shellcheck disable=SC2086
    record() { "$work/$1/tool" ${SUITE_FLAGS:-} "${@:3}" "$etcd" "$work/out/$2" >/dev/null; }
    record "$1" etcd -traffic etcd
    record "$1" kubernetes -traffic kubernetes
    record "$1" rollback -fault rollback -members 1
    pack "robustness-$1"
}

[ $# -gt 0 ] || set -- porcupine 3.6 3.7
for tool in "$@"; do
    case $tool in
        porcupine)
            build porcupine github.com/anishathalye/porcupine@v1.1.0 porcupine.go
            "$work/porcupine/tool" "$work/out/memory"
            pack porcupine
            ;;
        3.6) suite 3.6 3.6.17 ;;
        3.7) suite 3.7 3.7.4 ;;
        *) echo "expected porcupine, 3.6 or 3.7, found $tool" >&2 && exit 2 ;;
    esac
done
