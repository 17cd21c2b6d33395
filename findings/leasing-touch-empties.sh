#!/usr/bin/env bash
# etcd's Go client 3.7.4: the caching client reads a key as empty after a put that keeps its value.
#
# Expected: a put `WithIgnoreValue` leaves the value as it is, for every reader.
# Instead: the cache stores the empty value of the request, with the right revision.
# Why it matters: a linearizable read returns a value that the key never had, and a write that is
# based on it passes the check of its revision.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/lib.sh"

client_program 3.7.4 <<'END'
package main

import (
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/leasing"
)

func main() {
	caching, _, err := leasing.NewKV(etcd, "owners/")
	check(err)
	must(etcd.Put(ctx, "key", "value"))
	must(caching.Get(ctx, "key"))
	must(caching.Put(ctx, "key", "", clientv3.WithIgnoreValue()))
	stored, cached := must(etcd.Get(ctx, "key")).Kvs[0], must(caching.Get(ctx, "key")).Kvs[0]
	fmt.Printf("stored: %q at revision %d\n", stored.Value, stored.ModRevision)
	fmt.Printf("cached: %q at revision %d\n", cached.Value, cached.ModRevision)
}
END

start_etcd 3.7.4
shows "$program" "$endpoint" <<'END'
stored: "value" at revision 4
cached: "" at revision 4
END
