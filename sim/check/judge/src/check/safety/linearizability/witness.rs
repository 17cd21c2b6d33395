//! Verifies linearizability in one pass, using the raft log's order as the candidate linearization
//! (the witness). The model applies the entries one by one. Every reply must match the model's, and
//! the order must respect real time.
//!
//! Writes are placed in log order. A read, or a request refused without an entry, goes into the
//! first gap between entries where the state matches its outcome and that follows all operations
//! that returned before its invocation. The first such gap is always optimal. If there is none, the
//! answer is wrong.

use std::cmp::Reverse;

use detsim_record::{
    Call, Command, Committed, History, Internals, Moment, OpId, Operation, Rule, words,
};
use detsim_spec::answers::Disagreement;
use detsim_spec::errors::error_of;
use detsim_spec::model::{Answer, Model, Refusal};
use detsim_spec::outcomes::{Completion, completion};

use super::timeline::{Basis, Timeline};
use crate::check::report::{Evidence, Violation};
use crate::check::support::addresses;
use crate::check::support::attribution::{doubt, is_same_request};
use crate::check::support::progress::{Effect, syncs_first};
use crate::check::support::replay::Replay;

/// The result of verifying the log.
pub(super) struct WitnessResult {
    /// The order that the log claims.
    pub timeline: Timeline,
    /// The violations that contradict this order. Empty if the order is verified.
    pub violations: Vec<Violation>,
    /// The number of operations that were placed in the order.
    pub placed: usize,
    /// The number of log entries that were applied.
    pub entries: usize,
}

/// Verifies the log's order. `Err` explains why the log is unusable as a witness. That includes a
/// log that contradicts the history, if its entries may have been matched to the wrong operations.
pub(super) fn verify(history: &History, internals: &Internals) -> Result<WitnessResult, String> {
    let entries = usable(history, internals)?;
    let mut pass = Pass::new(history, entries, Replay::new(history, internals));
    pass.match_entries();
    pass.report_missing_entries();
    pass.queue_unlogged();
    pass.fill_gap(0);
    for (position, entry) in entries.iter().enumerate() {
        pass.apply(position, entry);
        pass.fill_gap(position + 1);
    }
    pass.report_unplaced();
    let placed = pass.order.len();
    pass.check_real_time();
    if pass.violations.is_empty() {
        pass.timeline.basis = Basis::VerifiedLog;
        if syncs_first(history) {
            pass.timeline.note_entry_times(entries);
        }
    } else if let Some(doubt) = doubt(history, internals) {
        return Err(format!("{}, but {doubt}", pass.violations[0].explanation));
    }
    Ok(WitnessResult {
        timeline: pass.timeline,
        violations: pass.violations,
        placed,
        entries: entries.len(),
    })
}

/// The committed log, if it belongs to a single cluster and is complete from its first entry.
fn usable<'a>(history: &History, internals: &'a Internals) -> Result<&'a [Committed], String> {
    let entries = internals.committed.as_slice();
    let Some(first) = entries.first() else {
        return Err("no log was recorded".to_owned());
    };
    if entries.iter().any(|entry| entry.cluster != first.cluster) {
        return Err("the run has several clusters, each with its own log".to_owned());
    }
    for (position, entry) in entries.iter().enumerate() {
        if entry.index != position as u64 + 1 {
            return Err(format!("the recorded log lacks entry {}", position + 1));
        }
        if entry.op.is_some_and(|op| history.find_operation(op).is_none()) {
            return Err(format!("entry {} belongs to an unknown operation", entry.index));
        }
    }
    Ok(entries)
}

/// Where an operation is in the order, relative to a log entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Slot {
    /// In the gap before the entry.
    Gap,
    /// The operation is the entry.
    Entry,
}

/// An operation in the final order.
#[derive(Clone, Copy)]
struct Placed {
    /// The position of the log entry that `slot` refers to.
    position: usize,
    slot: Slot,
    op: OpId,
    invoked: Moment,
    returned: Moment,
}

/// The state of the one pass over the log.
struct Pass<'a> {
    history: &'a History,
    entries: &'a [Committed],
    replay: Replay<'a>,
    timeline: Timeline,
    violations: Vec<Violation>,
    /// The time by which each gap ends: the earliest return among the operations of later entries.
    gap_ends: Vec<Moment>,
    /// The time before which the current gap cannot begin: the latest invocation among the
    /// operations of applied entries.
    gap_start: Moment,
    /// The reads that are not yet open, sorted by the revision in their replies. The next read is
    /// at the end.
    reads: Vec<&'a Operation>,
    /// The refused requests that are not yet open, sorted by invocation. The next request is at the
    /// end.
    refused: Vec<&'a Operation>,
    /// Operations ready to place, by invocation, each with its mismatch in the last gap tried.
    open: Vec<(&'a Operation, Option<Disagreement>)>,
    /// All operations without a log entry, sorted by return. Those before `next_return` are
    /// settled.
    by_return: Vec<&'a Operation>,
    next_return: usize,
    /// For each operation without an entry, whether it has been placed or reported.
    is_settled: Vec<bool>,
    /// The operations that have been placed so far.
    order: Vec<Placed>,
    /// The entry of each operation, if any.
    entry_of: Vec<Option<usize>>,
}

impl<'a> Pass<'a> {
    fn new(history: &'a History, entries: &'a [Committed], replay: Replay<'a>) -> Pass<'a> {
        let mut gap_ends = vec![Moment::NEVER; entries.len() + 1];
        for (position, entry) in entries.iter().enumerate().rev() {
            let returned = entry.op.map_or(Moment::NEVER, |op| returned(history.operation(op)));
            gap_ends[position] = gap_ends[position + 1].min(returned);
        }
        Pass {
            history,
            entries,
            replay,
            timeline: Timeline::new(Model::of(history), Basis::ContradictedLog),
            violations: Vec::new(),
            gap_ends,
            gap_start: Moment::default(),
            reads: Vec::new(),
            refused: Vec::new(),
            open: Vec::new(),
            by_return: Vec::new(),
            next_return: 0,
            is_settled: vec![false; history.operations.len()],
            order: Vec::with_capacity(history.operations.len()),
            entry_of: vec![None; history.operations.len()],
        }
    }

    fn violate(&mut self, rule: Rule, operations: &[&Operation], explanation: String) {
        self.violations.push(Violation { rule, evidence: Evidence::of(operations), explanation });
    }

    /// Fills `entry_of`, and reports duplicate and premature entries.
    fn match_entries(&mut self) {
        for (position, entry) in self.entries.iter().enumerate() {
            let Some(op) = entry.op else { continue };
            let operation = self.history.operation(op);
            if let Some(first) = self.entry_of[self.history.position(op)].replace(position) {
                let first = self.entries[first].index;
                let text = format!(
                    "{operation} is in the log twice, as entries {first} and {}",
                    entry.index
                );
                self.violate(Rule::DoubleWrite, &[operation], text);
            }
            if operation.invoked > entry.at {
                let text = format!(
                    "{operation} was applied as entry {} before it was invoked",
                    entry.index
                );
                self.violate(Rule::RealTimeOrder, &[operation], text);
            }
        }
    }

    /// Whether the operation has a log entry. `match_entries` must have run.
    fn is_logged(&self, operation: &Operation) -> bool {
        self.entry_of[self.history.position(operation.id)].is_some()
    }

    /// Reports the acknowledged writes that have no entry.
    fn report_missing_entries(&mut self) {
        for operation in &self.history.operations {
            if !self.is_logged(operation)
                && operation.call.is_mutation()
                && operation.has_succeeded()
            {
                // Entries are matched to requests by content, so this write's entry may have been
                // given to an equal request.
                let may_be_own = |entry: &Committed| {
                    (operation.invoked..=operation.completed).contains(&entry.at)
                        && matches!(&entry.command, Command::Client(it) if *it == operation.call)
                };
                let (rule, fact) = if self.entries.iter().any(may_be_own) {
                    (Rule::WrongReply, "got a response that no log entry of its own explains")
                } else {
                    (Rule::LostWrite, "was acknowledged but is not in the log")
                };
                self.violate(rule, &[operation], format!("{operation} {fact}"));
            }
        }
    }

    /// Collects and sorts the operations to place in gaps. A refusal that does not depend on the
    /// state needs no gap, and is checked here.
    fn queue_unlogged(&mut self) {
        for operation in &self.history.operations {
            if self.is_logged(operation) {
                continue;
            }
            let is_read = operation.call.is_linearizable_read();
            match completion(operation) {
                Completion::Answered(_) if is_read => {
                    self.reads.push(operation);
                    self.by_return.push(operation);
                }
                Completion::Refused(refusal) if is_read || operation.call.is_mutation() => {
                    if !refusal.is_static() {
                        self.refused.push(operation);
                        self.by_return.push(operation);
                    } else if !self.timeline.model.refusals(&operation.call).contains(&refusal) {
                        self.report_unplaceable(operation, needless_refusal(operation));
                    }
                }
                _ => {}
            }
        }
        // `fill_gap` pops from the end. A refusal has no revision, so only its invocation counts.
        let descending =
            |unlogged: &&Operation| Reverse((revision_of(unlogged), unlogged.invocation()));
        self.reads.sort_by_key(descending);
        self.refused.sort_by_key(descending);
        self.by_return.sort_by_cached_key(|operation| operation.completion());
    }

    /// Adds an operation to the order.
    fn push(&mut self, operation: &Operation, position: usize, slot: Slot) {
        self.order.push(Placed {
            position,
            slot,
            op: operation.id,
            invoked: operation.invocation(),
            returned: returned(operation),
        });
    }

    /// Applies an entry and compares the result with its operation's outcome.
    fn apply(&mut self, position: usize, entry: &'a Committed) {
        let before = self.timeline.model.revision();
        let result = self.replay.apply(&mut self.timeline.model, entry);
        let revision = self.timeline.model.revision();
        self.timeline
            .effects
            .push(Effect { revision, has_succeeded: matches!(result, Some(Ok(_))) });
        if revision != before {
            self.close_revision(position);
        }
        if let Some(op) = entry.op {
            let operation = self.history.operation(op);
            self.gap_start = self.gap_start.max(operation.invocation());
            self.push(operation, position, Slot::Entry);
            self.check_outcome(operation, entry, result);
        } else if let Command::Client(call) = &entry.command
            && call.is_mutation()
            // Members compact, and register for discovery, without any client of the history.
            && !matches!(call, Call::Compact { .. })
            && !is_registration(self.history, call)
        {
            let explanation =
                format!("no client sent log entry {} ({})", entry.index, words::call(call));
            let evidence = Evidence::internal(Vec::new(), entry.at);
            self.violations.push(Violation { rule: Rule::UnowedWrite, evidence, explanation });
        }
        self.timeline.note_step(self.gap_start.at, self.gap_start.at);
    }

    /// Compares an operation with its log entry and with the model's `result`, which is `None` if
    /// the entry had no effect.
    fn check_outcome(
        &mut self,
        operation: &'a Operation,
        entry: &Committed,
        result: Option<Result<Answer, Refusal>>,
    ) {
        let Some(result) = result else {
            if operation.has_succeeded() && operation.call.is_mutation() {
                let text = format!(
                    "{operation} was acknowledged, but its log entry {} had no effect",
                    entry.index
                );
                self.violate(Rule::LostWrite, &[operation], text);
            }
            return;
        };
        let Command::Client(call) = &entry.command else { return };
        if !is_same_request(call, &operation.call) {
            let text = format!(
                "{operation} differs from its log entry {}, which holds {}",
                entry.index,
                words::call(call)
            );
            self.violate(Rule::AlteredWrite, &[operation], text);
        }
        if let Some(found) = self.timeline.model.disagreement(call, &result, completion(operation))
        {
            let text = format!("{operation} is log entry {}: {}", entry.index, found.text);
            self.violate(found.rule, &[operation], text);
        }
    }

    /// Places the unlogged operations that fit into the gap before entry `gap`.
    fn fill_gap(&mut self, gap: usize) {
        let revision = self.timeline.model.revision();
        let gap_end = self.gap_ends[gap];
        let already_open = self.open.len();
        while let Some(unlogged) = self.reads.pop_if(|unlogged| revision_of(unlogged) <= revision) {
            self.open.push((unlogged, None));
        }
        while let Some(unlogged) = self.refused.pop_if(|unlogged| unlogged.invocation() <= gap_end)
        {
            self.open.push((unlogged, None));
        }
        if self.open.len() > already_open {
            self.open.sort_by_key(|(unlogged, _)| unlogged.invocation());
        }
        // An operation may go into this gap only if everything that returned before its invocation
        // is already placed.
        for (operation, mut mismatch) in std::mem::take(&mut self.open) {
            if operation.invocation() <= gap_end.min(self.advance_to_unsettled_return()) {
                mismatch = self.mismatch(operation);
                if mismatch.is_none() {
                    self.place_in_gap(operation, gap);
                    continue;
                }
            }
            match (completion(operation), mismatch) {
                // A refusal that returned before this gap began fits no later gap either.
                (Completion::Refused(_), _) if operation.completion() < self.gap_start => {
                    self.report_unplaceable(operation, needless_refusal(operation));
                }
                // Nor does a read with wrong content, which must not hold up the reads after it.
                (Completion::Answered(_), Some(mismatch))
                    if self.timeline.model.refusals(&operation.call).is_empty() =>
                {
                    self.report_unplaceable(operation, mismatch);
                }
                // Any other read stays open until `close_revision` settles it.
                (_, mismatch) => self.open.push((operation, mismatch)),
            }
        }
    }

    /// The earliest return time among unsettled unlogged operations. Advances `next_return`.
    fn advance_to_unsettled_return(&mut self) -> Moment {
        while let Some(operation) = self.by_return.get(self.next_return) {
            if !self.is_settled[self.history.position(operation.id)] {
                return operation.completion();
            }
            self.next_return += 1;
        }
        Moment::NEVER
    }

    /// Places an unlogged operation in this gap.
    fn place_in_gap(&mut self, operation: &Operation, gap: usize) {
        self.is_settled[self.history.position(operation.id)] = true;
        self.push(operation, gap, Slot::Gap);
    }

    /// How the outcome of an operation without a log entry differs from the model's in the current
    /// state. `None` if they agree.
    fn mismatch(&self, unlogged: &Operation) -> Option<Disagreement> {
        let model = &self.timeline.model;
        let call = &unlogged.call;
        let result = match model.refusals(call).first() {
            Some(refusal) => Err(*refusal),
            // The only writes that are placed in gaps are refused ones.
            None if call.is_mutation() => return Some(needless_refusal(unlogged)),
            None => Ok(model.read_at(call, model.revision())),
        };
        model.disagreement(call, &result, completion(unlogged))
    }

    /// Handles the reads of the old revision that are still unplaced after the entry at `position`
    /// has made a new revision. A read with correct content goes into the old revision's last gap,
    /// so that `check_real_time` reports it as stale.
    fn close_revision(&mut self, position: usize) {
        for (unlogged, mismatch) in std::mem::take(&mut self.open) {
            let Completion::Answered(reply) = completion(unlogged) else {
                self.open.push((unlogged, mismatch));
                continue;
            };
            let call = &unlogged.call;
            let mismatch = mismatch.or_else(|| {
                let expected = self.timeline.model.read_at(call, reply.header.revision);
                expected.disagreement(call, reply)
            });
            match mismatch {
                None => self.place_in_gap(unlogged, position),
                Some(mismatch) => self.report_unplaceable(unlogged, mismatch),
            }
        }
    }

    /// Reports an unlogged operation that fits no gap.
    fn report_unplaceable(&mut self, operation: &Operation, found: Disagreement) {
        self.is_settled[self.history.position(operation.id)] = true;
        self.violations.push(Violation::of(operation, found));
    }

    /// Reports the unlogged operations still unplaced at the end of the log.
    fn report_unplaced(&mut self) {
        // A wrong reply blocks the operations after it, which may be correct. So remove the wrong
        // replies and try again.
        while self.open.iter().any(|(_, mismatch)| mismatch.is_some()) {
            for (unlogged, mismatch) in std::mem::take(&mut self.open) {
                match mismatch {
                    Some(mismatch) => self.report_unplaceable(unlogged, mismatch),
                    None => self.open.push((unlogged, None)),
                }
            }
            self.fill_gap(self.entries.len());
        }
        for (unlogged, _) in std::mem::take(&mut self.open) {
            let found = Disagreement {
                rule: Rule::RealTimeOrder,
                text: "it must follow another operation that could not be linearized".to_owned(),
            };
            self.report_unplaceable(unlogged, found);
        }
        let newest = self.timeline.model.revision();
        for unlogged in std::mem::take(&mut self.reads) {
            let text = format!(
                "{unlogged} returned revision {}, but the log reaches only revision {newest}",
                revision_of(unlogged)
            );
            self.violate(Rule::WrongRevision, &[unlogged], text);
        }
    }

    /// Checks that no operation is ordered after one that was invoked after it returned. Empties
    /// `order`.
    fn check_real_time(&mut self) {
        let mut order = std::mem::take(&mut self.order);
        order.sort_by_key(|placed| (placed.position, placed.slot, placed.invoked));
        // `last` is the operation with the latest invocation so far. It is reported at most once.
        let mut last: Option<Placed> = None;
        let mut blamed: Option<OpId> = None;
        for placed in order {
            if let Some(last) = last
                && placed.returned < last.invoked
                && blamed != Some(last.op)
            {
                blamed = Some(last.op);
                self.report_inversion(last, placed);
            }
            if last.is_none_or(|last| placed.invoked > last.invoked) {
                last = Some(placed);
            }
        }
    }

    /// Reports two operations whose order contradicts real time: `ordered_late` had returned before
    /// `ordered_early` was invoked.
    fn report_inversion(&mut self, ordered_early: Placed, ordered_late: Placed) {
        let early = self.history.operation(ordered_early.op);
        let late = self.history.operation(ordered_late.op);
        let is_read = |operation: &Operation| {
            !self.is_logged(operation) && operation.call.is_linearizable_read()
        };
        let gap = words::duration(ordered_early.invoked.at.0 - ordered_late.returned.at.0);
        let (rule, text) = match (is_read(early), is_read(late)) {
            (true, _) => (
                Rule::StaleRead,
                format!(
                    "{early} does not see {late}, which had returned {gap} before the \
                     read was invoked"
                ),
            ),
            (false, true) => (
                Rule::RealTimeOrder,
                format!(
                    "{late} sees {early}, which was invoked {gap} after the read had \
                     returned"
                ),
            ),
            (false, false) => (
                Rule::RealTimeOrder,
                format!(
                    "{early} takes effect before {late}, which had returned {gap} before \
                     the former was invoked"
                ),
            ),
        };
        self.violate(rule, &[late, early], text);
    }
}

/// The revision in the reply to an operation; 0 for a refusal.
fn revision_of(operation: &Operation) -> i64 {
    operation.revision().unwrap_or(0)
}

/// What is wrong with a refusal that no state explains.
fn needless_refusal(refused: &Operation) -> Disagreement {
    let text = format!(
        "it failed with an error that does not apply: {}",
        error_of(refused).expect("a refusal has a text")
    );
    Disagreement { rule: Rule::WrongReply, text }
}

/// The time by which an operation must have taken effect. There is no such time for an operation of
/// unknown outcome, nor for a failed one, whose entry has no effect whenever it is applied.
fn returned(operation: &Operation) -> Moment {
    match completion(operation) {
        Completion::Unknown | Completion::Failed => Moment::NEVER,
        Completion::Answered(_) | Completion::Refused(_) => operation.completion(),
    }
}

/// Whether a member of another cluster has made this write, to register its name and its peer URLs
/// with v3 discovery.
fn is_registration(history: &History, call: &Call) -> bool {
    let Call::Put(put) = call else { return false };
    history.processes.iter().any(|process| {
        let Some(token) = process.flag("discovery-token") else { return false };
        // Without `--name`, etcd calls its member `default`.
        let name = process.flag("name").unwrap_or("default");
        // The value has `name=URL` for each peer URL.
        let value = String::from_utf8_lossy(&put.value.0);
        let own = process.flag("initial-advertise-peer-urls");
        put.key.0.starts_with(format!("/_etcd/registry/{token}/members/").as_bytes())
            && value.split(',').all(|item| item.starts_with(&format!("{name}=")))
            && own.is_none_or(|urls| addresses(urls) == addresses(&value))
    })
}
