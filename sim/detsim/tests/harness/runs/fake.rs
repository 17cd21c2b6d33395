//! A fake world with one shared map and stub members. It traces the runner's calls, so that tests
//! can check their order and timing.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use detsim::capability::Capabilities;
use detsim::fault::{
    EffectCounts, End, Fault, FaultTarget, LinkQuality, MessageClass, NetworkFault,
};
use detsim::seed::{RandomSource, Streams};
use detsim::world::{
    Backups, Clients, DiskState, Exit, Faults, Hosts, Launch, MemberStatus, Simulation, World,
    WorldError, WorldEvent,
};
use detsim_record::{
    Blob, Body, Call, Evidence, Header, Internals, KeyValue, MemberEntry, MemberIndex, MemberName,
    OpId, Outcome, PerMember, RangeReply, Release, Reply, Time, TxnReply,
};

/// A stub member.
#[derive(Default)]
struct Puppet {
    running: bool,
    paused: bool,
    term: u64,
    flags: Vec<(String, String)>,
    log: Vec<String>,
}

/// The state of the fake world, and the switches with which tests make it misbehave.
#[derive(Default)]
pub struct FakeWorld {
    now: Time,
    names: Vec<MemberName>,
    puppets: Vec<Puppet>,
    cuts: Vec<(End, End)>,
    data: BTreeMap<Blob, KeyValue>,
    revision: i64,
    pending: VecDeque<(Time, WorldEvent)>,
    trace: Vec<String>,
    latency: Duration,
    /// A member that exits in this way as soon as it is started.
    pub dies: Option<(MemberIndex, Exit)>,
    /// Whether a removed member exits before the response to its removal arrives.
    pub leaves: bool,
    /// The member id that all members report.
    pub identity: Option<u64>,
    /// The release of etcd that the members claim to be.
    pub release: Option<Release>,
    /// Whether the members never elect a leader.
    pub is_leaderless: bool,
    /// Members that never become ready.
    pub unready: Vec<MemberIndex>,
    /// A member that the world reports as one entry behind, and how far behind its own status
    /// response is.
    pub lags: Option<(MemberIndex, u64)>,
    /// The capabilities that the world claims to have.
    pub capabilities: Capabilities,
}

impl FakeWorld {
    /// A fake world without members.
    pub fn new(seed: u64) -> FakeWorld {
        let mut stream = Streams::new(seed).stream("network");
        let latency = detsim::seed::Draw::within(&mut stream, 1_000_000..=3_000_000);
        let capabilities = Capabilities::of(detsim::loop_world::CAPABILITIES);
        FakeWorld {
            capabilities,
            latency: Duration::from_nanos(latency),
            revision: 1,
            ..FakeWorld::default()
        }
    }

    /// Makes the world fail at a time.
    pub fn fail_at(&mut self, at: Time, error: WorldError) {
        self.pending.push_back((at, WorldEvent::Failed(error)));
    }

    fn note(&mut self, what: String) {
        let line = format!("{} {what}", self.now.0);
        self.trace.push(line);
    }

    fn leader(&self) -> Option<MemberIndex> {
        if self.is_leaderless {
            return None;
        }
        let hears_most = |member: &MemberIndex| {
            let cut = |other: MemberIndex| {
                self.cuts.contains(&(End::Member(*member), End::Member(other)))
                    || self.cuts.contains(&(End::Member(other), End::Member(*member)))
            };
            let heard =
                self.puppets.indices().filter(|other| self.puppets[*other].running && !cut(*other));
            heard.count() > self.puppets.len() / 2
        };
        let fine =
            |member: &MemberIndex| self.puppets[*member].running && !self.puppets[*member].paused;
        self.puppets.indices().find(|member| fine(member) && hears_most(member))
    }

    fn answer(&mut self, member: MemberIndex, call: &Call) -> Outcome {
        if !self.puppets[member].running {
            return Outcome::Fail("connection refused".to_owned());
        }
        if self.leader().is_none() || self.puppets[member].paused {
            return Outcome::Unknown("timed out".to_owned());
        }
        let body = match call {
            Call::Put(put) => {
                self.revision += 1;
                let kv = KeyValue {
                    key: put.key.clone(),
                    value: put.value.clone(),
                    mod_revision: self.revision,
                    ..KeyValue::default()
                };
                Body::Put { prev_kv: self.data.insert(put.key.clone(), kv) }
            }
            Call::Range(range) => {
                let kvs: Vec<KeyValue> = match range.range_end.is_empty() {
                    true => self.data.get(&range.key).into_iter().cloned().collect(),
                    false => self.data.values().cloned().collect(),
                };
                let count = kvs.len() as i64;
                Body::Range(RangeReply { kvs, more: false, count })
            }
            Call::Txn(_) => Body::Txn(TxnReply::default()),
            Call::DeleteRange(delete) => {
                let gone: Vec<KeyValue> = self.data.remove(&delete.key).into_iter().collect();
                Body::DeleteRange { deleted: gone.len() as i64, prev_kvs: gone }
            }
            Call::MemberList { .. } | Call::MemberAdd { .. } => {
                let entry = |(index, name): (MemberIndex, &MemberName)| MemberEntry {
                    id: index.0 as u64 + 100,
                    name: name.0.clone(),
                    peer_urls: vec![self.peer_url(index)],
                    ..MemberEntry::default()
                };
                let members = self.names.indexed().map(entry).collect();
                Body::Members { added: None, members }
            }
            Call::Status => {
                let behind = self.lags.filter(|it| it.0 == member).map_or(0, |it| it.1);
                let raft_index = self.revision as u64;
                let leader = 0;
                let raft_applied_index = raft_index - behind;
                Body::Status { leader, raft_index, raft_applied_index, is_learner: false }
            }
            _ => Body::Compact,
        };
        let header = Header { cluster_id: 7, revision: self.revision, ..Header::default() };
        Outcome::Ok(Reply { header, body })
    }
}

impl World for FakeWorld {
    fn name(&self) -> &'static str {
        "loop"
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn now(&self) -> Time {
        self.now
    }

    fn advance(&mut self, until: Time) -> WorldEvent {
        let first = self.pending.iter().enumerate().min_by_key(|(index, (at, _))| (*at, *index));
        let due = first.filter(|(_, (at, _))| *at <= until).map(|(index, _)| index);
        let Some((at, event)) = due.and_then(|index| self.pending.remove(index)) else {
            self.now = until;
            return WorldEvent::Reached;
        };
        self.now = self.now.max(at);
        if let WorldEvent::Exited { member, exit } = &event {
            self.puppets[*member].running = false;
            let line = exit.reason.clone();
            self.puppets[*member].log.push(line);
        }
        self.note(format!("{event:?}"));
        event
    }

    fn simulation(&self) -> Option<&dyn Simulation> {
        Some(self)
    }

    fn simulation_mut(&mut self) -> Option<&mut dyn Simulation> {
        Some(self)
    }
}

impl Hosts for FakeWorld {
    fn members(&self) -> &[MemberName] {
        &self.names
    }

    fn releases(&self) -> Vec<Option<Release>> {
        vec![self.release]
    }

    fn add_member(&mut self, name: &MemberName) -> Result<MemberIndex, WorldError> {
        self.names.push(name.clone());
        self.puppets.push(Puppet::default());
        Ok(MemberIndex(self.puppets.len() - 1))
    }

    fn backups(&mut self) -> Option<&mut dyn Backups> {
        None
    }

    fn start(&mut self, member: MemberIndex, launch: &Launch) -> Result<(), WorldError> {
        self.note(format!("start {member} {launch:?}"));
        let puppet = &mut self.puppets[member];
        assert!(!puppet.running);
        puppet.running = true;
        puppet.paused = false;
        puppet.term += 1;
        puppet.flags.clone_from(&launch.flags);
        puppet.log = vec![format!("started {}", launch.flags.len())];
        if let Some((_, exit)) = self.dies.clone().filter(|(dying, _)| *dying == member) {
            let at = self.now.after(Duration::from_millis(5));
            puppet.log.push(exit.reason.clone());
            self.pending.push_back((at, WorldEvent::Exited { member, exit }));
        }
        Ok(())
    }

    fn status(&mut self, member: MemberIndex) -> MemberStatus {
        let leader = self.leader();
        let puppet = &self.puppets[member];
        let ready =
            puppet.running && !puppet.paused && leader.is_some() && !self.unready.contains(&member);
        MemberStatus {
            is_sending_snapshot: false,
            is_stale: false,
            running: puppet.running,
            ready,
            leader: leader.filter(|_| ready),
            term: puppet.term,
            applied: self.revision as u64 - u64::from(self.lags.is_some_and(|it| it.0 == member)),
            revision: self.revision,
            exit: None,
            identity: self.identity,
        }
    }

    fn log_contains(&mut self, member: MemberIndex, text: &str) -> bool {
        self.puppets[member].log.iter().any(|line| line.contains(text))
    }

    fn free_members(&mut self) {}

    fn evidence(&mut self) -> Evidence {
        Evidence::default()
    }
}

impl Faults for FakeWorld {
    fn inject(&mut self, fault: Fault) -> Result<(), WorldError> {
        self.note(format!("{fault:?}"));
        match fault {
            Fault::Kill(member) => assert!(std::mem::take(&mut self.puppets[member].running)),
            Fault::PowerLoss(members) => {
                members.iter().for_each(|it| self.puppets[*it].running = false)
            }
            Fault::Stop(member) => {
                let exit = Exit { code: 0, reason: "stopped".to_owned() };
                let at = self.now.after(Duration::from_millis(30));
                self.pending.push_back((at, WorldEvent::Exited { member, exit }));
            }
            Fault::Pause(member) => self.puppets[member].paused = true,
            Fault::Resume(member) => self.puppets[member].paused = false,
            Fault::Network(NetworkFault::Cut { from, to, class: MessageClass::All }) => {
                self.cuts.push((from, to))
            }
            Fault::Network(NetworkFault::Heal { from, to }) => {
                self.cuts.retain(|cut| *cut != (from, to))
            }
            Fault::Network(NetworkFault::HealAll) => self.cuts.clear(),
            _ => {}
        }
        Ok(())
    }

    fn link_quality(&self) -> LinkQuality {
        LinkQuality::LAN
    }

    fn effect_counts(&self, _: FaultTarget) -> EffectCounts {
        EffectCounts::default()
    }
}

impl Clients for FakeWorld {
    fn invoke(&mut self, op: OpId, member: MemberIndex, call: &Call, timeout: Duration) {
        self.note(format!("invoke {op:?} {member} {call:?}"));
        let outcome = self.answer(member, call);
        if self.leaves
            && let Call::MemberRemove { id } = call
        {
            let reason = "the member has been permanently removed from the cluster".to_owned();
            let member = (id - 100) as usize;
            let exit = Exit { code: 0, reason };
            self.pending
                .push_back((self.now, WorldEvent::Exited { member: MemberIndex(member), exit }));
        }
        let after = match outcome {
            Outcome::Unknown(_) => timeout,
            _ => self.latency,
        };
        self.pending.push_back((self.now.after(after), WorldEvent::Completed { op, outcome }));
    }

    fn close(&mut self, _: OpId) {}

    fn log_in(&mut self, _: &str, _: detsim::world::LoginScope) {}

    fn keep_response(&mut self, _: OpId, _: &Call, _: detsim::world::Detail) {}

    fn response(&self, _: OpId) -> detsim::world::RawResponse {
        detsim::world::RawResponse::default()
    }
}

impl Simulation for FakeWorld {
    fn usage(&self) -> Vec<detsim_record::HostUsage> {
        Vec::new()
    }

    fn trace_hash(&self) -> u64 {
        self.trace.join("\n").bytes().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        })
    }

    fn keep_trace(&mut self) {}

    fn trace(&self) -> Vec<String> {
        self.trace.clone()
    }

    fn branch(&mut self, _: u64, _: &[RandomSource]) {}

    fn disk(&self, _: MemberIndex) -> DiskState {
        DiskState::default()
    }

    fn enter(&mut self, _: MemberIndex, _: usize) {}

    fn internals(&mut self) -> Internals {
        Internals::default()
    }
}
