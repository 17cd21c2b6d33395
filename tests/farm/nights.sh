# shellcheck shell=bash
# What the tests of both schedulers share. It starts the test again as root, in namespaces of its
# own: the servers can reach only loopback, and they all end with the test.
set -euo pipefail
root=$(realpath "$(dirname "$0")/../..")

if [ $$ -ne 1 ]; then
    ETCD=$("$root/scripts/peers.sh" --no-build 3.7 | cut -d= -f2-)
    sudo=()
    [ "$(id -u)" -eq 0 ] || sudo=(sudo -n)
    exec "${sudo[@]}" env -i PATH="$PATH:/usr/sbin" ETCD="$ETCD" \
        unshare --net --uts --pid --mount-proc --kill-child "$0"
fi
ip link set lo up
hostname localhost
work=$(mktemp -d)
chmod 755 "$work"
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
cd "$work"
export HOME=$work

fail() {
    find . -name '*.log' -not -path '*.members/*' -exec tail -v -n 12 {} + >&2
    echo "FAILED: $*" >&2
    exit 1
}

trap 'fail "$BASH_COMMAND"' ERR

# same WHAT EXPECTED FOUND
same() {
    [ "$2" = "$3" ] || fail "$1: expected $2, found $3"
    echo "ok: $1"
}

# await COMMAND...
await() {
    local limit=$((SECONDS + 240))
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$limit" ] || fail "not in time: $*"
        sleep 0.3
    done
}

# The runs in a directory's log, as lines of scenario, seed and verdict.
runs() { jq -r '.outline // empty | "\(.scenario) \(.seed) \(.verdict)"' "$1/sweep.jsonl"; }

# The first night has 60 seeds in two shards. The first shard also runs `bug.scenario`, before its
# seeds, so it is evicted with a failure in hand.
printf '%s\n' 'cluster n1 n2 n3' 'start all' 'put a 1' 'get a' 'check all' >sound.scenario
printf '%s\n' 'seed 1' 'cluster n1' 'start all' 'put a 1' 'get a; expect value=2' >bug.scenario
# shellcheck disable=SC2034
first_night=(sound.scenario bug.scenario --seeds=60 --shrink=0s)

is_halfway() { [ "$(wc -l <"$1/sweep.jsonl")" -ge 15 ]; }

# check_first_night DIRECTORY LOG-OF-THE-EVICTED-SHARD
check_first_night() {
    grep -E '^resuming after [12][0-9] runs' "$2" || fail "the shard did not resume halfway"
    same "each seed ran once, and the eviction failed none" \
        "$(echo bug.scenario 1 unmet && seq -f 'sound.scenario %g passed' 60)" \
        "$(runs "$1/report" | sort -k1,1 -k2n)"
    same "the archive counts each run once" '[60,1,[],"etcd"]' "$(
        jq -c '.night | [.tally.passed, .tally.failed, .gaps, .environment.servers[].name]' \
            detsim-archive/nights/00001.json
    )"
}

# The second night adds two generated scenarios. It is green, although it meets the bug again.
# shellcheck disable=SC2034
second_night=(sound.scenario bug.scenario swarm --seeds=2 --shrink=0s)
mute() { jq -r '.night.failures | keys[]' "$1/report/night.json" >detsim-muted.txt; }
check_second_night() {
    same "the next night has the muted bug and the next seeds" \
        "$(echo bug.scenario 1 unmet && printf '%s passed\n' {sound.scenario,swarm}\ {61,62})" \
        "$(runs "$1/report" | sort)"
}
