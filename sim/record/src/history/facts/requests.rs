//! Classifies requests: which are writes, which need a quorum, and which go through the raft log.

use crate::{Call, Txn, TxnOp};

/// The requests that a measure is about.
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
    /// Watch events, each from the invocation of its put to its arrival.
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

    /// Whether a request is of this class. None is of the class of watch events.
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
    /// Whether it is a put, a delete, or a transaction that has one on some path.
    pub fn is_write(&self) -> bool {
        matches!(self, Call::Put(_) | Call::DeleteRange(_) | Call::Txn(_)) && !self.is_read()
    }

    /// What it is called if it is an operator's request that changes a member: `a compaction`.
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

    /// Whether it is a put, or a transaction that has one on some path.
    pub fn may_put(&self) -> bool {
        match self {
            Call::Put(_) => true,
            Call::Txn(txn) => txn.may_put(),
            _ => false,
        }
    }

    /// Whether it goes through the raft log.
    pub fn is_proposal(&self) -> bool {
        match self {
            Call::Authenticate { .. } | Call::Auth(_) | Call::AlarmList => true,
            Call::LeaseKeepAlive { .. } | Call::Defragment | Call::MoveLeader { .. } => false,
            Call::Txn(txn) => !txn.has_only_ranges(),
            call => !call.is_read(),
        }
    }

    /// Whether it is a proposal to the store of keys and leases: a write, a compaction, a grant, a
    /// revocation, or a transaction with a nested one.
    pub fn is_mutation(&self) -> bool {
        match self {
            Call::Compact { .. } | Call::LeaseGrant { .. } | Call::LeaseRevoke { .. } => true,
            Call::Txn(_) => self.is_proposal(),
            call => call.is_write(),
        }
    }

    /// Whether it reads keys from whatever state its member has.
    pub fn is_serializable_read(&self) -> bool {
        match self {
            Call::Range(range) => range.serializable,
            Call::Txn(txn) => txn.is_serializable(),
            _ => false,
        }
    }

    /// Whether it reads keys after a read index (Ongaro's thesis, section 6.4).
    pub fn is_linearizable_read(&self) -> bool {
        matches!(self, Call::Range(_) | Call::Txn(_))
            && !self.is_proposal()
            && !self.is_serializable_read()
    }

    /// Whether it has a place in the linear order of the store, and so needs a quorum.
    pub fn is_linearizable(&self) -> bool {
        self.is_mutation() || self.is_linearizable_read()
    }
}

impl Txn {
    /// Whether etcd serves it without the log. It does not look into nested transactions for that.
    pub fn has_only_ranges(&self) -> bool {
        self.success.iter().chain(&self.failure).all(|op| matches!(op, TxnOp::Range(_)))
    }

    /// Whether it has only serializable ranges.
    pub fn is_serializable(&self) -> bool {
        let mut ops = self.success.iter().chain(&self.failure);
        ops.all(|op| matches!(op, TxnOp::Range(range) if range.serializable))
    }

    fn may_put(&self) -> bool {
        self.success.iter().chain(&self.failure).any(|op| match op {
            TxnOp::Put(_) => true,
            TxnOp::Txn(nested) => nested.may_put(),
            TxnOp::Range(_) | TxnOp::DeleteRange(_) => false,
        })
    }
}
