#!/usr/bin/env bash
# etcd grpc-proxy 3.6.17: who reads all keys never sees what was written through the same proxy.
#
# Expected: serializable reads may be old, and the proxy answers them from its cache. But it drops
# what a write through it has changed: a prefix that was read before shows a new key at once.
# Instead: answers for ranges without an end, all keys or all from one on, are not dropped. They do
# not age either: the same old answer comes until somebody reads the same range linearizably.
# Why it matters: a list of everything is what backups, dashboards and checks of replicas read, and
# serializably to spare the cluster. Behind a proxy it stands still while its parts move.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

start_etcd 3.6.17
free_port
proxy=127.0.0.1:$port
"$tool" grpc-proxy start --endpoints "$endpoint" --listen-addr "$proxy" \
    --advertise-client-url "$proxy" >"$work/proxy.log" 2>&1 &
started+=($!)
etcd_tool etcdctl 3.6.17

converse() {
    local ask=("$tool" --endpoints "$proxy") key
    for key in job/1 job/2; do
        "${ask[@]}" put "$key" "" >"$work/answer"
        echo "written: $key"
        "${ask[@]}" get job/ --prefix --keys-only --consistency=s | xargs echo "  below job/:"
        "${ask[@]}" get "" --prefix --keys-only --consistency=s | xargs echo "  all keys:"
    done
    sleep 5
    "${ask[@]}" get "" --prefix --keys-only --consistency=s | xargs echo "all keys 5 s later:"
    "${ask[@]}" get "" --prefix --keys-only | xargs echo "all keys, linearizable:"
}

shows converse <<'END'
written: job/1
  below job/: job/1
  all keys: job/1
written: job/2
  below job/: job/1 job/2
  all keys: job/1
all keys 5 s later: job/1
all keys, linearizable: job/1 job/2
END
