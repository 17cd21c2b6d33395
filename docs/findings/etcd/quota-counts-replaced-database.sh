#!/usr/bin/env bash
# etcd 3.7.5: a member that has installed a snapshot counts its old database against its quota.
#
# Expected: a put is accepted if it fits beside the size that the member's status reports.
# Instead: the gRPC server keeps the backend that it had at its start, whose last size stays in
# force. A nearly empty member refuses a put of half the quota, and raises NOSPACE.
# Why it matters: the alarm stops all writes of a cluster that has room, and no reported size
# explains it. The member was only away while the others were compacted and defragmented.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

cluster_program 3.7.5 <<'END'
package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
)

const quota = 2_000_000

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	found(func(it *embed.Config) {
		it.QuotaBackendBytes, it.StrictReconfigCheck = quota, false
		it.SnapshotCount, it.SnapshotCatchUpEntries = 10, 5
	})
	joiner, peerURLs := third()
	first := client(0)
	must(first.MemberAdd(ctx, peerURLs))

	for range 60 {
		must(first.Put(ctx, "k", strings.Repeat("x", 16_000)))
	}
	member := must(embed.StartEtcd(joiner))
	<-member.Server.ReadyNotify()
	own := client(2)
	must(own.Get(ctx, "k"))

	// The leader keeps its log for half a minute after it has sent a snapshot.
	time.Sleep(35 * time.Second)
	link(member, false)
	revision := must(first.Put(ctx, "k", "v")).Header.Revision
	must(first.Compact(ctx, revision, clientv3.WithCompactPhysical()))
	for range 250 {
		must(first.Put(ctx, "k", "v"))
	}
	for at := range 2 {
		must(first.Defragment(ctx, configs[at].ListenClientUrls[0].String()))
	}
	link(member, true)
	time.Sleep(10 * time.Second)
	must(own.Get(ctx, "k"))

	size := must(own.Status(ctx, own.Endpoints()[0])).DbSize
	fmt.Println("its database is below a tenth of the quota:", size < quota/10)
	_, err := own.Put(ctx, "k", strings.Repeat("x", quota/2))
	fmt.Println("a put of half the quota:", err)
	_, err = first.Put(ctx, "k", "v")
	fmt.Println("a small put at another member:", err)
}

// link connects a member with the other two, or cuts it off.
func link(member *embed.Etcd, isUp bool) {
	for _, other := range members {
		if isUp {
			other.Server.MendPeer(member.Server.MemberID())
			member.Server.MendPeer(other.Server.MemberID())
		} else {
			other.Server.CutPeer(member.Server.MemberID())
			member.Server.CutPeer(other.Server.MemberID())
		}
	}
}
END

shows "$program" "$work/data" <<'END'
its database is below a tenth of the quota: true
a put of half the quota: etcdserver: mvcc: database space exceeded
a small put at another member: etcdserver: mvcc: database space exceeded
END
