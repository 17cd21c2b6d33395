//! The record of a run: its history of client operations, what the harness did, what the members
//! were seen to do, and the verdict. Independent of the server: checkers know only these types.

mod auth;
mod blob;
mod call;
mod certainty;
mod check;
mod concurrency;
mod evidence;
mod history;
mod incident;
mod internal;
mod maintenance;
mod raft;
mod run;
mod shared;
mod source;

pub use auth::*;
pub use blob::*;
pub use call::*;
pub use certainty::*;
pub use check::*;
pub use concurrency::*;
pub use evidence::*;
pub use history::*;
pub use incident::*;
pub use internal::*;
pub use maintenance::*;
pub use raft::*;
pub use run::*;
pub use shared::*;
pub use source::{Clock, LongestOrder, Source};
