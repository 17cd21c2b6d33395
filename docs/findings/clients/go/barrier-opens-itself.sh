#!/usr/bin/env bash
# etcd's Go client 3.7.4: who waits at a barrier that is still held gets through when a connection
# breaks after a compaction.
#
# Expected: `Barrier.Wait` of the experimental recipes returns nil only once the barrier is
# released.
# Instead: it takes any end of its watch for the deletion of the key, also the refusal to resume at
# a compacted revision.
# Why it matters: workers that wait long, as for a migration, all start when their member restarts.
# Other keys' writes and a routine compaction are enough.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

client_program 3.7.4 <<'END'
package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"
	"google.golang.org/grpc"
)

func main() {
	connections := make(chan net.Conn, 10)
	dialer := grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
		connection := must(net.Dial("tcp", os.Args[1]))
		connections <- connection
		return connection, nil
	})
	config := clientv3.Config{Endpoints: os.Args[1:], DialOptions: []grpc.DialOption{dialer}}
	worker := must(clientv3.New(config))

	check(recipe.NewBarrier(etcd, "migration").Hold())
	through := make(chan error)
	go func() { through <- recipe.NewBarrier(worker, "migration").Wait() }()
	time.Sleep(time.Second)
	for _, compacted := range []bool{false, true} {
		must(etcd.Put(ctx, "other", "one"))
		newest := must(etcd.Put(ctx, "other", "two")).Header.Revision
		if compacted {
			must(etcd.Compact(ctx, newest))
		}
		check((<-connections).Close())
		select {
		case err := <-through:
			fmt.Printf("compacted: %v, Wait returns %v\n", compacted, err)
		case <-time.After(4 * time.Second):
			fmt.Printf("compacted: %v, the worker waits\n", compacted)
		}
	}
	fmt.Println("still held:", must(etcd.Get(ctx, "migration")).Count == 1)
}
END

start_etcd 3.7.4
shows "$program" "$endpoint" <<'END'
compacted: false, the worker waits
compacted: true, Wait returns <nil>
still held: true
END
