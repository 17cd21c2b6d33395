//! What users may do: whatever is answered was allowed, and nothing is denied that was.
//!
//! Clients tell who they are by logging in, all at once, and change users and roles one change
//! after another. Each operation is held against the users and roles as they may have been when it
//! was judged. That is between its invocation and its end for what goes through the log or waits
//! for it. A member answers everything else from what it knows, which may be old: not older than
//! what it must have known when it last answered something of the first kind.
//!
//! Not judged: the rights that a lease needs, which depend on its keys, and anything after a change
//! whose outcome is unknown.

#[cfg(test)]
mod tests;
mod users;

use std::collections::BTreeMap;

use bytes::Bytes;
use detsim_reports::record::{
    AuthCall, Blob, Body, Call, CheckReport, DeleteRange, History, Mark, Operation, Outcome, Put,
    Time, Txn, TxnOp,
};

use self::users::{Need, Users};
use super::Checker;
use super::describe;
use super::fate::{is_linearizable_read, is_serializable_read, is_write};
use super::report::{Evidence, Report};

/// How members refuse what users may not do.
const DENIED: &str = "etcdserver: permission denied";

/// How they refuse who was known before users or roles changed.
const OLD: &str = "etcdserver: revision of auth store is old";

static NO_END: Blob = Blob(Bytes::new());

/// What a watch without a key begins with.
static FIRST: Blob = Blob(Bytes::from_static(b"\0"));

/// Checks every operation of a run in which clients have to say who they are.
pub(super) fn check(history: &History) -> CheckReport {
    let mut report = Report::new(Checker::Rights);
    let asks = |call: &Call| matches!(call, Call::Auth(asked) if **asked == AuthCall::Enable);
    if !history.operations.iter().any(|operation| asks(&operation.call)) {
        return report.finish();
    }
    if history.imported > 0 {
        report.not_checked("permissions: some users predate the recorded history");
        return report.finish();
    }
    let rights = Rights::of(history);
    let judged = history.operations.iter().filter(|operation| rights.judge(operation, &mut report));
    let judged = judged.count();
    report.checked(judged, "operations checked against their users' permissions");
    if rights.until != Time::NEVER {
        let at = rights.until.0 / 1_000_000;
        report.not_checked(format!("permissions from {at} ms on: a change may have failed"));
    }
    report.finish()
}

/// Users and roles between two changes.
struct Phase {
    /// Not before this.
    from: Time,
    /// Not after this.
    to: Time,
    users: Users,
}

/// A user's password was changed, or the user is gone: earlier logins are worth nothing.
struct Expulsion<'a> {
    user: &'a str,
    invoked: Time,
    completed: Time,
}

/// Who may do what when.
struct Rights<'a> {
    phases: Vec<Phase>,
    /// Operations that end later are not judged.
    until: Time,
    /// Who clients are from when on.
    logins: Vec<(Time, &'a str)>,
    expulsions: Vec<Expulsion<'a>>,
    /// By member: from when on it knows everything that was acknowledged before the second time.
    known: BTreeMap<usize, Vec<(Time, Time)>>,
    /// When watches were told that they are there.
    created: BTreeMap<u32, Time>,
}

impl<'a> Rights<'a> {
    fn of(history: &'a History) -> Rights<'a> {
        let mut rights = Rights {
            phases: vec![Phase { from: Time::ZERO, to: Time::NEVER, users: Users::default() }],
            until: Time::NEVER,
            logins: Vec::new(),
            expulsions: Vec::new(),
            known: BTreeMap::new(),
            created: BTreeMap::new(),
        };
        let starts = history.incidents.iter().flat_map(|incident| {
            let started = |mark: &Mark| match mark {
                Mark::Started(member) => Some((*member, (incident.at, Time::ZERO))),
                _ => None,
            };
            incident.marks.iter().filter_map(started)
        });
        for (member, start) in starts {
            rights.known.entry(member).or_default().push(start);
        }
        for operation in &history.operations {
            rights.note(operation);
        }
        rights.logins.sort_unstable();
        for known in rights.known.values_mut() {
            known.sort_unstable();
            let mut newest = Time::ZERO;
            for (_, of) in known {
                // A process that starts may know less than the one before.
                newest = if *of == Time::ZERO { *of } else { newest.max(*of) };
                *of = newest;
            }
        }
        for watched in history.watched.iter().filter(|it| it.message.created) {
            if !watched.message.canceled {
                rights.created.entry(watched.op.0).or_insert(watched.at);
            }
        }
        rights
    }

    /// What an operation tells of users, and of what its member knows.
    fn note(&mut self, operation: &'a Operation) {
        let is_answered = matches!(operation.outcome, Some(Outcome::Ok(_)));
        match &operation.call {
            Call::Auth(change) if **change != AuthCall::Status => {
                self.note_change(operation, change, is_answered);
            }
            Call::Authenticate { user, .. } if is_answered => {
                // What was asked before and answered later changed nothing any more.
                self.logins.retain(|(at, _)| *at < operation.completed);
                self.logins.push((operation.completed, user));
            }
            _ => {}
        }
        if is_answered && is_up_to_date(&operation.call) {
            let known = self.known.entry(operation.member).or_default();
            known.push((operation.completed, operation.invoked));
        }
    }

    fn note_change(&mut self, operation: &Operation, change: &'a AuthCall, is_answered: bool) {
        if matches!(operation.outcome, Some(Outcome::Fail(_))) || self.until != Time::NEVER {
            return;
        }
        let settled = self.phases.iter().rev().nth(1).map_or(Time::ZERO, |before| before.to);
        let Some(last) = self.phases.last_mut() else { return };
        // Of two changes at once nobody knows which came first.
        if operation.invoked < settled {
            self.until = last.from;
            return;
        }
        if !is_answered {
            self.until = operation.invoked;
            return;
        }
        last.to = operation.completed;
        if let AuthCall::UserPassword { user, .. } | AuthCall::UserDelete { user } = change {
            let (invoked, completed) = (operation.invoked, operation.completed);
            self.expulsions.push(Expulsion { user, invoked, completed });
        }
        let mut users = last.users.clone();
        users.change(change);
        self.phases.push(Phase { from: operation.invoked, to: Time::NEVER, users });
    }

    /// Whether the operation could be judged.
    fn judge(&self, operation: &Operation, report: &mut Report) -> bool {
        let is_watch = matches!(operation.call, Call::Watch(_));
        let created = self.created.get(&operation.id.0);
        let (is_answered, refusal) = match &operation.outcome {
            _ if is_watch => (created.is_some(), None),
            Some(Outcome::Ok(_)) => (true, None),
            Some(Outcome::Fail(text)) => (false, Some(text.as_str())),
            _ => (false, None),
        };
        let ended = created.copied().unwrap_or(operation.completed);
        if ended >= self.until || !is_answered && refusal.is_none() {
            return false;
        }
        let needs = needs(operation);
        let callers = self.callers(operation, ended);
        // Where somebody asks through a member that is behind, others may find that out.
        let from = match is_local(&operation.call) || refusal == Some(OLD) {
            true => self.known_by(operation).min(operation.invoked),
            false => operation.invoked,
        };
        let is_possible = |phase: &&Phase| phase.from <= ended && phase.to > from;
        let phases: Vec<&Phase> = self.phases.iter().filter(is_possible).collect();
        let allowed = phases.iter().flat_map(|phase| {
            let may = |caller: &Option<&str>| needs.iter().all(|it| phase.users.may(*caller, *it));
            callers.iter().map(may)
        });
        let allowed: Vec<bool> = allowed.collect();
        let may_nobody = |it: &Need<'_>| phases.iter().any(|phase| phase.users.may(None, *it));
        let is_open = needs.is_empty() || needs.iter().any(may_nobody);
        let (rule, what) = match refusal {
            None if !allowed.contains(&true) => ("not-allowed", "was served without permission"),
            None if is_dated(&operation.call)
                && !is_open
                && self.is_logged_out(operation, ended) =>
            {
                ("logged-out", "was served although its password changed after login")
            }
            Some(DENIED) if is_known_in_full(&operation.call) && !allowed.contains(&false) => {
                ("denied", "was denied despite having permission")
            }
            Some(OLD) if phases.len() == 1 => {
                ("outdated", "was refused for a change of users or roles, and there was none")
            }
            _ => return !needs.is_empty(),
        };
        let caller = callers.last().copied().flatten().unwrap_or("nobody");
        let text = format!("{}: {caller} {what}", describe::operation(operation));
        report.safety(rule, Evidence { at: ended, ..Evidence::of(&[operation]) }, text);
        true
    }

    /// Who may have asked: a request that waits for its member may leave with a later login. A
    /// stream that watches share is whose it was when it began.
    fn callers(&self, operation: &Operation, ended: Time) -> Vec<Option<&'a str>> {
        let logins = self.logins[..self.logins_by(ended)].iter().map(|(_, user)| Some(*user));
        let all: Vec<Option<&str>> = std::iter::once(None).chain(logins).collect();
        match &operation.call {
            Call::Watch(watch) if watch.stream > 0 => all,
            _ => all[self.logins_by(operation.invoked)..].to_vec(),
        }
    }

    /// How many logins there were by then.
    fn logins_by(&self, time: Time) -> usize {
        self.logins.partition_point(|(at, _)| *at <= time)
    }

    /// Whether each login with which an operation may have been asked was worth nothing by then.
    fn is_logged_out(&self, operation: &Operation, ended: Time) -> bool {
        let Some(last) = self.logins_by(operation.invoked).checked_sub(1) else { return false };
        self.logins[last..self.logins_by(ended)].iter().all(|(at, user)| {
            self.expulsions.iter().any(|it| {
                it.user == *user && *at <= it.invoked && it.completed <= operation.invoked
            })
        })
    }

    /// The member of an operation knew what was acknowledged by then.
    fn known_by(&self, operation: &Operation) -> Time {
        let Some(known) = self.known.get(&operation.member) else { return Time::ZERO };
        let by_then = known.partition_point(|(at, _)| *at <= operation.invoked);
        by_then.checked_sub(1).map_or(Time::ZERO, |last| known[last].1)
    }
}

/// Whether a member that answers this knows everything that was acknowledged before it was asked.
fn is_up_to_date(call: &Call) -> bool {
    let is_logged = matches!(call, Call::Authenticate { .. } | Call::Auth(_));
    is_logged || is_write(call) || is_linearizable_read(call)
}

/// Whether nobody may do this by a login that is older than the newest change of users, through
/// whichever member.
fn is_dated(call: &Call) -> bool {
    matches!(call, Call::Put(_) | Call::DeleteRange(_) | Call::Txn(_) | Call::Range(_))
        && !is_serializable_read(call)
}

/// Whether a member judges this by what it knows.
fn is_local(call: &Call) -> bool {
    is_serializable_read(call) || !is_up_to_date(call) || matches!(call, Call::Compact { .. })
}

/// Whether `needs` tells everything that must be allowed.
fn is_known_in_full(call: &Call) -> bool {
    fn has_lease(txn: &Txn) -> bool {
        txn.success.iter().chain(&txn.failure).any(|op| match op {
            TxnOp::Put(put) => put.lease != 0,
            TxnOp::Txn(nested) => has_lease(nested),
            TxnOp::Range(_) | TxnOp::DeleteRange(_) => false,
        })
    }
    match call {
        Call::Range(_) | Call::DeleteRange(_) => true,
        Call::Put(put) => put.lease == 0,
        Call::Txn(txn) => !has_lease(txn),
        _ => false,
    }
}

/// What an operation's caller must be allowed to do, as far as the operation tells.
fn needs(operation: &Operation) -> Vec<Need<'_>> {
    let mut needs = Vec::new();
    match &operation.call {
        Call::Range(range) => needs.push(Need::Read(&range.key, &range.range_end)),
        Call::Put(put) => of_put(put, &mut needs),
        Call::DeleteRange(delete) => of_delete(delete, &mut needs),
        Call::Txn(txn) => of_txn(txn, &mut needs),
        Call::Watch(watch) => {
            let key = if watch.key.is_empty() { &FIRST } else { &watch.key };
            needs.push(Need::Read(key, &watch.range_end));
        }
        Call::LeaseTimeToLive { .. } => {
            if let Some(Outcome::Ok(reply)) = &operation.outcome
                && let Body::LeaseTimeToLive { keys, .. } = &reply.body
            {
                needs.extend(keys.iter().map(|key| Need::Read(key, &NO_END)));
            }
        }
        Call::Compact { .. }
        | Call::MemberAdd { .. }
        | Call::MemberRemove { .. }
        | Call::MemberUpdate { .. }
        | Call::MemberPromote { .. }
        | Call::MoveLeader { .. }
        | Call::HashKv { .. }
        | Call::Defragment => needs.push(Need::Root),
        Call::Auth(asked) if **asked != AuthCall::Status => needs.push(Need::Root),
        _ => {}
    }
    needs
}

fn of_put<'a>(put: &'a Put, needs: &mut Vec<Need<'a>>) {
    needs.push(Need::Write(&put.key, &NO_END));
    if put.prev_kv {
        needs.push(Need::Read(&put.key, &NO_END));
    }
}

fn of_delete<'a>(delete: &'a DeleteRange, needs: &mut Vec<Need<'a>>) {
    needs.push(Need::Write(&delete.key, &delete.range_end));
    if delete.prev_kv {
        needs.push(Need::Read(&delete.key, &delete.range_end));
    }
}

/// Everything that a transaction could do, whichever way it goes.
fn of_txn<'a>(txn: &'a Txn, needs: &mut Vec<Need<'a>>) {
    needs.extend(txn.compare.iter().map(|it| Need::Read(&it.key, &it.range_end)));
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            TxnOp::Range(range) => needs.push(Need::Read(&range.key, &range.range_end)),
            TxnOp::Put(put) => of_put(put, needs),
            TxnOp::DeleteRange(delete) => of_delete(delete, needs),
            TxnOp::Txn(nested) => of_txn(nested, needs),
        }
    }
}
