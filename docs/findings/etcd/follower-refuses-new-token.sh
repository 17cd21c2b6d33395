#!/usr/bin/env bash
# etcd 3.6.17: a follower that lacks only the login's own log entry calls the new token invalid.
#
# Expected: a simple token ends with a log index, so that a member can wait until it knows it.
# Instead: that index is the one before the login. A follower that has reached it does not wait.
# Why it matters: a client that logs in on one member and calls another can be refused at once.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

cluster_program 3.6.17 <<'END'
package main

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/server/v3/embed"
	"google.golang.org/grpc/metadata"
)

func main() {
	found(func(config *embed.Config) { config.StrictReconfigCheck = false })
	ctx, etcd := context.Background(), client(0)
	config, urls := third()
	must(etcd.MemberAdd(ctx, urls))
	time.Sleep(time.Second)
	follower := must(embed.StartEtcd(config)).Server
	<-follower.ReadyNotify()
	must(etcd.UserAdd(ctx, "root", "root"))
	must(etcd.UserGrantRole(ctx, "root", "root"))
	must(etcd.AuthEnable(ctx))
	time.Sleep(time.Second)
	for _, member := range members {
		member.Server.CutPeer(follower.MemberID())
	}
	token := must(etcd.Authenticate(ctx, "root", "root")).Token
	ask := func(when string) {
		began := time.Now()
		call := metadata.NewIncomingContext(ctx, metadata.Pairs("token", token))
		_, err := follower.AuthInfoFromCtx(call)
		fmt.Printf("%s: %v, at once: %v\n", when, err, time.Since(began) < time.Second)
	}
	time.AfterFunc(2*time.Second, func() {
		for _, member := range members {
			member.Server.MendPeer(follower.MemberID())
		}
	})
	ask("one entry behind")
	time.Sleep(6 * time.Second)
	ask("caught up")
}
END

shows "$program" "$work" <<'END'
one entry behind: auth: invalid auth token, at once: true
caught up: <nil>, at once: true
END
