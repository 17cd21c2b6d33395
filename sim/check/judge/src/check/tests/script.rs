//! A builder of handwritten histories for tests. Times are in microseconds.

use detsim_record::{
    Blob, Body, Call, ClientId, Command, Committed, Effect, Fault, FaultEvent, FaultKind, Header,
    History, Internals, KeyValue, MemberIndex, MemberName, MembershipChange, NemesisEvent, OpId,
    Operation, Outcome, PerMember, Put, RaftRole, RaftState, Range, RangeReply, Reply, Restored,
    Time, WatchMessage, Watched,
};

/// A history with its log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Script {
    pub history: History,
    pub internals: Internals,
}

/// Microseconds since the run began.
pub(crate) fn us(at: u64) -> Time {
    Time(at * 1_000)
}

/// The first member's raft state, with this leader from `at` on.
pub(crate) fn follower(at: u64, leader: u64) -> RaftState {
    RaftState {
        at: us(at),
        cluster: 1,
        member: MemberIndex(0),
        identity: 1,
        incarnation: 1,
        term: 2,
        vote: 0,
        role: RaftRole::Follower,
        leader,
        commit: 6,
        last_index: 6,
    }
}

impl Script {
    /// An empty history with three members, `n1` to `n3`.
    pub fn new() -> Script {
        let mut script = Script::default();
        script.history.members =
            ["n1", "n2", "n3"].map(|name| MemberName(name.to_owned())).to_vec();
        script
    }

    /// A new client invokes a call through a member.
    pub fn invoke_at(&mut self, member: usize, at: u64, call: Call) -> OpId {
        let id = OpId(self.history.operations.len() as u32);
        self.history.operations.push(Operation {
            id,
            client: ClientId(id.0),
            member: MemberIndex(member),
            invoked: us(at),
            call,
            completed: Time::NEVER,
            outcome: None,
            login: None,
            sequence: Default::default(),
        });
        self.history.ended = self.history.ended.max(us(at));
        id
    }

    /// A new client invokes a call through the first member.
    pub fn invoke(&mut self, at: u64, call: Call) -> OpId {
        self.invoke_at(0, at, call)
    }

    /// An operation ends.
    pub fn end(&mut self, op: OpId, at: u64, outcome: Outcome) {
        let operation = &mut self.history.operations[op.0 as usize];
        operation.completed = us(at);
        operation.outcome = Some(outcome);
        self.history.ended = self.history.ended.max(us(at));
    }

    /// An operation is answered.
    pub fn answer(&mut self, op: OpId, at: u64, revision: i64, body: Body) {
        let member_id = self.history.operations[op.0 as usize].member.number() as u64;
        let header = Header { cluster_id: 1, member_id, revision, raft_term: 2 };
        self.end(op, at, Outcome::Ok(Reply { header, body }));
    }

    /// An operation fails for certain.
    pub fn fail(&mut self, op: OpId, at: u64, text: &str) {
        self.end(op, at, Outcome::Fail(text.to_owned()));
    }

    /// An operation's outcome stays unknown.
    pub fn unknown(&mut self, op: OpId, at: u64) {
        self.end(op, at, Outcome::Unknown("context deadline exceeded".to_owned()));
    }

    /// A call, invoked and answered.
    pub fn ok(&mut self, from: u64, to: u64, call: Call, revision: i64, body: Body) -> OpId {
        let op = self.invoke(from, call);
        self.answer(op, to, revision, body);
        op
    }

    /// An acknowledged put without previous value.
    pub fn put(&mut self, from: u64, to: u64, key: &str, value: &str, revision: i64) -> OpId {
        self.ok(from, to, put(key, value), revision, Body::Put { prev_kv: None })
    }

    /// An acknowledged get of one key.
    pub fn get(
        &mut self,
        from: u64,
        to: u64,
        key: &str,
        found: Option<KeyValue>,
        rev: i64,
    ) -> OpId {
        self.ok(from, to, get(key), rev, found_one(found))
    }

    /// The next log entry.
    pub fn entry(&mut self, at: u64, command: Command, op: Option<OpId>) {
        let index = self.internals.committed.len() as u64 + 1;
        let entry = Committed {
            at: us(at),
            cluster: 1,
            generation: 0,
            index,
            term: 2,
            command,
            op,
            caller: None,
        };
        self.internals.committed.push(entry);
    }

    /// The operation's call as the next log entry.
    pub fn log(&mut self, at: u64, op: OpId) {
        let call = self.history.operations[op.0 as usize].call.clone();
        self.entry(at, Command::Client(call), Some(op));
    }

    /// Saves a snapshot at a revision and an index. The reply's header is empty.
    pub fn save(&mut self, from: u64, to: u64, revision: i64, index: u64) -> OpId {
        let save = self.invoke(from, Call::Snapshot { into: "monday".to_owned() });
        let body = Body::Snapshot { size_bytes: 1, version: String::new(), revision, index };
        self.end(save, to, Outcome::Ok(Reply { header: Header::default(), body }));
        save
    }

    /// All members are restored from a snapshot.
    pub fn restore(&mut self, at: u64, saved: OpId, bumped: i64) {
        let entered = self.history.members.indices().map(|member| (member, us(at))).collect();
        self.history.restored =
            vec![Restored { saved, bumped, founders: 1, entered, ..Restored::default() }];
    }

    /// The next entry of the restored cluster's log.
    pub fn restored_entry(&mut self, at: u64, command: Command, op: Option<OpId>) {
        let committed = &mut self.internals.committed;
        let index = committed.iter().filter(|entry| entry.generation == 1).count() as u64 + 1;
        committed.push(Committed {
            at: us(at),
            cluster: 1,
            generation: 1,
            index,
            term: 1,
            command,
            op,
            caller: None,
        });
    }

    /// The first entry of the restored cluster's log, which adds its only initial member.
    pub fn founded(&mut self, at: u64) {
        let change = Some(MembershipChange::AddById { member: 1, is_learner: false });
        let command = Command::ConfChange { what: "add 1".to_owned(), change };
        self.restored_entry(at, command, None);
    }

    /// A watch receives a message.
    pub fn watched(&mut self, op: OpId, at: u64, message: WatchMessage) {
        self.history.watched.push(Watched { op, at: us(at), message });
        self.history.ended = self.history.ended.max(us(at));
    }

    /// Records a nemesis event on a member.
    pub fn nemesis_event(&mut self, at: u64, member: usize, fault_events: &[FaultEvent]) {
        let event = NemesisEvent::plain(us(at), vec![MemberIndex(member)], "for a reader");
        self.history
            .nemesis_events
            .push(NemesisEvent { fault_events: fault_events.to_vec(), ..event });
    }
}

/// The start of a fault on a member.
pub(crate) fn begins(id: u32, kind: FaultKind, member: usize) -> FaultEvent {
    let (members, links, rate_ppm) = (vec![MemberIndex(member)], Vec::new(), None);
    FaultEvent::Begins(Fault { id, kind, members, links, rate_ppm })
}

/// The start of a fault that makes a member's clocks run fast by `ppm`.
pub(crate) fn drifts(id: u32, member: usize, ppm: i32) -> FaultEvent {
    let (kind, members, links) = (FaultKind::Clock, vec![MemberIndex(member)], Vec::new());
    FaultEvent::Begins(Fault { id, kind, members, links, rate_ppm: Some(ppm) })
}

/// The end of a fault.
pub(crate) fn ends(fault: u32) -> FaultEvent {
    FaultEvent::ends(fault, Effect::new())
}

/// A put.
pub(crate) fn put(key: &str, value: &str) -> Call {
    Call::Put(Put { key: Blob::text(key), value: Blob::text(value), ..Put::default() })
}

/// A get of one key.
pub(crate) fn get(key: &str) -> Call {
    Call::Range(Range { key: Blob::text(key), ..Range::default() })
}

/// A range's body with at most one key.
pub(crate) fn found_one(found: Option<KeyValue>) -> Body {
    let count = i64::from(found.is_some());
    Body::Range(RangeReply { kvs: found.into_iter().collect(), more: false, count })
}

/// A key with its counters.
pub(crate) fn kv(key: &str, value: &str, create: i64, modified: i64, version: i64) -> KeyValue {
    KeyValue {
        key: Blob::text(key),
        value: Blob::text(value),
        create_revision: create,
        mod_revision: modified,
        version,
        lease: 0,
    }
}
