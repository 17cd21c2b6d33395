#!/usr/bin/env bash
# etcd 3.6.17: a leader that is slow to apply its log commits writes without a quorum of the voters.
#
# Expected: Raft accepts one change of members at a time. Once two voters have been added to two,
# a write needs three of the four.
# Instead: the leader accepts the second change before it has applied the first. It goes on counting
# two voters, and so a write is acknowledged although only two of the four voters exist.
# Why it matters: with three more voters, a majority that lacks the write could elect a leader.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

cluster_program 3.6.17 <<'END'
package main

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/server/v3/embed"
)

func main() {
	found(func(config *embed.Config) { config.ElectionMs, config.StrictReconfigCheck = 3000, false })
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	leads := 0
	if members[1].Server.Leader() == members[1].Server.MemberID() {
		leads = 1
	}
	etcd, follower := client(1-leads), members[1-leads].Server
	// The leader's next write waits for this lock, as it would for a slow commit of its database.
	members[leads].Server.Backend().BatchTx().LockOutsideApply()
	must(etcd.Put(ctx, "first", "value"))
	for range 2 {
		must(etcd.MemberAdd(ctx, []string{free()[0].String()}))
	}
	_, err := etcd.Put(ctx, "second", "value")
	voters := len(follower.Cluster().Members())
	fmt.Printf("voters: %d, running: %d, put acknowledged: %v\n", voters, len(members), err == nil)
}
END

shows "$program" "$work" <<'END'
voters: 4, running: 2, put acknowledged: true
END
