#!/usr/bin/env bash
# hashicorp/raft 1.8.0: a leader that was replaced passes `VerifyLeader` with the answer of a node
# that has no vote.
#
# Expected: `VerifyLeader` succeeds only if a majority of voters still follows, whatever the clocks
# do. Linearizable reads rest on it.
# Instead: the answers of nonvoters count too. Only the leader's lease ends that, and it is longer
# than the others' timeouts here, as with a slow clock.
# Why it matters: with a read replica on the leader's side of a partition, reads that are meant to
# be independent of timing can be stale.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

go_program github.com/hashicorp/raft@v1.8.0 <<'END'
package main

import (
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// Node 0 leads first, 1 and 2 vote, 3 does not.
func try(reachesNonvoter bool) {
	var nodes [4]*raft.Raft
	var ports [4]*raft.InmemTransport
	for n := range nodes {
		config, store, timeout := raft.DefaultConfig(), raft.NewInmemStore(), time.Second
		if n == 0 {
			timeout = 20 * time.Second
		}
		config.LocalID, config.LogOutput = raft.ServerID(fmt.Sprint(n)), io.Discard
		config.HeartbeatTimeout, config.ElectionTimeout = timeout, timeout
		config.LeaderLeaseTimeout = timeout
		_, ports[n] = raft.NewInmemTransport(raft.ServerAddress(config.LocalID))
		for _, other := range ports[:n] {
			other.Connect(ports[n].LocalAddr(), ports[n])
			ports[n].Connect(other.LocalAddr(), other)
		}
		snapshots := raft.NewInmemSnapshotStore()
		nodes[n] = must(raft.NewRaft(config, &raft.MockFSM{}, store, store, snapshots, ports[n]))
	}
	founder := []raft.Server{{ID: "1", Address: "1"}}
	check(nodes[1].BootstrapCluster(raft.Configuration{Servers: founder}).Error())
	<-nodes[1].LeaderCh()
	check(nodes[1].AddVoter("0", "0", 0, 0).Error())
	check(nodes[1].AddVoter("2", "2", 0, 0).Error())
	check(nodes[1].AddNonvoter("3", "3", 0, 0).Error())
	check(nodes[1].LeadershipTransferToServer("0", "0").Error())
	<-nodes[0].LeaderCh()
	time.Sleep(time.Second)

	side := [4]string{"old", "new", "new", "alone"}
	if reachesNonvoter {
		side[3] = "old"
	}
	for from := range ports {
		for to := range ports {
			if side[from] != side[to] {
				ports[from].Disconnect(ports[to].LocalAddr())
			}
		}
	}
	for n := 1; nodes[n].Apply([]byte("write"), 0).Error() != nil; n = 3 - n {
		time.Sleep(50 * time.Millisecond)
	}
	fmt.Printf("a new leader has committed; the old one reaches the nonvoter: %v, verified: %v\n",
		reachesNonvoter, nodes[0].VerifyLeader().Error() == nil)
}

func main() {
	try(false)
	try(true)
}
END

shows "$program" <<'END'
a new leader has committed; the old one reaches the nonvoter: false, verified: false
a new leader has committed; the old one reaches the nonvoter: true, verified: true
END
