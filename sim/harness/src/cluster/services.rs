//! Tells a service's failed start from its crash. Most services exit if etcd does not answer their
//! first calls, and rely on their supervisor to start them again.

use std::time::Duration;

use detsim_record::{History, Operation, ProcessExit, Time};

/// How long a supervisor waits before it starts a service again.
pub const SERVICE_RESTART: Duration = Duration::from_secs(1);
/// The calls with which a service starts follow the first answer within this time.
const FIRST_CALLS: Duration = Duration::from_secs(1);
/// A service that has lived for this long has started, whatever its calls did.
const START_MAX: Duration = Duration::from_secs(60);
/// A fault can make a start fail for this long after its end: a leader must be elected, and the
/// lease of an earlier process may have to expire.
const AFTERMATH: Duration = Duration::from_secs(20);

/// Whether a process has exited before its first calls had all succeeded, during a fault.
pub fn is_failed_start(history: &History, exit: &ProcessExit) -> bool {
    let facts = history.facts();
    let started = facts.processes.starts(exit.member).next_back().expect("it has exited");
    let app = history.app_on(exit.member).expect("it is an application");
    let calls = Vec::from_iter(history.calls_of(app).filter(|call| started <= call.invoked));
    let answered = |call: &&Operation| {
        let created =
            history.watched.iter().find(|watched| watched.op == call.id).map(|watched| watched.at);
        created.or(call.reply().map(|_| call.completed))
    };
    let up_at =
        calls.iter().filter_map(answered).min().map_or(Time::NEVER, |at| at.after(FIRST_CALLS));
    let has_come_up = up_at < exit.at
        && calls.iter().all(|call| up_at < call.invoked || answered(call).is_some());
    let is_server = |host| history.app_on(host).is_none();
    let beginnings = facts.faults.all().map(|(at, _)| at);
    let ends = facts.faults.lasting.iter().map(|fault| fault.to);
    let restarts = history.imposed_restarts().map(|downtime| downtime.to);
    // `since` saturates, so this includes all that has happened after the start.
    let is_recent = |at| started.since(at) < AFTERMATH;
    let is_disturbed = facts.undisturbed_since(exit.at, is_server).is_none()
        || beginnings.chain(ends).chain(restarts).any(is_recent);
    is_disturbed && !has_come_up && exit.at.since(started) < START_MAX
}
