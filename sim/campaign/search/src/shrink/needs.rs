//! A run's size and all of its faults in one line. For a shrunk run, the failure needs these.

use std::collections::BTreeSet;

use detsim_harness::run::stopped_at;
use detsim_language::USUAL;
use detsim_language::Vocabulary;
use detsim_language::ast::{Action, Request, StartAction, Statement, Target};
use detsim_language::fault::{ClockFault, DiskFault};
use detsim_record::RunRecord;
use detsim_record::words::counted;

use super::plan_of;

/// The flags of a start that decide which cluster the member is in, and with which data.
const IDENTITY: [&str; 5] =
    ["force-new-cluster", "initial-cluster", "initial-cluster-token", "data-dir", "name"];

/// A kind of fault, and the members that it hits.
type Fault<'a> = (String, &'a [Target]);

/// `3 members, 1 partition, 2 kills (n1 n2), 1 disk wipe (n1), 4 operations`: the faults of the
/// run's plan, in the order in which they first occur.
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
        let members = members.into_iter().collect::<Vec<String>>().join(" ");
        let members = if members.is_empty() { members } else { format!(" ({members})") };
        let ending = if kind.ends_with('s') { "es" } else { "s" };
        counted(count, &(kind + ending)) + &members
    });
    let apps = record.history.apps.iter().filter(|app| app.host.is_some()).count();
    let mut parts = vec![counted(record.history.members.len() - apps, "members")];
    parts.extend((apps > 0).then(|| counted(apps, "applications")));
    parts.extend(faults);
    parts.push(counted(record.operations, "operations"));
    parts.join(", ")
}

fn fault<'a>(kind: &str, targets: &'a [Target]) -> Vec<Fault<'a>> {
    vec![(kind.to_owned(), targets)]
}

fn faults(statement: &Statement) -> Vec<Fault<'_>> {
    match statement {
        Statement::Do(action) | Statement::At(_, action) => of_action(action),
        Statement::Operation(operation) => of_request(&operation.request),
        Statement::Restore(restore) => fault("snapshot restore", &restore.targets),
        Statement::DefragmentOffline { targets, .. } => fault("offline defragmentation", targets),
        Statement::CorruptBackup { .. } => fault("damaged snapshot", &[]),
        _ => Vec::new(),
    }
}

/// Every action is listed, so that a new one cannot be forgotten. Repairs are no faults.
fn of_action(action: &Action) -> Vec<Fault<'_>> {
    match action {
        Action::Heal(_)
        | Action::Resume(_)
        | Action::KillAt(_, None)
        | Action::Stall(_, None)
        | Action::Disk(_, DiskFault::Recover | DiskFault::Remember)
        | Action::Clock(_, ClockFault::Drift { ppm: 0 } | ClockFault::DriftWall { ppm: 0 }) => {
            Vec::new()
        }
        Action::Link(_, settings) if settings.has(USUAL) => Vec::new(),
        Action::Processor(_, step) if step.is_zero() => Vec::new(),
        Action::Start(start) => of_start(start),
        Action::Restart(start) => [fault("restart", &start.targets), of_start(start)].concat(),
        Action::Stop(targets) => fault("graceful stop", targets),
        Action::Kill(targets) => fault("kill", targets),
        Action::KillAt(targets, Some(crash_point)) if crash_point.power => {
            fault("timed power loss", targets)
        }
        Action::KillAt(targets, Some(_)) => fault("timed kill", targets),
        Action::PowerLoss(targets) => fault("power loss", targets),
        Action::Pause(targets) => fault("pause", targets),
        Action::Cut(..) => fault("partition", &[]),
        Action::Reset(_) => fault("connection reset", &[]),
        Action::HalfOpen(_) => fault("half-open connection", &[]),
        Action::Link(..) => fault("link fault", &[]),
        Action::Disk(targets, _) | Action::Clock(targets, _) => {
            // `disk n1 n2 sync-latency=20ms` is a `sync-latency` fault of a disk.
            let text = action.to_string();
            let words: Vec<&str> = text.split([' ', '=']).collect();
            fault(&format!("{} `{}` fault", words[0], words[1 + targets.len()]), targets)
        }
        Action::CopyDisk(copy, _) => fault("copied disk", std::slice::from_ref(copy)),
        Action::Processor(targets, _) => fault("slow processor", targets),
        Action::Stall(targets, Some(_)) => fault("thread stall", targets),
        Action::Resolve(..) => fault("DNS change", &[]),
        Action::Ask(operation) => of_request(&operation.request),
    }
}

fn of_start(start: &StartAction) -> Vec<Fault<'_>> {
    let flags = start.flags.iter().filter(|flag| IDENTITY.contains(&flag.name.as_str()));
    let flags = flags.map(|flag| format!("`{}` override", flag.name));
    let kinds = start.wipe.then(|| "disk wipe".to_owned()).into_iter().chain(flags);
    kinds.map(|kind| (kind, start.targets.as_slice())).collect()
}

/// The requests of operators, which nemeses make too.
fn of_request(request: &Request) -> Vec<Fault<'static>> {
    let kind = match request {
        Request::MemberAdd { .. }
        | Request::MemberRemove { .. }
        | Request::MemberUpdate { .. }
        | Request::MemberPromote { .. } => "membership change",
        Request::MoveLeader { .. } => "leadership transfer",
        Request::Defragment => "defragmentation",
        Request::Compact { .. } => "compaction",
        Request::AlarmRaise(_) => "raised alarm",
        _ => return Vec::new(),
    };
    fault(kind, &[])
}
