//! Rechecks an imported history that fails, under other tools' conventions. A file does not say
//! which conventions its author assumed, so the user is told if one removes the violation.
//!
//! If the violation depends on a fact that the file omits, such as the initial value, the verdict
//! is undecided. If another tool only checks a weaker property, the violation stands, with a note.

use crate::objects::{Access, Effects, End, Growth, History, Judgement, STEPS_MAX, judge};

/// Another way to read a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Convention {
    /// Registers start with this value.
    Initially(&'static str),
    /// The timestamps order the events, and not their places in the file.
    OrderedByTime,
    /// The file has no invocations, and its order says nothing about real time.
    Unordered,
    /// A read of nil matches every value.
    NilMatchesAnything,
    /// Transactions need not respect real time.
    Serializable,
    /// Only a set's last read counts.
    FinalRead,
}

/// Why a violation may be disputed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Dissent {
    /// The violation depends on a fact that the file does not record.
    Undecided(String),
    /// The violation is real, but another tool may accept the history.
    Note(String),
}

/// Conventions that can only add a note get a shorter search than `STEPS_MAX`. A lower limit saves
/// time on failing histories, and loses more notes. It never changes a verdict.
const NOTE_STEPS_MAX: u64 = 500_000;

/// Finds a set of conventions that disputes the violation in a history. Sets that only assume facts
/// are tried first, and smaller sets before larger ones.
///
/// A set that only assumes facts makes the verdict undecided if the history then passes, or if the
/// search runs out of steps. Any other set adds a note, and only if the history then passes.
pub fn dissent(conventions: &[Convention], history: &History) -> Option<Dissent> {
    // An importer offers at most four conventions, so all subsets can be tried.
    let subset = |mask: usize| {
        let chosen = conventions.iter().enumerate().filter(|(nth, _)| mask & (1 << nth) != 0);
        chosen.map(|(_, convention)| *convention).collect::<Vec<_>>()
    };
    let mut subsets: Vec<Vec<Convention>> = (1..1 << conventions.len()).map(subset).collect();
    subsets.sort_by_key(|subset| (!are_about_facts(subset), subset.len()));
    subsets.iter().find_map(|subset| dissent_under(subset, history))
}

/// Judges a history under all of these conventions at once.
fn dissent_under(conventions: &[Convention], history: &History) -> Option<Dissent> {
    let variant = conventions
        .iter()
        .try_fold(history.clone(), |history, convention| convention.apply(history))?;
    let text =
        Vec::from_iter(conventions.iter().map(|convention| convention.text())).join("; also, ");
    if are_about_facts(conventions) {
        let is_refuted = matches!(judge(&variant, STEPS_MAX), Judgement::NotLinearizable(_));
        return (!is_refuted).then_some(Dissent::Undecided(text));
    }
    (judge(&variant, NOTE_STEPS_MAX) == Judgement::Linearizable).then_some(Dissent::Note(text))
}

/// Whether each convention assumes a fact that the file omits, rather than a weaker property.
fn are_about_facts(conventions: &[Convention]) -> bool {
    conventions.iter().all(|convention| {
        matches!(
            convention,
            Convention::Initially(_) | Convention::OrderedByTime | Convention::Unordered
        )
    })
}

impl Convention {
    /// The explanation for the user.
    fn text(self) -> String {
        let text = match self {
            Convention::Initially(value) => {
                return format!(
                    "the verdict depends on whether registers start as nil or as {value}, which a \
                     history does not record: pass --initial nil or --initial '{value}'"
                );
            }
            Convention::OrderedByTime => {
                "the events are not in the order of their `:time`, and the verdict depends on \
                 which order is the real one: sort them, or remove the times"
            }
            Convention::Unordered => {
                "the history has no invocations, and the verdict depends on whether its \
                 completions are listed in real-time order"
            }
            Convention::NilMatchesAnything => {
                "Knossos accepts this history, because it lets an :ok read of nil match any \
                 value. For detsim, nil means an empty register. If those reads got no response, \
                 they should end as :fail or :info"
            }
            Convention::Serializable => {
                "only real time is violated: the history is serializable, but not strictly \
                 serializable. Elle accepts it if the test asks for the weaker model"
            }
            Convention::FinalRead => {
                "the final read of the set is correct if duplicates are ignored. Jepsen's `set` \
                 checker requires only that, and `set-full` allows stale reads without \
                 `:linearizable? true`"
            }
        };
        text.to_owned()
    }

    /// The history as this convention interprets it. Returns `None` if the convention does not suit
    /// the kind of object, if no operation sees its initial value, or if a set has no final read.
    fn apply(self, mut history: History) -> Option<History> {
        let History { operations, effects } = &mut history;
        match (self, effects) {
            (Convention::Initially(value), Effects::States(initial, accesses)) => {
                // The initial value can explain a violation only if some operation has seen it.
                let observes_value = accesses.iter().flatten().any(|cell| {
                    matches!(&cell.access, Access::Read(old) | Access::Swap(old, _) if old == value)
                });
                if !observes_value {
                    return None;
                }
                value.clone_into(initial);
            }
            (Convention::OrderedByTime, _) => {
                for operation in operations {
                    let (invoked, returned) = operation.times;
                    operation.invoked = invoked;
                    // Timestamps that go backwards must not end an operation before it begins.
                    operation.returned = returned.max(invoked);
                }
            }
            (Convention::Unordered | Convention::Serializable, _) => {
                // Operations that all overlap may take effect in any order.
                for operation in operations {
                    operation.invoked = 0;
                    operation.returned = u64::MAX;
                }
            }
            (Convention::NilMatchesAnything, Effects::States(_, accesses)) => {
                for accesses in accesses {
                    accesses.retain(
                        |cell| !matches!(&cell.access, Access::Read(read) if read == "nil"),
                    );
                }
            }
            (Convention::FinalRead, Effects::Growing(_, growths)) => {
                // The last read to complete keeps its elements, without duplicates. The other reads
                // are emptied of their effects, so that they constrain nothing.
                let reads = operations.iter().zip(growths).filter(|(operation, growths)| {
                    operation.end == End::Done && matches!(growths[..], [Growth::Read(..)])
                });
                let mut reads: Vec<_> = reads.collect();
                reads.sort_by_key(|(operation, _)| operation.returned);
                let (_, last) = reads.pop()?;
                if let [Growth::Read(_, elements)] = &mut last[..] {
                    elements.sort_unstable();
                    elements.dedup();
                }
                for (_, earlier) in reads {
                    earlier.clear();
                }
            }
            _ => return None,
        }
        Some(history)
    }
}
