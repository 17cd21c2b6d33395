//! The interface between a running member and its parts: leases, authentication, membership and
//! maintenance.
//!
//! A part owns its state. Its methods take an input, a copy of the member's `Facts`, and borrows
//! of only the state that they need. A part writes log lines, stream items and peer traffic to
//! `Outputs` itself. For anything that involves raft, a worker or another part, it returns an
//! `Action`. The server performs actions at once and in order, so their outputs follow the part's
//! own. If an action has a later result, it names a waiter, by which the server routes the result.

mod action;
pub(super) mod calls;
pub(super) mod facts;
pub(super) mod waiters;

pub(super) use action::{Action, v2_put};
pub(super) use calls::Calls;
pub(super) use facts::Facts;
