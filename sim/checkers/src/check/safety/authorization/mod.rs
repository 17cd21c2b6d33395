//! Checks authorization: every served request was permitted, and no permitted request is denied.
//!
//! All clients share one login. Each operation is checked against every auth state in which it may
//! have been authorized. For a request that goes through the log or waits for it, these are the
//! states between its invocation and completion. A member authorizes other requests from its local
//! state, which may be stale, but is no older than at its last reply to one of the first kind.
//!
//! Not checked: permissions on leases, which depend on their keys.

mod phases;
#[cfg(test)]
mod tests;
mod users;

use std::collections::BTreeMap;

use detsim_record::{
    AuthCall, Blob, Body, Call, CheckReport, DeleteRange, FaultEvent, History, MemberIndex,
    Operation, Outcome, Put, Time, Txn, TxnOp, Watched,
};

use self::phases::{AuthState, Phase};
use self::users::Need;
use crate::check::Checker;
use crate::check::exemptions::Exemption;
use crate::check::health::Health;
use crate::check::report::{Evidence, Report};
use crate::check::support::completion::{is_linearizable_read, is_serializable_read, is_write};
use crate::check::support::describe;

/// The error for a request without permission.
const DENIED: &str = "etcdserver: permission denied";

/// The error for a request authenticated before users or roles changed.
const OLD: &str = "etcdserver: revision of auth store is old";

static NO_END: Blob = Blob::short(b"");

/// The start key of a watch whose key is empty.
static FIRST: Blob = Blob::short(b"\0");

/// Checks every operation of a run that enables authentication.
pub(in crate::check) fn check(history: &History, health: &Health<'_>) -> CheckReport {
    let mut report = Report::new(Checker::Authorization);
    let asks =
        |call: &Call| matches!(call, Call::Auth(requested) if **requested == AuthCall::Enable);
    if !history.operations.iter().any(|operation| asks(&operation.call)) {
        return report.finish();
    }
    if history.imported > 0 {
        report.not_checked("permissions: some users predate the recorded history");
        return report.finish();
    }
    let authorization = Authorization::of(history, health);
    history.own_operations().for_each(|operation| authorization.judge(operation, &mut report));
    for watched in &history.watched {
        let watch = &history.operations[watched.op.0 as usize];
        if history.app_of(watch.client).is_none() {
            authorization.judge_cancellation(watch, watched, &mut report);
        }
    }
    if !history.apps.is_empty() {
        report.not_checked("permissions of applications: the history does not have their tokens");
    }
    report.summarize("not-allowed", "served operations checked against their users' permissions");
    report.summarize("denied", "denials checked against their users' permissions");
    if authorization.until() != Time::NEVER {
        let at = authorization.until().0 / 1_000_000;
        report
            .undecided(format!("permissions from {at} ms on: too many changes may have happened"));
    }
    report.finish()
}

/// A password change or user deletion, which invalidates the user's earlier logins.
struct LoginRevocation<'a> {
    user: &'a str,
    invoked: Time,
    completed: Time,
}

/// Permissions and logins over time.
struct Authorization<'a> {
    phases: Vec<Phase>,
    /// The exemption for what a change of unknown outcome explains, unless the run does without it.
    doubt: Option<Exemption>,
    /// When the first change of unknown outcome was invoked.
    doubtful_since: Time,
    /// The completion time and user of each login.
    logins: Vec<(Time, &'a str)>,
    expulsions: Vec<LoginRevocation<'a>>,
    /// Per member, pairs `(a, b)`: from `a` on, it has applied everything acknowledged before `b`.
    known: BTreeMap<MemberIndex, Vec<(Time, Time)>>,
    /// When each watch received its `created` response.
    created: BTreeMap<u32, Time>,
}

impl<'a> Authorization<'a> {
    fn of(history: &'a History, health: &Health<'_>) -> Authorization<'a> {
        let mut authorization = Authorization {
            phases: phases::of(history),
            doubt: health.grant(Exemption::UnknownAuthChange),
            doubtful_since: Time::NEVER,
            logins: Vec::new(),
            expulsions: Vec::new(),
            known: BTreeMap::new(),
            created: BTreeMap::new(),
        };
        let starts = history.nemesis_events.iter().flat_map(|event| {
            let started = |fault_event: &FaultEvent| match fault_event {
                FaultEvent::Started(member) => Some((*member, (event.at, Time::ZERO))),
                _ => None,
            };
            event.fault_events.iter().filter_map(started)
        });
        for (member, start) in starts {
            authorization.known.entry(member).or_default().push(start);
        }
        for operation in &history.operations {
            authorization.note(operation);
        }
        authorization.logins.sort_unstable();
        for known in authorization.known.values_mut() {
            known.sort_unstable();
            let mut newest = Time::ZERO;
            for (_, of) in known {
                // A restarted process may be behind its predecessor.
                newest = if *of == Time::ZERO { *of } else { newest.max(*of) };
                *of = newest;
            }
        }
        for watched in history.watched.iter().filter(|it| it.message.created) {
            if !watched.message.canceled {
                authorization.created.entry(watched.op.0).or_insert(watched.at);
            }
        }
        authorization
    }

    /// Records an operation's auth change or login, and how current it shows its member to be.
    fn note(&mut self, operation: &'a Operation) {
        let is_answered = matches!(operation.outcome, Some(Outcome::Ok(_)));
        match &operation.call {
            Call::Auth(change) if **change != AuthCall::Status => {
                self.note_change(operation, change)
            }
            Call::Authenticate { user, .. } if is_answered => {
                // A login that was invoked earlier but completed later is superseded.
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

    fn note_change(&mut self, operation: &Operation, change: &'a AuthCall) {
        let (invoked, completed) = (operation.invoked, operation.completed);
        match (&operation.outcome, change) {
            (
                Some(Outcome::Ok(_)),
                AuthCall::UserPassword { user, .. } | AuthCall::UserDelete { user },
            ) => self.expulsions.push(LoginRevocation { user, invoked, completed }),
            (None | Some(Outcome::Unknown(_)), _) => {
                self.doubtful_since = self.doubtful_since.min(invoked);
            }
            _ => {}
        }
    }

    /// Operations that end at or after this time cannot be checked.
    fn until(&self) -> Time {
        self.phases.last().map_or(Time::ZERO, |last| last.to)
    }

    /// Checks one operation.
    fn judge(&self, operation: &Operation, report: &mut Report) {
        let is_watch = matches!(operation.call, Call::Watch(_));
        let created = self.created.get(&operation.id.0);
        let (is_answered, refusal) = match &operation.outcome {
            _ if is_watch => (created.is_some(), None),
            Some(Outcome::Ok(_)) => (true, None),
            Some(Outcome::Fail(text)) => (false, Some(text.as_str())),
            _ => (false, None),
        };
        let ended = created.copied().unwrap_or(operation.completed);
        if ended >= self.until() || !is_answered && refusal.is_none() {
            return;
        }
        let needs = needs(operation);
        let callers = self.callers(operation, ended);
        // A lagging member uses stale auth state, which others may then reject as old.
        let from = match is_local(&operation.call) || refusal == Some(OLD) {
            true => self.known_by(operation).min(operation.invoked),
            false => operation.invoked,
        };
        let is_meanwhile = |phase: &&Phase| phase.from <= ended && phase.to > from;
        let phases: Vec<&Phase> = self.phases.iter().filter(is_meanwhile).collect();
        let states = || phases.iter().flat_map(|phase| &phase.states);
        let may = |state: &AuthState, caller: Option<&str>| {
            needs.iter().all(|need| state.users.may(caller, *need))
        };
        // Whether the outcome fits a state without changes of unknown outcome, and any state.
        let explained = |fits: &dyn Fn(&AuthState) -> bool| {
            (states().filter(|state| !state.is_doubtful).any(fits), states().any(fits))
        };
        let (rule, (is_certain, is_possible), what) = match refusal {
            None if !needs.is_empty() => {
                let fits = explained(&|state| callers.iter().any(|caller| may(state, *caller)));
                ("not-allowed", fits, "was served without permission")
            }
            Some(DENIED) if is_known_in_full(&operation.call) => {
                let fits = explained(&|state| callers.iter().any(|caller| !may(state, *caller)));
                ("denied", fits, "was denied despite having permission")
            }
            Some(OLD) => {
                let is_changing =
                    |phase: &&Phase| phase.states.iter().filter(|it| !it.is_doubtful).count() > 1;
                let fits = (
                    phases.len() > 1 || phases.iter().any(is_changing),
                    self.doubtful_since <= ended,
                );
                ("outdated", fits, "was refused for a change of users or roles, and there was none")
            }
            _ => return,
        };
        let find = |report: &mut Report, rule: &str, what: &str| {
            let caller = callers.last().copied().flatten().unwrap_or("a client without a login");
            let text = format!("{}: {caller} {what}", describe::operation(operation));
            report.safety(rule, Evidence { at: ended, ..Evidence::of(&[operation]) }, text);
        };
        if report.is_owed(rule, self.doubt.filter(|_| is_possible && !is_certain)) && !is_certain {
            return find(report, rule, what);
        }
        let is_open =
            || states().any(|state| needs.iter().any(|need| state.users.may(None, *need)));
        if refusal.is_none() && is_dated(&operation.call) && !is_open() {
            report.count(&["logged-out"], 1);
            if self.is_logged_out(operation, ended) {
                find(report, "logged-out", "was served although its password changed after login");
            }
        }
    }

    /// Checks that a watch which was canceled for lack of permission may have lacked it.
    fn judge_cancellation(&self, operation: &Operation, watched: &Watched, report: &mut Report) {
        let Watched { at, message, .. } = watched;
        if message.created || message.cancel_reason.is_empty() || *at >= self.until() {
            return;
        }
        let from = self.known_by(operation).min(operation.invoked);
        let (needs, callers) = (needs(operation), self.callers(operation, *at));
        let phases = self.phases.iter().filter(|phase| phase.from <= *at && phase.to > from);
        let states = phases.flat_map(|phase| &phase.states);
        let may = |state: &AuthState, caller: Option<&str>| {
            needs.iter().all(|need| state.users.may(caller, *need))
        };
        // A watch that began without auth may be anonymous, whatever token it was sent with.
        let fits =
            |state: &&AuthState| may(state, None) || !callers.iter().all(|it| may(state, *it));
        let fitting: Vec<&AuthState> = states.filter(fits).collect();
        let is_certain = fitting.iter().any(|state| !state.is_doubtful);
        let exemption = self.doubt.filter(|_| !fitting.is_empty() && !is_certain);
        if report.is_owed("denied", exemption) && !is_certain {
            let what = describe::operation(operation);
            let text = format!("{what}: it was canceled despite having permission");
            report.safety("denied", Evidence { at: *at, ..Evidence::of(&[operation]) }, text);
        }
    }

    /// The possible callers. A request that waits for its member may be sent with a later login. A
    /// shared watch stream keeps the login with which it was opened.
    fn callers(&self, operation: &Operation, ended: Time) -> Vec<Option<&'a str>> {
        let logins = self.logins[..self.logins_by(ended)].iter().map(|(_, user)| Some(*user));
        let all: Vec<Option<&str>> = std::iter::once(None).chain(logins).collect();
        match &operation.call {
            Call::Watch(watch) if watch.stream > 0 => all,
            _ => all[self.logins_by(operation.invoked)..].to_vec(),
        }
    }

    /// The number of logins completed by `time`.
    fn logins_by(&self, time: Time) -> usize {
        self.logins.partition_point(|(at, _)| *at <= time)
    }

    /// Whether every login that the operation may have used was invalid before its invocation.
    fn is_logged_out(&self, operation: &Operation, ended: Time) -> bool {
        let Some(last) = self.logins_by(operation.invoked).checked_sub(1) else { return false };
        self.logins[last..self.logins_by(ended)].iter().all(|(at, user)| {
            self.expulsions.iter().any(|it| {
                it.user == *user && *at <= it.invoked && it.completed <= operation.invoked
            })
        })
    }

    /// The time up to which the operation's member must have applied all acknowledged changes.
    fn known_by(&self, operation: &Operation) -> Time {
        let Some(known) = self.known.get(&operation.member) else { return Time::ZERO };
        let by_then = known.partition_point(|(at, _)| *at <= operation.invoked);
        by_then.checked_sub(1).map_or(Time::ZERO, |last| known[last].1)
    }
}

/// Whether serving the call proves that a member has applied all previously acknowledged writes.
fn is_up_to_date(call: &Call) -> bool {
    let is_logged = matches!(call, Call::Authenticate { .. } | Call::Auth(_));
    is_logged || is_write(call) || is_linearizable_read(call)
}

/// Whether every member, even a lagging one, must refuse this call from an invalidated login.
fn is_dated(call: &Call) -> bool {
    matches!(call, Call::Put(_) | Call::DeleteRange(_) | Call::Txn(_) | Call::Range(_))
        && !is_serializable_read(call)
}

/// Whether a member authorizes this call from its local state.
fn is_local(call: &Call) -> bool {
    is_serializable_read(call) || !is_up_to_date(call) || matches!(call, Call::Compact { .. })
}

/// Whether `needs` returns every permission that the call requires.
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

/// The permissions that the caller needs, as far as the operation shows them.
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
        Call::Auth(requested) if **requested != AuthCall::Status => needs.push(Need::Root),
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

/// Adds the permissions needed by a transaction's comparisons and both of its branches.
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
