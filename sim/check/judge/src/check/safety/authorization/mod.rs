//! Checks authorization: every served request was permitted, and no permitted request is denied.
//!
//! Clients share one login, unless they have their own. Each operation is checked against every
//! auth state in which it may have been authorized. For a linearizable request, these are the
//! states between its invocation and completion. Other requests use the member's local state. That
//! state may be stale, but is no older than the member's last linearizable reply.
//!
//! Not checked: permissions on leases, which depend on their keys, and whether the caller was
//! allowed to make a request for which `needs` lists no permission, such as `Snapshot`.

mod explain;
mod phases;
mod replies;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use detsim_record::{
    AuthCall, Blob, Body, Call, CheckReport, Exemption, History, Internals, MemberIndex, OpId,
    Operation, Outcome, Reason, Restored, Rule, Time, Unknown, Waiver, Watched,
};
use detsim_spec::errors::{NO_USER, bare};
use detsim_spec::model::users::{NO_END, Need, Users, key_needs};
use detsim_spec::outcomes::{DENIED, OLD_AUTH_REVISION};
use detsim_spec::requests::leases_of;

use self::explain::Case;
use self::phases::{AuthState, Phase};
use self::replies::Claim;
use crate::check::Checker;
use crate::check::health::Health;
use crate::check::report::Report;

/// The start key of a watch whose key is empty.
static FIRST_KEY: Blob = Blob::short(b"\0");

/// Checks every operation of a run that has a request about users or roles.
pub(in crate::check) fn check(
    history: &History,
    internals: Option<&Internals>,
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
    let authorization = Authorization::of(history, internals, health);
    for operation in history.own_operations() {
        authorization.judge(operation, &mut report);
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
        health: &Health<'_>,
    ) -> Authorization<'a> {
        let mut authorization = Authorization {
            history,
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
    fn judge(&self, operation: &Operation, report: &mut Report) {
        let created = self.created.get(&operation.id);
        // A watch is served once it is created. `judge_cancellation` checks its refusal.
        let refusal = match (&operation.call, &operation.outcome) {
            (Call::Watch(_), _) if created.is_none() => return,
            (Call::Watch(_), _) | (_, Some(Outcome::Ok(_))) => None,
            (_, Some(Outcome::Fail(text))) => Some(text.as_str()),
            _ => return,
        };
        let ended = created.copied().unwrap_or(operation.completed);
        // The login of another cluster is not in this one's history.
        let is_foreign = operation.login.is_some() && self.own_login(operation).is_none();
        if ended >= self.checked_until() || is_foreign {
            return;
        }
        let from = self.oldest_state_time(operation, refusal);
        let callers = self.callers(operation, ended);
        let case = Case { operation, from, ended, caller: callers.last().copied().flatten() };
        let minor = self.history.process_of(operation).and_then(|process| process.minor());
        if let Some(Claim { rule, what, holds }) = replies::of(operation, &callers, minor) {
            self.check_and_report(case, rule, what, &holds, report);
        }
        let needs = needs(operation);
        if let Some(refusal) = refusal {
            self.judge_refusal(case, refusal, &callers, &needs, report);
        } else if !needs.is_empty() {
            let holds = |users: &Users| callers.iter().any(|it| may(users, *it, &needs));
            let what = "was served without permission";
            let is_permitted = self.check_and_report(case, Rule::NotAllowed, what, &holds, report);
            if is_permitted {
                self.judge_login(case, &needs, report);
            }
        }
    }

    /// The time of the oldest state of users and roles that can have decided an operation. A
    /// lagging member uses a stale state, which others may then reject as old.
    fn oldest_state_time(&self, operation: &Operation, refusal: Option<&str>) -> Time {
        let stale = operation.invoked.min(self.applied_up_to(operation));
        if refusal == Some(OLD_AUTH_REVISION) {
            self.signed_at(operation).map_or(stale, |signed| stale.min(signed))
        } else if is_local(&operation.call) {
            stale
        } else {
            operation.invoked
        }
    }

    /// Checks that a refusal was justified, if it is about the caller or its permissions.
    fn judge_refusal(
        &self,
        case: Case<'_>,
        refusal: &str,
        callers: &[Option<&str>],
        needs: &[Need<'_>],
        report: &mut Report,
    ) {
        let call = &case.operation.call;
        match refusal {
            DENIED if is_known_in_full(call) => {
                let holds = |users: &Users| callers.iter().any(|it| !may(users, *it, needs));
                let what = "was denied despite having permission";
                self.check_and_report(case, Rule::Denied, what, &holds, report);
            }
            // The call may need permissions that `needs` does not know, so only root is certain to
            // have them.
            DENIED => {
                let holds = |users: &Users| callers.iter().any(|it| !users.may(*it, Need::Root));
                let what = "was denied, although root may do anything";
                self.check_and_report(case, Rule::Denied, what, &holds, report);
            }
            NO_USER if !adds_user(call) => {
                // Either the request was anonymous and authentication was on, or it arrived while
                // authentication was still off and was therefore proposed without its user.
                let holds = |users: &Users| callers.contains(&None) == users.is_enabled;
                let from = self.applied_up_to(case.operation).min(case.from);
                let what = "was refused because the request named no user";
                self.check_and_report(Case { from, ..case }, Rule::Denied, what, &holds, report);
            }
            OLD_AUTH_REVISION => self.judge_outdated(case, report),
            _ => {}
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
    fn judge_login(&self, case: Case<'_>, needs: &[Need<'_>], report: &mut Report) {
        let mut states = self.states_in(case.from, case.ended);
        let allows_anonymous =
            |state: &AuthState| needs.iter().any(|need| state.users.may(None, *need));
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
        if has_other_reason || message.cancel_reason.is_empty() || *at >= self.checked_until() {
            return;
        }
        let from = self.applied_up_to(operation).min(operation.invoked);
        let needs = needs(operation);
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

    /// The users as whom the operation may have been sent; `None` stands for no user. A request
    /// that waits for its member may be sent with a later login. A shared watch stream keeps the
    /// login with which it was opened.
    fn callers(&self, operation: &Operation, ended: Time) -> Vec<Option<&'a str>> {
        if let Some((_, user)) = self.own_login(operation) {
            return vec![Some(user)];
        }
        // `all[n]` is the shared user after `n` logins. Before the first login there is none.
        let logins = self.logins[..self.logins_by(ended)].iter().map(|(_, user)| Some(*user));
        let all: Vec<Option<&str>> = std::iter::once(None).chain(logins).collect();
        match &operation.call {
            Call::Watch(watch) if watch.stream > 0 => all,
            _ => all[self.logins_before(operation)..].to_vec(),
        }
    }

    /// The login of the operation's client and its user, if that client does not use the shared
    /// login.
    fn own_login(&self, operation: &Operation) -> Option<(&'a Operation, &'a str)> {
        let login = self.history.operation(operation.login?);
        let Call::Authenticate { user, .. } = &login.call else { return None };
        Some((login, user))
    }

    /// When the operation's token was issued, if it is a JSON web token. Such a token keeps the
    /// revision of the auth store that it was issued at.
    fn signed_at(&self, operation: &Operation) -> Option<Time> {
        if !self.history.process_at(operation.member, operation.invoked)?.signs_tokens() {
            return None;
        }
        let shared = self.logins[..self.logins_before(operation)].last().copied();
        self.own_login(operation).or(shared).map(|(login, _)| login.completed)
    }

    /// The number of logins completed by `time`.
    fn logins_by(&self, time: Time) -> usize {
        self.logins.partition_point(|(login, _)| login.completed <= time)
    }

    /// The number of logins that precede an operation. A login that completes at the same instant
    /// need not precede it.
    fn logins_before(&self, operation: &Operation) -> usize {
        self.logins.partition_point(|(login, _)| login.precedes(operation))
    }

    /// Whether every login that the operation may have used was invalid before its invocation.
    fn is_logged_out(&self, operation: &Operation, ended: Time) -> bool {
        let is_revoked = |(login, user): &(&Operation, &str)| {
            self.revocations.iter().any(|revocation| {
                revocation.user == *user
                    && login.completed <= revocation.invoked
                    && revocation.completed <= operation.invoked
            })
        };
        match (self.own_login(operation), self.logins_before(operation).checked_sub(1)) {
            (Some(own), _) => is_revoked(&own),
            (None, Some(last)) => self.logins[last..self.logins_by(ended)].iter().all(is_revoked),
            (None, None) => false,
        }
    }

    /// The time up to which the operation's member must have applied all acknowledged changes.
    fn applied_up_to(&self, operation: &Operation) -> Time {
        let Some(bounds) = self.freshness.get(&operation.member) else { return Time::ZERO };
        let by_then = bounds.partition_point(|it| it.since <= operation.invoked);
        bounds[..by_then].last().map_or(Time::ZERO, |it| it.applied_up_to)
    }
}

/// Whether the caller has all these permissions.
fn may(users: &Users, caller: Option<&str>, needs: &[Need<'_>]) -> bool {
    needs.iter().all(|need| users.may(caller, *need))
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

/// Whether `needs` returns every permission that the call requires. It omits the permissions for
/// the keys of a lease.
fn is_known_in_full(call: &Call) -> bool {
    call.is_about_keys() && leases_of(call).is_empty()
}

/// Whether the caller of an operation may have lacked the permission to read the keys with this
/// prefix, at any time while the operation ran.
pub(in crate::check) fn may_lack_read(
    internals: Option<&Internals>,
    health: &Health<'_>,
    operation: &Operation,
    prefix: &Blob,
) -> bool {
    let authorization = Authorization::of(health.history, internals, health);
    let from = authorization.oldest_state_time(operation, None);
    let callers = authorization.callers(operation, operation.completed);
    let needs = [Need::Read(prefix, &prefix.prefix_end())];
    let mut states = authorization.states_in(from, operation.completed);
    health.history.imported > 0
        || operation.completed >= authorization.checked_until()
        || states.any(|state| callers.iter().any(|caller| !may(&state.users, *caller, &needs)))
}

/// The permissions that the caller needs, as far as the operation shows them.
fn needs(operation: &Operation) -> Vec<Need<'_>> {
    let mut needs = key_needs(&operation.call);
    match &operation.call {
        Call::Watch(watch) => {
            let key = if watch.key.is_empty() { &FIRST_KEY } else { &watch.key };
            needs.push(Need::Read(key, &watch.range_end));
        }
        Call::LeaseTimeToLive { .. } => {
            if let Some(Body::LeaseTimeToLive { keys, .. }) = operation.body() {
                needs.extend(keys.iter().map(|key| Need::Read(key, &NO_END)));
            }
        }
        call if call.is_membership_change() => needs.push(Need::Root),
        Call::Compact { .. }
        | Call::MoveLeader { .. }
        | Call::HashKv { .. }
        | Call::Hash
        | Call::Defragment => needs.push(Need::Root),
        // Users may read their own user and roles, so those reads need not come from root. No
        // permission is required of `Status` either.
        Call::Auth(it)
            if matches!(
                **it,
                AuthCall::Status | AuthCall::UserGet { .. } | AuthCall::RoleGet { .. }
            ) => {}
        Call::Auth(_) => needs.push(Need::Root),
        // `key_needs` has covered `Range`, `Put`, `DeleteRange` and `Txn`. Any other request passes
        // whoever has sent it: a login, the other requests about leases, a request about alarms or
        // to the lock and election services, `MemberList`, `Status`, `Downgrade`, `Snapshot`,
        // `Http` and `Foreign`. `judge_refusal` still checks that root is not denied.
        _ => {}
    }
    needs
}
