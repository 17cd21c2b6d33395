//! Conversions between raft-rs's types and those of the log and of etcd.

use raft::StateRole;
use raft::eraftpb::{self, Entry, EntryType};

use super::read_index;
use crate::id::MemberId;
use crate::member::io::Role;
use crate::message::{RaftMessage, SnapshotMark, conf_state_from_raftpb};
use crate::storage::log::{EntryKind, HardState, LogEntry};

pub(super) fn role(state: StateRole) -> Role {
    match state {
        StateRole::Follower => Role::Follower,
        StateRole::PreCandidate => Role::PreCandidate,
        StateRole::Candidate => Role::Candidate,
        StateRole::Leader => Role::Leader,
    }
}

/// Drains raft-rs's outgoing messages, and returns each with its receiver, ready to send.
pub(super) fn addressed(
    messages: &mut Vec<eraftpb::Message>,
) -> impl Iterator<Item = (MemberId, RaftMessage)> {
    messages.drain(..).map(Box::new).map(|mut message| {
        read_index::strip_number(&mut message);
        // etcd's wire format lacks this field, so simulations with typed messages must not use it.
        message.commit_term = 0;
        (MemberId(message.to), RaftMessage(message))
    })
}

pub(super) fn to_hard_state(state: &eraftpb::HardState) -> HardState {
    HardState { term: state.term, vote: state.vote, commit: state.commit }
}

/// Converts an entry for the log, which has one kind for all configuration changes. etcd proposes
/// no `EntryConfChangeV2`. If a peer sent one, it would be read back as an `EntryConfChange`.
pub(in crate::member) fn into_log_entry(entry: Entry) -> LogEntry {
    LogEntry {
        kind: match entry.entry_type {
            EntryType::EntryNormal => EntryKind::Normal,
            _ => EntryKind::ConfChange,
        },
        term: entry.term,
        index: entry.index,
        data: entry.data,
    }
}

pub(super) fn to_raft_hard_state(state: HardState) -> eraftpb::HardState {
    let HardState { term, vote, commit } = state;
    eraftpb::HardState { term, vote, commit, ..Default::default() }
}

pub(super) fn to_raft_snapshot(mark: &SnapshotMark) -> eraftpb::Snapshot {
    let mut result = eraftpb::Snapshot::default();
    let metadata = result.mut_metadata();
    metadata.index = mark.index;
    metadata.term = mark.term;
    if let Some(state) = mark.conf_state.clone() {
        metadata.set_conf_state(conf_state_from_raftpb(state));
    }
    result
}
