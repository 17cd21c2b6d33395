//! Knows the formats of stored files, and upgrades older files while they are read. No other code
//! knows a former name.
//!
//! * In format 1 (0.2.0), a plan has no end marker, and has `cut` in place of `partition`.
//! * Up to format 2 (0.3.0), a plan or a record may have former names of checkers and rules, and
//!   the option `database=`. A record keeps the calls between applications apart.
//!
//! [`Build::FORMAT`] is the current format.

mod names;
mod script;

pub use self::names::failure_names;
pub use self::script::{Caveat, END, RECORDER, StoredScript, build_in};
use crate::{Build, RunRecord};

/// The files of muted failures that are read unless the user names another. The current name comes
/// first.
pub const MUTED_FILES: [&str; 2] = ["detsim-muted.txt", "detsim-acknowledged.txt"];

/// The first format whose plans end with the line [`END`].
const FORMAT_WITH_END: u32 = 2;
/// The first format that has no former names.
const FORMAT_WITH_CURRENT_NAMES: u32 = 3;

/// Whether the files of this build may have former names of checkers and rules.
fn has_former_names(recorder: Option<&Build>) -> bool {
    recorder.is_some_and(|build| build.format < FORMAT_WITH_CURRENT_NAMES)
}

/// Upgrades a record that was just read. Its findings keep the names under which they were
/// reported, but its plan and its policy get today's names, so it can be run and checked again.
pub fn upgrade_record(record: &mut RunRecord) {
    record.history.append_served();
    if !has_former_names(record.recorded_by.as_ref()) {
        return;
    }
    let RunRecord { plan, policy, is_vacuous, .. } = record;
    // The judge cannot decide a `check` of a name that it does not know. So a former checker keeps
    // its name if it has left the run untested.
    let idle = script::idle_checker(plan, &policy.checkers).filter(|_| *is_vacuous);
    policy.checkers = names::checkers(policy.checkers.iter().map(String::as_str));
    policy.checkers.extend(idle.map(str::to_owned));
    let tolerated = [&policy.expected[..], &policy.allowed[..]].concat();
    for name in &mut policy.expected {
        *name = names::expected(name, &tolerated);
    }
    for name in &mut policy.allowed {
        *name = names::allowed(name);
    }
    *plan = script::upgrade(plan, record.recorded_by.as_ref());
}

#[cfg(test)]
mod tests;
