//! What etcd may answer, and how soon it must. This crate is the executable form of
//! [etcd's API guarantees](https://etcd.io/docs/v3.6/learning/api_guarantees/), and is meant to be
//! read beside them. `docs/contracts/contract-api.md` has the details that they leave open.
//!
//! | etcd's guarantee | where it is |
//! |---|---|
//! | Atomicity: a request takes effect completely or not at all | [`model::Model::apply`] |
//! | Revision: each request that changes keys gets one new revision | [`model::Model::apply`] |
//! | Linearizability: an answer is that of the state at one moment | [`answers`] |
//! | Durability: a completed request is never undone | the model has no step that forgets one |
//! | Operation completed: without a response, the outcome is unknown | [`outcomes`] |
//! | Watches are ordered, unique, reliable and atomic | [`model::Model::changes_in`], [`watches`] |
//! | Leases: keys are deleted when their lease ends | [`model::Lease`] |
//!
//! For a state and a request, the model gives the set of allowed answers. That is either one
//! [`model::Answer`], in which the order of ties is open, or any of the request's
//! [refusals](model::Model::refusals). [`errors`] says what all other errors mean, and
//! [`deadlines`] how long a healthy member may take, which etcd does not promise. [`defects`] lists
//! the known deviations of etcd's releases.
//!
//! Nothing here decides a verdict. The judge finds the order in which requests took effect, and
//! holds each answer to this specification.

pub mod answers;
pub mod deadlines;
pub mod defects;
pub mod describe;
pub mod errors;
pub mod exits;
pub mod model;
pub mod outcomes;
pub mod requests;
pub mod watches;
