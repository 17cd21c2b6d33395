//! Finds operations that return an older revision than an operation that completed before they
//! began. Each violates linearizability by itself. The general search would report only the first
//! of them, and might exhaust its budget before reaching it.

use detsim_record::{History, Rule, words};

use super::items::{Claim, Item};
use crate::check::report::{Evidence, Violation};
use crate::check::support::describe;
use crate::check::support::real_time::HighestRevisions;

/// One violation for each such operation. `required` is in the order of invocation.
pub(super) fn find(history: &History, required: &[Item<'_>]) -> Vec<Violation> {
    let returned = required.iter().filter_map(|it| Some((reached(it), it.operation?)));
    let highest = HighestRevisions::of(returned.collect());
    let mut found = Vec::new();
    for item in required {
        if let (Some(later), Claim::Reply(reply)) = (item.operation, item.claim)
            && let Some((revision, earlier)) = highest.before(later)
            && item.met.1 < revision
        {
            // A read is merely stale as long as the cluster still has what it missed.
            let is_lost = later.call.is_mutation()
                || history.has_lost_quorum_data(earlier.invoked, later.completed);
            found.push(Violation {
                rule: if is_lost { Rule::LostWrite } else { Rule::StaleRead },
                evidence: Evidence::of(&[earlier, later]),
                explanation: format!(
                    "{} returned revision {}, though {} had reached revision {revision} and \
                     returned {} before the former was invoked",
                    describe::operation(later),
                    reply.header.revision,
                    describe::operation(earlier),
                    words::duration(later.invoked.0 - earlier.completed.0)
                ),
            });
        }
    }
    found
}

/// The lowest revision that the store can have had after an operation.
fn reached(item: &Item<'_>) -> i64 {
    match item.claim {
        Claim::Reply(reply) if item.met.0 == item.met.1 => reply.header.revision,
        _ => item.met.0,
    }
}
