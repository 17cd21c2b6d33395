//! The event loop of a run. It advances the world's time, and passes each event to the part that
//! handles it. The statements in `script` are built on the three things that a [`Runner`] offers
//! them: letting time pass, sending a request and waiting for its result, and recording a
//! deviation.

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_kernel::seed::{Draw, RandomSource, Stream, Streams};
use detsim_language::ast::{Branch, Flag, Target};
use detsim_language::capability::Capability;
use detsim_record::{
    Call, Deviation, DeviationKind, Execution, History, MemberIndex, OpId, Outcome, PerMember,
    Rule, Time, Usage,
};
use detsim_world::options::{Options, Wire};
use detsim_world::sidecars::Sidecars;
use detsim_world::{Backups, Detail, Exit, Launch, World, WorldError, WorldEvent};

use super::Setup;
use super::app_calls::{AppCalls, app_event};
use super::audit::{self, Audits};
use super::detached::{PendingRequest, answered};
use super::kubernetes::Kubernetes;
use super::memory::{KEPT_MAX_GB, MEASURED_MAX_GB, MemoryUsage};
use super::schedule::{Schedule, do_asked, do_scheduled};
use super::supervisor::{self, Supervisors};
use super::traffic::{ClientContext, Traffic};
use super::watches::{Watches, close_due};
use crate::cluster::member::{Damage, Member};
use crate::cluster::{Cluster, Control, Source, launch};
use crate::faults::crash_point::{handle_crash, handle_tool_crash};
use crate::faults::damage::note_tolerated_damage;
use crate::omissions::Omissions;
use crate::stop::Stop;

/// The polling interval for conditions.
const POLL: Duration = Duration::from_millis(20);

/// The factor by which time limits are extended in real-time worlds. It is a chosen margin for busy
/// machines, and only makes a run that fails take longer.
const REAL_TIME_FACTOR: u32 = 6;

/// The time limit for an offline tool, which may have to write gigabytes to a slow disk.
const TOOL_WITHIN: Duration = Duration::from_secs(1_800);

/// How long an operator takes to notice that a tool was killed, unless the scenario says otherwise.
const OPERATOR_DELAY: Duration = Duration::from_millis(200);

/// A world must complete each operation by its timeout. One that is this much later counts as an
/// error of the harness.
pub const OVERDUE: Duration = Duration::from_secs(60);

/// How an offline tool, such as a restore, has terminated.
pub enum ToolExit {
    /// The tool exited by itself.
    Done(Result<(), Exit>),
    /// The tool was killed or lost power. The value is the delay before the retry, if the scenario
    /// gives one.
    Killed(Option<Duration>),
}

/// The two readings of a measured period, each with its index in `Load::usage`.
pub enum Reading {
    Beginning = 0,
    End = 1,
}

/// The result of a scripted operation.
pub struct Ended {
    /// The operation's ID, if it was sent.
    pub op: Option<OpId>,
    pub outcome: Outcome,
}

/// A replacement for [`World::advance`], with which the caller of a run can act between the world's
/// events.
pub type Advance<'a> = dyn FnMut(&mut dyn World, Time) -> WorldEvent + 'a;

/// The state of a run in progress.
pub struct Runner<'w> {
    pub world: &'w mut dyn World,
    advance_world: &'w mut Advance<'w>,
    pub options: Options,
    pub streams: Streams,
    /// Draws targets such as `follower`.
    pub target_stream: Stream,
    /// The run's `until=` time.
    ends_at: Time,
    /// The seed of the run. If the script has a `reseed` statement, `streams` begin with a fixed
    /// seed, and depend on this one only from that statement on.
    pub seed: u64,
    /// The branches (`from` statements) that are not reached yet, with the latest first.
    pub branches: Vec<Branch>,
    pub cluster: Cluster,
    pub schedule: Schedule,
    pub traffic: Traffic,
    pub app_calls: AppCalls,
    pub kubernetes: Kubernetes,
    pub supervisors: Supervisors,
    /// The requests of `at` lines and nemeses that are in flight.
    pub detached: BTreeMap<OpId, PendingRequest>,
    pub watches: Watches,
    /// The requests that `as=` has named.
    pub named: BTreeMap<String, OpId>,
    /// The state of `option audit`, if the scenario has it.
    pub audits: Option<Audits>,
    /// The host on which an offline tool runs.
    tool_host: Option<MemberIndex>,
    /// How that tool has terminated, once it has.
    tool_exit: Option<ToolExit>,
    pub history: History,
    pub omissions: Omissions,
    /// The results of the scenario's statements and expectations so far.
    pub execution: Execution,
    /// How much the run keeps in memory.
    pub memory: MemoryUsage,
}

impl<'w> Runner<'w> {
    /// A runner whose cluster has no hosts yet.
    pub fn new(
        world: &'w mut dyn World,
        advance_world: &'w mut Advance<'w>,
        setup: &Setup<'_>,
    ) -> Runner<'w> {
        let initial_seed = setup.script.initial_seed(setup.seed);
        let options = Options::of(setup.script, initial_seed);
        let streams = Streams::new(initial_seed);
        let traffic = Traffic::new(&options, &streams);
        let mut history = History::default();
        history.settings.recovery_within_ms = options.recovery().as_millis() as u64;
        let (_, longest_latency) = options.latency();
        history.hardware.round_trip_ns = longest_latency.as_nanos() as u64 * 2;
        // The checkers must know the watch limits that the scenario changes in etcd's binary.
        for (name, value) in options.go_variables() {
            match name.rsplit('.').next() {
                Some("watchBatchMaxRevs") => history.settings.watch_batch_revisions = value,
                Some("maxWatchersPerSync") => history.settings.watchers_per_sync = value,
                _ => {}
            }
        }
        let mut avoided = world.known_defects();
        avoided.retain(|defect| !options.reproduces(defect.name));
        Runner {
            world,
            advance_world,
            target_stream: streams.stream("targets"),
            streams,
            ends_at: options.until().map_or(Time::NEVER, |at| Time::ZERO.after(at)),
            seed: setup.seed,
            branches: Vec::new(),
            cluster: Cluster {
                recovery: options.recovery(),
                avoided,
                translates_flags: options.translates_flags(),
                has_bytes: options.wire() == Wire::Bytes,
                allows_forced_loss: options.allows_forced_loss(),
                ..Cluster::default()
            },
            schedule: Schedule::default(),
            traffic,
            app_calls: AppCalls::default(),
            kubernetes: Kubernetes::new(setup.script),
            supervisors: Supervisors::default(),
            detached: BTreeMap::new(),
            watches: Watches::default(),
            named: BTreeMap::new(),
            audits: options.audits().then(Audits::default),
            tool_host: None,
            tool_exit: None,
            history,
            omissions: Omissions::default(),
            execution: Execution::default(),
            memory: MemoryUsage::default(),
            options,
        }
    }

    /// Borrows the parts that a change of the cluster needs. The change counts as that of a
    /// statement, unless the caller sets another `source`.
    pub fn control(&mut self) -> Control<'_> {
        let Runner { world, cluster, history, omissions, .. } = self;
        Control { world: &mut **world, cluster, history, omissions, source: Source::Statement }
    }

    /// Borrows the traffic together with the context that its operations need.
    pub fn traffic(&mut self) -> (&mut Traffic, ClientContext<'_>) {
        let Cluster { members, founders, .. } = &self.cluster;
        let members = if self.options.has_all_endpoints() { members.len() } else { *founders };
        let store = self.cluster.store();
        let context =
            ClientContext { world: &mut *self.world, history: &mut self.history, members, store };
        (&mut self.traffic, context)
    }

    /// The world's offline tools.
    pub fn backups(&mut self) -> Result<&mut dyn Backups, WorldError> {
        let lacking = self.world.unsupported(Capability::Backups);
        self.world.backups().ok_or(lacking)
    }

    /// Waits for the end of the offline tool that was just started on a host. If the tool is
    /// killed, this also waits out the delay before a retry. Fails if the tool does not end within
    /// `TOOL_WITHIN`.
    pub fn await_tool(&mut self, host: MemberIndex) -> Result<ToolExit, Stop> {
        self.tool_host = Some(host);
        self.pass_until(self.world.now().after(TOOL_WITHIN), &mut |runner| {
            runner.tool_exit.is_some()
        })?;
        self.tool_host = None;
        let late = || Stop::Harness("an offline tool did not finish in time".to_owned());
        let exit = self.tool_exit.take().ok_or_else(late)?;
        if let ToolExit::Killed(delay) = exit {
            self.pass(delay.unwrap_or(OPERATOR_DELAY))?;
        }
        Ok(exit)
    }

    /// The world's support for sidecars, which are applications on members' hosts.
    pub fn sidecars(&mut self) -> Result<&mut dyn Sidecars, WorldError> {
        let lacking = self.world.unsupported(Capability::Sidecars);
        self.world.sidecars().ok_or(lacking)
    }

    /// Chooses a value for each flag with several. Each draw has its own stream, named after the
    /// flag and its targets.
    pub fn draw_flags(&self, flags: &[Flag], targets: &[Target]) -> Vec<Flag> {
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

    /// The longest election timeout of any process so far.
    pub fn election(&self) -> Duration {
        Duration::from_millis(self.history.settings.election_timeout_ms)
    }

    /// The effective time limit: `within` in simulated worlds, extended in real-time worlds.
    pub fn time_limit(&self, within: Duration) -> Duration {
        match self.world.simulation() {
            Some(_) => within,
            None => within * REAL_TIME_FACTOR,
        }
    }

    /// The time at which a wait of `within` ends if it begins now. See [`Self::time_limit`].
    pub fn deadline(&self, within: Duration) -> Time {
        self.world.now().after(self.time_limit(within))
    }

    /// Replaces placeholders such as `${n1.client}` in a text of the scenario.
    pub fn expand(&self, text: &str) -> String {
        launch::expand(self.world, &self.cluster.members, text)
    }

    /// The command line with which a host starts if its `start` statement has no flags.
    pub fn default_launch(&self, host: MemberIndex) -> Launch {
        launch::launch(self.world, &self.cluster.members, host, &[])
    }

    /// Sends a call from a new client, and does not wait for the response.
    pub fn invoke_detached(
        &mut self,
        via: MemberIndex,
        call: Call,
        timeout: Option<Duration>,
    ) -> OpId {
        let (traffic, mut context) = self.traffic();
        traffic.invoke_detached(via, call, timeout, &mut context)
    }

    /// Lets time pass, and handles all events meanwhile. Fails if one of them stops the run.
    pub fn pass(&mut self, time: Duration) -> Result<(), Stop> {
        let until = self.world.now().after(time);
        while self.world.now() < until {
            self.step(until)?;
        }
        Ok(())
    }

    /// Advances time until `done` returns true, but not past `until`. Returns whether it did.
    pub fn pass_until(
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

    /// Advances to the next event or timer, but not past `until`. Handles the event, and then
    /// everything that is due. A change of this order changes the run of a seed.
    fn step(&mut self, until: Time) -> Result<(), Stop> {
        if self.ends_at <= self.world.now() {
            // Stop only once, so that operations in flight can still complete.
            self.ends_at = Time::NEVER;
            return Err(Stop::Ended);
        }
        let expiry = self.cluster.certificates.next_expiry();
        let timers = [
            self.ends_at,
            self.traffic.next_timer(),
            self.schedule.next_at(),
            self.watches.next_end(),
            self.supervisors.next_at(),
            self.audits.as_mut().map_or(Time::NEVER, |audits| audits.next_at(&self.history)),
            expiry,
        ];
        let restarts = self.cluster.returning.iter().map(|(at, _)| *at);
        let event = self.advance(restarts.chain(timers).fold(until, Time::min));
        self.handle(event)?;
        self.memory.count_requests(&self.history.operations);
        // This is the lower of the two limits. `limit_memory` decides which one applies.
        if self.memory.exceeds(KEPT_MAX_GB) && !self.traffic.is_settling() {
            self.limit_memory()?;
        }
        if expiry <= self.world.now() {
            let mut control = self.control();
            control.note_certificates();
            control.nemesis_event(Vec::new(), "a certificate expires".to_owned());
            control.note_healed();
        }
        self.control().restart_due_members()?;
        supervisor::poll(self)?;
        close_due(self);
        audit::poll(self);
        do_scheduled(self)?;
        let (traffic, mut context) = self.traffic();
        traffic.fire_timers(&mut context);
        Ok(())
    }

    fn handle(&mut self, event: WorldEvent) -> Result<(), Stop> {
        match event {
            WorldEvent::Completed { op, outcome } => {
                self.memory.count_response(&outcome);
                let pending = self.detached.remove(&op).map(|request| (request, outcome.clone()));
                let (traffic, mut context) = self.traffic();
                traffic.completed(op, outcome, &mut context);
                if let Some((request, outcome)) = pending {
                    answered(self, request, op, outcome)?;
                }
                audit::answered(self, op);
            }
            WorldEvent::Watched { op, message } => {
                self.memory.count_watch_message(&message);
                let (traffic, mut context) = self.traffic();
                traffic.watched(op, message, &mut context);
            }
            WorldEvent::Stalled { member } => {
                let (traffic, mut context) = self.traffic();
                traffic.stalled(member, &mut context);
            }
            WorldEvent::App { host, event } => app_event(self, host, event)?,
            WorldEvent::Exited { member, exit } => self.control().handle_exit(member, &exit)?,
            WorldEvent::Restored { member, result } if self.tool_host == Some(member) => {
                self.tool_exit = Some(ToolExit::Done(result));
            }
            WorldEvent::Crashed { member } if self.tool_host == Some(member) => {
                self.tool_exit = Some(ToolExit::Killed(handle_tool_crash(self.control(), member)));
            }
            WorldEvent::Crashed { member } => handle_crash(self.control(), member),
            WorldEvent::Asked(action) => do_asked(self, &action)?,
            WorldEvent::AppFailed(what) => {
                return Err(self.observe(DeviationKind::ApplicationFailed, what));
            }
            WorldEvent::Failed(error) => return Err(error.into()),
            WorldEvent::Interrupted => return Err(Stop::Ended),
            // No statement waits for a tool on any host but `tool_host`.
            WorldEvent::Restored { .. } | WorldEvent::Reached => {}
        }
        Ok(())
    }

    /// Ends a run early if its history has grown too large to be checked. A measured run has a
    /// higher limit.
    fn limit_memory(&mut self) -> Result<(), Stop> {
        let limit = if self.history.load.is_paced { MEASURED_MAX_GB } else { KEPT_MAX_GB };
        if !self.memory.exceeds(limit) {
            return Ok(());
        }
        self.begin_settling();
        let operations = self.history.operations.len();
        Err(Stop::CutShort(format!(
            "the run's history reached {limit} GB of memory after {operations} operations: \
             shorten the run, or lower its request rate"
        )))
    }

    /// Gives these sources new random sequences, which `number` selects. The world must be a
    /// simulation.
    pub fn reseed(&mut self, number: u64, kinds: &[RandomSource]) {
        self.streams.branch(number, kinds);
        let simulation = self.world.simulation_mut().expect("reseeding needs virtual time");
        simulation.branch(number, kinds);
    }

    /// Advances the world's time. At each due branch it reseeds the random streams, which the
    /// caller does not notice.
    pub fn advance(&mut self, until: Time) -> WorldEvent {
        while let Some(branch) = self.branches.last() {
            let at = Time::ZERO.after(branch.at);
            if at > until {
                break;
            }
            if at > self.world.now() {
                let event = (self.advance_world)(self.world, at);
                if event != WorldEvent::Reached {
                    return event;
                }
            }
            self.reseed(branch.number, &branch.sources());
            self.branches.pop();
        }
        (self.advance_world)(self.world, until)
    }

    /// Records how busy the simulated hardware is, for a benchmark. The reading replaces any
    /// earlier one of the same kind, and all that came after that. If no workload has begun, the
    /// end is the only reading.
    pub fn read_usage(&mut self, reading: Reading) {
        if !self.options.is_benchmark() {
            return;
        }
        let Some(simulation) = self.world.simulation() else { return };
        let usage = Usage {
            at: self.world.now(),
            hosts: simulation.usage(),
            voters: self.cluster.select(Member::is_voter),
            leader: self.control().leader(),
        };
        self.history.load.usage.truncate(reading as usize);
        self.history.load.usage.push(usage);
    }

    /// Records an observation for the user, unless detsim has written the script.
    pub fn note(&mut self, observation: detsim_record::Remark) {
        if !self.options.is_lenient() && !self.execution.observations.contains(&observation) {
            self.execution.observations.push(observation);
        }
    }

    /// Stops workloads from invoking new operations.
    pub fn begin_settling(&mut self) {
        if !self.traffic.is_settling() {
            self.read_usage(Reading::End);
        }
        let (traffic, mut context) = self.traffic();
        traffic.settle(&mut context);
    }

    /// Sends a call once the member is ready, and waits for its result.
    pub fn ask(&mut self, via: MemberIndex, call: Call, timeout: Duration) -> Result<Ended, Stop> {
        if let Some(unsent) = self.dial(via, timeout)? {
            return Ok(unsent);
        }
        let op = self.send(via, call, timeout);
        self.await_end(op, timeout)
    }

    /// Like [`Self::ask`], with the default timeout of clients.
    pub fn query(&mut self, via: MemberIndex, call: Call) -> Result<Outcome, Stop> {
        Ok(self.ask(via, call, self.traffic.timeout())?.outcome)
    }

    /// Sends a call from the scenario's client at once. [`Self::dial`] waits for the member first.
    pub fn send(&mut self, via: MemberIndex, call: Call, timeout: Duration) -> OpId {
        self.traffic.switch_cluster(self.cluster[via].membership.generation);
        let (traffic, mut context) = self.traffic();
        traffic.invoke(via, call, timeout, &mut context)
    }

    /// Waits until a member accepts connections, which it does if it is ready or paused. Returns
    /// `None` then. If the member is down or does not become ready in time, returns the failure
    /// that a call to it would have.
    pub fn dial(&mut self, via: MemberIndex, timeout: Duration) -> Result<Option<Ended>, Stop> {
        let until = self.world.now().after(timeout);
        let is_decided = self.pass_until(until, &mut |runner| {
            !runner.cluster[via].is_up()
                || runner.cluster.is_paused(via)
                || runner.world.status(via).ready
        })?;
        let member = &self.cluster[via];
        if is_decided && member.is_up() {
            return Ok(None);
        }
        let state = if member.is_up() { "does not serve" } else { "does not run" };
        let what = format!("no connection: {} {state}", member.name);
        Ok(Some(Ended { op: None, outcome: Outcome::Fail(what) }))
    }

    /// Tells the client to keep the raw response to an operation that was just invoked.
    pub fn keep_response(&mut self, op: OpId, detail: Detail) {
        self.world.keep_response(op, &self.history.operation(op).call, detail);
    }

    /// Waits for the result of an operation that was sent with this timeout. Fails if the world
    /// has not completed it [`OVERDUE`] later.
    pub fn await_end(&mut self, op: OpId, timeout: Duration) -> Result<Ended, Stop> {
        let until = self.world.now().after(timeout + OVERDUE);
        self.pass_until(until, &mut |runner| runner.history.operation(op).outcome.is_some())?;
        match &self.history.operation(op).outcome {
            Some(outcome) => Ok(Ended { op: Some(op), outcome: outcome.clone() }),
            None => Err(Stop::Harness(format!(
                "operation {} was still open long after its timeout",
                op.0
            ))),
        }
    }

    /// Records the members that serve from a log whose damage they should have detected. Members
    /// that have recovered from damage to other files count as intact again.
    pub fn note_accepted_damage(&mut self) {
        for member in self.cluster.members.indices() {
            let tolerated = note_tolerated_damage(self.control(), member);
            if tolerated == Some(Damage::Log) {
                let name = &self.cluster[member].name;
                let what = format!("{name} serves requests although its WAL was damaged");
                self.observe(DeviationKind::ServedFromDamagedLog(member), what);
            }
        }
    }

    /// Records a failed expectation. `rule` must be a rule of the checker `expect`.
    pub fn unmet(&mut self, rule: Rule, what: String) -> Stop {
        assert!(rule.entry().checkers.contains(&"expect"), "{rule:?} is not about an expectation");
        self.observe(DeviationKind::Unmet(rule.name().to_owned()), what)
    }

    /// Records that something did not happen as a statement required. The caller drops the returned
    /// `Stop` if the scenario can go on.
    pub fn observe(&mut self, event: DeviationKind, what: String) -> Stop {
        self.observe_in(event, what, None)
    }

    /// Like [`Self::observe`]. `shown` is the operation that shows the deviation, and the time from
    /// which it does.
    pub fn observe_in(
        &mut self,
        event: DeviationKind,
        what: String,
        shown: Option<(OpId, Time)>,
    ) -> Stop {
        let at = shown.map_or(self.world.now(), |(_, at)| at);
        let operations = shown.iter().map(|(op, _)| *op).collect();
        self.execution.deviations.push(Deviation { operations, ..Deviation::new(at, event, what) });
        Stop::Failed
    }
}
