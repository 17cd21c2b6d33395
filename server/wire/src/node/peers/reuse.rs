//! Connection reuse for the lease calls that a follower forwards, one per client request. A new
//! connection for each would cost a handshake and hold a local port for a minute.

use std::time::Duration;

use detcd::member::io::PeerCall;
use detcd::time::Monotonic;

use super::{PeerConnections, PeerContext, Purpose, Role};

/// How long an idle connection is kept. This is well below the time after which the peer closes it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

impl Purpose {
    /// The target URL, if this kind of request reuses connections.
    pub(super) fn reused_for(&self) -> Option<&str> {
        match self {
            Purpose::Call(_, PeerCall::LeaseKeepAlive(_) | PeerCall::LeaseTimeToLive(_), url) => {
                Some(url)
            }
            _ => None,
        }
    }
}

impl PeerConnections {
    /// Finds an idle connection to a URL.
    pub(super) fn find_idle(&self, target: &str, now: Monotonic) -> Option<u32> {
        self.connections.iter().find_map(|(number, connection)| match &connection.role {
            Role::Idle { url, deadline } if url == target && now < *deadline => Some(*number),
            _ => None,
        })
    }

    /// Keeps or closes a connection after a complete response. Returns its previous role.
    pub(super) fn release(&mut self, context: &mut PeerContext<'_>, number: u32) -> Option<Role> {
        let role = &mut self.connections.get_mut(&number)?.role;
        // Only success or "lease not found" suggests that the peer leads. After any other
        // response the URL is resolved again, because its name may have pointed to another member.
        if let Role::Client { purpose, head: Some(head), .. } = role
            && matches!(head.status(), 200 | 404)
            && let Some(url) = purpose.reused_for().filter(|_| !head.is_last())
        {
            let idle = Role::Idle {
                url: url.to_owned(),
                deadline: context.now.monotonic.after(IDLE_TIMEOUT),
            };
            self.cached_deadline.set(None);
            return Some(std::mem::replace(role, idle));
        }
        self.close(context, number).map(|connection| connection.role)
    }
}
