//! Converts the calls that the history records to etcd's protobuf requests.

use bytes::Bytes;
use detcd::api::{AuthRequest, Request};
use detcd::member::io::{StreamKind, StreamMessage};
use detcd::proto::authpb::Permission;
use detcd::proto::etcdserverpb::{self as pb, alarm_request::AlarmAction};
use detcd::proto::{v3electionpb, v3lockpb};
use detcd_wire::grpc;
use detsim_record::{
    Alarm, AlarmEntry, AuthCall, Call, Compare, ConcurrencyCall, Contender, DeleteRange, Put,
    Range, Target, Txn, TxnOp, Watch,
};

/// How a call reaches a member.
#[derive(Debug)]
pub enum Shape {
    /// A unary RPC.
    Unary(Box<Request>),
    /// A stream and its first message.
    Stream(StreamKind, Box<StreamMessage>),
    /// A GET of this path.
    Page(String),
}

/// Converts a call to the request that the client sends. The record's enums, such as sort orders
/// and rights, have the numbers of their protobuf counterparts, and are converted by casts.
///
/// # Panics
///
/// If the call is `Call::Foreign`, which only an imported history has.
pub fn shape(call: &Call) -> Shape {
    let request = match call {
        Call::Range(range) if range.streamed => {
            return Shape::stream(StreamKind::Range, StreamMessage::Range(range_request(range)));
        }
        Call::Range(range) => Request::Range(range_request(range)),
        Call::Put(put) => Request::Put(put_request(put)),
        Call::DeleteRange(delete) => Request::DeleteRange(delete_request(delete)),
        Call::Txn(txn) => Request::Txn(txn_request(txn)),
        &Call::Compact { revision, physical } => {
            Request::Compact(pb::CompactionRequest { revision, physical })
        }
        &Call::LeaseGrant { id, ttl_s } => {
            Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl: ttl_s })
        }
        &Call::LeaseRevoke { id } => Request::LeaseRevoke(pb::LeaseRevokeRequest { id }),
        &Call::LeaseTimeToLive { id, keys } => {
            Request::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id, keys })
        }
        Call::LeaseLeases => Request::LeaseLeases(pb::LeaseLeasesRequest {}),
        Call::MemberAdd { peer_urls, is_learner } => Request::MemberAdd(pb::MemberAddRequest {
            peer_ur_ls: peer_urls.clone(),
            is_learner: *is_learner,
        }),
        &Call::MemberRemove { id } => Request::MemberRemove(pb::MemberRemoveRequest { id }),
        Call::MemberUpdate { id, peer_urls } => {
            let peer_ur_ls = peer_urls.clone();
            Request::MemberUpdate(pb::MemberUpdateRequest { id: *id, peer_ur_ls })
        }
        &Call::MemberPromote { id } => Request::MemberPromote(pb::MemberPromoteRequest { id }),
        &Call::MemberList { linearizable } => {
            Request::MemberList(pb::MemberListRequest { linearizable })
        }
        &Call::MoveLeader { target } => {
            Request::MoveLeader(pb::MoveLeaderRequest { target_id: target })
        }
        Call::Status => Request::Status(pb::StatusRequest {}),
        Call::Hash => Request::Hash(pb::HashRequest {}),
        &Call::HashKv { revision } => Request::HashKv(pb::HashKvRequest { revision }),
        Call::AlarmList => Request::Alarm(pb::AlarmRequest::default()),
        Call::AlarmRaise(entry) => alarm_request(*entry, AlarmAction::Activate),
        Call::AlarmDisarm(entry) => alarm_request(*entry, AlarmAction::Deactivate),
        Call::Defragment => Request::Defragment(pb::DefragmentRequest {}),
        Call::Downgrade { action, version } => Request::Downgrade(pb::DowngradeRequest {
            action: *action as i32,
            version: version.clone(),
        }),
        Call::Authenticate { user, password } => Request::Authenticate(pb::AuthenticateRequest {
            name: user.clone(),
            password: password.clone(),
        }),
        Call::Auth(requested) => Request::Auth(Box::new(auth_request((**requested).clone()))),
        Call::Concurrency(requested) => return concurrency_request(requested),
        Call::Http { path } => return Shape::Page(path.clone()),
        Call::Foreign { what } => panic!("`{what}` is not an etcd request"),
        Call::Snapshot { .. } => {
            return Shape::stream(
                StreamKind::Snapshot,
                StreamMessage::Snapshot(pb::SnapshotRequest {}),
            );
        }
        &Call::LeaseKeepAlive { id } => {
            let message = StreamMessage::KeepAlive(pb::LeaseKeepAliveRequest { id });
            return Shape::stream(StreamKind::KeepAlive, message);
        }
        Call::Watch(watch) => {
            return Shape::stream(StreamKind::Watch, StreamMessage::Watch(watch_request(watch)));
        }
    };
    Shape::Unary(Box::new(request))
}

impl Shape {
    fn stream(kind: StreamKind, first: StreamMessage) -> Shape {
        Shape::Stream(kind, Box::new(first))
    }

    /// The path of the gRPC method, and the first message with gRPC's prefix. Returns `None` for a
    /// GET.
    pub(crate) fn encode(&self) -> Option<(&'static str, Bytes)> {
        match self {
            Shape::Page(_) => None,
            Shape::Unary(request) => {
                let question = grpc::encode_request(request);
                Some((question.path, question.message))
            }
            Shape::Stream(_, message) => {
                let (method, bytes) = grpc::encode_message(message);
                Some((method.path, bytes))
            }
        }
    }
}

fn concurrency_request(requested: &ConcurrencyCall) -> Shape {
    let name = requested.name().0.to_bytes();
    let value = requested.value().map(|value| value.0.to_bytes()).unwrap_or_default();
    let leader = |contender: &Contender, rev: i64| {
        Some(v3electionpb::LeaderKey {
            name: contender.name.0.to_bytes(),
            key: contender.key().0.to_bytes(),
            rev,
            lease: contender.lease,
        })
    };
    Shape::Unary(Box::new(match requested {
        ConcurrencyCall::Lock(contender) => {
            Request::Lock(v3lockpb::LockRequest { name, lease: contender.lease })
        }
        ConcurrencyCall::Unlock(owner) => {
            Request::Unlock(v3lockpb::UnlockRequest { key: owner.key().0.to_bytes() })
        }
        ConcurrencyCall::Campaign { contender, .. } => {
            Request::Campaign(v3electionpb::CampaignRequest { name, lease: contender.lease, value })
        }
        ConcurrencyCall::Proclaim { contender, create_revision, .. } => {
            let leader = leader(contender, *create_revision);
            Request::Proclaim(v3electionpb::ProclaimRequest { leader, value })
        }
        ConcurrencyCall::Resign { contender, create_revision } => {
            let leader = leader(contender, *create_revision);
            Request::Resign(v3electionpb::ResignRequest { leader })
        }
        ConcurrencyCall::Leader { .. } => Request::Leader(v3electionpb::LeaderRequest { name }),
        ConcurrencyCall::Observe { .. } => {
            let message = StreamMessage::Observe(v3electionpb::LeaderRequest { name });
            return Shape::stream(StreamKind::Observe, message);
        }
    }))
}

fn auth_request(call: AuthCall) -> AuthRequest {
    match call {
        AuthCall::Enable => AuthRequest::Enable(pb::AuthEnableRequest {}),
        AuthCall::Disable => AuthRequest::Disable(pb::AuthDisableRequest {}),
        AuthCall::Status => AuthRequest::Status(pb::AuthStatusRequest {}),
        AuthCall::UserAdd { user: name, password } => {
            AuthRequest::UserAdd(pb::AuthUserAddRequest { name, password, ..Default::default() })
        }
        AuthCall::UserDelete { user: name } => {
            AuthRequest::UserDelete(pb::AuthUserDeleteRequest { name })
        }
        AuthCall::UserPassword { user: name, password } => {
            AuthRequest::UserChangePassword(pb::AuthUserChangePasswordRequest {
                name,
                password,
                ..Default::default()
            })
        }
        AuthCall::UserGrant { user, role } => {
            AuthRequest::UserGrantRole(pb::AuthUserGrantRoleRequest { user, role })
        }
        AuthCall::UserRevoke { user: name, role } => {
            AuthRequest::UserRevokeRole(pb::AuthUserRevokeRoleRequest { name, role })
        }
        AuthCall::UserGet { user: name } => AuthRequest::UserGet(pb::AuthUserGetRequest { name }),
        AuthCall::UserList => AuthRequest::UserList(pb::AuthUserListRequest {}),
        AuthCall::RoleGet { role } => AuthRequest::RoleGet(pb::AuthRoleGetRequest { role }),
        AuthCall::RoleList => AuthRequest::RoleList(pb::AuthRoleListRequest {}),
        AuthCall::RoleAdd { role: name } => AuthRequest::RoleAdd(pb::AuthRoleAddRequest { name }),
        AuthCall::RoleDelete { role } => {
            AuthRequest::RoleDelete(pb::AuthRoleDeleteRequest { role })
        }
        AuthCall::RoleGrant { role: name, right, key, range_end } => {
            let perm = Some(Permission {
                perm_type: right as i32,
                key: key.0.to_bytes(),
                range_end: range_end.0.to_bytes(),
            });
            AuthRequest::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest { name, perm })
        }
        AuthCall::RoleRevoke { role, key, range_end } => {
            AuthRequest::RoleRevokePermission(pb::AuthRoleRevokePermissionRequest {
                role,
                key: key.0.to_bytes(),
                range_end: range_end.0.to_bytes(),
            })
        }
    }
}

fn alarm_request(entry: AlarmEntry, action: AlarmAction) -> Request {
    let alarm = match entry.alarm {
        Alarm::NoSpace => pb::AlarmType::Nospace,
        Alarm::Corrupt => pb::AlarmType::Corrupt,
    };
    Request::Alarm(pb::AlarmRequest {
        action: action as i32,
        member_id: entry.member,
        alarm: alarm as i32,
    })
}

fn range_request(range: &Range) -> pb::RangeRequest {
    pb::RangeRequest {
        key: range.key.0.to_bytes(),
        range_end: range.range_end.0.to_bytes(),
        limit: range.limit,
        revision: range.revision,
        sort_order: range.sort_order as i32,
        sort_target: range.sort_target as i32,
        serializable: range.serializable,
        keys_only: range.keys_only,
        count_only: range.count_only,
        min_mod_revision: range.min_mod_revision,
        max_mod_revision: range.max_mod_revision,
        min_create_revision: range.min_create_revision,
        max_create_revision: range.max_create_revision,
    }
}

fn put_request(put: &Put) -> pb::PutRequest {
    pb::PutRequest {
        key: put.key.0.to_bytes(),
        value: put.value.0.to_bytes(),
        lease: put.lease,
        prev_kv: put.prev_kv,
        ignore_value: put.ignore_value,
        ignore_lease: put.ignore_lease,
    }
}

fn delete_request(delete: &DeleteRange) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: delete.key.0.to_bytes(),
        range_end: delete.range_end.0.to_bytes(),
        prev_kv: delete.prev_kv,
    }
}

fn txn_request(txn: &Txn) -> pb::TxnRequest {
    pb::TxnRequest {
        compare: txn.compare.iter().map(compare).collect(),
        success: txn.success.iter().map(request_op).collect(),
        failure: txn.failure.iter().map(request_op).collect(),
    }
}

fn request_op(op: &TxnOp) -> pb::RequestOp {
    use pb::request_op::Request as Wire;
    pb::RequestOp {
        request: Some(match op {
            TxnOp::Range(range) => Wire::RequestRange(range_request(range)),
            TxnOp::Put(put) => Wire::RequestPut(put_request(put)),
            TxnOp::DeleteRange(delete) => Wire::RequestDeleteRange(delete_request(delete)),
            TxnOp::Txn(txn) => Wire::RequestTxn(Box::new(txn_request(txn))),
        }),
    }
}

fn compare(compare: &Compare) -> pb::Compare {
    use pb::compare::{CompareTarget, TargetUnion};

    let (target, union) = match &compare.target {
        Target::Version(version) => (CompareTarget::Version, TargetUnion::Version(*version)),
        Target::Create(revision) => (CompareTarget::Create, TargetUnion::CreateRevision(*revision)),
        Target::Mod(revision) => (CompareTarget::Mod, TargetUnion::ModRevision(*revision)),
        Target::Value(value) => (CompareTarget::Value, TargetUnion::Value(value.0.to_bytes())),
        Target::Lease(lease) => (CompareTarget::Lease, TargetUnion::Lease(*lease)),
    };
    pb::Compare {
        result: compare.operator as i32,
        target: target as i32,
        key: compare.key.0.to_bytes(),
        range_end: compare.range_end.0.to_bytes(),
        target_union: Some(union),
    }
}

fn watch_request(watch: &Watch) -> pb::WatchRequest {
    use pb::watch_create_request::FilterType;
    let mut filters = Vec::new();
    if watch.no_put {
        filters.push(FilterType::Noput as i32);
    }
    if watch.no_delete {
        filters.push(FilterType::Nodelete as i32);
    }
    let create = pb::WatchCreateRequest {
        key: watch.key.0.to_bytes(),
        range_end: watch.range_end.0.to_bytes(),
        start_revision: watch.start_revision,
        progress_notify: watch.progress_notify,
        filters,
        prev_kv: watch.prev_kv,
        watch_id: 0,
        fragment: watch.fragment,
    };
    pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) }
}
