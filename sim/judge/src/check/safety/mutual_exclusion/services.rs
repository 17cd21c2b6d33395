//! Extracts ownership facts from responses of the `Lock` and `Election` services. These responses
//! rarely give the revision at which a fact held, so it is bounded by earlier and later responses.

use detsim_record::{Blob, Body, ConcurrencyCall, History, Operation, Time};

use super::facts::{Facts, Vacancy};
use crate::check::support::completion::{Completion, completion};
use crate::check::support::concurrency::{Entrants, requested};

/// The revisions in responses.
struct Revisions {
    /// By completion, the highest so far.
    before: Vec<(Time, i64)>,
    /// By invocation, the lowest of all linearizable operations from then on.
    after: Vec<(Time, i64)>,
}

impl Revisions {
    fn of(history: &History) -> Revisions {
        let (mut before, mut after) = (Vec::new(), Vec::new());
        for operation in &history.operations {
            let Completion::Answered(reply) = completion(operation) else { continue };
            before.push((operation.completed, reply.header.revision));
            if operation.call.is_mutation() || operation.call.is_linearizable_read() {
                after.push((operation.invoked, reply.header.revision));
            }
        }
        before.sort_unstable();
        after.sort_unstable();
        (1..before.len()).for_each(|at| before[at].1 = before[at].1.max(before[at - 1].1));
        (1..after.len()).rev().for_each(|at| after[at - 1].1 = after[at - 1].1.min(after[at].1));
        Revisions { before, after }
    }

    /// A revision that the cluster had reached when the operation was invoked.
    fn before(&self, operation: &Operation) -> Option<i64> {
        let count = self.before.partition_point(|it| it.0 <= operation.invoked);
        Some(self.before[..count].last()?.1)
    }

    /// A revision that it had not passed when the operation completed.
    fn after(&self, operation: &Operation) -> Option<i64> {
        Some(self.after.get(self.after.partition_point(|it| it.0 < operation.completed))?.1)
    }
}

impl<'a> Facts<'a> {
    /// Records what the services' responses prove.
    pub(super) fn served(&mut self, history: &'a History) {
        let mut served = history
            .operations
            .iter()
            .filter_map(|it| match completion(it) {
                Completion::Answered(reply) => Some((it, requested(it)?, reply)),
                _ => None,
            })
            .peekable();
        if served.peek().is_none() {
            return;
        }
        let (revisions, entrants) = (Revisions::of(history), Entrants::of(history));
        for (operation, requested, reply) in served {
            let prefix = Blob([&requested.name().0, &b"/"[..]].concat().into());
            let at = reply.header.revision;
            // From which token to which, and at which revision, there was no contender.
            let mut absent = Vec::new();
            match (requested, &reply.body) {
                (ConcurrencyCall::Unlock(it), _) => self.absent(&it.key(), at, operation),
                (ConcurrencyCall::Resign { create_revision: own, .. }, _) => {
                    absent.push((*own, *own, at))
                }
                (_, Body::Leader(kv)) => absent.push((0, kv.create_revision - 1, at)),
                (_, Body::Observed(all)) => {
                    for it in all {
                        self.present(
                            &it.kv.key,
                            it.kv.create_revision,
                            it.kv.mod_revision,
                            operation,
                        );
                        absent.push((0, it.kv.create_revision - 1, it.revision));
                    }
                }
                // The header is from the campaign's start. Its rivals are gone in later replies.
                (_, Body::Acquired { create_revision: Some(own), .. }) => {
                    absent.extend(revisions.after(operation).map(|at| (0, own - 1, at)));
                }
                // The response lacks the token. A new key's exceeds all revisions before the call.
                (_, Body::Acquired { key, .. }) if entrants.is_first(operation, key) => {
                    absent.extend(revisions.before(operation).map(|newest| (0, newest, at)));
                }
                _ => {}
            }
            if self.contests.contains(&prefix) {
                let vacancy = |(from, to, revision)| Vacancy {
                    prefix: prefix.clone(),
                    from,
                    to,
                    revision,
                    operation,
                };
                self.vacancies.extend(absent.into_iter().map(vacancy));
            }
        }
    }
}
