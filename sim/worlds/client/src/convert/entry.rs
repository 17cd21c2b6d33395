//! Decodes committed log entries into the run record's commands.

use bytes::Bytes;
use detcd::api::{AuthRequest, nesting};
use detcd::proto::raftpb::ConfChangeType as Kind;
use detcd::proto::{etcdserverpb as pb, raftpb, v2pb};
use detsim_record::{Call, Caller, Command, MemberEntry, MembershipChange, Release};
use prost::Message as _;
use serde::Deserialize;

use super::call::{alarm_call, auth_call, delete_call, put_call, range_call, txn_call};

/// A decoded entry.
#[derive(Clone, Debug, PartialEq)]
pub struct Decoded {
    /// The entry's command.
    pub command: Command,
    /// The ID of the request that proposed the entry, or 0 if the entry has none.
    pub id: u64,
    /// The user in the entry's header.
    pub caller: Option<Box<Caller>>,
}

impl Decoded {
    fn of(command: Command, id: u64) -> Decoded {
        Decoded { command, id, caller: None }
    }
}

/// Decodes a normal entry: empty, an `InternalRaftRequest`, or an old member's v2 request.
pub fn decode_normal(data: &Bytes) -> Decoded {
    if data.is_empty() {
        return Decoded::of(Command::TermStart, 0);
    }
    // An entry does not say which of the two encodings it has. Like etcd, try the newer one first.
    let Ok(mut request) = nesting::decode::<pb::InternalRaftRequest>(data.clone()) else {
        return decode_v2(data);
    };
    let header = request.header.take().unwrap_or_default();
    // etcd also prefers the request's own ID field, and falls back on that of the header.
    let id = if request.id != 0 { request.id } else { header.id };
    let caller = (!header.username.is_empty())
        .then(|| Box::new(Caller { user: header.username, auth_revision: header.auth_revision }));
    Decoded { command: command(request), id, caller }
}

fn decode_v2(data: &Bytes) -> Decoded {
    // The decoder skips unknown fields, so it accepts many entries that are no v2 requests.
    let request = v2pb::Request::decode(data.clone()).ok().filter(|it| !it.method().is_empty());
    let Some(request) = request else { return Decoded::of(Command::Undecoded, 0) };
    let other =
        || Command::Internal { what: format!("v2 {} {}", request.method(), request.path()) };
    Decoded::of(
        v2_attributes(&request).or_else(|| v2_version(&request)).unwrap_or_else(other),
        request.id(),
    )
}

/// The cluster version that an old leader sets through v2.
fn v2_version(request: &v2pb::Request) -> Option<Command> {
    if request.path() != "/0/version" {
        return None;
    }
    Release::minor_of(request.val()).map(Command::ClusterVersion)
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

/// The context of a configuration change: the affected member. Go writes an empty list as `null`.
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
    let member = change.node_id();
    if change.r#type() == Kind::ConfChangeRemoveNode {
        return Some(MembershipChange::Remove(member));
    }
    let context = serde_json::from_slice(change.context.as_deref().unwrap_or_default());
    // Without a context that describes the member, the change says only which ID it adds.
    let Some(context) = context.ok().filter(|context: &Context| context.id == member) else {
        let is_learner = change.r#type() == Kind::ConfChangeAddLearnerNode;
        let is_addition = is_learner || change.r#type() == Kind::ConfChangeAddNode;
        return is_addition.then_some(MembershipChange::AddById { member, is_learner });
    };
    let peer_urls = context.peer_urls.unwrap_or_default();
    Some(match change.r#type() {
        Kind::ConfChangeUpdateNode => MembershipChange::Update { member, peer_urls },
        // Only the two kinds of addition remain. etcd proposes a promotion as an addition, and
        // marks it in the context.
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
    let Ok(change) = raftpb::ConfChange::decode(data.clone()) else {
        return Decoded::of(Command::Undecoded, 0);
    };
    let verb = match change.r#type() {
        Kind::ConfChangeAddNode => "add",
        Kind::ConfChangeRemoveNode => "remove",
        Kind::ConfChangeUpdateNode => "update",
        Kind::ConfChangeAddLearnerNode => "add learner",
    };
    let what = format!("{verb} {:x}", change.node_id());
    let command = Command::ConfChange { what, change: membership_change(&change) };
    Decoded::of(command, change.id())
}

fn command(mut request: pb::InternalRaftRequest) -> Command {
    if let Some(call) = take_call(&mut request) {
        return Command::Client(call);
    }
    if let Some(set) = request.cluster_member_attr_set {
        let attributes = set.member_attributes.unwrap_or_default();
        return Command::Attributes {
            member: set.member_id,
            name: attributes.name,
            client_urls: attributes.client_urls,
        };
    }
    if let Some(minor) = request.cluster_version_set.and_then(|set| Release::minor_of(&set.ver)) {
        return Command::ClusterVersion(minor);
    }
    if let Some(downgrade) = request.downgrade_info_set {
        return Command::Downgrade(Release::minor_of(&downgrade.ver).filter(|_| downgrade.enabled));
    }
    if let Some(batch) = request.lease_checkpoint {
        let leases = batch.checkpoints.iter().map(|lease| (lease.id, lease.remaining_ttl));
        return Command::LeaseCheckpoints(leases.collect());
    }
    let what = match request.alarm {
        Some(pb::AlarmRequest { alarm, member_id, action }) => {
            format!("alarm {alarm} of {member_id:x}, action {action}")
        }
        None => "request of another service".to_owned(),
    };
    Command::Internal { what }
}

/// Takes the client call out of an entry, if the entry holds one.
fn take_call(request: &mut pb::InternalRaftRequest) -> Option<Call> {
    Some(if let Some(change) = take_auth_change(request).and_then(auth_call) {
        Call::Auth(Box::new(change))
    } else if let Some(put) = request.put.take() {
        Call::Put(put_call(put))
    } else if let Some(txn) = request.txn.take() {
        txn_call(txn).into()
    } else if let Some(delete) = request.delete_range.take() {
        Call::DeleteRange(delete_call(delete))
    } else if let Some(range) = request.range.take() {
        Call::Range(range_call(*range))
    } else if let Some(compact) = &request.compaction {
        Call::Compact { revision: compact.revision, physical: compact.physical }
    } else if let Some(grant) = &request.lease_grant {
        Call::LeaseGrant { id: grant.id, ttl_s: grant.ttl }
    } else if let Some(revoke) = &request.lease_revoke {
        Call::LeaseRevoke { id: revoke.id }
    } else {
        return alarm_call(request.alarm.as_ref()?);
    })
}

/// Takes the change of users, roles or authentication out of an entry, which has at most one.
fn take_auth_change(request: &mut pb::InternalRaftRequest) -> Option<AuthRequest> {
    fn take<T>(field: &mut Option<Box<T>>, kind: fn(T) -> AuthRequest) -> Option<AuthRequest> {
        field.take().map(|request| kind(*request))
    }
    take(&mut request.auth_enable, AuthRequest::Enable)
        .or(take(&mut request.auth_disable, AuthRequest::Disable))
        .or(take(&mut request.auth_user_add, AuthRequest::UserAdd))
        .or(take(&mut request.auth_user_delete, AuthRequest::UserDelete))
        .or(take(&mut request.auth_user_change_password, AuthRequest::UserChangePassword))
        .or(take(&mut request.auth_user_grant_role, AuthRequest::UserGrantRole))
        .or(take(&mut request.auth_user_revoke_role, AuthRequest::UserRevokeRole))
        .or(take(&mut request.auth_role_add, AuthRequest::RoleAdd))
        .or(take(&mut request.auth_role_delete, AuthRequest::RoleDelete))
        .or(take(&mut request.auth_role_grant_permission, AuthRequest::RoleGrantPermission))
        .or(take(&mut request.auth_role_revoke_permission, AuthRequest::RoleRevokePermission))
}
