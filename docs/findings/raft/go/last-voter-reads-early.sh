#!/usr/bin/env bash
# etcd's raft 3.7.0: a new leader that is the only voter returns a stale read index.
#
# Expected: a leader answers `ReadIndex` only when it has committed an entry in its own term.
# Instead: with one voter it answers at once, with the commit index that it knew as a follower. The
# leader before it, which was being removed, may have committed more.
# Why it matters: after the leader of two members is removed, etcd 3.6 and 3.7 can serve a
# linearizable read that lacks an acknowledged write.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

go_program go.etcd.io/raft/v3@v3.7.0 <<'END'
package main

import (
	"fmt"
	"io"
	"log"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

type node struct {
	*raft.RawNode
	log *raft.MemoryStorage
}

func start(id uint64) node {
	store := raft.NewMemoryStorage()
	quiet := &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)}
	raw := must(raft.NewRawNode(&raft.Config{ID: id, ElectionTick: 10, HeartbeatTick: 1,
		Storage: store, MaxSizePerMsg: 1 << 20, MaxInflightMsgs: 8, Logger: quiet}))
	check(raw.Bootstrap([]raft.Peer{{ID: 1}, {ID: 2}}))
	return node{raw, store}
}

// work saves and applies all that is ready, and returns the messages to send.
func (it node) work() (sent []*pb.Message) {
	for it.HasReady() {
		ready := it.Ready()
		check(it.log.Append(ready.Entries))
		for _, entry := range ready.CommittedEntries {
			if entry.GetType() == pb.EntryConfChange {
				change := &pb.ConfChange{}
				check(proto.Unmarshal(entry.Data, change))
				it.ApplyConfChange(change)
			}
		}
		for _, state := range ready.ReadStates {
			fmt.Println("read index of the new leader:", state.Index)
		}
		sent = append(sent, ready.Messages...)
		it.Advance(ready)
	}
	return sent
}

func (it node) receive(messages []*pb.Message) []*pb.Message {
	for _, message := range messages {
		check(it.Step(message))
	}
	return it.work()
}

func main() {
	old, heir := start(1), start(2)
	old.work()
	heir.work()
	check(old.Campaign())
	for sent := old.work(); len(sent) > 0; {
		sent = old.receive(heir.receive(sent))
	}

	change := &pb.ConfChange{Type: pb.ConfChangeRemoveNode.Enum(), NodeId: proto.Uint64(1)}
	check(old.ProposeConfChange(change))
	removal := heir.receive(old.work())
	check(old.Propose([]byte("write")))
	write := heir.receive(old.work())
	// The follower hears that the removal is committed, and nothing after that.
	heir.receive(old.receive(removal))
	old.receive(write)
	fmt.Println("commit index of the old leader:", old.Status().GetCommit())

	check(heir.Campaign())
	// The vote is saved, but not yet the first entry of the term.
	heir.Advance(heir.Ready())
	heir.ReadIndex([]byte("read"))
	heir.work()
}
END

shows "$program" <<'END'
commit index of the old leader: 5
read index of the new leader: 4
END
