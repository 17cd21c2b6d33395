//! Builds small scripts from the record of a failed run, as first guesses for shrinking.
//!
//! A workload sends different requests in each attempt, and so hits the bug only by luck. But the
//! record says which operations prove the failure, and which faults came before them. A guess
//! replays the last part of the run, or all of it, with those operations and a sample of the
//! others.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::ops::Range;
use std::time::Duration;

use detsim_harness::run::is_for_judge;
use detsim_language::Vocabulary;
use detsim_language::ast::{self, Action, Answer, Request, Statement, Target};
use detsim_language::fault::Stall;
use detsim_record::{
    Blob, Call, FaultKind, MemberIndex, OpId, Operation, PerMember, RunRecord, Severity,
    ThreadStall, Time, TxnOp,
};

use super::lines::{Lines, Role, digest};
use super::requests::{Converter, branches, is_rewritten};
use crate::timeline::{Step, steps};

/// How long before the first cited operation each guess begins.
const LEADS: [Duration; 3] = [Duration::from_millis(500), Duration::from_secs(2), Duration::MAX];
/// How many operations of a kind the guesses keep between two faults.
const SAMPLES: [usize; 4] = [0, 1, 4, usize::MAX];
/// The most requests in a guess. A longer guess would take more attempts to shrink than the
/// original workloads.
const LINES_MAX: usize = 400;
/// A request or a fault needs about this long to take effect.
const MOMENT: Duration = Duration::from_millis(20);
/// The number of most recent stall locations that a guess replays.
const PLACES: usize = 8;

/// A script that may fail as the run did.
#[derive(Clone)]
pub struct Guess {
    pub lines: Lines,
    /// An estimate of the guess' CPU time, in units of one request.
    pub cost: u64,
    /// Whether requests and faults overlap, so that the result can depend on the seed.
    pub is_concurrent: bool,
}

/// What a failed run says about its failure.
pub struct Evidence<'a> {
    pub record: &'a RunRecord,
    vocabulary: Vocabulary,
    steps: Vec<Step>,
    /// The operations that prove the primary finding and the earliest one.
    pub cited: Vec<&'a Operation>,
    /// When the last evidence for the failure had occurred.
    end: Time,
}

impl<'a> Evidence<'a> {
    /// The evidence of a run; `None` if it has no finding.
    pub fn of(record: &'a RunRecord, vocabulary: Vocabulary) -> Option<Evidence<'a>> {
        let primary = record.primary()?;
        let alike = record.findings.iter().filter(|finding| finding.severity == primary.severity);
        let earliest = alike.min_by_key(|finding| finding.at)?;
        let ids = BTreeSet::from_iter(primary.operations.iter().chain(&earliest.operations));
        let cited = ids.into_iter().filter_map(|op| record.history.find_operation(*op));
        let cited = Vec::from_iter(cited);
        let end = cited.iter().map(|operation| operation.invoked).fold(primary.at, Time::max);
        Some(Evidence { record, vocabulary, steps: steps(record, vocabulary), cited, end })
    }

    /// The run's own script, up to its finding.
    pub fn until_finding(&self) -> Lines {
        self.timed_script(self.steps_from(Time::ZERO), Time::ZERO)
    }

    /// Guesses that keep the workloads, and leave out the beginning of the run.
    pub fn with_workloads(&self) -> Vec<Guess> {
        let guess = |from| {
            let during = |request: &&Operation| (from..=self.end).contains(&request.invoked);
            // A workload's requests count half, because requests that arrive together cost less.
            let load = self.record.history.operations.iter().filter(during).count() as u64 / 2;
            let lines = self.timed_script(self.with_leaders(self.steps_from(from), from), from);
            Guess { cost: self.cost(&lines, from) + load, lines, is_concurrent: true }
        };
        self.beginnings().into_iter().map(guess).collect()
    }

    /// The workloads that were running at the finding, for as long as `length`, with a `stall` of all
    /// members throughout. If `has_faults`, the last `length` of the run's other faults is replayed.
    pub fn under_stall(&self, stall: Stall, length: Duration, has_faults: bool) -> Lines {
        let from = self.end.before(length);
        let mut steps = self.steps_from(if has_faults { from } else { self.end });
        let is_start = |step: &Step| matches!(step.statement, Statement::Do(Action::Start(_)));
        let start = steps.iter().find(|(step, _)| is_start(step)).map_or(from, |(step, _)| step.at);
        steps.retain(|(step, _)| {
            let is_stall = matches!(step.statement, Statement::Do(Action::Stall(..)));
            !is_stall && (has_faults || !is_fault(step) || step.at == start)
        });
        for (step, _) in steps.iter_mut().filter(|(step, _)| !has_faults && step.at == self.end) {
            (step.at, step.until) = (from, from);
        }
        let stall = Statement::Do(Action::Stall(vec![Target::All], Some(stall)));
        let ready =
            steps.iter().filter(|(step, _)| matches!(step.statement, Statement::Workload(_)));
        let at = ready.map(|(step, _)| step.at).min().unwrap_or(from);
        steps.push((Step { is_scheduled: false, ..Step::scheduled(at, stall) }, Role::Cited));
        self.timed_script(if has_faults { self.with_leaders(steps, from) } else { steps }, from)
    }

    /// Guesses with explicit requests in place of the workloads. Each sample of the operations
    /// gives two: a sequence in the order of their effects, and a replay at their original times.
    pub fn with_requests(&self) -> Vec<Guess> {
        let mut converter = Converter::new(&self.record.history);
        let mut places = latest_places(self.record);
        places.truncate(PLACES);
        let mut guesses = Vec::new();
        for from in self.beginnings() {
            let faults =
                self.steps_from(from).into_iter().filter_map(|step| self.without_load(step));
            let faults = self.with_leaders(faults.collect(), from);
            for sample in SAMPLES {
                let chosen = self.sample(&faults, from, sample);
                if chosen.len() > LINES_MAX {
                    break;
                }
                let mut as_invoked = faults.clone();
                let mut by_effect = faults.clone();
                for (operation, request) in self.convert(&mut converter, chosen) {
                    let is_cited = self.cited.iter().any(|cited| cited.id == operation.id);
                    let role = if is_cited { Role::Cited } else { Role::Ordinary };
                    let statement = Statement::Operation(request);
                    as_invoked.push((Step::scheduled(operation.invoked, statement.clone()), role));
                    by_effect.push((Step::scheduled(time_of_effect(operation), statement), role));
                }
                let lines = self.sequential_script(by_effect, from);
                guesses.push(Guess { cost: self.cost(&lines, from), lines, is_concurrent: false });
                let lines = self.timed_script(as_invoked, from).stalling_at(&places);
                guesses.push(Guess { cost: self.cost(&lines, from), lines, is_concurrent: true });
            }
        }
        guesses
    }

    /// Whether a cited operation made the same kind of call to the same member.
    fn is_like_cited(&self, operation: &Operation) -> bool {
        self.cited.iter().any(|cited| {
            cited.member == operation.member
                && discriminant(&cited.call) == discriminant(&operation.call)
        })
    }

    /// The times at which guesses begin.
    fn beginnings(&self) -> BTreeSet<Time> {
        let first = self.cited.first().map_or(self.end, |operation| operation.invoked);
        LEADS.into_iter().map(|lead| first.before(lead)).collect()
    }

    /// A rough estimate of a guess' CPU time, in requests. It only decides the order of the
    /// guesses.
    fn cost(&self, lines: &Lines, from: Time) -> u64 {
        const STARTUP: u64 = 40;
        const RESTART: u64 = 15;
        const IDLE_SECOND: u64 = 10;
        let starts = self.record.history.processes.iter();
        let restarts =
            starts.filter(|process| from < process.started && process.started <= self.end).count();
        STARTUP
            + lines.all.len() as u64
            + RESTART * restarts as u64
            + IDLE_SECOND * self.end.since(from).as_secs()
    }

    /// The steps that have an effect between `from` and the finding. Steps that began earlier are
    /// moved to `from`, except for the start of the cluster.
    fn steps_from(&self, from: Time) -> Vec<(Step, Role)> {
        let is_start = |step: &Step| matches!(step.statement, Statement::Do(Action::Start(_)));
        // The setup ends with the first `start`, and the expectations that wait for the cluster.
        let start = self.steps.iter().position(is_start).unwrap_or_default();
        let waits = self.steps.iter().skip(start + 1);
        let waits = waits.take_while(|step| matches!(step.statement, Statement::Expect(_)));
        let (setup, rest) = self.steps.split_at(self.steps.len().min(start + 1 + waits.count()));
        let lasting =
            rest.iter().filter(|step| step.at <= self.end && from <= self.felt_until(step));
        let moved = lasting.map(|step| Step { at: step.at.max(from), ..step.clone() });
        setup.iter().cloned().chain(moved).map(|step| (step, Role::Ordinary)).collect()
    }

    /// When the effect of a step ended.
    fn felt_until(&self, step: &Step) -> Time {
        let facts = self.record.history.facts();
        match step.statement {
            Statement::Do(_) => {
                let faults = facts.faults.lasting.iter().map(|fault| (fault.from, fault.to));
                let downtimes = facts.processes.downtimes.iter().map(|down| (down.from, down.to));
                // A step does not refer to the faults that it caused, so they are matched by time.
                // Steps at the same instant all last as long as the longest of their faults.
                let own = faults.chain(downtimes).filter(|(began, _)| *began == step.at);
                own.map(|(_, ended)| ended).fold(step.until, Time::max)
            }
            Statement::Workload(_) => {
                let stops = |later: &&Step| {
                    let settles =
                        matches!(later.statement, Statement::Settle | Statement::Converge { .. });
                    settles && later.at > step.at
                };
                self.steps.iter().find(stops).map_or(Time::NEVER, |later| later.until)
            }
            Statement::Member { .. } | Statement::Configure(..) | Statement::Let { .. } => {
                Time::NEVER
            }
            _ => step.until,
        }
    }

    /// Adapts a step to a guess with explicit requests. Returns `None` if the guess omits the step.
    fn without_load(&self, (mut step, role): (Step, Role)) -> Option<(Step, Role)> {
        match &mut step.statement {
            Statement::Workload(_) => return None,
            Statement::Operation(operation) if is_rewritten(&operation.request) => return None,
            // An `at` line accepts any response, and so must the same request in a sequence.
            Statement::Operation(operation) if step.is_scheduled => {
                operation.expect = vec![Answer::Any]
            }
            // A crash point counts events, and the guess has fewer. So it is replaced with the
            // crash that it caused. Several targets all crash when one of them did.
            Statement::Do(Action::KillAt(targets, point)) => {
                let history = &self.record.history;
                // A role, such as `all`, may stand for any member.
                let is_target = |member: &MemberIndex| {
                    targets.iter().any(|target| match target {
                        Target::Name(name) => *name == history.members[*member].0,
                        _ => true,
                    })
                };
                let crashed = history.facts().faults.of_kind(FaultKind::CrashPoint).find(|armed| {
                    armed.ended_in_crash
                        && (armed.from..=armed.to).contains(&step.at)
                        && armed.fault.members.iter().any(is_target)
                });
                let at = crashed.map(|fault| fault.to).filter(|at| *at <= self.end)?;
                // A point of `None` only disarms an earlier one, so the guess omits that step.
                let crash = if (*point)?.power { Action::PowerLoss } else { Action::Kill };
                step = Step::scheduled(at, Statement::Do(crash(targets.clone())));
            }
            _ => {}
        }
        Some((step, role))
    }

    /// For each term that has a fault, adds a step that makes the term's original leader lead again
    /// just before the first such fault. A guess might otherwise elect another member, and the
    /// faults would then miss the leader.
    fn with_leaders(&self, mut steps: Vec<(Step, Role)>, from: Time) -> Vec<(Step, Role)> {
        let history = &self.record.history;
        if history.members.len() < 2 {
            return steps;
        }
        for led in history.facts().leaderships(&self.record.internals.raft) {
            let faults = steps.iter().filter(|(step, _)| is_fault(step)).map(|(step, _)| step.at);
            let first = faults.filter(|at| from <= *at && led.holds(*at)).min();
            let Some((at, name)) = first.zip(history.members.at(led.member)) else { continue };
            let transfer = Request::MoveLeader { to: Target::Name(name.0.clone()) };
            let transfer =
                ast::Operation { expect: vec![Answer::Any], ..ast::Operation::new(transfer) };
            // The transfer needs a moment, but must not disturb the previous leader's term.
            let at = at.before(MOMENT).max(led.from);
            steps.push((Step::scheduled(at, Statement::Operation(transfer)), Role::Cited));
        }
        steps
    }

    /// Selects the operations of a guess: the cited ones, and the last `count` of each kind before
    /// each fault and before each cited operation.
    ///
    /// A read is kept only from `from` on, if it reads cited keys and is like a cited operation.
    /// Of the writes to cited keys, one of each kind is kept even if `count` is 0.
    fn sample(&self, faults: &[(Step, Role)], from: Time, count: usize) -> BTreeSet<OpId> {
        let faults = faults.iter().filter(|(step, _)| is_fault(step)).map(|(step, _)| step.at);
        let cited = self.cited.iter().map(|operation| operation.invoked);
        let boundaries = BTreeSet::from_iter(faults.chain(cited).chain([from]));
        let cited_keys =
            Vec::from_iter(self.cited.iter().flat_map(|operation| key_ranges(operation)));
        let has_cited_lock =
            self.cited.iter().any(|cited| matches!(cited.call, Call::Concurrency(_)));
        let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
        let mut chosen = BTreeSet::from_iter(self.cited.iter().map(|operation| operation.id));
        for operation in self.record.history.operations.iter().rev() {
            // A call of the lock or election service blocks, and depends on earlier ones.
            let is_unrelated_lock =
                matches!(operation.call, Call::Concurrency(_)) && !has_cited_lock;
            if operation.invoked > self.end || is_unrelated_lock {
                continue;
            }
            let overlaps = |own: &Range<Blob>| {
                cited_keys.iter().any(|cited| own.start < cited.end && cited.start < own.end)
            };
            let has_cited_key = key_ranges(operation).iter().any(overlaps);
            let limit = if !operation.call.is_read() {
                count.max(usize::from(has_cited_key))
            } else if has_cited_key && from <= operation.invoked && self.is_like_cited(operation) {
                count
            } else {
                continue;
            };
            // The operations between two boundaries are counted together, by the later one.
            let next_boundary = boundaries.range(Time(operation.invoked.0 + 1)..).next();
            let outcome = operation.outcome.as_ref().map(discriminant);
            // A discriminant has no order, so a hash stands for the operation's kind.
            let kind =
                digest(&(next_boundary, discriminant(&operation.call), outcome, has_cited_key));
            let seen = counts.entry(kind).or_default();
            *seen += 1;
            if *seen <= limit {
                chosen.insert(operation.id);
            }
        }
        chosen
    }

    /// Converts the `pending` operations to requests, together with the operations that they refer
    /// to. The result is in the history's order.
    fn convert(
        &self,
        converter: &mut Converter<'_>,
        mut pending: BTreeSet<OpId>,
    ) -> Vec<(&'a Operation, ast::Operation)> {
        let mut converted = BTreeMap::new();
        while let Some(id) = pending.pop_first() {
            let operation = self.record.history.operation(id);
            if operation.invoked <= self.end && !converted.contains_key(&id) {
                let requests = converter.convert(operation).into_iter();
                converted.insert(id, requests.map(move |request| (operation, request)));
                pending.append(&mut converter.referred);
            }
        }
        converted.into_values().flatten().collect()
    }

    /// A script that performs the steps at their original times, from `from` on. Earlier steps are
    /// performed first, one after the other.
    fn timed_script(&self, mut steps: Vec<(Step, Role)>, from: Time) -> Lines {
        steps.sort_by_key(|(step, _)| step.at);
        let mut statements = Vec::new();
        // `clock` is when the next `run` begins, and `last` is the time of its last `at` line.
        let mut clock = from;
        let mut last = None;
        // A `run` must outlast its last `at` line, and is left out if it would take no time.
        let run = |clock: Time, last: Option<Time>, until: Time| {
            let until = last.map_or(until, |last| until.max(Time(last.0 + 1)));
            (clock < until).then(|| (Statement::Run(until.since(clock)), Role::Ordinary))
        };
        for (Step { statement, at, until, is_scheduled }, role) in steps {
            let action = match &statement {
                Statement::Do(action) => Some(action.clone()),
                Statement::Operation(operation) => Some(Action::Ask(Box::new(operation.clone()))),
                _ => None,
            };
            if is_scheduled
                && clock <= at
                && let Some(action) = action
            {
                statements.push((Statement::At(at.since(clock), action), role));
                last = Some(at);
            } else {
                statements.extend(run(clock, last.take(), at));
                statements.push((statement, role));
                clock = clock.max(until);
            }
        }
        statements.extend(run(clock, last, self.end.after(MOMENT)));
        self.with_checks(statements)
    }

    /// A script that performs one step after the other, and waits only around faults. It omits
    /// stalls, which matter only to a race. If it covers the whole run, it ends with `converge`,
    /// which compares the members.
    fn sequential_script(&self, mut steps: Vec<(Step, Role)>, from: Time) -> Lines {
        steps.retain(|(step, _)| !matches!(step.statement, Statement::Do(Action::Stall(..))));
        steps.sort_by_key(|(step, _)| step.at);
        let heal = Statement::Do(Action::Heal(None));
        let mut statements = Vec::new();
        let mut clock = from;
        let mut follows_fault = false;
        for (step, role) in steps {
            let gap = step.at.since(clock);
            if (follows_fault || is_fault(&step)) && gap > MOMENT {
                statements.push((Statement::Wait(gap), Role::Ordinary));
            }
            clock = clock.max(step.until);
            follows_fault = is_fault(&step);
            // `heal` starts only the members that an `at` line has taken down.
            let is_heal = step.statement == heal;
            statements.push((step.statement, role));
            if is_heal {
                statements.push((Statement::start_all(), Role::Ordinary));
            }
        }
        if from == Time::ZERO {
            let ending = [
                heal,
                Statement::start_all(),
                Statement::Settle,
                Statement::Converge { within: None, except: Vec::new() },
            ];
            statements.extend(ending.map(|statement| (statement, Role::Ordinary)));
        }
        self.with_checks(statements)
    }

    /// Appends the run's checks to these statements. For a safety violation, `check all`, whose
    /// list of checkers is empty, is limited to the checkers that found a violation. A run then
    /// ends with its last line, and does not wait for the cluster to recover.
    fn with_checks(&self, mut statements: Vec<(Statement, Role)>) -> Lines {
        let violations =
            self.record.findings.iter().filter(|finding| finding.severity == Severity::Safety);
        let names =
            BTreeSet::from_iter(violations.map(|finding| finding.rule.checker_name().to_owned()));
        let mut checkers = Vec::from_iter(names);
        checkers.retain(|name| self.vocabulary.checkers.contains(&name.as_str()));
        statements.retain(|(statement, _)| !is_for_judge(statement));
        let checks = self
            .steps
            .iter()
            .map(|step| &step.statement)
            .filter(|statement| is_for_judge(statement));
        statements.extend(checks.map(|check| match check {
            Statement::Check { checkers: all } if all.is_empty() => {
                (Statement::Check { checkers: checkers.clone() }, Role::Ordinary)
            }
            other => (other.clone(), Role::Ordinary),
        }));
        Lines::new(statements, self.vocabulary)
    }
}

/// Whether a step begins or ends a fault other than a stall.
fn is_fault(step: &Step) -> bool {
    matches!(&step.statement, Statement::Do(action) if !matches!(action, Action::Stall(..)))
}

/// The time by which an operation is ordered in a sequential guess: its completion if it succeeded,
/// and otherwise its invocation.
fn time_of_effect(operation: &Operation) -> Time {
    let is_answered = operation.has_succeeded() && !matches!(operation.call, Call::Watch(_));
    if is_answered { operation.completed } else { operation.invoked }
}

/// The keys of an operation, as ranges with an exclusive end.
fn key_ranges(operation: &Operation) -> Vec<Range<Blob>> {
    let range = |key: &Blob, end: &Blob| match &end.0[..] {
        // A single key is the range up to the next possible key, which has a zero byte appended.
        [] => key.clone()..Blob([&key.0[..], &[0]].concat().into()),
        // This range has no end. Scripts have only UTF-8 keys, which all sort below this byte.
        [0] => key.clone()..Blob::short(&[u8::MAX]),
        _ => key.clone()..end.clone(),
    };
    if let Call::Watch(watch) = &operation.call {
        return vec![range(&watch.key, &watch.range_end)];
    }
    let ranges = branches(operation).into_iter().flatten().filter_map(|request| match request {
        TxnOp::Range(read) => Some(range(&read.key, &read.range_end)),
        TxnOp::Put(put) => Some(range(&put.key, &Blob::default())),
        TxnOp::DeleteRange(delete) => Some(range(&delete.key, &delete.range_end)),
        TxnOp::Txn(_) => None,
    });
    ranges.collect()
}

/// The source lines at which threads stalled before a run's finding, with the most recent stall
/// first.
pub fn latest_places(record: &RunRecord) -> Vec<String> {
    let found = record.primary().map_or(Time::NEVER, |finding| finding.at);
    let mut stalls =
        Vec::from_iter(record.evidence.stalls.iter().filter(|stall| stall.at <= found));
    stalls.sort_by_key(|stall| stall.until);
    let mut places = Vec::new();
    for stall in stalls.into_iter().rev() {
        let place = place_of(stall);
        if !places.contains(&place) {
            places.push(place);
        }
    }
    places
}

/// A stall's line as `places=` takes it. With its function, it also suits another build.
pub fn place_of(stall: &ThreadStall) -> String {
    let ThreadStall { place, function, .. } = stall;
    if function.is_empty() { place.clone() } else { format!("{function}@{place}") }
}
