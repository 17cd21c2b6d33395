#!/usr/bin/env bash
# kine 0.17.6 on SQLite: every key has version 0, however often it was written.
#
# Expected: as in etcd, a key's version is 1 after its first put and grows with each further one.
# Version 0 means that a key does not exist.
# Instead: an existing key has version 0. Its revisions are right.
# Why it matters: kine calls itself an etcd 3.6. Kubernetes looks only at revisions, but a program
# that takes version 1 for a new key, or version 0 for a missing one, is misled without an error.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

mkdir "$work/kine"
cd "$work/kine"
get "kine 0.17.6" build_go "$work/kine/kine" github.com/k3s-io/kine github.com/k3s-io/kine@v0.17.6
free_port
endpoint=127.0.0.1:$port
./kine --listen-address "$endpoint" --metrics-bind-address 0 >"$work/kine.log" 2>&1 &
started+=($!)
etcd_tool etcdctl 3.7.4

write_twice() {
    local etcdctl=("$tool" --endpoints "$endpoint" --dial-timeout 30s --command-timeout 30s)
    for value in one two; do
        "${etcdctl[@]}" put /key "$value" >/dev/null
        "${etcdctl[@]}" get /key --write-out fields | grep '^"Version"\|^"Value"' | paste -s -d ' '
    done
}

shows write_twice <<'END'
"Version" : 0 "Value" : "one"
"Version" : 0 "Value" : "two"
END
