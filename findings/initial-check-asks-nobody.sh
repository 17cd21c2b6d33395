#!/usr/bin/env bash
# etcd 3.5.37: the initial corruption check passes a damaged member that has not taken a raft
# snapshot yet.
#
# Expected: with `--experimental-initial-corrupt-check`, a member compares its hash with its peers'
# and refuses to start if they differ.
# Instead: at that point it knows its peers only from its last raft snapshot. Without one it asks
# nobody, logs that the check has passed, and serves the damaged value.
# Why it matters: the first snapshot comes after 100,000 entries. A quiet cluster, or one made to
# try the check, is without it for a long time.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/lib.sh"

etcd_tool etcd 3.5.37
etcd=$tool
etcd_tool etcdctl 3.7.4

# start MEMBER: of the cluster in $folder, which takes a snapshot every $entries entries.
start() {
    "$etcd" --name "m$1" --data-dir "$folder/$1" --snapshot-count "$entries" \
        --experimental-initial-corrupt-check \
        --listen-client-urls "${urls[$1]}" --advertise-client-urls "${urls[$1]}" \
        --listen-peer-urls "${urls[$1 + 2]}" --initial-advertise-peer-urls "${urls[$1 + 2]}" \
        --initial-cluster "m0=${urls[2]},m1=${urls[3]}" >"$folder/$1.log" 2>&1 &
    started+=($!)
}

ask() {
    "$tool" --endpoints "${urls[1]}" --dial-timeout 15s --command-timeout 15s "$@" 2>"$work/errors"
}

damage() {
    local entries=$1 folder=$work/$1 urls=()
    mkdir "$folder"
    for _ in 1 2 3 4; do
        free_port
        urls+=("http://127.0.0.1:$port")
    done
    start 0
    start 1
    for _ in $(seq 10); do ask put key sound-value >"$work/answer"; done
    kill $!
    wait $!
    perl -pi -e 's/sound-value/round-value/g' "$folder/1/member/snap/db"
    start 1
    echo "a snapshot every $entries entries:"
    ask get key --consistency=s --print-value-only || echo "no answer"
    grep -oE -m 1 'corruption checking passed|found data inconsistency' "$folder/1.log"
}

both() {
    damage 5
    damage 100000
}

shows both <<'END'
a snapshot every 5 entries:
no answer
found data inconsistency
a snapshot every 100000 entries:
round-value
corruption checking passed
END
