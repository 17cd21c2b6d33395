//! The record of a run: its history of client operations, what the harness did, what the members
//! were seen to do, and the verdict. Independent of the server: checkers know only these types.
//!
//! A record holds raw events. [`Facts`] derives intervals from them, such as when a member ran, and
//! [`Rule`] lists the guarantees that a run can violate. `diagnosis` picks a run's primary finding
//! and describes it, using `names` and `words`.

mod api;
mod blob;
mod certainty;
mod check;
pub mod diagnosis;
mod environment;
mod evidence;
mod history;
mod internal;
mod located;
mod member_index;
pub mod names;
mod notes;
mod raft;
mod remark;
mod rules;
mod run;
pub mod samples;
mod shared;
mod source;
mod suspect;
pub mod text;
mod time;
pub mod words;

pub use api::*;
pub use blob::*;
pub use certainty::*;
pub use check::*;
pub use environment::*;
pub use evidence::*;
pub use history::*;
pub use internal::*;
pub use located::Located;
pub use member_index::*;
pub use notes::*;
pub use raft::*;
pub use remark::*;
pub use rules::*;
pub use run::*;
pub use shared::*;
pub use source::{Clock, LongestOrder, Source};
pub use suspect::{Sign, Suspect};
pub use time::{OpId, Time};
