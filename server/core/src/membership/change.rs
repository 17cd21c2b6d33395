//! Membership changes and their encoding in raft entries.

use bytes::Bytes;
use thiserror::Error;

use super::json;
use crate::id::MemberId;
use crate::membership::MemberInfo;
use crate::proto::raftpb::{ConfChange, ConfChangeType};

/// A change of the member set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// A new member: a voter, or a learner.
    Add(MemberInfo),
    /// A learner becomes a voter.
    Promote(MemberId),
    /// A member is removed permanently.
    Remove(MemberId),
    /// A member's peer URLs change.
    Update {
        /// The member.
        id: MemberId,
        /// The member's new peer URLs.
        peer_urls: Vec<String>,
        /// Whether the proposer knew the member as a learner. Applying the change ignores it, but
        /// older releases of etcd 3.5 list the member as a voter afterwards unless it is set.
        is_learner: bool,
    },
}

/// A committed configuration change that no etcd writes: the log is damaged or foreign.
#[derive(Debug, Error)]
pub enum ChangeError {
    /// The context is not valid member JSON.
    #[error("failed to unmarshal confChangeContext")]
    Context(#[source] serde_json::Error),
    /// Entry and context name different members.
    #[error("got different member ID")]
    DifferentMember {
        /// The ID in the entry.
        entry: MemberId,
        /// The ID in the context.
        context: MemberId,
    },
    /// The change type is unknown.
    #[error("unknown ConfChange type")]
    UnknownType(i32),
}

impl MemberChange {
    /// The affected member.
    pub fn id(&self) -> MemberId {
        match self {
            MemberChange::Add(member) => member.id,
            MemberChange::Promote(id) | MemberChange::Remove(id) => *id,
            MemberChange::Update { id, .. } => *id,
        }
    }

    /// Encodes the change for the log, with the ID of the request that waits for it.
    pub fn encode(&self, request_id: Option<u64>) -> ConfChange {
        let (kind, context) = match self {
            MemberChange::Add(member) if member.is_learner => {
                (ConfChangeType::ConfChangeAddLearnerNode, Some(json::encode_member(member)))
            }
            MemberChange::Add(member) => {
                (ConfChangeType::ConfChangeAddNode, Some(json::encode_member(member)))
            }
            MemberChange::Promote(id) => {
                (ConfChangeType::ConfChangeAddNode, Some(json::encode_promotion(*id)))
            }
            MemberChange::Remove(_) => (ConfChangeType::ConfChangeRemoveNode, None),
            &MemberChange::Update { id, ref peer_urls, is_learner } => {
                let peer_urls = peer_urls.clone();
                let member = MemberInfo { id, peer_urls, is_learner, ..MemberInfo::default() };
                (ConfChangeType::ConfChangeUpdateNode, Some(json::encode_member(&member)))
            }
        };
        ConfChange {
            id: request_id,
            r#type: Some(kind as i32),
            node_id: Some(self.id().0),
            context: context.map(Bytes::from),
        }
    }

    /// Reads a committed configuration change.
    ///
    /// # Errors
    ///
    /// If its type is unknown, or its context is not a member's JSON or names another member.
    pub fn decode(change: &ConfChange) -> Result<MemberChange, ChangeError> {
        let entry = MemberId(change.node_id());
        // The accessor `r#type()` would turn an unknown type into the first one.
        let kind = change.r#type.unwrap_or_default();
        let kind = ConfChangeType::try_from(kind).map_err(|_| ChangeError::UnknownType(kind))?;
        if kind == ConfChangeType::ConfChangeRemoveNode {
            return Ok(MemberChange::Remove(entry));
        }
        let read: json::DecodedMember =
            serde_json::from_slice(change.context()).map_err(ChangeError::Context)?;
        let is_promote = read.is_promote;
        let member = MemberInfo::from(read);
        if member.id != entry {
            return Err(ChangeError::DifferentMember { entry, context: member.id });
        }
        Ok(match kind {
            ConfChangeType::ConfChangeUpdateNode => MemberChange::Update {
                id: entry,
                peer_urls: member.peer_urls,
                is_learner: member.is_learner,
            },
            // The two types that add a node remain. As in etcd, the context and not the type says
            // whether a learner is promoted, or whether the new member is a learner.
            _ if is_promote => MemberChange::Promote(entry),
            _ => MemberChange::Add(member),
        })
    }
}
