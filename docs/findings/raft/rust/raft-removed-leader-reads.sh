#!/usr/bin/env bash
# raft 0.7.0 (raft-rs): a leader that was removed from a cluster of two confirms reads all by
# itself.
#
# Expected: `read_index` with `ReadOnlyOption::Safe` is answered only after a majority of the voters
# has confirmed the leader. So it is where one of three was removed.
# Instead: where one voter is left, the leader takes it to be itself and asks nobody. It tells its
# old index while the real voter leads and commits.
# Why it matters: adding a node and removing the old one is how a single node is moved. Reads at the
# old one miss acknowledged writes unless the application stops serving them by itself.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

rust_program 'raft = "=0.7.0"' 'slog = "2"' <<'END'
use raft::{prelude::*, storage::MemStorage};

fn removal() -> ConfChange {
    ConfChange { change_type: ConfChangeType::RemoveNode, node_id: 1, ..Default::default() }
}

// Lets the nodes work until nothing is left to do, and returns the indexes of confirmed reads.
fn run(nodes: &mut [RawNode<MemStorage>]) -> Vec<u64> {
    let mut reads = vec![];
    while let Some(node) = nodes.iter_mut().find(|node| node.has_ready()) {
        let mut ready = node.ready();
        reads.extend(ready.read_states().iter().map(|read| read.index));
        node.mut_store().wl().append(ready.entries()).unwrap();
        let mut messages = [ready.take_messages(), ready.take_persisted_messages()].concat();
        let mut committed = ready.take_committed_entries();
        let mut rest = node.advance(ready);
        messages.extend(rest.take_messages());
        committed.extend(rest.take_committed_entries());
        if committed.iter().any(|entry| entry.entry_type == EntryType::EntryConfChange) {
            node.apply_conf_change(&removal()).unwrap();
        }
        node.advance_apply();
        for message in messages {
            nodes[message.to as usize - 1].step(message).unwrap();
        }
    }
    reads
}

fn main() {
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    for size in [3, 2] {
        let mut nodes = vec![];
        for id in 1..=size {
            let storage = MemStorage::new_with_conf_state((1..=size, vec![]));
            nodes.push(RawNode::new(&Config::new(id), storage, &logger).unwrap());
        }
        nodes[0].campaign().unwrap();
        run(&mut nodes);
        nodes[0].propose_conf_change(vec![], removal()).unwrap();
        run(&mut nodes);
        nodes[1].campaign().unwrap();
        run(&mut nodes);
        nodes[1].propose(vec![], "a write".into()).unwrap();
        run(&mut nodes);

        nodes[0].read_index("a read".into());
        let (reads, committed) = (run(&mut nodes), nodes[1].raft.raft_log.committed);
        println!("of {size}: {committed} is committed, the removed leader reads at {reads:?}");
    }
}
END

shows "$program" <<'END'
of 3: 4 is committed, the removed leader reads at []
of 2: 4 is committed, the removed leader reads at [2]
END
