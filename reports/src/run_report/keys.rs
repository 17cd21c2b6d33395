//! The history of each key: its writes in revision order, each with its writer, whether it was
//! acknowledged, its log entry, and its readers.
//!
//! A write is known from three sources: its reply, the committed log, and reads or watches that
//! observe it. Findings often concern a write known from only one source, so all are kept, even if
//! they conflict.

use std::collections::{BTreeMap, BTreeSet};

use super::observed;
use crate::story::cited;
use detsim_record::{
    Blob, Body, Call, Command, DeleteRange, KeyValue, OpId, Operation, Part, Put, RunRecord, Txn,
    TxnOp, TxnOpReply, TxnReply,
};

/// Once a write has this many readers, only those that a finding cites are added. A key can be read
/// thousands of times, and each reader enlarges the report.
const READERS_MAX: usize = 12;

/// A put or deletion of one key.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Write {
    /// The cluster ID; 0 if unknown.
    pub cluster: u64,
    /// The revision; 0 for an unobserved write of unknown outcome.
    pub revision: i64,
    /// The value; `None` for a deletion.
    pub value: Option<Blob>,
    /// The operation that wrote it, as far as known.
    pub op: Option<OpId>,
    /// The writer got a successful reply.
    pub is_acknowledged: bool,
    /// Index and term of its log entry, where the log is known.
    pub entry: Option<(u64, u64)>,
    /// The description of a lease's expiry or revocation, if that caused the write. Otherwise it is
    /// empty.
    pub cause: String,
    /// The first operations that observed the write, and those that a finding cites.
    pub readers: Vec<OpId>,
    /// The number of times that a read or a watch observed the write.
    pub seen: usize,
}

/// Writes by key, ordered by cluster ID and revision. Puts that were never observed come last.
pub type Keys = BTreeMap<Blob, Vec<Write>>;

/// The log entry that produced a revision.
struct Entry {
    index: u64,
    term: u64,
    op: Option<OpId>,
    /// See [`Write::cause`].
    cause: String,
}

/// Log entries by cluster ID and revision.
type Entries = BTreeMap<(u64, i64), Entry>;

/// The cluster ID, revision and value of a write. Two sources that disagree on any of them yield
/// two writes.
type Version = (u64, i64, Option<Blob>);

/// What is known so far about the writes of each key.
type Rows = BTreeMap<Blob, BTreeMap<Version, Write>>;

/// Keys with the values that a request gave them. A deleted key has no value.
type Changes = Vec<(Blob, Option<Blob>)>;

/// Builds the history of every key that the run touched. `cited_ids` holds the operations that
/// findings cite as evidence.
pub fn keys(run: &RunRecord, cited_ids: &BTreeSet<OpId>) -> Keys {
    let entries = log_entries(run);
    let mut rows = Rows::new();
    for operation in &run.history.operations {
        add_acknowledged(&mut rows, operation);
    }
    for seen in observed::observations(&run.history) {
        let row = find_or_add(
            &mut rows,
            seen.key.clone(),
            (seen.cluster, seen.revision, seen.value.cloned()),
        );
        row.seen += 1;
        if row.readers.len() < READERS_MAX || cited_ids.contains(&seen.by) {
            row.readers.push(seen.by);
        }
    }
    add_logged(&mut rows, run, &entries);
    add_range_deletes(&mut rows, run, &entries);
    let mut keys = complete(rows, &entries, unknown_puts(run));
    // List the keys that a finding involves even if they were never written.
    for key in cited(run, cited_ids).flat_map(|operation| observed::touched(operation, usize::MAX))
    {
        keys.entry(key.clone()).or_default();
    }
    keys
}

/// Gives each write its log entry and its writer, as far as they are known, and appends the puts of
/// unknown outcome that nobody observed.
fn complete(rows: Rows, entries: &Entries, mut unknown: UnknownPuts) -> Keys {
    let mut keys = Keys::new();
    for (key, versions) in rows {
        let mut writes = Vec::new();
        for ((cluster, revision, value), row) in versions {
            let mut write = Write { cluster, revision, value, ..row };
            // An operation can observe a write twice, such as a transaction with two reads.
            write.readers.dedup();
            if let Some(entry) = entries.get(&(cluster, revision)) {
                write.entry = Some((entry.index, entry.term));
                write.op = write.op.or(entry.op);
                write.cause.clone_from(&entry.cause);
            }
            attribute(&mut write, &key, &mut unknown);
            writes.push(write);
        }
        keys.insert(key, writes);
    }
    add_never_seen(&mut keys, unknown);
    keys
}

/// Returns the row of a write, and creates it if no source has shown that write yet.
fn find_or_add(rows: &mut Rows, key: Blob, version: Version) -> &mut Write {
    rows.entry(key).or_default().entry(version).or_default()
}

/// Maps each cluster ID and revision to the log entry that created that revision.
fn log_entries(run: &RunRecord) -> Entries {
    let mut revisions: BTreeMap<(u64, u64), i64> = BTreeMap::new();
    for applied in &run.internals.applied {
        revisions.entry((applied.cluster, applied.index)).or_insert(applied.revision);
    }
    let mut entries = BTreeMap::new();
    for committed in &run.internals.committed {
        let at = (committed.cluster, committed.index);
        let Some(revision) = revisions.get(&at) else { continue };
        let before = revisions.range((committed.cluster, 0)..at).next_back();
        // A new cluster is at revision 1. An entry that did not raise the revision wrote no key.
        // A restored cluster begins at its backup's revision, which is not known here. Its first
        // applied entry is therefore taken for the origin of that revision.
        if before.map_or(1, |(_, before)| *before) >= *revision {
            continue;
        }
        let cause = match &committed.command {
            Command::LeaseExpired { id } => format!("lease {id} expired"),
            Command::Client(Call::LeaseRevoke { id }) => format!("lease {id} was revoked"),
            _ => String::new(),
        };
        let entry = Entry { index: committed.index, term: committed.term, op: committed.op, cause };
        entries.entry((committed.cluster, *revision)).or_insert(entry);
    }
    entries
}

/// Appends to `writes` what a transaction wrote, according to its response.
fn collect_txn_changes(txn: &Txn, reply: &TxnReply, writes: &mut Changes) {
    for (op, reply) in txn.branch(reply.succeeded).iter().zip(&reply.responses) {
        match (op, reply) {
            (TxnOp::Put(put), _) => writes.extend(put_change(put)),
            (TxnOp::DeleteRange(delete), TxnOpReply::DeleteRange { deleted, prev_kvs, .. }) => {
                collect_deletions(delete, *deleted, prev_kvs, writes);
            }
            (TxnOp::Txn(txn), TxnOpReply::Txn(reply)) => collect_txn_changes(txn, reply, writes),
            _ => {}
        }
    }
}

/// The key and value of a put, or `None` if the request does not show the value.
fn put_change(put: &Put) -> Option<(Blob, Option<Blob>)> {
    (!put.ignore_value).then(|| (put.key.clone(), Some(put.value.clone())))
}

/// Appends to `writes` the keys that the response to a delete shows to be gone.
fn collect_deletions(
    delete: &DeleteRange,
    deleted: i64,
    prev_kvs: &[KeyValue],
    writes: &mut Changes,
) {
    if deleted > 0 && delete.range_end.is_empty() {
        writes.push((delete.key.clone(), None));
    } else {
        writes.extend(prev_kvs.iter().map(|kv| (kv.key.clone(), None)));
    }
}

/// Adds the writes that an operation's reply acknowledges.
fn add_acknowledged(rows: &mut Rows, operation: &Operation) {
    let Some(reply) = operation.reply() else { return };
    let mut writes = Vec::new();
    match (&operation.call, &reply.body) {
        (Call::Put(put), _) => writes.extend(put_change(put)),
        (Call::DeleteRange(delete), Body::DeleteRange { deleted, prev_kvs }) => {
            collect_deletions(delete, *deleted, prev_kvs, &mut writes);
        }
        (Call::Txn(txn), Body::Txn(reply)) => collect_txn_changes(txn, reply, &mut writes),
        _ => {}
    }
    for (key, value) in writes {
        let row = find_or_add(rows, key, (reply.header.cluster_id, reply.header.revision, value));
        row.op = Some(operation.id);
        row.is_acknowledged = true;
    }
}

/// Adds the puts and the deletes of single keys that are in the log, including unacknowledged ones.
/// A transaction is left out, because its entry does not show which branch ran.
fn add_logged(rows: &mut Rows, run: &RunRecord, entries: &Entries) {
    for ((cluster, revision), entry) in entries {
        let Some(operation) = entry.op.and_then(|op| run.history.find_operation(op)) else {
            continue;
        };
        let (key, value) = match &operation.call {
            Call::Put(put) if !put.ignore_value => (put.key.clone(), Some(put.value.clone())),
            Call::DeleteRange(delete) if delete.range_end.is_empty() => (delete.key.clone(), None),
            _ => continue,
        };
        // The row only has to exist. `complete` takes its writer from the log entry.
        find_or_add(rows, key, (*cluster, *revision, value));
    }
}

/// Adds a deletion for each key that existed when a range delete covered it. This must run after
/// all puts were added. A range delete inside a transaction is not followed, so its deletions
/// appear only if a reply or a watch showed them.
fn add_range_deletes(rows: &mut Rows, run: &RunRecord, entries: &Entries) {
    let replied = run.history.operations.iter().filter_map(|operation| {
        let reply = operation.reply()?;
        // A delete that removed nothing replies with the revision of some other write.
        let deleted_nothing = matches!(reply.body, Body::DeleteRange { deleted: 0, .. });
        (!deleted_nothing).then_some((reply.header.cluster_id, reply.header.revision, operation))
    });
    let logged = entries.iter().filter_map(|((cluster, revision), entry)| {
        Some((*cluster, *revision, run.history.find_operation(entry.op?)?))
    });
    for (cluster, revision, operation) in replied.chain(logged) {
        let Call::DeleteRange(delete) = &operation.call else { continue };
        if delete.range_end.is_empty() {
            continue;
        }
        for (_, versions) in rows.iter_mut().filter(|(key, _)| delete.span().holds(key)) {
            // The key existed if its last known write in this cluster was a put. `None` sorts
            // before any value, so the range has exactly the writes of earlier revisions.
            let before = versions.range((cluster, 0, None)..(cluster, revision, None)).next_back();
            if before.is_some_and(|((_, _, value), _)| value.is_some()) {
                let row = versions.entry((cluster, revision, None)).or_default();
                row.op = Some(operation.id);
                row.is_acknowledged |= operation.has_succeeded();
            }
        }
    }
}

/// The puts whose outcome is unknown, by key and value.
type UnknownPuts = BTreeMap<(Blob, Blob), Vec<OpId>>;

fn unknown_puts(run: &RunRecord) -> UnknownPuts {
    let mut unknown = UnknownPuts::new();
    for operation in &run.history.operations {
        if !operation.is_indefinite() {
            continue;
        }
        for part in operation.call.parts() {
            if let Part::Put(put) = part
                && !put.ignore_value
            {
                let at = (put.key.clone(), put.value.clone());
                unknown.entry(at).or_default().push(operation.id);
            }
        }
    }
    unknown
}

/// If a write has no known writer, attributes it to the only matching put of unknown outcome. The
/// writer, whether known or attributed, is removed from the candidates in `unknown`.
fn attribute(write: &mut Write, key: &Blob, unknown: &mut UnknownPuts) {
    let Some(value) = &write.value else { return };
    let Some(ops) = unknown.get_mut(&(key.clone(), value.clone())) else { return };
    match (write.op, ops.as_slice()) {
        (Some(writer), _) => ops.retain(|op| *op != writer),
        (None, [_]) => write.op = ops.pop(),
        (None, _) => {}
    }
}

/// Appends the writes of unknown outcome that were never observed. An operation that is known to
/// have written any key is skipped: its remaining puts may be in a branch that did not run.
fn add_never_seen(keys: &mut Keys, unknown: UnknownPuts) {
    let known: BTreeSet<OpId> = keys.values().flatten().filter_map(|write| write.op).collect();
    for ((key, value), ops) in unknown {
        let writes = keys.entry(key).or_default();
        writes.extend(ops.into_iter().filter(|op| !known.contains(op)).map(|op| Write {
            value: Some(value.clone()),
            op: Some(op),
            ..Write::default()
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::samples::{RecordBuilder, stale_read};

    #[test]
    fn writes_are_in_revision_order_with_writer_and_readers() {
        let run = stale_read();
        let keys = keys(&run, &BTreeSet::from([OpId(4)]));
        let rows: Vec<(i64, Option<OpId>, bool, usize)> = keys[&Blob::text("x")]
            .iter()
            .map(|write| (write.revision, write.op, write.is_acknowledged, write.seen))
            .collect();
        assert_eq!(
            rows,
            [
                (2, Some(OpId(0)), true, 2),
                (3, Some(OpId(2)), true, 1),
                (0, Some(OpId(5)), false, 0)
            ]
        );
        assert_eq!(keys[&Blob::text("x")][1].entry, Some((4, 3)));
    }

    #[test]
    fn an_observed_write_is_attributed_to_its_only_possible_writer() {
        let mut history = RecordBuilder::new(1);
        let put = history.put(0, 10, "k", "v");
        history.unknown(put, 20);
        let get = history.get(0, 30, "k");
        history.read(get, 40, 2, "k", Some(("v", 2)));
        let keys = keys(&history.run, &BTreeSet::new());
        let write = &keys[&Blob::text("k")][0];
        assert_eq!((write.revision, write.op, write.is_acknowledged), (2, Some(put), false));
        assert_eq!(write.readers, [get]);
        assert_eq!(keys[&Blob::text("k")].len(), 1);
    }

    #[test]
    fn a_put_that_keeps_the_value_is_not_listed_as_writing_an_empty_one() {
        let put = Put { key: Blob::text("k"), ignore_value: true, ..Put::default() };
        let txn = Txn { success: vec![TxnOp::Put(put)], ..Txn::default() };
        let responses = vec![TxnOpReply::Put { revision: 2, prev_kv: None }];
        let reply = TxnReply { succeeded: true, responses };
        let mut writes = Vec::new();
        collect_txn_changes(&txn, &reply, &mut writes);
        assert_eq!(writes, []);
    }

    #[test]
    fn a_key_in_a_finding_is_listed_even_if_never_written() {
        let mut history = RecordBuilder::new(1);
        let requested = history.get(0, 10, "k");
        history.get(0, 20, "l");
        let keys = keys(&history.run, &BTreeSet::from([requested]));
        assert_eq!(keys, Keys::from([(Blob::text("k"), Vec::new())]));
    }

    #[test]
    fn a_range_delete_removes_existing_keys() {
        let mut history = RecordBuilder::new(1);
        for (at, key) in [(10, "a"), (20, "b"), (30, "z")] {
            let put = history.put(0, at, key, "v");
            history.wrote(put, at + 5, i64::try_from(at).unwrap() / 10 + 1);
        }
        let delete = history.delete(0, 40, "a", "c");
        history.deleted(delete, 45, 5, 2);
        let keys = keys(&history.run, &BTreeSet::new());
        let last = |key: &str| keys[&Blob::text(key)].last().unwrap().clone();
        assert_eq!((last("a").revision, last("a").value, last("a").op), (5, None, Some(delete)));
        assert_eq!(last("b").value, None);
        assert!(last("z").value.is_some());
    }
}
