#!/usr/bin/env bash
# Tests the promises of docs/compatibility.md on the files in tests/fixtures/releases.
#
#   tests/compatibility.sh DETSIM            uses the files of every release
#   tests/compatibility.sh --write DETSIM    first writes those of DETSIM's version anew
#
# A release has `files.tar.gz`, which no formatter or replacement of text can bring up to date, and
# `expected.txt`, which says what that release made of them. Later ones may only say more.
set -euo pipefail
shopt -s inherit_errexit
export LC_ALL=C

writes=
if [ "${1:-}" = --write ]; then writes=yes && shift; fi
program=$(realpath "${1:?usage: compatibility.sh [--write] DETSIM}")
root=$(realpath "$(dirname "$0")/..")
releases=$root/tests/fixtures/releases
read -r _ version _ simulation _ < <("$program" --version)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Files name the programs that wrote them, and must not name anybody's home directory.
ln -s "$program" "$work/detsim"
PATH=$work:$PATH
get_etcd() { cp "$("$root/scripts/peers.sh" "$1" | cut -d= -f2-)" "$work/etcd"; }
etcd=--server=etcd=$work/etcd
bench=(bench --zones a=1 --load 100/s --time 1s)

# What a release did, and a later one deliberately does not. The changelog explains each line.
# Since 0.3.0, a failure of an earlier night makes a night red only if it occurs again.
CHANGED='red-night: exit 7'

exits() {
    local code=0
    detsim "${@:2}" &>"$work/log" || code=$?
    [ "$code" -eq "$1" ] || { cat "$work/log" && echo "exit $code: detsim ${*:2}" && exit 1; } >&2
}

scenario() { printf '%s\n' 'cluster n1 n2 n3' 'start all' 'put a 1' "${@:2}" >"$1.scenario"; }

write_files() {
    scenario passed 'get a; expect value=1' 'check all'
    scenario unmet 'get a; expect value=2'
    scenario safety 'wait 1s' 'kill all' 'start n1 n2 wipe state=new' 'get a via=n1' 'check all'
    scenario undecided 'check locks'
    scenario invalid 'no such statement'
    (cd "$root" && git ls-files 'scenarios/*.scenario' ':!scenarios/planted' |
        xargs cp --parents -t "$OLDPWD")

    get_etcd 3.7
    "$work/etcd" --version | sed -n 's/^etcd Version: //p' >etcd-release
    exits 1 replay safety.scenario --seed 1 --bundle loop.bundle
    exits 7 replay unmet.scenario --seed 1 --bundle sandbox.bundle "$etcd"
    tar -xf loop.bundle run.plan run.json
    exits 7 nightly unmet.scenario --seeds 2 --shrink 0s
    echo 'expect/answer in unmet.scenario  # on purpose' >acknowledged.txt
    detsim "${bench[@]}" --json >baseline.json 2>/dev/null
    rm -r detsim-out
}

# observe NAME FILTER ARGUMENT...: prints detsim's exit code, and what jq makes of its JSON.
observe() {
    local code=0
    detsim "${@:3}" --json >output 2>>"$work/log" </dev/null || code=$?
    echo "$1: exit $code"
    jq -r --arg name "$1" --arg simulation "$simulation" '
        def fields($at): to_entries[] | "field \($at).\(.key) \(.value | type)";
        def verdict: "verdict \([.verdict, .signature])";
        def trace: "\($simulation) trace \(.trace_hash)";
        "\($name): \('"$2"')"' output
}

observe_all() {
    get_etcd "$(cat etcd-release)"
    for name in passed unmet safety undecided invalid; do
        observe "$name" 'verdict, trace' run "$name.scenario" --seed 1 --shrink 0s
    done
    exits 0 fmt scenarios
    observe plan 'verdict, trace, fields("")' run run.plan --shrink 0s
    observe record 'verdict, fields("")' check run.json
    observe bundle 'verdict, trace' replay loop.bundle
    observe etcd-bundle 'verdict, trace' replay sandbox.bundle --yes "$etcd"
    observe sweep 'select(.seed) | trace' sweep --seeds 1..3
    observe archived-run 'verdict, trace' replay unmet.scenario --seed 2 --archive detsim-archive
    # This scenario passes, and the archive has a failure of another. See `CHANGED`.
    night='.night | "night \(.number) from seed \(.first_seed)"'
    observe red-night "$night" nightly passed.scenario --seeds 1
    observe green-night 'fields(""), (.failures[] | fields(".failures[]")),
        (.night | fields(".night"), (.tally | fields(".night.tally")))' \
        nightly unmet.scenario --seeds 1 --shrink 0s --acknowledged acknowledged.txt
    observe baseline 'fields(""), (.subjects[] | fields(".subjects[]"),
        (.medians | fields(".subjects[].medians"), (.[] | fields(".subjects[].medians[]"))))' \
        "${bench[@]}" --sync 20ms --baseline baseline.json
}

# observe_release DIRECTORY
observe_release() (
    cd "$(mktemp -d -p "$work")"
    tar -xf "$1/files.tar.gz"
    observe_all | sort -u
)

if [ -n "$writes" ]; then
    mkdir -p "$work/new" "$releases/$version"
    cd "$work/new"
    write_files
    tar --sort=name --owner=0 --group=0 --mtime=@0 -czf "$releases/$version/files.tar.gz" .
    observe_release "$releases/$version" >"$releases/$version/expected.txt"
fi

for release in "$releases"/*; do
    observe_release "$release" >"$work/found"
    # A trace is promised only within its simulation version.
    broken=$(awk -v now="$simulation" '$2 !~ /^simulation=/ || $2 == now' "$release/expected.txt" |
        grep -vxF "$CHANGED" | sort | comm -23 - "$work/found")
    grep -qx 'red-night: exit 0' "$work/found" || broken+='red-night is not green'
    if [ -n "$broken" ]; then
        cat "$work/log"
        printf '%s\n' "This held in ${release##*/}, and no longer does:" "$broken" "This is new:"
        sort "$release/expected.txt" | comm -13 - "$work/found"
        exit 1
    fi
    echo "the files of ${release##*/} are still valid"
done
[ -d "$releases/$version" ] || { echo "$version has no files yet: use --write" && exit 1; }
