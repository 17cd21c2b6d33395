//! Fuzzes a running cluster. The input is a script of client requests, forged raft messages,
//! partitions, restarts and waits. A member may stop with an error, but must not panic.
#![no_main]

#[path = "../src/cluster.rs"]
mod cluster;

use bytes::Bytes;
use cluster::{Cluster, SIZE};
use detcd::config::CompatVersion;
use detcd::id::{RequestId, StreamId};
use detcd::member::io::{CallOptions, Input};
use detcd::message::RaftMessage;
use detcd::proto::raftpb;
use detcd_wire::grpc::{Method, find_method, method_paths};

const COMMANDS_MAX: u64 = 40;

/// The rest of the input. Zeros follow its end.
struct Script<'a>(&'a [u8]);

impl Script<'_> {
    fn byte(&mut self) -> u8 {
        self.0.split_off_first().copied().unwrap_or(0)
    }

    fn below(&mut self, end: usize) -> usize {
        usize::from(self.byte()) % end
    }

    fn bytes(&mut self) -> Bytes {
        let len = self.below(128).min(self.0.len());
        Bytes::copy_from_slice(self.0.split_off(..len).expect("it is that long"))
    }

    /// A number near a plausible one, or a power of two or its predecessor.
    fn near(&mut self, plausible: u64) -> u64 {
        match self.byte() {
            delta @ 0..8 => plausible.wrapping_add(delta.into()),
            delta @ 8..32 => plausible.saturating_sub(u64::from(delta) - 7),
            32..128 => plausible,
            255 => u64::MAX,
            power => (1 << ((power - 127) / 2)) - u64::from(power % 2),
        }
    }

    fn member(&mut self, cluster: &Cluster) -> u64 {
        let index = self.below(SIZE + 2);
        cluster.ids.get(index).map_or_else(|| (index - SIZE) as u64, |id| id.0)
    }

    fn members(&mut self, cluster: &Cluster) -> Vec<u64> {
        (0..self.below(SIZE + 2)).map(|_| self.member(cluster)).collect()
    }

    fn message(&mut self, cluster: &Cluster, to: usize) -> Option<RaftMessage> {
        let view = cluster.view(to)?;
        let kind = self.below(19) as i32;
        let from = self.member(cluster);
        let term = self.near(view.term);
        let index = self.near(view.last_index);
        let mut message = raftpb::Message {
            r#type: Some(kind),
            to: Some(cluster.ids[to].0),
            from: Some(from),
            term: Some(term),
            index: Some(index),
            log_term: Some(self.near(view.term)),
            commit: Some(self.near(view.commit)),
            reject: Some(self.below(2) == 1),
            reject_hint: Some(self.near(view.last_index)),
            context: Some(self.bytes()),
            ..Default::default()
        };
        for offset in 1..=self.below(4) as u64 {
            message.entries.push(raftpb::Entry {
                r#type: Some(self.below(3) as i32),
                term: Some(self.near(term)),
                index: Some(self.near(index.wrapping_add(offset))),
                data: Some(self.bytes()),
            });
        }
        if self.below(4) == 1 {
            let voters = self.members(cluster);
            let learners = self.members(cluster);
            let conf_state = Some(raftpb::ConfState { voters, learners, ..Default::default() });
            let index = Some(self.near(view.commit));
            let term = Some(self.near(term));
            let metadata = Some(raftpb::SnapshotMetadata { conf_state, index, term });
            message.snapshot = Some(raftpb::Snapshot { data: Some(self.bytes()), metadata });
        }
        RaftMessage::from_raftpb(message).ok()
    }

    fn call(&mut self, number: u64) -> Vec<Input> {
        let paths: Vec<&str> = method_paths(CompatVersion::V3_7).collect();
        let path = paths[self.below(paths.len())];
        let options = CallOptions::default();
        match find_method(path, CompatVersion::V3_7) {
            Ok(Method::Unary(method)) => {
                let request = (method.decode)(self.bytes()).map(Box::new);
                let id = RequestId(number);
                request.map(|request| Input::Request { id, request, options }).into_iter().collect()
            }
            Ok(Method::Streaming(method)) => {
                let id = StreamId(number);
                let kind = method.kind;
                let window_bytes = self.near(100);
                let count = if method.has_single_request { 1 } else { self.below(4) };
                let messages = (0..count).filter_map(|_| (method.decode)(self.bytes()).ok());
                let inputs = messages.map(|it| Input::StreamMessage { id, message: Box::new(it) });
                let open = Input::StreamOpen { id, kind, options, window_bytes };
                std::iter::once(open).chain(inputs).collect()
            }
            _ => Vec::new(),
        }
    }
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let mut cluster = Cluster::new();
    let mut script = Script(input);
    assert!(cluster.view(0).is_some_and(|view| view.applied > 3), "the cluster has started");
    for number in 1..=COMMANDS_MAX {
        if script.0.is_empty() {
            break;
        }
        let to = script.below(SIZE);
        match script.below(16) {
            0..6 => script.call(number).into_iter().for_each(|input| cluster.submit(to, input)),
            6..12 => match script.message(&cluster, to) {
                Some(message) if message.snapshot_index() > 0 => {
                    cluster.transfer(to, message, script.below(SIZE));
                }
                Some(message) => cluster.submit(to, Input::Raft { from: message.from(), message }),
                None => {}
            },
            12 => cluster.is_cut[to] ^= true,
            13 => cluster.start(to),
            14 => cluster.run(script.below(16) as u32),
            _ => cluster.submit(to, Input::Cancel(RequestId(number - 1))),
        }
        if script.below(4) > 0 {
            cluster.run(0);
        }
    }
    cluster.run(3);
});
