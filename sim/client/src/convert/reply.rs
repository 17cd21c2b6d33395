//! Converts responses and watch messages to their form in the history.

use detcd::api::{AuthResponse, Response};
use detcd::proto::{authpb, etcdserverpb as pb, mvccpb};
use detsim_record::{
    Alarm, AlarmEntry, Blob, Body, Event, Header, KeyValue, MemberEntry, Metrics, Outcome,
    Permission, RangeReply, Reply, Right, TxnOpReply, TxnReply, WatchMessage,
};

/// Converts a unary response. Returns `None` if the response to `Leader` lacks its key.
pub fn reply(response: Response) -> Option<Reply> {
    let (header, body) = match response {
        Response::Range(mut response) => {
            (response.header.take(), Body::Range(range_reply(response)))
        }
        Response::Put(response) => {
            (response.header, Body::Put { prev_kv: response.prev_kv.map(key_value) })
        }
        Response::DeleteRange(response) => {
            let prev_kvs = response.prev_kvs.into_iter().map(key_value).collect();
            (response.header, Body::DeleteRange { deleted: response.deleted, prev_kvs })
        }
        Response::Txn(mut response) => (response.header.take(), Body::Txn(txn_reply(response))),
        Response::Compact(response) => (response.header, Body::Compact),
        Response::LeaseGrant(response) => {
            (response.header, Body::LeaseGrant { id: response.id, ttl_s: response.ttl })
        }
        Response::LeaseRevoke(response) => (response.header, Body::LeaseRevoke),
        Response::LeaseTimeToLive(response) => {
            let body = Body::LeaseTimeToLive {
                id: response.id,
                ttl_s: response.ttl,
                granted_ttl_s: response.granted_ttl,
                keys: response.keys.into_iter().map(Blob::from).collect(),
            };
            (response.header, body)
        }
        Response::LeaseLeases(response) => (
            response.header,
            Body::LeaseLeases { ids: response.leases.iter().map(|lease| lease.id).collect() },
        ),
        Response::MemberAdd(response) => {
            let added = response.member.map(|member| member.id);
            (response.header, Body::Members { added, members: members(response.members) })
        }
        Response::MemberRemove(response) => (response.header, member_list(response.members)),
        Response::MemberUpdate(response) => (response.header, member_list(response.members)),
        Response::MemberPromote(response) => (response.header, member_list(response.members)),
        Response::MemberList(response) => (response.header, member_list(response.members)),
        Response::MoveLeader(response) => (response.header, Body::MoveLeader),
        Response::Status(response) => {
            let body = Body::Status {
                leader: response.leader,
                raft_index: response.raft_index,
                raft_applied_index: response.raft_applied_index,
                is_learner: response.is_learner,
            };
            (response.header, body)
        }
        Response::HashKv(response) => {
            let body = Body::HashKv {
                hash: response.hash,
                compact_revision: response.compact_revision,
                hash_revision: response.hash_revision,
            };
            (response.header, body)
        }
        Response::Alarm(response) => (response.header, Body::Alarms(alarms(&response.alarms))),
        Response::Defragment(response) => (response.header, Body::Defragment),
        Response::Downgrade(response) => {
            (response.header, Body::Downgrade { version: response.version })
        }
        Response::Auth(mut response) => (response.header_mut().take(), auth(response)),
        Response::Lock(response) => {
            (response.header, Body::Acquired { key: response.key.into(), create_revision: None })
        }
        Response::Campaign(response) => {
            let leader = response.leader.unwrap_or_default();
            (
                response.header,
                Body::Acquired { key: leader.key.into(), create_revision: Some(leader.rev) },
            )
        }
        Response::Leader(response) => {
            (response.header, Body::Leader(Box::new(key_value(response.kv?))))
        }
        Response::Unlock(response) => (response.header, Body::Concurrency),
        Response::Proclaim(response) => (response.header, Body::Concurrency),
        Response::Resign(response) => (response.header, Body::Concurrency),
        Response::Hash(response) => (response.header, Body::Hash(response.hash)),
    };
    Some(Reply { header: self::header(header), body })
}

fn auth(response: AuthResponse) -> Body {
    match response {
        AuthResponse::Authenticate(response) => Body::Authenticated { token: response.token },
        AuthResponse::Status(response) => {
            Body::AuthStatus { is_enabled: response.enabled, revision: response.auth_revision }
        }
        AuthResponse::UserGet(response) => Body::Names(response.roles),
        AuthResponse::UserList(response) => Body::Names(response.users),
        AuthResponse::RoleList(response) => Body::Names(response.roles),
        AuthResponse::RoleGet(response) => {
            Body::Permissions(response.perm.into_iter().map(permission).collect())
        }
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
        Wire::ResponseRange(mut response) => {
            let revision = header(response.header.take()).revision;
            TxnOpReply::Range { revision, reply: range_reply(response) }
        }
        Wire::ResponsePut(response) => TxnOpReply::Put {
            revision: header(response.header).revision,
            prev_kv: response.prev_kv.map(key_value),
        },
        Wire::ResponseDeleteRange(response) => TxnOpReply::DeleteRange {
            revision: header(response.header).revision,
            deleted: response.deleted,
            prev_kvs: response.prev_kvs.into_iter().map(key_value).collect(),
        },
        Wire::ResponseTxn(response) => TxnOpReply::Txn(txn_reply(*response)),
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
    if status != 200 {
        return Outcome::Fail(format!("HTTP {status}: {}", text.trim_end().replace('\n', "; ")));
    }
    let body = if text.starts_with("# ") {
        match Metrics::read(&text) {
            Ok(metrics) => Body::Metrics(Box::new(metrics)),
            Err(line) => return Outcome::Fail(format!("`{line}` is not a metric")),
        }
    } else {
        Body::Page(text.trim_end().to_owned())
    };
    Outcome::Ok(Reply { header: Header::default(), body })
}
