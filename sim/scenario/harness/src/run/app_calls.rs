//! Handles what users' applications do. Their etcd calls and assertions go into the history, their
//! `systemctl` commands and snapshots take effect, and a retry storm ends the run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use detsim_language::fault::Interception;
use detsim_record::{
    App, Call, Claim, ClientId, Deviation, DeviationKind, MemberIndex, OpId, Outcome, Refused,
    Time, TimedClaim, Watched, words,
};
use detsim_world::sidecars::Database;
use detsim_world::{AppEvent, CallId};

use super::activity::LastAttempt;
use super::nemesis::kind_of_call;
use super::runner::Runner;
use super::script::apps::declaration;
use super::supervisor::systemctl;
use crate::cluster::{Control, Source};
use crate::faults::interception::note_struck;
use crate::stop::Stop;

/// A call that fails this often in one window of `STORM_WITHIN` is a retry storm. The windows do
/// not overlap. A storm takes an attempt about every 10 ms, so a client with a longer backoff never
/// causes one.
const STORM_CALLS: u32 = 200;
const STORM_WITHIN: Duration = Duration::from_secs(2);

/// The calls of applications that are under way.
#[derive(Debug, Default)]
pub struct AppCalls {
    /// The open calls to members.
    open: BTreeMap<CallId, OpId>,
    /// The open calls to other applications, which are in `History::between_apps`.
    to_apps: BTreeMap<CallId, OpId>,
    /// The clients that have no operation, by their host and the number of its process. The key is
    /// `None` for an application without a host. A client is sequential, and is retired after an
    /// unknown outcome.
    idle: BTreeMap<Option<(MemberIndex, u32)>, BTreeSet<ClientId>>,
    /// The failures since `counted_since`, by the index of the application and the text of the
    /// call.
    failures: BTreeMap<(usize, String), Failures>,
    counted_since: Time,
    /// Whether a retry storm or endless writes have ended the run.
    pub has_stormed: bool,
}

/// How often one call has failed, and when it last did.
#[derive(Debug, Default)]
struct Failures {
    count: u32,
    last: Time,
}

/// Counts a failed call, and ends the run if it is part of a retry storm. Simulating a storm to its
/// end would take most of a sweep's time. The calls of a Kubernetes API server are not counted.
fn note_failure(runner: &mut Runner<'_>, index: usize, op: OpId) -> Result<(), Stop> {
    if runner.history.apps[index].host.is_some_and(|host| runner.cluster[host].is_api_server()) {
        return Ok(());
    }
    let now = runner.world.now();
    let calls = &mut runner.app_calls;
    if now.since(calls.counted_since) > STORM_WITHIN {
        calls.failures.clear();
        calls.counted_since = now;
    }
    let history = &runner.history;
    let failed = history.operation(op);
    let Failures { count, last } =
        calls.failures.entry((index, words::call(&failed.call))).or_default();
    // Concurrent calls that fail together are no retries.
    if *last <= failed.invoked {
        *count += 1;
    }
    *last = now;
    if *count < STORM_CALLS || calls.has_stormed {
        return Ok(());
    }
    calls.has_stormed = true;
    let app = &history.apps[index];
    let LastAttempt { cause, story, .. } = LastAttempt::of(history, app, failed);
    let what = format!("{} {story}. That has ended the run", history.app_name(app));
    runner.execution.deviations.push(Deviation {
        operations: vec![op],
        apps: app.host.into_iter().collect(),
        detail: Some(cause.to_owned()),
        ..Deviation::new(now, DeviationKind::RetryStorm, what)
    });
    Err(Stop::Failed)
}

/// The index in `History::apps` of the application on a host. Adds an entry if there is none yet.
pub fn app_index(runner: &mut Runner<'_>, host: Option<MemberIndex>) -> usize {
    let apps = &mut runner.history.apps;
    apps.iter().position(|app| app.host == host).unwrap_or_else(|| {
        apps.push(App { host, ..App::default() });
        apps.len() - 1
    })
}

/// Notes that an application has requested a change of membership, if the call is one. The runner
/// does not follow its outcome, so `converge` must ask the cluster for its members. A member whose
/// removal is requested may exit from now on.
fn note_reconfiguring(runner: &mut Runner<'_>, call: &Call) {
    if let Call::MemberRemove { id } = call {
        for member in runner.cluster.servers() {
            runner.cluster[member].membership.is_leaving |=
                runner.world.status(member).identity == Some(*id);
        }
    }
    runner.cluster.has_unresolved_change |= matches!(
        call,
        Call::MemberAdd { .. } | Call::MemberRemove { .. } | Call::MemberPromote { .. }
    );
}

/// Keeps the first reason why an application's calls could not be read.
fn note_unread(app: &mut App, why: String, now: Time) {
    if app.unread.is_none() {
        app.unread = Some(why);
        app.unread_since = now;
    }
}

/// Gives an application's last words to each of its refusals that has none yet.
fn note_last_words(app: &mut App, words: &str) {
    for refusal in &mut app.refusals {
        refusal.last_words.get_or_insert_with(|| words.to_owned());
    }
}

/// If an event is a call to a member or to the API server, tells the nemeses that wait for such a
/// call, and notes any change of membership that it asks for.
fn note_call(runner: &mut Runner<'_>, host: Option<MemberIndex>, event: &AppEvent) {
    if let AppEvent::Invoked(_, member, call) = event
        && !runner.cluster[*member].is_app()
    {
        note_reconfiguring(runner, call);
        if let Some(host) = host.filter(|host| !runner.cluster[*host].is_api_server()) {
            runner.schedule.called(host, kind_of_call(call), runner.world.now());
        }
    } else if let AppEvent::Claimed(_, Claim::Request(request)) = event
        // The audit log reports a request without a status code when it arrives.
        && request.code.is_none()
        && !request.is_from_kubectl
        && let Ok(caller) = runner.cluster.index_of(&request.user)
    {
        runner.schedule.called(caller, request.kind(), runner.world.now());
    }
}

/// The call whose failure an event reports. A watch fails if the server cancels it for a reason.
fn failed_call(event: &AppEvent) -> Option<&CallId> {
    match event {
        AppEvent::Completed(call_id, Outcome::Fail(_) | Outcome::Unknown(_)) => Some(call_id),
        AppEvent::Watched(call_id, message)
            if message.compact_revision > 0 || !message.cancel_reason.is_empty() =>
        {
            Some(call_id)
        }
        _ => None,
    }
}

/// Handles an event of the application on a host. Fails if the event ends the run.
pub fn app_event(
    runner: &mut Runner<'_>,
    host: Option<MemberIndex>,
    event: AppEvent,
) -> Result<(), Stop> {
    note_call(runner, host, &event);
    let answered = match &event {
        AppEvent::Claimed(_, Claim::Request(request)) if request.code.is_some() => {
            Some(request.clone())
        }
        _ => None,
    };
    // Recording the event closes its call, so the operation is looked up first.
    let failed = failed_call(&event).and_then(|id| runner.app_calls.open.get(id).copied());
    let index = app_index(runner, host);
    record(runner, index, event)?;
    if let Some(op) = failed {
        note_failure(runner, index, op)?;
    }
    answered.map_or(Ok(()), |request| super::kubernetes::note_answered(runner, &request))
}

/// Records what an interception has done to a request of the application with this index.
fn note_intercepted(
    runner: &mut Runner<'_>,
    index: usize,
    how: &Interception,
    request: &str,
) -> Result<(), Stop> {
    let host = runner.history.apps[index].host.expect("only an application with a host is relayed");
    let met = note_struck(
        &mut Control { source: Source::Schedule, ..runner.control() },
        host,
        how,
        request,
    )?;
    runner.history.apps[index].intercepted.push((runner.world.now(), met));
    Ok(())
}

/// Records a database file that has appeared on the disk of the application with this index.
fn note_stored(runner: &mut Runner<'_>, index: usize, path: String, database: &Database) {
    let app = &mut runner.history.apps[index];
    app.restored_into.extend(database.restored_directory(&path));
    if !runner.cluster.generations.snapshots.contains_key(&database.digest) {
        let host = app.host.expect("only an application with a host has a disk");
        let client = runner.traffic.new_client();
        app.clients.insert(client);
        runner.control().note_snapshot(host, client, path, database);
    }
}

/// Adds an event to the history, or carries out what it asks for. `index` is that of its
/// application.
fn record(runner: &mut Runner<'_>, index: usize, event: AppEvent) -> Result<(), Stop> {
    let host = runner.history.apps[index].host;
    let now = runner.world.now();
    let history = &mut runner.history;
    let AppCalls { open, to_apps, idle, .. } = &mut runner.app_calls;
    let process = host.map(|host| (host, runner.cluster[host].starts));
    let app = &mut history.apps[index];
    let idle = idle.entry(process).or_default();
    match event {
        AppEvent::Invoked(call_id, callee, call) if runner.cluster[callee].is_app() => {
            // In the history of calls between applications, each application is one client.
            let calls = history.between_apps.get_or_insert_default();
            to_apps.insert(call_id, calls.invoke(ClientId(index as u32), callee, call, now));
        }
        AppEvent::Invoked(call_id, member, call) => {
            let client = idle.pop_first().unwrap_or_else(|| runner.traffic.new_client());
            app.clients.insert(client);
            let is_login = matches!(call, Call::Authenticate { .. });
            let op = history.invoke(client, member, call, now);
            // The scenario's clients must not use this token, so the login is marked as private by
            // referring to itself.
            history.operations[op.0 as usize].login = is_login.then_some(op);
            open.insert(call_id, op);
        }
        AppEvent::Completed(call_id, outcome) => {
            runner.memory.count_response(&outcome);
            if let Some(op) = to_apps.remove(&call_id) {
                history.between_apps.get_or_insert_default().complete(op, outcome, now);
                return Ok(());
            }
            let op = open.remove(&call_id).expect("a call completes once");
            if !matches!(outcome, Outcome::Unknown(_)) {
                idle.insert(history.operation(op).client);
            }
            history.complete(op, outcome, now);
        }
        AppEvent::Watched(call_id, message) => {
            runner.memory.count_watch_message(&message);
            let (calls, op) = match to_apps.get(&call_id) {
                Some(op) => (&mut **history.between_apps.get_or_insert_default(), *op),
                None => (history, open[&call_id]),
            };
            calls.watched.push(Watched { op, at: now, message });
        }
        AppEvent::Panicked(message) => _ = app.panic.get_or_insert((now, message)),
        AppEvent::Unread(why) => note_unread(app, why, now),
        AppEvent::Executed(commands) => app.commands.extend(commands),
        AppEvent::Dialed(callee) => _ = app.callees.insert(callee),
        AppEvent::UnreadCallee(callee) => _ = app.unread_callees.insert(callee),
        AppEvent::Refused(what) => app.refusals.push(Refused { at: now, what, last_words: None }),
        AppEvent::LastWords(words) => note_last_words(app, &words),
        AppEvent::Claimed(earliest, claim) => {
            app.claims.push(TimedClaim { earliest, latest: now, claim });
        }
        AppEvent::Intercepted(how, request) => note_intercepted(runner, index, &how, &request)?,
        AppEvent::Commanded(id, line) => {
            // Any command may be part of a restore, after which the script expects the revision to
            // go back. So its later calls count as those of new clients.
            idle.clear();
            systemctl::run(runner, host.expect("only a sidecar runs `systemctl`"), id, &line)?;
        }
        AppEvent::Stored(path, database) => note_stored(runner, index, path, &database),
        AppEvent::Misbehaved(how) => {
            let (statement, line) =
                declaration(runner, host.expect("only an application with a host has output"));
            return Err(Stop::App(format!("line {line}: `{statement}` {how}")));
        }
    }
    Ok(())
}
