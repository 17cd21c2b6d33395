//! Translates operations on registers and texts into the search's input: preconditions and effects
//! on cells. A **cell** holds one value, and an operation **fits** if the cells meet all its
//! preconditions.
//!
//! An operation that has completed is **required**: it must have a place in the order. One of
//! unknown outcome is **optional**. Optional operations with the same steps form a **class**.
//!
//! A transaction is one atomic operation over all its cells. Reads of its own writes are checked
//! here, and values that it overwrites itself are invisible to others. If versions are recorded,
//! each register has a second cell that counts them.

use std::collections::BTreeMap;

use detsim_record::{LongestOrder, Rule};

use super::search::{Attempt, Found, Obstacle, longest, search};
use super::values::{Content, UNOBSERVED, Value, Values};
use super::{End, Judgement, Operation, Violation};

/// What an operation did with a register or a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// A read that returned this value.
    Read(String),
    /// An unconditional write.
    Write(String),
    /// A compare-and-swap from the first value to the second.
    Swap(String, String),
    /// A compare-and-swap that failed because the register did not hold this value. A history with
    /// such an access must have only one key, as those of the importer of Porcupine's files do.
    FailedCas(String),
    /// An append of this text.
    Append(String),
}

/// An access to one register or text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CellAccess {
    /// The key of the register or text.
    pub key: String,
    /// The kind of access, with its values.
    pub access: Access,
    /// The register's write count after the access, if recorded.
    pub version: Option<u64>,
}

/// What a cell must hold for an operation to fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Precondition<V> {
    Any,
    Is(V),
    Not(V),
}

/// What an operation does to a cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CellEffect<V> {
    Nothing,
    Set(V),
    /// Appends the text with this number.
    Append(u32),
    /// Increments the version.
    Next,
}

/// An operation's precondition and effect on one cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Step<V> {
    pub cell: usize,
    pub precondition: Precondition<V>,
    pub effect: CellEffect<V>,
}

/// An operation that must be placed.
pub(super) struct Required {
    /// The operation's index in the history.
    pub operation: usize,
    pub invoked: u64,
    pub returned: u64,
    pub steps: Vec<Step<Value>>,
}

/// A class of operations of unknown outcome with identical steps, which are interchangeable.
pub(super) struct EquivalentOps {
    pub steps: Vec<Step<Value>>,
    /// The operations, in the order of their invocations.
    pub members: Vec<Optional>,
}

/// An operation of unknown outcome, which need not be placed.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Optional {
    pub invoked: u64,
    /// The operation's index in the history.
    pub operation: usize,
}

/// The search's input.
pub(super) struct Machine {
    /// The operations that completed, in the order of their indices in the history.
    pub required: Vec<Required>,
    /// The operations of unknown outcome.
    pub optional: Vec<EquivalentOps>,
    /// The initial value of each cell.
    pub initial: Vec<Value>,
    /// The key of the register or text that each cell belongs to.
    pub keys: Vec<String>,
    pub values: Values,
    /// Texts that are appended, by number.
    pub texts: Vec<String>,
}

impl Machine {
    /// The steps of each required operation, and then of each class of optional operations.
    pub fn steps(&self) -> impl Iterator<Item = &[Step<Value>]> {
        let required = self.required.iter().map(|item| &*item.steps);
        required.chain(self.optional.iter().map(|class| &*class.steps))
    }
}

/// Checks a history by a search, each of whose phases tries at most `steps` placements. `accesses`
/// has one list for each operation, and every register or text begins with the value `initial`.
pub(super) fn judge(
    operations: &[Operation],
    accesses: &[Vec<CellAccess>],
    initial: &str,
    steps: u64,
) -> Judgement {
    let (mut machine, violations) = Draft::of(operations, accesses, initial).into_machine();
    if !violations.is_empty() {
        return Judgement::NotLinearizable(violations);
    }
    let unwritten = unwritten_reads(&machine, operations, accesses);
    if !unwritten.is_empty() {
        return Judgement::NotLinearizable(unwritten);
    }
    match search(&mut machine, steps) {
        Found::Order => Judgement::Linearizable,
        Found::Nothing(obstacle) => {
            let obstacle = longest(&mut machine).map_or(obstacle, |attempt| attempt.obstacle);
            Judgement::NotLinearizable(vec![violation(&machine, operations, &obstacle)])
        }
        Found::OutOfSteps => Judgement::Undecided,
    }
}

/// The longest legal partial order; `None` if the search finds no operation that is blocked.
pub(super) fn longest_order(
    operations: &[Operation],
    accesses: &[Vec<CellAccess>],
    initial: &str,
) -> Option<LongestOrder<usize>> {
    let (mut machine, violations) = Draft::of(operations, accesses, initial).into_machine();
    // An operation that contradicts itself must fit nowhere, and no cell meets `Is(UNOBSERVED)`.
    for violation in violations {
        let culprit = violation.operations[0];
        if let Ok(item) = machine.required.binary_search_by_key(&culprit, |item| item.operation) {
            machine.required[item].steps[0].precondition = Precondition::Is(UNOBSERVED);
        }
    }
    let Attempt { order, obstacle, is_proven } = longest(&mut machine)?;
    let blocked = machine.required[obstacle.item].operation;
    Some(LongestOrder { placed: order, blocked, is_proven })
}

/// The history before its values are numbered.
struct Draft<'a> {
    operations: &'a [Operation],
    initial: &'a str,
    /// The index and the steps of each operation that may have had an effect.
    steps: Vec<(usize, Vec<Step<Content>>)>,
    /// The number of each cell, by its key and kind.
    cells: BTreeMap<(&'a str, CellKind), usize>,
    /// The appended texts, which `CellEffect::Append` refers to by index.
    texts: Vec<String>,
    /// The operations that contradict themselves.
    violations: Vec<Violation>,
}

/// Which part of a register a cell holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CellKind {
    Value,
    Version,
}

impl<'a> Draft<'a> {
    fn of(
        operations: &'a [Operation],
        accesses: &'a [Vec<CellAccess>],
        initial: &'a str,
    ) -> Draft<'a> {
        let has_versions = accesses.iter().flatten().any(|access| access.version.is_some());
        let mut draft = Draft {
            operations,
            initial,
            steps: Vec::with_capacity(operations.len()),
            cells: BTreeMap::new(),
            texts: Vec::new(),
            violations: Vec::new(),
        };
        for (index, (operation, accesses)) in operations.iter().zip(accesses).enumerate() {
            if operation.end == End::Failed {
                continue;
            }
            let mut steps: Vec<Step<Content>> = Vec::with_capacity(accesses.len());
            for access in accesses {
                if let Err(text) = draft.add_access(&mut steps, access, operation.end) {
                    let text = format!("{}: {text}", operation.name());
                    draft.violations.push(Violation {
                        rule: Rule::Internal,
                        operations: vec![index],
                        text,
                    });
                }
                if has_versions {
                    draft.add_version_step(&mut steps, access);
                }
            }
            steps.retain(|step| {
                step.precondition != Precondition::Any || step.effect != CellEffect::Nothing
            });
            // Sorting makes the steps of equivalent operations equal.
            steps.sort_unstable();
            if !steps.is_empty() {
                draft.steps.push((index, steps));
            }
        }
        draft
    }

    /// The number of a cell, which is assigned at its first use.
    fn cell(&mut self, key: &'a str, kind: CellKind) -> usize {
        let next = self.cells.len();
        *self.cells.entry((key, kind)).or_insert(next)
    }

    /// Merges an access into the operation's steps. Reads of unknown outcome returned nothing and
    /// are ignored. An error says how a read contradicts the operation's earlier accesses.
    ///
    /// Reads and writes can be merged in any order. A swap must be the operation's only access to
    /// its key, and an append must be its last and follow only reads. The importers give each swap
    /// and append an operation of its own, and `longest::as_texts` puts the appends last.
    fn add_access(
        &mut self,
        steps: &mut Vec<Step<Content>>,
        access: &'a CellAccess,
        end: End,
    ) -> Result<(), String> {
        let cell = self.cell(&access.key, CellKind::Value);
        let index = steps.iter().position(|step| step.cell == cell).unwrap_or(steps.len());
        if index == steps.len() {
            steps.push(Step { cell, precondition: Precondition::Any, effect: CellEffect::Nothing });
        }
        let step = &mut steps[index];
        let text = |text: &str| Content::Text(text.to_owned());
        match &access.access {
            Access::Read(_) if end == End::Unknown => {}
            Access::Read(found) => {
                // The operation knows the value if it has written or read it before.
                let known = match (&step.effect, &step.precondition) {
                    (CellEffect::Set(known), _)
                    | (CellEffect::Nothing, Precondition::Is(known)) => Some(known),
                    _ => None,
                };
                match known {
                    Some(Content::Text(known)) if known != found => {
                        return Err(format!(
                            "it read {found}, although the same transaction had just read or \
                             written {known}"
                        ));
                    }
                    Some(_) => {}
                    None => step.precondition = Precondition::Is(text(found)),
                }
            }
            Access::Write(new) => step.effect = CellEffect::Set(text(new)),
            Access::Swap(old, new) => {
                step.precondition = Precondition::Is(text(old));
                step.effect = CellEffect::Set(text(new));
            }
            Access::FailedCas(old) => step.precondition = Precondition::Not(text(old)),
            Access::Append(more) => {
                step.effect = CellEffect::Append(self.texts.len() as u32);
                self.texts.push(more.clone());
            }
        }
        Ok(())
    }

    /// Adds the step for the version cell: a write increments it, and a recorded version must
    /// match. These steps are not merged, so in a history with versions, an operation must not
    /// access a key again after writing it.
    fn add_version_step(&mut self, steps: &mut Vec<Step<Content>>, access: &'a CellAccess) {
        let cell = self.cell(&access.key, CellKind::Version);
        let is_read = matches!(access.access, Access::Read(_) | Access::FailedCas(_));
        let precondition = match access.version {
            Some(version) if is_read => Precondition::Is(Content::Version(version)),
            // No write produces version 0, so such a write gets a precondition that never holds.
            Some(version) => Precondition::Is(Content::Version(version.wrapping_sub(1))),
            None => Precondition::Any,
        };
        let effect = if is_read { CellEffect::Nothing } else { CellEffect::Next };
        steps.push(Step { cell, precondition, effect });
    }

    /// Numbers all values, and groups equivalent optional operations. Also returns the operations
    /// that contradict themselves.
    fn into_machine(self) -> (Machine, Vec<Violation>) {
        let mut values = self.values();
        let mut initial = vec![UNOBSERVED; self.cells.len()];
        let mut keys = vec![String::new(); self.cells.len()];
        for (&(key, kind), &cell) in &self.cells {
            keys[cell] = key.to_owned();
            initial[cell] = match kind {
                CellKind::Value => values.intern(cell, &Content::Text(self.initial.to_owned())),
                CellKind::Version => values.intern(cell, &Content::Version(0)),
            };
        }
        let mut required = Vec::with_capacity(self.steps.len());
        let mut classes: BTreeMap<Vec<Step<Value>>, Vec<Optional>> = BTreeMap::new();
        for (operation, steps) in self.steps {
            let steps: Vec<Step<Value>> =
                steps.iter().map(|step| step.numbered(&mut values)).collect();
            let Operation { invoked, returned, end, .. } = self.operations[operation];
            if end == End::Done {
                required.push(Required { operation, invoked, returned, steps });
            } else {
                classes.entry(steps).or_default().push(Optional { invoked, operation });
            }
        }
        let mut optional = Vec::new();
        for (steps, mut members) in classes {
            members.sort_unstable();
            optional.push(EquivalentOps { steps, members });
        }
        (Machine { required, optional, initial, keys, values, texts: self.texts }, self.violations)
    }

    /// Numbers the values that preconditions mention, and all versions up to the newest of those.
    fn values(&self) -> Values {
        let mut observed = Vec::new();
        let mut newest: BTreeMap<usize, u64> = BTreeMap::new();
        for step in self.steps.iter().flat_map(|(_, steps)| steps) {
            match &step.precondition {
                Precondition::Is(Content::Version(version)) => {
                    // A valid version cannot exceed the number of operations. The limit keeps an
                    // absurd one from numbering countless versions. It becomes `UNOBSERVED`.
                    let version = (*version).min(self.operations.len() as u64 + 1);
                    let newest = newest.entry(step.cell).or_default();
                    *newest = version.max(*newest);
                }
                Precondition::Is(content) | Precondition::Not(content) => {
                    observed.push((step.cell, content.clone()));
                }
                Precondition::Any => {}
            }
        }
        for (cell, newest) in newest {
            observed.extend((0..=newest).map(|version| (cell, Content::Version(version))));
        }
        Values::new(observed, !self.texts.is_empty())
    }
}

impl Step<Content> {
    fn numbered(&self, values: &mut Values) -> Step<Value> {
        let cell = self.cell;
        let precondition = match &self.precondition {
            Precondition::Any => Precondition::Any,
            Precondition::Is(content) => Precondition::Is(values.intern(cell, content)),
            Precondition::Not(content) => Precondition::Not(values.intern(cell, content)),
        };
        let effect = match &self.effect {
            CellEffect::Nothing => CellEffect::Nothing,
            CellEffect::Set(content) => CellEffect::Set(values.intern(cell, content)),
            CellEffect::Append(text) => CellEffect::Append(*text),
            CellEffect::Next => CellEffect::Next,
        };
        Step { cell, precondition, effect }
    }
}

/// Reports each value that was read although no operation can have written it.
fn unwritten_reads(
    machine: &Machine,
    operations: &[Operation],
    accesses: &[Vec<CellAccess>],
) -> Vec<Violation> {
    let Machine { required, initial, keys, values, .. } = machine;
    let mut written = initial.clone();
    for step in machine.steps().flatten() {
        if let CellEffect::Set(value) = step.effect {
            written.push(value);
        }
    }
    // Any text that extends a written one may be the result of appends.
    let mut is_explained = vec![false; values.count()];
    for reached in written.into_iter().flat_map(|value| values.reach(value)) {
        is_explained[reached as usize] = true;
    }
    let mut found = Vec::new();
    for item in required {
        for step in &item.steps {
            if let Precondition::Is(value) = step.precondition
                && let Some((_, Content::Text(text))) = values.entry(value)
                && !is_explained[value.0 as usize]
            {
                // Each value is reported only once.
                is_explained[value.0 as usize] = true;
                found.push(no_writer(operations, accesses, item.operation, &keys[step.cell], text));
            }
        }
    }
    found
}

/// Classifies an impossible read as an aborted read, an intermediate read or an unwritten value.
fn no_writer(
    operations: &[Operation],
    accesses: &[Vec<CellAccess>],
    reader: usize,
    key: &str,
    value: &str,
) -> Violation {
    let writes = |access: &CellAccess| match &access.access {
        Access::Write(new) | Access::Swap(_, new) => access.key == key && new == value,
        _ => false,
    };
    let writer = accesses.iter().position(|accesses| accesses.iter().any(writes));
    let (rule, why) = match writer.map(|writer| &operations[writer]) {
        Some(writer) if writer.end == End::Failed => (
            Rule::AbortedRead,
            format!("only {} wrote {value}, and that operation failed", writer.name()),
        ),
        Some(writer) => (
            Rule::IntermediateRead,
            format!(
                "only {} wrote {value}, and that transaction then overwrote the value",
                writer.name()
            ),
        ),
        None => (Rule::UnwrittenValue, format!("no write of {value} was ever invoked")),
    };
    let text = format!("{}: {why}", operations[reader].name());
    Violation { rule, operations: writer.into_iter().chain([reader]).collect(), text }
}

/// Turns the obstacle that stopped the longest partial order into a violation.
fn violation(machine: &Machine, operations: &[Operation], obstacle: &Obstacle) -> Violation {
    let blocked = machine.required[obstacle.item].operation;
    let location = match obstacle.after {
        Some(last) => format!("after {}", operations[last].name()),
        None => "before anything was written".to_owned(),
    };
    let text = format!(
        "no order of the operations explains {}: the longest legal order has {} of {} \
         operations, and this operation would come {location}",
        operations[blocked].name(),
        obstacle.placed,
        machine.required.len(),
    );
    let operations = obstacle.after.into_iter().chain([blocked]).collect();
    Violation { rule: Rule::NoOrder, operations, text }
}
