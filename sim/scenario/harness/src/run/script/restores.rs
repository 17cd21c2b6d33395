//! Restores clusters from saved snapshots. A host whose data directory is restored belongs to a new
//! cluster from then on. The statement `copy` is here too, because it brings snapshots to the hosts
//! whose own scripts restore them.
//!
//! A killed restore leaves partial output behind. Like an operator, the harness retries, expects a
//! refusal if anything was left, and then starts over on an empty disk.

use detsim_language::ast::{self, CopySource, Targets};
use detsim_language::value::Value;
use detsim_record::{Call, DeviationKind, FaultEvent, Imported, MemberIndex, OpId, Rule};
use detsim_world::{Exit, Restore};

use super::offline::{first_mismatch, idle_hosts};
use crate::cluster::active_faults::ActiveFault;
use crate::cluster::generations::Snapshot;
use crate::cluster::launch::{initial_cluster_part, set_flag};
use crate::run::runner::{Runner, ToolExit};
use crate::stop::Stop;

/// The flags of a member's start that are also passed to a restore.
const SHARED_FLAGS: [&str; 7] = [
    "compat-version",
    "name",
    "data-dir",
    "wal-dir",
    "initial-cluster",
    "initial-cluster-token",
    "initial-advertise-peer-urls",
];

/// Restores data directories from a snapshot. For the plan, it resolves the targets in place. Fails
/// if a member still runs, or if the snapshot was never saved.
pub fn restore(runner: &mut Runner<'_>, restore: &mut ast::Restore) -> Result<(), Stop> {
    runner.execution.has_expectations = true;
    let members = idle_hosts(runner, &mut restore.targets)?;
    let from = restore.settings.text("from").expect("the parser requires `from=`");
    let saved = load_snapshot(runner, from)?;
    for &member in &members {
        runner.control().begin_member_fault(ActiveFault::OPERATION, member);
        runner.cluster.faults.record(FaultEvent::Restored(member));
    }
    runner.control().nemesis_event(members.clone(), restore.to_string());
    let mut done = Vec::new();
    for &member in &members {
        let arguments = arguments(runner, member, &members, from, restore);
        let result = restore_host(runner, member, &arguments)?;
        done.push((member, arguments, result));
    }
    for (member, arguments, result) in done {
        if let Some((answer, found)) = first_mismatch(&restore.expect, &result) {
            let name = &runner.cluster[member].name;
            let what = format!("`{restore}` on {name}: expected {answer}, found {found}");
            return Err(runner.unmet(Rule::ExpectRestore, what));
        }
        if result.is_ok() {
            runner.control().enter_restored(member, saved, &arguments);
        }
    }
    runner.cluster.was_disturbed = true;
    runner.control().note_healed();
    Ok(())
}

/// Copies a file, a directory or a snapshot to the disks of hosts. For the plan, it resolves the
/// source and the targets in place.
pub fn copy(
    runner: &mut Runner<'_>,
    path: &str,
    from: &mut CopySource,
    to: &mut Targets,
) -> Result<(), Stop> {
    let hosts = runner.name_targets(to)?;
    for host in hosts {
        let durable = match from {
            CopySource::Host(target) => {
                let source = runner.one(target)?;
                *target = runner.cluster.name_of(source);
                runner.sidecars()?.copy(path, source, host)
            }
            CopySource::Snapshot(name) => {
                let saved = load_snapshot(runner, name)?;
                if let Some(database) = runner.sidecars()?.saved_database(name) {
                    let known = &mut runner.cluster.generations.snapshots;
                    known
                        .entry(database.digest)
                        .or_insert(Snapshot { saved, revision: database.revision });
                }
                runner.sidecars()?.copy_snapshot(path, name, host)
            }
        };
        let durable =
            durable.map_err(|why| Stop::Impossible(format!("the copy is impossible: {why}")))?;
        runner.pass(durable.since(runner.world.now()))?;
    }
    Ok(())
}

/// The last successful operation that saved a snapshot under this name. Also reads the snapshot's
/// content into the record, which the checkers need if they have no Raft log of the earlier
/// cluster.
fn load_snapshot(runner: &mut Runner<'_>, name: &str) -> Result<OpId, Stop> {
    let saves = runner.history.operations.iter().filter(|operation| {
        matches!(&operation.call, Call::Snapshot { into } if into == name)
            && operation.has_succeeded()
    });
    let Some(saved) = saves.max_by_key(|save| save.completed).map(|save| save.id) else {
        return Err(Stop::Harness(format!(
            "no snapshot named {name} was saved: an earlier `save {name}` must succeed"
        )));
    };
    if !runner.cluster.generations.contents.contains_key(&saved)
        && let Some(content) = runner.backups()?.backup_content(name)
    {
        let generations = &mut runner.cluster.generations;
        let is_private = generations.has_private_data();
        generations.contents.insert(saved, Imported { is_private, ..content });
    }
    Ok(saved)
}

/// The restore's arguments for one host. `all` are the members of the new cluster.
fn arguments(
    runner: &Runner<'_>,
    member: MemberIndex,
    all: &[MemberIndex],
    from: &str,
    restore: &ast::Restore,
) -> Restore {
    let start = runner.default_launch(member);
    let mut flags: Vec<(String, String)> = start
        .settings()
        .iter()
        .filter(|(name, _)| SHARED_FLAGS.contains(&name.as_str()))
        .cloned()
        .collect();
    let peers = all
        .iter()
        .map(|&member| initial_cluster_part(runner.world, &runner.cluster.members, member));
    set_flag(&mut flags, "initial-cluster", Vec::from_iter(peers).join(","));
    for (name, value) in &restore.settings.0 {
        let name = match name.as_str() {
            "from" => continue,
            "token" => "initial-cluster-token",
            name => name,
        };
        let value = match value {
            Value::Switch => String::new(),
            Value::Text(text) => runner.expand(text),
            value => value.to_string(),
        };
        set_flag(&mut flags, name, value);
    }
    Restore { from: from.to_owned(), wipe: restore.wipe, flags }
}

/// Restores one data directory, retrying if the tool is killed. The inner result is the tool's
/// own, which the scenario may expect to be a failure.
fn restore_host(
    runner: &mut Runner<'_>,
    member: MemberIndex,
    arguments: &Restore,
) -> Result<Result<(), Exit>, Stop> {
    if let ToolExit::Done(result) = restore_once(runner, member, arguments)? {
        return Ok(result);
    }
    let again = Restore { wipe: false, ..arguments.clone() };
    match restore_once(runner, member, &again)? {
        // The first attempt left nothing behind.
        ToolExit::Done(Ok(())) => return Ok(Ok(())),
        ToolExit::Done(Err(exit)) if !is_refusal_of_leftovers(&exit.reason) => {
            let name = &runner.cluster[member].name;
            let what = format!(
                "a restore on {name} was killed, and its retry failed with {:?}; only a 'not \
                 empty' error is expected",
                exit.reason
            );
            return Err(runner.observe(DeviationKind::RestoreFailedAgain(member), what));
        }
        ToolExit::Done(Err(_)) | ToolExit::Killed(_) => {}
    }
    let anew = Restore { wipe: true, ..arguments.clone() };
    match restore_once(runner, member, &anew)? {
        ToolExit::Done(result) => Ok(result),
        ToolExit::Killed(_) => Err(Stop::Harness("a restore was killed three times".to_owned())),
    }
}

/// Whether a restore has failed because its data directory is not empty, or its WAL directory
/// exists. The tool reports errors only as text.
fn is_refusal_of_leftovers(reason: &str) -> bool {
    reason.contains("not empty or could not be read")
        || (reason.contains("wal-dir \"") && reason.contains("\" exists"))
}

fn restore_once(
    runner: &mut Runner<'_>,
    member: MemberIndex,
    arguments: &Restore,
) -> Result<ToolExit, Stop> {
    runner.backups()?.restore(member, arguments)?;
    runner.await_tool(member)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_errors_about_the_two_directories_are_refusals_of_leftovers() {
        assert!(is_refusal_of_leftovers(r#"data-dir "data" not empty or could not be read"#));
        assert!(is_refusal_of_leftovers(r#"wal-dir "log" exists"#));
        assert!(!is_refusal_of_leftovers("mkdir data/member/snap: file exists"));
    }
}
