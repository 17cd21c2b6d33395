//! Records written by hand, for tests: a healthy run, and one with a stale read while members fail.

use crate::{
    Applied, Blob, Body, Call, CheckReport, ClientId, Command, Committed, DeleteRange, Effect,
    Fault, FaultEvent, FaultKind, Finding, Header, History, KeyValue, MemberIndex, MemberName,
    NemesisEvent, Observed, OpId, Outcome, Put, RaftRole, RaftState, Range, RangeReply, Reason,
    Reply, Rule, RunRecord, Time, Unchecked, Verdict,
};

/// The cluster ID in all samples.
const CLUSTER: u64 = 9;

/// Milliseconds since the run began.
pub fn ms(at: u64) -> Time {
    Time(at * 1_000_000)
}

/// Builds a record call by call; times are in milliseconds.
pub struct RecordBuilder {
    /// The record so far.
    pub run: RunRecord,
}

/// The record of a run that has passed without any check.
pub fn passed(observed: Observed) -> RunRecord {
    RunRecord::new(observed, Verdict::Passed)
}

/// The members with these numbers.
pub fn indices(members: &[usize]) -> Vec<MemberIndex> {
    members.iter().copied().map(MemberIndex).collect()
}

impl RecordBuilder {
    /// An empty run of members `n1`, `n2` and so on.
    pub fn new(members: usize) -> RecordBuilder {
        let members = (1..=members).map(|number| MemberName(format!("n{number}"))).collect();
        let history = History { members, ..Default::default() };
        let run = Observed {
            world: "loop".to_owned(),
            trace_hash: Some(0xdead_beef),
            history,
            ..Observed::of("operations/quiet", 1)
        };
        RecordBuilder { run: passed(run) }
    }

    /// Invokes a call on the given member, and leaves it pending.
    pub fn invoke(&mut self, client: u32, member: usize, at: u64, call: Call) -> OpId {
        let history = &mut self.run.history;
        let id = history.invoke(ClientId(client), MemberIndex(member), call, ms(at));
        // A test may add operations in any order, so only their times order them.
        history.operations[id.0 as usize].sequence = Default::default();
        self.extend_to(at);
        id
    }

    /// Makes the run last at least until `at`, and updates the record's totals.
    fn extend_to(&mut self, at: u64) {
        self.run.history.ended = self.run.history.ended.max(ms(at));
        self.run.simulated_ns = self.run.history.ended.0;
        self.run.operations = self.run.history.operations.len() as u64;
    }

    /// Invokes a call on the member that belongs to the client. Clients take the members in turn.
    fn send(&mut self, client: u32, at: u64, call: Call) -> OpId {
        self.invoke(client, client as usize % self.run.history.members.len(), at, call)
    }

    /// Invokes a put.
    pub fn put(&mut self, client: u32, at: u64, key: &str, value: &str) -> OpId {
        let put = Put::new(Blob::text(key), Blob::text(value));
        self.send(client, at, Call::Put(put))
    }

    /// Invokes a linearizable read of one key.
    pub fn get(&mut self, client: u32, at: u64, key: &str) -> OpId {
        let range = Range::get(Blob::text(key));
        self.send(client, at, Call::Range(range))
    }

    /// Invokes the deletion of a range, or of one key if `end` is empty.
    pub fn delete(&mut self, client: u32, at: u64, key: &str, end: &str) -> OpId {
        let key = Blob::text(key);
        let range_end = Blob::text(end);
        let call = Call::DeleteRange(DeleteRange { key, range_end, prev_kv: false });
        self.send(client, at, call)
    }

    /// Completes an operation with any outcome.
    pub fn end(&mut self, op: OpId, at: u64, outcome: Outcome) {
        let operation = &mut self.run.history.operations[op.0 as usize];
        operation.completed = ms(at);
        operation.outcome = Some(outcome);
        self.extend_to(at);
    }

    /// Completes an operation successfully, with this revision in its header.
    pub fn answer(&mut self, op: OpId, at: u64, revision: i64, body: Body) {
        let header = Header { cluster_id: CLUSTER, member_id: 1, revision, raft_term: 2 };
        self.end(op, at, Outcome::Ok(Reply { header, body }));
    }

    /// Completes a put.
    pub fn wrote(&mut self, op: OpId, at: u64, revision: i64) {
        self.answer(op, at, revision, Body::Put { prev_kv: None });
    }

    /// Completes a deletion that removed `deleted` keys.
    pub fn deleted(&mut self, op: OpId, at: u64, revision: i64, deleted: i64) {
        self.answer(op, at, revision, Body::DeleteRange { deleted, prev_kvs: Vec::new() });
    }

    /// Ends an operation with a timeout, so that its outcome is unknown.
    pub fn unknown(&mut self, op: OpId, at: u64) {
        self.end(op, at, Outcome::Unknown("context deadline exceeded".to_owned()));
    }

    /// Completes a read. `saw` has the value and the revision that wrote it, or is `None` if the
    /// key was absent. The key's other fields assume that it was created at revision 2, and is the
    /// only key that was written since.
    pub fn read(&mut self, op: OpId, at: u64, revision: i64, key: &str, saw: Option<(&str, i64)>) {
        let kv = |(value, mod_revision): (&str, i64)| KeyValue {
            key: Blob::text(key),
            value: Blob::text(value),
            create_revision: 2,
            mod_revision,
            version: mod_revision - 1,
            lease: 0,
        };
        let kvs: Vec<KeyValue> = saw.map(kv).into_iter().collect();
        let count = kvs.len() as i64;
        self.answer(op, at, revision, Body::Range(RangeReply { kvs, more: false, count }));
    }

    /// Records an event that has only a text, and affects no process or fault.
    pub fn nemesis_event(&mut self, at: u64, members: &[usize], what: &str) {
        self.fault_events(at, members, what, Vec::new());
    }

    /// Records a nemesis event with these changes to processes and faults.
    pub fn fault_events(
        &mut self,
        at: u64,
        members: &[usize],
        what: &str,
        fault_events: Vec<FaultEvent>,
    ) {
        let event =
            NemesisEvent { fault_events, ..NemesisEvent::plain(ms(at), indices(members), what) };
        self.run.history.nemesis_events.push(event);
        self.extend_to(at);
    }

    /// Starts the processes of these members.
    pub fn starts(&mut self, at: u64, members: &[usize], what: &str) {
        let fault_events = indices(members).into_iter().map(FaultEvent::Started).collect();
        self.fault_events(at, members, what, fault_events);
    }

    /// Ends the processes of these members.
    pub fn stops(&mut self, at: u64, members: &[usize], what: &str) {
        let fault_events = indices(members).into_iter().map(FaultEvent::Ended).collect();
        self.fault_events(at, members, what, fault_events);
    }

    /// Begins a lasting fault on the members `on`.
    pub fn begins(&mut self, at: u64, (id, kind): (u32, FaultKind), on: &[usize], what: &str) {
        let fault = Fault { id, kind, members: indices(on), links: Vec::new(), rate_ppm: None };
        self.fault_events(at, on, what, vec![FaultEvent::Begins(fault)]);
    }

    /// Ends the faults with these IDs.
    pub fn ends(&mut self, at: u64, faults: &[u32], what: &str) {
        let end = |fault: &u32| FaultEvent::ends(*fault, Effect::new());
        self.fault_events(at, &[], what, faults.iter().map(end).collect());
    }

    /// Records a Raft state of a member's first process. Member IDs count from 1.
    pub fn raft(&mut self, at: u64, member: usize, role: RaftRole, term: u64, leader: u64) {
        let identity = member as u64 + 1;
        self.run.internals.raft.push(RaftState {
            at: ms(at),
            cluster: CLUSTER,
            member: MemberIndex(member),
            identity,
            incarnation: 0,
            term,
            vote: 0,
            role,
            leader,
            commit: 1,
            last_index: 1,
        });
    }

    /// Records a committed entry, and the store's revision after it.
    pub fn entry(&mut self, at: u64, index: u64, term: u64, revision: i64, op: Option<OpId>) {
        let call = op.map(|op| self.run.history.operation(op).call.clone());
        let command = call.map_or(Command::TermStart, Command::Client);
        let at = ms(at);
        let cluster = CLUSTER;
        self.run.internals.committed.push(Committed {
            at,
            cluster,
            generation: 0,
            index,
            term,
            command,
            op,
            caller: None,
        });
        self.run.internals.applied.push(Applied {
            at,
            cluster,
            member: MemberIndex(0),
            incarnation: 0,
            index,
            term,
            revision,
            digest: 0,
        });
    }
}

/// A passing run with one write and one read.
pub fn healthy() -> RunRecord {
    let mut builder = RecordBuilder::new(1);
    builder.starts(0, &[0], "start n1");
    let put = builder.put(0, 1_000, "k", "v");
    builder.wrote(put, 1_010, 2);
    let get = builder.get(0, 1_020, "k");
    builder.read(get, 1_025, 2, "k", Some(("v", 2)));
    builder.extend_to(10_000);
    builder.run.checked = vec!["linearizability: 2 operations by witness".to_owned()];
    builder.run
}

/// A failing run of three members. The leader is partitioned, and then answers a read with a value
/// that has been overwritten. Another member is killed and restarted.
pub fn stale_read() -> RunRecord {
    use RaftRole::{Candidate, Follower, Leader};
    let mut builder = RecordBuilder::new(3);
    builder.starts(0, &[0, 1, 2], "start n1 n2 n3");
    for member in 0..3 {
        builder.raft(10, member, Follower, 1, 0);
    }
    builder.raft(1_000, 0, Candidate, 2, 0);
    builder.raft(1_100, 0, Leader, 2, 1);
    builder.raft(1_110, 1, Follower, 2, 1);
    builder.raft(1_110, 2, Follower, 2, 1);
    let first = builder.put(0, 2_000, "x", "1");
    builder.wrote(first, 2_020, 2);
    let before = builder.get(3, 2_500, "x");
    builder.read(before, 2_510, 2, "x", Some(("1", 2)));
    builder.begins(3_000, (0, FaultKind::Partition), &[0, 1, 2], "partition n1 | n2 n3");
    builder.raft(4_200, 1, Candidate, 3, 0);
    builder.raft(4_230, 1, Leader, 3, 2);
    builder.raft(4_240, 2, Follower, 3, 2);
    let second = builder.put(1, 5_000, "x", "2");
    builder.wrote(second, 5_030, 3);
    let fresh = builder.get(1, 5_100, "x");
    builder.read(fresh, 5_110, 3, "x", Some(("2", 3)));
    let stale = builder.get(3, 6_000, "x");
    builder.read(stale, 6_004, 2, "x", Some(("1", 2)));
    let lost = builder.put(6, 6_100, "x", "3");
    builder.unknown(lost, 11_100);
    builder.stops(7_000, &[2], "kill n3");
    builder.starts(8_000, &[2], "start n3");
    builder.raft(8_050, 2, Follower, 3, 2);
    builder.run.internals.raft.last_mut().expect("a state was just recorded").incarnation = 1;
    builder.ends(9_000, &[0], "heal n1 | n2 n3");
    builder.raft(9_100, 0, Follower, 3, 2);
    builder.nemesis_event(12_000, &[], "heal");
    builder.entry(1_120, 2, 2, 1, None);
    builder.entry(2_015, 3, 2, 2, Some(first));
    builder.entry(5_025, 4, 3, 3, Some(second));
    let mut run = builder.run;
    run.history.healed = Some(ms(9_000));
    run.scenario = "partition/leader-isolated".to_owned();
    run.seed = 7;
    run.cpu_ns = 250_000_000;
    run.verdict = Verdict::Safety;
    run.signature = "linearizability/stale-read".to_owned();
    let explanation = "op 4 (get \"x\") saw revision 2, though op 2 (put \"x\"=\"2\") was \
                       acknowledged at revision 3 before it began";
    run.findings = vec![Finding {
        operations: vec![second, stale],
        members: vec![MemberIndex(0)],
        ..Finding::of(Rule::StaleRead, explanation.to_owned(), ms(6_004))
    }];
    run.checked = vec!["linearizability: 6 operations by search".to_owned()];
    run.not_checked = vec![Unchecked::new(Reason::NotReached, "watch: the history holds no watch")];
    run.checks = vec![CheckReport { checker: "linearizability".to_owned(), ..Default::default() }];
    run.plan = "seed 7\ncluster n1 n2 n3\nstart all\n".to_owned();
    run
}
