//! The steps of a rehearsal: whether each step applies, which data it runs on, and which guesses it
//! depends on.

use std::time::Duration;

use detsim::language::value::show_size;
use detsim::world::Restore;
use detsim_deployment::{Deployment, LauncherKind, Member, Side, Topic, initial_cluster};
use detsim_servers::{Server, tool};

use super::Options;
use super::backup::Backup;
use super::change::{Change, Version};
use super::conditions::Conditions;
use super::growth::quota;
use super::runbook::Runbook;
use super::settings;

/// A larger backup is used only in the steps that depend on data.
const SMALL_BACKUP_MAX: u64 = 8 << 20;
/// A larger backup is restored on only one member, because each member needs the backup's size in
/// memory.
const SHARED_BACKUP_MAX: u64 = 128 << 20;
/// The quota in the step `quota`, which is far quicker to fill than a real one.
pub const SMALL_QUOTA: u64 = 2 << 20;

macro_rules! steps {
    ($($step:ident $name:literal: $story:literal,)*) => {
        /// One thing that is done to the cluster, or that happens to it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Step { $($step,)* }

        impl Step {
            pub const ALL: &[Step] = &[$(Step::$step,)*];
            pub const NAMES: &[&str] = &[$($name,)*];

            /// A description of the step for the report.
            pub fn story(self) -> String {
                [$($story,)*][self as usize].to_owned()
            }
        }
    };
}

steps! {
    FirstStart "first-start": "The cluster is created, and serves clients.",
    Ageing "ageing": "The cluster is restored from a backup and takes Raft snapshots. In a \
        cluster of three or more, a member is replaced. The other steps begin with this aged \
        cluster.",
    AdvertisedUrls "advertised-urls": "Clients on another host dial each URL that a member \
        advertises.",
    Crash "crash": "The first member is killed, and its supervisor must restart it.",
    RollingRestart "rolling-restart": "The members are restarted one by one.",
    FullRestart "full-restart": "All members are stopped together, and started two seconds \
        after the last has exited. No probe may restart a member that waits 30 s for the others.",
    PowerLoss "power-loss": "All hosts lose power at the same moment, for two seconds.",
    LeaderLoss "leader-loss": "The leader's host loses power, and returns after three election \
        timeouts.",
    SlowDisk "slow-disk": "The leader's disk stalls three times for 300 ms. That must cause no \
        election.",
    Partition "partition": "A follower is partitioned from its peers, and returns. That must \
        cause no election, and no probe may restart the follower.",
    DiskLoss "disk-loss": "The leader loses its disk, and is started again as it is configured. \
        In a cluster of three or more, the only other members that are running at that time have \
        missed a write.",
    Replacement "replacement": "The first member is removed, added again, and started with an \
        empty disk as it is configured.",
    SecondCluster "second-cluster": "A second cluster is created from the same files, on empty \
        disks. Then the remaining members of the first one return.",
    LostQuorum "lost-quorum": "The quorum is lost for good. The survivor with the newest data is \
        started once with force-new-cluster, and the others join it on empty disks.",
    Quota "quota": "The database reaches its quota. Two seconds later an operator compacts it, \
        defragments each member, and disarms the alarm. No probe may restart a member for the \
        alarm.",
    Defragmentation "defragmentation": "The members are defragmented one by one, under load. A \
        lock must outlast a long defragmentation of a member that has handed over the \
        leadership.",
    Expiry "expiry": "All certificates expire. Open connections keep working, but a member \
        restarts and cannot rejoin. Then the certificate files are renewed, without a restart.",
    Restore "restore": "A backup is saved. Two seconds later all disks are lost, and the \
        cluster is restored from it.",
    Backup "backup": "Your backup is restored. Each member must have all of the backup's keys, \
        and accept new writes.",
    Runbook "runbook": "Your scripts back the cluster up. Then a key is deleted by mistake, \
        and your restore script runs on every host. An operator starts etcd if the script has not. \
        The key must be back.",
    RestartsOnly "restarts-only": "The members are restarted with the new files one by one, \
        without the further steps that the change needs.",
    Change "change": "The running cluster gets the new files, one member at a time.",
    Upgrade "upgrade": "The members are restarted with the new release, one by one.",
    Rollback "rollback": "Half of the members get the new files or the new release, and then the \
        old ones again.",
    Downgrade "downgrade": "After the upgrade, the members go back to the old release, one by \
        one.",
    Settings "settings": "Each flag, variable and key must have an effect, and some must be equal \
        on all members.",
}

/// One version of the user's cluster, with everything that its steps need to know.
#[derive(Clone, Copy)]
pub struct Subject<'a> {
    pub deployment: &'a Deployment,
    /// The current release, and the release to upgrade to if there is one. The list is empty for
    /// `--dry-run`.
    pub servers: &'a [Server],
    /// The index in `servers` of the release that runs with `deployment`.
    pub server: usize,
    /// The running cluster that is to get the files of `deployment`, if any. It runs the first
    /// server.
    pub running: Option<&'a Subject<'a>>,
    pub backup: Option<&'a Backup>,
    pub runbook: &'a Runbook,
    pub conditions: &'a Conditions,
    /// Whether the steps begin with an aged cluster. It is false if the step `ageing` has failed.
    pub is_aged: bool,
}

impl<'a> Subject<'a> {
    /// A subject that has no servers and no backup yet.
    pub fn new(
        deployment: &'a Deployment,
        options: &'a Options,
        conditions: &'a Conditions,
    ) -> Subject<'a> {
        let runbook = &options.runbook;
        Subject {
            deployment,
            servers: &[],
            server: 0,
            running: None,
            backup: None,
            runbook,
            conditions,
            is_aged: true,
        }
    }
}

/// The value of a numeric flag. If the flag is missing, zero or not a number, this returns
/// `default`.
pub fn number(member: &Member, flag: &str, default: u64) -> u64 {
    member
        .get(flag)
        .and_then(|value| value.parse().ok())
        .filter(|value| *value > 0)
        .unwrap_or(default)
}

impl Step {
    pub fn name(self) -> &'static str {
        Step::NAMES[self as usize]
    }

    /// Whether the step's verdict can depend on a guess about this topic.
    pub fn depends_on(self, topic: Topic) -> bool {
        use Step::*;
        match topic {
            Topic::Everything => true,
            Topic::FirstStart => self == FirstStart,
            Topic::Starts => !matches!(
                self,
                AdvertisedUrls | SlowDisk | Partition | Quota | Defragmentation | Settings
            ),
            Topic::EmptyDisk => matches!(self, DiskLoss | Replacement | SecondCluster | LostQuorum),
            Topic::Bootstrap => self == FirstStart || self.depends_on(Topic::EmptyDisk),
            Topic::Certificates => matches!(self, FirstStart | AdvertisedUrls | Expiry | Change),
            Topic::Scripts => self == Runbook,
            Topic::Clients => self == AdvertisedUrls,
            Topic::Probes => matches!(self, FullRestart | Partition | Quota | Defragmentation),
            Topic::Settings => matches!(self, PowerLoss | Upgrade | Settings),
            Topic::Storage | Topic::Host => false,
        }
    }

    pub fn forbids_elections(self) -> bool {
        matches!(self, Step::SlowDisk | Step::Partition)
    }

    /// Whether the step moves a running cluster to other files or to another release.
    pub fn is_change(self) -> bool {
        (Step::RestartsOnly..=Step::Downgrade).contains(&self)
    }

    /// How the step stops members before it starts them again. `None` unless the data's survival
    /// then depends on the launcher, as with an `emptyDir` volume.
    pub fn loss(self) -> Option<Loss> {
        match self {
            Step::Crash | Step::Expiry => Some(Loss::Crash),
            Step::RollingRestart | Step::FullRestart | Step::LostQuorum => Some(Loss::Restart),
            Step::PowerLoss | Step::LeaderLoss => Some(Loss::Power),
            _ => None,
        }
    }
}

/// A way of stopping a member that may lose its data, depending on where the data is stored.
#[derive(Clone, Copy)]
pub enum Loss {
    Crash,
    Restart,
    Power,
}

impl Loss {
    /// Says why the member loses its data directory when it is stopped in this way. `None` if the
    /// data survives.
    pub fn of(self, member: &Member) -> Option<&'static str> {
        let volatile = member.volatile.as_ref()?;
        let is_lost = match self {
            Loss::Crash => volatile.at_restart && volatile.at_power_loss,
            Loss::Restart => volatile.at_restart,
            Loss::Power => volatile.at_power_loss,
        };
        is_lost.then_some(volatile.why)
    }
}

impl<'a> Subject<'a> {
    /// The cluster's version at the beginning of a step, and its version at the end.
    pub fn versions(&self, step: Step) -> [Version<'a>; 2] {
        let own = Version { deployment: self.deployment, server: self.server };
        let is_upgrade = self.server + 1 < self.servers.len();
        match (step, self.running) {
            (Step::Upgrade, _) => [own, Version { server: 1, ..own }],
            (Step::Rollback | Step::Downgrade, _) if is_upgrade => {
                [own, Version { server: 1, ..own }]
            }
            (_, Some(running)) if step.is_change() => {
                [Version { deployment: running.deployment, server: 0 }, own]
            }
            _ => [own, own],
        }
    }

    /// The change that a step makes.
    pub fn plan(&self, step: Step) -> Change {
        let [old, new] = self.versions(step);
        Change::planned(old, new)
    }

    /// Whether a step begins with an aged cluster.
    pub fn begins_aged(&self, step: Step) -> bool {
        match self.running {
            Some(running) if step.is_change() => running.is_aged,
            _ => self.is_aged,
        }
    }

    pub fn server(&self) -> &'a Server {
        &self.servers[self.server]
    }

    /// The release that runs with these files, followed by the release to upgrade to if that
    /// upgrade is still ahead.
    pub fn releases(&self) -> &'a [Server] {
        &self.servers[self.server.min(self.servers.len())..]
    }

    /// The minor version for `etcdctl downgrade enable`, if going from the server `from` to the
    /// server `to` is a downgrade.
    pub fn downgrade_target(&self, from: usize, to: usize) -> Option<u32> {
        let from = self.minor(from)?;
        self.minor(to).filter(|to| *to < from)
    }

    /// The minor version of the server with this index, if it is a release of etcd.
    fn minor(&self, server: usize) -> Option<u32> {
        Some(self.servers.get(server)?.release?.minor)
    }

    /// Whether `--max-outage` applies to a step. It does not apply if the cluster is lost, or if an
    /// operator stops it.
    pub fn limits_outages(&self, step: Step) -> bool {
        use Step::*;
        let is_down = matches!(step, SecondCluster | LostQuorum | Restore | Backup | Runbook);
        !(is_down || step == DiskLoss && self.size() > 2)
    }

    /// The shortest time in which the disk can read or write a database that fills the quota.
    pub fn time_to_copy(&self) -> Duration {
        let quota = quota(&self.deployment.understood[0]);
        Duration::from_millis(quota.saturating_mul(1_000) / self.conditions.bandwidth())
    }

    pub fn size(&self) -> usize {
        self.deployment.members.len()
    }

    /// The minor versions before and after the upgrade, if both are releases of etcd.
    pub fn minors(&self) -> Option<(u32, u32)> {
        self.minor(0).zip(self.minor(1))
    }

    /// Whether the server is a release of etcd before 3.MINOR.PATCH.
    pub fn is_older_than(&self, minor: u32, patch: u32) -> bool {
        self.server().release.is_some_and(|release| (release.minor, release.patch) < (minor, patch))
    }

    /// Says why a step does not apply to this cluster. `None` if it applies.
    pub fn why_skipped(&self, step: Step) -> Option<&'static str> {
        Some(match step {
            Step::RollingRestart
            | Step::LeaderLoss
            | Step::SlowDisk
            | Step::Partition
            | Step::Replacement
            | Step::SecondCluster
            | Step::LostQuorum
                if self.size() == 1 =>
            {
                "The cluster has one member."
            }
            Step::Partition if self.size() == 2 => {
                "In a cluster of two members, neither can serve without the other."
            }
            Step::AdvertisedUrls if self.deployment.understood.iter().all(Member::is_local) => {
                "The members serve only clients on their own hosts."
            }
            Step::Crash
                if matches!(
                    self.deployment.members[0].launcher.kind,
                    LauncherKind::Unknown | LauncherKind::Rancher
                ) =>
            {
                "Pass the unit or the manifest that starts etcd, which has its restart policy."
            }
            Step::Expiry if !self.deployment.has_certificates() => {
                "No member has a certificate file in use."
            }
            Step::Backup if self.backup.is_none() => "Use --backup to restore a backup of yours.",
            Step::Runbook if self.runbook.restore_script.is_none() => {
                "Use --restore-script and --backup-script to run your own scripts."
            }
            Step::RestartsOnly | Step::Change if self.running.is_none() => {
                "Use --to to name the new files."
            }
            Step::RestartsOnly if !self.plan(step).has_further_steps() => {
                "The change needs nothing but restarts."
            }
            Step::Upgrade if self.server > 0 => "The step `change` already includes the upgrade.",
            Step::Upgrade | Step::Downgrade if self.servers.len() < 2 => {
                "Use --to to name a release."
            }
            Step::Rollback if self.running.is_none() && self.servers.len() < 2 => {
                "Use --to to name a change."
            }
            Step::Rollback if self.servers.len() > 1 && self.plan(step).main.len() == 1 => {
                "With one member, an upgrade has no halfway point."
            }
            Step::Downgrade if self.downgrade_target(0, 1).is_some() => {
                "The change is a downgrade."
            }
            Step::Downgrade if self.minors().is_some_and(|(old, new)| old != new && new < 6) => {
                "`etcdctl downgrade` works only from etcd 3.6 on. The way back is to restore a \
                 backup."
            }
            _ => return None,
        })
    }

    /// Returns the deployment as a step runs it. With a large backup, it has only one member.
    pub fn reduced(&self, step: Step, deployment: &Deployment) -> Deployment {
        let mut deployment = match step {
            // A rollback or downgrade begins after a successful upgrade, so its settings must work
            // with both releases.
            Step::Rollback | Step::Downgrade => settings::upgradable(deployment, self.releases()),
            _ => deployment.clone(),
        };
        if self.data_size(step) > SHARED_BACKUP_MAX {
            deployment.members.truncate(1);
            let listed = initial_cluster(&deployment.members);
            deployment.members[0].set("initial-cluster", &listed);
        }
        deployment
    }

    /// The minor version of the cluster that saved the backup, if the server is older.
    pub fn newer_backup(&self) -> Option<u32> {
        let minor = self.backup?.held.cluster_version.as_ref()?.strip_prefix("3.")?.parse().ok()?;
        self.is_older_than(minor, 0).then_some(minor)
    }

    /// The user's backup, if a step runs on it.
    pub fn data(&self, step: Step) -> Option<&Backup> {
        let backup = self.backup?;
        let can_serve =
            self.can_log_in() && backup.held.downgrade.is_none() && self.newer_backup().is_none();
        let is_used = match step {
            Step::Backup => true,
            Step::FirstStart | Step::Quota | Step::Settings => false,
            _ if !can_serve || !self.begins_aged(step) => false,
            Step::Defragmentation | Step::Change | Step::Upgrade | Step::Downgrade => true,
            _ => backup.content.size_bytes <= SMALL_BACKUP_MAX,
        };
        is_used.then_some(backup)
    }

    fn data_size(&self, step: Step) -> u64 {
        self.data(step).map_or(0, |backup| backup.content.size_bytes)
    }

    /// Whether a step's data is so large that its runs must not take their memory at the same time.
    pub fn is_heavy(&self, step: Step) -> bool {
        self.data_size(step) > SMALL_BACKUP_MAX
    }

    /// Whether the clients can use a cluster that is restored from the backup.
    pub fn can_log_in(&self) -> bool {
        let by_certificate =
            |member: &Member| member.has_tls(Side::Client) && member.is_on("client-cert-auth");
        self.backup.is_none_or(|backup| !backup.held.is_guarded)
            || self.deployment.members.iter().all(by_certificate)
    }

    /// Whether the release's tool can raise the revision of a restored cluster.
    pub fn can_bump(&self) -> bool {
        let restore =
            Restore { flags: vec![("bump-revision".into(), "1".into())], ..Restore::default() };
        self.servers
            .get(self.server)
            .is_none_or(|server| tool::restore_arguments(server, "".as_ref(), &restore).is_ok())
    }

    /// A sentence on how a step's simulated cluster differs from the user's, if it does.
    pub fn change(&self, step: Step) -> Option<String> {
        Some(match step {
            Step::FirstStart if self.deployment.is_bootstrapped_otherwise() => {
                "To create the cluster, initial-cluster-state or initial-cluster is changed for a \
                 member's first start, and then changed back."
                    .to_owned()
            }
            Step::Quota => {
                format!(
                    "The step quota runs with test data, and with a quota of only {}.",
                    show_size(SMALL_QUOTA)
                )
            }
            Step::Ageing if !self.is_aged => {
                "The step ageing failed, so the other steps begin with a new cluster.".to_owned()
            }
            Step::Ageing if self.backup.is_some() && self.data(Step::Upgrade).is_none() => {
                "Your backup needs a login or another release, so only the step backup uses it."
                    .to_owned()
            }
            Step::Ageing if self.is_heavy(Step::Backup) => {
                "Your backup is large, so only the steps that depend on data use it.".to_owned()
            }
            _ if self.size() > 1 && self.data_size(step) > SHARED_BACKUP_MAX => {
                "The backup is restored on only one member, because each member needs the \
                 backup's size in memory."
                    .to_owned()
            }
            Step::Downgrade
                if !settings::lost_in_upgrade(self.deployment, self.releases()).is_empty() =>
            {
                "The step downgrade replaces the settings that the new release lacks.".to_owned()
            }
            _ => return None,
        })
    }
}
