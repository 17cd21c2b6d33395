#!/usr/bin/env bash
# raft-rs (raft-proto 0.7.0) beside go.etcd.io/raft 3.6.0: a member whose URLs are updated in etcd
# becomes a learner.
#
# Expected: raft-rs is a port of etcd's raft, messages included: the same fields under the same
# numbers, also in changes of a configuration. An entry that one of them wrote reads alike in the
# other, or not at all.
# Instead: the kinds of change are numbered otherwise. What `member update` writes is "add a
# learner" here, without an error, and a real new learner cannot be read.
# Why it matters: who reads etcd's log or joins its cluster with raft-rs takes the vote of a member
# that only has a new address, counts other majorities than the rest, and may elect or commit what
# the cluster does not know.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

go_program go.etcd.io/raft/v3@v3.6.0 <<'END'
package main

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
)

func main() {
	for number := range len(raftpb.ConfChangeType_name) {
		change := raftpb.ConfChange{Type: raftpb.ConfChangeType(number), NodeID: 7}
		fmt.Printf("%v %x\n", change.Type, must(change.Marshal()))
	}
}
END
"$program" >"$work/entries"

rust_program 'raft-proto = "=0.7.0"' 'protobuf = "2"' <<'END'
use protobuf::Message;
use raft_proto::eraftpb::ConfChange;

fn main() {
    for line in std::io::stdin().lines().map(Result::unwrap) {
        let (written, hex) = line.split_once(' ').unwrap();
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let bytes: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
        match ConfChange::parse_from_bytes(&bytes) {
            Ok(read) => println!("{written}: {:?} {}", read.get_change_type(), read.node_id),
            Err(error) => println!("{written}: {error}"),
        }
    }
}
END

reads() {
    "$program" <"$work/entries"
}

shows reads <<'END'
ConfChangeAddNode: AddNode 7
ConfChangeRemoveNode: RemoveNode 7
ConfChangeUpdateNode: AddLearnerNode 7
ConfChangeAddLearnerNode: invalid enum value
END
