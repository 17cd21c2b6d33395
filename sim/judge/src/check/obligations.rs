//! Groups the rules that are checked on the same obligations, and so are counted together.

use detsim_record::Rule;

pub(super) type Rules = &'static [Rule];

/// An operation has a place in a linear order, and the model's reply there.
pub(super) const ORDER: Rules = &[
    Rule::StaleRead,
    Rule::LostWrite,
    Rule::WrongReply,
    Rule::WrongRevision,
    Rule::AbortedRead,
    Rule::UnwrittenValue,
    Rule::LostUpdate,
];
/// The log explains an operation.
pub(super) const WITNESS: Rules = &[
    Rule::DoubleWrite,
    Rule::UnowedWrite,
    Rule::AlteredWrite,
    Rule::FailedWriteApplied,
    Rule::RealTimeOrder,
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
pub(super) const TTLS: Rules = &[Rule::WrongTtl, Rule::TtlTooShort, Rule::ForeignKey];
pub(super) const HEADERS: Rules =
    &[Rule::HeaderIdentity, Rule::SharedIdentity, Rule::RevisionWentBack, Rule::TermWentBack];
pub(super) const STATUS_CODES: Rules = &[Rule::StatusCode];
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
pub(super) const MEMBER_CONFIGURATIONS: Rules = &[Rule::WrongConfiguration, Rule::VoidChange];
pub(super) const RESOURCES: Rules = &[Rule::StateKept, Rule::FlowControl];
