//! The inputs and outputs of the bootstrap state machine.

use std::time::Duration;

use super::resolve::Resolution;
use crate::id::CallId;
use crate::member::io::{PeerCall, PeerResult};
use crate::membership::{Identity, MemberInfo};
use crate::report::{LogLine, Stop};

/// An input of the bootstrap.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// The result of an `Action::Ask`. Ignored if the call is no longer pending.
    Answer {
        /// The ID from the `Action::Ask`.
        id: CallId,
        /// The peer's response.
        result: PeerResult,
    },
    /// The result of an `Action::Resolve`. Ignored if it is no longer awaited.
    Resolved(Resolution),
    /// `Bootstrap::next_deadline` was reached.
    Deadline,
}

/// An output of the bootstrap. `Finished` and `Failed` are final.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Send a request to one peer URL.
    Ask {
        /// Identifies the response.
        id: CallId,
        /// The peer URL.
        url: String,
        /// The request.
        call: PeerCall,
        /// Give up after this long.
        timeout: Duration,
    },
    /// Resolve this host name. There is one lookup at a time.
    Resolve(String),
    /// A line for the log.
    Log(LogLine),
    /// The bootstrap succeeded.
    Finished(Decision),
    /// The member does not start.
    Failed(Stop),
}

/// How the member starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Found a new cluster: create the log, with `bootstrap_entries` for all members.
    New {
        /// This member and its cluster.
        identity: Identity,
        /// All members, ascending by id.
        members: Vec<MemberInfo>,
    },
    /// Join a running cluster: create an empty log, and get the data from the leader.
    Join {
        /// This member and its cluster.
        identity: Identity,
        /// All members as reported by the cluster, ascending by id, this one included.
        members: Vec<MemberInfo>,
    },
    /// Restart from the existing log.
    Restart {
        /// This member and its cluster.
        identity: Identity,
    },
}
