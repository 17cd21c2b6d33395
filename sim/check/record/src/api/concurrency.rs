//! Requests of etcd's `Lock` and `Election` services.

use serde::{Deserialize, Serialize};

use super::call::KeyValue;
use crate::Time;
use crate::blob::Blob;

/// A lease that contends for a lock or in an election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contender {
    /// The name of the lock or the election.
    pub name: Blob,
    /// The lease ID. Never 0, which would make the member grant a new lease.
    pub lease: i64,
}

impl Contender {
    /// The contender's key: the name, a slash, and the lease ID in hexadecimal.
    pub fn key(&self) -> Blob {
        let sign = if self.lease < 0 { "-" } else { "" };
        let end = format!("/{sign}{:x}", self.lease.unsigned_abs());
        Blob([&self.name.0, end.as_bytes()].concat().into())
    }
}

/// One response of `Election.Observe`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// When the client got it.
    pub at: Time,
    /// `header.revision`.
    pub revision: i64,
    /// The leader's key.
    pub kv: KeyValue,
}

impl Observation {
    /// The create revision and the mod revision of the leader's key. This pair increases with each
    /// new leader of an election, and with each new value of one leader.
    pub fn position(&self) -> (i64, i64) {
        (self.kv.create_revision, self.kv.mod_revision)
    }
}

/// A request, named as in etcd's API. `create_revision` is the leader key's `rev`. `Observe` stays
/// open until its client's timeout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConcurrencyCall {
    Lock(Contender),
    Unlock(Contender),
    Campaign { contender: Contender, value: Blob },
    Proclaim { contender: Contender, create_revision: i64, value: Blob },
    Resign { contender: Contender, create_revision: i64 },
    Leader { name: Blob },
    Observe { name: Blob },
}

impl ConcurrencyCall {
    /// The method's name in lower case.
    pub const fn word(&self) -> &'static str {
        match self {
            ConcurrencyCall::Lock(_) => "lock",
            ConcurrencyCall::Unlock(_) => "unlock",
            ConcurrencyCall::Campaign { .. } => "campaign",
            ConcurrencyCall::Proclaim { .. } => "proclaim",
            ConcurrencyCall::Resign { .. } => "resign",
            ConcurrencyCall::Leader { .. } => "leader",
            ConcurrencyCall::Observe { .. } => "observe",
        }
    }

    /// The contender that makes the request; `None` for a read.
    pub const fn contender(&self) -> Option<&Contender> {
        match self {
            ConcurrencyCall::Lock(contender)
            | ConcurrencyCall::Unlock(contender)
            | ConcurrencyCall::Campaign { contender, .. }
            | ConcurrencyCall::Proclaim { contender, .. }
            | ConcurrencyCall::Resign { contender, .. } => Some(contender),
            ConcurrencyCall::Leader { .. } | ConcurrencyCall::Observe { .. } => None,
        }
    }

    /// The name of the lock or the election.
    pub fn name(&self) -> &Blob {
        match self {
            ConcurrencyCall::Leader { name } | ConcurrencyCall::Observe { name } => name,
            other => &other.contender().expect("every request but a read has a contender").name,
        }
    }

    /// The value of a campaign or a proclamation.
    pub const fn value(&self) -> Option<&Blob> {
        match self {
            ConcurrencyCall::Campaign { value, .. } | ConcurrencyCall::Proclaim { value, .. } => {
                Some(value)
            }
            _ => None,
        }
    }
}
