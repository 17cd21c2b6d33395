//! Clients that say nothing are asked whether they are there, and given up if they do not answer
//! (contract-api.md, section 9.4).

use detcd::config::flags::Settings;

/// gRPC's servers ask no more often than this.
const INTERVAL_MIN_NS: u64 = 1_000_000_000;

/// How long a client may be silent.
#[derive(Clone, Copy, Debug)]
pub struct KeepAlive {
    /// Until it is asked.
    pub interval_ns: u64,
    /// From then on.
    pub timeout_ns: u64,
}

impl KeepAlive {
    /// As a server's flags say; either of them can turn it off.
    pub(super) fn of(flags: &Settings) -> Option<KeepAlive> {
        let span = |name| u64::try_from(flags.nanos(name)).ok().filter(|nanos| *nanos > 0);
        Some(KeepAlive {
            interval_ns: span("grpc-keepalive-interval")?.max(INTERVAL_MIN_NS),
            timeout_ns: span("grpc-keepalive-timeout")?,
        })
    }
}

/// What is known of a client's life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeepAliveState {
    /// It has not begun to speak.
    New,
    HeardAt(u64),
    AskedAt(u64),
    GivenUp,
}

impl KeepAliveState {
    /// When it has lasted too long.
    pub fn due_ns(self, keep_alive: Option<KeepAlive>) -> Option<u64> {
        match self {
            KeepAliveState::HeardAt(at_ns) => Some(at_ns.saturating_add(keep_alive?.interval_ns)),
            KeepAliveState::AskedAt(at_ns) => Some(at_ns.saturating_add(keep_alive?.timeout_ns)),
            KeepAliveState::New | KeepAliveState::GivenUp => None,
        }
    }
}
