//! Summarizes a run's members, faults and operations in one line. After shrinking, that line says
//! what the failure needs.

use std::collections::BTreeSet;

use detsim_harness::run::{faults_of, is_unshrinkable, stopped_at};
use detsim_language::Vocabulary;
use detsim_language::ast::{Action, Statement, Target};
use detsim_record::RunRecord;
use detsim_record::words::counted;

use crate::timeline::plan_of;

/// All faults of one kind in a plan.
struct Faults {
    /// The kind, as a singular noun.
    noun: String,
    count: usize,
    /// The members that the faults have hit.
    members: BTreeSet<String>,
}

/// Lists the ingredients of a run's plan, with the faults in the order of their first occurrence.
/// For example: `3 members, 1 partition, 2 kills (n1 n2), 1 disk wipe (n1), 4 operations`.
pub fn needs(record: &RunRecord, vocabulary: Vocabulary) -> String {
    let plan = plan_of(record, vocabulary);
    let executed = plan.statements().take(stopped_at(&plan).unwrap_or(usize::MAX));
    let mut kinds: Vec<Faults> = Vec::new();
    for (noun, targets) in executed.flat_map(faults) {
        // A fault without a target, such as a partition, counts once.
        let count = targets.len().max(1);
        let members = targets.iter().map(Target::to_string);
        match kinds.iter_mut().find(|kind| kind.noun == noun) {
            Some(kind) => {
                kind.count += count;
                kind.members.extend(members);
            }
            None => kinds.push(Faults { noun, count, members: members.collect() }),
        }
    }
    let apps = record.history.apps.iter().filter(|app| app.host.is_some()).count();
    let mut parts = vec![counted(record.history.members.len() - apps, "members")];
    if apps > 0 {
        parts.push(counted(apps, "applications"));
    }
    for Faults { noun, count, members } in kinds {
        let mut text = counted(count, &plural(&noun));
        if !members.is_empty() {
            text += &format!(" ({})", Vec::from_iter(members).join(" "));
        }
        parts.push(text);
    }
    // A workload is counted as a whole, because shrinking has not tested which of its requests
    // matter. Unlike faults, requests are counted in the whole plan, because the statement at which
    // the run stopped may be the request that has failed.
    let mut workloads = 0;
    let mut requests = 0;
    for statement in plan.statements() {
        match statement {
            Statement::Workload(_) => workloads += 1,
            Statement::Operation(_) | Statement::At(_, Action::Ask(_)) => requests += 1,
            _ => {}
        }
    }
    for (count, plural) in [(workloads, "workloads"), (requests, "operations")] {
        if count > 0 {
            parts.push(counted(count, plural));
        }
    }
    parts.join(", ")
}

/// The faults of a statement, each as a singular noun with the members that it hits.
fn faults(statement: &Statement) -> Vec<(String, Vec<Target>)> {
    let fault = |noun: &str, targets: &[Target]| vec![(noun.to_owned(), targets.to_vec())];
    match statement {
        Statement::Do(action) | Statement::At(_, action) => {
            let mut action = action.clone();
            if let Action::Start(start) | Action::Restart(start) = &mut action {
                // Shrinking never tries to remove these flags, so they are not known to be needed.
                start.flags.retain(|flag| !is_unshrinkable(flag.to_string().trim_start()));
            }
            faults_of(&action)
        }
        Statement::Operation(operation) => faults_of(&Action::Ask(Box::new(operation.clone()))),
        Statement::Restore(restore) => fault("snapshot restore", &restore.targets),
        Statement::DefragmentOffline { targets, .. } => fault("offline defragmentation", targets),
        Statement::CorruptBackup { .. } => fault("damaged snapshot", &[]),
        _ => Vec::new(),
    }
}

/// The plural of a fault's name. The ending goes on the word before `of`, or else on the last word.
/// The names are a fixed set, in which that word always takes `s` or `es`.
fn plural(noun: &str) -> String {
    let (head, rest) = noun.split_at(noun.find(" of ").unwrap_or(noun.len()));
    let ending = if head.ends_with('s') { "es" } else { "s" };
    format!("{head}{ending}{rest}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_fault_agrees_with_its_count() {
        for (one, many) in [
            ("disk wipe", "disk wipes"),
            ("power loss", "power losses"),
            ("change of CA", "changes of CA"),
        ] {
            assert_eq!(counted(1, &plural(one)), format!("1 {one}"));
            assert_eq!(counted(2, &plural(one)), format!("2 {many}"));
        }
    }
}
