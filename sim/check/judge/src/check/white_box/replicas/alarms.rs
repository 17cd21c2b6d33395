//! Checks the alarms that members raise by themselves. CORRUPT is right only if members differ, or if
//! a file is damaged. The module `space` checks NOSPACE.

use detsim_record::{Alarm, Call, Command, Committed, History, Internals, Rule};

use crate::check::report::Report;

/// The entries that raise this alarm without a client's request, each with the ID of the member
/// that it names.
pub(super) fn raised(log: &[Committed], alarm: Alarm) -> impl Iterator<Item = (&Committed, u64)> {
    log.iter().filter(|entry| entry.op.is_none()).filter_map(move |entry| match entry.command {
        Command::Client(Call::AlarmRaise(it)) if it.alarm == alarm => Some((entry, it.member)),
        _ => None,
    })
}

/// Reports each CORRUPT alarm that a member raised by itself, unless members `have_differed` or a
/// fault has damaged a file. A member that finds damage raises the alarm before it serves a wrong byte.
pub(super) fn check_corrupt(
    history: &History,
    internals: &Internals,
    have_differed: bool,
    report: &mut Report,
) {
    let why = if internals.is_inferred {
        "no fault has damaged a member's files"
    } else {
        "no two members ever differed"
    };
    for (entry, member) in raised(&internals.committed, Alarm::Corrupt) {
        report.count(&[Rule::FalseAlarm], 1);
        if !have_differed && !history.facts().faults.has_damaged(entry.at) {
            let text = format!(
                "entry {} raises a CORRUPT alarm for member {member:x}, although {why}",
                entry.index
            );
            report.find_at(Rule::FalseAlarm, entry.at, text);
        }
    }
}
