//! Converts responses and watch messages to their form in the history.
//!
//! Protobuf lets a server leave out any nested message. A missing header, leader key or key-value
//! pair of an event is recorded with zeros and empty strings, as Go's getters would read it.

use detcd::api::{AuthResponse, Response};
use detcd::proto::{authpb, etcdserverpb as pb, mvccpb};
use detsim_record::{
    Alarm, AlarmEntry, Blob, Body, Event, Header, KeyValue, MemberEntry, Metrics, Outcome,
    Permission, RangeReply, Reply, Right, TxnOpReply, TxnReply, WatchMessage,
};

/// Converts a unary response. Returns `None` if the response to `Leader` lacks its key.
pub fn reply(response: Response) -> Option<Reply> {
    let (header, body) = match response {
        Response::Range(mut resp) => (resp.header.take(), Body::Range(range_reply(resp))),
        Response::Put(resp) => (resp.header, Body::Put { prev_kv: resp.prev_kv.map(key_value) }),
        Response::DeleteRange(resp) => {
            let prev_kvs = resp.prev_kvs.into_iter().map(key_value).collect();
            (resp.header, Body::DeleteRange { deleted: resp.deleted, prev_kvs })
        }
        Response::Txn(mut resp) => (resp.header.take(), Body::Txn(txn_reply(resp))),
        Response::Compact(resp) => (resp.header, Body::Compact),
        Response::LeaseGrant(resp) => {
            (resp.header, Body::LeaseGrant { id: resp.id, ttl_s: resp.ttl })
        }
        Response::LeaseRevoke(resp) => (resp.header, Body::LeaseRevoke),
        Response::LeaseTimeToLive(resp) => {
            let body = Body::LeaseTimeToLive {
                id: resp.id,
                ttl_s: resp.ttl,
                granted_ttl_s: resp.granted_ttl,
                keys: resp.keys.into_iter().map(Blob::from).collect(),
            };
            (resp.header, body)
        }
        Response::LeaseLeases(resp) => (
            resp.header,
            Body::LeaseLeases { ids: resp.leases.iter().map(|lease| lease.id).collect() },
        ),
        Response::MemberAdd(resp) => (resp.header, member_list(resp.member, resp.members)),
        Response::MemberRemove(resp) => (resp.header, member_list(None, resp.members)),
        Response::MemberUpdate(resp) => (resp.header, member_list(None, resp.members)),
        Response::MemberPromote(resp) => (resp.header, member_list(None, resp.members)),
        Response::MemberList(resp) => (resp.header, member_list(None, resp.members)),
        Response::MoveLeader(resp) => (resp.header, Body::MoveLeader),
        Response::Status(resp) => (resp.header, status(&resp)),
        Response::HashKv(resp) => {
            let body = Body::HashKv {
                hash: resp.hash,
                compact_revision: resp.compact_revision,
                hash_revision: resp.hash_revision,
            };
            (resp.header, body)
        }
        Response::Alarm(resp) => (resp.header, Body::Alarms(alarms(&resp.alarms))),
        Response::Defragment(resp) => (resp.header, Body::Defragment),
        Response::Downgrade(resp) => (resp.header, Body::Downgrade { version: resp.version }),
        Response::Auth(mut resp) => (resp.header_mut().take(), auth(resp)),
        Response::Lock(resp) => {
            (resp.header, Body::Acquired { key: resp.key.into(), create_revision: None })
        }
        Response::Campaign(resp) => {
            let leader = resp.leader.unwrap_or_default();
            (
                resp.header,
                Body::Acquired { key: leader.key.into(), create_revision: Some(leader.rev) },
            )
        }
        Response::Leader(resp) => (resp.header, Body::Leader(Box::new(key_value(resp.kv?)))),
        Response::Unlock(resp) => (resp.header, Body::Concurrency),
        Response::Proclaim(resp) => (resp.header, Body::Concurrency),
        Response::Resign(resp) => (resp.header, Body::Concurrency),
        Response::Hash(resp) => (resp.header, Body::Hash(resp.hash)),
    };
    Some(Reply { header: self::header(header), body })
}

fn status(response: &pb::StatusResponse) -> Body {
    let pb::StatusResponse { leader, raft_index, raft_applied_index, is_learner, .. } = *response;
    Body::Status { leader, raft_index, raft_applied_index, is_learner }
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

/// Converts a list of active alarms. Entries of the type `NONE` are no alarms, and are left out.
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

/// Converts a message of a watch. etcd does not mark a progress notification. It is a message that
/// has no events, reports no creation, cancellation or compaction, and is no fragment.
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

/// Converts the response to one operation of a transaction. Returns `None` if it is empty, so that
/// the transaction loses it, just as its call loses an empty operation.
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

/// The body of a response that lists the members, and names the `added` one if there is one.
fn member_list(added: Option<pb::Member>, all: Vec<pb::Member>) -> Body {
    let members = all.into_iter().map(|member| MemberEntry {
        id: member.id,
        name: member.name,
        peer_urls: member.peer_ur_ls,
        client_urls: member.client_ur_ls,
        is_learner: member.is_learner,
    });
    Body::Members { added: added.map(|member| member.id), members: members.collect() }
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
