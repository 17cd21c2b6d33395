#!/usr/bin/env bash
# raft 0.7.0 (raft-rs): the only voter may send entries of a term that is not durable, and lead that
# term again after a crash.
#
# Expected: what `Ready::messages` holds may be sent before anything is saved, and two logs with an
# entry of the same index and term have the same entry there.
# Instead: the only voter wins in the step that raises its term, and its appends are among those
# messages. Started from what was saved before, it wins the same term; its learner takes the new
# entry for the one that it has, and applies a write that was never committed.
# Why it matters: one voter and a learner is how a single node grows. An application that saves in
# the background has to hold messages back by itself until the term is durable.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

rust_program 'raft = "=0.7.0"' 'slog = "2"' <<'END'
use raft::{prelude::*, storage::MemStorage};

fn start(id: u64) -> RawNode<MemStorage> {
    let empty = MemStorage::new_with_conf_state(([1], [2]));
    RawNode::new(&Config::new(id), empty, &slog::Logger::root(slog::Discard, slog::o!())).unwrap()
}

// The voter starts from an empty disk and takes a write. Its disk hangs, or saves.
fn life(learner: &mut RawNode<MemStorage>, write: &str, saves: bool) {
    let mut nodes = [&mut start(1), learner];
    nodes[0].campaign().unwrap();
    nodes[0].propose(vec![], write.into()).unwrap();
    while let Some(node) = nodes.iter_mut().find(|node| node.has_ready()) {
        let (id, mut ready) = (node.raft.id, node.ready());
        let (number, mut messages) = (ready.number(), ready.take_messages());
        let once_saved = ready.take_persisted_messages();
        for entry in ready.committed_entries().iter().filter(|entry| !entry.data.is_empty()) {
            let (index, term) = (entry.index, entry.term);
            println!("node {id} applies {:?} at index {index} of term {term}", entry.data);
        }
        node.mut_store().wl().append(ready.entries()).unwrap();
        node.advance_append_async(ready);
        if saves || id == 2 {
            node.on_persist_ready(number);
            messages.extend(once_saved);
        }
        for message in messages {
            nodes[message.to as usize - 1].step(message).unwrap();
        }
    }
}

fn main() {
    let mut learner = start(2);
    life(&mut learner, "lost", false);
    life(&mut learner, "committed", true);
}
END

shows "$program" <<'END'
node 1 applies b"committed" at index 2 of term 1
node 2 applies b"lost" at index 2 of term 1
END
