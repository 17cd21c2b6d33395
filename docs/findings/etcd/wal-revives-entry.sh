#!/usr/bin/env bash
# etcd 3.6.17, `server/storage/wal`: an entry that a new leader has replaced comes back when the log
# is read from a snapshot.
#
# Expected: an entry that is written at some index replaces that of the old leader and all that
# followed it, wherever one begins to read.
# Instead: read from its beginning the log ends with the new leader's entry. Read from a snapshot at
# that entry, as every member does that restarts, an entry of the old leader follows it: what is
# written below the snapshot cuts nothing off.
# Why it matters: a member starts with a log that no leader ever had, in which terms go back, and
# says in elections that its last entry is that old. Who tests raft's invariants, or reads logs with
# this package to find out what happened, is misled.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

go_program go.etcd.io/etcd/server/v3@v3.6.17 <<'END'
package main

import (
	"fmt"
	"os"
	"path/filepath"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
)

func read(dir, from string, snapshot walpb.Snapshot) {
	log := must(wal.Open(zap.NewNop(), dir, snapshot))
	defer log.Close()
	_, _, entries, err := log.ReadAll()
	check(err)
	fmt.Printf("read from %s:", from)
	for _, entry := range entries {
		fmt.Printf(" %d (term %d)", entry.Index, entry.Term)
	}
	fmt.Println()
}

func main() {
	dir := filepath.Join(os.Args[1], "wal")
	log := must(wal.Create(zap.NewNop(), dir, nil))
	var old []raftpb.Entry
	for index := uint64(1); index <= 4; index++ {
		old = append(old, raftpb.Entry{Term: 2, Index: index})
	}
	check(log.Save(raftpb.HardState{Term: 2, Commit: 2}, old))
	// The leader of term 6 never saw the last two, and has another entry there.
	check(log.Save(raftpb.HardState{Term: 6, Commit: 2}, []raftpb.Entry{{Term: 6, Index: 3}}))
	check(log.Save(raftpb.HardState{Term: 6, Commit: 3}, nil))
	snapshot := walpb.Snapshot{Term: 6, Index: 3, ConfState: &raftpb.ConfState{Voters: []uint64{1}}}
	check(log.SaveSnapshot(snapshot))
	check(log.Close())

	read(dir, "its beginning", walpb.Snapshot{})
	read(dir, "the snapshot at 3", snapshot)
}
END

shows "$program" "$work" <<'END'
read from its beginning: 1 (term 2) 2 (term 2) 3 (term 6)
read from the snapshot at 3: 4 (term 2)
END
