//! Tests of what a member writes: its database, rows, snapshots and quota.

pub(super) mod database;
pub(super) mod persistence;
mod quota;
mod rows;
mod snapshots;
