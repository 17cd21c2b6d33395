//! Converts responses and watch messages to their form in the history.

use detcd::api::{AuthResponse, Response};
use detcd::proto::{authpb, etcdserverpb as pb, mvccpb};
use detsim_record::{
    Alarm, AlarmEntry, Blob, Body, Event, Header, KeyValue, MemberEntry, Metrics, Outcome,
    Permission, RangeReply, Reply, Right, TxnOpReply, TxnReply, WatchMessage,
};

/// Converts a unary response. Returns `None` if a required field is missing.
pub fn reply(response: Response) -> Option<Reply> {
    let (header, body) = match response {
        Response::Range(mut r) => (r.header.take(), Body::Range(range_reply(r))),
        Response::Put(r) => (r.header, Body::Put { prev_kv: r.prev_kv.map(key_value) }),
        Response::DeleteRange(r) => {
            let prev_kvs = r.prev_kvs.into_iter().map(key_value).collect();
            (r.header, Body::DeleteRange { deleted: r.deleted, prev_kvs })
        }
        Response::Txn(mut r) => (r.header.take(), Body::Txn(txn_reply(r))),
        Response::Compact(r) => (r.header, Body::Compact),
        Response::LeaseGrant(r) => (r.header, Body::LeaseGrant { id: r.id, ttl_s: r.ttl }),
        Response::LeaseRevoke(r) => (r.header, Body::LeaseRevoke),
        Response::LeaseTimeToLive(r) => {
            let body = Body::LeaseTimeToLive {
                id: r.id,
                ttl_s: r.ttl,
                granted_ttl_s: r.granted_ttl,
                keys: r.keys.into_iter().map(Blob::from).collect(),
            };
            (r.header, body)
        }
        Response::LeaseLeases(r) => {
            (r.header, Body::LeaseLeases { ids: r.leases.iter().map(|lease| lease.id).collect() })
        }
        Response::MemberAdd(r) => {
            let added = r.member.map(|member| member.id);
            (r.header, Body::Members { added, members: members(r.members) })
        }
        Response::MemberRemove(r) => (r.header, member_list(r.members)),
        Response::MemberUpdate(r) => (r.header, member_list(r.members)),
        Response::MemberPromote(r) => (r.header, member_list(r.members)),
        Response::MemberList(r) => (r.header, member_list(r.members)),
        Response::MoveLeader(r) => (r.header, Body::MoveLeader),
        Response::Status(r) => {
            let body = Body::Status {
                leader: r.leader,
                raft_index: r.raft_index,
                raft_applied_index: r.raft_applied_index,
                is_learner: r.is_learner,
            };
            (r.header, body)
        }
        Response::HashKv(r) => {
            let body = Body::HashKv {
                hash: r.hash,
                compact_revision: r.compact_revision,
                hash_revision: r.hash_revision,
            };
            (r.header, body)
        }
        Response::Alarm(r) => (r.header, Body::Alarms(alarms(&r.alarms))),
        Response::Defragment(r) => (r.header, Body::Defragment),
        Response::Downgrade(r) => (r.header, Body::Downgrade { version: r.version }),
        Response::Auth(mut response) => (response.header_mut().take(), auth(response)),
        Response::Lock(r) => {
            (r.header, Body::Acquired { key: r.key.into(), create_revision: None })
        }
        Response::Campaign(r) => {
            let leader = r.leader.unwrap_or_default();
            (r.header, Body::Acquired { key: leader.key.into(), create_revision: Some(leader.rev) })
        }
        Response::Leader(r) => (r.header, Body::Leader(Box::new(key_value(r.kv?)))),
        Response::Unlock(r) => (r.header, Body::Concurrency),
        Response::Proclaim(r) => (r.header, Body::Concurrency),
        Response::Resign(r) => (r.header, Body::Concurrency),
        Response::Hash(r) => (r.header, Body::Hash(r.hash)),
    };
    Some(Reply { header: self::header(header), body })
}

fn auth(response: AuthResponse) -> Body {
    match response {
        AuthResponse::Authenticate(r) => Body::Authenticated { token: r.token },
        AuthResponse::Status(r) => {
            Body::AuthStatus { is_enabled: r.enabled, revision: r.auth_revision }
        }
        AuthResponse::UserGet(r) => Body::Names(r.roles),
        AuthResponse::UserList(r) => Body::Names(r.users),
        AuthResponse::RoleList(r) => Body::Names(r.roles),
        AuthResponse::RoleGet(r) => Body::Permissions(r.perm.into_iter().map(permission).collect()),
        AuthResponse::Done(_) => Body::Auth,
    }
}

pub(super) fn permission(granted: authpb::Permission) -> Permission {
    let right = match granted.perm_type() {
        authpb::permission::Type::Read => Right::Read,
        authpb::permission::Type::Write => Right::Write,
        authpb::permission::Type::Readwrite => Right::ReadWrite,
    };
    Permission { key: granted.key.into(), range_end: granted.range_end.into(), right }
}

/// Converts a list of active alarms.
pub fn alarms(active: &[pb::AlarmMember]) -> Vec<AlarmEntry> {
    let known = active.iter().filter_map(|active| {
        Some(AlarmEntry { member: active.member_id, alarm: alarm(active.alarm())? })
    });
    known.collect()
}

/// Converts an alarm type; `None` for `AlarmType::None`.
pub(super) fn alarm(kind: pb::AlarmType) -> Option<Alarm> {
    match kind {
        pb::AlarmType::None => None,
        pb::AlarmType::Nospace => Some(Alarm::NoSpace),
        pb::AlarmType::Corrupt => Some(Alarm::Corrupt),
    }
}

/// Converts the response to one keep-alive request.
pub fn keep_alive(response: &pb::LeaseKeepAliveResponse) -> Reply {
    let body = Body::LeaseKeepAlive { id: response.id, ttl_s: response.ttl };
    Reply { header: header(response.header), body }
}

/// Converts a message of a watch. A message that has no events, and neither creates nor cancels the
/// watch, is a progress notification.
pub fn watch_message(response: pb::WatchResponse) -> WatchMessage {
    let is_progress = response.events.is_empty()
        && !response.created
        && !response.canceled
        && response.compact_revision == 0
        && !response.fragment;
    WatchMessage {
        revision: header(response.header).revision,
        created: response.created,
        canceled: response.canceled,
        cancel_reason: response.cancel_reason,
        compact_revision: response.compact_revision,
        fragment: response.fragment,
        progress: is_progress,
        events: super::exact(response.events.into_iter().map(event)),
    }
}

fn event(event: mvccpb::Event) -> Event {
    Event {
        is_delete: event.r#type() == mvccpb::event::EventType::Delete,
        kv: event.kv.map(key_value).unwrap_or_default(),
        prev_kv: event.prev_kv.map(key_value),
    }
}

/// Converts a response header. A missing header becomes one with zeros.
pub fn header(header: Option<pb::ResponseHeader>) -> Header {
    let header = header.unwrap_or_default();
    Header {
        cluster_id: header.cluster_id,
        member_id: header.member_id,
        revision: header.revision,
        raft_term: header.raft_term,
    }
}

/// Converts a key-value pair.
pub fn key_value(kv: mvccpb::KeyValue) -> KeyValue {
    KeyValue {
        key: kv.key.into(),
        value: kv.value.into(),
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        lease: kv.lease,
    }
}

fn range_reply(response: pb::RangeResponse) -> RangeReply {
    RangeReply {
        kvs: super::exact(response.kvs.into_iter().map(key_value)),
        more: response.more,
        count: response.count,
    }
}

fn txn_reply(response: pb::TxnResponse) -> TxnReply {
    TxnReply {
        succeeded: response.succeeded,
        responses: super::exact(response.responses.into_iter().filter_map(op_reply)),
    }
}

fn op_reply(op: pb::ResponseOp) -> Option<TxnOpReply> {
    use pb::response_op::Response as Wire;
    Some(match op.response? {
        Wire::ResponseRange(mut r) => {
            let revision = header(r.header.take()).revision;
            TxnOpReply::Range { revision, reply: range_reply(r) }
        }
        Wire::ResponsePut(r) => TxnOpReply::Put {
            revision: header(r.header).revision,
            prev_kv: r.prev_kv.map(key_value),
        },
        Wire::ResponseDeleteRange(r) => TxnOpReply::DeleteRange {
            revision: header(r.header).revision,
            deleted: r.deleted,
            prev_kvs: r.prev_kvs.into_iter().map(key_value).collect(),
        },
        Wire::ResponseTxn(r) => TxnOpReply::Txn(txn_reply(*r)),
    })
}

fn member_list(list: Vec<pb::Member>) -> Body {
    Body::Members { added: None, members: members(list) }
}

fn members(list: Vec<pb::Member>) -> Vec<MemberEntry> {
    list.into_iter()
        .map(|member| MemberEntry {
            id: member.id,
            name: member.name,
            peer_urls: member.peer_ur_ls,
            client_urls: member.client_ur_ls,
            is_learner: member.is_learner,
        })
        .collect()
}

/// Converts the response to an HTTP GET. A body that begins with a comment is parsed as Prometheus
/// metrics.
pub fn page(status: u16, body: &[u8]) -> Outcome {
    let text = String::from_utf8_lossy(body);
    let body = match (status, text.starts_with("# ").then(|| Metrics::read(&text))) {
        (200, None) => Body::Page(text.trim_end().to_owned()),
        (200, Some(Ok(metrics))) => Body::Metrics(Box::new(metrics)),
        (200, Some(Err(line))) => return Outcome::Fail(format!("`{line}` is not a metric")),
        _ => {
            return Outcome::Fail(format!(
                "HTTP {status}: {}",
                text.trim_end().replace('\n', "; ")
            ));
        }
    };
    Outcome::Ok(Reply { header: Header::default(), body })
}
