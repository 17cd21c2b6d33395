#!/usr/bin/env bash
# etcd grpc-proxy 3.7.5: with a leasing prefix, the proxy still counts a key that it has deleted.
#
# Expected: a linearizable read has the same count through the proxy as from a member.
# Instead: after a delete through the proxy, its cached answer has no pair, but keeps the count 1.
# Why it matters: clients often test whether a key exists by that count.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

start_etcd 3.7.5
start_proxy 3.7.5 --experimental-leasing-prefix owners/
etcd_tool etcdctl 3.7.5

count() { "$tool" --endpoints "$1" get job --write-out fields | grep -oP '"Count" : \K\d+'; }

converse() {
    "$tool" --endpoints "$proxy" put job running >/dev/null
    echo "after the put: the proxy counts $(count "$proxy"), and the member $(count "$endpoint")"
    "$tool" --endpoints "$proxy" del job >/dev/null
    echo "after the delete: the proxy counts $(count "$proxy"), and the member $(count "$endpoint")"
}

shows converse <<'END'
after the put: the proxy counts 1, and the member 1
after the delete: the proxy counts 1, and the member 0
END
