//! Maps each disk operation of a user's shell script to the command that made it, and decides which
//! operations to interrupt first.

use std::collections::BTreeMap;

use detsim_record::{DiskOperation, RunRecord};

/// The disk operations of scripts in the crash-free run, by the script's host and the operation's
/// number.
pub struct ScriptOperations<'a>(BTreeMap<(&'a str, u64), Made<'a>>);

/// One disk operation, and the command that made it.
struct Made<'a> {
    command: &'a str,
    kind: DiskOperation,
    /// How many more operations of this kind the command makes after this one.
    later: usize,
}

/// The sort key of a crash point. Lower ranks are tried first, and the fields are in the order of
/// their importance.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// Writes come last, because a crash at one of them is the least likely to do harm.
    is_write: bool,
    /// The last operation of each kind in each command comes first, then the last but one, and so
    /// on. The commands thus take turns, and one `rm -r` does not use up the time budget.
    later: usize,
    kind: DiskOperation,
}

impl<'a> ScriptOperations<'a> {
    /// Collects the operations from the record of the crash-free run.
    pub fn of(run: &'a RunRecord) -> ScriptOperations<'a> {
        let mut all = BTreeMap::new();
        for app in &run.history.apps {
            let Some(name) = app.host.map(|host| &*run.history.members[host].0) else { continue };
            for command in &app.commands {
                let mut counts = BTreeMap::new();
                for &(number, kind) in command.operations.iter().rev() {
                    let later = counts.entry(kind).or_default();
                    all.insert(
                        (name, number),
                        Made { command: &command.line, kind, later: *later },
                    );
                    *later += 1;
                }
            }
        }
        ScriptOperations(all)
    }

    /// The rank of the crash points at a host's disk operation with this number.
    pub fn rank(&self, host: &str, number: u32) -> Rank {
        let made = self.0.get(&(host, number.into()));
        // An operation of a server ranks after those of all scripts.
        let (later, kind) =
            made.map_or((usize::MAX, DiskOperation::Write), |made| (made.later, made.kind));
        Rank { is_write: kind == DiskOperation::Write, later, kind }
    }

    /// Describes an operation, such as "a rename of `mv a b`". `None` if no script made it. The
    /// variants of [`DiskOperation`] are nouns, so their names serve as the words.
    pub fn describe(&self, host: &str, number: u32) -> Option<String> {
        let Made { command, kind, .. } = self.0.get(&(host, number.into()))?;
        Some(format!("a {} of `{command}`", format!("{kind:?}").to_lowercase()))
    }
}
