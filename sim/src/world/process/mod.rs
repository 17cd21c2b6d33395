//! The process world: real `etcd` or `detcd` processes on loopback, each in its own directory. It
//! validates the simulation and the scenarios' expectations against real servers.
//!
//! Time is real, and runs are not deterministic. Calls go through the JSON gateway on threads that
//! report to one channel. Processes are started, signalled and reaped on the world's own thread,
//! and none outlives the world. Power and clock faults are unsupported. Links can be broken if they
//! go through relays, logs can be damaged, and with root, small disks can be filled. The harness's
//! own requests bypass the relays.
#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "real processes live in real time, and a blocking call needs a thread"
)]

mod address;
mod backups;
mod capabilities;
mod client;
mod damage;
mod evidence;
mod files;
mod gateway;
mod host;
mod known;
mod launch;
pub mod load;
mod log;
mod relay;
mod server;
mod small_disk;
mod watch;

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use detsim_reports::record::{
    Body, Call, ClientId, Evidence, MemberName, OpId, Outcome, Time, file_stem,
};
use ureq::Agent;

pub use self::capabilities::{fills_a_disk, obstacle};
pub use self::files::copy_folder;
pub use self::server::version;

use self::address::{Addresses, PLACES};
use self::client::StatusReply;
use self::files::Scratch;
use self::host::Host;
use self::relay::{Dialers, Relays};
use self::server::Server;
use self::small_disk::SmallDisk;
use self::watch::Closer;
use super::{
    BackupStatus, Exit, KnownDefect, Launch, MemberStatus, Restore, World, WorldError, WorldEvent,
};
use crate::fault::{BackupDamage, ClockFault, DiskFault, End, MessageClass, NetworkFault};
use crate::fault::{EffectCounts, Subject};
use crate::language::ast::Statement;

/// How often to poll for exited processes.
const REAP_EVERY: Duration = Duration::from_millis(5);

/// How members reach each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    /// Directly, so links cannot be cut.
    Direct,
    /// Through relays, which can be cut. A dead member's address then accepts connections and
    /// closes them instead of refusing them.
    Relayed,
}

/// Members as processes.
#[derive(Debug)]
pub struct ProcessWorld {
    /// The available server binaries; the first is the default.
    servers: Vec<Server>,
    /// Holds `NAME.log` and `NAME/` of each member, and the saved snapshots.
    directory: Arc<Scratch>,
    relays: Option<Relays>,
    /// Every member has a disk of its own.
    has_small_disks: bool,
    addresses: Addresses,
    began: Instant,
    /// The same moment on the clock of the servers' logs.
    began_unix_ns: i64,
    names: Vec<MemberName>,
    members: Vec<Member>,
    watches: BTreeMap<OpId, Closer>,
    waiting: VecDeque<WorldEvent>,
    reports: Receiver<WorldEvent>,
    reporter: Sender<WorldEvent>,
    /// The auth token that all clients present.
    token: Option<String>,
}

#[derive(Debug)]
struct Member {
    host: Host,
    agent: Agent,
    /// The address that clients connect to.
    endpoint: String,
    /// The client listen address; equal to `endpoint` if there is no relay.
    direct: String,
    /// The WAL directory.
    log: PathBuf,
    /// The directory of the database and snapshots.
    snap: PathBuf,
    /// The current process has been seen listening.
    has_listened: bool,
    /// The member ID that the process reported in a status response.
    identity: Option<u64>,
    /// The versions of the servers that it has run.
    servers: Vec<String>,
}

impl ProcessWorld {
    /// A world without members. Members run the first of `programs` unless they select another.
    pub fn new(programs: &[&Path], links: Links) -> Result<ProcessWorld, WorldError> {
        let (reporter, reports) = mpsc::channel();
        Ok(ProcessWorld {
            servers: server::identify(programs)?,
            directory: Arc::new(Scratch::unique()),
            relays: (links == Links::Relayed).then(Relays::default),
            has_small_disks: false,
            addresses: Addresses::find()?,
            began: Instant::now(),
            began_unix_ns: SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_nanos() as i64,
            names: Vec::new(),
            members: Vec::new(),
            watches: BTreeMap::new(),
            waiting: VecDeque::new(),
            reports,
            reporter,
            token: None,
        })
    }

    /// Gives members added later their own fillable disks, if this machine permits it.
    pub fn use_small_disks(&mut self) {
        self.has_small_disks = SmallDisk::new().is_ok();
    }

    /// A member's process ID, while it runs.
    pub fn process_id(&self, member: usize) -> Option<u32> {
        self.members.get(member)?.host.pid()
    }

    /// `etcdctl` and `etcdutl` of the first server.
    fn tools(&self) -> Result<(PathBuf, PathBuf), WorldError> {
        backups::tools(&self.servers[0].program)
    }

    fn unsupported<T>(&self, what: &str) -> Result<T, WorldError> {
        Err(WorldError::Unsupported { world: self.name(), what: what.to_owned() })
    }

    /// A member's host, if its process is running. A process that has just exited is not an error:
    /// its `Exited` event is queued.
    fn running(&mut self, member: usize) -> Option<&mut Host> {
        self.reap();
        Some(&mut self.members[member].host).filter(|host| host.is_running())
    }

    /// Queues an event for each process that has exited.
    fn reap(&mut self) {
        for (place, member) in self.members.iter_mut().enumerate() {
            if let Some(exit) = member.host.reap() {
                self.waiting.push_back(WorldEvent::Exited { member: place, exit });
            }
        }
    }

    fn ask_status(&mut self, member: usize) -> Option<MemberStatus> {
        let member = &mut self.members[member];
        if !member.host.is_running() || member.host.is_paused() {
            return None;
        }
        let ready = !member.host.is_stopping();
        let serving =
            |identity| MemberStatus { running: true, ready, identity, ..MemberStatus::default() };
        let reply = match client::status(&member.agent, &member.direct, &self.token)? {
            StatusReply::Status(reply) => reply,
            StatusReply::Refusal => return Some(serving(member.identity)),
        };
        let Body::Status { leader, raft_applied_index, .. } = reply.body else { return None };
        member.identity = Some(reply.header.member_id);
        Some(MemberStatus {
            leader: self.place_of(leader),
            term: reply.header.raft_term,
            applied: raft_applied_index,
            revision: reply.header.revision,
            ..serving(Some(reply.header.member_id))
        })
    }

    /// The index of the member with this ID, if any running member reports it.
    fn place_of(&mut self, identity: u64) -> Option<usize> {
        if identity == 0 {
            return None;
        }
        let known = |world: &ProcessWorld| {
            world.members.iter().position(|member| member.identity == Some(identity))
        };
        known(self).or_else(|| {
            let strangers: Vec<usize> = (0..self.members.len())
                .filter(|place| self.members[*place].identity.is_none())
                .collect();
            for place in strangers {
                let member = &mut self.members[place];
                if !member.host.is_running() || member.host.is_paused() {
                    continue;
                }
                let said = client::status(&member.agent, &member.direct, &self.token);
                if let Some(StatusReply::Status(reply)) = said {
                    member.identity = Some(reply.header.member_id);
                }
            }
            known(self)
        })
    }

    fn localized(&self, call: &Call) -> Call {
        let localize = |urls: &[String]| -> Vec<String> {
            urls.iter().map(|url| self.addresses.localize(url)).collect()
        };
        match call {
            Call::MemberAdd { peer_urls, is_learner } => {
                Call::MemberAdd { peer_urls: localize(peer_urls), is_learner: *is_learner }
            }
            Call::MemberUpdate { id, peer_urls } => {
                Call::MemberUpdate { id: *id, peer_urls: localize(peer_urls) }
            }
            other => other.clone(),
        }
    }
}

impl World for ProcessWorld {
    fn log_in(&mut self, token: &str) {
        self.token = Some(token.to_owned());
    }

    fn known_defects(&self) -> Vec<KnownDefect> {
        self.servers.iter().flat_map(Server::known_defects).collect()
    }

    fn name(&self) -> &'static str {
        "process"
    }

    fn now(&self) -> Time {
        Time::ZERO.after(self.began.elapsed())
    }

    fn members(&self) -> &[MemberName] {
        &self.names
    }

    fn peer_url(&self, member: usize) -> String {
        format!("http://{}", self.addresses.peer(member))
    }

    fn client_url(&self, member: usize) -> String {
        format!("http://{}", self.addresses.client(member))
    }

    fn add_member(&mut self, name: &MemberName) -> Result<usize, WorldError> {
        let place = self.members.len();
        if place == PLACES {
            return self.unsupported(&format!("hold more than {PLACES} members"));
        }
        let disk = self.has_small_disks.then(SmallDisk::new).transpose();
        let disk = disk.map_err(|error| WorldError::Harness(format!("a small disk: {error}")))?;
        let host = Host::new(self.directory.join(file_stem(name, place)), disk)?;
        if let Some(relays) = &mut self.relays {
            let (at, upstream) = (self.addresses.peer(place), self.addresses.behind_relay(place));
            relays.add(place, Dialers::Peers, &at, &upstream)?;
            let at = self.addresses.client(place);
            let upstream = self.addresses.behind_client_relay(place);
            relays.add(place, Dialers::Clients, &at, &upstream)?;
        }
        let endpoint = self.addresses.client(place);
        let direct = endpoint.clone();
        let log = host.data("data/member/wal");
        let snap = host.data("data/member/snap");
        let (agent, has_listened, identity) = (client::agent(), false, None);
        let servers = Vec::new();
        let member =
            Member { host, agent, endpoint, direct, log, snap, has_listened, identity, servers };
        self.members.push(member);
        self.names.push(name.clone());
        Ok(place)
    }

    fn start(&mut self, member: usize, launch: &Launch) -> Result<(), WorldError> {
        self.reap();
        if self.members[member].host.is_running() {
            let name = &self.names[member].0;
            return Err(WorldError::Harness(format!("{name} is already running")));
        }
        let server = self.server(launch)?;
        let arguments = self.arguments(member, server, launch)?;
        let (program, version) = (server.program.clone(), server.version.clone());
        let value = |flag: &str| arguments.iter().find_map(|given| given.strip_prefix(flag));
        let listens = value("--listen-client-urls=").expect("it has a default");
        let direct = listens.split(',').next().unwrap_or_default();
        let direct = direct.trim_start_matches("http://").to_owned();
        let is_relayed =
            self.relays.is_some() && direct == self.addresses.behind_client_relay(member);
        let endpoint = if is_relayed { self.addresses.client(member) } else { direct.clone() };
        let data = value("--data-dir=").expect("it has a default");
        let log = value("--wal-dir=").filter(|dir| !dir.is_empty()).map(PathBuf::from);
        let log = log.unwrap_or_else(|| Path::new(data).join("member/wal"));
        let snap = Path::new(data).join("member/snap");
        let place = member;
        let member = &mut self.members[place];
        if launch.wipe {
            member.host.wipe()?;
        }
        member.host.start(&program, &arguments)?;
        evidence::add_once(&mut member.servers, &version);
        member.agent = client::agent();
        (member.endpoint, member.direct) = (endpoint, direct);
        (member.log, member.snap) = (log, snap);
        (member.has_listened, member.identity) = (false, None);
        if let Some(relays) = &self.relays {
            relays.process(place, member.host.pid());
        }
        Ok(())
    }

    fn kill(&mut self, member: usize) -> Result<(), WorldError> {
        if let Some(host) = self.running(member) {
            host.kill();
        }
        Ok(())
    }

    fn power_loss(&mut self, _members: &[usize]) -> Result<(), WorldError> {
        self.unsupported(capabilities::POWER)
    }

    fn stop(&mut self, member: usize) -> Result<(), WorldError> {
        self.running(member).map_or(Ok(()), Host::terminate)
    }

    fn pause(&mut self, member: usize) -> Result<(), WorldError> {
        self.running(member).map_or(Ok(()), Host::pause)
    }

    fn resume(&mut self, member: usize) -> Result<(), WorldError> {
        self.running(member).map_or(Ok(()), Host::resume)
    }

    fn network(&mut self, fault: &NetworkFault) -> Result<(), WorldError> {
        let Some(relays) = &self.relays else {
            return match fault {
                NetworkFault::Heal { .. } | NetworkFault::HealAll => Ok(()),
                _ => self.unsupported("break links that no relay carries"),
            };
        };
        match fault {
            NetworkFault::HealAll => relays.heal_all(),
            NetworkFault::Heal { from, to } => relays.heal((*from, *to)),
            NetworkFault::Cut { class: MessageClass::All, from, to } => relays.cut((*from, *to)),
            NetworkFault::Cut { .. } => return self.unsupported(capabilities::CLASSES),
            NetworkFault::Reset { from, to } => relays.reset((*from, *to)),
            NetworkFault::HalfOpen { from, to } => relays.half_open((*from, *to)),
            NetworkFault::Quality { from, to, quality } => {
                let is_bad = *quality != self.link_quality();
                relays.shape((*from, *to), is_bad.then(|| quality.clone()));
            }
        }
        Ok(())
    }

    fn copy_disk(&mut self, from: usize, to: usize) -> Result<(), WorldError> {
        let Ok([source, target]) = self.members.get_disjoint_mut([from, to]) else {
            return Err(WorldError::Harness("copying a disk onto itself".to_owned()));
        };
        let copied = target.host.copy_disk(&source.host);
        copied.map_err(|error| WorldError::Harness(format!("copying a disk: {error}")))?;
        self.members[to].identity = self.members[from].identity.take();
        Ok(())
    }

    fn disk(&mut self, member: usize, fault: &DiskFault) -> Result<(), WorldError> {
        let log = &self.members[member].log.clone();
        let damaged = match fault {
            DiskFault::Recover => return self.members[member].host.make_room(),
            DiskFault::Full => {
                return match self.members[member].host.fill_disk()? {
                    true => Ok(()),
                    false => self.unsupported(capabilities::SPACE),
                };
            }
            DiskFault::TearLogTail => damage::tear_tail(log),
            DiskFault::CorruptLogMiddle | DiskFault::Rot => damage::corrupt_middle(log),
            DiskFault::Lose(missing) => damage::lose_segments(log, *missing),
            DiskFault::FileDamage(harm) => damage::harm(&self.members[member].snap, *harm),
            DiskFault::Remember => self.members[member].host.remember().map(|()| true),
            DiskFault::RollBack => self.members[member].host.roll_back().map(|()| true),
            _ => return self.unsupported(capabilities::DISKS),
        };
        let harness = |error| WorldError::Harness(format!("{}: {error}", log.display()));
        damaged.map(|_| ()).map_err(harness)
    }

    fn clock(&mut self, _member: usize, _fault: ClockFault) -> Result<(), WorldError> {
        self.unsupported(capabilities::CLOCKS)
    }

    fn effect_counts(&self, subject: Subject) -> EffectCounts {
        match (subject, &self.relays) {
            (Subject::Link(from, to), Some(relays)) => relays.effect_counts((from, to)),
            _ => EffectCounts::default(),
        }
    }

    fn cannot_express(&self, statement: &Statement) -> Option<&'static str> {
        let exceeds_limit = !self.has_small_disks && fills_a_disk(statement);
        capabilities::obstacle(statement).or(exceeds_limit.then_some(capabilities::SPACE))
    }

    fn status(&mut self, member: usize) -> MemberStatus {
        self.reap();
        self.ask_status(member).unwrap_or_else(|| {
            let Member { host, identity, .. } = &self.members[member];
            MemberStatus {
                running: host.is_running(),
                exit: host.exit().cloned(),
                identity: *identity,
                ..MemberStatus::default()
            }
        })
    }

    fn log_contains(&mut self, member: usize, text: &str) -> bool {
        log::contains(&self.members[member].host.log(), &self.addresses.localize(text))
    }

    fn invoke(
        &mut self,
        op: OpId,
        _client: ClientId,
        place: usize,
        call: &Call,
        timeout: Duration,
    ) {
        self.reap();
        let link = (End::Clients, End::Member(place));
        let can_reach = self.relays.as_ref().is_some_and(|relays| relays.is_open(link));
        let member = &mut self.members[place];
        let (agent, endpoint) = (member.agent.clone(), member.endpoint.clone());
        let (reports, token) = (self.reporter.clone(), self.token.clone());
        member.has_listened &= member.host.is_running();
        if endpoint != member.direct && can_reach && !member.has_listened {
            if let Some(why) = client::refusal(&member.direct) {
                // A relay would accept and then close, hiding that the request was never delivered.
                let _ = reports.send(WorldEvent::Completed { op, outcome: Outcome::Fail(why) });
                return;
            }
            member.has_listened = true;
        }
        if let Call::Watch(watch) = call {
            let closer = Closer::default();
            self.watches.insert(op, closer.clone());
            let watch = watch.clone();
            std::thread::spawn(move || {
                watch::follow(&endpoint, op, &watch, token.as_deref(), timeout, &closer, &reports);
            });
            return;
        }
        if let Call::Snapshot { into } = call {
            let (tools, file) = (self.tools(), self.backup_file(into));
            std::thread::spawn(move || {
                let outcome = match tools {
                    Ok((ctl, _)) => backups::save(&ctl, &endpoint, (&file, op), timeout),
                    Err(error) => Outcome::Fail(error.to_string()),
                };
                let _ = reports.send(WorldEvent::Completed { op, outcome });
            });
            return;
        }
        let call = self.localized(call);
        std::thread::spawn(move || {
            let outcome = client::perform(&agent, &endpoint, &call, token.as_deref(), timeout);
            // The world may have been dropped.
            let _ = reports.send(WorldEvent::Completed { op, outcome });
        });
    }

    fn can_save(&self) -> Result<(), WorldError> {
        self.tools().map(|_| ())
    }

    fn restore(&mut self, member: usize, restore: &Restore) -> Result<(), WorldError> {
        self.restore_host(member, restore)
    }

    fn defragment_offline(&mut self, member: usize, data_dir: &str) -> Result<(), WorldError> {
        self.defragment_host(member, data_dir)
    }

    fn backup_status(&mut self, backup: &str) -> Result<Result<BackupStatus, Exit>, WorldError> {
        self.inspect_file(backup)
    }

    fn corrupt_backup(&mut self, backup: &str, damage: BackupDamage) -> Result<(), WorldError> {
        self.damage_backup_file(backup, damage)
    }

    fn close(&mut self, op: OpId) {
        if let Some(closer) = self.watches.get(&op) {
            closer.close();
        }
    }

    fn advance(&mut self, until: Time) -> WorldEvent {
        loop {
            self.reap();
            if let Some(event) = self.waiting.pop_front() {
                return event;
            }
            let left = until.since(self.now());
            if let Ok(event) = self.reports.recv_timeout(left.min(REAP_EVERY)) {
                if let WorldEvent::Completed { op, .. } = &event {
                    self.watches.remove(op);
                }
                return event;
            }
            if until <= self.now() {
                return WorldEvent::Reached;
            }
        }
    }

    fn free_members(&mut self) {
        self.members.iter_mut().for_each(|member| member.host.kill());
    }

    fn evidence(&mut self) -> Evidence {
        self.free_members();
        self.collect_evidence()
    }
}

impl Drop for ProcessWorld {
    fn drop(&mut self) {
        self.free_members();
        for closer in self.watches.values() {
            closer.close();
        }
    }
}
