//! The starts and stops that a supervisor has begun, with their timeouts.

use std::time::Duration;

use detsim_language::ast::{Action, StartAction};
use detsim_record::{MemberIndex, Time};
use detsim_world::CallId;

use super::files;
use crate::cluster::Source;
use crate::cluster::member::{Process, Restart};
use crate::run::actions::act;
use crate::run::runner::Runner;
use crate::stop::Stop;

/// The interval at which a job checks its member. A job needs its own timer, because the runner
/// wakes at different moments when it replays a plan.
const POLL: Duration = Duration::from_millis(10);

// These are the messages of `systemctl` for a job that has not succeeded.
const FAILED: &str =
    "Job for etcd.service failed because the control process exited with error code.";
const TIMED_OUT: &str = "Job for etcd.service failed because a timeout was exceeded.";
const CANCELED: &str = "Job for etcd.service canceled.";

/// What a job does to its member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Start,
    Stop,
    Restart,
}

/// A start or a stop that is under way.
#[derive(Debug)]
pub struct Job {
    pub member: MemberIndex,
    /// The `systemctl` command that waits for this job. `None` with `--no-block`.
    command: Option<CallId>,
    /// The process that must end, by its number in `Member::starts`.
    old_process: Option<u32>,
    /// The process that must then become ready.
    new_process: Option<u32>,
    /// When the stop times out, or, once the old process has ended, the start.
    deadline: Time,
    /// When [`poll`] checks the job next.
    pub next_at: Time,
}

/// How far a job has come.
enum Progress {
    Pending,
    Done,
    /// The job is over, and `systemctl` prints this message.
    Failed(&'static str),
}

/// systemd's `ActiveState` of a unit. `systemctl` prints a variant's name in lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Active,
    Activating,
    Deactivating,
    Failed,
    Inactive,
}

/// The state of a member's unit.
pub fn state(runner: &mut Runner<'_>, member: MemberIndex) -> State {
    let awaits_readiness = runner.supervisors.policy(member).awaits_readiness;
    match runner.cluster[member].process {
        Process::Running if awaits_readiness && !runner.world.status(member).ready => {
            State::Activating
        }
        Process::Running => State::Active,
        Process::Stopping(_) => State::Deactivating,
        Process::Exited(exit) if runner.history.exits[exit].code != 0 => State::Failed,
        Process::Exited(_) | Process::Down | Process::Settled | Process::Interrupted => {
            State::Inactive
        }
    }
}

/// Starts, stops or restarts a member. `command` gets its answer when the job is over.
pub fn begin(
    runner: &mut Runner<'_>,
    member: MemberIndex,
    verb: Verb,
    command: Option<CallId>,
) -> Result<(), Stop> {
    if verb != Verb::Stop {
        files::apply(runner, member)?;
    }
    let policy = runner.supervisors.policy(member);
    let targets = runner.cluster.named(&[member]);
    let host = &mut runner.cluster[member];
    let keeps_process = verb == Verb::Start && host.process == Process::Running;
    let old_process = (host.is_up() && !keeps_process).then_some(host.starts);
    let new_process = (verb != Verb::Stop).then_some(host.starts + u32::from(!keeps_process));
    // A stop cancels the start that would follow a shutdown in progress.
    if let (Verb::Stop, Process::Stopping(next)) = (verb, &mut host.process) {
        *next = None;
    }
    // Even a stop leaves the unit enabled, so the member starts again when its host boots.
    host.restart = Restart::AtBoot;
    let action = match verb {
        Verb::Stop => Action::Stop(targets),
        Verb::Restart => Action::Restart(StartAction::plain(targets)),
        Verb::Start => Action::Start(StartAction::plain(targets)),
    };
    act(runner, &action, Source::Supervisor)?;
    let now = runner.world.now();
    // systemd merges a job with an identical one that is in progress, so both share a deadline.
    let same = runner.supervisors.jobs.iter().find(|job| {
        (job.member, job.old_process, job.new_process) == (member, old_process, new_process)
    });
    let timeout = if old_process.is_some() { policy.stop_timeout } else { policy.start_timeout };
    let (deadline, next_at) =
        same.map_or((now.after(timeout), now.after(POLL)), |job| (job.deadline, job.next_at));
    runner.supervisors.jobs.push(Job {
        member,
        command,
        old_process,
        new_process,
        deadline,
        next_at,
    });
    Ok(())
}

/// Advances the jobs that are due, and answers the commands of those that are over.
pub fn poll(runner: &mut Runner<'_>) -> Result<(), Stop> {
    while let Some(at) =
        runner.supervisors.jobs.iter().position(|job| job.next_at <= runner.world.now())
    {
        let mut job = runner.supervisors.jobs.remove(at);
        let (code, output) = match advance(runner, &mut job)? {
            Progress::Pending => {
                job.next_at = job.next_at.after(POLL);
                runner.supervisors.jobs.push(job);
                continue;
            }
            Progress::Done => (0, ""),
            Progress::Failed(why) => (1, why),
        };
        if let Some(id) = job.command {
            runner.sidecars()?.answer(id, code, output);
        }
    }
    Ok(())
}

/// Checks a job's member. If a time limit has passed, this kills or stops the member.
fn advance(runner: &mut Runner<'_>, job: &mut Job) -> Result<Progress, Stop> {
    let host = &runner.cluster[job.member];
    let now = runner.world.now();
    let process = host.is_up().then_some(host.starts);
    if job.old_process.is_some() && job.old_process != process {
        // The old process has ended, so the start gets its own time limit.
        job.old_process = None;
        job.deadline = now.after(runner.supervisors.policy(job.member).start_timeout);
    }
    let is_late = now >= job.deadline;
    if job.old_process.is_some() {
        if is_late {
            // systemd sends SIGKILL when a stop times out. A restart then goes on with its start.
            let is_restart = matches!(host.process, Process::Stopping(Some(_)));
            act(runner, &Action::Kill(runner.cluster.named(&[job.member])), Source::Supervisor)?;
            if is_restart {
                begin(runner, job.member, Verb::Start, None)?;
            }
        }
        return Ok(Progress::Pending);
    }
    let state = state(runner, job.member);
    // A stop is complete once the old process has ended.
    if job.new_process.is_none() {
        return Ok(Progress::Done);
    }
    let runs_new_process = job.new_process == process;
    Ok(match state {
        State::Active if runs_new_process => Progress::Done,
        State::Activating if runs_new_process && is_late => {
            begin(runner, job.member, Verb::Stop, None)?;
            Progress::Failed(TIMED_OUT)
        }
        State::Activating if runs_new_process => Progress::Pending,
        // In the remaining cases, the job's process has exited, is stopping, or was replaced.
        _ if is_late => Progress::Failed(TIMED_OUT),
        State::Failed => Progress::Failed(FAILED),
        _ => Progress::Failed(CANCELED),
    })
}
