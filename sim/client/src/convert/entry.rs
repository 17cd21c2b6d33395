//! Decodes committed log entries into the run record's commands.

use bytes::Bytes;
use detcd::proto::{etcdserverpb as pb, raftpb, v2pb};
use detsim_record::{Call, Command, MemberEntry, MembershipChange};
use prost::Message as _;
use serde::Deserialize;

use super::call::{alarm_call, delete_call, put_call, range_call, txn_call};

/// A decoded entry.
#[derive(Clone, Debug, PartialEq)]
pub struct Decoded {
    /// The entry's command.
    pub command: Command,
    /// The request ID in its header; 0 when it has none.
    pub id: u64,
}

/// Decodes a normal entry: empty, an `InternalRaftRequest`, or an old member's v2 request.
pub fn decode_normal(data: &Bytes) -> Decoded {
    if data.is_empty() {
        return Decoded { command: Command::TermStart, id: 0 };
    }
    let Ok(request) = pb::InternalRaftRequest::decode(data.clone()) else {
        return decode_v2(data);
    };
    let header_id = request.header.as_ref().map_or(0, |header| header.id);
    let id = if request.id != 0 { request.id } else { header_id };
    Decoded { command: command(request), id }
}

fn decode_v2(data: &Bytes) -> Decoded {
    match v2pb::Request::decode(data.clone()) {
        Ok(request) => {
            let command = v2_attributes(&request).unwrap_or_else(|| {
                let what = format!("v2 {} {}", request.method(), request.path());
                Command::Internal { what }
            });
            Decoded { command, id: request.id() }
        }
        Err(error) => {
            Decoded { command: Command::Internal { what: format!("unreadable: {error}") }, id: 0 }
        }
    }
}

/// The attributes that a member publishes through v2 in a cluster with old members.
fn v2_attributes(request: &v2pb::Request) -> Option<Command> {
    #[derive(Deserialize)]
    struct Attributes {
        #[serde(default)]
        name: String,
        #[serde(rename = "clientURLs", default)]
        client_urls: Option<Vec<String>>,
    }
    let member = request.path().strip_prefix("/0/members/")?.strip_suffix("/attributes")?;
    let member = u64::from_str_radix(member, 16).ok()?;
    let Attributes { name, client_urls } = serde_json::from_str(request.val()).ok()?;
    Some(Command::Attributes { member, name, client_urls: client_urls.unwrap_or_default() })
}

/// The context of a configuration change: the affected member.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Context {
    id: u64,
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    #[serde(rename = "isLearner")]
    is_learner: bool,
    name: String,
    #[serde(rename = "clientURLs")]
    client_urls: Option<Vec<String>>,
    #[serde(rename = "isPromote")]
    is_promote: bool,
}

/// The requested membership change; `None` for an update without a readable context.
fn membership_change(change: &raftpb::ConfChange) -> Option<MembershipChange> {
    use raftpb::ConfChangeType as Kind;
    let member = change.node_id();
    if change.r#type() == Kind::ConfChangeRemoveNode {
        return Some(MembershipChange::Remove(member));
    }
    let context = serde_json::from_slice(change.context.as_deref().unwrap_or_default());
    let Some(context) = context.ok().filter(|context: &Context| context.id == member) else {
        let is_learner = change.r#type() == Kind::ConfChangeAddLearnerNode;
        let is_addition = is_learner || change.r#type() == Kind::ConfChangeAddNode;
        return is_addition.then_some(MembershipChange::AddById { member, is_learner });
    };
    let peer_urls = context.peer_urls.unwrap_or_default();
    Some(match change.r#type() {
        Kind::ConfChangeUpdateNode => MembershipChange::Update { member, peer_urls },
        _ if context.is_promote => MembershipChange::Promote(member),
        _ => MembershipChange::Add(MemberEntry {
            id: member,
            name: context.name,
            peer_urls,
            client_urls: context.client_urls.unwrap_or_default(),
            is_learner: context.is_learner,
        }),
    })
}

/// Decodes a configuration change into a description and a membership change.
pub fn decode_conf_change(data: &Bytes) -> Decoded {
    use raftpb::ConfChangeType as Kind;
    let change = match raftpb::ConfChange::decode(data.clone()) {
        Ok(change) => change,
        Err(error) => {
            let what = format!("unreadable: {error}");
            return Decoded { command: Command::ConfChange { what, change: None }, id: 0 };
        }
    };
    let verb = match change.r#type() {
        Kind::ConfChangeAddNode => "add",
        Kind::ConfChangeRemoveNode => "remove",
        Kind::ConfChangeUpdateNode => "update",
        Kind::ConfChangeAddLearnerNode => "add learner",
    };
    let what = format!("{verb} {:x}", change.node_id());
    let command = Command::ConfChange { what, change: membership_change(&change) };
    Decoded { command, id: change.id() }
}

fn command(request: pb::InternalRaftRequest) -> Command {
    if let Some(put) = request.put {
        return Command::Client(Call::Put(put_call(put)));
    }
    if let Some(txn) = request.txn {
        return Command::Client(Call::Txn(Box::new(txn_call(txn))));
    }
    if let Some(delete) = request.delete_range {
        return Command::Client(Call::DeleteRange(delete_call(delete)));
    }
    if let Some(range) = request.range {
        return Command::Client(Call::Range(range_call(*range)));
    }
    if let Some(compact) = request.compaction {
        let pb::CompactionRequest { revision, physical } = compact;
        return Command::Client(Call::Compact { revision, physical });
    }
    if let Some(grant) = request.lease_grant {
        return Command::Client(Call::LeaseGrant { id: grant.id, ttl_s: grant.ttl });
    }
    if let Some(revoke) = request.lease_revoke {
        return Command::Client(Call::LeaseRevoke { id: revoke.id });
    }
    if let Some(call) = request.alarm.as_ref().and_then(alarm_call) {
        return Command::Client(call);
    }
    if let Some(set) = request.cluster_member_attr_set {
        let attributes = set.member_attributes.unwrap_or_default();
        let (name, client_urls) = (attributes.name, attributes.client_urls);
        return Command::Attributes { member: set.member_id, name, client_urls };
    }
    Command::Internal { what: internal(&request) }
}

fn internal(request: &pb::InternalRaftRequest) -> String {
    if let Some(version) = &request.cluster_version_set {
        return format!("cluster version {}", version.ver);
    }
    if let Some(downgrade) = &request.downgrade_info_set {
        return format!("downgrade to {}, enabled {}", downgrade.ver, downgrade.enabled);
    }
    if let Some(alarm) = &request.alarm {
        let (action, kind) = (alarm.action, alarm.alarm);
        return format!("alarm {kind} of {:x}, action {action}", alarm.member_id);
    }
    if let Some(checkpoint) = &request.lease_checkpoint {
        return format!("checkpoint of {} leases", checkpoint.checkpoints.len());
    }
    "request of another service".to_owned()
}
