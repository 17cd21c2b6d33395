//! Keeps the login that clients share after a `login` statement, and renews its token.

use detsim_record::{Body, Call, History, OpId, Operation, Outcome, Reply};
use detsim_world::LoginScope;

use super::{ClientContext, Owner, Traffic};
use crate::workload::LOGGED_OUT;

/// The login that clients use after a `login` statement, unless they log in by themselves.
pub(super) struct Login {
    /// Whether a new login is in flight, because the token was rejected.
    is_renewing: bool,
    /// The operation that logged in. A late response to an earlier login is ignored.
    by: OpId,
}

impl Traffic {
    /// Tracks the shared credentials, and logs in again when their token is rejected.
    pub(super) fn note_login(
        &mut self,
        ended: &Operation,
        outcome: &Outcome,
        context: &mut ClientContext<'_>,
    ) {
        if let Call::Authenticate { .. } = ended.call {
            let is_newest = self.login.as_ref().is_none_or(|login| login.by < ended.id);
            if let Outcome::Ok(Reply { body: Body::Authenticated { token }, .. }) = outcome
                && is_newest
            {
                context.world.log_in(token, LoginScope::All);
                self.login = Some(Login { is_renewing: false, by: ended.id });
            } else if let Some(login) = &mut self.login {
                // The login has failed or is outdated, so the next rejection may trigger another.
                login.is_renewing = false;
            }
            return;
        }
        let Some(login) = self.login.as_mut().filter(|login| !login.is_renewing) else { return };
        // A `login` statement in flight may be for another user, and an automatic login must not
        // undo it.
        let is_scripted_login = |(op, owner): (&OpId, &Owner)| {
            *owner == Owner::Script
                && matches!(context.history.operation(*op).call, Call::Authenticate { .. })
        };
        if outcome.failed_with(LOGGED_OUT)
            && !self.client_table.pending.iter().any(is_scripted_login)
        {
            login.is_renewing = true;
            let call = context.history.operation(login.by).call.clone();
            self.invoke_detached(ended.member, call, None, context);
        }
    }

    /// A hint for error messages if the shared token is older than a restore, which makes requests
    /// hang. Otherwise the hint is empty.
    pub fn stale_token_hint(&self, history: &History) -> &'static str {
        let issued = self.login.as_ref().map(|login| history.operation(login.by).completed);
        let restored = history.restored.last().and_then(|restored| restored.entered.first());
        if issued.zip(restored).is_none_or(|(issued, (_, at))| *at < issued) {
            return "";
        }
        " (the clients' token is older than the restore, and etcd holds its requests until the new \
         log reaches the token's index: `login` again)"
    }

    /// Whether a login that replaces a rejected token is in flight.
    pub fn is_logging_in(&self) -> bool {
        self.login.as_ref().is_some_and(|login| login.is_renewing)
    }
}
