//! Turns `Auth` responses into conditions that some possible state of users and roles must meet.

use detsim_record::{Body, Call, Operation, Outcome, Reply, Rule};
use detsim_spec::errors::NOT_ENABLED;
use detsim_spec::model::users::{REFUSALS, Users};

const WRONG_PASSWORD: &str = "etcdserver: authentication failed, invalid user ID or password";

/// A statement about users and roles that must hold in at least one possible state.
pub(super) struct Claim<'a> {
    pub rule: Rule,
    /// What the finding says about the caller if the statement holds in no state.
    pub what: &'static str,
    pub holds: Box<dyn Fn(&Users) -> bool + 'a>,
}

fn claim<'a>(rule: Rule, what: &'static str, holds: impl Fn(&Users) -> bool + 'a) -> Claim<'a> {
    Claim { rule, what, holds: Box::new(holds) }
}

/// What an operation's outcome claims beyond its caller's permissions, if anything. `callers` are
/// the users as whom it may have been sent, and `minor` is the minor version of its member.
pub(super) fn of<'a>(
    operation: &'a Operation,
    callers: &'a [Option<&str>],
    minor: Option<u32>,
) -> Option<Claim<'a>> {
    let implied = match (&operation.call, operation.outcome.as_ref()?) {
        (Call::Authenticate { user, password }, Outcome::Ok(_)) => {
            claim(Rule::NotAllowed, "logged in with a wrong password", |users| {
                users.accepts(user, password)
            })
        }
        (Call::Authenticate { user, password }, Outcome::Fail(text)) if text == WRONG_PASSWORD => {
            claim(Rule::Denied, "was refused despite having the right password", |users| {
                !users.accepts(user, password)
            })
        }
        (Call::Authenticate { .. }, Outcome::Fail(text)) if text == NOT_ENABLED => {
            claim(Rule::WrongAuthReply, "was told that authentication is not enabled", |users| {
                !users.is_enabled
            })
        }
        (_, Outcome::Ok(Reply { body: Body::AuthStatus { is_enabled, .. }, .. })) => {
            claim(Rule::WrongAuthReply, "got a wrong auth status", |users| {
                users.is_enabled == *is_enabled
            })
        }
        (Call::Auth(call), Outcome::Fail(text)) if REFUSALS.contains(&text.as_str()) => claim(
            Rule::WrongAuthReply,
            "got an error that contradicts the current users and roles",
            |users| {
                let of_callers =
                    callers.iter().filter_map(|user| users.refusal_of_caller((*user)?));
                of_callers.chain(users.refusal(call)).any(|refusal| refusal == *text)
            },
        ),
        (Call::Auth(call), Outcome::Ok(reply)) => {
            let mut body = reply.body.clone();
            if let Body::Permissions(permissions) = &mut body {
                permissions.sort_unstable();
            }
            let holds = move |users: &Users| {
                users.refusal(call).is_none()
                    && users.listing(call, minor).is_none_or(|listed| listed == body)
            };
            claim(
                Rule::WrongAuthReply,
                "got a response that contradicts the current users and roles",
                holds,
            )
        }
        _ => return None,
    };
    Some(implied)
}
