//! Summarizes a run's members, faults and operations in one line. After shrinking, that line says
//! what the failure needs.

use std::collections::BTreeSet;

use detsim_harness::run::{faults_of, is_unshrinkable, stopped_at};
use detsim_language::Vocabulary;
use detsim_language::ast::{Action, Statement, Target};
use detsim_record::RunRecord;
use detsim_record::words::counted;

use super::plan_of;

/// Lists the ingredients of a run's plan, with the faults in the order of their first occurrence.
/// For example: `3 members, 1 partition, 2 kills (n1 n2), 1 disk wipe (n1), 4 operations`.
pub fn needs(record: &RunRecord, vocabulary: Vocabulary) -> String {
    let plan = plan_of(record, vocabulary);
    let executed = plan.statements().take(stopped_at(&plan).unwrap_or(usize::MAX));
    let mut kinds: Vec<(String, u64, BTreeSet<String>)> = Vec::new();
    for (kind, targets) in executed.flat_map(|(_, statement)| faults(statement)) {
        let at = kinds.iter().position(|(known, ..)| *known == kind).unwrap_or_else(|| {
            kinds.push((kind, 0, BTreeSet::new()));
            kinds.len() - 1
        });
        kinds[at].1 += targets.len().max(1) as u64;
        kinds[at].2.extend(targets.iter().map(Target::to_string));
    }
    let faults = kinds.into_iter().map(|(kind, count, members)| {
        let members = Vec::from_iter(members).join(" ");
        let members = if members.is_empty() { members } else { format!(" ({members})") };
        let ending = if kind.ends_with('s') { "es" } else { "s" };
        counted(count, &(kind + ending)) + &members
    });
    let apps = record.history.apps.iter().filter(|app| app.host.is_some()).count();
    let mut parts = vec![counted(record.history.members.len() - apps, "members")];
    parts.extend((apps > 0).then(|| counted(apps, "applications")));
    parts.extend(faults);
    let count = |is_it: fn(&Statement) -> bool| plan.statements().filter(|it| is_it(it.1)).count();
    let requests =
        count(|it| matches!(it, Statement::Operation(_) | Statement::At(_, Action::Ask(_))));
    let workloads = count(|it| matches!(it, Statement::Workload(_)));
    // A workload is counted as a whole, because shrinking has not tested which of its requests
    // matter.
    parts.extend((workloads > 0).then(|| counted(workloads, "workloads")));
    parts.extend((requests > 0).then(|| counted(requests, "operations")));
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
