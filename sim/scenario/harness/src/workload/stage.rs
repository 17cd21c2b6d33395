//! A fake cluster for unit tests of workloads and checkers. One model of etcd serves all calls,
//! expires leases and delivers watch events. Optionally, some calls fail or time out.
//! Watch events never include the previous value.
//!
//! Each operation takes effect at a random moment between its invocation and its completion, so
//! that the calls of several slots interleave.

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream, Streams};
use detsim_language::value::Settings;
use detsim_record::{
    Body, Call, ClientId, Event, Header, History, MemberIndex, OpId, Outcome, Reply, Time, Watch,
    WatchMessage, Watched,
};
use detsim_spec::model::{Model, Span};
use detsim_spec::watches::concerns;

use super::{BUILT_IN, Clients, Workload};

const MEMBERS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(1);
const LATENCY_MIN: Duration = Duration::from_millis(1);
const LATENCY_MAX: Duration = Duration::from_millis(10);
/// The delivery delay of watch messages; constant, to preserve their order.
const WATCH_DELAY: Duration = Duration::from_millis(2);

/// The seed of every play. Its value is arbitrary.
const SEED: u64 = 7;
/// The cluster chooses lease IDs above this one, and so above all that workloads choose.
const CHOSEN_LEASE_IDS_ABOVE: i64 = 1 << 60;

/// A scheduled event.
enum Due {
    /// A request reaches the cluster.
    Arrive(OpId),
    Complete(OpId, Outcome),
    /// The timer of this slot fires.
    Timer(usize),
    Deliver(OpId, WatchMessage),
    /// A watch asks for a progress notification.
    Progress(OpId),
    /// A watch's connection fails.
    Break(OpId),
}

/// How a call fails.
#[derive(Clone, Copy, PartialEq)]
enum Trouble {
    ResponseLost,
    RequestLost,
    Refused,
}

/// An open watch. `next` is the first revision that it has not processed.
struct Open {
    watch: Watch,
    next: i64,
}

impl Open {
    /// Advances to the model's revision, and returns the messages with the new events. They are
    /// split into two fragments if the watch accepts fragments.
    fn catch_up(&mut self, model: &Model) -> Vec<WatchMessage> {
        let Open { watch, next } = self;
        let revision = model.revision();
        let mut events = Vec::new();
        for change in model.changes_between(*next, revision) {
            if concerns(watch, change) {
                let kv = change.kv.clone();
                events.push(Event { is_delete: change.is_delete, kv, prev_kv: None });
            }
        }
        // A watch that starts in the future keeps waiting for its first revision.
        *next = (revision + 1).max(*next);
        let chunk_len = if watch.fragment { events.len().div_ceil(2) } else { events.len() };
        let mut chunks = events.chunks(chunk_len.max(1)).peekable();
        let mut messages = Vec::new();
        while let Some(chunk) = chunks.next() {
            let fragment = chunks.peek().is_some();
            let events = chunk.to_vec();
            messages.push(WatchMessage { revision, fragment, events, ..Default::default() });
        }
        messages
    }
}

/// The state of the fake cluster and its clients.
struct Stage {
    now: Time,
    due: BTreeMap<(Time, u64), Due>,
    /// How many events were ever scheduled, which orders those of the same time.
    scheduled: u64,
    /// The random stream of each slot.
    streams: Vec<Stream>,
    /// The current client ID of each slot.
    clients: Vec<ClientId>,
    /// The slot of each operation in flight.
    owners: BTreeMap<OpId, usize>,
    /// The watches that the cluster is serving.
    open: BTreeMap<OpId, Open>,
    model: Model,
    /// When each lease expires.
    leases: BTreeMap<i64, Time>,
    /// The last ID that the cluster has chosen for a lease.
    last_lease_id: i64,
    /// The source of latencies and failures.
    network: Stream,
    /// The share of calls that fail or time out.
    trouble_per_10k: u32,
    /// Whether the workload has been stopped, so that its requests and timers are ignored.
    is_settling: bool,
    history: History,
}

/// The result of running a workload.
pub struct Play {
    /// The recorded history.
    pub history: History,
    /// The final state of the model.
    pub model: Model,
}

/// Runs a workload until it has invoked `operations` operations. `trouble_per_10k` is the share of
/// calls that fail or time out.
///
/// # Panics
///
/// If `kind` is no built-in workload, if a setting in `given` is invalid, or if the workload stops
/// sending requests.
pub fn play(kind: &str, given: &[(&str, &str)], operations: usize, trouble_per_10k: u32) -> Play {
    let mut workload = build(kind, given);
    let streams = Streams::new(SEED);
    let mut stage = Stage {
        now: Time::ZERO,
        due: BTreeMap::new(),
        scheduled: 0,
        streams: (0..workload.slots()).map(|slot| streams.stream(&format!("{slot}"))).collect(),
        clients: (0..workload.slots()).map(|slot| ClientId(slot as u32)).collect(),
        owners: BTreeMap::new(),
        open: BTreeMap::new(),
        model: Model::new(&History::default().settings),
        leases: BTreeMap::new(),
        last_lease_id: CHOSEN_LEASE_IDS_ABOVE,
        network: streams.stream("weather"),
        trouble_per_10k,
        is_settling: false,
        history: History::default(),
    };
    stage.run(workload.as_mut(), operations);
    Play { history: stage.history, model: stage.model }
}

/// Creates a built-in workload whose default settings are overridden by `given`.
fn build(kind: &str, given: &[(&str, &str)]) -> Box<dyn Workload> {
    let found = BUILT_IN.iter().find(|(entry, _)| entry.name == kind);
    let (entry, build) = found.expect("the test names a built-in workload");
    let read = |&(name, text): &(&str, &str)| {
        let parameter = entry.parameters.iter().find(|parameter| parameter.name == name);
        let value = parameter.and_then(|parameter| parameter.kind.read(text));
        (name.to_owned(), value.expect("the test gives valid settings"))
    };
    build(&Settings(given.iter().map(read).collect()).with_defaults(entry.parameters))
}

impl Stage {
    /// Runs the workload until it has invoked `operations` operations. Then stops it, closes its
    /// watches, and lets the operations in flight complete.
    fn run(&mut self, workload: &mut dyn Workload, operations: usize) {
        workload.begin(self);
        while self.history.operations.len() < operations {
            let has_stepped = self.step(workload);
            assert!(has_stepped, "the workload has stopped sending requests");
        }
        workload.settle(self);
        self.is_settling = true;
        self.due.retain(|_, due| !matches!(due, Due::Timer(_)));
        for slot in 0..self.streams.len() {
            self.close(slot);
        }
        while self.step(workload) {}
        assert!(self.owners.is_empty(), "every operation ended");
        self.history.ended = self.now;
    }

    fn schedule(&mut self, after: Duration, due: Due) {
        self.scheduled += 1;
        self.due.insert((self.now.after(after), self.scheduled), due);
    }

    /// Handles the next event. Returns false if there is none.
    fn step(&mut self, workload: &mut dyn Workload) -> bool {
        let Some(((at, _), due)) = self.due.pop_first() else { return false };
        self.now = at;
        self.expire();
        match due {
            Due::Arrive(op) => self.arrive(op),
            Due::Complete(op, outcome) => self.complete(op, outcome, workload),
            Due::Timer(slot) => workload.woken(slot, self),
            Due::Deliver(op, message) => {
                if let Some(&slot) = self.owners.get(&op) {
                    self.history.watched.push(Watched { op, at, message: message.clone() });
                    workload.watched(slot, &message, self);
                }
            }
            Due::Progress(op) => self.progress(op),
            Due::Break(op) => {
                if self.open.remove(&op).is_some() {
                    let outcome = Outcome::Fail("connection reset".to_owned());
                    self.schedule(WATCH_DELAY, Due::Complete(op, outcome));
                }
            }
        }
        self.deliver();
        true
    }

    /// Records an outcome and tells the workload. After an unknown outcome, the slot gets a client
    /// ID that no other slot has or will get.
    fn complete(&mut self, op: OpId, outcome: Outcome, workload: &mut dyn Workload) {
        let slot = self.owners.remove(&op).expect("an operation ends once");
        let record = self.history.complete(op, outcome.clone(), self.now).clone();
        if matches!(outcome, Outcome::Unknown(_)) {
            self.clients[slot].0 += self.streams.len() as u32;
        }
        workload.completed(slot, &record, &outcome, self);
    }

    fn latency(&mut self) -> Duration {
        self.network.duration(LATENCY_MIN, LATENCY_MAX)
    }

    /// Serves a request or lets it fail, and schedules the response. A failing watch is opened, and
    /// breaks later.
    fn arrive(&mut self, op: OpId) {
        let call = self.history.operation(op).call.clone();
        let fails = self.network.chance_per_10k(self.trouble_per_10k);
        let trouble =
            *self.network.pick(&[Trouble::ResponseLost, Trouble::RequestLost, Trouble::Refused]);
        if let Call::Watch(watch) = call {
            if fails {
                let broken_after = self.network.duration(Duration::ZERO, TIMEOUT);
                self.schedule(broken_after, Due::Break(op));
            }
            return self.open_watch(op, &watch);
        }
        let after = self.latency();
        if !fails {
            let outcome = self.apply(&call);
            return self.schedule(after, Due::Complete(op, outcome));
        }
        if trouble == Trouble::ResponseLost {
            self.apply(&call);
        }
        let outcome = match trouble {
            Trouble::Refused => Outcome::Fail("etcdserver: no leader".to_owned()),
            // A read has no effect, so its timeout is a definite failure.
            _ if call.is_read() => Outcome::Fail("timed out".to_owned()),
            _ => Outcome::Unknown("timed out".to_owned()),
        };
        self.schedule(TIMEOUT, Due::Complete(op, outcome));
    }

    /// Executes a call on the model, and adds what the model lacks: lease IDs and expiry times.
    fn apply(&mut self, call: &Call) -> Outcome {
        let mut call = call.clone();
        if let Call::LeaseGrant { id: id @ 0, .. } = &mut call {
            self.last_lease_id += 1;
            *id = self.last_lease_id;
        }
        match self.model.apply(&call) {
            Err(refusal) => Outcome::Fail(refusal.text().to_owned()),
            Ok(mut answer) => {
                match &mut answer.body {
                    Body::LeaseGrant { id, ttl_s } | Body::LeaseKeepAlive { id, ttl_s }
                        if *ttl_s > 0 =>
                    {
                        let ttl = Duration::from_secs(*ttl_s as u64);
                        self.leases.insert(*id, self.now.after(ttl));
                    }
                    Body::LeaseTimeToLive { id, ttl_s, .. } if *ttl_s > 0 => {
                        *ttl_s = self.leases[id].since(self.now).as_secs() as i64;
                    }
                    _ => {}
                }
                let header = Header { revision: answer.revision, ..Header::default() };
                Outcome::Ok(Reply { header, body: answer.body })
            }
        }
    }

    /// Revokes the leases whose time is over.
    fn expire(&mut self) {
        for (id, _) in self.leases.extract_if(.., |_, end| *end <= self.now) {
            // The lease may have been revoked already.
            let _ = self.model.apply(&Call::LeaseRevoke { id });
        }
    }

    /// Confirms a watch, and begins to serve it. The watch ends at once if it is invalid, if its
    /// start revision is compacted, or if the workload was stopped while the request was in flight.
    fn open_watch(&mut self, op: OpId, watch: &Watch) {
        let revision = self.model.revision();
        let mut created = WatchMessage { revision, created: true, ..WatchMessage::default() };
        let span = Span::new(&watch.key, &watch.range_end);
        let is_empty = span.bounds().is_none();
        created.canceled = is_empty || watch.start_revision < 0;
        let is_compacted =
            watch.start_revision > 0 && watch.start_revision < self.model.compact_revision();
        let ends = created.canceled || is_compacted || self.is_settling;
        self.schedule(WATCH_DELAY, Due::Deliver(op, created));
        if is_compacted {
            let compact_revision = self.model.compact_revision();
            let end = WatchMessage { canceled: true, compact_revision, ..WatchMessage::default() };
            self.schedule(WATCH_DELAY, Due::Deliver(op, end));
        }
        if ends {
            return self.end_watch(op);
        }
        let next = if watch.start_revision == 0 { revision + 1 } else { watch.start_revision };
        self.open.insert(op, Open { watch: watch.clone(), next });
        if watch.request_progress_ms > 0 {
            self.schedule(Duration::from_millis(watch.request_progress_ms), Due::Progress(op));
        }
    }

    fn end_watch(&mut self, op: OpId) {
        let header = Header { revision: self.model.revision(), ..Header::default() };
        let outcome = Outcome::Ok(Reply { header, body: Body::WatchClosed });
        self.schedule(WATCH_DELAY, Due::Complete(op, outcome));
    }

    /// Sends a progress notification if the watch is at the current revision, and schedules the
    /// next request. A watch that starts in the future gets no notification yet.
    fn progress(&mut self, op: OpId) {
        let Some(open) = self.open.get(&op) else { return };
        let again = Duration::from_millis(open.watch.request_progress_ms);
        let revision = self.model.revision();
        if open.next == revision + 1 {
            let message = WatchMessage { revision, progress: true, ..WatchMessage::default() };
            self.schedule(WATCH_DELAY, Due::Deliver(op, message));
        }
        self.schedule(again, Due::Progress(op));
    }

    /// Sends each watch its new events.
    fn deliver(&mut self) {
        let mut deliveries = Vec::new();
        for (&op, open) in &mut self.open {
            for message in open.catch_up(&self.model) {
                deliveries.push(Due::Deliver(op, message));
            }
        }
        for delivery in deliveries {
            self.schedule(WATCH_DELAY, delivery);
        }
    }
}

impl Clients for Stage {
    fn now(&self) -> Time {
        self.now
    }

    fn members(&self) -> usize {
        MEMBERS
    }

    fn stream(&mut self, slot: usize) -> &mut Stream {
        &mut self.streams[slot]
    }

    fn invoke(&mut self, slot: usize, member: MemberIndex, call: Call) {
        if self.is_settling {
            return;
        }
        assert!(member.0 < MEMBERS, "only members are asked");
        assert!(
            self.owners.values().all(|busy| *busy != slot),
            "a slot does one operation at a time"
        );
        let id = self.history.invoke(self.clients[slot], member, call, self.now);
        self.owners.insert(id, slot);
        let after = self.latency();
        self.schedule(after, Due::Arrive(id));
    }

    /// Has no effect on a watch whose request has not reached the cluster yet.
    fn close(&mut self, slot: usize) {
        if let Some((&op, _)) = self.owners.iter().find(|(_, owner)| **owner == slot)
            && self.open.remove(&op).is_some()
        {
            self.end_watch(op);
        }
    }

    fn wake(&mut self, slot: usize, at: Time) {
        if self.is_settling {
            return;
        }
        // A slot has only one timer.
        self.due.retain(|_, due| !matches!(due, Due::Timer(owner) if *owner == slot));
        self.schedule(at.since(self.now), Due::Timer(slot));
    }
}
