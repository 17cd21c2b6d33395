//! Checks clients that keep a cache across a restore, and resume their watch at the revision that
//! they had reached in the old cluster. If that revision is beyond the snapshot, the restored
//! cluster has a different history from the snapshot on. It must refuse the watch, so that the
//! client lists its keys again.

use std::collections::BTreeMap;

use detsim_record::{Blob, Call, ClientId, History, Operation, Rule};
use detsim_spec::watches::{delivered_up_to, position, responses};

use crate::check::report::Report;
use crate::check::safety::linearizability::Timeline;
use crate::check::stores::{Owners, initial_revision};

/// A client's position in the event stream of a key range.
struct Cursor<'a> {
    /// The revision up to which the client knows the keys.
    known: i64,
    /// The store that `operation` went to.
    store: usize,
    /// The range or watch that brought the client to `known`.
    operation: &'a Operation,
}

/// Follows each watching client through all clusters of a run.
pub(super) fn check(
    history: &History,
    owners: &Owners<'_>,
    timelines: &[Option<&Timeline>],
    report: &mut Report,
) {
    let received = responses(history);
    let mut cursors: BTreeMap<(ClientId, &Blob, &Blob), Cursor<'_>> = BTreeMap::new();
    let mut resumed = 0;
    let mut refused = 0;
    for operation in &history.operations {
        let cursor = |known| Cursor { known, store: owners.store_of(operation), operation };
        if let (Call::Range(list), Some(reply)) = (&operation.call, operation.reply()) {
            cursors.insert(
                (operation.client, &list.key, &list.range_end),
                cursor(reply.header.revision),
            );
        }
        let (Call::Watch(watch), Some(messages)) = (&operation.call, received.get(&operation.id))
        else {
            continue;
        };
        let store = owners.store_of(operation);
        let cache = (operation.client, &watch.key, &watch.range_end);
        let previous = cursors.insert(cache, cursor(position(watch, messages)));
        // Only a watch that resumes exactly where the client had stopped in an older cluster is
        // checked.
        let before = previous.filter(|it| it.store < store && watch.start_revision == it.known + 1);
        let Some((before, restored_at)) = before.zip(initial_revision(history, store)) else {
            continue;
        };
        resumed += 1;
        if messages.iter().any(|it| it.message.compact_revision > 0) {
            refused += 1;
            continue;
        }
        // The cache is stale if either cluster changed the watched keys between the snapshot and
        // the client's position. A cluster without a timeline shows no changes.
        let has_changes = |timeline: &Timeline| {
            let span = watch.span();
            timeline.model.changes_in(span, restored_at + 1, before.known).next().is_some()
        };
        let differs =
            [before.store, store].iter().any(|it| timelines[*it].is_some_and(has_changes));
        // A restore that bumps the revision marks all earlier ones as compacted, so a watch from
        // one of them must not be served.
        let is_compacted = before.known < restored_at && history.restored[store - 1].bumped > 0;
        let is_served = messages.iter().any(|it| delivered_up_to(&it.message).is_some());
        // The cluster has reached at least its initial revision, and that of its first response.
        let revision = messages[0].message.revision;
        let (rule, reason) = if restored_at.max(revision) < before.known {
            (Rule::WatchAheadOfCluster, format!("the cluster is only at revision {revision}"))
        } else if differs {
            (
                Rule::StaleCache,
                format!(
                    "the watched keys have had a different history since revision {restored_at}"
                ),
            )
        } else if is_compacted && is_served {
            (Rule::StaleCache, format!("the restore has compacted revision {restored_at}"))
        } else {
            continue;
        };
        let text = format!(
            "{operation} resumes where {} had left off. The restored cluster accepts the watch, \
             although {reason}",
            before.operation
        );
        report.find_in(rule, &[before.operation, operation], text);
    }
    let rules = [Rule::WatchAheadOfCluster, Rule::StaleCache];
    report.count_and_list(&rules, resumed, "client caches kept across a snapshot restore");
    report.list_checked(
        refused,
        "client caches whose watch the restored cluster refused as compacted",
    );
}
