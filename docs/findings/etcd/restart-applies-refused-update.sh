#!/usr/bin/env bash
# etcd 3.7.5: a change of a peer URL that was refused takes effect when a member restarts.
#
# Expected: after "Peer URLs already exists", the member keeps its URL, as it does in 3.6.18.
# Instead: a member that restarts replays the refused entry from its WAL without validating it.
# From then on it lists two members with the same peer URL.
# Why it matters: an operator's typo lies dormant until the next restart, and members then disagree
# about where one of them is.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

cluster_program 3.7.5 <<'END'
package main

import (
	"context"
	"fmt"

	"go.etcd.io/etcd/server/v3/embed"
)

func main() {
	ctx := context.Background()
	found(func(*embed.Config) {})
	tell := func(when string, member int) {
		list := must(client(member).MemberList(ctx)).Members
		fmt.Printf("%s: same peer URL %t\n", when, list[0].PeerURLs[0] == list[1].PeerURLs[0])
	}
	taken := []string{configs[1].AdvertisePeerUrls[0].String()}
	_, err := client(0).MemberUpdate(ctx, uint64(members[0].Server.MemberID()), taken)
	fmt.Println("update:", err)
	must(client(0).Put(ctx, "k", "v"))
	tell("before the restart", 0)
	members[0].Close()
	<-must(embed.StartEtcd(configs[0])).Server.ReadyNotify()
	tell("at the restarted member", 0)
	tell("at the other", 1)
}
END

shows "$program" "$work/data" <<'END'
update: etcdserver: Peer URLs already exists
before the restart: same peer URL false
at the restarted member: same peer URL true
at the other: same peer URL false
END
