//! Requests and streams of clients: the path that each takes, where it waits, and the space quota.

mod database_tasks;
pub(super) mod exports;
pub(super) mod pending_requests;
pub(super) mod quota;
mod range_streams;
mod request;
pub(super) mod streams;
