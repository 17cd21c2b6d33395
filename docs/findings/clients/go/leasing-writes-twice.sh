#!/usr/bin/env bash
# etcd's Go client 3.7.4: the caching client puts and deletes twice where it has not read the key
# before.
#
# Expected: `leasing.NewKV` changes where reads are answered, not what a write does or returns.
# Instead: it takes a write that succeeded on a key outside its cache for one that must be tried
# again, and returns the second answer.
# Why it matters: a put tells its own value as the previous one, and a delete says that there was
# nothing to delete. Who claims a job by deleting it loses the job. No fault is needed.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

client_program 3.7.4 <<'END'
package main

import (
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/leasing"
)

func write(name string, kv clientv3.KV) {
	must(etcd.Put(ctx, name, "old"))
	previous := must(kv.Put(ctx, name, "new", clientv3.WithPrevKV())).PrevKv.Value
	version := must(etcd.Get(ctx, name)).Kvs[0].Version
	deleted := must(kv.Delete(ctx, name)).Deleted
	fmt.Printf("%s: previous %s, version %d, deleted %d, left %d\n",
		name, previous, version, deleted, must(etcd.Get(ctx, name)).Count)
}

func main() {
	caching, _, err := leasing.NewKV(etcd, "owners/")
	check(err)
	write("plain", etcd)
	write("caching", caching)
}
END

start_etcd 3.7.4
shows "$program" "$endpoint" <<'END'
plain: previous old, version 2, deleted 1, left 0
caching: previous new, version 3, deleted 0, left 0
END
