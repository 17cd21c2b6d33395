#!/usr/bin/env bash
# etcd's Go client 3.7.4: the `ordering` wrapper applies one transaction many times where revisions
# have gone back.
#
# Expected: it guards against stale answers. One `Commit` writes at most once.
# Instead: it sends any transaction again whose answer has too low a revision, also one that wrote.
# Each repetition raises the revision, so a small gap closes and no error is returned.
# Why it matters: revisions go back when a cluster is restored from a backup; a second cluster
# stands in for that here. The wrapper hides the loss that it has noticed, and watchers get one
# write several times.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

client_program 3.7.4 <<'END'
package main

import (
	"fmt"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/ordering"
)

func main() {
	client := must(clientv3.New(clientv3.Config{Endpoints: os.Args[1:2]}))
	kv := ordering.NewKV(client.KV, ordering.NewOrderViolationSwitchEndpointClosure(client))
	for range 5 {
		must(kv.Txn(ctx).Then(clientv3.OpPut("other", "value")).Commit())
	}
	client.SetEndpoints(os.Args[2])
	time.Sleep(2 * time.Second)
	_, err := kv.Txn(ctx).Then(clientv3.OpPut("order", "once")).Commit()
	fmt.Printf("error: %v, times written: %d\n", err, must(kv.Get(ctx, "order")).Kvs[0].Version)
}
END

start_etcd 3.7.4
first=$endpoint
start_etcd 3.7.4 --data-dir "$work/second"
shows "$program" "$first" "$endpoint" <<'END'
error: <nil>, times written: 5
END
