//! The statements that a script waits for: client operations, immediate actions, offline tools and
//! expectations.

pub mod budgets;
pub(super) mod calls;
mod expectations;
mod hints;
mod immediate;
pub(super) mod offline;
pub(super) mod omissions;
pub(super) mod scripted;

pub use hints::HINTS;
