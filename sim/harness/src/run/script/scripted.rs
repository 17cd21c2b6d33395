//! Executes scripted client operations and checks their responses.
//!
//! Like a dialing client, the script waits, up to its timeout, until the member is ready and the
//! cluster version is decided. It then sends the request once. Nothing else is retried.

use std::time::Duration;

use detsim_language::ast::{self, Answer, Operation, Request, Target};
use detsim_record::{
    AlarmEntry, Blob, Body, Call, KeyValue, MemberEntry, MemberIndex, Observed, OpId, Outcome,
    PerMember, Reply, TxnOpReply, TxnReply, WatchMessage,
};

use super::calls::{LookupResult, lookup};
use super::hints::hint;
use crate::run::member::{Member, Role, advertised, expand};
use crate::run::runner::{Runner, Stop};

/// The error before the cluster version is decided. The request has no effect.
const NOT_CAPABLE: &str = "etcdserver: not capable";

/// The error for promoting a voter.
const NOT_LEARNER: &str = "etcdserver: can only promote a learner member";

/// The result of a scripted operation.
pub struct Ended {
    /// Its id, if it was sent.
    pub op: Option<OpId>,
    /// Its outcome.
    pub outcome: Outcome,
}

impl Runner<'_> {
    /// Performs an operation and checks its response. Returns it with targets resolved.
    pub(in crate::run) fn perform_scripted(
        &mut self,
        operation: &Operation,
    ) -> Result<Operation, Stop> {
        let via = match (&operation.via, &operation.request) {
            (Some(target), _) => self.one(target)?,
            (None, Request::MoveLeader { .. }) => self.one(&Target::Leader)?,
            (None, Request::MemberRemove { member }) => {
                self.any_ready(Some(self.index_of(member)?))
            }
            (None, _) => self.any_ready(None),
        };
        self.execution.has_expectations = true;
        let mut concrete = operation.clone();
        concrete.via = Some(Target::Name(self.members[via].name.clone()));
        if let Request::MoveLeader { to } = &operation.request {
            let to = self.one(to)?;
            let to = Target::Name(self.members[to].name.clone());
            concrete.request = Request::MoveLeader { to };
        }
        let timeout = operation.timeout.unwrap_or(self.traffic.timeout());
        let ended = match self.call(via, &concrete.request, timeout)? {
            Ok(call) => {
                self.note_leaving(&concrete.request)?;
                match &concrete.request {
                    Request::Watch { lasts, .. } => self.watch(via, call, *lasts, timeout)?,
                    _ => self.ask_capable(via, &call, timeout)?,
                }
            }
            Err(ended) => ended,
        };
        let ended = match &concrete.request {
            Request::AlarmDisarm(None) => self.disarm(via, ended, timeout)?,
            _ => ended,
        };
        self.note_configuration(via, &concrete.request, &ended.outcome);
        let expected = match operation.expect.as_slice() {
            [] => &[Answer::Ok],
            some => some,
        };
        for answer in expected {
            let alarm = match answer {
                Answer::Alarm(alarm) => self.alarm(via, alarm, timeout)?,
                _ => None,
            };
            let compared = match &concrete.request {
                Request::Watch { .. } => {
                    compare_events(answer, &self.events_of(&ended), &ended.outcome)
                }
                _ => compare(answer, alarm, &ended.outcome),
            };
            if let Err(found) = compared {
                let hint = hint(&found);
                let what = format!("`{concrete}`: expected {answer}, found {found}{hint}");
                let shown = ended.op.map(|op| (op, self.world.now()));
                return Err(self.observe_in(Observed::Unmet("answer".to_owned()), what, shown));
            }
        }
        if !matches!(ended.outcome, Outcome::Ok(_)) {
            self.last_expected_error = self.world.now();
        }
        Ok(concrete)
    }

    /// Disarms the listed alarms. Returns the result of the last call.
    fn disarm(
        &mut self,
        via: MemberIndex,
        listed: Ended,
        timeout: Duration,
    ) -> Result<Ended, Stop> {
        let Outcome::Ok(Reply { body: Body::Alarms(active), .. }) = &listed.outcome else {
            return Ok(listed);
        };
        let active = active.clone();
        if active.is_empty() {
            self.omissions
                .leave_out(&Request::AlarmDisarm(None), "did nothing: no alarm was active");
        }
        let mut last = listed;
        for entry in active {
            last = self.ask(via, Call::AlarmDisarm(entry), timeout)?;
            if !matches!(last.outcome, Outcome::Ok(_)) {
                break;
            }
        }
        Ok(last)
    }

    /// Resolves an alarm's member to its id.
    fn alarm(
        &mut self,
        via: MemberIndex,
        alarm: &ast::AlarmOf,
        timeout: Duration,
    ) -> Result<Option<AlarmEntry>, Stop> {
        let raised = Request::AlarmRaise(alarm.clone());
        Ok(match self.call(via, &raised, timeout)? {
            Ok(Call::AlarmRaise(entry)) => Some(entry),
            _ => None,
        })
    }

    /// Where a request goes without `via=`: to the first member that serves, or else the first that
    /// runs. Learners, which refuse most requests, and the member that is `leaving` come last.
    pub(in crate::run) fn any_ready(&mut self, leaving: Option<MemberIndex>) -> MemberIndex {
        let mut up: Vec<MemberIndex> =
            self.servers().into_iter().filter(|member| self.is_awake(*member)).collect();
        up.sort_by_cached_key(|&member| {
            let is_unfit = matches!(self.members[member].role, Role::Learner | Role::Removed);
            (is_unfit, !self.world.status(member).ready, Some(member) == leaving)
        });
        up.first().copied().unwrap_or_default()
    }

    /// Like `ask`, but retries until the cluster version is decided.
    fn ask_capable(
        &mut self,
        via: MemberIndex,
        call: &Call,
        timeout: Duration,
    ) -> Result<Ended, Stop> {
        let until = self.world.now().after(timeout);
        loop {
            let ended = self.ask(via, call.clone(), timeout)?;
            let is_early = matches!(&ended.outcome, Outcome::Fail(text) if text == NOT_CAPABLE);
            if !is_early || self.world.now() >= until {
                return Ok(ended);
            }
            self.pass(Duration::from_millis(50))?;
        }
    }

    /// Watches for a while.
    fn watch(
        &mut self,
        via: MemberIndex,
        call: Call,
        lasts: Duration,
        timeout: Duration,
    ) -> Result<Ended, Stop> {
        let op = match self.send(via, call, lasts + timeout)? {
            Ok(op) => op,
            Err(ended) => return Ok(ended),
        };
        self.pass(lasts)?;
        self.world.close(op);
        let ended = self.await_end(op, timeout)?;
        // The stream of a watch that a member cancels ends well; to the script, the watch failed.
        let messages = self.history.watched.iter().filter(|it| it.op == op).map(|it| &it.message);
        let outcome = messages.filter_map(cancellation).next().map(Outcome::Fail);
        Ok(Ended { outcome: outcome.unwrap_or(ended.outcome), ..ended })
    }

    /// The events that a watch received.
    fn events_of(&self, ended: &Ended) -> Vec<String> {
        let watched = self.history.watched.iter().filter(|watched| Some(watched.op) == ended.op);
        let events = watched.flat_map(|watched| &watched.message.events);
        let text = |blob: &Blob| String::from_utf8_lossy(&blob.0).into_owned();
        let received = events.map(|event| match event.is_delete {
            true => format!("delete {}", text(&event.kv.key)),
            false => format!("put {} {}", text(&event.kv.key), text(&event.kv.value)),
        });
        received.collect()
    }

    /// Sends a call once the member is ready, and waits for its result.
    pub(in crate::run) fn ask(
        &mut self,
        via: MemberIndex,
        call: Call,
        timeout: Duration,
    ) -> Result<Ended, Stop> {
        match self.send(via, call, timeout)? {
            Ok(op) => self.await_end(op, timeout),
            Err(ended) => Ok(ended),
        }
    }

    /// Sends a call once the member is ready. The inner error means that it was never sent.
    fn send(
        &mut self,
        via: MemberIndex,
        call: Call,
        timeout: Duration,
    ) -> Result<Result<OpId, Ended>, Stop> {
        let until = self.world.now().after(timeout);
        let serves = self.pass_until(until, &mut |runner| {
            !runner.members[via].is_up || runner.is_paused(via) || runner.world.status(via).ready
        })?;
        if !serves || !self.members[via].is_up {
            let state = if self.members[via].is_up { "does not serve" } else { "does not run" };
            let what = format!("no connection: {} {state}", self.members[via].name);
            return Ok(Err(Ended { op: None, outcome: Outcome::Fail(what) }));
        }
        // Use a new client id when switching to another cluster.
        let generation = self.members[via].generation;
        if std::mem::replace(&mut self.last_generation, generation) != generation {
            self.traffic.renew_script();
        }
        let (traffic, mut context) = self.traffic();
        Ok(Ok(traffic.invoke(via, call, Some(timeout), &mut context)))
    }

    fn await_end(&mut self, op: OpId, timeout: Duration) -> Result<Ended, Stop> {
        let index = op.0 as usize;
        let until = self.world.now().after(timeout + Duration::from_secs(60));
        self.pass_until(until, &mut |runner| runner.history.operations[index].outcome.is_some())?;
        match &self.history.operations[index].outcome {
            Some(outcome) => Ok(Ended { op: Some(op), outcome: outcome.clone() }),
            None => Err(Stop::Harness(format!("operation {index} outlives its timeout"))),
        }
    }

    /// The call for a request, or the result of its failed lookup.
    fn call(
        &mut self,
        via: MemberIndex,
        request: &Request,
        timeout: Duration,
    ) -> Result<Result<Call, Ended>, Stop> {
        let Some(lookup) = lookup(request) else {
            return self.call_with_lookup(request, &LookupResult::default()).map(Ok);
        };
        let ended = self.ask(via, lookup, timeout)?;
        match &ended.outcome {
            Outcome::Ok(reply) => {
                self.call_with_lookup(request, &LookupResult::from(reply)).map(Ok)
            }
            _ => Ok(Err(ended)),
        }
    }

    pub(in crate::run) fn urls(&self, member: MemberIndex, given: Option<&str>) -> Vec<String> {
        let text = match given {
            Some(text) => expand(&*self.world, &self.members, text),
            None => advertised(&*self.world, &self.members, member),
        };
        text.split(',').map(str::to_owned).collect()
    }

    /// Whether a member list entry is this member's: by id if known, otherwise by peer URL or name.
    pub(in crate::run) fn is_entry_of(&self, entry: &MemberEntry, index: MemberIndex) -> bool {
        let has_it = |member: &Member| member.identity == Some(entry.id);
        if let Some(owner) = self.members.index_where(has_it) {
            return owner == index;
        }
        let is_listed = self.urls(index, None).iter().any(|url| entry.peer_urls.contains(url));
        is_listed || entry.name == self.members[index].name
    }

    /// Updates the tracked configuration from the outcome of a membership change.
    pub(in crate::run) fn note_configuration(
        &mut self,
        via: MemberIndex,
        request: &Request,
        outcome: &Outcome,
    ) {
        let (name, role) = match request {
            Request::MemberAdd { member, learner: true, .. } => (member, Role::Learner),
            Request::MemberAdd { member, .. } | Request::MemberPromote { member } => {
                (member, Role::Voter)
            }
            Request::MemberRemove { member } => (member, Role::Removed),
            _ => return,
        };
        match outcome {
            Outcome::Ok(reply) => {
                let Ok(index) = self.index_of(name) else { return };
                let added_to = self.members[via].generation;
                let member = &mut self.members[index];
                member.role = role;
                if let (Request::MemberAdd { .. }, Body::Members { added, .. }) =
                    (request, &reply.body)
                {
                    member.identity = *added;
                    (member.has_new_identity, member.added_to) = (true, added_to);
                }
            }
            Outcome::Unknown(_) => self.is_config_doubtful = true,
            // A follower retries a promotion: an earlier attempt may be why the last was refused.
            Outcome::Fail(text) if text == NOT_LEARNER => {
                let is_learner = |index: MemberIndex| self.members[index].role == Role::Learner;
                self.is_config_doubtful |= self.index_of(name).is_ok_and(is_learner);
            }
            Outcome::Fail(_) => {}
        }
    }
}

/// Checks an outcome against `answer`, whose alarm is resolved in `alarm`. On a mismatch, returns
/// the actual outcome as text.
pub(super) fn compare(
    answer: &Answer,
    alarm: Option<AlarmEntry>,
    outcome: &Outcome,
) -> Result<(), String> {
    let holds = match (answer, outcome) {
        (Answer::Any, _) | (Answer::Ok, Outcome::Ok(_)) => true,
        (Answer::Fail(expected), Outcome::Fail(text))
        | (Answer::Unknown(expected), Outcome::Unknown(text))
        | (Answer::Error(expected), Outcome::Fail(text) | Outcome::Unknown(text)) => {
            text.contains(expected.as_str())
        }
        (Answer::Alarm(_), Outcome::Ok(Reply { body: Body::Alarms(active), .. })) => {
            alarm.is_some_and(|alarm| active.contains(&alarm))
        }
        (expected, Outcome::Ok(reply)) => compare_reply(expected, reply),
        _ => false,
    };
    match (answer, outcome) {
        _ if holds => Ok(()),
        (Answer::Metric(series, _), Outcome::Ok(reply)) => Err(match metric(reply, series) {
            Some(value) => format!("{series} {value}"),
            None => "no such series".to_owned(),
        }),
        _ => Err(show(outcome)),
    }
}

/// Why a member canceled a watch, as etcd's client reports it.
fn cancellation(message: &WatchMessage) -> Option<String> {
    if message.compact_revision != 0 {
        return Some("etcdserver: mvcc: required revision has been compacted".to_owned());
    }
    Some(message.cancel_reason.clone()).filter(|reason| !reason.is_empty())
}

/// Like `compare`, for the events of a watch.
fn compare_events(answer: &Answer, received: &[String], outcome: &Outcome) -> Result<(), String> {
    let holds = match answer {
        Answer::Events(expected) => received == expected,
        Answer::None => received.is_empty(),
        Answer::Count(count) => received.len() as i64 == *count,
        _ => return compare(answer, None, outcome),
    };
    match outcome {
        Outcome::Ok(_) if holds => Ok(()),
        Outcome::Ok(_) if received.is_empty() => Err("no events".to_owned()),
        Outcome::Ok(_) => Err(format!("events=\"{}\"", received.join(", "))),
        _ => Err(show(outcome)),
    }
}

fn compare_reply(expected: &Answer, reply: &Reply) -> bool {
    match expected {
        Answer::Value(value) => {
            let kvs = keys(&reply.body);
            matches!(kvs.as_slice(), [kv] if kv.value == Blob::text(value))
        }
        Answer::ClusterVersion(expected) => {
            matches!(&reply.body, Body::Downgrade { version } if version == expected)
        }
        Answer::Metric(series, value) => metric(reply, series) == Some(*value),
        Answer::None => count(&reply.body) == 0,
        Answer::Count(total) => count(&reply.body) == *total,
        Answer::Keys(expected) => {
            let found = keys(&reply.body).into_iter().map(|kv| &kv.key);
            found.eq(&expected.iter().map(|key| Blob::text(key)).collect::<Vec<Blob>>())
        }
        Answer::Ttl(seconds) => match &reply.body {
            Body::LeaseGrant { ttl_s, .. }
            | Body::LeaseKeepAlive { ttl_s, .. }
            | Body::LeaseTimeToLive { granted_ttl_s: ttl_s, .. } => ttl_s == seconds,
            _ => false,
        },
        Answer::Revision(revision) => reply.header.revision == *revision,
        Answer::Succeeded => matches!(&reply.body, Body::Txn(txn) if txn.succeeded),
        Answer::NotSucceeded => matches!(&reply.body, Body::Txn(txn) if !txn.succeeded),
        _ => false,
    }
}

fn metric(reply: &Reply, series: &str) -> Option<i64> {
    if let Body::Metrics(metrics) = &reply.body { metrics.sum(series) } else { None }
}

/// The key-value pairs in a response; for a write, the previous ones.
fn keys(body: &Body) -> Vec<&KeyValue> {
    match body {
        Body::Range(range) => range.kvs.iter().collect(),
        Body::Put { prev_kv } => prev_kv.iter().collect(),
        Body::DeleteRange { prev_kvs, .. } => prev_kvs.iter().collect(),
        Body::Txn(txn) => read_by(txn),
        Body::Leader(kv) => vec![kv],
        Body::Observed(all) => all.iter().map(|it| &it.kv).collect(),
        _ => Vec::new(),
    }
}

/// The key-value pairs read by a transaction, including nested ones.
fn read_by(txn: &TxnReply) -> Vec<&KeyValue> {
    let read = txn.responses.iter().flat_map(|response| match response {
        TxnOpReply::Range { reply, .. } => reply.kvs.iter().collect(),
        TxnOpReply::Txn(inner) => read_by(inner),
        _ => Vec::new(),
    });
    read.collect()
}

fn count(body: &Body) -> i64 {
    match body {
        Body::Range(range) => range.count,
        Body::DeleteRange { deleted, .. } => *deleted,
        Body::Members { members, .. } => members.len() as i64,
        Body::LeaseLeases { ids } => ids.len() as i64,
        Body::Alarms(active) => active.len() as i64,
        other => keys(other).len() as i64,
    }
}

fn show(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Fail(text) => format!("fail \"{text}\""),
        Outcome::Unknown(text) => format!("unknown \"{text}\""),
        Outcome::Ok(reply) => {
            let kvs = keys(&reply.body);
            let shown = kvs.iter().take(5).map(|kv| format!("{:?}={:?}", kv.key, kv.value));
            let shown: Vec<String> = shown.collect();
            let revision = reply.header.revision;
            let total = count(&reply.body);
            format!("ok revision={revision} count={total} {}", shown.join(" "))
                .trim_end()
                .to_owned()
        }
    }
}
