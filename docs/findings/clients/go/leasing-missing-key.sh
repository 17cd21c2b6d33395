#!/usr/bin/env bash
# etcd's Go client 3.7.4, package leasing: a transaction takes the wrong branch when it compares a
# key that does not exist.
#
# Expected: the leasing client answers as etcd does, from its cache where it may; its package
# documentation promises linearizable reads. A key that does not exist has version 0 and equals no
# value.
# Instead: once all keys of a transaction are cached, the client decides alone, and to it a missing
# key is equal to whatever it is compared with.
# Why it matters: "read this if I hold the lock" succeeds when nobody holds the lock, and only for
# clients that have looked at the lock before. `etcd grpc-proxy` offers the same package to all of
# its clients.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

client_program 3.7.4 <<'END'
package main

import (
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/leasing"
)

func holds(kv clientv3.KV, condition clientv3.Cmp) bool {
	read := clientv3.OpGet("task")
	return must(kv.Txn(ctx).If(condition).Then(read).Else(read).Commit()).Succeeded
}

func ask(who string, kv clientv3.KV) {
	fmt.Printf("%s: the missing lock has value \"mine\": %t, version 7: %t\n", who,
		holds(kv, clientv3.Compare(clientv3.Value("lock"), "=", "mine")),
		holds(kv, clientv3.Compare(clientv3.Version("lock"), "=", 7)))
}

func main() {
	cached, end, err := leasing.NewKV(etcd, "leasing/")
	check(err)
	defer end()

	ask("etcd", etcd)
	ask("leasing, nothing cached", cached)
	must(cached.Get(ctx, "lock"))
	must(cached.Get(ctx, "task"))
	ask("leasing, after reading both keys", cached)
}
END

start_etcd 3.6.17
shows "$program" "$endpoint" <<'END'
etcd: the missing lock has value "mine": false, version 7: false
leasing, nothing cached: the missing lock has value "mine": false, version 7: false
leasing, after reading both keys: the missing lock has value "mine": true, version 7: true
END
