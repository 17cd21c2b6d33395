//! Recognizes the known bug `waiter-token`. All `Lock` and `Campaign` calls on a member wait on one
//! shared watch stream. That stream keeps the token of the call that opened it, for as long as any
//! call waits.

use std::cmp::Reverse;

use detsim_record::Operation;
use detsim_spec::errors::{bare, error_of, login_of, may_lack_token, waits};
use detsim_spec::outcomes::INVALID_TOKEN;

use super::evidence::Case;

fn is_waiter(operation: &Operation) -> bool {
    operation.concurrency_call().is_some() && waits(&operation.call)
}

impl Case<'_> {
    /// Whether a waiting call failed with an invalid token, and the shared stream may have been
    /// opened by a call whose token has been revoked or has expired. Calls must have been waiting
    /// on the member without a break since that call.
    pub fn waited_beside_an_invalid_token(&self) -> bool {
        let history = self.history;
        let is_refused = |operation: &&Operation| {
            is_waiter(operation) && error_of(operation).map(bare) == Some(INVALID_TOKEN)
        };
        let Some(refused) = self.cited().find(is_refused) else { return false };
        if !self.is_affected(refused.member, refused.completed) {
            return false;
        }
        let mut waiters = Vec::from_iter(
            self.earlier().filter(|it| it.member == refused.member && is_waiter(it)),
        );
        waiters.sort_by_key(|it| Reverse(it.completed));
        // Go back in time for as long as the calls overlap. Any of them may have opened the stream.
        let mut since = refused.invoked;
        for waiter in waiters {
            if waiter.completed <= since {
                break;
            }
            since = since.min(waiter.invoked);
            // The refused call, as if it had been sent with the token of `waiter`.
            let borrowed =
                Operation { login: login_of(history, waiter).map(|it| it.id), ..refused.clone() };
            let age_s = refused.completed.since(waiter.invoked).as_secs();
            if may_lack_token(history, &borrowed) || age_s >= history.settings.auth_token_ttl_s {
                return true;
            }
        }
        false
    }
}
