#!/usr/bin/env bash
# etcd 3.6.17: a transaction that fails at the member that was asked takes effect at the others.
#
# Expected: a transaction takes effect everywhere or nowhere, and all members hold the same.
# Instead: members that have nobody to answer leave out what a transaction reads. Where the reading
# is what fails, as that of a compacted revision does, they go on to write. From then on members
# answer with different values and revisions, and nobody is told. 3.7 no longer does it.
# Why it matters: whoever reads by revisions, as caches do, asks now and then for one that is gone.
# A test that looks at the answer sees a clean failure; only members compared with each other show
# what is left behind.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

cluster_program 3.6.17 <<'END'
package main

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
)

func main() {
	found(func(*embed.Config) {})
	ctx := context.Background()
	asked, other := client(0), client(1)
	first := must(asked.Put(ctx, "key", "first")).Header.Revision
	second := must(asked.Put(ctx, "key", "second")).Header.Revision
	must(asked.Compact(ctx, second))
	write, read := clientv3.OpPut("key", "third"), clientv3.OpGet("key", clientv3.WithRev(first))
	_, err := asked.Txn(ctx).Then(write, read).Commit()
	fmt.Println("a write and a read together:", err)
	time.Sleep(time.Second)
	tell := func(who string, client *clientv3.Client) {
		got := must(client.Get(ctx, "key", clientv3.WithSerializable()))
		fmt.Printf("%s has: %s, at revision %d\n", who, got.Kvs[0].Value, got.Header.Revision)
	}
	tell("the member that was asked", asked)
	tell("the other one", other)
}
END

shows "$program" "$work" <<'END'
a write and a read together: etcdserver: mvcc: required revision has been compacted
the member that was asked has: second, at revision 3
the other one has: third, at revision 4
END
