//! Checks the alarms that members raise by themselves: CORRUPT needs members that differ, and
//! NOSPACE a database that can have reached its quota.

use detsim_record::{Alarm, Call, Command, Committed, FaultKind, History, Internals};

use crate::check::bounds::{COPIED_BYTES, row_bytes};
use crate::check::report::{Evidence, Report};
use crate::check::support::progress::Progress;
use crate::check::support::steps::attempts;

/// The entries that raise an alarm on no client's behalf, each with the ID that it names.
pub(super) fn raised(log: &[Committed], alarm: Alarm) -> impl Iterator<Item = (&Committed, u64)> {
    log.iter().filter(|entry| entry.op.is_none()).filter_map(move |entry| match entry.command {
        Command::Client(Call::AlarmRaise(it)) if it.alarm == alarm => Some((entry, it.member)),
        _ => None,
    })
}

/// Whether a fault can have made correct members differ.
pub(super) fn may_differ(history: &History) -> bool {
    let mut faults = history.nemesis_events.iter().flat_map(|it| it.faults());
    faults.any(|it| matches!(it.kind, FaultKind::Damage | FaultKind::BitRot))
}

pub(super) fn corrupt(internals: &Internals, may_differ: bool, report: &mut Report) {
    let why = match internals.is_inferred {
        true => "no fault has damaged a member's files",
        false => "no two members ever differed",
    };
    for (entry, member) in raised(&internals.committed, Alarm::Corrupt) {
        report.count(&["false-alarm"], 1);
        if !may_differ {
            let text = format!(
                "entry {} raises a CORRUPT alarm for member {member:x}, though {why}",
                entry.index
            );
            report.safety("false-alarm", Evidence::internal(Vec::new(), entry.at), text);
        }
    }
}

/// The bound only grows, so the first alarm decides. A restored database has a size of its own.
/// Returns whether the alarm is false.
pub(super) fn no_space(log: &Progress<'_>, report: &mut Report) -> bool {
    let first = raised(log.own(), Alarm::NoSpace).find(|it| it.0.generation == 0);
    let Some((entry, member)) = first else { return false };
    // A request that would not fit raises the alarm too.
    let sent = log.history.operations.iter().filter(|it| it.invoked <= entry.at);
    let puts = sent.flat_map(|it| attempts(&it.call));
    let rows: u64 = puts.map(|it| row_bytes(it.put.key.0.len() + it.put.value.0.len())).sum();
    // A commit writes the last rows again, and frees their old pages only afterwards.
    let (most, quota) = (3 * rows + entry.index * COPIED_BYTES, log.history.settings.quota_bytes);
    report.count(&["false-alarm"], 1);
    if most < quota {
        let text = format!(
            "entry {} raises a NOSPACE alarm for member {member:x}, though its database can have \
             at most {most} bytes of a quota of {quota}",
            entry.index
        );
        report.safety("false-alarm", Evidence::internal(Vec::new(), entry.at), text);
    }
    most < quota
}
