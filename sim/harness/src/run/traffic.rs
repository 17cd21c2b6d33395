//! Connects clients to the world: numbers and records operations, keeps timers, retires logical
//! clients after an unknown outcome, and notifies workloads.
//!
//! Nothing is retried here: a failure or timeout is final, and is recorded as the client saw it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream, Streams};
use detsim_record::{
    Body, Call, ClientId, Header, History, MemberIndex, OpId, Operation, Outcome, Reply, Time,
    WatchMessage, Watched,
};

use crate::workload::{Clients, Workload};
use crate::world::{LoginScope, World};

/// The issuer of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owner {
    /// The script itself.
    Script,
    /// A fault, which does not wait.
    Fault,
    /// A watch of the script, which does not wait either.
    Watch,
    /// A workload's slot.
    Slot { workload: usize, slot: usize },
}

/// The clients of a run.
pub struct Traffic {
    timeout: Duration,
    /// The timeout of the patient slots, if there are to be any.
    patient_timeout: Option<Duration>,
    workloads: Vec<Active>,
    client_table: ClientTable,
    script: ClientId,
    /// The cluster to which the script sent its last request.
    generation: usize,
    /// When a request of the script last failed as the script expected.
    pub last_expected_error: Time,
    is_settling: bool,
    login: Option<Login>,
}

/// The credentials that clients use after a scripted `login`, unless they log in by themselves.
struct Login {
    user: String,
    password: String,
    /// A re-authentication is in flight.
    is_asking: bool,
    /// The operation that logged in: a late answer to an earlier one changes nothing.
    by: OpId,
}

/// The error for an invalid token. Clients then log in again, as etcd's own clients do.
pub const LOGGED_OUT: &str = "invalid auth token";

/// One slot in so many is patient.
const PATIENT_ONE_IN: u64 = 4;

struct Active {
    kind: String,
    /// One of its operations succeeded, or one of its watches received a message.
    is_answered: bool,
    workload: Box<dyn Workload>,
    slots: Vec<Slot>,
}

struct Slot {
    stream: Stream,
    client: ClientId,
    timer: Option<Time>,
    /// Whether an operation is in flight. A slot has at most one.
    is_busy: bool,
    watch: Option<OpId>,
    timeout: Duration,
    /// Its own last login that succeeded, and the token.
    login: Option<(OpId, String)>,
}

/// What all clients share.
#[derive(Default)]
struct ClientTable {
    clients: u32,
    pending: BTreeMap<OpId, Owner>,
    timers: BTreeSet<(Time, usize, usize)>,
}

impl ClientTable {
    fn new_client(&mut self) -> ClientId {
        self.clients += 1;
        ClientId(self.clients - 1)
    }
}

/// The context needed to invoke and record operations.
pub struct ClientContext<'a> {
    /// The world that executes them.
    pub world: &'a mut dyn World,
    /// The history that records them.
    pub history: &'a mut History,
    /// The number of members that workloads may send requests to.
    pub members: usize,
}

impl Traffic {
    /// No clients but the script's.
    pub fn new(timeout: Duration, patient_timeout: Option<Duration>) -> Traffic {
        let mut client_table = ClientTable::default();
        let script = client_table.new_client();
        Traffic {
            timeout,
            patient_timeout,
            workloads: Vec::new(),
            client_table,
            script,
            generation: 0,
            last_expected_error: Time::ZERO,
            is_settling: false,
            login: None,
        }
    }

    /// Adds a workload, which begins at once. `name` names its streams.
    pub fn add(
        &mut self,
        name: &str,
        workload: Box<dyn Workload>,
        streams: &Streams,
        context: &mut ClientContext<'_>,
    ) {
        let index = self.workloads.len();
        let mut patience = streams.stream(&format!("workload/{index}/{name}/patient"));
        let slots = (0..workload.slots()).map(|slot| Slot {
            stream: streams.stream(&format!("workload/{index}/{name}/{slot}")),
            client: self.client_table.new_client(),
            timer: None,
            is_busy: false,
            watch: None,
            timeout: (self.patient_timeout.filter(|_| patience.below(PATIENT_ONE_IN) == 0))
                .unwrap_or(self.timeout),
            login: None,
        });
        let slots = slots.collect();
        let kind = name.to_owned();
        self.workloads.push(Active { kind, is_answered: false, workload, slots });
        self.is_settling = false;
        self.with_workload(index, context, |workload, clients| workload.begin(clients));
    }

    /// Invokes a call as the script's client.
    pub fn invoke(
        &mut self,
        member: MemberIndex,
        call: Call,
        timeout: Option<Duration>,
        context: &mut ClientContext<'_>,
    ) -> OpId {
        let timeout = timeout.unwrap_or(self.timeout);
        invoke(&mut self.client_table, context, Owner::Script, self.script, member, call, timeout)
    }

    /// Invokes a call as a new, single-use client.
    pub fn invoke_detached(
        &mut self,
        member: MemberIndex,
        call: Call,
        timeout: Option<Duration>,
        context: &mut ClientContext<'_>,
    ) -> OpId {
        let (client, timeout) = (self.client_table.new_client(), timeout.unwrap_or(self.timeout));
        let owner = if matches!(call, Call::Watch(_)) { Owner::Watch } else { Owner::Fault };
        invoke(&mut self.client_table, context, owner, client, member, call, timeout)
    }

    /// A client that no operation has had.
    pub fn new_client(&mut self) -> ClientId {
        self.client_table.new_client()
    }

    /// Gives the script a new client ID if its next request goes to another of the run's clusters.
    pub fn enter(&mut self, generation: usize) {
        if std::mem::replace(&mut self.generation, generation) != generation {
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
        while let Some(&(at, workload, slot)) = self.client_table.timers.first() {
            if at > now {
                return;
            }
            self.client_table.timers.pop_first();
            self.workloads[workload].slots[slot].timer = None;
            self.with_workload(workload, context, |workload, clients| {
                workload.woken(slot, clients)
            });
        }
    }

    /// Records an operation's outcome and notifies its workload.
    pub fn completed(&mut self, op: OpId, outcome: Outcome, context: &mut ClientContext<'_>) {
        let record = context.history.complete(op, outcome, context.world.now());
        // Workloads extend the history while they read the operation, so it is taken out meanwhile.
        let call = std::mem::replace(&mut record.call, Call::LeaseLeases);
        let ended = Operation { call, outcome: record.outcome.take(), ..*record };
        self.notify(&ended, context);
        context.history.operations[op.0 as usize] = ended;
    }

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
            Owner::Script | Owner::Fault | Owner::Watch => {}
            Owner::Slot { workload, slot } => {
                self.workloads[workload].is_answered |= matches!(outcome, Outcome::Ok(_));
                let ended = &mut self.workloads[workload].slots[slot];
                (ended.is_busy, ended.watch) = (false, None);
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

    /// Tracks the shared credentials, and logs in again when their token is rejected.
    fn note_login(
        &mut self,
        ended: &Operation,
        outcome: &Outcome,
        context: &mut ClientContext<'_>,
    ) {
        if let Call::Authenticate { user, password } = &ended.call {
            let is_newest = self.login.as_ref().is_none_or(|login| login.by < ended.id);
            if let Outcome::Ok(Reply { body: Body::Authenticated { token }, .. }) = outcome
                && is_newest
            {
                context.world.log_in(token, LoginScope::All);
                let (user, password) = (user.clone(), password.clone());
                self.login = Some(Login { user, password, is_asking: false, by: ended.id });
            } else if let Some(login) = &mut self.login {
                login.is_asking = false;
            }
            return;
        }
        let Some(login) = self.login.as_mut().filter(|login| !login.is_asking) else { return };
        if matches!(outcome, Outcome::Fail(text) if text.contains(LOGGED_OUT)) {
            login.is_asking = true;
            let (user, password) = (login.user.clone(), login.password.clone());
            self.invoke_detached(
                ended.member,
                Call::Authenticate { user, password },
                None,
                context,
            );
        }
    }

    /// A message arrived on a watch.
    pub fn watched(&mut self, op: OpId, message: WatchMessage, context: &mut ClientContext<'_>) {
        if let Some(&Owner::Slot { workload, slot }) = self.client_table.pending.get(&op) {
            self.workloads[workload].is_answered = true;
            self.with_workload(workload, context, |workload, clients| {
                workload.watched(slot, &message, clients);
            });
        }
        context.history.watched.push(Watched { op, at: context.world.now(), message });
    }

    /// Records a synthetic successful operation of the script's client.
    pub fn note(&mut self, call: Call, at: Time, body: Body, context: ClientContext<'_>) {
        let op = context.history.invoke(self.script, MemberIndex(0), call, at);
        context.history.complete(op, Outcome::Ok(Reply { header: Header::default(), body }), at);
    }

    /// Stops workloads from invoking new operations.
    pub fn settle(&mut self, context: &mut ClientContext<'_>) {
        if self.is_settling {
            return;
        }
        for index in 0..self.workloads.len() {
            self.with_workload(index, context, |workload, clients| workload.settle(clients));
        }
        self.is_settling = true;
        self.client_table.timers.clear();
    }

    /// Whether workloads have ended.
    pub fn is_settling(&self) -> bool {
        self.is_settling
    }

    /// Kinds of workloads of which no operation ever succeeded.
    pub fn unanswered(&self) -> Vec<&str> {
        let silent = self.workloads.iter().filter(|active| !active.is_answered);
        silent.map(|active| active.kind.as_str()).collect()
    }

    /// Whether no operation is outstanding, watches aside.
    pub fn is_quiet(&self) -> bool {
        self.client_table.pending.iter().all(|(op, owner)| match *owner {
            Owner::Slot { workload, slot } => {
                self.workloads[workload].slots[slot].watch == Some(*op)
            }
            Owner::Watch => true,
            Owner::Script | Owner::Fault => false,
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

    fn with_workload(
        &mut self,
        index: usize,
        context: &mut ClientContext<'_>,
        what: impl FnOnce(&mut dyn Workload, &mut dyn Clients),
    ) {
        let Active { workload, slots, .. } = &mut self.workloads[index];
        let mut session = Session {
            index,
            slots,
            client_table: &mut self.client_table,
            context,
            is_settling: self.is_settling,
        };
        what(workload.as_mut(), &mut session);
    }
}

fn invoke(
    client_table: &mut ClientTable,
    context: &mut ClientContext<'_>,
    owner: Owner,
    client: ClientId,
    member: MemberIndex,
    call: Call,
    timeout: Duration,
) -> OpId {
    let id = context.history.next_op();
    let earlier = client_table.pending.insert(id, owner);
    assert!(earlier.is_none(), "each operation has its own ID");
    let invoked = context.world.now();
    context.world.invoke(id, member, &call, timeout);
    context.history.invoke(client, member, call, invoked)
}

/// What a workload sees.
struct Session<'a, 'w> {
    index: usize,
    slots: &'a mut Vec<Slot>,
    client_table: &'a mut ClientTable,
    context: &'a mut ClientContext<'w>,
    is_settling: bool,
}

impl Clients for Session<'_, '_> {
    fn now(&self) -> Time {
        self.context.world.now()
    }

    fn members(&self) -> usize {
        self.context.members
    }

    fn stream(&mut self, slot: usize) -> &mut Stream {
        &mut self.slots[slot].stream
    }

    fn invoke(&mut self, slot: usize, member: MemberIndex, call: Call) {
        if self.is_settling {
            return;
        }
        let owner = Owner::Slot { workload: self.index, slot };
        let was_busy = std::mem::replace(&mut self.slots[slot].is_busy, true);
        assert!(!was_busy, "a slot does one operation at a time");
        let is_watch = matches!(call, Call::Watch(_));
        let Slot { client, timeout, ref login, .. } = self.slots[slot];
        let login = match (&call, login) {
            (Call::Authenticate { .. }, _) => Some(self.context.history.next_op()),
            (_, Some((login, token))) => {
                self.context.world.log_in(token, LoginScope::NextOperation);
                Some(*login)
            }
            (_, None) => None,
        };
        let op = invoke(self.client_table, self.context, owner, client, member, call, timeout);
        self.context.history.operations[op.0 as usize].login = login;
        if is_watch {
            self.slots[slot].watch = Some(op);
        }
    }

    fn close(&mut self, slot: usize) {
        if let Some(op) = self.slots[slot].watch {
            self.context.world.close(op);
        }
    }

    fn wake(&mut self, slot: usize, at: Time) {
        if self.is_settling {
            return;
        }
        if let Some(old) = self.slots[slot].timer.replace(at) {
            self.client_table.timers.remove(&(old, self.index, slot));
        }
        self.client_table.timers.insert((at, self.index, slot));
    }
}
