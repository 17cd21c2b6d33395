#!/usr/bin/env bash
# Exports bugs of etcd with the `detsim` on the PATH. Each script must show its bug on real
# processes of the release that has it, and must pass on a release that does not.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# The operator loses a write here. Before that, the script takes the steps that no bug below has.
cat >steps.scenario <<'END'
cluster n1
start n1
put a 1
save monday
pause n1
wait 100ms
resume n1
stop n1
restore n1 wipe from=monday
start n1
put a 2
kill n1
start n1 wipe
get a
check all
END

wrong=0
while read -r scenario broken sound; do
    said=$(detsim replay "$scenario" --seed 1 --server "etcd=$broken" --export bug </dev/null)
    grep 'showed the bug in [3-5] of 5' <<<"$said" || { echo "$said" && wrong=$((wrong + 1)); }
    if [ -n "$sound" ]; then
        ETCD=$("$root/scripts/peers.sh" "$sound" | cut -d= -f2-) bug/reproduce.sh >log </dev/null ||
            { cat log && echo "$scenario does not pass on $sound" && wrong=$((wrong + 1)); }
    fi
    rm -r bug
done <<'END'
etcd/compaction-drops-deletion 3.5.0 3.5
etcd/failed-txn-applied-by-peers 3.5.0 3.7
etcd/resumed-compaction-drops-deletion 3.5.16 3.5
etcd/since-3.7/restart-applies-refused-update 3.7 3.6
etcd/leases/two-leases-hold-one-lock 3.7
etcd/reported/negative-lease-forgotten 3.5.0 3.6
steps.scenario 3.6
END
[ "$wrong" -eq 0 ]
