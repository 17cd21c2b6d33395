#!/usr/bin/env bash
# etcd 3.7.5 with lease checkpoints: a keep-alive that arrives while the leader tries to transfer
# its leadership promises the whole TTL, but renews the lease for less.
#
# Expected: a lease lives for the TTL that the answer to its keep-alive names.
# Instead: the renewal clears the lease's checkpoint with a proposal, and ignores that Raft drops
# proposals during a transfer. The lease gets only the time that was left at its last checkpoint.
# Why it matters: a lock's holder believes that it has ten more seconds, and loses the lock well
# before. etcd makes a checkpoint every five minutes, so this needs a longer TTL than that. The
# program shortens that interval to a second.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

cluster_program 3.7.5 <<'END'
package main

import (
	"context"
	"fmt"
	"time"
	_ "unsafe"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/pkg/v3/featuregate"
	"go.etcd.io/etcd/server/v3/embed"
)

//go:linkname interval go.etcd.io/etcd/server/v3/lease.defaultLeaseCheckpointInterval
var interval time.Duration

func main() {
	interval = time.Second
	found(func(config *embed.Config) {
		check(config.ServerFeatureGate.(featuregate.MutableFeatureGate).Set("LeaseCheckpoint=true"))
	})
	ctx, leads := context.Background(), 0
	if members[1].Server.Leader() == members[1].Server.MemberID() {
		leads = 1
	}
	etcd := client(leads)
	// This member is never started, so a transfer to it cannot succeed.
	time.Sleep(6 * time.Second)
	_, urls := third()
	absent := must(etcd.MemberAdd(ctx, urls)).Member.ID
	for _, transfers := range []bool{false, true} {
		lease := must(etcd.Grant(ctx, 10)).ID
		must(etcd.Put(ctx, "lock", "", clientv3.WithLease(lease)))
		time.Sleep(7 * time.Second)
		if transfers {
			briefly, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			etcd.MoveLeader(briefly, absent)
			cancel()
		}
		promised := must(etcd.KeepAliveOnce(ctx, lease)).TTL
		time.Sleep(7 * time.Second)
		left := must(etcd.Get(ctx, "lock")).Count
		fmt.Printf("during a transfer: %v, promised: %d s, keys after 7 s: %d\n",
			transfers, promised, left)
	}
}
END

shows "$program" "$work" <<'END'
during a transfer: false, promised: 10 s, keys after 7 s: 1
during a transfer: true, promised: 10 s, keys after 7 s: 0
END
