//! Server-side keepalive: idle clients are pinged, and disconnected if they do not respond
//! (contract-api.md, section 9.4).

use std::time::Duration;

use detcd::config::flags::Settings;
use detcd::time::Monotonic;

/// The minimum ping interval of gRPC servers.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Keepalive timing.
#[derive(Clone, Copy, Debug)]
pub struct KeepAlive {
    /// Idle time before a ping is sent.
    pub interval: Duration,
    /// Time to wait for a response to the ping.
    pub timeout: Duration,
}

impl KeepAlive {
    /// Reads the server's flags. Setting either one to zero disables keepalive.
    pub(super) fn of(flags: &Settings) -> Option<KeepAlive> {
        let span = |name| Some(flags.duration(name)).filter(|span| !span.is_zero());
        Some(KeepAlive {
            interval: span("grpc-keepalive-interval")?.max(INTERVAL_MIN),
            timeout: span("grpc-keepalive-timeout")?,
        })
    }
}

/// The keepalive state of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeepAliveState {
    /// No frame has been received yet.
    New,
    ReceivedAt(Monotonic),
    PingedAt(Monotonic),
    TimedOut,
}

impl KeepAliveState {
    /// When the current state times out.
    pub fn due(self, keep_alive: Option<KeepAlive>) -> Option<Monotonic> {
        match self {
            KeepAliveState::ReceivedAt(at) => Some(at.after(keep_alive?.interval)),
            KeepAliveState::PingedAt(at) => Some(at.after(keep_alive?.timeout)),
            KeepAliveState::New | KeepAliveState::TimedOut => None,
        }
    }
}
