//! Plays systemd for sidecars. A member is the unit `etcd.service` of its host, with `Type=notify`,
//! the default timeouts and no `Restart=`.
//!
//! What a sidecar orders is not written to the plan, because it orders it again in a replay.

use std::time::Duration;

use detsim_language::ast::{Action, StartAction};
use detsim_record::{MemberIndex, Time};

use super::actions::act;
use super::runner::Runner;
use crate::cluster::Source;
use crate::cluster::member::{Process, Restart};
use crate::stop::Stop;
use crate::world::{CallId, WorldError};

/// systemd's `DefaultTimeoutStartSec` and `DefaultTimeoutStopSec`.
const TIMEOUT: Duration = Duration::from_secs(90);
/// How often a job looks at its member. It keeps its own time, because the runner wakes at other
/// moments when it replays a plan.
const POLL: Duration = Duration::from_millis(10);

const SUPPORTED: &str = "it has only `systemctl start`, `stop`, `restart`, `is-active` and `status` \
    for etcd, and `daemon-reload`";
const NO_SSH: &str = "give each host an `app` of its own, and move files with `copy`";

const FAILED: &str =
    "Job for etcd.service failed because the control process exited with error code.";
const TIMED_OUT: &str = "Job for etcd.service failed because a timeout was exceeded.";
const CANCELED: &str = "Job for etcd.service canceled.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verb {
    Start,
    Stop,
    Restart,
    IsActive,
    Status,
    DaemonReload,
}

/// The starts and stops that are under way.
#[derive(Debug, Default)]
pub struct Jobs(Vec<Job>);

#[derive(Debug)]
struct Job {
    member: MemberIndex,
    /// The command that waits for it, unless that had `--no-block`.
    command: Option<CallId>,
    /// The process that must end, by its number in `Member::starts`.
    stops: Option<u32>,
    /// The process that must then become ready.
    starts: Option<u32>,
    deadline: Time,
    next_at: Time,
}

impl Jobs {
    /// When [`poll`] is due.
    pub fn next_at(&self) -> Time {
        self.0.iter().map(|job| job.next_at).min().unwrap_or(Time::NEVER)
    }
}

/// The verb and the options of a command line, or what to do instead of it.
fn parse(line: &str) -> Result<(Verb, Vec<&str>), &'static str> {
    const OPTIONS: [&str; 7] =
        ["--no-block", "--quiet", "-q", "--no-pager", "--full", "-l", "--system"];
    let (options, words): (Vec<&str>, Vec<&str>) =
        line.split_whitespace().partition(|word| OPTIONS.contains(word));
    let verb = match words[..] {
        ["systemctl", "daemon-reload"] => Verb::DaemonReload,
        ["systemctl", verb, "etcd" | "etcd.service"] | ["service", "etcd", verb] => match verb {
            "start" => Verb::Start,
            "stop" => Verb::Stop,
            "restart" => Verb::Restart,
            "is-active" => Verb::IsActive,
            "status" => Verb::Status,
            _ => return Err(SUPPORTED),
        },
        ["ssh" | "scp", ..] => return Err(NO_SSH),
        _ => return Err(SUPPORTED),
    };
    Ok((verb, options))
}

/// Performs the command of a sidecar.
pub fn run(runner: &mut Runner<'_>, app: MemberIndex, id: CallId, line: &str) -> Result<(), Stop> {
    let (verb, options) = parse(line).map_err(|hint| {
        let what = format!("run `{line}`, for {}: {hint}", runner.cluster[app].name);
        WorldError::Unsupported { world: runner.world.name(), what }
    })?;
    let member = runner.cluster.host_of(app);
    runner.control().remember_data_directory(member, false);
    let state = state(runner, member);
    let code = if state == "active" { 0 } else { 3 };
    let (code, output) = match verb {
        Verb::IsActive if options.iter().any(|it| matches!(*it, "-q" | "--quiet")) => {
            (code, String::new())
        }
        Verb::IsActive => (code, state.to_owned()),
        Verb::Status if code == 0 => (code, "     Active: active (running)".to_owned()),
        Verb::Status => (code, format!("     Active: {state}")),
        Verb::DaemonReload => (0, String::new()),
        Verb::Start | Verb::Stop | Verb::Restart if options.contains(&"--no-block") => {
            begin(runner, member, verb, None)?;
            (0, String::new())
        }
        Verb::Start | Verb::Stop | Verb::Restart => return begin(runner, member, verb, Some(id)),
    };
    runner.sidecars()?.answer(id, code, &output);
    Ok(())
}

/// The unit's `ActiveState`.
fn state(runner: &mut Runner<'_>, member: MemberIndex) -> &'static str {
    match runner.cluster[member].process {
        Process::Running if runner.world.status(member).ready => "active",
        Process::Running => "activating",
        Process::Stopping(_) => "deactivating",
        Process::Exited(exit) if runner.history.exits[exit].code != 0 => "failed",
        _ => "inactive",
    }
}

fn begin(
    runner: &mut Runner<'_>,
    member: MemberIndex,
    verb: Verb,
    command: Option<CallId>,
) -> Result<(), Stop> {
    let (targets, host) = (runner.cluster.named(&[member]), &mut runner.cluster[member]);
    let goes_on = verb == Verb::Start && host.process == Process::Running;
    let stops = (host.is_up() && !goes_on).then_some(host.starts);
    let starts = (verb != Verb::Stop).then_some(host.starts + u32::from(!goes_on));
    if let (Verb::Stop, Process::Stopping(next)) = (verb, &mut host.process) {
        *next = None;
    }
    host.restart = Restart::AtBoot;
    let action = match verb {
        Verb::Stop => Action::Stop(targets),
        Verb::Restart => Action::Restart(StartAction::plain(targets)),
        _ => Action::Start(StartAction::plain(targets)),
    };
    act(runner, &action, Source::Sidecar)?;
    let now = runner.world.now();
    // systemd merges it with the same job, if that is under way.
    let same =
        runner.jobs.0.iter().find(|it| (it.member, it.stops, it.starts) == (member, stops, starts));
    let (deadline, next_at) =
        same.map_or((now.after(TIMEOUT), now.after(POLL)), |it| (it.deadline, it.next_at));
    runner.jobs.0.push(Job { member, command, stops, starts, deadline, next_at });
    Ok(())
}

/// Advances the jobs that are due, and answers the commands of those that are over.
pub fn poll(runner: &mut Runner<'_>) -> Result<(), Stop> {
    while let Some(at) = runner.jobs.0.iter().position(|it| it.next_at <= runner.world.now()) {
        let mut job = runner.jobs.0.remove(at);
        match (advance(runner, &mut job)?, job.command) {
            (None, _) => runner.jobs.0.push(Job { next_at: job.next_at.after(POLL), ..job }),
            (Some(Ok(())), Some(id)) => runner.sidecars()?.answer(id, 0, ""),
            (Some(Err(why)), Some(id)) => runner.sidecars()?.answer(id, 1, why),
            (Some(_), None) => {}
        }
    }
    Ok(())
}

/// The result of a job, if it is over.
fn advance(
    runner: &mut Runner<'_>,
    job: &mut Job,
) -> Result<Option<Result<(), &'static str>>, Stop> {
    let (host, now) = (&runner.cluster[job.member], runner.world.now());
    let process = host.is_up().then_some(host.starts);
    if job.stops.take_if(|it| Some(*it) != process).is_some() {
        job.deadline = now.after(TIMEOUT);
    }
    let is_late = now >= job.deadline;
    if job.stops.is_some() {
        if is_late {
            let restarts = matches!(host.process, Process::Stopping(Some(_)));
            act(runner, &Action::Kill(runner.cluster.named(&[job.member])), Source::Sidecar)?;
            if restarts {
                begin(runner, job.member, Verb::Start, None)?;
            }
        }
        return Ok(None);
    }
    let is_awaited = job.starts == process;
    Ok(match state(runner, job.member) {
        _ if job.starts.is_none() => Some(Ok(())),
        "active" if is_awaited => Some(Ok(())),
        "activating" if is_awaited && is_late => {
            begin(runner, job.member, Verb::Stop, None)?;
            Some(Err(TIMED_OUT))
        }
        "activating" if is_awaited => None,
        _ if is_late => Some(Err(TIMED_OUT)),
        "failed" => Some(Err(FAILED)),
        _ => Some(Err(CANCELED)),
    })
}
