//! Checks `--auth-token-ttl`: a member must accept a simple token until it has been unused on that
//! member for the TTL, and must reject the expired token after that (contract-api.md, section 6.4).
//! Only clients with their own login are checked, because the history identifies only their tokens.

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_record::{AuthCall, Call, Operation, Reason, Rule, Time};
use detsim_spec::deadlines::{CLOCK_RESOLUTION, TIMER_DELAY};
use detsim_spec::outcomes::{DENIED, INVALID_TOKEN, revokes_token};

use super::FlagChecker;
use crate::check::report::Report;

/// Whether the operation's outcome shows that the member accepted its token. A member checks the
/// token before it denies permission. Watches never count.
fn is_served(operation: &Operation) -> bool {
    let is_denied = operation.failure() == Some(DENIED);
    !matches!(operation.call, Call::Watch(_)) && (is_denied || operation.has_succeeded())
}

impl FlagChecker<'_> {
    /// Compares each use of a token with its previous use on the same member. If the run may have
    /// disabled authentication, the tokens are only reported as not checked.
    pub(super) fn check_token_ttl(&self, report: &mut Report) {
        let operations = &self.history.operations;
        // The calls about users and roles that may have taken effect.
        let changes: Vec<&Operation> = operations
            .iter()
            .filter(|it| matches!(it.call, Call::Auth(_)))
            .filter(|it| !it.has_failed())
            .collect();
        let disable = Call::Auth(Box::new(AuthCall::Disable));
        let may_be_disabled = changes.iter().any(|it| it.call == disable);
        let mut last_uses = BTreeMap::new();
        for operation in operations {
            let Some(login) = operation.login.filter(|login| *login != operation.id) else {
                continue;
            };
            let last = last_uses.insert((login, operation.member), operation);
            let flags = self.flags(operation.member, operation.completed);
            let Some(ttl) = flags.and_then(|it| it.token_ttl_ms).map(Duration::from_millis) else {
                continue;
            };
            if may_be_disabled {
                return report.not_checked(
                    Reason::NotSpecified,
                    "the expiry of tokens: authentication may have been disabled, and members \
                     then ignore tokens",
                );
            }
            let login = self.history.operation(login);
            if is_served(operation) {
                self.check_not_expired(operation, login, last, ttl, report);
            }
            if let Some(last) = last.filter(|it| is_served(it))
                && operation.completed.after(CLOCK_RESOLUTION) < last.invoked.after(ttl)
                && !may_be_revoked(login, operation.completed, &changes)
            {
                self.check_still_accepted(operation, last, report);
            }
        }
    }

    /// Checks that a token which the member accepted had not expired. A member starts a token's TTL
    /// when it applies the login, and it applies the login again after a restart.
    fn check_not_expired(
        &self,
        operation: &Operation,
        login: &Operation,
        last: Option<&Operation>,
        ttl: Duration,
        report: &mut Report,
    ) {
        let bounds = &self.health.bounds;
        // The token's TTL began at the latest at `used`. It has expired if that is before `oldest`.
        let used =
            login.completed.after(bounds.round()).max(last.map_or(Time::ZERO, |it| it.completed));
        let oldest = operation.invoked.before(ttl + TIMER_DELAY);
        if oldest <= used {
            return report.count(&[Rule::TokenKept], 1);
        }
        let exemption = self.health.impairment(
            operation.member,
            oldest.before(bounds.catch_up()),
            operation.completed,
        );
        if report.count_obligation(Rule::TokenKept, exemption) {
            let fact = format!(
                "was served with a token that this member has not seen for {} ms; \
                 --auth-token-ttl is {} s",
                operation.invoked.since(used).as_millis(),
                ttl.as_secs()
            );
            report.blame(Rule::TokenKept, operation, fact);
        }
    }

    /// Checks that a member accepts a token that it accepted recently, unless it has restarted or
    /// installed a snapshot, which drops its tokens.
    fn check_still_accepted(&self, operation: &Operation, last: &Operation, report: &mut Report) {
        let member = operation.member;
        let from = last.invoked;
        let to = operation.completed;
        let is_refused = operation.failure() == Some(INVALID_TOKEN);
        if report.count_obligation(Rule::TokenDropped, self.health.impairment(member, from, to))
            && is_refused
            && !self.has_loaded(member, from, to)
        {
            let since = to.since(from).as_millis();
            let text = format!(
                "{operation} was refused for an invalid token, though this member had accepted the \
                 token {since} ms earlier"
            );
            report.find_in(Rule::TokenDropped, &[last, operation], text);
        }
    }
}

/// Whether a change of the login's user may have invalidated its token by then. That is assumed
/// if `login` is not a call of `Authenticate`, because its user is then unknown.
fn may_be_revoked(login: &Operation, by: Time, changes: &[&Operation]) -> bool {
    let mut revoking =
        changes.iter().filter(|it| it.invoked <= by && revokes_token(&it.call, &login.call));
    !matches!(login.call, Call::Authenticate { .. })
        || revoking.any(|it| !it.has_succeeded() || it.completed >= login.invoked)
}

#[cfg(test)]
mod tests {
    use detsim_record::ProcessFlags;

    use super::*;
    use crate::check::health::Health;
    use crate::check::tests::script::{Script, get};
    use crate::check::white_box::flags::check;

    #[test]
    fn tokens_are_listed_as_not_checked_if_authentication_may_have_been_disabled() {
        for (change, is_listed) in [(AuthCall::Enable, false), (AuthCall::Disable, true)] {
            let mut script = Script::new();
            let flags = ProcessFlags { token_ttl_ms: Some(1_000), ..ProcessFlags::default() };
            script.internals.flags.push(flags);
            let login = Call::Authenticate { user: "u".to_owned(), password: "p".to_owned() };
            let login = script.invoke(1, login);
            let read = script.invoke(2, get("k"));
            script.history.operations[read.0 as usize].login = Some(login);
            script.invoke(3, Call::Auth(Box::new(change)));

            let Script { history, internals, .. } = &script;
            let report = check(history, Some(internals), None, &Health::of(history, None, &[]));
            let has_line = report.not_checked.iter().any(|it| it.text.contains("expiry of tokens"));
            assert_eq!(has_line, is_listed, "{report:?}");
        }
    }
}
