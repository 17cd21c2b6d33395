//! Connects clients to the world. It numbers and records operations, keeps timers, and notifies
//! workloads. After an unknown outcome it replaces the logical client, as Jepsen does.
//!
//! Each attempt is an operation of its own, and is recorded as the client saw it. Only measured
//! runs retry.

mod failover;
mod login;
mod pacing;
mod session;
mod waves;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream, Streams};
use detsim_measure::Arrivals;
use detsim_record::{
    Body, Call, ClientId, Header, History, MemberIndex, OpId, Operation, Outcome, Reply, Time,
    WatchMessage, Watched,
};
use detsim_world::World;
use detsim_world::interner::Interner;
use detsim_world::options::Options;

use self::failover::{Failover, RETRY, is_retried};
use self::login::Login;
use self::pacing::{Schedule, Turns};
use crate::workload::Workload;

/// The issuer of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owner {
    /// A statement of the scenario, which waits for the response.
    Script,
    /// An `at` line, a nemesis, an audit or a probe, none of which blocks the scenario.
    Background,
    /// A watch that stays open while the scenario continues.
    Watch,
    /// An attempt to reconnect to a member that was down.
    Reconnect,
    /// A workload's slot.
    Slot { workload: usize, slot: usize },
}

/// The clients of a run.
pub struct Traffic {
    timeout: Duration,
    /// The longer timeout that some slots get, so that the checkers also see late responses.
    patient_timeout: Option<Duration>,
    /// The interval of `option bursts`.
    bursts: Option<Duration>,
    waves: Option<waves::Waves>,
    workloads: Vec<Active>,
    client_table: ClientTable,
    script: ClientId,
    /// The generation of the cluster to which the scenario sent its last request.
    generation: usize,
    /// When a request of the scenario last failed in the way that the scenario expected.
    pub last_expected_error: Time,
    is_settling: bool,
    is_measured: bool,
    login: Option<Login>,
    /// Deduplicates values. Every read decodes a new copy of its value, and the history would keep
    /// them all.
    values: Interner,
}

/// One slot in this many gets `Traffic::patient_timeout`.
const PATIENT_ONE_IN: u64 = 4;

/// A workload that has begun.
struct Active {
    kind: String,
    /// Whether any operation of the workload has succeeded, or any of its watches has received a
    /// message.
    is_answered: bool,
    workload: Box<dyn Workload>,
    slots: Vec<Slot>,
    open_loop: Option<OpenLoop>,
}

/// A measured workload that gets another client whenever a request is due and all are busy.
struct OpenLoop {
    arrivals: Arrivals,
    /// Draws when requests are due.
    stream: Stream,
    streams: Streams,
    /// The slots that are not busy, with the one that has been idle longest first.
    idle: VecDeque<usize>,
}

/// What a workload's timer is for. Timers for the same instant fire in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Slot(usize),
    /// The next request of an open loop, which has no slot yet.
    Arrival,
}

/// One client session of a workload.
struct Slot {
    stream: Stream,
    client: ClientId,
    timer: Option<Time>,
    /// Whether an operation is in flight. A slot has at most one.
    is_busy: bool,
    watch: Option<OpId>,
    timeout: Duration,
    /// The slot's own last successful login, and the token that it got.
    login: Option<(OpId, String)>,
    schedule: Schedule,
    turns: Turns,
    /// When the current request was due.
    due: Time,
    /// When the current request times out, with all its attempts.
    deadline: Time,
    /// The failed attempt that the slot repeats when its timer fires.
    retry: Option<OpId>,
}

impl Slot {
    fn new(stream: Stream, client: ClientId, timeout: Duration) -> Slot {
        Slot {
            stream,
            client,
            timeout,
            timer: None,
            is_busy: false,
            watch: None,
            login: None,
            schedule: Schedule::default(),
            turns: Turns::default(),
            due: Time::ZERO,
            deadline: Time::ZERO,
            retry: None,
        }
    }
}

/// The state that all clients share.
#[derive(Default)]
struct ClientTable {
    /// How many client IDs were allocated.
    clients: u32,
    pending: BTreeMap<OpId, Owner>,
    /// Each timer with its time and the index of its workload.
    timers: BTreeSet<(Time, usize, Timer)>,
    /// `None` if clients do not fail over.
    failover: Option<Failover>,
}

impl ClientTable {
    fn new_client(&mut self) -> ClientId {
        self.clients += 1;
        ClientId(self.clients - 1)
    }

    /// Sends a call and adds it to the history.
    fn invoke(
        &mut self,
        context: &mut ClientContext<'_>,
        owner: Owner,
        client: ClientId,
        member: MemberIndex,
        call: Call,
        timeout: Duration,
    ) -> OpId {
        let member = context.store.unwrap_or(member);
        let id = context.history.next_op();
        let earlier = self.pending.insert(id, owner);
        assert!(earlier.is_none(), "each operation has its own ID");
        let shortest = context.history.shortest_timeout_ms.get_or_insert(u64::MAX);
        *shortest = (timeout.as_millis() as u64).min(*shortest);
        let invoked = context.world.now();
        context.world.invoke(id, member, &call, timeout);
        context.history.invoke(client, member, call, invoked)
    }
}

/// How many requests a workload has made, and how many its rate has asked for.
pub struct Demand {
    pub kind: String,
    pub made: u64,
    pub asked: u64,
    /// The part of `asked` that was due after the cluster had begun to serve.
    pub asked_after_start: u64,
}

/// The context needed to invoke and record operations.
pub struct ClientContext<'a> {
    /// The world that executes the operations.
    pub world: &'a mut dyn World,
    /// The history that records the operations.
    pub history: &'a mut History,
    /// The number of members that workloads may send requests to.
    pub members: usize,
    /// The application that gets all requests in place of the members, if there is one.
    pub store: Option<MemberIndex>,
}

impl Traffic {
    /// Creates the traffic of a run, with only the scenario's own client.
    pub fn new(options: &Options, streams: &Streams) -> Traffic {
        let length = options.waves().filter(|_| !options.is_measured());
        let failover = options.fails_over().then(Failover::default);
        let mut client_table = ClientTable { failover, ..ClientTable::default() };
        let script = client_table.new_client();
        Traffic {
            timeout: options.client_timeout(),
            patient_timeout: options.patient_timeout(),
            bursts: options.bursts(),
            waves: length.map(|it| waves::Waves::new(it, streams.stream("workload/waves"))),
            workloads: Vec::new(),
            client_table,
            script,
            generation: 0,
            last_expected_error: Time::ZERO,
            is_settling: false,
            is_measured: options.is_measured(),
            login: None,
            values: Interner::default(),
        }
    }

    /// Adds a workload, which begins at once. `name` is part of the names of its random streams.
    pub fn add(
        &mut self,
        name: &str,
        workload: Box<dyn Workload>,
        streams: &Streams,
        context: &mut ClientContext<'_>,
    ) {
        let index = self.workloads.len();
        let mut patience = streams.stream(&format!("workload/{index}/{name}/patient"));
        let timeout = self.timeout_of(&*workload);
        let mut slots = Vec::new();
        for slot in 0..workload.slots() {
            let patient = self.patient_timeout.filter(|_| patience.one_in(PATIENT_ONE_IN));
            let stream = streams.stream(&format!("workload/{index}/{name}/{slot}"));
            let client = self.client_table.new_client();
            slots.push(Slot::new(stream, client, patient.unwrap_or(timeout)));
        }
        let now = context.world.now();
        let open_loop = workload.rates().filter(|_| self.is_measured).map(|rates| OpenLoop {
            arrivals: Arrivals::new(rates, now),
            stream: streams.stream(&format!("workload/{index}/{name}/arrivals")),
            streams: streams.clone(),
            idle: (0..slots.len()).collect(),
        });
        if self.is_measured {
            let load = &mut context.history.load;
            // The measurement begins now, unless an earlier workload is already being measured.
            if !load.is_paced {
                load.begins = Some(now);
            }
            load.ends = None;
            load.is_paced = true;
        }
        let kind = name.to_owned();
        self.workloads.push(Active { kind, is_answered: false, workload, slots, open_loop });
        self.is_settling = false;
        self.plan_arrival(index);
        self.with_workload(index, context, |workload, clients| workload.begin(clients));
    }

    fn timeout_of(&self, workload: &dyn Workload) -> Duration {
        workload.timeout().map_or(self.timeout, |own| own.min(self.timeout))
    }

    /// Sets the timer for a workload's next request, if it is an open loop.
    fn plan_arrival(&mut self, workload: usize) {
        if let Some(OpenLoop { arrivals, stream, .. }) = &mut self.workloads[workload].open_loop {
            let due = arrivals.next(|interval| stream.below(interval));
            self.client_table.timers.insert((due, workload, Timer::Arrival));
        }
    }

    /// The slot that sends an open loop's next request.
    fn free_slot(&mut self, workload: usize) -> usize {
        let timeout = self.timeout_of(&*self.workloads[workload].workload);
        let Active { kind, slots, open_loop, .. } = &mut self.workloads[workload];
        let OpenLoop { idle, streams, .. } = open_loop.as_mut().expect("it has arrivals");
        idle.pop_front().unwrap_or_else(|| {
            let stream = streams.stream(&format!("workload/{workload}/{kind}/{}", slots.len()));
            slots.push(Slot::new(stream, self.client_table.new_client(), timeout));
            slots.len() - 1
        })
    }

    /// Starts the ramps of the workloads that have not had theirs yet. Their rates change over the
    /// period `during`.
    pub fn ramp(&mut self, during: Range<Time>, history: &mut History) {
        for open_loop in self.workloads.iter_mut().filter_map(|active| active.open_loop.as_mut()) {
            if open_loop.arrivals.ramp(during.start, during.end) {
                history.load.ramp = Some((during.start, during.end));
            }
        }
    }

    /// The overdue requests that clients have not sent yet. Each is given as its due time and its
    /// client's last operation.
    pub fn unsent(&self, now: Time) -> impl Iterator<Item = (Time, OpId)> {
        let slots = self.workloads.iter().flat_map(|active| &active.slots);
        // In a real-time world, the runner itself may be late with the arrivals of an open loop.
        // Their offsets are not drawn yet, so each counts as due at the start of its interval.
        let late = self.workloads.iter().filter(|_| !self.is_settling).filter_map(move |active| {
            let mut arrivals = active.open_loop.as_ref()?.arrivals.clone();
            let last = active.slots.iter().find_map(|slot| slot.schedule.last)?;
            Some(
                std::iter::repeat_with(move || (arrivals.next(|_| 0), last))
                    .take_while(move |(due, _)| *due < now),
            )
        });
        slots.flat_map(move |slot| slot.schedule.unsent(now)).chain(late.flatten())
    }

    /// Invokes a call as the script's client.
    pub fn invoke(
        &mut self,
        member: MemberIndex,
        call: Call,
        timeout: Duration,
        context: &mut ClientContext<'_>,
    ) -> OpId {
        self.client_table.invoke(context, Owner::Script, self.script, member, call, timeout)
    }

    /// Invokes a call as a new, single-use client.
    pub fn invoke_detached(
        &mut self,
        member: MemberIndex,
        call: Call,
        timeout: Option<Duration>,
        context: &mut ClientContext<'_>,
    ) -> OpId {
        let client = self.client_table.new_client();
        let timeout = timeout.unwrap_or(self.timeout);
        let owner = if matches!(call, Call::Watch(_)) { Owner::Watch } else { Owner::Background };
        self.client_table.invoke(context, owner, client, member, call, timeout)
    }

    /// Allocates a new client ID.
    pub fn new_client(&mut self) -> ClientId {
        self.client_table.new_client()
    }

    /// Gives the script a new client ID if its next request goes to another of the run's clusters.
    pub fn switch_cluster(&mut self, generation: usize) {
        if self.generation != generation {
            self.generation = generation;
            self.script = self.client_table.new_client();
        }
    }

    /// The default client timeout.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The longest timeout of any workload's client.
    pub fn longest_timeout(&self) -> Duration {
        self.timeout.max(self.patient_timeout.unwrap_or_default())
    }

    /// When the next timer fires.
    pub fn next_timer(&self) -> Time {
        self.client_table.timers.first().map_or(Time::NEVER, |(at, ..)| *at)
    }

    /// Fires the timers that are due.
    pub fn fire_timers(&mut self, context: &mut ClientContext<'_>) {
        let now = context.world.now();
        while let Some(&(at, workload, timer)) = self.client_table.timers.first()
            && at <= now
        {
            self.client_table.timers.pop_first();
            let slot = match timer {
                Timer::Slot(slot) => slot,
                Timer::Arrival => self.free_slot(workload),
            };
            let woken = &mut self.workloads[workload].slots[slot];
            woken.timer = None;
            if let Some(failed) = woken.retry.take() {
                self.with_workload(workload, context, |_, session| session.retry(slot, failed));
                continue;
            }
            if timer == Timer::Arrival {
                woken.schedule.due = Some(at);
                self.plan_arrival(workload);
            }
            self.with_workload(workload, context, |workload, clients| {
                workload.woken(slot, clients)
            });
            // If the workload has sent nothing, it is waiting for something else, and no request is
            // overdue.
            self.workloads[workload].slots[slot].schedule.due.take_if(|due| *due <= now);
        }
    }

    /// Records an operation's outcome and notifies its workload.
    pub fn completed(&mut self, op: OpId, mut outcome: Outcome, context: &mut ClientContext<'_>) {
        self.values.intern_range(&mut outcome);
        let record = context.history.complete(op, outcome, context.world.now());
        // Workloads append to the history while they read this operation, so it is moved out and
        // put back afterwards. Until then, a call without arguments stands in for it.
        let call = std::mem::replace(&mut record.call, Call::LeaseLeases);
        let ended = Operation { call, outcome: record.outcome.take(), ..*record };
        self.notify(&ended, context);
        context.history.operations[op.0 as usize] = ended;
    }

    /// Tells the owner of an operation that the operation has ended.
    fn notify(&mut self, record: &Operation, context: &mut ClientContext<'_>) {
        let outcome = record.outcome.as_ref().expect("it has ended");
        let owner = self.client_table.pending.remove(&record.id);
        let owner = owner.expect("an operation that ends was invoked");
        if record.login.is_none() {
            self.note_login(record, outcome, context);
        }
        let is_unknown = matches!(outcome, Outcome::Unknown(_));
        match owner {
            Owner::Script if is_unknown => self.script = self.client_table.new_client(),
            Owner::Script | Owner::Background | Owner::Watch => {}
            Owner::Reconnect => {
                let failover = self.client_table.failover.as_mut();
                let failover = failover.expect("only clients that fail over reconnect");
                failover.end_reconnect(record.member, outcome, record.completed);
            }
            Owner::Slot { workload, slot } => {
                let will_retry = self.plan_retry(workload, slot, record, context.members);
                if will_retry {
                    return;
                }
                let active = &mut self.workloads[workload];
                if let Some(open_loop) = &mut active.open_loop {
                    open_loop.idle.push_back(slot);
                }
                active.is_answered |= outcome.is_ok();
                let ended = &mut active.slots[slot];
                ended.is_busy = false;
                ended.watch = None;
                ended.schedule.answered(record.completed);
                if let Outcome::Ok(Reply { body: Body::Authenticated { token }, .. }) = outcome {
                    ended.login = Some((record.id, token.clone()));
                }
                if is_unknown {
                    ended.client = self.client_table.new_client();
                }
                self.with_workload(workload, context, |workload, clients| {
                    workload.completed(slot, record, outcome, clients);
                });
            }
        }
    }

    /// Notes for the failover whether the operation's member is down. Then sets the slot's timer
    /// for another attempt, if its client would make one, and returns whether it did.
    fn plan_retry(
        &mut self,
        workload: usize,
        slot: usize,
        ended: &Operation,
        members: usize,
    ) -> bool {
        let Some(failover) = &mut self.client_table.failover else { return false };
        let outcome = ended.outcome.as_ref().expect("it has ended");
        let now = ended.completed;
        failover.note_outcome(ended.member, outcome, now);
        if !is_retried(&ended.call, outcome) {
            return false;
        }
        let own = &mut self.workloads[workload].slots[slot];
        let at =
            if failover.route(ended.member, members).is_some() { now } else { now.after(RETRY) };
        // A slot has only one timer.
        let retries = at < own.deadline && own.timer.is_none();
        if retries {
            own.retry = Some(ended.id);
            own.timer = Some(at);
            self.client_table.timers.insert((at, workload, Timer::Slot(slot)));
        }
        retries
    }

    /// Records a message that has arrived on a watch, and passes it to the watch's workload.
    pub fn watched(
        &mut self,
        op: OpId,
        mut message: WatchMessage,
        context: &mut ClientContext<'_>,
    ) {
        self.values.intern_events(&mut message);
        if let Some(&Owner::Slot { workload, slot }) = self.client_table.pending.get(&op) {
            self.workloads[workload].is_answered = true;
            self.with_workload(workload, context, |workload, clients| {
                workload.watched(slot, &message, clients);
            });
        }
        context.history.watched.push(Watched { op, at: context.world.now(), message });
    }

    /// Tells the workloads that a thread of a member has begun to stall.
    pub fn stalled(&mut self, member: MemberIndex, context: &mut ClientContext<'_>) {
        for index in 0..self.workloads.len() {
            self.with_workload(index, context, |workload, clients| {
                workload.stalled(member, clients)
            });
        }
    }

    /// Records a successful operation of the script's client that was never sent.
    pub fn record_synthetic(&self, call: Call, at: Time, body: Body, history: &mut History) {
        let op = history.invoke(self.script, MemberIndex(0), call, at);
        history.complete(op, Outcome::Ok(Reply { header: Header::default(), body }), at);
    }

    /// Stops workloads from invoking new operations.
    pub fn settle(&mut self, context: &mut ClientContext<'_>) {
        if self.is_settling {
            return;
        }
        for index in 0..self.workloads.len() {
            self.with_workload(index, context, |workload, clients| workload.settle(clients));
        }
        let now = context.world.now();
        context.history.load.unsent.extend(self.unsent(now));
        self.is_settling = true;
        context.history.load.ends = context.history.load.is_paced.then_some(now);
        for slot in self.workloads.iter_mut().flat_map(|active| &mut active.slots) {
            slot.schedule = Schedule::default();
            slot.turns.end(now);
        }
        // A request that is between two attempts is still under way.
        self.client_table.timers.retain(|&(_, workload, timer)| match timer {
            Timer::Slot(slot) => self.workloads[workload].slots[slot].retry.is_some(),
            Timer::Arrival => false,
        });
    }

    /// Whether the workloads were told to stop.
    pub fn is_settling(&self) -> bool {
        self.is_settling
    }

    /// Kinds of workloads of which no operation ever succeeded.
    pub fn unanswered(&self) -> Vec<&str> {
        let silent = self
            .workloads
            .iter()
            .filter(|active| !active.is_answered && active.workload.needs_answer());
        silent.map(|active| active.kind.as_str()).collect()
    }

    /// Compares each workload's requests with its rate. `started` is when the cluster began to
    /// serve. The result is empty for a measured run, which has its own figures.
    pub fn demands(&self, started: Time) -> Vec<Demand> {
        if self.is_measured {
            return Vec::new();
        }
        let demand = |active: &Active| {
            let turns = || active.slots.iter().map(|slot| &slot.turns);
            Demand {
                kind: active.kind.clone(),
                made: turns().map(|turns| turns.made).sum(),
                asked: Turns::asked(turns(), Time::ZERO),
                asked_after_start: Turns::asked(turns(), started),
            }
        };
        self.workloads.iter().map(demand).collect()
    }

    /// Whether no operation other than a watch is in flight or waiting for a retry.
    pub fn is_quiet(&self) -> bool {
        // While the workloads settle, the only timers are those of retries.
        let has_retries = self.is_settling && !self.client_table.timers.is_empty();
        !has_retries
            && self.client_table.pending.iter().all(|(op, owner)| match *owner {
                Owner::Slot { workload, slot } => {
                    self.workloads[workload].slots[slot].watch == Some(*op)
                }
                Owner::Watch => true,
                Owner::Script | Owner::Background | Owner::Reconnect => false,
            })
    }

    /// Whether a watch is open.
    pub fn has_watches(&self) -> bool {
        self.watches().next().is_some()
    }

    /// Closes all watches.
    pub fn close_watches(&self, world: &mut dyn World) {
        for op in self.watches() {
            world.close(op);
        }
    }

    fn watches(&self) -> impl Iterator<Item = OpId> {
        let slots = self.workloads.iter().flat_map(|active| &active.slots);
        let own = self.client_table.pending.iter().filter(|(_, owner)| **owner == Owner::Watch);
        slots.filter_map(|slot| slot.watch).chain(own.map(|(op, _)| *op))
    }
}
