//! One etcd member as a deterministic, synchronous state machine.
//!
//! `Member::step(now, input, outputs)` is the only way anything happens. The member never reads a
//! clock, entropy, the order of a hash map, a socket or a file: time arrives as `Now`, entropy as a
//! seed, and `next_deadline` says when it wants to be woken.
//!
//! ```text
//! booting ─┬─ no log ───────────────▶ creating ──────────────┬─▶ running ──▶ stopped
//!          ├─ a log ─────────────────────────────┬▶ checking ┘
//!          └─ `--force-new-cluster` ─▶ forcing ──┘
//! ```
//!
//! The phase `checking` is skipped unless the initial corruption check is enabled. A failure in any
//! phase stops the member.

mod auth;
pub mod bootstrap;
mod clients;
mod cluster;
mod events;
pub mod identity;
pub mod io;
mod leases;
mod maintenance;
mod metrics;
mod part;
mod persistence;
mod raft;
mod server;
mod shutdown;
mod stats;
pub mod watch;
mod window;
pub mod work;

#[cfg(test)]
mod tests;

pub use cluster::dial;
pub use metrics::PeerActivity;
pub use raft::consensus::{RaftProgress, RaftStatus, RaftView};
pub use stats::MemberStats;

use crate::api::ApiError;
use crate::config::Config;
use crate::id::{ClusterId, MemberId};
use crate::lease::LeaseId;
use crate::membership::{Identity, MemberInfo};
use crate::message::SnapshotMark;
use crate::mvcc::View;
use crate::planted::Defect;
use crate::proto::etcdserverpb::AlarmMember;
use crate::report::{Level, LogLine, Stop};
use crate::state::Recovered;
use crate::storage::database::DatabaseSize;
use crate::storage::log::{HardState, LogEntry, LogImage, LogNumber, LogWrite, Staged};
use crate::storage::schema::DatabaseImage;
use crate::time::{Monotonic, Now};
use bootstrap::{Action, Bootstrap, Decision, Event};
use clients::quota;
use io::{Input, Output, Outputs, PeerCallError};
use maintenance::corruption::{InitialCheck, Progress};
use part::Calls;
use server::{Database, Server, Start};

/// The exit code that a shell reports for a process that SIGTERM has killed: 128 plus the signal.
const KILLED_BY_SIGTERM: u8 = 143;

/// The number of a process's first log write. The startup makes at most this one.
const FIRST_WRITE: u64 = 1;

/// The contents of a member's disk at startup.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DiskImage {
    /// The write-ahead log, if there is one.
    pub log: Option<LogImage>,
    /// The database, which is empty for a new member.
    pub database: DatabaseImage,
    /// The size of the database.
    pub database_size: DatabaseSize,
}

/// One member, for the lifetime of its process.
///
/// The methods marked "White box" show internal state to tests and to the simulator's checkers.
pub struct Member {
    config: Config,
    seed: [u8; 32],
    phase: Phase,
    /// Held until the bootstrap finishes.
    database: Database,
}

enum Phase {
    Booting(Box<Bootstrap>),
    /// The log's first records are being written.
    Creating(Box<Start>),
    /// The removals of `--force-new-cluster` are being written. Raft assumes that its initial
    /// entries are durable, and applying them earlier could put the database ahead of the log.
    Forcing(Box<Start>),
    /// The initial corruption check is running.
    Checking(Box<Start>, Box<InitialCheck>),
    Running(Box<Server>),
    Stopped,
}

impl Member {
    /// Starts a member from the contents of its disk.
    pub fn start(
        config: Config,
        seed: [u8; 32],
        disk: DiskImage,
        now: Now,
        out: &mut Outputs,
    ) -> Member {
        let database = Database { image: disk.database, size: disk.database_size };
        for flag in config.ignored_flags() {
            out.log(LogLine::warn("this flag has no effect yet").with("flag", flag));
        }
        if config.asks_for_v2_api() {
            out.log(LogLine::warn("--enable-v2 has no effect: detcd does not serve the v2 API"));
        }
        let metadata = disk.log.as_ref().map(|log| &log.metadata[..]);
        let (bootstrap, actions) = Bootstrap::start(&config, metadata, now.monotonic);
        let phase = Phase::Booting(Box::new(bootstrap));
        let mut member = Member { config, seed, phase, database };
        member.boot(actions, disk.log, now, out);
        member
    }

    /// Processes one input. Outputs are appended in the order in which they take effect.
    #[inline]
    pub fn step(&mut self, now: Now, input: Input, out: &mut Outputs) {
        match &mut self.phase {
            Phase::Stopped => {}
            Phase::Running(running) => {
                running.step(now, input, out);
                self.stop_if_requested(out);
            }
            _ => self.step_unready(now, input, out),
        }
    }

    /// Like `step`, for a driver that has more inputs ready. Consecutive gathered requests share
    /// one proposal and one read index, and so their messages and writes. They are flushed by the
    /// next input of another kind or the next `step`, which is due at once.
    pub fn gather(&mut self, now: Now, input: Input, out: &mut Outputs) {
        let Phase::Running(running) = &mut self.phase else { return self.step(now, input, out) };
        running.gather(now, input, out);
        self.stop_if_requested(out);
    }

    /// Handles an input before the member is running.
    fn step_unready(&mut self, now: Now, input: Input, out: &mut Outputs) {
        match input {
            Input::Shutdown => {
                // Signal handlers are installed at readiness; until then a signal kills the
                // process.
                let stop = Stop { exit_code: KILLED_BY_SIGTERM, reason: "terminated".to_owned() };
                self.stop(stop, out);
            }
            // Peer listeners are open, but their handler serves only after bootstrap.
            Input::PeerDial { id, .. } => {
                let result = Err(io::DialRefusal::NotServing);
                out.push(Output::DialAnswer { id, result });
            }
            Input::PeerCall { id, .. } => {
                let result = Err(PeerCallError::Unreachable("not serving".to_owned()));
                out.push(Output::PeerAnswer { id, result });
            }
            // The metrics port is already open, and issues requests for health checks.
            Input::Request { id, .. } => {
                let result = Box::new(Err(ApiError::NoLeader.into()));
                out.push(Output::Reply { id, result });
            }
            Input::LogDurable(_) => self.initial_log_durable(now, out),
            Input::PeerCallDone { id, result } => {
                if let Phase::Checking(start, check) = &mut self.phase {
                    let progress = check.answered(id, &result, &mut start.calls, out);
                    self.check_progressed(progress, now, out);
                } else {
                    self.boot_event(Event::Answer { id, result: *result }, now, out);
                }
            }
            Input::Resolved(result) => self.boot_event(Event::Resolved(*result), now, out),
            Input::Deadline => self.boot_event(Event::Deadline, now, out),
            // Nothing else concerns a member that has no raft and no clients yet.
            _ => {}
        }
    }

    fn boot_event(&mut self, event: Event, now: Now, out: &mut Outputs) {
        if let Phase::Booting(bootstrap) = &mut self.phase {
            let actions = bootstrap.step(now.monotonic, event);
            self.boot(actions, None, now, out);
        }
    }

    /// Replaces the random seed, so that a simulator can branch a run. Values already drawn, such
    /// as the current election timeout, are kept.
    pub fn reseed(&mut self, seed: [u8; 32]) {
        self.seed = seed;
        if let Phase::Running(running) = &mut self.phase {
            running.reseed(seed);
        }
    }

    /// When the next step is due at the latest; `None` if the member has no timer running.
    #[inline]
    pub fn next_deadline(&self) -> Option<Monotonic> {
        match &self.phase {
            Phase::Booting(bootstrap) => bootstrap.next_deadline(),
            Phase::Running(running) => Some(running.schedule.next_deadline()),
            Phase::Creating(_) | Phase::Forcing(_) | Phase::Checking(..) | Phase::Stopped => None,
        }
    }

    /// Performs the bootstrap's actions. `log` is the existing log, from which a member restarts.
    fn boot(
        &mut self,
        actions: Vec<Action>,
        mut log: Option<LogImage>,
        now: Now,
        out: &mut Outputs,
    ) {
        for action in actions {
            match action {
                Action::Ask { id, url, call, timeout } => {
                    out.push(Output::PeerCall { id, url, call, timeout });
                }
                Action::Resolve(host) => out.push(Output::Resolve(host)),
                Action::Log(line) => out.log(line),
                Action::Failed(stop) => self.stop(stop, out),
                Action::Finished(decision) => self.decided(decision, log.take(), now, out),
            }
        }
    }

    /// Creates the log or restarts from it, as the bootstrap has decided.
    fn decided(&mut self, decision: Decision, log: Option<LogImage>, now: Now, out: &mut Outputs) {
        let Phase::Booting(bootstrap) = &self.phase else {
            unreachable!("only a bootstrap decides")
        };
        let calls = Calls::new(bootstrap.next_call(), &self.config);
        match decision {
            Decision::New { identity, members: founders } => {
                self.create(identity, &founders, Vec::new(), calls, out);
            }
            Decision::Join { identity, members: remotes } => {
                self.create(identity, &[], remotes, calls, out);
            }
            Decision::Restart { identity } => {
                let log = log.expect("a member restarts from its log");
                self.restart(identity, log, calls, now, out);
            }
        }
    }

    /// Stages the log's first records: metadata, and for a new cluster its `founders`. A joining
    /// member has `remotes` instead: the members that the cluster has reported.
    fn create(
        &mut self,
        identity: Identity,
        founders: &[MemberInfo],
        remotes: Vec<MemberInfo>,
        calls: Calls,
        out: &mut Outputs,
    ) {
        let database = &self.database.image;
        if let Some(refusal) = bootstrap::refuse_lost_log(&self.config, database) {
            out.log(refusal.line);
            return self.stop(refusal.stop, out);
        }
        let (entries, hard_state) = match founders {
            [] => (Vec::new(), HardState::default()),
            _ => (
                bootstrap::bootstrap_entries(founders, self.config.compat),
                bootstrap::bootstrap_state(founders),
            ),
        };
        let create = LogWrite::Create {
            metadata: bootstrap::encode_metadata(identity.member, identity.cluster),
            entries: entries.clone(),
            hard_state,
        };
        out.push(Output::Log(Staged::new(LogNumber(FIRST_WRITE), create, Vec::new())));
        let start = Start {
            identity,
            hard_state,
            snapshot: SnapshotMark::default(),
            entries,
            next_number: FIRST_WRITE + 1,
            database: std::mem::take(&mut self.database),
            calls,
            remotes,
        };
        self.phase = Phase::Creating(Box::new(start));
    }

    /// Continues the startup once raft's initial log is durable.
    fn initial_log_durable(&mut self, now: Now, out: &mut Outputs) {
        match std::mem::replace(&mut self.phase, Phase::Stopped) {
            Phase::Creating(start) => self.run(*start, now, out),
            Phase::Forcing(start) => self.check_then_run(*start, now, out),
            other => self.phase = other,
        }
    }

    /// Restarts from the log. With `--force-new-cluster`, first removes all other members from it.
    fn restart(
        &mut self,
        identity: Identity,
        mut log: LogImage,
        calls: Calls,
        now: Now,
        out: &mut Outputs,
    ) {
        let database = std::mem::take(&mut self.database);
        let mut next_number = FIRST_WRITE;
        if self.config.force_new_cluster {
            if self.config.planted.is(Defect::BootFncLeftover)
                && let Some(members) = &mut log.snapshot.conf_state
            {
                members.learners.clear();
            }
            // Unreadable rows are reported when the database is loaded.
            let consistent = database.image.consistent_index().ok().flatten().unwrap_or_default();
            let forced =
                match bootstrap::force_new_cluster(log, identity, consistent, self.config.compat) {
                    Ok(forced) => forced,
                    Err(stop) => return self.stop(stop, out),
                };
            out.extend_lines(forced.lines);
            let write = LogWrite::Save {
                entries: forced.appended,
                hard_state: Some(forced.image.hard_state),
                sync: true,
            };
            out.push(Output::Log(Staged::new(LogNumber(FIRST_WRITE), write, Vec::new())));
            next_number += 1;
            log = forced.image;
        } else {
            let line = identity.line(Level::Info, "restarting local member");
            out.log(line.with("commit-index", log.hard_state.commit));
        }
        let start = Start {
            identity,
            hard_state: log.hard_state,
            snapshot: log.snapshot,
            entries: log.entries,
            next_number,
            database,
            calls,
            remotes: Vec::new(),
        };
        if self.config.force_new_cluster {
            self.phase = Phase::Forcing(Box::new(start));
        } else {
            self.check_then_run(start, now, out);
        }
    }

    /// Starts the initial corruption check, if enabled. An unreadable database is reported by
    /// `run`.
    fn check_then_run(&mut self, mut start: Start, now: Now, out: &mut Outputs) {
        if !self.config.initial_corrupt_check {
            return self.run(start, now, out);
        }
        let Ok(Recovered { state, .. }) = start.recover(&self.config) else {
            return self.run(start, now, out);
        };
        let timeout = self.config.request_timeout();
        let members = state.membership.members();
        let mut check =
            InitialCheck::new(start.identity, timeout, &state.store.view(), members, out);
        let progress = check.advance(&mut start.calls, out);
        self.phase = Phase::Checking(Box::new(start), Box::new(check));
        self.check_progressed(progress, now, out);
    }

    /// Starts or stops the member once the initial corruption check has a result.
    fn check_progressed(&mut self, progress: Progress, now: Now, out: &mut Outputs) {
        match progress {
            Progress::Asking => {}
            Progress::Failed(stop) => self.stop(stop, out),
            Progress::Passed => {
                let phase = std::mem::replace(&mut self.phase, Phase::Stopped);
                let Phase::Checking(start, _) = phase else {
                    unreachable!("only a running check passes")
                };
                self.run(*start, now, out);
            }
        }
    }

    /// Builds the `Server`, which ends the startup.
    fn run(&mut self, start: Start, now: Now, out: &mut Outputs) {
        out.extend_lines(quota::startup_lines(&self.config));
        match Server::new(self.config.clone(), self.seed, start, now, out) {
            Ok(running) => {
                self.phase = Phase::Running(Box::new(running));
                self.stop_if_requested(out);
            }
            Err(stop) => self.stop(stop, out),
        }
    }

    /// Stops the member if the last step requested it.
    fn stop_if_requested(&mut self, out: &mut Outputs) {
        if let Phase::Running(running) = &mut self.phase
            && let Some(stop) = running.shutdown.take_stop_reason()
        {
            self.stop(stop, out);
        }
    }

    fn stop(&mut self, stop: Stop, out: &mut Outputs) {
        self.phase = Phase::Stopped;
        out.push(Output::Stop(stop));
    }

    fn running(&self) -> Option<&Server> {
        match &self.phase {
            Phase::Running(running) => Some(running),
            _ => None,
        }
    }

    /// The member's ID, while it is running.
    pub fn id(&self) -> Option<MemberId> {
        self.running().map(Server::id)
    }

    /// The cluster's ID, while the member is running.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.running().map(Server::cluster_id)
    }

    /// Whether the member serves clients, having emitted `Output::Ready`.
    pub fn is_ready(&self) -> bool {
        self.running().is_some_and(|running| running.cluster.publish.is_ready())
    }

    /// Whether the gRPC health service reports `SERVING`. With the gate `StopGRPCServiceOnDefrag`,
    /// a member is not serving while it defragments, so that clients with health checks use another
    /// one. Calls that arrive anyway are answered.
    pub fn is_grpc_serving(&self) -> bool {
        self.running().is_none_or(|running| running.maintenance.tasks.is_grpc_serving())
    }

    /// The headers that the member sends with a dial or POST to `to`.
    pub fn peer_header(&self, to: Option<MemberId>) -> Option<io::PeerHeader> {
        self.running().map(|running| running.peer_header(to))
    }

    /// White box: raft's state.
    #[inline]
    pub fn raft_view(&self) -> Option<RaftView> {
        self.running().map(|running| running.consensus.view())
    }

    /// White box: raft's state and replication progress.
    pub fn raft_status(&self) -> Option<RaftStatus> {
        self.running().map(|running| running.consensus.status())
    }

    /// Whether authentication is enabled, as of the last applied entry.
    pub fn is_auth_enabled(&self) -> bool {
        self.running().is_some_and(|running| running.state.auth.is_enabled())
    }

    /// White box: the store's revision.
    pub fn revision(&self) -> Option<i64> {
        self.running().map(|running| running.state.store.revision())
    }

    /// White box: the last index that the state includes. During replay after a restart, this is
    /// the database's consistent index.
    pub fn applied(&self) -> u64 {
        self.running().map_or(0, |running| {
            running.applied.index().max(running.persistence.consistent_index())
        })
    }

    /// White box: an entry of its log.
    pub fn log_entry(&self, index: u64) -> Option<LogEntry> {
        self.running()?.consensus.entry(index)
    }

    /// White box: a view of the current keys.
    pub fn view(&self) -> Option<View> {
        self.running().map(|running| running.state.store.view())
    }

    /// White box: its leases with their granted TTL in seconds, ascending.
    pub fn leases(&self) -> Vec<(LeaseId, i64)> {
        let Some(running) = self.running() else { return Vec::new() };
        let lessor = &running.state.lessor;
        let with_ttl = |id| lessor.stored(id).map(|(ttl, _)| (id, ttl));
        lessor.leases().into_iter().filter_map(with_ttl).collect()
    }

    /// White box: the cluster's members, according to local state.
    pub fn members(&self) -> Vec<MemberInfo> {
        self.running()
            .map_or_else(Vec::new, |running| running.state.membership.members().cloned().collect())
    }

    /// White box: the active alarms, according to local state.
    pub fn alarms(&self) -> Vec<AlarmMember> {
        self.running().map_or_else(Vec::new, |running| running.state.alarms.all().collect())
    }
}
