//! Finds the logins with which an operation may have been sent.

use detsim_record::{Call, Operation, Time};

use super::Authorization;

impl<'a> Authorization<'a> {
    /// The users as whom the operation may have been sent; `None` stands for no user. A request
    /// that waits for its member may be sent with a later login. A shared watch stream keeps the
    /// login with which it was opened.
    pub(super) fn callers(&self, operation: &Operation, ended: Time) -> Vec<Option<&'a str>> {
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
    pub(super) fn signed_at(&self, operation: &Operation) -> Option<Time> {
        if !self.history.process_at(operation.member, operation.invoked)?.features.signs_tokens {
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
    pub(super) fn is_logged_out(&self, operation: &Operation, ended: Time) -> bool {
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

    /// Whether an operation has the login of another cluster, which is not in this one's history.
    pub(super) fn has_foreign_login(&self, operation: &Operation) -> bool {
        operation.login.is_some() && self.own_login(operation).is_none()
    }
}
