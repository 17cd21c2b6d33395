//! Simulates systemd, the kubelet or Docker on a member's host. The supervisor restarts the member
//! by a policy, probes it, starts it from the host's files, and executes the `systemctl` commands
//! of sidecars.
//!
//! Without a `supervise` statement, a member is the unit `etcd.service` with `Type=notify` and
//! systemd's defaults. A supervisor's actions are not written to the plan, because it repeats them
//! in a replay.

mod files;
mod jobs;
mod kubectl;
mod policy;
mod probes;
pub mod systemctl;

use std::collections::BTreeSet;
use std::time::Duration;

use detsim_language::value::Settings;
use detsim_record::{MemberIndex, Time};
use litemap::LiteMap;

use self::files::Loaded;
pub use self::files::ReadLauncher;
use self::jobs::{Job, Verb};
use self::policy::{Ending, Kind, Policy};
use self::probes::Probe;
use super::runner::Runner;
use crate::cluster::member::{Process, Restart};
use crate::stop::Stop;

/// The units that the kubelet needs to start or stop containers. Running containers outlive these
/// units.
const KUBELET_UNITS: [&str; 3] = ["kubelet", "containerd", "crio"];

/// How often a supervisor checks its member. This bounds how late it notices an exit or runs a
/// probe.
const POLL: Duration = Duration::from_millis(50);
/// How often a supervisor checks a member that it starts from the host's files. The interval is
/// shorter, so that changes to those files are noticed soon.
const POLL_FILES: Duration = Duration::from_millis(5);

/// The supervisors of all hosts.
#[derive(Debug, Default)]
pub struct Supervisors {
    pub read_launcher: Option<ReadLauncher>,
    services: LiteMap<MemberIndex, Service>,
    jobs: Vec<Job>,
    /// The units other than etcd's that scripts have stopped, with their hosts.
    stopped_units: BTreeSet<(MemberIndex, String)>,
}

/// A member with a `supervise` statement.
#[derive(Debug, Default)]
struct Service {
    policy: Policy,
    probes: Vec<Probe>,
    loaded: Loaded,
    /// When the supervisor checks the member next.
    next_at: Time,
    /// When the process began whose end has led to the first restart.
    first_start: Option<Time>,
    /// The times of the member's earlier restarts.
    restarts: Vec<Time>,
    /// When the member will be restarted, if it is down.
    restart_at: Option<Time>,
}

impl Supervisors {
    /// When [`poll`] is due.
    pub fn next_at(&self) -> Time {
        let services = self.services.values().map(|service| service.next_at);
        services.chain(self.jobs.iter().map(|job| job.next_at)).min().unwrap_or(Time::NEVER)
    }

    fn policy(&self, member: MemberIndex) -> Policy {
        self.services.get(&member).map(|service| service.policy).unwrap_or_default()
    }

    fn service(&mut self, member: MemberIndex) -> &mut Service {
        self.services.get_mut(&member).expect("the member has a `supervise` statement")
    }

    fn is_stopped(&self, member: MemberIndex, unit: &str) -> bool {
        self.stopped_units.contains(&(member, unit.to_owned()))
    }
}

/// Implements the statement `supervise`. It replaces the member's earlier supervisor, together with
/// that supervisor's probes and its count of restarts.
pub fn supervise(
    runner: &mut Runner<'_>,
    member: MemberIndex,
    settings: &Settings,
) -> Result<(), Stop> {
    let policy = Policy::of(settings);
    let next_at = runner.world.now();
    runner.supervisors.services.insert(member, Service { policy, next_at, ..Service::default() });
    settings.text("files").map_or(Ok(()), |paths| files::adopt(runner, member, paths))
}

/// Implements the statement `http-probe`.
pub fn add_probe(
    runner: &mut Runner<'_>,
    member: MemberIndex,
    settings: &Settings,
) -> Result<(), Stop> {
    if runner.supervisors.policy(member).kind != Kind::Kubelet {
        return Err(Stop::Impossible(
            "`http-probe` needs an earlier `supervise` statement with `by=kubelet` for this \
             member"
                .to_owned(),
        ));
    }
    let mut probe = Probe::of(settings);
    // A kubelet has finished the startup probe of a member that already serves.
    if settings.has("startup") && runner.world.status(member).ready {
        probe.succeed(runner.cluster[member].starts);
    }
    runner.supervisors.service(member).probes.push(probe);
    Ok(())
}

/// Lets each supervisor whose timer is due check its member, and restart or stop it if necessary.
pub fn poll(runner: &mut Runner<'_>) -> Result<(), Stop> {
    jobs::poll(runner)?;
    let now = runner.world.now();
    while let Some((&member, service)) =
        runner.supervisors.services.iter_mut().find(|(_, service)| service.next_at <= now)
    {
        let is_kubelet = service.policy.kind == Kind::Kubelet;
        service.next_at = now.after(if service.loaded.has_files() { POLL_FILES } else { POLL });
        if service.loaded.is_gone() {
            // Without its unit or manifest, the member does not even start at the next boot.
            runner.cluster[member].restart = Restart::ByScript;
        }
        let is_stopped = is_kubelet
            && KUBELET_UNITS.iter().any(|unit| runner.supervisors.is_stopped(member, unit));
        let has_job = runner.supervisors.jobs.iter().any(|job| job.member == member);
        if is_stopped || has_job || runner.cluster[member].is_off {
            continue;
        }
        // Each of these checks also advances its own state, and is skipped if an earlier one has
        // asked for a job.
        let has_changed = is_kubelet && files::reload(runner, member)?;
        if has_changed {
            let is_gone = runner.supervisors.service(member).loaded.is_gone();
            jobs::begin(runner, member, if is_gone { Verb::Stop } else { Verb::Restart }, None)?;
            continue;
        }
        // A restart after a failed probe happens at once, and does not count toward the back-off.
        let must_restart = probes::poll(runner, member) || poll_restart_timer(runner, member);
        if must_restart {
            jobs::begin(runner, member, Verb::Restart, None)?;
        }
    }
    Ok(())
}

/// Starts the restart timer of a member that has ended without being asked to. Returns true when
/// the timer expires, and then counts the restart toward the policy's back-off and start limit.
fn poll_restart_timer(runner: &mut Runner<'_>, member: MemberIndex) -> bool {
    let host = &runner.cluster[member];
    let now = runner.world.now();
    let exit =
        runner.history.exits.iter().rfind(|exit| exit.member == member && exit.at > host.started);
    let has_ended = match (exit, &host.process) {
        (Some(exit), _) => !exit.requested,
        // A process that was killed leaves no exit. `AtBoot` means that the supervisor itself has
        // stopped it, and a member that has never started has not ended.
        (None, Process::Down) => host.starts > 0 && host.restart != Restart::AtBoot,
        (None, _) => false,
    };
    let started = host.started;
    let Service { policy, first_start, restarts, restart_at, loaded, .. } =
        runner.supervisors.service(member);
    if !has_ended || loaded.is_gone() {
        *restart_at = None;
        return false;
    }
    let ending = match exit.map(|exit| exit.code) {
        Some(0) => Ending::Success,
        Some(_) => Ending::Error,
        None => Ending::Signal,
    };
    let first = *first_start.get_or_insert(started);
    let due = restart_at.get_or_insert_with(|| policy.restart_at(now, ending, first, restarts));
    if now < *due {
        return false;
    }
    *restart_at = None;
    restarts.push(now);
    true
}
