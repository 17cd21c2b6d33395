//! Users, roles and permissions (contract-api.md, section 6).
//!
//! An `AuthStore` is replicated state: only log entries change it, identically on every member. The
//! set of accepted tokens is local to each member (`Tokens`, `SignedTokens`). Password hashing is
//! slow and runs as background work (`password`).

mod grants;
pub mod password;
mod signed;
mod store;
#[cfg(test)]
mod tests;
mod tokens;

pub use grants::Grants;
pub use signed::SignedTokens;
#[cfg(test)]
pub(crate) use signed::tests::signer;
pub use store::{AuthStore, Changed, LoggedOut, Outcome, Row};
pub use tokens::Tokens;

/// The name of the user and the role that have all permissions.
pub const ROOT: &str = "root";

/// Expired tokens are not swept while a member keeps fewer than this. The value is a chosen
/// margin, which trades a little memory for fewer sweeps. After a sweep, the number of tokens must
/// also double before the next one, so that the cost for each added token stays constant.
const KEPT_MIN: usize = 1_024;

/// The identity behind a request, as recorded in its log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Caller {
    /// The user name; empty if unauthenticated.
    pub user: String,
    /// The auth revision at which the caller was authenticated; 0 if unauthenticated.
    pub revision: u64,
}
