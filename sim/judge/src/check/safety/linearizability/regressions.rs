//! Finds linearizable operations that return an older revision than any operation that completed
//! before they began. The search would report only the first of them, and might run out of steps
//! before it. It also takes no account of what serializable reads and other local answers show.

use detsim_record::{History, Operation, Reply, Rule, words};

use super::items::met;
use crate::check::report::{Evidence, Violation};
use crate::check::support::real_time::HighestRevisions;
use detsim_spec::describe;

/// One violation for each such operation.
pub(super) fn find(history: &History) -> Vec<Violation> {
    let answered = history.operations.iter().filter_map(|it| Some((it, it.reply()?)));
    // The local answers of an external cluster may count the writes of its other clients.
    let shown = answered.clone().filter(|(it, _)| history.external.is_none() || is_ordered(it));
    let highest =
        HighestRevisions::of(shown.map(|(it, reply)| (reply.header.revision, it)).collect());
    let violation = |(later, reply): (&Operation, &Reply)| {
        let (revision, earlier) =
            highest.before(later).filter(|(revision, _)| met(reply).1 < *revision)?;
        let rule = match later.call.is_mutation() {
            _ if history.has_lost_quorum_data(earlier.invoked, later.completed) => Rule::LostWrite,
            true => Rule::WrongRevision,
            false => Rule::StaleRead,
        };
        let explanation = format!(
            "{} returned revision {}, though {} had reached revision {revision} and returned {} \
             before the former was invoked",
            describe::operation(later),
            reply.header.revision,
            describe::operation(earlier),
            words::duration(later.invoked.0 - earlier.completed.0)
        );
        Some(Violation { rule, evidence: Evidence::of(&[earlier, later]), explanation })
    };
    answered.filter(|(it, _)| is_ordered(it)).filter_map(violation).collect()
}

fn is_ordered(operation: &Operation) -> bool {
    operation.call.is_mutation() || operation.call.is_linearizable_read()
}
