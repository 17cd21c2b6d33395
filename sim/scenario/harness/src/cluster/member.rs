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
    /// The names that `let` currently binds to this host.
    pub aliases: Vec<String>,
    /// The cluster's flags and the member's own, with random choices resolved.
    pub flags: Flags,
    /// The flags that were added since the member's last start, with placeholders replaced.
    pub new_flags: Flags,
    /// Whether the member gets only the scenario's flags, and no defaults (`option exact-flags`).
    pub has_exact_flags: bool,
    /// The files that the scenario has put on this host: their texts by path.
    pub files: BTreeMap<String, String>,
    /// The first address that the scenario has given this host.
    pub address: Option<IpAddr>,
    /// The settings of the `app` statement, if the host runs an application.
    pub app: Option<Settings>,
    /// If the application is a sidecar, the member on whose host it runs.
    pub on: Option<MemberIndex>,
    /// Whether the host has lost power and not booted again.
    pub is_off: bool,
    /// The command line of the most recent start.
    pub launch: Option<Launch>,
    /// When the process was last started.
    pub started: Time,
    /// How many times a process was started on this host.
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
    /// The process was never started, was killed, or has stopped as requested.
    #[default]
    Down,
    /// The process was started. It may be paused.
    Running,
    /// The process was sent SIGTERM. If a launch is given, the next process starts as soon as this
    /// one exits.
    Stopping(Option<Launch>),
    /// The process exited by itself. The number is its index in `History::exits`.
    Exited(usize),
    /// The process is an application that the runner stopped together with the workloads.
    Settled,
    /// The process is a sidecar that a crash point or a power loss has ended.
    Interrupted,
}

/// Who starts a host's process when it is down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Restart {
    /// Only a `start` statement starts it.
    #[default]
    ByScript,
    /// `heal` also starts it, because a scheduled fault stopped the process or added the member.
    ByHeal,
    /// The next boot of the host also starts it, because `systemctl stop` leaves a service enabled.
    AtBoot,
}

/// The state of a host's disk.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    pub data: Data,
    /// Whether the disk has a data directory. If not, the next start decides which cluster the
    /// member is in.
    pub is_initialized: bool,
    /// The faults because of which the next power loss may lose data that was reported as synced.
    pub volatile_by: Vec<DiskFault>,
    /// Whether the disk's content was saved for a later rollback.
    pub has_checkpoint: bool,
    /// The errors that were injected for the current process, including those that have not
    /// occurred yet.
    pub errors: Vec<DiskFault>,
    /// Whether `heal` came after those errors. The process may still exit because of them.
    pub is_healed: bool,
    /// The disk's speed without faults.
    pub usual: DiskModel,
    /// The generation of each data directory that sidecars may have moved.
    pub directories: LiteMap<DirectoryId, usize>,
}

/// Identifies a data directory, even after it was renamed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirectoryId {
    /// The inode of the WAL's directory.
    pub inode: u64,
    /// The ID of the cluster whose data the directory holds.
    pub cluster: u64,
}

/// Whether a disk has the data that was synced to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Data {
    /// The disk has all synced data.
    #[default]
    Intact,
    /// Some data is lost, and a starting member cannot detect that.
    Lost,
    /// A value in the database is damaged. etcd cannot detect that, and detcd may at any time.
    Rotten,
    /// Some data was damaged at this time, and a starting member can detect that.
    Damaged(Damage, Time),
}

/// Damage that a starting member can detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// The WAL is damaged. The member must refuse to start.
    Log,
    /// The database or a snapshot is damaged. The member must refuse to start, or recover all its
    /// data.
    Files,
}

/// A member's place in its cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct Membership {
    pub role: Role,
    pub join: Join,
    /// Whether the member's removal was requested.
    pub is_leaving: bool,
    /// The member ID, once a response has revealed it.
    pub identity: Option<u64>,
    /// Which of the run's clusters the member belongs to. The first is 0.
    pub generation: usize,
    /// The generation of the cluster that last added the member, and that it joins at its next
    /// start.
    pub added_to: usize,
}

/// A member's role in the Raft configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    Voter,
    Learner,
    /// The member has not been added to the cluster.
    #[default]
    Outside,
    Removed,
}

/// How far a member has come in joining its cluster after `member-add`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Join {
    /// The member has become ready, or is one of the founders.
    #[default]
    Joined,
    /// The member has a new ID, and has not been started with it.
    Added,
    /// The member was started and is not ready yet. It may wait a long time for unreachable peers.
    Joining,
    /// The member was removed and added again while its process was `Joining`.
    Readded,
}

impl Disk {
    /// Whether the disk has all the data that was synced.
    pub fn is_intact(&self) -> bool {
        self.data == Data::Intact
    }

    /// Notes that synced data was lost. Earlier damage stays detectable.
    pub fn lose_data(&mut self) {
        if self.is_intact() {
            self.data = Data::Lost;
        }
    }

    /// Forgets the `pending` errors, which have not occurred and so cannot explain an exit.
    pub fn forget_errors(&mut self, pending: &[DiskFault]) {
        for error in pending {
            if let Some(last) = self.errors.iter().rposition(|known| known == error) {
                self.errors.remove(last);
            }
        }
    }
}

impl Member {
    /// Whether the host runs an application instead of a member.
    pub fn is_app(&self) -> bool {
        self.app.is_some()
    }

    /// Whether the host runs an application whose `app` statement has this switch.
    pub fn is_app_with(&self, switch: &str) -> bool {
        self.app.as_ref().is_some_and(|settings| settings.has(switch))
    }

    /// The host's name and its aliases.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.name).chain(&self.aliases)
    }

    /// Whether the host runs the Kubernetes API server, which detsim restarts when it exits and
    /// does not check.
    pub fn is_api_server(&self) -> bool {
        self.is_app_with("kubernetes")
    }

    /// Whether the host runs the kubectl of a user's step.
    pub fn is_step(&self) -> bool {
        self.is_app_with("step")
    }

    /// Whether the host runs Kubernetes' built-in controllers, which are not under test.
    pub fn is_built_in(&self) -> bool {
        self.is_app_with("built-in")
    }

    /// In a run with an API server, whether the host runs a controller under test.
    pub fn is_controller(&self) -> bool {
        self.app.as_ref().is_some_and(detsim_language::apps::is_controller)
    }

    /// The delay before an application is restarted after an exit. `None` if it is not restarted.
    pub fn restart_delay(&self) -> Option<Duration> {
        self.app.as_ref()?.duration("restart")
    }

    /// Whether the host has a process, which may be paused or stopping.
    pub fn is_up(&self) -> bool {
        matches!(self.process, Process::Running | Process::Stopping(_))
    }

    /// Whether the process was sent SIGTERM and has not exited.
    pub fn is_stopping(&self) -> bool {
        matches!(self.process, Process::Stopping(_))
    }

    /// The index in `History::exits`, if the last process exited by itself.
    pub fn exit(&self) -> Option<usize> {
        if let Process::Exited(index) = self.process { Some(index) } else { None }
    }

    pub fn is_voter(&self) -> bool {
        self.membership.role == Role::Voter
    }

    /// Whether the next process will have a new member ID.
    pub fn has_new_identity(&self) -> bool {
        matches!(self.membership.join, Join::Added | Join::Readded)
    }

    /// Whether the process started as a new member and has not been ready yet.
    pub fn is_joining(&self) -> bool {
        matches!(self.membership.join, Join::Joining | Join::Readded)
    }

    /// Notes that the member was added to a cluster.
    pub fn note_added(&mut self) {
        assert!(self.is_in_configuration(), "a member is in the configuration once it is added");
        self.membership.join = if self.is_joining() { Join::Readded } else { Join::Added };
    }

    /// Notes that a process was started. `is_wiped` says that the previous data directory is gone.
    pub fn note_started(&mut self, launch: Launch, is_wiped: bool, now: Time) {
        if is_wiped {
            // A wipe loses acknowledged data, unless the member starts with a new identity.
            let is_new = self.has_new_identity() || self.launch.is_none();
            self.disk.data = if is_new { Data::Intact } else { Data::Lost };
            self.disk.volatile_by.clear();
        }
        if self.has_new_identity() {
            self.membership.join = Join::Joining;
            self.membership.is_leaving = false;
        }
        self.disk.is_initialized = true;
        self.disk.is_healed = false;
        self.process = Process::Running;
        self.restart = Restart::ByScript;
        self.launch = Some(launch);
        self.started = now;
        self.new_flags.clear();
        self.starts += 1;
    }

    /// Whether the member exited after its removal was requested, so that there is nothing to stop
    /// or kill.
    pub fn has_left(&self) -> bool {
        self.membership.is_leaving && self.exit().is_some()
    }

    /// Whether the member counts as permanently failed, because it has lost synced data or will
    /// lose it at the next power loss.
    pub fn has_failed_permanently(&self) -> bool {
        !self.disk.is_intact() || !self.disk.volatile_by.is_empty()
    }

    /// Whether a nemesis or an `at` line may start the member. A wiped member must have a new ID.
    /// Any other member must not have lost data undetectably.
    pub fn may_start(&self, wipe: bool) -> bool {
        let is_new = self.has_new_identity();
        let may_be_wrong = matches!(self.disk.data, Data::Lost | Data::Rotten);
        let is_safe = if wipe { is_new } else { !is_new && !may_be_wrong };
        self.is_app() || (self.is_in_configuration() && is_safe)
    }

    /// The disk faults that may make the current process exit.
    pub fn disk_causes(&self) -> Vec<ExitCause> {
        let errors = self.disk.errors.iter().map(|error| match error {
            DiskFault::Full => ExitCause::NoSpace,
            DiskFault::ReadOnly => ExitCause::ReadOnly,
            // The only other faults in `errors` are failed reads, writes and syncs.
            _ => ExitCause::IoError,
        });
        let may_meet_damage = match self.disk.data {
            Data::Intact | Data::Lost => false,
            Data::Rotten => true,
            Data::Damaged(_, at) => self.started >= at,
        };
        errors.chain(may_meet_damage.then_some(ExitCause::Damage)).collect()
    }

    /// The generation that the member will belong to if it starts now.
    pub fn next_generation(&self) -> usize {
        if self.has_new_identity() { self.membership.added_to } else { self.membership.generation }
    }

    /// Whether the member may have been removed before it had joined. If such a member is restarted
    /// with an empty log, it knows no peer and no peer contacts it. It can then neither serve nor
    /// learn that it should exit.
    pub fn was_removed_while_joining(&self) -> bool {
        (self.membership.role == Role::Removed || self.membership.is_leaving) && self.is_joining()
    }

    /// Whether the member is a voter or a learner.
    pub fn is_in_configuration(&self) -> bool {
        matches!(self.membership.role, Role::Voter | Role::Learner)
    }

    /// The previous launch with the `new_flags`, adjusted to restart from the existing data: it
    /// neither wipes the disk nor has `force-new-cluster`. A host that has never started gets only
    /// its `new_flags`.
    pub fn relaunch(&self) -> Launch {
        let mut launch = self.launch.clone().unwrap_or_default();
        launch.wipe = false;
        launch.flags.retain(|(name, _)| flags::setting(name) != "force-new-cluster");
        for (name, value) in &self.new_flags {
            set_flag(&mut launch.flags, name, value.clone());
        }
        self.with_effective_settings(launch)
    }

    /// Adds the effective settings to a launch. They result from its flags, its environment
    /// variables and the configuration files on this host.
    pub fn with_effective_settings(&self, launch: Launch) -> Launch {
        let (file, unread_file) = match detsim_settings::read_file(&launch.flags, &self.files) {
            Ok(file) => (file, None),
            Err(path) => (None, Some(path.to_owned())),
        };
        let effective =
            detsim_settings::effective(&launch.flags, file.as_ref(), self.has_exact_flags);
        Launch { effective, unread_file, ..launch }
    }

    /// The effective value of one of the member's settings, before placeholders such as `${name}`
    /// are replaced.
    pub fn setting(&self, name: &str) -> Option<String> {
        let launch = Launch { flags: self.flags.clone(), ..Launch::default() };
        self.with_effective_settings(launch).flag(name).map(str::to_owned)
    }
}
