//! Which statements the process world cannot execute, and why. This is decided from the parsed
//! scenario before anything starts. Version-dependent limits are in `server`.

use crate::fault::{DiskFault, MessageClass};
use crate::language::ast::{Action, Statement};

/// Why power losses are unsupported.
pub const POWER: &str = "cut the power: the operating system keeps unsynced writes";
/// Why cuts of a message class are unsupported.
pub const CLASSES: &str = "distinguish message classes";
/// Why disk failures are unsupported.
pub const DISKS: &str = "make the disk fail: members write to this machine's";
/// Why full disks are unsupported without root.
pub const SPACE: &str =
    "fill a disk: members have none of their own, because only root may mount file systems";
/// Why clock faults are unsupported.
pub const CLOCKS: &str = "change clocks: members read this machine's";
const METADATA: &str = "require a leader: a watch through the gateway takes no metadata";
const PIECES: &str = "stream ranges: clients ask for whole ones through the gateway";
const MOMENTS: &str = "kill a process at a chosen moment";
const NAMES: &str = "change what a name resolves to: members ask this machine's resolver";
const PROCESSORS: &str = "slow a processor down";

/// Why a statement is unsupported, as a verb phrase.
pub fn obstacle(statement: &Statement) -> Option<&'static str> {
    match statement {
        Statement::Do(action) | Statement::At(_, action) => of_action(action),
        Statement::Nemesis(nemesis) => of_nemesis(&nemesis.kind),
        Statement::Workload(workload) => {
            let has = |share| workload.settings.number(share).is_some_and(|rate| rate > 0);
            let obstacles = [("insist", METADATA), ("streams", PIECES)];
            obstacles.into_iter().find(|(share, _)| has(share)).map(|(_, why)| why)
        }
        _ => None,
    }
}

/// Whether a statement needs per-member file systems, which may be unavailable.
pub fn fills_a_disk(statement: &Statement) -> bool {
    match statement {
        Statement::Do(action) | Statement::At(_, action) => {
            matches!(action, Action::Disk(_, DiskFault::Full))
        }
        Statement::Nemesis(nemesis) => nemesis.kind == "full",
        _ => false,
    }
}

fn of_action(action: &Action) -> Option<&'static str> {
    match action {
        Action::PowerLoss(_) => Some(POWER),
        Action::KillAt(_, Some(_)) => Some(MOMENTS),
        Action::Cut(_, class) if *class != MessageClass::All => Some(CLASSES),
        Action::Clock(..) => Some(CLOCKS),
        Action::Resolve(..) => Some(NAMES),
        Action::Processor(_, step) if !step.is_zero() => Some(PROCESSORS),
        Action::Disk(_, fault) if !changes_files(fault) && *fault != DiskFault::Full => Some(DISKS),
        _ => None,
    }
}

/// Whether a fault only modifies files at rest, and so needs no dedicated disk.
fn changes_files(fault: &DiskFault) -> bool {
    matches!(
        fault,
        DiskFault::Recover
            | DiskFault::TearLogTail
            | DiskFault::CorruptLogMiddle
            | DiskFault::Rot
            | DiskFault::Lose(_)
            | DiskFault::FileDamage(_)
            | DiskFault::Remember
            | DiskFault::RollBack
    )
}

fn of_nemesis(kind: &str) -> Option<&'static str> {
    match kind {
        "messages" => Some(CLASSES),
        "power-loss" => Some(POWER),
        "kill-at" => Some(MOMENTS),
        "slow-processor" => Some(PROCESSORS),
        "hang" | "slow-disk" | "narrow-disk" | "read-only" | "sync-error" | "write-error"
        | "read-error" | "lies" => Some(DISKS),
        "clock" | "drift" | "strobe" | "freeze" => Some(CLOCKS),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::language::parse;
    use crate::run::VOCABULARY;

    fn obstacles(statements: &str) -> Vec<Option<&'static str>> {
        let text = format!("cluster n1 n2 n3\n{statements}");
        let script = parse("test", &text, VOCABULARY).expect("it is a script");
        script.statements().skip(1).map(|(_, statement)| obstacle(statement)).collect()
    }

    #[test]
    fn unsupported_statements_are_detected_from_the_script() {
        let found = obstacles(
            "power-loss n1\nkill-at n1 after=sync\ncut n1 | n2 class=votes\ndisk n1 hang\n\
             clock n1 freeze\nprocessor n1 step=1ms\nnemesis messages\nnemesis lies\n\
             at 1s disk n2 read-only\nworkload watch insist=1%\n\
             workload mixed streams=1%\nworkload watch insist=0%\nrun 2s\n",
        );
        let why = [
            POWER, MOMENTS, CLASSES, DISKS, CLOCKS, PROCESSORS, CLASSES, DISKS, DISKS, METADATA,
            PIECES,
        ];
        assert_eq!(found, [&why.map(Some)[..], &[None, None]].concat());
    }

    #[test]
    fn a_full_disk_needs_per_member_file_systems() {
        let text = "cluster n1\ndisk n1 full\nat 1s disk n1 full\nnemesis full\ndisk n1 rot\n";
        let script = parse("test", &format!("{text}run 1s\n"), VOCABULARY).expect("it is one");
        let needs = script.statements().map(|(_, it)| (obstacle(it), fills_a_disk(it)));
        let found: Vec<_> = needs.collect();
        let expected = [false, true, true, true, false, false];
        assert_eq!(found, expected.map(|fills| (None, fills)));
    }

    #[test]
    fn links_signals_and_damaged_files_are_no_obstacle() {
        let found = obstacles(
            "cut n1 | clients\nlink n1 | clients bandwidth=8KB\nhalf-open clients -> n1\nkill n1\n\
             disk n1 rot\ndisk n1 recover\nkill-at n1 never\nprocessor n1 step=0s\n\
             nemesis lossy\nnemesis clients\nnemesis rot\nput k v\nrun 1s\n",
        );
        assert_eq!(found, [None; 13]);
    }
}
