//! Runs one script in one world: executes statements in order, advances time, and collects the
//! run's results. Sibling modules implement the statements.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream, Streams};
use detsim_language::ast::{Branch, Flag, Named, Statement, Target};
use detsim_language::capability::Capability;
use detsim_language::fault::DiskFault;
use detsim_language::value::{Settings, Value};
use detsim_record::{Deviation, Execution, History, MemberIndex, MemberName, Observed, OpId, Time};

use super::apps::AppCalls;
use super::faults::actions::Faults;
use super::faults::active_faults::ActiveFaults;
use super::faults::detached::PendingRequest;
use super::faults::nemesis::Schedule;
use super::member::{Member, Role};
use super::memory::{KEPT_MAX_GB, MemoryUsage};
use super::options::{DatabaseKind, Options};
use super::plan::Plan;
use super::registry::Registry;
use super::restores::{Origin, ToolExit};
use super::script::omissions::Omissions;
use super::traffic::{ClientContext, Traffic};
use crate::world::{Backups, World, WorldError, WorldEvent};

/// The polling interval for conditions.
const POLL: Duration = Duration::from_millis(20);

/// Why a script is not executed any further.
#[derive(Debug)]
pub enum Stop {
    /// A deviation invalidates the rest of the script.
    Failed,
    /// The run reached its `until=` time, or the user has ended it.
    Ended,
    /// The world does not support a statement.
    Unsupported(String),
    /// A condition could be neither proved nor refuted.
    CutShort(String),
    /// A statement is impossible in the current state.
    Impossible(String),
    /// An error in the harness.
    Harness(String),
    /// An error in an application, with the line that declares it.
    App(String),
}

impl From<WorldError> for Stop {
    fn from(error: WorldError) -> Stop {
        match error {
            WorldError::Unsupported { .. } => Stop::Unsupported(error.to_string()),
            WorldError::Harness(what) => Stop::Harness(what),
        }
    }
}

/// Makes members behave as the first etcd that has `RangeStream`, unless they are to be older.
fn require_range_stream(flags: &mut Vec<Flag>) -> Result<(), Stop> {
    match flags.iter().find(|flag| flag.name == "compat-version").map(|flag| &*flag.choices[0]) {
        None => flags.push(Flag::new("compat-version", "3.7")),
        Some(old @ ("3.5" | "3.6")) => {
            return Err(Stop::Unsupported(format!(
                "`streams=` needs RangeStream, and {old} has none"
            )));
        }
        Some(_) => {}
    }
    Ok(())
}

/// A run under way.
pub struct Runner<'w> {
    pub(super) world: &'w mut dyn World,
    pub(super) registry: Registry,
    pub(super) streams: Streams,
    pub(super) target_stream: Stream,
    /// The run's `until=` time.
    ends_at: Time,
    /// Pending branches, latest first.
    pub(super) branches: Vec<Branch>,
    pub(super) options: Options,
    /// Some workload calls `RangeStream`.
    pub(super) streams_ranges: bool,
    /// The script expects a server to reject a flag.
    pub(super) expects_bad_flag: bool,
    pub(super) members: Vec<Member>,
    /// How many members the cluster began with.
    pub(super) founders: usize,
    /// What host names resolve to.
    pub(super) names: BTreeMap<String, IpAddr>,
    /// The tracked configuration is valid: no start has overridden the bootstrap flags.
    pub(super) is_config_known: bool,
    /// Extra recovery time for members that are still joining.
    pub(super) joining_takes: Duration,
    /// An operation that would change the configuration has an unknown outcome.
    pub(super) is_config_doubtful: bool,
    pub(super) history: History,
    pub(super) traffic: Traffic,
    pub(super) app_calls: AppCalls,
    /// The key prefixes of the workloads that write each element once.
    prefixes: BTreeSet<String>,
    /// How many workloads of each kind have begun.
    rounds: BTreeMap<String, u64>,
    pub(super) faults: Faults,
    /// Active faults, by member or link.
    pub(super) active_faults: ActiveFaults,
    /// The current action is a scheduled fault, which healing undoes.
    pub(super) in_fault: bool,
    pub(super) schedule: Schedule,
    /// The next statement is `heal`, which ends the faults that a `run` leaves.
    pub(super) is_heal_next: bool,
    /// Detached operations in flight.
    pub(super) requested: BTreeMap<OpId, PendingRequest>,
    /// Members to restart after a crash point, with their restart times.
    pub(super) returning: Vec<(Time, MemberIndex)>,
    pub(super) timed: Vec<Statement>,
    pub(super) nemeses: Vec<Named>,
    /// The host on which an offline tool runs, and the tool's result.
    pub(super) restoring: Option<(MemberIndex, Option<ToolExit>)>,
    /// The origin of each cluster in `History::restored`.
    pub(super) origins: Vec<Origin>,
    /// The cluster to which the script sent its last request.
    pub(super) last_generation: usize,
    /// The previous cluster of each voter whose disk was overwritten by a restore.
    pub(super) taken: Vec<usize>,
    /// When a request of the script last failed as the script expected.
    pub(super) last_expected_error: Time,
    /// The line of the statement that is being executed.
    pub(super) line: u32,
    pub(super) plan: Plan,
    pub(super) omissions: Omissions,
    /// What was seen of the script's conditions so far.
    pub(super) execution: Execution,
    /// The values of the workloads' `avoid=`.
    pub(super) avoided: BTreeSet<String>,
    /// How much the run keeps in memory.
    pub(super) kept: MemoryUsage,
}

impl<'w> Runner<'w> {
    pub(super) fn new(
        world: &'w mut dyn World,
        registry: Registry,
        seed: u64,
        options: Options,
    ) -> Runner<'w> {
        let streams = Streams::new(seed);
        let mut history = History::default();
        history.settings.recovery_within_ms = options.recovery().as_millis() as u64;
        Runner {
            world,
            registry,
            target_stream: streams.stream("targets"),
            streams,
            ends_at: options.until().map_or(Time::NEVER, |at| Time::ZERO.after(at)),
            branches: Vec::new(),
            traffic: Traffic::new(options.client_timeout(), options.patient_timeout()),
            app_calls: AppCalls::default(),
            prefixes: BTreeSet::new(),
            rounds: BTreeMap::new(),
            options,
            streams_ranges: false,
            expects_bad_flag: false,
            members: Vec::new(),
            founders: 0,
            names: BTreeMap::new(),
            joining_takes: Duration::ZERO,
            is_config_known: true,
            is_config_doubtful: false,
            history,
            faults: Faults::default(),
            active_faults: ActiveFaults::default(),
            in_fault: false,
            schedule: Schedule::default(),
            is_heal_next: false,
            requested: BTreeMap::new(),
            returning: Vec::new(),
            timed: Vec::new(),
            nemeses: Vec::new(),
            restoring: None,
            origins: Vec::new(),
            last_generation: 0,
            taken: Vec::new(),
            last_expected_error: Time::ZERO,
            line: 0,
            plan: Plan::default(),
            omissions: Omissions::default(),
            execution: Execution::default(),
            avoided: BTreeSet::new(),
            kept: MemoryUsage::default(),
        }
    }

    /// Executes a statement and writes what it did into the plan.
    pub(super) fn execute(&mut self, statement: &Statement) -> Result<(), Stop> {
        self.execution.has_expectations |=
            matches!(statement, Statement::Expect(_) | Statement::Converge { .. });
        match statement {
            // These go in the plan's header.
            Statement::Seed(_) | Statement::Option(_) => return Ok(()),
            Statement::Needs(_) | Statement::Allow(_) => {}
            Statement::From(branch) => self.branch_at(branch),
            Statement::Cluster { members, sizes, flags } => {
                self.create_cluster(members, sizes, flags)?;
                return Ok(());
            }
            Statement::Member { name, flags } => return self.add_host(name, flags),
            Statement::App { name, settings } => self.add_app(name, settings)?,
            Statement::Let { name, target } => {
                let member = self.one(target)?;
                self.members.iter_mut().for_each(|it| it.aliases.retain(|alias| alias != name));
                self.members[member].aliases.push(name.clone());
                let target = Target::Name(self.members[member].name.clone());
                self.plan.push(Statement::Let { name: name.clone(), target });
                return Ok(());
            }
            Statement::Do(action) => return self.act_now(action),
            Statement::At(..) => self.timed.push(statement.clone()),
            Statement::Nemesis(nemesis) => self.nemeses.push(nemesis.clone()),
            Statement::Workload(named) => return self.begin_workload(named),
            Statement::Run(time) => return self.run_for(*time),
            Statement::Wait(time) => self.pass(*time)?,
            Statement::Settle => self.settle()?,
            Statement::Converge { within } => self.converge(*within)?,
            Statement::Check { .. } => self.settle()?,
            Statement::Expect(expect) => {
                let concrete = self.expect(expect)?;
                self.note_vacuous(&concrete)?;
                self.plan.push(Statement::Expect(concrete));
                return Ok(());
            }
            Statement::Restore(restore) => {
                let concrete = self.restore(restore)?;
                self.plan.push(Statement::Restore(concrete));
                return Ok(());
            }
            Statement::DefragmentOffline { targets, expect } => {
                let targets = self.defragment_offline(targets, expect)?;
                let expect = expect.clone();
                self.plan.push(Statement::DefragmentOffline { targets, expect });
                return Ok(());
            }
            Statement::Import { backup, file } => self.import(backup, file)?,
            Statement::Inspect { backup, expect } => self.inspect(backup, expect)?,
            Statement::CorruptBackup { backup, damage } => {
                self.backups()?.corrupt_backup(backup, *damage)?
            }
            Statement::Operation(operation) => {
                let concrete = self.perform_scripted(operation)?;
                self.plan.push(Statement::Operation(concrete));
                return Ok(());
            }
        }
        if !matches!(statement, Statement::At(..) | Statement::Nemesis(_)) {
            self.plan.push(statement.clone());
        }
        Ok(())
    }

    /// Creates the initial members.
    fn create_cluster(
        &mut self,
        members: &[String],
        sizes: &[usize],
        flags: &[Flag],
    ) -> Result<(), Stop> {
        let size = match sizes {
            [] => members.len(),
            sizes => *self.streams.stream("size").pick(sizes),
        };
        let members = &members[..size];
        let mut flags = self.draw_flags(flags, &[]);
        if self.streams_ranges {
            require_range_stream(&mut flags)?;
        }
        for name in members {
            self.add_member(name, &flags, Role::Voter)?;
        }
        self.founders = size;
        if self.keeps_whole_logs() && flags.iter().any(|flag| flag.name == "snapshot-count") {
            let what = "snapshots of the log: simulated members keep their whole log";
            self.execution.limits.push(what.to_owned());
        }
        self.plan.push(Statement::Cluster { members: members.to_vec(), sizes: Vec::new(), flags });
        Ok(())
    }

    /// Makes a host whose member may join later.
    fn add_host(&mut self, name: &str, flags: &[Flag]) -> Result<(), Stop> {
        let flags = self.draw_flags(flags, &[Target::Name(name.to_owned())]);
        self.add_member(name, &flags, Role::Outside)?;
        self.plan.push(Statement::Member { name: name.to_owned(), flags });
        Ok(())
    }

    /// Whether logs are never compacted, as in simulated members without a database.
    fn keeps_whole_logs(&self) -> bool {
        self.database() == Some(DatabaseKind::None)
    }

    /// What the members keep beside their logs, if the world builds them as the options say.
    pub(super) fn database(&self) -> Option<DatabaseKind> {
        self.world.capabilities().has(Capability::Internals).then(|| self.options.database())
    }

    /// The world's offline tools.
    pub(super) fn backups(&mut self) -> Result<&mut dyn Backups, WorldError> {
        let lacking = self.world.unsupported(Capability::Backups);
        self.world.backups().ok_or(lacking)
    }

    /// The errors that were injected into a member's disk and have not occurred yet.
    pub(super) fn pending_disk_errors(&self, member: MemberIndex) -> Vec<DiskFault> {
        self.world.simulation().map_or_else(Vec::new, |it| it.disk(member).pending_errors)
    }

    fn add_member(&mut self, name: &str, flags: &[Flag], role: Role) -> Result<(), Stop> {
        let flags = flags.iter().map(|flag| (flag.name.clone(), flag.choices[0].clone())).collect();
        let member = self.world.add_member(&MemberName(name.to_owned()))?;
        self.note_host(member, Member::new(name, flags, role));
        Ok(())
    }

    /// Records the host that the world has just added.
    pub(in crate::run) fn note_host(&mut self, index: MemberIndex, host: Member) {
        assert_eq!(index.0, self.members.len(), "worlds number members in order");
        self.history.members.push(MemberName(host.name.clone()));
        self.members.push(host);
    }

    /// Chooses a value for each flag with several. Each draw has its own stream, named after the
    /// flag and its targets.
    pub(super) fn draw_flags(&self, flags: &[Flag], targets: &[Target]) -> Vec<Flag> {
        let targets: Vec<String> = targets.iter().map(Target::to_string).collect();
        let drawn = flags.iter().map(|flag| {
            let value = match flag.choices.as_slice() {
                [only] => only.clone(),
                choices => {
                    let name = format!("flag/{}/{}", targets.join("+"), flag.name);
                    self.streams.stream(&name).pick(choices).clone()
                }
            };
            Flag { name: flag.name.clone(), choices: vec![value] }
        });
        drawn.collect()
    }

    fn begin_workload(&mut self, named: &Named) -> Result<(), Stop> {
        let Some((entry, build)) = self.registry.workload(&named.kind) else {
            return Err(Stop::Harness(format!("there is no workload `{}`", named.kind)));
        };
        let settings = self.avoiding(named, entry).with_defaults(entry.parameters);
        let settings = self.with_fresh_keys(&named.kind, settings);
        let earlier = self.rounds.entry(named.kind.clone()).or_default();
        let round = (crate::workload::ROUND.to_owned(), Value::Count(*earlier));
        *earlier += 1;
        let workload = build(&Settings([&settings.0[..], &[round]].concat()));
        // What was expected before the first workload only prepared the test.
        self.execution.has_expectations &= self.execution.has_workloads;
        self.execution.has_workloads = true;
        let streams = self.streams.clone();
        let (traffic, mut context) = self.traffic();
        traffic.add(&named.kind, workload, &streams, &mut context);
        self.plan.push(Statement::Workload(Named { kind: named.kind.clone(), settings }));
        Ok(())
    }

    /// The settings with another `prefix=`, if the workload's checkers need every element to be
    /// written once and an earlier workload had these keys, as in a `repeat`.
    fn with_fresh_keys(&mut self, kind: &str, mut settings: Settings) -> Settings {
        let prefix = settings.0.iter_mut().find(|(name, _)| name == "prefix");
        if let Some((_, Value::Text(prefix))) = prefix
            && matches!(kind, "append" | "wr" | "set")
        {
            let numbered = (2..).map(|number| format!("{number}{prefix}"));
            let mut all = std::iter::once(prefix.clone()).chain(numbered);
            let fresh = all.find(|it| self.prefixes.insert(it.clone()));
            *prefix = fresh.expect("numbers do not end");
        }
        settings
    }

    /// Borrows the traffic together with the context that its operations need.
    pub(super) fn traffic(&mut self) -> (&mut Traffic, ClientContext<'_>) {
        let members = self.founders;
        let context =
            ClientContext { world: &mut *self.world, history: &mut self.history, members };
        (&mut self.traffic, context)
    }

    /// Lets time pass.
    pub(super) fn pass(&mut self, time: Duration) -> Result<(), Stop> {
        let until = self.world.now().after(time);
        while self.world.now() < until {
            self.step(until)?;
        }
        Ok(())
    }

    /// Advances time until `done` returns true, but not past `until`. Returns whether it did.
    pub(super) fn pass_until(
        &mut self,
        until: Time,
        done: &mut dyn FnMut(&mut Self) -> bool,
    ) -> Result<bool, Stop> {
        loop {
            if done(self) {
                return Ok(true);
            }
            let now = self.world.now();
            if now >= until {
                return Ok(false);
            }
            self.step(until.min(now.after(POLL)))?;
        }
    }

    /// Advances to the next world event or runner deadline, and handles it.
    fn step(&mut self, until: Time) -> Result<(), Stop> {
        let back = self.returning.iter().map(|(at, _)| *at).min().unwrap_or(Time::NEVER);
        let next = until.min(self.traffic.next_timer()).min(self.schedule.next_at()).min(back);
        if self.ends_at <= self.world.now() {
            // Stop only once, so that operations in flight can still complete.
            self.ends_at = Time::NEVER;
            return Err(Stop::Ended);
        }
        let next = next.min(self.ends_at);
        match self.advance(next) {
            WorldEvent::Completed { op, outcome } => {
                self.kept.answered(&outcome);
                let requested =
                    self.requested.remove(&op).map(|requested| (requested, outcome.clone()));
                let (traffic, mut context) = self.traffic();
                traffic.completed(op, outcome, &mut context);
                if let Some((requested, outcome)) = requested {
                    self.answered(requested, &outcome);
                }
            }
            WorldEvent::Watched { op, message } => {
                self.kept.watched(&message);
                let (traffic, mut context) = self.traffic();
                traffic.watched(op, message, &mut context);
            }
            WorldEvent::App { host, event } => self.app_event(host, event)?,
            WorldEvent::Exited { member, exit } => self.exited(member, &exit)?,
            WorldEvent::Restored { member, result } => self.restored(member, result),
            WorldEvent::Crashed { member } if self.restore_crashed(member) => {}
            WorldEvent::Crashed { member } => self.crashed(member),
            WorldEvent::Asked(action) => self.do_asked(&action)?,
            WorldEvent::AppFailed(what) => {
                return Err(self.observe(Observed::ApplicationFailed, what));
            }
            WorldEvent::Failed(error) => return Err(error.into()),
            WorldEvent::Interrupted => return Err(Stop::Ended),
            WorldEvent::Reached => {}
        }
        self.kept.requested(&self.history.operations);
        if self.kept.exceeds_limit() && !self.traffic.is_settling() {
            let what = format!("clients: they end when a run keeps {KEPT_MAX_GB} GB in memory");
            self.execution.limits.push(what);
            self.begin_settling();
        }
        self.restart_due_members()?;
        self.do_scheduled()?;
        let (traffic, mut context) = self.traffic();
        traffic.fire_timers(&mut context);
        Ok(())
    }

    /// Stops the workloads and the applications, and waits for their operations. Watches get time
    /// to deliver first.
    pub(super) fn settle(&mut self) -> Result<(), Stop> {
        self.begin_settling();
        self.stop_apps()?;
        // The world guarantees that every operation completes by its timeout.
        let until =
            self.world.now().after(self.traffic.longest_timeout() + Duration::from_secs(60));
        if !self.pass_until(until, &mut |runner| runner.traffic.is_quiet())? {
            return Err(Stop::Harness("operations outlive their timeouts".to_owned()));
        }
        if !self.traffic.has_watches() {
            return Ok(());
        }
        self.await_delivery()?;
        self.traffic.close_watches(&mut *self.world);
        let until = self.world.now().after(Duration::from_secs(60));
        if self.pass_until(until, &mut |runner| !runner.traffic.has_watches())? {
            return Ok(());
        }
        Err(Stop::Harness("watches outlive their end".to_owned()))
    }

    /// Stops workloads from invoking new operations.
    pub(super) fn begin_settling(&mut self) {
        let (traffic, mut context) = self.traffic();
        traffic.settle(&mut context);
    }

    /// Records that something did not happen as a statement required.
    pub(super) fn observe(&mut self, event: Observed, what: String) -> Stop {
        self.observe_in(event, what, None)
    }

    /// The same, with the operation that shows it, and from when.
    pub(super) fn observe_in(
        &mut self,
        event: Observed,
        what: String,
        shown: Option<(OpId, Time)>,
    ) -> Stop {
        let at = shown.map_or(self.world.now(), |(_, at)| at);
        let operations = shown.iter().map(|(op, _)| *op).collect();
        self.execution.deviations.push(Deviation { at, event, what, operations });
        Stop::Failed
    }
}
