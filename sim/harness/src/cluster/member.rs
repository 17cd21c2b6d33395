//! The state of one host: its process, its disk, and its member's place in the cluster.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use detsim_language::fault::{CrashPoint, DiskFault, DiskModel};
use detsim_language::flags;
use detsim_language::value::Settings;
use detsim_record::{ExitCause, MemberIndex, Time};
use detsim_settings::Flags;
use detsim_world::Launch;
use litemap::LiteMap;

use super::launch::set_flag;

/// A host, which runs a member or an application.
#[derive(Clone, Debug, Default)]
pub struct Member {
    pub name: String,
    /// The names that `let` has bound to it, and not to another member since.
    pub aliases: Vec<String>,
    /// The cluster's flags and its own, with random choices resolved.
    pub flags: Vec<(String, String)>,
    /// The part of them that was added since its last start, with variables expanded.
    pub new_flags: Flags,
    /// It gets no flags but those of the script: `option exact-flags`.
    pub has_exact_flags: bool,
    /// The texts that the script has put on its host, by path.
    pub files: BTreeMap<String, String>,
    /// The first address that the script has given its host.
    pub address: Option<IpAddr>,
    /// The settings of its `app` statement, if the host runs an application.
    pub app: Option<Settings>,
    /// If the application is a sidecar, the member on whose host it runs.
    pub on: Option<MemberIndex>,
    /// It is without power.
    pub is_off: bool,
    /// Its most recent launch.
    pub launch: Option<Launch>,
    /// When its process was last started.
    pub started: Time,
    /// How many processes it has had.
    pub starts: u32,
    /// The crash point that is armed.
    pub crash_point: Option<CrashPoint>,
    pub process: Process,
    pub restart: Restart,
    pub disk: Disk,
    pub membership: Membership,
}

/// The state of a host's process, according to the world's events so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Process {
    /// It was never started, was killed, or has stopped as requested.
    #[default]
    Down,
    /// It was started. It may be paused.
    Running,
    /// It was sent SIGTERM. If a launch is given, the next process starts as soon as it exits.
    Stopping(Option<Launch>),
    /// It exited by itself. The number is the index in `History::exits`.
    Exited(usize),
    /// It is an application that was stopped together with the workloads.
    Settled,
    /// It is a sidecar that a crash point or a power loss has ended.
    Interrupted,
}

/// Who starts a host's process when it is down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Restart {
    /// Only a `start` statement.
    #[default]
    ByScript,
    /// Also `heal`, because a scheduled fault stopped the process or added the member.
    ByHeal,
    /// Also the next boot of its host, because `systemctl stop` leaves a service enabled.
    AtBoot,
}

/// The state of a host's disk.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    pub data: Data,
    /// It has a data directory. Otherwise the next start decides which cluster the member is in.
    pub is_initialized: bool,
    /// The next power loss will lose synced data.
    pub is_volatile: bool,
    /// Its content was saved for a rollback.
    pub has_checkpoint: bool,
    /// The errors that were injected for the current process, including those still to come.
    pub errors: Vec<DiskFault>,
    /// `heal` came after those errors. The process may still exit because of them.
    pub is_healed: bool,
    /// What it is like without faults.
    pub usual: DiskModel,
    /// The cluster of each data directory that sidecars may have moved, by inode and cluster ID.
    pub directories: LiteMap<(u64, u64), usize>,
}

/// Whether a disk has the data that was synced to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Data {
    /// It has all of it.
    #[default]
    Intact,
    /// Some is lost, and a starting member cannot tell.
    Lost,
    /// Some was damaged at this time, and a starting member can tell.
    Damaged(Damage, Time),
}

/// Damage that a starting member can detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// To its log: it must not start.
    Log,
    /// To its database or a snapshot: it must refuse to start or recover all its data.
    Files,
}

/// A member's place in its cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct Membership {
    pub role: Role,
    pub join: Join,
    /// Its removal was requested.
    pub is_leaving: bool,
    /// Its member ID, once a response has revealed it.
    pub identity: Option<u64>,
    /// Which of the run's clusters it belongs to: 0 is the first.
    pub generation: usize,
    /// The cluster that last added it, which it joins at its next start.
    pub added_to: usize,
}

/// A member's role in the Raft configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    Voter,
    Learner,
    /// It has not been added.
    #[default]
    Outside,
    Removed,
}

/// How far a member that `member-add` created has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Join {
    /// It has become ready, or it founded the cluster.
    #[default]
    Joined,
    /// It has a new member ID, and has not been started with it.
    Added,
    /// It was started and is not ready yet. It may wait a long time for unreachable peers.
    Joining,
    /// It was removed and added again while its process was `Joining`.
    Readded,
}

impl Disk {
    /// Whether it has all the data that was synced.
    pub fn is_intact(&self) -> bool {
        self.data == Data::Intact
    }

    /// Notes that synced data was lost. Earlier damage stays detectable.
    pub fn lose_data(&mut self) {
        if self.is_intact() {
            self.data = Data::Lost;
        }
    }

    /// Forgets the errors that are still `pending`, because they have not occurred.
    pub fn forget_errors(&mut self, pending: &[DiskFault]) {
        for error in pending {
            if let Some(last) = self.errors.iter().rposition(|it| it == error) {
                self.errors.remove(last);
            }
        }
    }
}

impl Member {
    /// Whether the host is an application's.
    pub fn is_app(&self) -> bool {
        self.app.is_some()
    }

    /// Its name and its aliases.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.name).chain(&self.aliases)
    }

    /// Whether it runs Kubernetes' API server, which is restarted and not judged.
    pub fn is_api_server(&self) -> bool {
        self.app.as_ref().is_some_and(|settings| settings.has("kubernetes"))
    }

    /// How long after its exit an application is started again, if it is.
    pub fn restart_delay(&self) -> Option<Duration> {
        self.app.as_ref()?.duration("restart")
    }

    /// Whether it has a process, which may be paused or stopping.
    pub fn is_up(&self) -> bool {
        matches!(self.process, Process::Running | Process::Stopping(_))
    }

    /// Whether its process was sent SIGTERM and has not exited.
    pub fn is_stopping(&self) -> bool {
        matches!(self.process, Process::Stopping(_))
    }

    /// The index in `History::exits`, if its last process exited by itself.
    pub fn exit(&self) -> Option<usize> {
        if let Process::Exited(index) = self.process { Some(index) } else { None }
    }

    /// Whether it votes.
    pub fn is_voter(&self) -> bool {
        self.membership.role == Role::Voter
    }

    /// Whether its next process will have a new member ID.
    pub fn has_new_identity(&self) -> bool {
        matches!(self.membership.join, Join::Added | Join::Readded)
    }

    /// Whether its process started as a new member and has not been ready yet.
    pub fn is_joining(&self) -> bool {
        matches!(self.membership.join, Join::Joining | Join::Readded)
    }

    /// Notes that it was added to a cluster.
    pub fn added(&mut self) {
        assert!(self.is_in_configuration(), "a member is in the configuration once it is added");
        self.membership.join = if self.is_joining() { Join::Readded } else { Join::Added };
    }

    /// Notes that its process was started, perhaps without the data directory that it had.
    pub fn start(&mut self, launch: Launch, is_wiped: bool, now: Time) {
        if is_wiped {
            // A wipe loses acknowledged data, unless the member starts with a new identity.
            let is_new = self.has_new_identity() || self.launch.is_none();
            self.disk.data = if is_new { Data::Intact } else { Data::Lost };
            self.disk.is_volatile = false;
        }
        if self.has_new_identity() {
            (self.membership.join, self.membership.is_leaving) = (Join::Joining, false);
        }
        (self.disk.is_initialized, self.disk.is_healed) = (true, false);
        (self.process, self.restart) = (Process::Running, Restart::ByScript);
        (self.launch, self.started) = (Some(launch), now);
        self.new_flags.clear();
        self.starts += 1;
    }

    /// Whether it exited after its removal was requested, leaving nothing to stop or kill.
    pub fn has_left(&self) -> bool {
        self.membership.is_leaving && self.exit().is_some()
    }

    /// Whether it counts as permanently failed: it has lost synced data, or will at a power loss.
    pub fn has_failed_permanently(&self) -> bool {
        !self.disk.is_intact() || self.disk.is_volatile
    }

    /// Whether a scheduled fault may start the member: it is new, intact, or detectably damaged.
    pub fn may_start(&self, wipe: bool) -> bool {
        let is_new = self.has_new_identity();
        let is_safe = if wipe { is_new } else { !is_new && self.disk.data != Data::Lost };
        self.is_app() || self.is_in_configuration() && is_safe
    }

    /// What its disk has done that may make its current process exit.
    pub fn disk_causes(&self) -> Vec<ExitCause> {
        let errors = self.disk.errors.iter().map(|error| match error {
            DiskFault::Full => ExitCause::NoSpace,
            DiskFault::ReadOnly => ExitCause::ReadOnly,
            _ => ExitCause::IoError,
        });
        let has_started_damaged =
            matches!(self.disk.data, Data::Damaged(_, at) if self.started >= at);
        errors.chain(has_started_damaged.then_some(ExitCause::Damage)).collect()
    }

    /// The cluster to which it will belong when it starts now.
    pub fn next_generation(&self) -> usize {
        if self.has_new_identity() { self.membership.added_to } else { self.membership.generation }
    }

    /// Whether it may have been removed before it had joined. If it was restarted with an empty
    /// log, it knows no peer, and none talks to it: it can neither serve nor learn that it should
    /// exit.
    pub fn was_removed_while_joining(&self) -> bool {
        (self.membership.role == Role::Removed || self.membership.is_leaving) && self.is_joining()
    }

    /// Whether it is in the configuration.
    pub fn is_in_configuration(&self) -> bool {
        matches!(self.membership.role, Role::Voter | Role::Learner)
    }

    /// Its previous launch, adjusted to restart from the existing data.
    pub fn relaunch(&self) -> Launch {
        let mut launch = self.launch.clone().unwrap_or_default();
        launch.wipe = false;
        launch.flags.retain(|(name, _)| flags::setting(name) != "force-new-cluster");
        self.new_flags.iter().for_each(|(name, it)| set_flag(&mut launch.flags, name, it.clone()));
        self.completed(launch)
    }

    /// A launch with the settings that its flags amount to on this host.
    pub fn completed(&self, launch: Launch) -> Launch {
        let effective =
            detsim_settings::effective(&launch.flags, &self.files, self.has_exact_flags);
        Launch { effective, ..launch }
    }

    /// A setting of its own configuration, before variables such as `${name}` are expanded.
    pub fn setting(&self, name: &str) -> Option<String> {
        let effective = detsim_settings::effective(&self.flags, &self.files, self.has_exact_flags);
        detsim_settings::value_of(effective.as_ref().unwrap_or(&self.flags), name)
            .map(str::to_owned)
    }
}
