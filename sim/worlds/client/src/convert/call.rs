//! Converts etcd's protobuf requests to the calls that the history records.

use detcd::api::{AuthRequest, Request};
use detcd::proto::{etcdserverpb as pb, v3electionpb};
use detsim_record::{
    AlarmEntry, AuthCall, Blob, Call, Compare, ConcurrencyCall, Contender, DeleteRange,
    DowngradeAction, Operator, Permission, Put, Range, SortOrder, SortTarget, Target, Txn, TxnOp,
    Watch,
};

use super::reply::{alarm, permission};

/// The error for a request that may change the cluster's state, but that no [`Call`] can represent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it {0}")]
pub struct Inexpressible(&'static str);

/// Converts a unary request to a call. Returns `None` for a malformed request that has no effect.
/// An undefined enum value becomes the enum's first value, and a transaction loses its empty
/// operations.
///
/// # Errors
///
/// If the request is a write that a history cannot represent.
pub fn call(request: Request) -> Result<Option<Call>, Inexpressible> {
    let concurrency = |call| Call::Concurrency(Box::new(call));
    Ok(Some(match request {
        Request::Range(range) => Call::Range(range_call(range)),
        Request::Put(put) => Call::Put(put_call(put)),
        Request::DeleteRange(delete) => Call::DeleteRange(delete_call(delete)),
        Request::Txn(txn) => txn_call(txn).into(),
        Request::Compact(request) => {
            Call::Compact { revision: request.revision, physical: request.physical }
        }
        Request::LeaseGrant(request) => Call::LeaseGrant { id: request.id, ttl_s: request.ttl },
        Request::LeaseRevoke(request) => Call::LeaseRevoke { id: request.id },
        Request::LeaseTimeToLive(request) => {
            Call::LeaseTimeToLive { id: request.id, keys: request.keys }
        }
        Request::LeaseLeases(_) => Call::LeaseLeases,
        Request::MemberAdd(request) => {
            Call::MemberAdd { peer_urls: request.peer_ur_ls, is_learner: request.is_learner }
        }
        Request::MemberRemove(request) => Call::MemberRemove { id: request.id },
        Request::MemberUpdate(request) => {
            Call::MemberUpdate { id: request.id, peer_urls: request.peer_ur_ls }
        }
        Request::MemberPromote(request) => Call::MemberPromote { id: request.id },
        Request::MemberList(request) => Call::MemberList { linearizable: request.linearizable },
        Request::MoveLeader(request) => Call::MoveLeader { target: request.target_id },
        Request::Status(_) => Call::Status,
        Request::HashKv(request) => Call::HashKv { revision: request.revision },
        Request::Hash(_) => Call::Hash,
        Request::Alarm(request) => return Ok(alarm_call(&request)),
        Request::Defragment(_) => Call::Defragment,
        Request::Downgrade(request) => {
            use DowngradeAction::{Cancel, Enable, Validate};
            // An unknown action changes nothing, just like a validation.
            let action = [Enable, Cancel].into_iter().find(|known| *known as i32 == request.action);
            Call::Downgrade { action: action.unwrap_or(Validate), version: request.version }
        }
        Request::Authenticate(request) => {
            Call::Authenticate { user: request.name, password: request.password }
        }
        Request::Auth(request) => {
            return Ok(auth_call(*request).map(|call| Call::Auth(Box::new(call))));
        }
        Request::Lock(request) => {
            concurrency(ConcurrencyCall::Lock(contender(request.name, request.lease)?))
        }
        Request::Unlock(request) => concurrency(ConcurrencyCall::Unlock(owner_of(request.key)?)),
        Request::Campaign(request) => {
            let contender = contender(request.name, request.lease)?;
            concurrency(ConcurrencyCall::Campaign { contender, value: request.value.into() })
        }
        Request::Proclaim(request) => {
            let (contender, create_revision) = leader(request.leader)?;
            let value = request.value.into();
            concurrency(ConcurrencyCall::Proclaim { contender, create_revision, value })
        }
        Request::Resign(request) => {
            let (contender, create_revision) = leader(request.leader)?;
            concurrency(ConcurrencyCall::Resign { contender, create_revision })
        }
        Request::Leader(request) => {
            concurrency(ConcurrencyCall::Leader { name: request.name.into() })
        }
    }))
}

fn contender(name: bytes::Bytes, lease: i64) -> Result<Contender, Inexpressible> {
    if lease == 0 {
        return Err(Inexpressible("calls the lock or the election service without a lease"));
    }
    Ok(Contender { name: name.into(), lease })
}

/// Parses the key of a lock or an election, which has the form `NAME/LEASE`.
fn owner_of(key: bytes::Bytes) -> Result<Contender, Inexpressible> {
    let owner = key.iter().rposition(|byte| *byte == b'/').and_then(|slash| {
        let lease = i64::from_str_radix(str::from_utf8(&key[slash + 1..]).ok()?, 16).ok()?;
        // The key must be spelled exactly as the server would spell it.
        contender(key.slice(..slash), lease).ok().filter(|owner| *owner.key().0 == *key)
    });
    owner.ok_or(Inexpressible("names a lock or election key that is not of the form NAME/LEASE"))
}

/// The owner and the create revision of an election key. A missing key reads as an empty one.
fn leader(key: Option<v3electionpb::LeaderKey>) -> Result<(Contender, i64), Inexpressible> {
    let key = key.unwrap_or_default();
    Ok((owner_of(key.key)?, key.rev))
}

/// Returns `None` for a grant without a permission, which etcd refuses.
pub(super) fn auth_call(request: AuthRequest) -> Option<AuthCall> {
    Some(match request {
        AuthRequest::Enable(_) => AuthCall::Enable,
        AuthRequest::Disable(_) => AuthCall::Disable,
        AuthRequest::Status(_) => AuthCall::Status,
        AuthRequest::UserAdd(request) => {
            AuthCall::UserAdd { user: request.name, password: request.password }
        }
        AuthRequest::UserDelete(request) => AuthCall::UserDelete { user: request.name },
        AuthRequest::UserChangePassword(request) => {
            AuthCall::UserPassword { user: request.name, password: request.password }
        }
        AuthRequest::UserGrantRole(request) => {
            AuthCall::UserGrant { user: request.user, role: request.role }
        }
        AuthRequest::UserRevokeRole(request) => {
            AuthCall::UserRevoke { user: request.name, role: request.role }
        }
        AuthRequest::RoleAdd(request) => AuthCall::RoleAdd { role: request.name },
        AuthRequest::RoleDelete(request) => AuthCall::RoleDelete { role: request.role },
        AuthRequest::RoleGrantPermission(request) => {
            let Permission { key, range_end, right } = permission(request.perm?);
            AuthCall::RoleGrant { role: request.name, right, key, range_end }
        }
        AuthRequest::RoleRevokePermission(request) => AuthCall::RoleRevoke {
            role: request.role,
            key: request.key.into(),
            range_end: request.range_end.into(),
        },
        AuthRequest::UserGet(request) => AuthCall::UserGet { user: request.name },
        AuthRequest::UserList(_) => AuthCall::UserList,
        AuthRequest::RoleGet(request) => AuthCall::RoleGet { role: request.role },
        AuthRequest::RoleList(_) => AuthCall::RoleList,
    })
}

/// The watch that a request creates, on a stream of its own.
pub fn watch_call(create: pb::WatchCreateRequest) -> Watch {
    use pb::watch_create_request::FilterType;
    Watch {
        no_put: create.filters.contains(&(FilterType::Noput as i32)),
        no_delete: create.filters.contains(&(FilterType::Nodelete as i32)),
        key: create.key.into(),
        range_end: create.range_end.into(),
        start_revision: create.start_revision,
        progress_notify: create.progress_notify,
        prev_kv: create.prev_kv,
        fragment: create.fragment,
        ..Watch::default()
    }
}

/// Returns `None` for a change of the alarm type `NONE`, which has no effect.
pub(super) fn alarm_call(request: &pb::AlarmRequest) -> Option<Call> {
    use pb::alarm_request::AlarmAction;
    let entry = || {
        let alarm = alarm(request.alarm())?;
        Some(AlarmEntry { member: request.member_id, alarm })
    };
    match request.action() {
        AlarmAction::Get => Some(Call::AlarmList),
        AlarmAction::Activate => entry().map(Call::AlarmRaise),
        AlarmAction::Deactivate => entry().map(Call::AlarmDisarm),
    }
}

pub(super) fn put_call(put: pb::PutRequest) -> Put {
    Put {
        key: put.key.into(),
        value: put.value.into(),
        lease: put.lease,
        prev_kv: put.prev_kv,
        ignore_value: put.ignore_value,
        ignore_lease: put.ignore_lease,
    }
}

pub(super) fn delete_call(delete: pb::DeleteRangeRequest) -> DeleteRange {
    DeleteRange {
        key: delete.key.into(),
        range_end: delete.range_end.into(),
        prev_kv: delete.prev_kv,
    }
}

/// The range that a request reads.
pub fn range_call(range: pb::RangeRequest) -> Range {
    use pb::range_request as wire;
    let sort_order = match range.sort_order() {
        wire::SortOrder::None => SortOrder::None,
        wire::SortOrder::Ascend => SortOrder::Ascend,
        wire::SortOrder::Descend => SortOrder::Descend,
    };
    let sort_target = match range.sort_target() {
        wire::SortTarget::Key => SortTarget::Key,
        wire::SortTarget::Version => SortTarget::Version,
        wire::SortTarget::Create => SortTarget::Create,
        wire::SortTarget::Mod => SortTarget::Mod,
        wire::SortTarget::Value => SortTarget::Value,
    };
    Range {
        key: range.key.into(),
        range_end: range.range_end.into(),
        limit: range.limit,
        revision: range.revision,
        sort_order,
        sort_target,
        serializable: range.serializable,
        keys_only: range.keys_only,
        count_only: range.count_only,
        min_mod_revision: range.min_mod_revision,
        max_mod_revision: range.max_mod_revision,
        min_create_revision: range.min_create_revision,
        max_create_revision: range.max_create_revision,
        streamed: false,
    }
}

pub(super) fn txn_call(txn: pb::TxnRequest) -> Txn {
    Txn {
        compare: super::exact(txn.compare.into_iter().map(compare)),
        success: super::exact(txn.success.into_iter().filter_map(txn_op)),
        failure: super::exact(txn.failure.into_iter().filter_map(txn_op)),
    }
}

fn txn_op(op: pb::RequestOp) -> Option<TxnOp> {
    use pb::request_op::Request as Wire;
    Some(match op.request? {
        Wire::RequestRange(range) => TxnOp::Range(range_call(range)),
        Wire::RequestPut(put) => TxnOp::Put(put_call(put)),
        Wire::RequestDeleteRange(delete) => TxnOp::DeleteRange(delete_call(delete)),
        Wire::RequestTxn(txn) => TxnOp::Txn(txn_call(*txn)),
    })
}

fn compare(compare: pb::Compare) -> Compare {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    let operator = match compare.result() {
        CompareResult::Equal => Operator::Equal,
        CompareResult::Greater => Operator::Greater,
        CompareResult::Less => Operator::Less,
        CompareResult::NotEqual => Operator::NotEqual,
    };
    // etcd compares with zero if the operand is missing, or does not match the target.
    let target = match (compare.target(), compare.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(operand))) => Target::Version(operand),
        (CompareTarget::Create, Some(TargetUnion::CreateRevision(operand))) => {
            Target::Create(operand)
        }
        (CompareTarget::Mod, Some(TargetUnion::ModRevision(operand))) => Target::Mod(operand),
        (CompareTarget::Value, Some(TargetUnion::Value(operand))) => Target::Value(operand.into()),
        (CompareTarget::Lease, Some(TargetUnion::Lease(operand))) => Target::Lease(operand),
        (CompareTarget::Version, _) => Target::Version(0),
        (CompareTarget::Create, _) => Target::Create(0),
        (CompareTarget::Mod, _) => Target::Mod(0),
        (CompareTarget::Value, _) => Target::Value(Blob::default()),
        (CompareTarget::Lease, _) => Target::Lease(0),
    };
    Compare { key: compare.key.into(), range_end: compare.range_end.into(), operator, target }
}
