#!/usr/bin/env bash
# `etcd grpc-proxy` 3.7.4: after one compaction through it, the proxy caches no more reads of
# current values.
#
# Expected: repeated serializable reads come from the proxy's cache. A compaction concerns only
# reads of old revisions.
# Instead: an answer is cached only if the request's revision lies above the compacted one, and a
# request for the newest has revision 0.
# Why it matters: the load that the proxy kept from the cluster returns with the first compaction,
# and stays until the proxy is restarted.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

start_etcd 3.7.4
free_port
proxy=127.0.0.1:$port
"$tool" grpc-proxy start --endpoints "$endpoint" --listen-addr "$proxy" \
    --advertise-client-url "$proxy" >"$work/proxy.log" 2>&1 &
started+=($!)
etcd_tool etcdctl 3.7.4

ask() {
    "$tool" --endpoints "$proxy" --dial-timeout 20s "$@" >"$work/answer"
}

served() {
    curl --silent "http://$endpoint/metrics" |
        awk '/^grpc_server_started_total.*"Range"/ { count += $2 } END { print count + 0 }'
}

read_often() {
    local before
    ask put key "$1"
    before=$(served)
    for _ in $(seq 10); do ask get key --consistency=s; done
    echo "$1 the compaction, reads that reach etcd: $(($(served) - before)) of 10"
}

converse() {
    read_often before
    ask compact 2
    read_often after
}

shows converse <<'END'
before the compaction, reads that reach etcd: 1 of 10
after the compaction, reads that reach etcd: 10 of 10
END
