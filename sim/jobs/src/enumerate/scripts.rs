//! Tells which command of a script makes each disk operation, and which to interrupt first.

use std::collections::BTreeMap;

use detsim_record::{DiskOperation, RunRecord};

/// The operations of the uninterrupted run, by their sidecar and their number.
pub struct ScriptOperations<'a>(BTreeMap<(&'a str, u64), Made<'a>>);

struct Made<'a> {
    command: &'a str,
    kind: DiskOperation,
    /// How many more of its kind the command makes.
    later: usize,
}

impl<'a> ScriptOperations<'a> {
    pub fn of(run: &'a RunRecord) -> ScriptOperations<'a> {
        let mut all = BTreeMap::new();
        for app in &run.history.apps {
            let Some(name) = app.host.map(|host| &*run.history.members[host.0].0) else { continue };
            for command in &app.commands {
                let mut counts = BTreeMap::new();
                for &(number, kind) in command.operations.iter().rev() {
                    let later = *counts.entry(kind).and_modify(|count| *count += 1).or_insert(0);
                    all.insert((name, number), Made { command: &command.line, kind, later });
                }
            }
        }
        ScriptOperations(all)
    }

    /// The lower, the sooner. Commands take turns, so that one `rm -r` does not use up a budget.
    pub fn rank(&self, host: &str, number: u32) -> (bool, usize, DiskOperation) {
        let made = self.0.get(&(host, number.into()));
        let (later, kind) =
            made.map_or((usize::MAX, DiskOperation::Write), |made| (made.later, made.kind));
        (kind == DiskOperation::Write, later, kind)
    }

    /// An operation in words, if a script makes it.
    pub fn describe(&self, host: &str, number: u32) -> Option<String> {
        let Made { command, kind, .. } = self.0.get(&(host, number.into()))?;
        Some(format!("a {} of `{command}`", format!("{kind:?}").to_lowercase()))
    }
}
