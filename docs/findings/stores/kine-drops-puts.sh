#!/usr/bin/env bash
# kine 0.17.6 on SQLite: of concurrent puts to one key, some are acknowledged and never stored.
#
# Expected: as in etcd, each acknowledged put has a revision of its own, at which the key has its
# value.
# Instead: kine reads the key, updates it if it is unchanged, and reports success even if it has
# changed. The response then has the revision of somebody else's write.
# Why it matters: no watcher hears of such a put, and a client that takes the revision for a fencing
# token shares it with another. Kubernetes writes with transactions, and is not affected.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

client_program 3.7.4 <<'END'
package main

import (
	"fmt"
	"sync"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func main() {
	must(etcd.Put(ctx, "/key", "first"))
	var writers sync.WaitGroup
	var dropped atomic.Bool
	for writer := range 4 {
		writers.Go(func() {
			for round := range 200 {
				value := fmt.Sprint(writer, " ", round)
				revision := must(etcd.Put(ctx, "/key", value)).Header.Revision
				stored := must(etcd.Get(ctx, "/key", clientv3.WithRev(revision))).Kvs[0]
				if string(stored.Value) != value {
					dropped.Store(true)
				}
			}
		})
	}
	writers.Wait()
	fmt.Println("an acknowledged put is missing at its own revision:", dropped.Load())
}
END

mkdir "$work/kine"
cd "$work/kine"
get "kine 0.17.6" build_go "$work/kine/kine" github.com/k3s-io/kine github.com/k3s-io/kine@v0.17.6
free_port
./kine --listen-address "127.0.0.1:$port" --metrics-bind-address 0 >"$work/kine.log" 2>&1 &
started+=($!)

shows "$program" "127.0.0.1:$port" <<'END'
an acknowledged put is missing at its own revision: true
END
