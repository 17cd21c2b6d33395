//! detcd as the program of this world's hosts.

use bytes::Bytes;
use detcd::config::{Config, flags};
use detcd::id::{ClusterId, MemberId};
use detcd::member::io::{Input, Outputs, PeerHeader};
use detcd::member::{Member, MemberStats, RaftView};
use detcd::membership::MemberInfo;
use detcd::proto::etcdserverpb as pb;
use detcd::report::LogLine;
use detcd::storage::log::LogEntry;
use detcd::time::{Monotonic, Now};
use detsim_reports::record::MemberEntry;

use super::machine::{BootState, Contents, Machine, Program};
use crate::world::Exit;
use crate::world::convert;

/// Reads a member's flags.
pub fn parse(given: &[(String, String)]) -> Result<Config, (Exit, Vec<LogLine>)> {
    flags::parse(given).map_err(|error| {
        let lines = error.lines();
        (Exit { code: error.exit_code.into(), reason: error.text }, lines)
    })
}

/// Members of detcd.
#[derive(Debug)]
pub struct Detcd;

impl Program for Detcd {
    fn start(&self, beginning: BootState, out: &mut Outputs) -> Box<dyn Machine> {
        let BootState { config, entropy, disk, now } = beginning;
        Box::new(Member::start(config, entropy, disk, now, out))
    }
}

impl Machine for Member {
    fn step(&mut self, now: Now, input: Input, out: &mut Outputs) {
        Member::step(self, now, input, out);
    }

    fn gather(&mut self, now: Now, input: Input, out: &mut Outputs) {
        Member::gather(self, now, input, out);
    }

    fn reseed(&mut self, entropy: [u8; 32]) {
        Member::reseed(self, entropy);
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        Member::next_deadline(self)
    }

    fn identity(&self) -> Option<(MemberId, ClusterId)> {
        self.id().zip(self.cluster_id())
    }

    fn raft(&self) -> Option<RaftView> {
        self.raft_view().map(|view| RaftView { applied: self.applied(), ..view })
    }

    fn revision(&self) -> i64 {
        Member::revision(self).unwrap_or_default()
    }

    fn entry(&self, index: u64) -> Option<LogEntry> {
        self.log_entry(index)
    }

    fn contents(&self) -> Option<Contents> {
        let view = self.view()?;
        let everything = pb::RangeRequest {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            ..pb::RangeRequest::default()
        };
        let keys = view.range(&everything).ok()?.kvs;
        Some(Contents {
            revision: view.revision(),
            compact_revision: view.compact_revision(),
            keys: keys.into_iter().map(convert::key_value).collect(),
            leases: self.leases(),
            members: self.members().into_iter().map(entry).collect(),
            alarms: convert::alarms(&self.alarms()),
        })
    }

    fn stats(&self, now: Monotonic) -> Option<MemberStats> {
        Member::stats(self, now)
    }

    fn peer_header(&self, to: Option<MemberId>) -> Option<PeerHeader> {
        Member::peer_header(self, to)
    }
}

fn entry(member: MemberInfo) -> MemberEntry {
    let MemberInfo { id, name, peer_urls, client_urls, is_learner } = member;
    MemberEntry { id: id.0, name, peer_urls, client_urls, is_learner }
}
