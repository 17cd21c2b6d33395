//! The capabilities that a script needs of its world. They are known before anything starts.

use super::ast::{Action, Flag, Named, Request, Statement};
use super::value::{Entry, Value};
use super::{Script, Vocabulary, flags};
use crate::capability::Capability;
use crate::fault::{CrashPoint, CrashTrigger, DiskFault, MessageClass};

/// A capability, and the statement that needs it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Need<'a> {
    /// What is needed.
    pub capability: Capability,
    /// The statement's line, from 1.
    pub line: u32,
    /// The statement.
    pub statement: &'a Statement,
}

/// All needs of a script, in its order.
pub fn needs(script: &Script, vocabulary: Vocabulary) -> impl Iterator<Item = Need<'_>> {
    script.statements().flat_map(move |(line, statement)| {
        let needed = statement_needs(statement, vocabulary).into_iter();
        needed.map(move |capability| Need { capability, line, statement })
    })
}

/// The capabilities that one statement needs.
pub fn statement_needs(statement: &Statement, vocabulary: Vocabulary) -> Vec<Capability> {
    let declared = |entries: &[Entry], named: &Named| {
        let entry = entries.iter().find(|entry| entry.name == named.kind);
        entry.map_or_else(Vec::new, |entry| entry.needs.to_vec())
    };
    let need = match statement {
        Statement::Needs(capabilities) => return capabilities.clone(),
        Statement::Nemesis(nemesis) => return declared(vocabulary.nemeses, nemesis),
        Statement::Workload(workload) => {
            let streams = workload.settings.number("streams").is_some_and(|share| share > 0);
            let mut needed = declared(vocabulary.workloads, workload);
            needed.extend(streams.then_some(Capability::RangeStream));
            return needed;
        }
        Statement::Do(action) | Statement::At(_, action) => of_action(action),
        Statement::Operation(operation) => of_request(&operation.request),
        Statement::Cluster { flags, .. } | Statement::Member { flags, .. } => of_flags(flags),
        Statement::App { .. } => Some(Capability::Apps),
        Statement::From(_) => Some(Capability::VirtualTime),
        Statement::Option(settings) => {
            let plants = |(name, value): &(String, Value)| {
                name == "planted" && *value != Value::Text("none".to_owned())
            };
            let planted = settings.0.iter().any(plants).then_some(Capability::PlantedDefects);
            let has_bytes = settings.has("gateway") || settings.has("dialects");
            return planted.into_iter().chain(has_bytes.then_some(Capability::Http)).collect();
        }
        Statement::Import { .. } => Some(Capability::Imports),
        Statement::Restore(_)
        | Statement::DefragmentOffline { .. }
        | Statement::Inspect { .. }
        | Statement::CorruptBackup { .. } => Some(Capability::Backups),
        Statement::Seed(_)
        | Statement::Let { .. }
        | Statement::Run(_)
        | Statement::Wait(_)
        | Statement::Settle
        | Statement::Converge { .. }
        | Statement::Check { .. }
        | Statement::Expect(_)
        | Statement::Allow(_) => None,
    };
    need.into_iter().collect()
}

fn of_action(action: &Action) -> Option<Capability> {
    match action {
        Action::Start(start) | Action::Restart(start) => of_flags(&start.flags),
        Action::PowerLoss(_) => Some(Capability::PowerLoss),
        Action::KillAt(_, Some(CrashPoint { occasion: CrashTrigger::Send(_), .. })) => {
            Some(Capability::MessageClasses)
        }
        Action::KillAt(_, crash_point) => crash_point.map(|_| Capability::CrashPoints),
        Action::Cut(_, MessageClass::All)
        | Action::Reset(_)
        | Action::HalfOpen(_)
        | Action::Link(..) => Some(Capability::LinkFaults),
        Action::Cut(..) => Some(Capability::MessageClasses),
        Action::Disk(_, fault) => of_disk_fault(fault),
        Action::Clock(..) => Some(Capability::ClockFaults),
        Action::Resolve(..) => Some(Capability::HostNames),
        Action::Processor(_, step) => (!step.is_zero()).then_some(Capability::SlowProcessors),
        Action::Stall(_, stall) => stall.as_ref().map(|_| Capability::Stalls),
        Action::Ask(operation) => of_request(&operation.request),
        Action::Stop(_)
        | Action::Kill(_)
        | Action::Pause(_)
        | Action::Resume(_)
        | Action::Heal(_)
        | Action::CopyDisk(..) => None,
    }
}

/// Any world can change files at rest.
fn of_disk_fault(fault: &DiskFault) -> Option<Capability> {
    match fault {
        DiskFault::Recover
        | DiskFault::TearLogTail
        | DiskFault::CorruptLogMiddle
        | DiskFault::Rot
        | DiskFault::Lose(_)
        | DiskFault::FileDamage(_)
        | DiskFault::Remember
        | DiskFault::RollBack => None,
        DiskFault::Full => Some(Capability::FullDisks),
        _ => Some(Capability::DiskFaults),
    }
}

fn of_request(request: &Request) -> Option<Capability> {
    match request {
        Request::Save { .. } => Some(Capability::Backups),
        Request::Http { .. } => Some(Capability::Http),
        _ => None,
    }
}

fn of_flags(given: &[Flag]) -> Option<Capability> {
    given.iter().any(|flag| flag.name == flags::SERVER).then_some(Capability::RealProcesses)
}
