//! Converts the operations of a history to the requests of a script.
//!
//! A request must keep its meaning when others are left out. So a transaction becomes the branch
//! that it took, and a revision is named after the write that created it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use detsim_language::ast::{self, Answer, Extent, Request, Revision, SORTS, Target, WatchEnd};
use detsim_language::value::{Settings, Value, word_for};
use detsim_record::{
    Blob, Body, Call, History, OpId, Operation, Outcome, PerMember, Range, SortOrder, Txn, TxnOp,
    TxnOpReply, TxnReply, Watch,
};

/// A longer value is written as its beginning and its size.
const VALUE_MAX: usize = 32;
/// A request that took longer than this gets a timeout of its own. The value is a chosen margin,
/// which keeps `timeout=` off the lines of ordinary requests.
const SLOW: Duration = Duration::from_millis(250);

/// Whether [`Converter`] recreates this kind of request from the history, so that the script's own
/// copy must be dropped.
pub fn is_rewritten(request: &Request) -> bool {
    use Request::*;
    matches!(
        request,
        Put { .. }
            | Get { .. }
            | Delete { .. }
            | Txn { .. }
            | Compact { .. }
            | Watch { .. }
            | WatchEvents { .. }
            | WatchCancel { .. }
            | LeaseGrant { .. }
            | LeaseRevoke { .. }
            | LeaseKeepAlive { .. }
            | LeaseTimeToLive { .. }
            | LeaseList
            | Hash { .. }
            | HashDatabase
            | MemberList { .. }
            | AlarmList
            | Status
            | Concurrency(_)
    )
}

/// The key-value requests that an operation has executed. A transaction without a response may have
/// taken either branch, and so can yield two lists.
pub fn branches(operation: &Operation) -> Vec<Vec<TxnOp>> {
    match (&operation.call, operation.body()) {
        (Call::Range(range), _) => vec![vec![TxnOp::Range(range.clone())]],
        (Call::Put(put), _) => vec![vec![TxnOp::Put(put.clone())]],
        (Call::DeleteRange(delete), _) => vec![vec![TxnOp::DeleteRange(delete.clone())]],
        (Call::Txn(txn), Some(Body::Txn(reply))) => vec![taken(txn, reply)],
        (Call::Txn(txn), _) => {
            let both = [true, false].map(|succeeded| TxnReply { succeeded, responses: Vec::new() });
            let possible = both.iter().filter(|reply| reply.succeeded || !txn.compare.is_empty());
            possible.map(|reply| taken(txn, reply)).collect()
        }
        _ => Vec::new(),
    }
}

/// The requests that a transaction has executed, including those of nested transactions. A nested
/// transaction without a response is assumed to have succeeded.
fn taken(txn: &Txn, reply: &TxnReply) -> Vec<TxnOp> {
    let branch = txn.branch(reply.succeeded);
    let executed = branch.iter().enumerate().flat_map(|(index, request)| {
        match (request, reply.responses.get(index)) {
            (TxnOp::Txn(nested), Some(TxnOpReply::Txn(reply))) => taken(nested, reply),
            (TxnOp::Txn(nested), _) => {
                taken(nested, &TxnReply { succeeded: true, responses: vec![] })
            }
            (plain, _) => vec![plain.clone()],
        }
    });
    executed.collect()
}

/// Converts the operations of one history to requests.
pub struct Converter<'a> {
    history: &'a History,
    /// The write that created each revision.
    creators: BTreeMap<i64, &'a Operation>,
    /// The operations that granted and revoked each lease.
    leases: BTreeMap<i64, Vec<OpId>>,
    /// The operations that the converted requests refer to. The caller must take and convert them
    /// too.
    pub referred: BTreeSet<OpId>,
}

impl<'a> Converter<'a> {
    pub fn new(history: &'a History) -> Converter<'a> {
        let mut creators: BTreeMap<i64, &Operation> = BTreeMap::new();
        let mut leases: BTreeMap<i64, Vec<OpId>> = BTreeMap::new();
        for operation in &history.operations {
            let Some(reply) = operation.reply() else { continue };
            if let (_, Body::LeaseGrant { id, .. }) | (Call::LeaseRevoke { id }, _) =
                (&operation.call, &reply.body)
            {
                leases.entry(*id).or_default().push(operation.id);
            }
            if has_written(operation) {
                // Of several writes with the same revision, the later ones have changed nothing.
                let creator = creators.entry(reply.header.revision).or_insert(operation);
                *creator = std::cmp::min_by_key(*creator, operation, |write| write.completed);
            }
        }
        Converter { history, creators, leases, referred: BTreeSet::new() }
    }

    /// The requests for an operation, which accept any response. The result is empty if a script
    /// cannot express the operation.
    pub fn convert(&mut self, operation: &Operation) -> Vec<ast::Operation> {
        let mut requests = Vec::from_iter(self.other_request(operation));
        for branch in branches(operation) {
            let mut success = Vec::from_iter(
                branch.iter().filter_map(|request| self.key_value_request(request, operation)),
            );
            if success.len() > 1 {
                success = vec![Request::Txn { compare: Vec::new(), success, failure: Vec::new() }];
            }
            requests.extend(success);
        }
        let via =
            self.history.members.at(operation.member).map(|name| Target::Name(name.0.clone()));
        let timeout = self.timeout(operation);
        let name = has_written(operation).then(|| revision_name(operation));
        let with_settings = |request| {
            let expect = vec![Answer::Any];
            ast::Operation { request, via: via.clone(), timeout, name: name.clone(), expect }
        };
        requests.into_iter().map(with_settings).collect()
    }

    /// The timeout that lets a request end as it did. `None` leaves the script's default.
    fn timeout(&self, operation: &Operation) -> Option<Duration> {
        let took = operation.completed.min(self.history.ended).since(operation.invoked);
        // A timeout is written in whole milliseconds, and must exceed the original time.
        let took = Duration::from_millis(took.as_millis() as u64 + 1);
        match operation.outcome {
            _ if matches!(operation.call, Call::Watch(_)) => None,
            Some(Outcome::Unknown(_)) => Some(took),
            // The original client may have had a longer timeout than the script's.
            _ => (took > SLOW).then(|| 2 * took),
        }
    }

    /// The request for an operation that is not a key-value request. Returns `None` for the calls
    /// that [`is_rewritten`] does not list, such as a membership change. A guess has such a call
    /// only if the original script has a line for it.
    fn other_request(&mut self, operation: &Operation) -> Option<Request> {
        Some(match operation.call {
            Call::Watch(ref watch) => self.watch(watch, operation)?,
            Call::Compact { revision, physical } => Request::Compact {
                revision: Some(self.refer_to_revision(revision, operation)),
                physical,
            },
            Call::HashKv { revision } => {
                Request::Hash { revision: self.refer_to_revision(revision, operation) }
            }
            Call::LeaseGrant { id, ttl_s } => {
                let granted = operation.renewal().map_or(id, |(granted, _)| granted);
                Request::LeaseGrant { id: self.refer_to_lease(granted), ttl_s }
            }
            Call::LeaseRevoke { id } => Request::LeaseRevoke { id: self.refer_to_lease(id) },
            Call::LeaseKeepAlive { id } => Request::LeaseKeepAlive { id: self.refer_to_lease(id) },
            Call::LeaseTimeToLive { id, keys } => {
                Request::LeaseTimeToLive { id: self.refer_to_lease(id), keys }
            }
            Call::LeaseLeases => Request::LeaseList,
            Call::Hash => Request::HashDatabase,
            Call::MemberList { linearizable } => {
                Request::MemberList { serializable: !linearizable }
            }
            Call::AlarmList => Request::AlarmList,
            Call::Status => Request::Status,
            Call::Concurrency(ref call) => {
                if let Some(contender) = call.contender() {
                    self.refer_to_lease(contender.lease);
                }
                Request::Concurrency((**call).clone())
            }
            _ => return None,
        })
    }

    /// The request for one of an operation's [`branches`], or `None` if it is not valid UTF-8.
    fn key_value_request(&mut self, request: &TxnOp, operation: &Operation) -> Option<Request> {
        Some(match request {
            TxnOp::Range(range) => {
                let (key, extent) = key_and_extent(&range.key, &range.range_end)?;
                let revision = self.refer_to_revision(range.revision, operation);
                Request::Get { key, extent, revision, how: range_options(range) }
            }
            TxnOp::Put(put) => {
                // A script has no `ignore_value`, so such a put writes a fixed word instead.
                let whole = if put.ignore_value { "same".to_owned() } else { text(&put.value)? };
                let size = if whole.len() > VALUE_MAX { whole.len() as u64 } else { 0 };
                let value = String::from_iter(whole.chars().take(VALUE_MAX));
                // Workloads pad their values with dots, which would only clutter the script. A long
                // value keeps its length through `size`, and a short one loses its padding.
                let value = value.trim_end_matches('.').to_owned();
                let key = text(&put.key)?;
                Request::Put {
                    key,
                    value,
                    size,
                    lease: self.refer_to_lease(put.lease),
                    prev_kv: put.prev_kv,
                }
            }
            TxnOp::DeleteRange(delete) => {
                let (key, extent) = key_and_extent(&delete.key, &delete.range_end)?;
                Request::Delete { key, extent, prev_kv: delete.prev_kv }
            }
            TxnOp::Txn(_) => unreachable!("`branches` flattens nested transactions"),
        })
    }

    /// A watch that stays open to the end of the script.
    fn watch(&mut self, watch: &Watch, operation: &Operation) -> Option<Request> {
        let (key, extent) = key_and_extent(&watch.key, &watch.range_end)?;
        let Watch { start_revision, request_progress_ms, stream, prev_kv, .. } = *watch;
        Some(Request::Watch {
            key,
            extent,
            revision: (start_revision != 0)
                .then(|| self.refer_to_revision(start_revision, operation)),
            prev_kv,
            progress: (request_progress_ms > 0).then(|| Duration::from_millis(request_progress_ms)),
            stream: (stream != 0).then(|| format!("s{stream}")),
            end: WatchEnd::Named(format!("watch{}", operation.id.0)),
        })
    }

    /// Names a revision that `operation` asks for after a write, because revision numbers change
    /// when other writes are left out.
    ///
    /// That write is the newest one that completed before `operation` and has a revision of at most
    /// `number`. If there is none, the number stays as it is. The write is added to `referred`.
    /// Unless `operation` is itself a compaction, the last compaction before it is added too,
    /// because that decides whether the revision can still be read.
    fn refer_to_revision(&mut self, number: i64, operation: &Operation) -> Revision {
        let mut writes = self.creators.range(..=number).rev().map(|(_, write)| write);
        let Some(write) = writes.find(|write| write.precedes(operation)) else {
            return number.into();
        };
        let earlier = self.history.operations[..operation.id.0 as usize].iter();
        let answered = earlier.filter(|other| other.has_succeeded() && other.precedes(operation));
        let is_compaction = |request: &Operation| matches!(request.call, Call::Compact { .. });
        self.referred.insert(write.id);
        if !is_compaction(operation) {
            self.referred.extend(answered.clone().rfind(|op| is_compaction(op)).map(|op| op.id));
        }
        // A revision that was still in the future must stay as far ahead.
        let newest = answered.filter_map(Operation::revision).max();
        let ahead = newest.map_or(0, |newest| (number - newest).max(0));
        Revision { after: Some(revision_name(write)), offset: ahead }
    }

    /// Notes that a request refers to a lease, and returns its ID.
    fn refer_to_lease(&mut self, id: i64) -> i64 {
        self.referred.extend(self.leases.get(&id).into_iter().flatten());
        id
    }
}

/// The name that a script gives to the revision of a write, with `as=`.
fn revision_name(write: &Operation) -> String {
    format!("write{}", write.id.0)
}

/// Whether an operation has successfully executed a put or a delete.
fn has_written(operation: &Operation) -> bool {
    let mut requests = branches(operation).into_iter().flatten();
    operation.has_succeeded() && requests.any(|request| !matches!(request, TxnOp::Range(_)))
}

/// The options of a range, apart from its revision.
fn range_options(range: &Range) -> Settings {
    let numbers = [
        ("limit", range.limit),
        ("min-mod", range.min_mod_revision),
        ("max-mod", range.max_mod_revision),
        ("min-create", range.min_create_revision),
        ("max-create", range.max_create_revision),
    ];
    let switches = [
        ("descending", range.sort_order == SortOrder::Descend),
        ("serializable", range.serializable),
        ("keys-only", range.keys_only),
        ("streamed", range.streamed),
        ("count-only", range.count_only),
    ];
    let given = numbers.into_iter().filter(|(_, number)| *number != 0);
    let mut options = Vec::from_iter(given.map(|(name, number)| (name, Value::Integer(number))));
    options.extend(
        switches.iter().filter(|(_, is_on)| *is_on).map(|(name, _)| (*name, Value::Switch)),
    );
    if range.sort_order != SortOrder::None {
        options.push(("sort", Value::word(word_for(&SORTS, &range.sort_target))));
    }
    Settings::of(options)
}

fn key_and_extent(key: &Blob, end: &Blob) -> Option<(String, Extent)> {
    let extent = if end.is_empty() { Extent::Key } else { Extent::To(text(end)?) };
    Some((text(key)?, extent))
}

/// A key or value as text. A script cannot express one that is not valid UTF-8.
fn text(blob: &Blob) -> Option<String> {
    String::from_utf8(blob.0.to_vec()).ok()
}
