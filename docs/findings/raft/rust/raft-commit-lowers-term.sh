#!/usr/bin/env bash
# raft 0.7.0 (raft-rs): noting a commit in `MemStorage` turns the term back, and the node votes
# twice in one term.
#
# Expected: `commit_to` moves the commit index, which is all that its documentation says. A stored
# term never goes down.
# Instead: it also sets the stored term to that of the entry. A node that is started from this
# storage has forgotten the later term, and gives its vote in it to a second candidate.
# Why it matters: tests of restarts keep a `MemStorage` as their disk. Two votes in a term allow two
# leaders, and the fault is looked for in the code under test.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

rust_program 'raft = "=0.7.0"' 'slog = "2"' <<'END'
use raft::{prelude::*, storage::MemStorage};

// Starts a node from the storage, asks for its vote in term 5, and stores what it decides.
fn votes_for(from: u64, storage: &MemStorage) -> bool {
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    let mut node = RawNode::new(&Config::new(1), storage.clone(), &logger).unwrap();
    let mut request = Message { from, to: 1, term: 5, index: 1, log_term: 1, ..Default::default() };
    request.set_msg_type(MessageType::MsgRequestVote);
    node.step(request).unwrap();
    storage.wl().set_hardstate(node.raft.hard_state());
    !node.raft.msgs[0].reject
}

fn main() {
    let storage = MemStorage::new_with_conf_state((vec![1, 2, 3], vec![]));
    storage.wl().append(&[Entry { index: 1, term: 1, ..Default::default() }]).unwrap();
    storage.wl().mut_hard_state().term = 1;
    println!("term 5, votes for node 2: {}", votes_for(2, &storage));
    println!("term 5, votes for node 3: {}", votes_for(3, &storage));
    storage.wl().commit_to(1).unwrap();
    println!("after commit_to the stored term is {}", storage.rl().hard_state().term);
    println!("term 5, votes for node 3: {}", votes_for(3, &storage));
}
END

shows "$program" <<'END'
term 5, votes for node 2: true
term 5, votes for node 3: false
after commit_to the stored term is 1
term 5, votes for node 3: true
END
