//! Groups the rules that are checked on the same obligations, and so are counted together.

use detsim_record::Rule;

pub(super) type Rules = &'static [Rule];

/// An operation has a place in a linear order, and the model's reply there.
pub(super) const ORDER: Rules =
    &[Rule::StaleRead, Rule::LostWrite, Rule::WrongReply, Rule::WrongRevision, Rule::WrongPrevKv];
/// The same in the order of the log.
pub(super) const LOG_ORDER: Rules = &[
    Rule::StaleReadInLog,
    Rule::LostWriteInLog,
    Rule::WrongReply,
    Rule::WrongRevision,
    Rule::WrongPrevKv,
];
/// The log explains an operation.
pub(super) const WITNESS: Rules = &[
    Rule::DoubleWrite,
    Rule::FutureWrite,
    Rule::UnowedWrite,
    Rule::AlteredWrite,
    Rule::FailedWriteApplied,
    Rule::RealTimeOrder,
    Rule::FutureRead,
];
pub(super) const WATCHES: Rules = &[
    Rule::CreatedFirst,
    Rule::AfterCancel,
    Rule::NotRefused,
    Rule::CancelReason,
    Rule::WatchHeader,
];
pub(super) const EVENTS: Rules =
    &[Rule::Filter, Rule::Ordered, Rule::Unique, Rule::Atomic, Rule::IsCreate, Rule::PrevKv];
/// Events, where the order of effects is known.
pub(super) const EVENT_CONTENTS: Rules = &[Rule::Resumable, Rule::Reliable, Rule::WrongEvent];
pub(super) const LOCAL_READS: Rules =
    &[Rule::UncommittedRead, Rule::WrongLocalRead, Rule::WrongRefusal];
pub(super) const TTLS: Rules =
    &[Rule::WrongTtl, Rule::TtlTooLong, Rule::TtlTooShort, Rule::ForeignKey];
pub(super) const LEASE_KEYS: Rules = &[Rule::PartialRevoke, Rule::KeysOutliveLease];
/// Adya's anomalies, and what contradicts the order of versions.
pub(super) const DEPENDENCIES: Rules = &[
    Rule::G0,
    Rule::G0Process,
    Rule::G0Realtime,
    Rule::G1a,
    Rule::G1b,
    Rule::G1c,
    Rule::G1cProcess,
    Rule::G1cRealtime,
    Rule::GSingle,
    Rule::GSingleProcess,
    Rule::GSingleRealtime,
    Rule::G2Item,
    Rule::G2ItemProcess,
    Rule::G2ItemRealtime,
    Rule::LostUpdate,
    Rule::Internal,
    Rule::GarbageRead,
    Rule::WrongValue,
    Rule::DuplicateWrite,
    Rule::TwoWriters,
    Rule::IncompatibleOrder,
];
pub(super) const SET_READS: Rules =
    &[Rule::LostElement, Rule::StaleElement, Rule::DuplicatedElement];
pub(super) const HEADERS: Rules =
    &[Rule::HeaderIdentity, Rule::SharedIdentity, Rule::RevisionWentBack, Rule::TermWentBack];
pub(super) const REVISIONS: Rules =
    &[Rule::RevisionBehind, Rule::SharedRevision, Rule::StepRevision];
pub(super) const STATUS_CODES: Rules = &[Rule::StatusCode];
pub(super) const KEY_VALUES: Rules = &[
    Rule::ImpossibleRange,
    Rule::ImpossibleEvent,
    Rule::ImpossiblePair,
    Rule::PairChanged,
    Rule::VersionOrder,
];
pub(super) const TOKENS: Rules = &[Rule::CameBack, Rule::SharedToken, Rule::TokenWentBack];
pub(super) const LISTS: Rules =
    &[Rule::PageFromFuture, Rule::PagesOutOfOrder, Rule::CacheWentBack, Rule::CachesDiffer];
pub(super) const CACHE_EVENTS: Rules = &[Rule::MissedEvent, Rule::WrongPrevious];
pub(super) const CARRIED_CACHES: Rules = &[Rule::AheadOfCluster, Rule::InformerNotRefused];
pub(super) const RAFT_STATES: Rules =
    &[Rule::ElectionSafety, Rule::TermMonotone, Rule::CommitMonotone, Rule::CommitBeyondLog];
pub(super) const VOTES: Rules = &[Rule::VoteOnce, Rule::VoteDurable];
pub(super) const COMMITS: Rules = &[Rule::CommitQuorum, Rule::CommitOldTerm];
pub(super) const ELECTED: Rules =
    &[Rule::ElectionQuorum, Rule::LeaderNotVoter, Rule::LeaderCompleteness];
pub(super) const CONFIGURATIONS: Rules = &[Rule::QuorumOverlap, Rule::ConfigurationAgreement];
pub(super) const APPENDED_CHANGES: Rules = &[Rule::OneChange];
pub(super) const REPLACEMENTS: Rules = &[Rule::CommittedReplaced, Rule::LeaderAppendOnly];
pub(super) const RESUMED_LOGS: Rules = &[Rule::LogLost, Rule::VoteLost];
pub(super) const DATABASES: Rules = &[
    Rule::DatabaseDamaged,
    Rule::DatabaseBehindSnapshot,
    Rule::DatabaseAheadOfLog,
    Rule::DatabaseLost,
];
pub(super) const MEMBER_LISTS: Rules =
    &[Rule::WrongList, Rule::WrongLocalList, Rule::WrongMembershipReply];
pub(super) const MEMBER_CONFIGURATIONS: Rules = &[Rule::WrongConfiguration, Rule::VoidChange];
pub(super) const RESOURCES: Rules = &[
    Rule::StreamsKept,
    Rule::WatchersKept,
    Rule::SentWithoutRoom,
    Rule::BacklogExceeded,
    Rule::ProposalKept,
    Rule::InflightExceeded,
    Rule::RequestsKept,
    Rule::LeaseTimesKept,
];
pub(super) const FILES: Rules = &[Rule::PurgeMissed, Rule::FilesKept];
