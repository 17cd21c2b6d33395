#!/usr/bin/env bash
# etcd 3.7.4: a key that is read without its value has no lease.
#
# Expected: `WithKeysOnly` leaves out values and nothing else, as it did until 3.6: revisions,
# version and lease of a key are told.
# Instead: the lease is 0, as if the key had none. With `SortByValue` the same request tells it.
# Why it matters: keys without values are what one lists to see who is registered and until when.
# After an upgrade everything looks permanent to tools that look for leases so. It is known as
# etcd-io/etcd#22209.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

client_program 3.7.4 <<'END'
package main

import (
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func main() {
	lease := must(etcd.Grant(ctx, 600)).ID
	must(etcd.Put(ctx, "service/a", "here", clientv3.WithLease(lease)))
	tell := func(how string, options ...clientv3.OpOption) {
		kv := must(etcd.Get(ctx, "service/a", options...)).Kvs[0]
		fmt.Printf("%s: revision %d, leased %t\n", how, kv.ModRevision, kv.Lease == int64(lease))
	}
	tell("with its value")
	tell("without", clientv3.WithKeysOnly())
	sort := clientv3.WithSort(clientv3.SortByValue, clientv3.SortAscend)
	tell("without, sorted by value", clientv3.WithKeysOnly(), sort)
}
END

start_etcd 3.7.4
shows "$program" "$endpoint" <<'END'
with its value: revision 2, leased true
without: revision 2, leased false
without, sorted by value: revision 2, leased true
END
