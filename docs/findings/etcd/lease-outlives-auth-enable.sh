#!/usr/bin/env bash
# etcd 3.6.17: a lease that expires while `auth enable` is being committed keeps its keys for a
# whole request timeout more.
#
# Expected: the leader revokes an expired lease within its scan period of half a second.
# Instead: it proposes the revocation without a user, because authentication is still off. By the
# time the entry is applied it is on, and the members refuse their own leader. The leader tries
# again after its request timeout, 11 s here.
# Why it matters: a lock whose holder is gone stays taken that long. A checker that replays the log
# finds a revocation that had no effect.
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
	found(func(config *embed.Config) { config.ElectionMs = 3000 })
	ctx, leads := context.Background(), 0
	if members[1].Server.Leader() == members[1].Server.MemberID() {
		leads = 1
	}
	etcd, follower := client(leads), members[1-leads].Server
	must(etcd.UserAdd(ctx, "root", "root"))
	must(etcd.UserGrantRole(ctx, "root", "root"))
	for _, enables := range []bool{false, true} {
		must(etcd.Put(ctx, "lock", "", clientv3.WithLease(must(etcd.Grant(ctx, 5)).ID)))
		time.Sleep(4500 * time.Millisecond)
		// Nothing is committed from just before the lease expires until just after.
		follower.PauseSending()
		time.AfterFunc(1500*time.Millisecond, follower.ResumeSending)
		if enables {
			go etcd.AuthEnable(ctx)
		}
		fmt.Printf("with auth enable: %v", enables)
		for _, late := range []int{5, 10, 15} {
			time.Sleep(5 * time.Second)
			fmt.Printf(", keys after %d s: %d", late, must(root(etcd).Get(ctx, "lock")).Count)
		}
		fmt.Println()
	}
}

func root(of *clientv3.Client) *clientv3.Client {
	config := clientv3.Config{Endpoints: of.Endpoints(), Username: "root", Password: "root"}
	return must(clientv3.New(config))
}
END

shows "$program" "$work" <<'END'
with auth enable: false, keys after 5 s: 0, keys after 10 s: 0, keys after 15 s: 0
with auth enable: true, keys after 5 s: 1, keys after 10 s: 1, keys after 15 s: 0
END
