//! Tells a service's failed start from its crash. Most services exit if etcd does not answer their
//! first calls, and rely on their supervisor to start them again.

use std::time::Duration;

use detsim_record::{History, Operation, ProcessExit, Time};

/// How long a supervisor waits before it starts a service again.
pub const SERVICE_RESTART: Duration = Duration::from_secs(1);
/// The calls that a service makes until this long after its first answer count as part of its
/// start. A longer time would excuse more real crashes, and a shorter one would blame slow starts.
const FIRST_CALLS: Duration = Duration::from_secs(1);
/// A service that has lived for this long has started, whatever its calls did.
const START_MAX: Duration = Duration::from_secs(60);
/// A fault can make a start fail for this long after its end: a leader must be elected, and the
/// lease of an earlier process may have to expire.
const AFTERMATH: Duration = Duration::from_secs(20);

/// Whether an application has exited before its first calls had all succeeded, and a fault can
/// explain that. The history must have the start of its process.
pub fn is_failed_start(history: &History, exit: &ProcessExit) -> bool {
    let facts = history.facts();
    let started = facts.processes.starts(exit.member).next_back().expect("it has exited");
    let is_server = |host| history.app_on(host).is_none();
    let beginnings = facts.faults.all().map(|(at, _)| at);
    let ends = facts.faults.lasting.iter().map(|fault| fault.to);
    let restarts = history.imposed_restarts().map(|downtime| downtime.to);
    // `since` saturates, so this includes all that has happened after the start.
    let is_recent = |at| started.since(at) < AFTERMATH;
    // Either the members are disturbed at the exit, or a fault or restart was close to the start.
    let is_disturbed = facts.undisturbed_since(exit.at, is_server).is_none()
        || beginnings.chain(ends).chain(restarts).any(is_recent);
    is_disturbed && !has_come_up(history, started, exit) && exit.at.since(started) < START_MAX
}

/// Whether the process has outlived the time of its first calls, and all of them were answered.
fn has_come_up(history: &History, started: Time, exit: &ProcessExit) -> bool {
    let app = history.app_on(exit.member).expect("it is an application");
    let calls = Vec::from_iter(history.calls_of(app).filter(|call| started <= call.invoked));
    // A watch counts as answered when it is created.
    let answered_at = |call: &&Operation| {
        let watch = history.watched.iter().find(|watched| watched.op == call.id);
        watch.map(|watched| watched.at).or(call.reply().map(|_| call.completed))
    };
    let Some(first_answer) = calls.iter().filter_map(answered_at).min() else { return false };
    let up_at = first_answer.after(FIRST_CALLS);
    up_at < exit.at && calls.iter().all(|call| up_at < call.invoked || answered_at(call).is_some())
}
