#!/usr/bin/env bash
# etcd 3.6.17: when two membership changes overlap, the leader gives every lease its full TTL again.
#
# Expected: a lease that nobody keeps alive counts down, as long as the leader stays the same.
# Instead: Raft replaces the second change by an empty entry. etcd takes every empty entry for the
# beginning of a term, and renews all leases as a new leader would.
# Why it matters: the lock of a dead holder stays taken for another TTL. A lease that has just
# expired answers a keep-alive with its full TTL, although its revocation is already in the log.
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
	found(func(config *embed.Config) { config.ElectionMs = 3000 })
	ctx, leads := context.Background(), 0
	if members[1].Server.Leader() == members[1].Server.MemberID() {
		leads = 1
	}
	etcd, follower := client(leads), members[1-leads].Server
	own := must(etcd.MemberList(ctx)).Members[0]
	for _, changes := range []int{1, 2} {
		term := members[leads].Server.Term()
		lease := must(etcd.Grant(ctx, 60)).ID
		time.Sleep(4 * time.Second)
		// The first change stays uncommitted until the second one has arrived.
		follower.PauseSending()
		for range changes {
			go etcd.MemberUpdate(ctx, own.ID, own.PeerURLs)
		}
		time.Sleep(500 * time.Millisecond)
		follower.ResumeSending()
		time.Sleep(1500 * time.Millisecond)
		renewed := must(etcd.TimeToLive(ctx, lease)).TTL > 57
		same := term == members[leads].Server.Term()
		fmt.Printf("changes: %d, same term: %v, lease renewed: %v\n", changes, same, renewed)
	}
}
END

shows "$program" "$work" <<'END'
changes: 1, same term: true, lease renewed: false
changes: 2, same term: true, lease renewed: true
END
