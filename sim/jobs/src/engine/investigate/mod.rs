//! Helps to find the cause of a failure: carries the run to another machine, and inspects its
//! members.

pub mod bundle;
pub mod inside;
