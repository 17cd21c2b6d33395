//! Finds linearizable operations that return an older revision than some operation that completed
//! before they began. The search would report only the first such operation, and might run out of
//! steps before reaching it. The search also ignores the revisions that serializable reads and
//! other local responses show.

use detsim_record::{History, Operation, Reply, Rule, words};

use super::Timeline;
use super::items::revisions_before;
use crate::check::report::{Evidence, Violation};
use crate::check::support::real_time::HighestRevisions;

/// Returns one violation for each operation whose revision goes back. A local response counts as
/// the earlier operation only if `timeline` allows its revision, because otherwise the local
/// response is the wrong one.
pub(super) fn find(history: &History, timeline: Option<&Timeline>) -> Vec<Violation> {
    let answered = history.operations.iter().filter_map(|it| Some((it, it.reply()?)));
    let shown = answered.clone().filter(|(earlier, reply)| {
        earlier.call.is_linearizable()
            || timeline.is_some_and(|it| it.may_exist_by(reply.header.revision, earlier.completed))
    });
    let highest = HighestRevisions::of(shown.map(|(it, reply)| (reply.header.revision, it)));
    let violation = |(later, reply): (&Operation, &Reply)| {
        let (revision, earlier) = highest
            .before(later)
            .filter(|(revision, _)| revisions_before(reply).high < *revision)?;
        let rule = if history.has_lost_quorum_data(earlier.invoked, later.completed) {
            Rule::LostWrite
        } else if later.call.is_mutation() {
            Rule::WrongRevision
        } else {
            Rule::StaleRead
        };
        let explanation = format!(
            "{later} returned revision {}, although {earlier} had returned revision {revision} \
             and had completed {} before op {} began",
            reply.header.revision,
            words::duration(later.invoked.0 - earlier.completed.0),
            later.id.0
        );
        Some(Violation { rule, evidence: Evidence::of(&[earlier, later]), explanation })
    };
    answered.filter(|(it, _)| it.call.is_linearizable()).filter_map(violation).collect()
}
