//! Reports each step of one member to the trace and to the observer.

use std::time::Duration;

use detcd::config::{AutoCompaction, CompatVersion, Config};
use detcd::driver::node::Context;
use detcd::id::{ClusterId, MemberId};
use detcd::member::io::{Input, Note, Output, STEP_BUDGET};
use detcd::member::{Member, RaftView};
use detsim_record::{
    FileStats, Held, LogStats, MemberIndex, OpId, ProcessFlags, RarePaths, ResourceSample,
    Retention, Time,
};
use thiserror::Error;

use super::super::Shared;
use super::meter::Meter;
use super::{Seen, raft_view, trace};

/// The number of applied entries between full samples of a member's state. A sample copies every
/// key, so a member with more keys than this is sampled less often: about once in as many entries
/// as it has keys. Otherwise, the samples of a growing store would take quadratic time and memory.
const SAMPLE_INTERVAL: u64 = 1_024;

/// The least time between two measurements of a process. A shorter one would enlarge the record.
const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(1);

/// etcd's default quota. It is repeated here, so that the checkers notice if detcd's differs.
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;

/// A member has exceeded the limit on work in one step.
#[derive(Debug, Error)]
#[error(
    "detcd did too much work while handling one input: {0} units, over the limit of {STEP_BUDGET}"
)]
pub struct Overrun(u64);

/// The files, open transfers and counters of a process's disk workers.
#[derive(Clone, Copy, Debug)]
pub struct WorkerCounts {
    /// The files left by the last purge.
    pub files: FileStats,
    pub held: Held,
    pub abandoned_transfers: u64,
}

/// The settings of a process that the checkers need.
fn process_flags(at: Time, member: MemberIndex, config: &Config) -> ProcessFlags {
    let ms = |time: Duration| time.as_millis() as u64;
    ProcessFlags {
        at,
        member,
        retention: match config.auto_compaction {
            AutoCompaction::Off => Retention::All,
            AutoCompaction::Periodic(period) => Retention::Period(ms(period)),
            AutoCompaction::Revisions(kept) => Retention::Revisions(kept),
        },
        snapshot_count: config.snapshot_count,
        pre_vote: config.pre_vote,
        strict_reconfig_check: config.strict_reconfig_check,
        max_request_bytes: config.max_request_bytes as u64,
        progress_interval_ms: ms(config.watch_progress_notify_interval),
        token_ttl_ms: config.signer.is_none().then(|| ms(config.auth_token_ttl)),
    }
}

/// The observer's state for one member process.
#[derive(Debug)]
pub struct Probe {
    /// The member's index.
    pub index: MemberIndex,
    identity: Option<(MemberId, ClusterId)>,
    meter: Meter,
    /// When the process's resources were last measured.
    measured_at: Option<Time>,
    /// The raft state after the last step.
    last_view: Option<RaftView>,
    /// The applied index before which its state is not sampled again.
    next_sample: u64,
    /// The settings that the process was given. Limits are taken from here and not from the member,
    /// so that the checkers notice a member that misreads a flag.
    config: Config,
    /// The number of `MsgAppResp` messages that were sent by HTTP POST because no stream was open.
    pub posted_acknowledgements: u64,
}

impl Probe {
    pub fn new(index: MemberIndex, config: Config) -> Probe {
        Probe {
            index,
            identity: None,
            meter: Meter::default(),
            measured_at: None,
            last_view: None,
            next_sample: 0,
            config,
            posted_acknowledgements: 0,
        }
    }

    /// The member and the time, once its identity is known.
    #[inline]
    pub fn seen(&self, world: &Shared) -> Option<Seen> {
        let (id, cluster) = self.identity?;
        Some(Seen {
            id,
            cluster,
            at: world.now(),
            member: self.index,
            incarnation: world.testbed.restart_count(self.index),
            generation: world.observer.generation(self.index),
        })
    }

    /// Records the member's IDs and flags, as soon as the member knows its IDs.
    #[inline]
    fn identify(&mut self, world: &mut Shared, member: &Member) {
        if self.identity.is_none()
            && let Some(identity @ (id, _)) = member.id().zip(member.cluster_id())
        {
            self.identity = Some(identity);
            let host = &mut world.hosts[self.index];
            host.identity = Some(identity);
            host.runs_member = true;
            *self.index.entry_in(&mut world.observer.internals.identities) = id.0;
            let flags = process_flags(world.now(), self.index, &self.config);
            world.observer.internals.flags.push(flags);
        }
    }

    /// Sees an input before the member does.
    pub fn input(&mut self, world: &mut Shared, input: &Input) {
        let now = world.testbed.kernel.now();
        trace::input(&mut world.testbed.kernel.trace, now, self.index, input);
        world.steps += 1;
        self.meter.input(input, self.last_view);
        match input {
            Input::LogDurable(durable) => {
                world.observer.ledger.durable(self.index, durable.number())
            }
            Input::DatabaseDurable(receipt) => {
                world.observer.ledger.database_durable(self.index, receipt.consistent_index());
            }
            _ => {}
        }
    }

    /// Sees an output before it takes effect.
    pub fn output(&mut self, world: &mut Shared, output: &Output, member: &Member) {
        self.identify(world, member);
        let now = world.testbed.kernel.now();
        trace::output(&mut world.testbed.kernel.trace, now, self.index, output);
        self.meter.output(output);
        match output {
            Output::Log(staged) => world.observer.ledger.staged(self.index, staged),
            Output::Send { to, message } => {
                if let Some(seen) = self.seen(world) {
                    world.observer.sent(seen, *to, message);
                }
            }
            Output::Note(Note::Proposed { request, .. }) => self.meter.proposed(*request),
            Output::Note(note) => {
                if let Some(seen) = self.seen(world) {
                    world.observer.note(seen, note, member);
                }
            }
            _ => {}
        }
    }

    /// Notes that the member has proposed an operation.
    pub fn proposed(&self, world: &mut Shared, entry_id: u64, op: OpId) {
        if let Some(seen) = self.seen(world) {
            world.observer.proposed(seen, entry_id, op);
        }
    }

    /// Records the member's state after a step that has done `spent` units of work. The workers are
    /// counted only when a measurement is due, because that lists a directory.
    ///
    /// # Errors
    ///
    /// If the step exceeded its budget.
    pub fn stepped(
        &mut self,
        world: &mut Shared,
        node: &Context<'_>,
        spent: u64,
        count_workers: impl FnOnce(&Shared) -> WorkerCounts,
    ) -> Result<(), Overrun> {
        if spent > STEP_BUDGET {
            return Err(Overrun(spent));
        }
        self.identify(world, node.member);
        let Some(seen) = self.seen(world) else { return Ok(()) };
        if self.measured_at.is_none_or(|at| seen.at.since(at) >= MEASUREMENT_INTERVAL) {
            self.measured_at = Some(seen.at);
            let workers = count_workers(world);
            self.measure(world, seen, node, workers);
        }
        let Some(view) = raft_view(node.member) else { return Ok(()) };
        let before = self.last_view.replace(view);
        world.observer.ledger.record_step(seen, before, view);
        // A change of the applied index alone is not recorded here.
        if before.map(|before| RaftView { applied: view.applied, ..before }) != Some(view) {
            world.observer.raft_changed(seen, before, view);
        }
        let has_crossed_interval = before.is_some_and(|before| {
            before.applied / SAMPLE_INTERVAL < view.applied / SAMPLE_INTERVAL
        });
        if has_crossed_interval && view.applied >= self.next_sample {
            let keys = world.observer.sample(seen, node.member);
            // Skip one interval for each `SAMPLE_INTERVAL` keys.
            self.next_sample =
                (view.applied / SAMPLE_INTERVAL + keys / SAMPLE_INTERVAL + 1) * SAMPLE_INTERVAL;
        }
        Ok(())
    }

    /// Records the member's resource statistics, along with the world's own counts.
    fn measure(&self, world: &mut Shared, seen: Seen, node: &Context<'_>, workers: WorkerCounts) {
        let now = node.now.monotonic;
        let Some(stats) = node.member.stats(now) else { return };
        let config = &self.config;
        let counted = self.meter.reading();
        let files = workers.files;
        let queued = node.queues.disk.transfers();
        // A pin holds a state of the database for sending, and a receipt is a database that is
        // arriving. Each may be known to the node, to the worker or to both, so the larger count
        // holds. The `offers` are pins that raft has not decided to send yet, and do not count.
        let held = Held {
            pins: workers.held.pins.max(queued.pins as u64).saturating_sub(stats.offers),
            receipts: workers.held.receipts.max(queued.arriving as u64),
            ..workers.held
        };
        let syncs = world.testbed.disk(self.index).syncs();
        world.observer.internals.measured.push(ResourceSample {
            at: seen.at,
            cluster: seen.cluster.0,
            member: seen.member,
            incarnation: seen.incarnation,
            log: LogStats {
                base: stats.log_base,
                last: stats.log_last,
                applied: stats.applied,
                covered: stats.durable,
                snapshot: stats.snapshot,
                holds: stats.pins,
                is_held: stats.is_log_held,
                bytes: stats.log_bytes,
                catchup_entries: config.snapshot_catchup_entries,
                is_cut_early: config.compat >= CompatVersion::V3_6,
            },
            streams: (stats.all_streams, counted.streams),
            watchers: (stats.watchers, counted.watchers),
            queued_answers: stats.queued_answers,
            without_room: counted.without_room,
            taken_behind: counted.taken_behind,
            appends_in_flight: stats.appends_in_flight,
            requests: (stats.requests, counted.requests),
            leases: (stats.leases, stats.lease_timer_count),
            clock_ms: now.as_nanos() / 1_000_000,
            files,
            files_max: (config.max_snapshots as u64, config.max_wals as u64),
            sent: counted.sent,
            syncs,
            longest_wait_ms: stats.longest_wait.as_millis() as u64,
            wait_limit_ms: config.request_timeout().as_millis() as u64,
            database_bytes: stats.database_bytes,
            quota_bytes: match config.quota_backend_bytes {
                // As in etcd, 0 selects the default, and a negative value disables the quota.
                0 => Some(DEFAULT_QUOTA_BYTES),
                bytes => bytes.try_into().ok(),
            },
            held,
            paths: RarePaths {
                lingered: stats.lingered,
                posted_acknowledgements: self.posted_acknowledgements,
                abandoned_transfers: workers.abandoned_transfers,
            },
        });
    }
}
