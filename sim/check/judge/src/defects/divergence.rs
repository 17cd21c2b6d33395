//! Recognizes the known bugs of etcd that make a member skip, repeat or lose a write.
//!
//! After such a bug the member's revisions are wrong, so a finding may concern any later write. A
//! finding gets the bug's label only if the run matches the bug in the affected writes, the member
//! that falls behind, and the number of revisions. None of these bugs explains damage to a key that
//! was last written earlier.

use detsim_record::{Call, History, MemberIndex, Operation, Time};
use detsim_spec::model::{Refusal, Span};
use detsim_spec::outcomes::{Completion, completion, had_no_effect};
use detsim_spec::requests::{deletions, puts, ranges, revision_before};

use super::evidence::{Case, IN_PROGRESS, is_in_progress};
use crate::check::support::real_time::HighestRevisions;
use crate::check::support::writes::Writes;

/// A linearizable request that was served at an older revision than a request that had already
/// completed.
pub(super) struct Regression {
    /// The member that served the earlier request.
    ahead: MemberIndex,
    /// The member that served the later request, and when.
    behind: MemberIndex,
    at: Time,
    /// The number of revisions by which the later request is behind.
    revisions: usize,
}

/// All regressions of a history, in the order of invocation.
fn regressions(history: &History) -> Vec<Regression> {
    let requests = history.operations.iter().filter(|it| it.call.is_linearizable());
    let returned = requests.clone().filter_map(|it| Some((it.revision()?, it)));
    let highest = HighestRevisions::of(returned);
    let mut found = Vec::new();
    for later in requests {
        let Some(served_at) = revision_before(later) else { continue };
        if let Some((revision, earlier)) =
            highest.before(later).filter(|(highest, _)| served_at < *highest)
        {
            found.push(Regression {
                ahead: earlier.member,
                behind: later.member,
                at: later.completed,
                revisions: (revision - served_at) as usize,
            });
        }
    }
    found
}

/// The keys that a request may change.
fn written(call: &Call) -> impl Iterator<Item = Span<'_>> {
    puts(call).map(|put| Span::One(&put.key)).chain(deletions(call))
}

/// Whether a request reads or writes a key that a write may change.
fn shares_a_key(call: &Call, write: &Call) -> bool {
    let read = ranges(call).map(|range| range.span());
    read.chain(written(call)).any(|span| {
        written(write).any(|other| span.holds(other.start()) || other.holds(span.start()))
    })
}

/// Whether a writing transaction was refused because of the revision of a range in it.
fn is_refused_for_a_range(txn: &Operation) -> bool {
    matches!(completion(txn), Completion::Refused(Refusal::Compacted | Refusal::FutureRevision))
        && txn.call.is_mutation()
        && ranges(&txn.call).any(|range| range.revision > 0)
}

/// How many requests, from `txn` until the time `until`, may add a revision only where `txn` was
/// applied. A put does not count, because it adds one on every member.
fn dependent_writes(history: &History, txn: &Operation, until: Time) -> usize {
    let since = history.operations.iter().filter(|it| !it.precedes(txn) && it.invoked <= until);
    since.filter(|it| it.call.is_mutation() && !matches!(it.call, Call::Put(_))).count()
}

impl<'a> Case<'a> {
    /// Of the regressions that completed after the time `at`, the one that was invoked first.
    fn regression_after(&self, at: Time) -> Option<&Regression> {
        let all = self.cache.regressions.get_or_init(|| regressions(self.history));
        all.iter().find(|it| it.at > at)
    }

    /// The writes that a member may have been applying or saving at a time.
    fn writes_at(&self, at: Time) -> Vec<&'a Operation> {
        let all = self.history.operations.iter().filter(|it| is_in_progress(it, at));
        all.filter(|it| it.call.is_mutation() && !had_no_effect(it)).collect()
    }

    /// Whether a write was acknowledged, and the log is known to lack it.
    fn is_missing_from_the_log(&self, write: &Operation) -> bool {
        let log = &self.internals.committed;
        write.has_succeeded() && !log.is_empty() && !log.iter().any(|it| it.op == Some(write.id))
    }

    /// Whether the finding cites a read that lacks a put from before the time `before`, to a key
    /// that none of the `writes` touches. A put with a lease does not count, because the lease may
    /// have expired.
    fn lacks_older_data(&self, before: Time, writes: &[&Operation]) -> bool {
        let all = Writes::of(self.history, |_| true);
        self.cited().flat_map(|read| all.missed_by(read)).any(|(missed, put)| {
            let mut spans = writes.iter().flat_map(|it| written(&it.call));
            missed.completed < before && put.lease == 0 && !spans.any(|span| span.holds(&put.key))
        })
    }

    /// Whether the finding can result from a bug that affected one of the `writes` at the time
    /// `at`. The first regression after that time must satisfy `fits`. If clients saw no
    /// regression, the finding must be about a key of those writes. `writes` must be in the order
    /// of invocation.
    fn follows_from(
        &self,
        writes: &[&Operation],
        at: Time,
        fits: impl Fn(&Regression) -> bool,
    ) -> bool {
        let Some(first) = writes.first() else { return false };
        let is_about = |write: &&Operation| {
            self.cited().any(|it| it.id == write.id || shares_a_key(&it.call, &write.call))
        };
        let is_explained = match self.regression_after(at) {
            Some(regression) => fits(regression),
            None => writes.iter().any(is_about),
        };
        is_explained && !self.lacks_older_data(first.invoked, writes)
    }

    /// Whether a member may have skipped an entry in a crash. Each crash skips at most one entry.
    /// A skipped entry is still in the log, so the bug does not explain a write that the log lacks.
    pub fn skipped_an_entry_in_a_crash(&self) -> bool {
        self.crashes().filter(|(_, at)| *at <= self.finding.at).any(|(member, at)| {
            let writes = self.writes_at(at);
            let fits = |regression: &Regression| {
                let ends = self.facts().processes.ends(member);
                let crashes = ends.filter(|ended| (at..regression.at).contains(ended)).count();
                regression.behind == member && regression.revisions <= crashes
            };
            self.follows_from(&writes, at, fits)
                && !writes.iter().any(|it| self.is_missing_from_the_log(it))
        })
    }

    /// Whether the only member of a cluster crashed after it had acknowledged writes that were not
    /// in its WAL yet.
    pub fn lone_member_lost_unsaved_writes(&self) -> bool {
        let has_log = !self.internals.committed.is_empty();
        self.crashes().filter(|(member, at)| self.was_alone(*member, *at)).any(|(_, at)| {
            let mut writes = self.writes_at(at);
            // Without a log, any of these writes may have been lost.
            writes.retain(|it| !has_log || self.is_missing_from_the_log(it));
            self.follows_from(&writes, at, |it| it.revisions <= self.writes_at(at).len())
        })
    }

    /// Whether the member may have been the only one in its cluster: by the time of the finding,
    /// clients had asked to remove as many members as it had running peers.
    fn was_alone(&self, member: MemberIndex, at: Time) -> bool {
        let history = self.history;
        let peers = MemberIndex::below(history.members.len())
            .filter(|it| *it != member && history.process_at(*it, at).is_some());
        let removals = self.earlier().filter(|it| matches!(it.call, Call::MemberRemove { .. }));
        peers.count() <= removals.count()
    }

    /// Whether a member that crashed during a defragmentation may have applied the pending entries
    /// twice. Its revision is then ahead of its peers'.
    pub fn repeated_entries_after_a_defragmentation(&self) -> bool {
        self.crashes().any(|(member, at)| {
            let own = self.earlier().filter(|it| it.member == member);
            own.filter(|it| it.call == Call::Defragment && is_in_progress(it, at)).any(
                |defragmentation| {
                    let writes = self.writes_at(defragmentation.invoked);
                    self.follows_from(&writes, at, |regression| {
                        regression.ahead == member && regression.revisions <= writes.len()
                    })
                },
            )
        })
    }

    /// Whether a member's revision fell after it crashed while compacting a deletion, and its keys
    /// stayed intact.
    pub fn forgot_the_revision_of_a_compacted_deletion(&self) -> bool {
        self.crashes_after_compacting_a_deletion().any(|(member, at)| {
            self.regression_after(at).is_some_and(|it| it.behind == member)
                && !self.lacks_older_data(at.before(IN_PROGRESS), &[])
        })
    }

    /// Whether a writing transaction was refused because of the revision of a range in it, and
    /// other members applied it anyway. A member checks that range only while its own client waits.
    /// So the peers apply the transaction, and so does the member itself when it replays its log.
    /// Their revisions are then ahead.
    pub fn refused_transaction_was_applied(&self) -> bool {
        let history = self.history;
        let refused = history.operations.iter().filter(|it| is_refused_for_a_range(it));
        refused.filter(|txn| txn.invoked <= self.finding.at).any(|txn| {
            let fits = |regression: &Regression| {
                regression.behind == txn.member
                    && regression.revisions <= dependent_writes(history, txn, regression.at)
            };
            let mut appliers = history.processes.iter().filter(|process| {
                process.member != txn.member
                    || (txn.invoked..=self.finding.at).contains(&process.started)
            });
            appliers.any(|process| self.is_affected(process.member, self.finding.at))
                && self.follows_from(&[txn], txn.invoked, fits)
                && self.would_change_a_key(&txn.call)
                && !self.has_other_cause(txn.invoked)
        })
    }

    /// Whether a request puts a key, or deletes one that was put.
    fn would_change_a_key(&self, call: &Call) -> bool {
        let mut all = self.earlier().flat_map(|it| puts(&it.call));
        all.any(|put| written(call).any(|span| span.holds(&put.key)))
    }
}
