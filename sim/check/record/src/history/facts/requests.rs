//! Classifies requests: which are writes, which need a quorum, and which go through the raft log.

use crate::{Call, Txn, TxnOp};

/// Whether the target of an HTTP request, such as `/readyz?verbose`, is a health check that
/// includes a linearizable read. Such a check passes only while the member has a quorum.
pub fn is_linearizable_health_check(target: &str) -> bool {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let opt_out = match path {
        "/health" => "serializable=true",
        "/readyz" | "/readyz/linearizable_read" => "exclude=linearizable_read",
        _ => return false,
    };
    query.split('&').all(|parameter| parameter != opt_out)
}

/// A class of requests whose performance can be measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum RequestClass {
    Put,
    /// Linearizable ranges.
    Get,
    SerializableGet,
    Delete,
    Txn,
    /// Puts, deletes, and transactions that may write.
    Write,
    LeaseGrant,
    LeaseKeepAlive,
    /// Watch events, each from the time at which its put was due to its arrival.
    Watch,
    /// All of the above but watch events.
    All,
}

impl RequestClass {
    /// The classes by keyword.
    pub const WORDS: [(&'static str, RequestClass); 10] = [
        ("put", RequestClass::Put),
        ("get", RequestClass::Get),
        ("serializable-get", RequestClass::SerializableGet),
        ("delete", RequestClass::Delete),
        ("txn", RequestClass::Txn),
        ("write", RequestClass::Write),
        ("lease-grant", RequestClass::LeaseGrant),
        ("lease-keep-alive", RequestClass::LeaseKeepAlive),
        ("watch", RequestClass::Watch),
        ("all", RequestClass::All),
    ];

    /// Whether a request belongs to this class. `Watch` contains no request, because it measures
    /// events.
    pub fn contains(self, call: &Call) -> bool {
        let own = match call {
            Call::Put(_) => RequestClass::Put,
            Call::Range(range) if range.serializable => RequestClass::SerializableGet,
            Call::Range(_) => RequestClass::Get,
            Call::DeleteRange(_) => RequestClass::Delete,
            Call::Txn(_) => RequestClass::Txn,
            Call::LeaseGrant { .. } => RequestClass::LeaseGrant,
            Call::LeaseKeepAlive { .. } => RequestClass::LeaseKeepAlive,
            _ => return false,
        };
        match self {
            RequestClass::All => true,
            RequestClass::Write => call.is_write(),
            class => class == own,
        }
    }
}

impl Call {
    /// Whether it is a range, a put, a deletion or a transaction.
    pub fn is_about_keys(&self) -> bool {
        matches!(self, Call::Range(_) | Call::Put(_) | Call::DeleteRange(_) | Call::Txn(_))
    }

    /// Whether the call is a put, a delete, or a transaction with one of those in any branch.
    pub fn is_write(&self) -> bool {
        matches!(self, Call::Put(_) | Call::DeleteRange(_) | Call::Txn(_)) && !self.is_read()
    }

    /// Names an operator's request that reports list beside the faults: `a compaction`. `None` for
    /// all other calls, including some of etcd's `Maintenance` service, such as `Downgrade`.
    pub fn maintenance(&self) -> Option<&'static str> {
        Some(match self {
            Call::Compact { .. } => "a compaction",
            Call::Defragment => "a defragmentation",
            Call::MoveLeader { .. } => "a leadership transfer",
            Call::MemberAdd { .. } => "the addition of a member",
            Call::MemberRemove { .. } => "the removal of a member",
            Call::MemberPromote { .. } => "the promotion of a learner",
            Call::MemberUpdate { .. } => "a change of peer URLs",
            Call::AlarmRaise(_) | Call::AlarmDisarm(_) => "a change of alarms",
            _ => return None,
        })
    }

    /// Whether the call is a put, or a transaction with a put in any branch.
    pub fn may_put(&self) -> bool {
        match self {
            Call::Put(_) => true,
            Call::Txn(txn) => txn.may_put(),
            _ => false,
        }
    }

    /// Whether the call goes through the Raft log.
    pub fn is_proposal(&self) -> bool {
        match self {
            // etcd proposes these calls even if they only read.
            Call::Authenticate { .. } | Call::Auth(_) | Call::AlarmList => true,
            // These calls have effects, but a single member carries them out.
            Call::LeaseKeepAlive { .. } | Call::Defragment | Call::MoveLeader { .. } => false,
            Call::Txn(txn) => !txn.has_only_ranges(),
            call => !call.is_read(),
        }
    }

    /// Whether the call is a proposal that concerns keys or leases: a write, a compaction, a grant,
    /// a revocation, or a transaction with a nested one.
    pub fn is_mutation(&self) -> bool {
        match self {
            Call::Compact { .. } | Call::LeaseGrant { .. } | Call::LeaseRevoke { .. } => true,
            Call::Txn(_) => self.is_proposal(),
            call => call.is_write(),
        }
    }

    /// Whether the call reads keys from its member's local state, without a quorum.
    pub fn is_serializable_read(&self) -> bool {
        match self {
            Call::Range(range) => range.serializable,
            Call::Txn(txn) => txn.is_serializable(),
            _ => false,
        }
    }

    /// Whether the call reads keys after obtaining a read index (Ongaro's thesis, section 6.4).
    pub fn is_linearizable_read(&self) -> bool {
        matches!(self, Call::Range(_) | Call::Txn(_))
            && !self.is_proposal()
            && !self.is_serializable_read()
    }

    /// Whether the call takes part in the store's linear order, and so needs a quorum.
    pub fn is_linearizable(&self) -> bool {
        self.is_mutation() || self.is_linearizable_read()
    }
}

impl Txn {
    /// Whether the transaction has only ranges, so that etcd serves it without the Raft log. etcd
    /// does not look into nested transactions to decide that, so any nested one goes through the
    /// log.
    pub fn has_only_ranges(&self) -> bool {
        self.operations().all(|op| matches!(op, TxnOp::Range(_)))
    }

    /// Whether it has only serializable ranges.
    pub fn is_serializable(&self) -> bool {
        self.operations().all(|op| matches!(op, TxnOp::Range(range) if range.serializable))
    }

    fn may_put(&self) -> bool {
        self.operations().any(|op| match op {
            TxnOp::Put(_) => true,
            TxnOp::Txn(nested) => nested.may_put(),
            TxnOp::Range(_) | TxnOp::DeleteRange(_) => false,
        })
    }
}
