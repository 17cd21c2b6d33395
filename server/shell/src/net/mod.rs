//! The process's network: listeners, sockets, their readiness, and host names.

mod chooser;
pub(super) mod event_sources;
pub(super) mod resolver;
pub(super) mod socket;
pub(super) mod sockets;
