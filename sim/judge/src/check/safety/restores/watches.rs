//! Checks watches that resume on a restored cluster. A watch that resumes beyond the cluster's
//! revision continues a different history, and receives nothing until the cluster catches up.

use std::collections::BTreeMap;

use detsim_record::{Blob, Call, ClientId, History, OpId, Operation, Rule, Watch, WatchMessage};

use crate::check::report::{Evidence, Report};
use crate::check::safety::watch::delivered_up_to;
use crate::check::support::describe;
use crate::check::support::generations::{Owners, begun_at};

/// A client's position in the event stream of a key range.
struct Cursor<'a> {
    known: i64,
    generation: usize,
    operation: &'a Operation,
}

/// Follows every client that watches through all clusters of a run.
pub(super) fn check(history: &History, owners: &Owners<'_>, report: &mut Report) {
    let mut received: BTreeMap<OpId, Vec<&WatchMessage>> = BTreeMap::new();
    for watched in &history.watched {
        received.entry(watched.op).or_default().push(&watched.message);
    }
    let mut cursors: BTreeMap<(ClientId, &Blob, &Blob), Cursor<'_>> = BTreeMap::new();
    let (mut carried, mut refused) = (0, 0);
    for operation in &history.operations {
        let Call::Watch(watch) = &operation.call else { continue };
        let Some(messages) = received.get(&operation.id) else { continue };
        let Some(created) = messages.iter().find(|message| message.created) else { continue };
        let generation = owners.generation(operation);
        let who = (operation.client, &watch.key, &watch.range_end);
        let before = cursors.get(&who).filter(|before| {
            before.generation < generation && watch.start_revision == before.known + 1
        });
        if let Some(before) = before {
            carried += 1;
            let is_refused = messages.iter().any(|message| message.canceled);
            refused += usize::from(is_refused);
            let is_beyond = begun_at(history, generation).is_some_and(|begun| before.known > begun);
            if !is_refused && is_beyond && created.revision < before.known {
                let text = format!(
                    "{} resumes from revision {}, where {} had left off. The restored cluster \
                     accepts the watch, though it is only at revision {}",
                    describe::operation(operation),
                    watch.start_revision,
                    describe::operation(before.operation),
                    created.revision
                );
                let evidence = Evidence::of(&[before.operation, operation]);
                report.find(Rule::WatchAheadOfCluster, evidence, text);
            }
        }
        cursors.insert(who, Cursor { known: reached(watch, messages), generation, operation });
    }
    report.checked(
        &[Rule::WatchAheadOfCluster],
        carried,
        "watches that resumed in a restored cluster",
    );
    report.note(refused, "resumed watches that the restored cluster refused");
}

/// The revision up to which a watch has delivered all events.
fn reached(watch: &Watch, messages: &[&WatchMessage]) -> i64 {
    let mut known = watch.start_revision - 1;
    for message in messages {
        let from_now = || message.created && watch.start_revision == 0;
        let reported = delivered_up_to(message).or_else(|| from_now().then_some(message.revision));
        known = known.max(reported.unwrap_or(known));
    }
    known
}
