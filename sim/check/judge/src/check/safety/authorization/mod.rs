//! Checks authorization: every served request was permitted, and no permitted request is denied.
//!
//! Clients share one login, unless they have their own. Each operation is checked against every
//! auth state in which it may have been authorized. For a linearizable request, these are the
//! states between its invocation and completion. Other requests use the member's local state. That
//! state may be stale, but is no older than the member's last linearizable reply.
//!
//! `detsim_spec::permissions` says what each request needs. The permissions that depend on the keys
//! of a lease are checked in `leases`.

mod callers;
mod explain;
mod leases;
mod phases;
mod replies;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use detsim_record::{
    AuthCall, Blob, Call, CheckReport, Command, Committed, Exemption, History, Internals,
    MemberIndex, OpId, Operation, Outcome, Reason, Restored, Rule, Time, Unknown, Waiver, Watched,
};
use detsim_spec::deadlines::CLOCK_RESOLUTION;
use detsim_spec::errors::{NO_USER, bare};
use detsim_spec::model::users::{Need, Users};
use detsim_spec::outcomes::{DENIED, INVALID_TOKEN, OLD_AUTH_REVISION};
use detsim_spec::permissions::{Fit, Required};

use self::explain::Case;
use self::leases::LeaseKeys;
use self::phases::{AuthState, Phase};
use self::replies::Claim;
use super::linearizability::Timeline;
use crate::check::Checker;
use crate::check::gaps::Gap;
use crate::check::health::Health;
use crate::check::report::Report;
use crate::check::support::progress::{Progress, syncs_first};

/// Checks every operation of a run that has a request about users or roles.
pub(in crate::check) fn check(
    history: &History,
    internals: Option<&Internals>,
    timeline: Option<&Timeline>,
    log: Option<&Progress<'_>>,
    health: &Health<'_>,
) -> CheckReport {
    let mut report = Report::new(Checker::Authorization);
    if !history
        .operations
        .iter()
        .any(|it| matches!(it.call, Call::Auth(_) | Call::Authenticate { .. }))
    {
        return report.finish();
    }
    let may_have_users =
        |restored: &Restored| restored.content.as_ref().is_none_or(|it| it.has_users);
    if history.imported > 0 && history.restored.first().is_none_or(may_have_users) {
        report.unknown(
            Unknown::Users,
            "the permissions: some users may come from an imported snapshot",
        );
        return report.finish();
    }
    let authorization = Authorization::of(history, internals, log, health);
    let lease_keys = LeaseKeys::of(history, timeline, log, health);
    for operation in history.own_operations() {
        authorization.judge(operation, &lease_keys, &mut report);
    }
    for watched in &history.watched {
        let watch = history.operation(watched.op);
        if !history.is_of_app(watch) {
            authorization.judge_cancellation(watch, watched, &mut report);
        }
    }
    if !history.apps.is_empty() {
        report.not_checked(
            Reason::NotRecorded,
            "permissions of applications: the history does not have their tokens",
        );
    }
    report.list_rule_total(
        Rule::NotAllowed,
        "served operations checked against their users' permissions",
    );
    report.list_rule_total(Rule::Denied, "denials checked against their users' permissions");
    if authorization.checked_until() != Time::NEVER {
        let at = authorization.checked_until().since(Time::ZERO).as_millis();
        report.unknown(
            Unknown::Users,
            format!(
                "permissions from {at} ms on: too many changes of users or roles are concurrent \
                 or have unknown outcomes"
            ),
        );
    }
    report.finish()
}

/// A password change or user deletion, which invalidates the user's earlier logins.
struct LoginRevocation<'a> {
    user: &'a str,
    invoked: Time,
    completed: Time,
}

/// A lower bound on the changes that a member has applied.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Freshness {
    /// The time from which the bound holds.
    since: Time,
    /// The member has applied everything that was acknowledged before this time. It is `Time::ZERO`
    /// when a process starts.
    applied_up_to: Time,
}

/// Permissions and logins over time.
struct Authorization<'a> {
    history: &'a History,
    /// The verified log and its changes of users and roles, if its times precede their effects.
    log: Option<(&'a Progress<'a>, Vec<&'a Committed>)>,
    phases: Vec<Phase>,
    /// The waiver for outcomes that only a change of unknown outcome explains. `None` if that
    /// exemption is turned off.
    doubt_waiver: Option<Waiver>,
    /// When the first change of unknown outcome was invoked.
    doubtful_since: Time,
    /// Each shared login with its user, in the order of their completion.
    logins: Vec<(&'a Operation, &'a str)>,
    revocations: Vec<LoginRevocation<'a>>,
    /// How up to date each member is known to have been, in time order.
    freshness: BTreeMap<MemberIndex, Vec<Freshness>>,
    /// When each watch received its `created` response.
    created: BTreeMap<OpId, Time>,
}

impl<'a> Authorization<'a> {
    fn of(
        history: &'a History,
        internals: Option<&Internals>,
        log: Option<&'a Progress<'a>>,
        health: &Health<'_>,
    ) -> Authorization<'a> {
        let is_change =
            |entry: &&Committed| matches!(entry.command, Command::Client(Call::Auth(_)));
        let log = log.filter(|_| syncs_first(history));
        let mut authorization = Authorization {
            history,
            log: log.map(|log| (log, log.internals.committed.iter().filter(is_change).collect())),
            phases: phases::of(history, internals),
            doubt_waiver: None,
            doubtful_since: Time::NEVER,
            logins: Vec::new(),
            revocations: Vec::new(),
            freshness: BTreeMap::new(),
            created: BTreeMap::new(),
        };
        for process in &history.facts().processes.uptimes {
            let start = Freshness { since: process.from, applied_up_to: Time::ZERO };
            authorization.freshness.entry(process.host).or_default().push(start);
        }
        for operation in &history.operations {
            authorization.note_operation(operation);
        }
        authorization.doubt_waiver =
            health.grant(Exemption::UnknownAuthChange, authorization.doubtful_since);
        for bounds in authorization.freshness.values_mut() {
            bounds.sort_unstable();
            let mut newest = Time::ZERO;
            for Freshness { applied_up_to, .. } in bounds {
                // A bound only grows, except that a new process may be behind its predecessor.
                newest = match *applied_up_to {
                    Time::ZERO => Time::ZERO,
                    shown => newest.max(shown),
                };
                *applied_up_to = newest;
            }
        }
        for watched in &history.watched {
            if watched.message.created && !watched.message.canceled {
                authorization.created.entry(watched.op).or_insert(watched.at);
            }
        }
        authorization
    }

    /// Records an operation's change of users or roles, or its login. A linearizable response also
    /// shows that the member was up to date.
    fn note_operation(&mut self, operation: &'a Operation) {
        let is_answered = operation.has_succeeded();
        match &operation.call {
            Call::Auth(change) if !change.is_read() => self.note_change(operation, change),
            Call::Authenticate { user, .. } if is_answered && operation.login.is_none() => {
                // A login that was invoked earlier but completed later is superseded.
                self.logins.retain(|(login, _)| login.completed < operation.completed);
                self.logins.push((operation, user));
            }
            _ => {}
        }
        if is_answered && proves_freshness(&operation.call) {
            let bounds = self.freshness.entry(operation.member).or_default();
            bounds.push(Freshness { since: operation.completed, applied_up_to: operation.invoked });
        }
    }

    fn note_change(&mut self, operation: &Operation, change: &'a AuthCall) {
        let Operation { invoked, completed, .. } = *operation;
        match (&operation.outcome, change) {
            (
                Some(Outcome::Ok(_)),
                AuthCall::UserPassword { user, .. } | AuthCall::UserDelete { user },
            ) => self.revocations.push(LoginRevocation { user, invoked, completed }),
            (None | Some(Outcome::Unknown(_)), _) => {
                self.doubtful_since = self.doubtful_since.min(invoked);
            }
            _ => {}
        }
    }

    /// Operations that end at or after this time cannot be checked.
    fn checked_until(&self) -> Time {
        self.phases.last().map_or(Time::ZERO, |last| last.to)
    }

    /// The phases that overlap `from..=to`.
    fn phases_in(&self, from: Time, to: Time) -> &[Phase] {
        let begun = &self.phases[..self.phases.partition_point(|phase| phase.from <= to)];
        &begun[begun.partition_point(|phase| phase.to <= from)..]
    }

    /// The states of users and roles that are possible at some time in `from..=to`.
    fn states_in(&self, from: Time, to: Time) -> impl Iterator<Item = &AuthState> {
        self.phases_in(from, to).iter().flat_map(|phase| &phase.states)
    }

    /// Checks that an operation was served or denied as its caller's permissions require.
    fn judge(&self, operation: &Operation, lease_keys: &LeaseKeys<'_>, report: &mut Report) {
        let created = self.created.get(&operation.id);
        // A watch is served once it is created. `judge_cancellation` checks its refusal.
        let refusal = match (&operation.call, &operation.outcome) {
            (Call::Watch(_), _) if created.is_none() => return,
            (Call::Watch(_), _) | (_, Some(Outcome::Ok(_))) => None,
            (_, Some(Outcome::Fail(text))) => Some(text.as_str()),
            _ => return,
        };
        let ended = created.copied().unwrap_or(operation.completed);
        // The runner records a snapshot that it has only seen as a file as a call that took no time.
        let is_file = matches!(operation.call, Call::Snapshot { .. }) && operation.invoked == ended;
        if ended >= self.checked_until() || self.has_foreign_login(operation) || is_file {
            return;
        }
        let from = self.oldest_state_time(operation, refusal);
        let callers = self.callers(operation, ended);
        let case = Case { operation, from, ended, caller: callers.last().copied().flatten() };
        let minor = self.history.process_of(operation).and_then(|process| process.minor());
        if let Some(Claim { rule, what, holds }) = replies::of(operation, &callers, minor) {
            self.check_and_report(case, rule, what, &holds, report);
        }
        let required = self.required(operation);
        match refusal {
            Some(DENIED) => self.judge_denial(case, &callers, required, lease_keys, report),
            Some(refusal) => self.judge_refusal(case, refusal, &callers, report),
            None => self.judge_service(case, &callers, &required, lease_keys, report),
        }
    }

    /// What an operation needs on its server.
    fn required(&self, operation: &Operation) -> Required {
        Required::of(operation, self.history.process_of(operation))
    }

    /// Whether authentication may have been enabled for a caller who is not root.
    fn may_be_restricted(&self, case: Case<'_>, callers: &[Option<&str>]) -> bool {
        let mut states = self.states_in(case.from, case.ended);
        states.any(|state| callers.iter().any(|it| !state.users.may(*it, &Need::Root)))
    }

    /// Checks that the caller of a served request had the permissions for it.
    fn judge_service(
        &self,
        case: Case<'_>,
        callers: &[Option<&str>],
        required: &Required,
        lease_keys: &LeaseKeys<'_>,
        report: &mut Report,
    ) {
        let needs = &required.needs;
        if required.fit == Fit::Unguarded && self.may_be_restricted(case, callers) {
            report.gap(Gap::UnguardedRelease);
        }
        if !needs.is_empty() {
            let holds = |users: &Users| callers.iter().any(|it| may(users, *it, needs));
            let what = "was served without permission";
            if !self.check_and_report(case, Rule::NotAllowed, what, &holds, report) {
                return;
            }
            self.judge_login(case, needs, report);
        }
        if let Some(of_leases) = &required.of_leases {
            self.judge_use_of_leases(case, callers, of_leases, lease_keys, report);
        }
    }

    /// Checks that the caller of a denied request may have lacked a permission for it.
    fn judge_denial(
        &self,
        case: Case<'_>,
        callers: &[Option<&str>],
        Required { mut needs, of_leases, fit }: Required,
        lease_keys: &LeaseKeys<'_>,
        report: &mut Report,
    ) {
        let mut is_exact = fit == Fit::Exact;
        match of_leases.map(|it| self.needs_of_leases(case.operation, &it, lease_keys)) {
            Some(Some(of_keys)) => needs.extend(of_keys.possible),
            Some(None) => {
                is_exact = false;
                report.gap(Gap::LeaseKeys);
            }
            None => {}
        }
        if fit != Fit::Exact && self.may_be_restricted(case, callers) {
            report.gap(Gap::Denials);
        }
        let (needs, what) = if is_exact {
            (needs, "was denied despite having permission")
        } else {
            (vec![Need::Root], "was denied, although root may do anything")
        };
        let holds = |users: &Users| callers.iter().any(|it| !may(users, *it, &needs));
        self.check_and_report(case, Rule::Denied, what, &holds, report);
    }

    /// The time of the oldest state of users and roles that can have decided an operation. A
    /// lagging member uses a stale state, which others may then reject as old.
    fn oldest_state_time(&self, operation: &Operation, refusal: Option<&str>) -> Time {
        let stale = operation.invoked.min(self.applied_up_to(operation));
        if refusal == Some(OLD_AUTH_REVISION) {
            self.signed_at(operation).map_or(stale, |signed| stale.min(signed))
        } else if is_local(&operation.call)
            || (refusal.is_none() && !is_checked_in_log(&operation.call))
        {
            stale
        } else {
            operation.invoked
        }
    }

    /// Checks that a refusal other than a denial was justified, if it is about the caller.
    fn judge_refusal(
        &self,
        case: Case<'_>,
        refusal: &str,
        callers: &[Option<&str>],
        report: &mut Report,
    ) {
        let call = &case.operation.call;
        // The member itself decides whether a request needs a login, and its state may be stale.
        let on_member = || Case { from: self.applied_up_to(case.operation).min(case.from), ..case };
        match refusal {
            NO_USER if !adds_user(call) => {
                // Either the request was anonymous and authentication was on, or it arrived while
                // authentication was still off and was therefore proposed without its user.
                let holds = |users: &Users| callers.contains(&None) == users.is_enabled;
                let what = "was refused because the request named no user";
                let case = on_member();
                if self.check_and_report(case, Rule::Denied, what, &holds, report) {
                    self.judge_need_of_login(case, report);
                }
            }
            INVALID_TOKEN => self.judge_need_of_login(on_member(), report),
            OLD_AUTH_REVISION => self.judge_outdated(case, report),
            _ => {}
        }
    }

    /// Checks that authentication may have been on for a member that has refused a request's login.
    fn judge_need_of_login(&self, case: Case<'_>, report: &mut Report) {
        // The leader decides these calls, and may be behind the member.
        let is_forwarded = matches!(
            case.operation.call,
            Call::MemberPromote { .. } | Call::LeaseKeepAlive { .. } | Call::LeaseTimeToLive { .. }
        );
        // Some releases before 3.6 look at a token even while authentication is off.
        let minor = self.history.process_of(case.operation).and_then(|it| it.minor());
        if !is_forwarded && minor.is_none_or(|it| it >= 6) {
            let what = "was refused for its login, although authentication was off";
            self.check_and_report(case, Rule::Denied, what, &|users| users.is_enabled, report);
        }
    }

    /// Checks that users or roles may have changed while a request was in flight.
    fn judge_outdated(&self, case: Case<'_>, report: &mut Report) {
        // An acknowledged change that is in flight gives its phase several states that are not
        // doubtful: those with the change, and those without it.
        let phases = self.phases_in(case.from, case.ended);
        let is_changing =
            |phase: &Phase| phase.states.iter().filter(|it| !it.is_doubtful).count() > 1;
        let has_change = phases.len() > 1 || phases.iter().any(is_changing);
        let waiver = self.doubt_waiver.filter(|_| self.doubtful_since <= case.ended && !has_change);
        if report.count_obligation(Rule::Outdated, waiver) && !has_change {
            let what = "was refused because the revision of the auth store is old, although no \
                        user or role had changed";
            case.find(Rule::Outdated, what, None, report);
        }
    }

    /// Checks that a served request's login was still valid, if it needed one.
    fn judge_login(&self, case: Case<'_>, needs: &[Need], report: &mut Report) {
        let mut states = self.states_in(case.from, case.ended);
        let allows_anonymous =
            |state: &AuthState| needs.iter().any(|need| state.users.may(None, need));
        if needs_valid_login(&case.operation.call) && !states.any(allows_anonymous) {
            report.count(&[Rule::LoggedOut], 1);
            if self.is_logged_out(case.operation, case.ended) {
                let what = "was served with a token from before the user was deleted or got a new \
                     password";
                case.find(Rule::LoggedOut, what, None, report);
            }
        }
    }

    /// Checks that `holds` is true in some state in which the operation may have been served.
    /// Otherwise reports `what` and returns false.
    fn check_and_report(
        &self,
        case: Case<'_>,
        rule: Rule,
        what: &str,
        holds: &dyn Fn(&Users) -> bool,
        report: &mut Report,
    ) -> bool {
        let is_met = self.count_and_check(rule, case.from, case.ended, holds, report);
        if !is_met {
            let (change, why) = self.explain(case, holds);
            case.find(rule, &format!("{what}{why}"), change, report);
        }
        is_met
    }

    /// Counts the obligation that `holds` is true in some state in `from..=to`, and returns whether
    /// it is met or waived. A state that depends on a change of unknown outcome only waives it, and
    /// only if that exemption is turned on.
    fn count_and_check(
        &self,
        rule: Rule,
        from: Time,
        to: Time,
        holds: &dyn Fn(&Users) -> bool,
        report: &mut Report,
    ) -> bool {
        let fitting = || self.states_in(from, to).filter(|state| holds(&state.users));
        let is_certain = fitting().any(|state| !state.is_doubtful);
        let waiver = self.doubt_waiver.filter(|_| !is_certain && fitting().next().is_some());
        let is_waived = !report.count_obligation(rule, waiver);
        is_certain || is_waived
    }

    /// Checks that a watch which was canceled for lack of permission may have lacked it.
    fn judge_cancellation(&self, operation: &Operation, watched: &Watched, report: &mut Report) {
        let Watched { at, message, .. } = watched;
        let reason = bare(&message.cancel_reason);
        // Releases before 3.6 also deny a watch whose token is invalid.
        let denies_only_permissions = || {
            self.history
                .process_at(operation.member, *at)
                .and_then(|it| it.minor())
                .is_none_or(|it| it >= 6)
        };
        // A watch that is refused at its creation is checked only if the reason is certainly a
        // missing permission.
        let has_other_reason =
            message.created && !([DENIED, NO_USER].contains(&reason) && denies_only_permissions());
        let is_unknown = *at >= self.checked_until() || self.has_foreign_login(operation);
        if has_other_reason || message.cancel_reason.is_empty() || is_unknown {
            return;
        }
        let from = self.applied_up_to(operation).min(operation.invoked);
        let needs = self.required(operation).needs;
        let callers = self.callers(operation, *at);
        // A watch that began while authentication was off may be anonymous, whatever token it was
        // sent with.
        let may_be_anonymous = !message.created || reason == NO_USER;
        let holds = |users: &Users| {
            (may_be_anonymous && may(users, None, &needs))
                || !callers.iter().all(|it| may(users, *it, &needs))
        };
        let is_met = self.count_and_check(Rule::Denied, from, *at, &holds, report);
        if !is_met {
            let text = format!("{operation}: it was canceled despite having permission");
            report.find_timed(Rule::Denied, operation, *at, text);
        }
    }

    /// The time up to which the operation's member must have applied all acknowledged changes of
    /// users and roles.
    fn applied_up_to(&self, operation: &Operation) -> Time {
        let logged = self.log.as_ref().map_or(Time::ZERO, |(log, changes)| {
            // No later change was acknowledged before the first one that the member may lack.
            let reached = log.reached(operation.member, operation);
            let lacking = changes.get(changes.partition_point(|entry| entry.index <= reached));
            lacking.map_or(Time::NEVER, |entry| entry.at.before(CLOCK_RESOLUTION))
        });
        self.current_at(operation).max(logged.min(operation.invoked))
    }

    /// The time up to which the operation's member must have applied all acknowledged requests, as
    /// its earlier responses show.
    fn current_at(&self, operation: &Operation) -> Time {
        let Some(bounds) = self.freshness.get(&operation.member) else { return Time::ZERO };
        let by_then = bounds.partition_point(|it| it.since <= operation.invoked);
        bounds[..by_then].last().map_or(Time::ZERO, |it| it.applied_up_to)
    }
}

/// Whether the caller has all these permissions.
fn may(users: &Users, caller: Option<&str>, needs: &[Need]) -> bool {
    needs.iter().all(|need| users.may(caller, need))
}

fn adds_user(call: &Call) -> bool {
    matches!(call, Call::Auth(it) if matches!(**it, AuthCall::UserAdd { .. }))
}

/// Whether serving the call proves that a member has applied all previously acknowledged writes.
fn proves_freshness(call: &Call) -> bool {
    let is_logged = matches!(call, Call::Authenticate { .. } | Call::Auth(_));
    is_logged || call.is_linearizable()
}

/// Whether every member, even a lagging one, must refuse this call from an invalidated login.
fn needs_valid_login(call: &Call) -> bool {
    call.is_about_keys() && !call.is_serializable_read()
}

/// Whether a member authorizes this call from its local state, which may be stale. A compaction
/// goes through the log, but is authorized before it is proposed.
fn is_local(call: &Call) -> bool {
    call.is_serializable_read() || !proves_freshness(call) || matches!(call, Call::Compact { .. })
}

/// Whether a call that goes through the log has all its permissions checked there. The login that a
/// grant or a revocation needs is checked when the request arrives.
fn is_checked_in_log(call: &Call) -> bool {
    !matches!(call, Call::LeaseGrant { .. } | Call::LeaseRevoke { .. })
}

/// Whether the caller of an operation may have lacked the permission to read the keys with this
/// prefix, at any time while the operation ran.
pub(in crate::check) fn may_lack_read(
    internals: Option<&Internals>,
    health: &Health<'_>,
    operation: &Operation,
    prefix: &Blob,
) -> bool {
    let authorization = Authorization::of(health.history, internals, None, health);
    let from = authorization.oldest_state_time(operation, None);
    let callers = authorization.callers(operation, operation.completed);
    let needs = [Need::Read(prefix.clone(), prefix.prefix_end())];
    let mut states = authorization.states_in(from, operation.completed);
    health.history.imported > 0
        || operation.completed >= authorization.checked_until()
        || states.any(|state| callers.iter().any(|caller| !may(&state.users, *caller, &needs)))
}
