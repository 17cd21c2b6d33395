#!/usr/bin/env bash
# raft-rs 0.7.0: a leader that was replaced confirms reads with an answer from before.
#
# Expected: `read_index` with `ReadOnlyOption::Safe`, the default, is linearizable: a leader answers
# only after a majority has told it, since the request, that it still leads. Clocks play no part.
# Instead: a read that is asked for again under the same id counts what the others said to the first
# request. With it go all reads that wait before it, also those of other clients with new ids.
# Why it matters: ids are asked for to tell answers apart, and who repeats a request keeps its id. A
# leader that was paused finds such answers when it wakes up, and tells both clients an index
# that lacks what the new leader has committed.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

rust_program 'raft = "=0.7.0"' 'slog = "2"' <<'END'
use raft::{prelude::*, storage::MemStorage};

struct Cluster(Vec<RawNode<MemStorage>>);

impl Cluster {
    // Lets the nodes work until nothing is left to do, and returns the messages that do not arrive.
    fn run(&mut self, lost: fn(&Message) -> bool) -> Vec<Message> {
        let mut kept = vec![];
        while let Some(node) = self.0.iter_mut().find(|node| node.has_ready()) {
            let mut ready = node.ready();
            for read in ready.take_read_states() {
                let client = String::from_utf8_lossy(&read.request_ctx);
                println!("node {} lets {client} read at index {}", node.raft.id, read.index);
            }
            node.mut_store().wl().append(ready.entries()).unwrap();
            let mut messages = ready.take_messages();
            messages.extend(ready.take_persisted_messages());
            messages.extend(node.advance(ready).take_messages());
            node.advance_apply();
            for message in messages {
                if lost(&message) {
                    kept.push(message);
                } else {
                    self.0[message.to as usize - 1].step(message).unwrap();
                }
            }
        }
        kept
    }
}

fn main() {
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    let mut cluster = Cluster(Vec::new());
    for id in 1..=3 {
        let storage = MemStorage::new_with_conf_state((vec![1, 2, 3], vec![]));
        cluster.0.push(RawNode::new(&Config::new(id), storage, &logger).unwrap());
    }
    cluster.0[0].campaign().unwrap();
    cluster.run(|_| false);

    // Node 2 is enough to confirm this. The answer of node 3 is on its way when node 1 is paused.
    cluster.0[0].read_index("Ann".into());
    let late = cluster.run(|message| message.from == 3);

    cluster.0[1].campaign().unwrap();
    cluster.run(|message| message.to == 1);
    cluster.0[1].propose(vec![], "a write".into()).unwrap();
    cluster.run(|message| message.to == 1);
    println!("node 2 leads and has committed index {}", cluster.0[1].raft.raft_log.committed);

    // Node 1 wakes up. Ann has not got the answer and asks again.
    cluster.0[0].read_index("Bob".into());
    cluster.0[0].read_index("Ann".into());
    cluster.run(|_| true);
    for message in late {
        cluster.0[0].step(message).unwrap();
    }
    cluster.run(|_| true);
}
END

shows "$program" <<'END'
node 1 lets Ann read at index 1
node 2 leads and has committed index 3
node 1 lets Bob read at index 1
node 1 lets Ann read at index 1
END
