#!/usr/bin/env bash
# etcd 3.7.5: a learner goes on reporting a leader when the cluster has none.
#
# Expected: soon after the leader stops, every member says that it has no leader, as a voter does.
# Instead: a member forgets its leader only when it starts an election, and a learner never does.
# Twenty election timeouts after the quorum was lost, the learner's status names the old leader.
# Why it matters: the status of a learner says nothing about its contact with the cluster, and a
# serializable read that requires a leader is served although there is none.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

cluster_program 3.7.5 <<'END'
package main

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
)

func main() {
	ctx := context.Background()
	found(func(it *embed.Config) { it.TickMs, it.ElectionMs, it.StrictReconfigCheck = 50, 500, false })

	learner, peerURLs := third()
	must(client(0).MemberAddAsLearner(ctx, peerURLs))
	<-must(embed.StartEtcd(learner)).Server.ReadyNotify()

	leader := 0
	if members[0].Server.Leader() != members[0].Server.MemberID() {
		leader = 1
	}
	// Without a transfer of leadership. The other voter is no quorum.
	members[leader].Server.HardStop()
	time.Sleep(10 * time.Second)

	tell := func(who string, member int) {
		own := client(member)
		status := must(own.Status(ctx, own.Endpoints()[0]))
		limited, cancel := context.WithTimeout(clientv3.WithRequireLeader(ctx), 10*time.Second)
		defer cancel()
		_, err := own.Get(limited, "k", clientv3.WithSerializable())
		fmt.Printf("%s: names a leader %t, errors %q\n", who, status.Leader != 0, status.Errors)
		fmt.Printf("%s: serves a read that requires a leader %t\n", who, err == nil)
	}
	tell("voter", 1-leader)
	tell("learner", 2)
}
END

shows "$program" "$work/data" <<'END'
voter: names a leader false, errors ["etcdserver: no leader"]
voter: serves a read that requires a leader false
learner: names a leader true, errors []
learner: serves a read that requires a leader true
END
