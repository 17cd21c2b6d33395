//! Converts scripted requests to client calls. Some first need a lookup of member ids or of the
//! latest revision.

use detsim_language::ast::{self, Extent, Request, Revision, Target, WatchEnd};
use detsim_language::value::{Settings, value_for};
use detsim_record::{
    AlarmEntry, Blob, Body, Call, ConcurrencyCall, Contender, DeleteRange, Operation, Put, Range,
    Reply, SortOrder, Txn, TxnOp, Watch,
};

use super::runner::Runner;
use crate::stop::Stop;

/// The ID that is sent for a member whose ID is unknown. Real IDs are hashes, so none is this
/// small.
const UNKNOWN_ID: u64 = 1;

/// The lookup that must precede a request, if any.
pub fn lookup(request: &Request) -> Option<Call> {
    match request {
        Request::MemberRemove { .. }
        | Request::MemberPromote { .. }
        | Request::MemberUpdate { .. }
        | Request::MoveLeader { .. } => Some(Call::MemberList { linearizable: false }),
        Request::AlarmRaise(alarm) | Request::AlarmDisarm(Some(alarm)) => {
            alarm.member.as_ref().map(|_| Call::MemberList { linearizable: false })
        }
        Request::Compact { revision: None, .. } => {
            Some(Call::Range(Range { count_only: true, ..Range::get(Blob::UNBOUNDED) }))
        }
        _ => None,
    }
}

/// Builds a request's call. `looked_up` must be the reply to the request's [`lookup`], if it has
/// one. The target of a `move-leader` must be resolved to a name already. Fails if the request
/// names an unknown member, reuses the name of an open watch, or needs an election that was not
/// won. Panics on `watch-cancel` and `watch-events`, which are not calls.
pub fn call_with_lookup(
    runner: &mut Runner<'_>,
    request: &Request,
    looked_up: Option<&Reply>,
) -> Result<Call, Stop> {
    Ok(match request {
        Request::Compact { revision, physical } => {
            let revision = match revision {
                Some(given) => resolve_revision(runner, given),
                None => looked_up.expect("the latest revision was looked up").header.revision,
            };
            Call::Compact { revision, physical: *physical }
        }
        Request::MemberAdd { member, learner, urls } => {
            let peer_urls = runner.cluster.urls(
                runner.world,
                runner.cluster.index_of(member)?,
                urls.as_deref(),
            );
            Call::MemberAdd { peer_urls, is_learner: *learner }
        }
        Request::MemberRemove { member } => {
            Call::MemberRemove { id: resolve_id(runner, member, looked_up)? }
        }
        Request::MemberPromote { member } => {
            Call::MemberPromote { id: resolve_id(runner, member, looked_up)? }
        }
        Request::MemberUpdate { member, urls } => {
            let peer_urls =
                runner.cluster.urls(runner.world, runner.cluster.index_of(member)?, Some(urls));
            Call::MemberUpdate { id: resolve_id(runner, member, looked_up)?, peer_urls }
        }
        Request::MoveLeader { to: Target::Name(name) } => {
            Call::MoveLeader { target: resolve_id(runner, name, looked_up)? }
        }
        Request::AlarmRaise(raised) => Call::AlarmRaise(alarm_entry(runner, raised, looked_up)?),
        Request::AlarmDisarm(Some(disarmed)) => {
            Call::AlarmDisarm(alarm_entry(runner, disarmed, looked_up)?)
        }
        Request::Concurrency(requested) => {
            let mut requested = requested.clone();
            if let ConcurrencyCall::Proclaim { contender, create_revision, .. }
            | ConcurrencyCall::Resign { contender, create_revision } = &mut requested
            {
                *create_revision = leader_revision(runner, contender)?;
            }
            Call::Concurrency(Box::new(requested))
        }
        Request::Watch { end: WatchEnd::Named(name), .. } if runner.watches.named(name).is_ok() => {
            return Err(Stop::Impossible(format!(
                "the watch {name} is already open: end it with `watch-cancel` first, or use \
                 another name"
            )));
        }
        Request::Watch { key, extent, revision, prev_kv, progress, stream, .. } => {
            Call::Watch(Watch {
                key: Blob::text(key),
                range_end: range_end(key, extent),
                start_revision: revision
                    .as_ref()
                    .map_or(0, |start| resolve_revision(runner, start)),
                prev_kv: *prev_kv,
                request_progress_ms: progress.map_or(0, |interval| interval.as_millis() as u64),
                stream: stream.as_ref().map_or(0, |name| runner.watches.stream(name)),
                ..Watch::default()
            })
        }
        other => plain_call(runner, other),
    })
}

/// Resolves a revision of the scenario, which may be relative to a named request. If that request
/// has no response, the newest revision in any response is used instead. Without any response, that
/// is 1, the revision of an empty store.
fn resolve_revision(runner: &Runner<'_>, Revision { after, offset }: &Revision) -> i64 {
    let Some(name) = after else { return *offset };
    let named = runner.named.get(name).and_then(|op| runner.history.operation(*op).revision());
    let revisions = runner.history.operations.iter().filter_map(Operation::revision);
    named.or_else(|| revisions.max()).unwrap_or(1).saturating_add(*offset)
}

/// The create revision of the key with which a contender last won its election.
fn leader_revision(runner: &Runner<'_>, contender: &Contender) -> Result<i64, Stop> {
    let its_key = contender.key();
    let won =
        runner.history.operations.iter().rev().find_map(|operation| match operation.body()? {
            Body::Acquired { key, create_revision } => create_revision.filter(|_| *key == its_key),
            _ => None,
        });
    let lease = contender.lease;
    won.ok_or_else(|| Stop::Impossible(format!("lease {lease} has not won this election")))
}

/// Resolves an alarm's member to its ID. An alarm that names no member gets the ID 0.
fn alarm_entry(
    runner: &mut Runner<'_>,
    alarm: &ast::AlarmOf,
    looked_up: Option<&Reply>,
) -> Result<AlarmEntry, Stop> {
    let member = match &alarm.member {
        Some(name) => resolve_id(runner, name, looked_up)?,
        None => 0,
    };
    Ok(AlarmEntry { member, alarm: alarm.alarm })
}

/// Resolves a member's name to its ID. The ID is cached, because the member's URLs may change.
fn resolve_id(runner: &mut Runner<'_>, name: &str, looked_up: Option<&Reply>) -> Result<u64, Stop> {
    let member = runner.cluster.index_of(name)?;
    if let Some(Reply { body: Body::Members { members, .. }, .. }) = looked_up
        && let Some(entry) =
            members.iter().find(|entry| runner.cluster.is_entry_of(runner.world, entry, member))
    {
        runner.cluster[member].membership.identity = Some(entry.id);
    }
    // If the member is not listed, the request is sent anyway, and the server decides.
    Ok(runner.cluster[member].membership.identity.unwrap_or(UNKNOWN_ID))
}

/// The call of a request that needs no lookup.
fn plain_call(runner: &Runner<'_>, request: &Request) -> Call {
    match request {
        Request::Put { .. }
        | Request::Get { .. }
        | Request::Delete { .. }
        | Request::Txn { .. } => match key_operation(runner, request) {
            TxnOp::Range(range) => Call::Range(range),
            TxnOp::Put(put) => Call::Put(put),
            TxnOp::DeleteRange(delete) => Call::DeleteRange(delete),
            TxnOp::Txn(txn) => txn.into(),
        },
        Request::LeaseGrant { id, ttl_s } => Call::LeaseGrant { id: *id, ttl_s: *ttl_s },
        Request::LeaseRevoke { id } => Call::LeaseRevoke { id: *id },
        Request::LeaseKeepAlive { id } => Call::LeaseKeepAlive { id: *id },
        Request::LeaseTimeToLive { id, keys } => Call::LeaseTimeToLive { id: *id, keys: *keys },
        Request::LeaseList => Call::LeaseLeases,
        Request::MemberList { serializable } => Call::MemberList { linearizable: !serializable },
        Request::HashDatabase => Call::Hash,
        Request::Hash { revision } => Call::HashKv { revision: resolve_revision(runner, revision) },
        Request::Status => Call::Status,
        Request::Http { path } => Call::Http { path: path.clone() },
        // Disarming all alarms starts by listing them.
        Request::AlarmList | Request::AlarmDisarm(None) => Call::AlarmList,
        Request::Defragment => Call::Defragment,
        Request::Downgrade { action, version } => {
            Call::Downgrade { action: *action, version: version.clone() }
        }
        Request::Login { user, password } => {
            Call::Authenticate { user: user.clone(), password: password.clone() }
        }
        Request::Auth(requested) => Call::Auth(Box::new(requested.clone())),
        Request::Save { backup } => Call::Snapshot { into: backup.clone() },
        other => unreachable!("`{other}` is not a plain call"),
    }
}

/// Converts a put, a get, a delete or a transaction. Panics on any other request.
fn key_operation(runner: &Runner<'_>, request: &Request) -> TxnOp {
    match request {
        Request::Put { key, value, size, lease, prev_kv } => TxnOp::Put(Put {
            key: Blob::text(key),
            value: sized(value, *size),
            lease: *lease,
            prev_kv: *prev_kv,
            ..Put::default()
        }),
        Request::Get { key, extent, revision, how } => TxnOp::Range(Range {
            key: Blob::text(key),
            range_end: range_end(key, extent),
            revision: resolve_revision(runner, revision),
            ..range_options(how)
        }),
        Request::Txn { compare, success, failure } => {
            let branch = |all: &[Request]| {
                all.iter().map(|request| key_operation(runner, request)).collect()
            };
            TxnOp::Txn(Txn {
                compare: compare.clone(),
                success: branch(success),
                failure: branch(failure),
            })
        }
        Request::Delete { key, extent, prev_kv } => TxnOp::DeleteRange(DeleteRange {
            key: Blob::text(key),
            range_end: range_end(key, extent),
            prev_kv: *prev_kv,
        }),
        other => unreachable!("`{other}` is not about keys"),
    }
}

/// A range request with these options and no keys yet.
fn range_options(how: &Settings) -> Range {
    let number = |name| how.integer(name).unwrap_or(0);
    let by = how.words("sort").first();
    let sort_order = match (how.has("descending"), by) {
        (true, _) => SortOrder::Descend,
        (false, Some(_)) => SortOrder::Ascend,
        (false, None) => SortOrder::None,
    };
    Range {
        limit: number("limit"),
        sort_order,
        sort_target: by.and_then(|word| value_for(&ast::SORTS, word)).unwrap_or_default(),
        serializable: how.has("serializable"),
        keys_only: how.has("keys-only"),
        streamed: how.has("streamed"),
        count_only: how.has("count-only"),
        min_mod_revision: number("min-mod"),
        max_mod_revision: number("max-mod"),
        min_create_revision: number("min-create"),
        max_create_revision: number("max-create"),
        ..Range::default()
    }
}

/// A value repeated or cut to `size` bytes. A size of 0 leaves it as it is, and an empty value
/// stays empty.
fn sized(value: &str, size: u64) -> Blob {
    match size {
        0 => Blob::text(value),
        size => Blob(Vec::from_iter(value.bytes().cycle().take(size as usize)).into()),
    }
}

/// The extent's exclusive end, as etcd's `range_end`.
fn range_end(key: &str, extent: &Extent) -> Blob {
    match extent {
        Extent::Key => Blob::default(),
        Extent::To(end) => Blob::text(end),
        Extent::Prefix => Blob::text(key).prefix_end(),
    }
}
