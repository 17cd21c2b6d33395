//! Conversion of raft messages between raft-rs's types in memory and etcd's `raftpb` on the wire.
//!
//! Field numbers agree, except for fields that etcd lacks, which are never sent
//! (contract-cluster.md, section 5.9). Only prost parses bytes from the network.
// Generated types have private fields, so they are built by assigning to a default value.
#![allow(clippy::field_reassign_with_default)]

use std::hash::{Hash, Hasher};

use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb;

use crate::id::MemberId;
use crate::proto::raftpb::{self, ConfState};

/// An estimate of the encoded size of a message's scalar fields.
const MESSAGE_OVERHEAD_BYTES: usize = 48;
/// An estimate of the encoded size of an entry without its data.
pub(crate) const ENTRY_OVERHEAD_BYTES: usize = 16;

/// A raft message between two members, held in raft-rs's form. `encode` and `decode` use etcd's
/// `raftpb`. Boxed to be cheap to move.
#[derive(Clone, Debug, PartialEq)]
pub struct RaftMessage(pub(crate) Box<eraftpb::Message>);

/// A raft snapshot's position in the log. Every new log starts with index 0 and term 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SnapshotMark {
    /// Last index it covers.
    pub index: u64,
    /// Term of that index.
    pub term: u64,
    /// The configuration at that index; required when `index` is above 0.
    pub conf_state: Option<ConfState>,
}

/// A peer sent an invalid raft message.
#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    /// Not protobuf, or a value out of range.
    #[error("raft message cannot be decoded: {0}")]
    Malformed(#[from] prost::DecodeError),
    /// The message type is local-only. prost reads an unknown type as 0, which is local-only too.
    #[error("raft message of type {0} is local only")]
    Type(i32),
}

/// For the digest of a run. It covers every transmitted field, except those of a snapshot's joint
/// configuration, which etcd does not use.
impl Hash for RaftMessage {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let message = &self.0;
        (message.msg_type as i32, message.to, message.from, message.term).hash(state);
        (message.log_term, message.index, message.commit).hash(state);
        (message.reject, message.reject_hint, &message.context[..]).hash(state);
        message.entries.len().hash(state);
        for entry in message.entries.iter() {
            (entry.entry_type as i32, entry.term, entry.index, &entry.data[..]).hash(state);
        }
        if let Some(snapshot) = message.snapshot.as_ref() {
            let metadata = snapshot.get_metadata();
            (metadata.index, metadata.term, &snapshot.data[..]).hash(state);
            let conf_state = metadata.get_conf_state();
            (&conf_state.voters, &conf_state.learners).hash(state);
        }
    }
}

impl RaftMessage {
    /// The sender.
    pub fn from(&self) -> MemberId {
        MemberId(self.0.from)
    }

    /// The recipient.
    pub fn to(&self) -> MemberId {
        MemberId(self.0.to)
    }

    /// The message type, as etcd names it.
    #[inline]
    pub fn kind(&self) -> raftpb::MessageType {
        raftpb::MessageType::try_from(self.0.msg_type as i32)
            .expect("raft-rs numbers its messages as etcd does")
    }

    /// The sender's term; 0 for forwarded proposals and reads.
    pub fn term(&self) -> u64 {
        self.0.term
    }

    /// The log index that the message refers to.
    pub fn index(&self) -> u64 {
        self.0.index
    }

    /// The commit index it carries.
    pub fn commit(&self) -> u64 {
        self.0.commit
    }

    /// The index of the snapshot that it carries, 0 without one.
    #[inline]
    pub fn snapshot_index(&self) -> u64 {
        self.0.snapshot.as_ref().map_or(0, |snapshot| snapshot.get_metadata().index)
    }

    /// Whether the message is a rejection.
    pub fn is_reject(&self) -> bool {
        self.0.reject
    }

    /// The index of the last entry that it carries, if there is one.
    pub fn last_entry_index(&self) -> Option<u64> {
        self.0.entries.last().map(|entry| entry.index)
    }

    /// The context: a read request's id, or the mark of a forced campaign.
    pub fn context(&self) -> &[u8] {
        &self.0.context
    }

    /// The position of the message's snapshot, if it has one.
    pub fn snapshot(&self) -> Option<SnapshotMark> {
        (self.snapshot_index() > 0).then(|| RaftMessage::mark_of(self.0.get_snapshot()))
    }

    /// Attaches the v2 store with the members, which etcd before 3.7 needs in addition to the
    /// snapshot's database.
    pub(crate) fn set_v2_store(&mut self, json: Bytes) {
        self.0.mut_snapshot().data = json;
    }

    /// The JSON of the v2 store in the message's snapshot, if it has one.
    pub(crate) fn v2_store(&self) -> Option<&[u8]> {
        Some(&self.0.snapshot.as_ref()?.data[..]).filter(|data| !data.is_empty())
    }

    /// The position of a snapshot in raft-rs's form.
    pub(crate) fn mark_of(snapshot: &eraftpb::Snapshot) -> SnapshotMark {
        let metadata = snapshot.get_metadata();
        SnapshotMark {
            index: metadata.index,
            term: metadata.term,
            conf_state: Some(conf_state_to_raftpb(metadata.get_conf_state())),
        }
    }

    /// The approximate encoded size.
    #[inline]
    pub fn wire_bytes(&self) -> usize {
        let entries = self.0.entries.iter().map(|entry| ENTRY_OVERHEAD_BYTES + entry.data.len());
        MESSAGE_OVERHEAD_BYTES
            + entries.sum::<usize>()
            + self.0.context.len()
            + self.0.snapshot.as_ref().map_or(0, |snapshot| snapshot.data.len())
    }

    /// Converts to etcd's `raftpb.Message`, with every scalar present, as etcd does up to 3.6.
    pub fn to_raftpb(&self) -> raftpb::Message {
        let message = &self.0;
        raftpb::Message {
            r#type: Some(message.msg_type as i32),
            to: Some(message.to),
            from: Some(message.from),
            term: Some(message.term),
            log_term: Some(message.log_term),
            index: Some(message.index),
            entries: message.entries.iter().map(entry_to_raftpb).collect(),
            commit: Some(message.commit),
            snapshot: Some(snapshot_to_raftpb(message.get_snapshot())),
            reject: Some(message.reject),
            reject_hint: Some(message.reject_hint),
            context: (!message.context.is_empty()).then(|| message.context.clone()),
            vote: None,
            responses: Vec::new(),
        }
    }

    /// Converts from etcd's `raftpb.Message`.
    ///
    /// # Errors
    ///
    /// If the message is of a type that members do not send to each other.
    pub fn from_raftpb(message: raftpb::Message) -> Result<RaftMessage, MessageError> {
        let mut result = eraftpb::Message::default();
        result.msg_type = message_type(message.r#type())?;
        result.to = message.to();
        result.from = message.from();
        result.term = message.term();
        result.log_term = message.log_term();
        result.index = message.index();
        result.commit = message.commit();
        result.reject = message.reject();
        result.reject_hint = message.reject_hint();
        result.context = message.context.unwrap_or_default();
        // A message without a snapshot may carry an empty one, as `to_raftpb` writes it.
        if let Some(snapshot) = message.snapshot
            && snapshot.metadata.as_ref().is_some_and(|metadata| metadata.index() > 0)
        {
            result.set_snapshot(snapshot_from_raftpb(snapshot));
        }
        result.entries =
            message.entries.into_iter().map(entry_from_raftpb).collect::<Vec<_>>().into();
        Ok(RaftMessage(Box::new(result)))
    }

    /// Encodes the message in etcd's wire format.
    pub fn encode(&self) -> Vec<u8> {
        self.to_raftpb().encode_to_vec()
    }

    /// Decodes a message in etcd's wire format.
    ///
    /// # Errors
    ///
    /// If the bytes are not a `raftpb.Message`, or its type is not one that members send to each
    /// other.
    pub fn decode(bytes: Bytes) -> Result<RaftMessage, MessageError> {
        RaftMessage::from_raftpb(raftpb::Message::decode(bytes)?)
    }
}

/// Converts the types that members send to each other, and refuses the others.
fn message_type(kind: raftpb::MessageType) -> Result<eraftpb::MessageType, MessageError> {
    use eraftpb::MessageType as RaftRs;
    use raftpb::MessageType as Etcd;
    Ok(match kind {
        Etcd::MsgProp => RaftRs::MsgPropose,
        Etcd::MsgApp => RaftRs::MsgAppend,
        Etcd::MsgAppResp => RaftRs::MsgAppendResponse,
        Etcd::MsgVote => RaftRs::MsgRequestVote,
        Etcd::MsgVoteResp => RaftRs::MsgRequestVoteResponse,
        Etcd::MsgSnap => RaftRs::MsgSnapshot,
        Etcd::MsgHeartbeat => RaftRs::MsgHeartbeat,
        Etcd::MsgHeartbeatResp => RaftRs::MsgHeartbeatResponse,
        Etcd::MsgTransferLeader => RaftRs::MsgTransferLeader,
        Etcd::MsgTimeoutNow => RaftRs::MsgTimeoutNow,
        Etcd::MsgReadIndex => RaftRs::MsgReadIndex,
        Etcd::MsgReadIndexResp => RaftRs::MsgReadIndexResp,
        Etcd::MsgPreVote => RaftRs::MsgRequestPreVote,
        Etcd::MsgPreVoteResp => RaftRs::MsgRequestPreVoteResponse,
        other => return Err(MessageError::Type(other as i32)),
    })
}

fn entry_to_raftpb(entry: &eraftpb::Entry) -> raftpb::Entry {
    raftpb::Entry {
        r#type: Some(entry.entry_type as i32),
        term: Some(entry.term),
        index: Some(entry.index),
        data: (!entry.data.is_empty()).then(|| entry.data.clone()),
    }
}

/// raft-rs cannot represent an unknown entry type. prost reads one as `EntryNormal`.
fn entry_from_raftpb(entry: raftpb::Entry) -> eraftpb::Entry {
    let mut result = eraftpb::Entry::default();
    result.entry_type = match entry.r#type() {
        raftpb::EntryType::EntryNormal => eraftpb::EntryType::EntryNormal,
        raftpb::EntryType::EntryConfChange => eraftpb::EntryType::EntryConfChange,
        raftpb::EntryType::EntryConfChangeV2 => eraftpb::EntryType::EntryConfChangeV2,
    };
    result.term = entry.term();
    result.index = entry.index();
    result.data = entry.data.unwrap_or_default();
    result
}

fn snapshot_to_raftpb(snapshot: &eraftpb::Snapshot) -> raftpb::Snapshot {
    let metadata = snapshot.get_metadata();
    raftpb::Snapshot {
        data: (!snapshot.data.is_empty()).then(|| snapshot.data.clone()),
        metadata: Some(raftpb::SnapshotMetadata {
            conf_state: Some(conf_state_to_raftpb(metadata.get_conf_state())),
            index: Some(metadata.index),
            term: Some(metadata.term),
        }),
    }
}

fn snapshot_from_raftpb(snapshot: raftpb::Snapshot) -> eraftpb::Snapshot {
    let mut result = eraftpb::Snapshot::default();
    result.data = snapshot.data.unwrap_or_default();
    let metadata = snapshot.metadata.unwrap_or_default();
    let target = result.mut_metadata();
    target.index = metadata.index();
    target.term = metadata.term();
    target.set_conf_state(conf_state_from_raftpb(metadata.conf_state.unwrap_or_default()));
    result
}

fn conf_state_to_raftpb(state: &eraftpb::ConfState) -> raftpb::ConfState {
    raftpb::ConfState {
        voters: state.voters.clone(),
        learners: state.learners.clone(),
        voters_outgoing: state.voters_outgoing.clone(),
        learners_next: state.learners_next.clone(),
        auto_leave: Some(state.auto_leave),
    }
}

pub(crate) fn conf_state_from_raftpb(state: raftpb::ConfState) -> eraftpb::ConfState {
    let mut result = eraftpb::ConfState::default();
    result.auto_leave = state.auto_leave();
    result.voters = state.voters;
    result.learners = state.learners;
    result.voters_outgoing = state.voters_outgoing;
    result.learners_next = state.learners_next;
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_survives_the_wire() {
        let mut message = eraftpb::Message::default();
        message.msg_type = eraftpb::MessageType::MsgAppend;
        (message.to, message.from, message.term) = (1, 2, 3);
        (message.log_term, message.index, message.commit) = (2, 7, 6);
        let mut entry = eraftpb::Entry::default();
        (entry.term, entry.index) = (3, 8);
        entry.data = Bytes::from_static(b"payload");
        message.entries = vec![entry].into();
        let message = RaftMessage(Box::new(message));
        let back = RaftMessage::decode(message.encode().into()).expect("our own bytes decode");
        assert_eq!(back, message);
    }

    #[test]
    fn a_link_heartbeat_of_etcd_decodes() {
        let bytes = [0x08, 0x08];
        let message = RaftMessage::decode(Bytes::copy_from_slice(&bytes)).expect("valid");
        assert_eq!(message.kind(), raftpb::MessageType::MsgHeartbeat);
        assert_eq!(message.to(), MemberId(0));
    }

    #[test]
    fn local_types_are_refused() {
        for kind in [0, 1, 10, 11, 12, 19, 20, 21, 22, 23] {
            let bytes = [0x08, kind];
            let error = RaftMessage::decode(Bytes::copy_from_slice(&bytes)).expect_err("local");
            assert!(matches!(error, MessageError::Type(refused) if refused == i32::from(kind)));
        }
    }
}
