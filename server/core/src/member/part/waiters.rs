//! Waiters: plain values that say who needs the result of a proposal, a read index or a job. The
//! server keeps each waiter until the result arrives, and then calls the part that it names.

use bytes::Bytes;

use crate::api::{ApiError, AuthRequest, Response};
use crate::id::{CallId, RequestId, StreamId};
use crate::member::io::Credentials;
use crate::proto::etcdserverpb as pb;
use crate::state::Command;
use crate::version::Version;

/// The result of applying an entry, for its waiter. It is `Ok(None)` if the entry has no response.
pub type Answer = Result<Option<Response>, ApiError>;

/// A waiter for the result of an entry.
#[derive(Debug)]
pub enum ProposalWaiter {
    Client(RequestId),
    /// A promotion that a follower asked this leader for.
    PeerPromote(CallId),
    /// The publication of this member's own attributes.
    Publish,
    /// This member's NOSPACE alarm, with the request that exceeded the quota.
    NoSpace(RequestId),
    /// An automatic compaction.
    Compactor,
    /// The start or cancellation of a downgrade.
    Downgrade(PendingDowngrade),
    Login(Box<Login>),
    /// A step of a lock or an election.
    ContenderStep(RequestId, ContenderStep),
    /// Nothing needs the result, but the proposal is held back until there is a leader.
    Unawaited,
}

impl ProposalWaiter {
    /// The client whose cancellation drops this waiter.
    pub fn client(&self) -> Option<RequestId> {
        match self {
            // Steps that lead to a new key are kept, because that key must be deleted again.
            ProposalWaiter::ContenderStep(_, ContenderStep::Grant | ContenderStep::Enter) => None,
            ProposalWaiter::Client(client)
            | ProposalWaiter::NoSpace(client)
            | ProposalWaiter::ContenderStep(client, _) => Some(*client),
            ProposalWaiter::Downgrade(pending) => pending.client(),
            ProposalWaiter::Login(login) => Some(login.client),
            ProposalWaiter::PeerPromote(_)
            | ProposalWaiter::Publish
            | ProposalWaiter::Compactor
            | ProposalWaiter::Unawaited => None,
        }
    }
}

/// A waiter for a linearizable read.
#[derive(Debug)]
pub enum ReadWaiter {
    Range(RequestId, Credentials, pb::RangeRequest),
    Txn(RequestId, Credentials, pb::TxnRequest),
    MemberList(RequestId),
    Login(Box<Login>),
    /// A lock or election contender that has reached the front of the queue.
    Contender(RequestId),
    /// `Election.Leader`, with the election's name.
    ElectionLeader(RequestId, Credentials, Bytes),
    Observer(StreamId),
    RangeStream(StreamId),
    /// `GET /downgrade/enabled` of a peer.
    DowngradeEnabled(CallId),
    /// A downgrade request.
    Downgrade(PendingDowngrade),
    /// The task with this ID in `LeaseTasks`, of a leader that must confirm its leadership.
    LeaseTask(u64),
    /// The search for expired leases, by a leader that must confirm its leadership.
    LeaseScan,
    /// The periodic comparison of hashes, once it has asked all peers.
    CorruptionCheck,
}

impl ReadWaiter {
    /// The client whose cancellation drops this waiter.
    pub fn client(&self) -> Option<RequestId> {
        match self {
            ReadWaiter::Range(client, ..)
            | ReadWaiter::Txn(client, ..)
            | ReadWaiter::MemberList(client)
            | ReadWaiter::Contender(client)
            | ReadWaiter::ElectionLeader(client, ..) => Some(*client),
            ReadWaiter::Login(login) => Some(login.client),
            ReadWaiter::Downgrade(pending) => pending.client(),
            ReadWaiter::Observer(_)
            | ReadWaiter::RangeStream(_)
            | ReadWaiter::DowngradeEnabled(_)
            | ReadWaiter::LeaseTask(_)
            | ReadWaiter::LeaseScan
            | ReadWaiter::CorruptionCheck => None,
        }
    }
}

/// A waiter for work on a view.
#[derive(Debug)]
pub enum WorkWaiter {
    Client(RequestId),
    PeerHashKv(CallId),
    CorruptionCheck,
    /// The leader verifies its own file, while it compares the hashes of compactions.
    CompactCheck,
    /// A login whose password is being verified.
    Login(Box<Login>),
    /// An auth request whose password is being hashed.
    Password(RequestId, Credentials, Box<AuthRequest>),
    /// The next chunk of a stream.
    RangeStream(StreamId),
    /// The next entry to apply.
    LargeEntry,
    /// Values or events for watchers that are behind.
    Watchers,
    /// A key of a lock or an election.
    Search(Search),
}

impl WorkWaiter {
    /// The number in the `RequestId` or `StreamId` of the client that waits, if there is one.
    pub fn call(&self) -> Option<u64> {
        match self {
            WorkWaiter::RangeStream(stream) => Some(stream.0),
            other => other.client().map(|request| request.0),
        }
    }

    /// The client whose cancellation drops this waiter.
    pub fn client(&self) -> Option<RequestId> {
        match self {
            WorkWaiter::Client(client) | WorkWaiter::Password(client, ..) => Some(*client),
            WorkWaiter::Login(login) => Some(login.client),
            WorkWaiter::Search(search) => search.client(),
            WorkWaiter::Watchers
            | WorkWaiter::PeerHashKv(_)
            | WorkWaiter::CorruptionCheck
            | WorkWaiter::CompactCheck
            | WorkWaiter::LargeEntry
            | WorkWaiter::RangeStream(_) => None,
        }
    }
}

/// A client that is logging in.
#[derive(Debug)]
pub struct Login {
    pub client: RequestId,
    pub request: pb::AuthenticateRequest,
    /// The auth revision at which the password is verified; 0 until the verification begins.
    pub revision: u64,
}

impl Login {
    pub fn new(client: RequestId, request: pb::AuthenticateRequest) -> Box<Login> {
        Box::new(Login { client, request, revision: 0 })
    }
}

/// A downgrade request, executed after a linearizable read.
#[derive(Clone, Debug)]
pub enum PendingDowngrade {
    /// Check whether the cluster can be downgraded to this version.
    Validate(RequestId, Version),
    /// Start a downgrade to this version.
    Enable(RequestId, Version),
    /// Cancel the downgrade; `None` if the member itself requests it.
    Cancel(Option<RequestId>),
}

impl PendingDowngrade {
    pub fn client(&self) -> Option<RequestId> {
        match self {
            PendingDowngrade::Validate(id, _) | PendingDowngrade::Enable(id, _) => Some(*id),
            PendingDowngrade::Cancel(id) => *id,
        }
    }
}

/// Who asked for a promotion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promoter {
    Client(RequestId),
    /// A peer that believes this member is the leader.
    Peer(CallId),
}

impl From<Promoter> for ProposalWaiter {
    fn from(promoter: Promoter) -> ProposalWaiter {
        match promoter {
            Promoter::Client(id) => ProposalWaiter::Client(id),
            Promoter::Peer(id) => ProposalWaiter::PeerPromote(id),
        }
    }
}

/// The step of a lock or an election for which an entry was proposed.
#[derive(Debug)]
pub enum ContenderStep {
    /// Grants a lease to a contender that named none.
    Grant,
    /// Creates the contender's key.
    Enter,
    /// Updates a contender's key that already existed with another value.
    Update,
    Unlock,
    /// Grants a lease to a leader that named none; holds the proclamation that follows.
    GrantToProclaim(Box<(Command, Credentials)>),
    Proclaim,
    Resign,
    /// Raises the alarm for a request that exceeds the quota, which is then refused.
    NoSpace,
}

/// A search for a key of a lock or an election, with the request or stream that needs it.
#[derive(Clone, Copy, Debug)]
pub enum Search {
    /// The oldest key, for a `Leader` request.
    Leader(RequestId),
    /// The oldest key, for an `Observe` stream.
    Observer(StreamId),
    /// The newest key created before this revision, for a contender. It comes without its value.
    Predecessor(RequestId, i64),
}

impl Search {
    /// The client whose cancellation drops the search.
    pub fn client(self) -> Option<RequestId> {
        match self {
            Search::Leader(client) | Search::Predecessor(client, _) => Some(client),
            Search::Observer(_) => None,
        }
    }
}
