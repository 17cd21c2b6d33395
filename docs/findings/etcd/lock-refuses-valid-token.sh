#!/usr/bin/env bash
# etcd 3.6.17: after a change of password, the Lock service refuses a valid token for as long as a
# call from before the change is still waiting.
#
# Expected: a call with a token that works for reads waits for the lock.
# Instead: it fails with "invalid auth token". The member's waiting calls share one internal watch
# stream, which was opened with the old token.
# Why it matters: logging in again does not help, so rotating a password breaks contended locks.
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
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/status"
)

var ctx = context.Background()

func main() {
	found(func(*embed.Config) {})
	etcd := client(0)
	must(etcd.UserAdd(ctx, "root", "old"))
	must(etcd.UserGrantRole(ctx, "root", "root"))
	must(etcd.AuthEnable(ctx))
	login := func(password string) *clientv3.Client {
		config := clientv3.Config{Endpoints: etcd.Endpoints(), Username: "root", Password: password}
		return must(clientv3.New(config))
	}
	before, ended := login("old"), make(chan string)
	fmt.Println("the holder:", lock(before, 5))
	go func() { ended <- lock(before, 10) }()
	time.Sleep(time.Second)
	must(before.UserChangePassword(ctx, "root", "new"))
	after := login("new")
	must(after.Get(ctx, "key"))
	fmt.Println("while the old call waits:", lock(after, 2))
	<-ended
	time.Sleep(time.Second)
	fmt.Println("afterwards:", lock(after, 2))
}

func lock(etcd *clientv3.Client, seconds time.Duration) string {
	request := v3lockpb.LockRequest{Name: []byte("l"), Lease: int64(must(etcd.Grant(ctx, 60)).ID)}
	limited, cancel := context.WithCancel(ctx)
	time.AfterFunc(seconds*time.Second, cancel)
	_, err := v3lockpb.NewLockClient(etcd.ActiveConnection()).Lock(limited, &request)
	if limited.Err() != nil {
		return "waits"
	} else if err != nil {
		return status.Convert(err).Message()
	}
	return "locked"
}
END

shows "$program" "$work" <<'END'
the holder: locked
while the old call waits: rpc error: code = Unauthenticated desc = etcdserver: invalid auth token
afterwards: waits
END
