//! The steps of a rehearsal: whether each applies, and what to change if it fails.

use detsim::defects;
use detsim::language::value::show_size;
use detsim::world::Restore;
use detsim_deployment::{Deployment, Member};
use detsim_record::words::counted;
use detsim_servers::{Release, Server, tool};

use super::backup::Backup;
use super::observed::Observed;
use super::runbook::Runbook;
use super::settings::{self, Ineffective};

/// A larger backup is restored on one member, since each member needs its size in memory.
const SHARED_BACKUP_MAX: u64 = 128 << 20;
/// The quota in the step `quota`, which is far quicker to fill than a real one.
const SMALL_QUOTA: u64 = 2 << 20;
/// etcd's default quota.
const QUOTA: u64 = 2 << 30;
/// A certificate that expires within so many days gets a warning.
const SOON_DAYS: i64 = 30;

macro_rules! steps {
    ($($step:ident $name:literal: $story:literal,)*) => {
        /// One thing that is done to the cluster, or that happens to it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Step { $($step,)* }

        impl Step {
            pub const ALL: &[Step] = &[$(Step::$step,)*];
            pub const NAMES: &[&str] = &[$($name,)*];

            /// What is done in it.
            pub fn story(self) -> String {
                [$($story,)*][self as usize].to_owned()
            }
        }
    };
}

steps! {
    FirstStart "first-start": "The cluster is created, and serves clients.",
    RollingRestart "rolling-restart": "The members are restarted one by one.",
    FullRestart "full-restart": "All members are stopped together, and started two seconds \
        after the last has exited.",
    PowerLoss "power-loss": "All hosts lose power at the same moment, for two seconds.",
    LeaderLoss "leader-loss": "The leader's host loses power, and returns after three election \
        timeouts.",
    DiskLoss "disk-loss": "n1 loses its disk, and is started again as it is configured.",
    Replacement "replacement": "n1 is removed, added again, and started with an empty disk as \
        it is configured.",
    SecondCluster "second-cluster": "A second cluster is created from the same files, on empty \
        disks. Then the remaining members of the first one return.",
    Quota "quota": "The database reaches its quota. Two seconds later an operator compacts it, \
        defragments each member, and disarms the alarm.",
    Expiry "expiry": "All certificates expire. Open connections go on, but n1 restarts and \
        stays out. Then the files are renewed, without a restart.",
    Restore "restore": "A backup is saved. Two seconds later all disks are lost, and the \
        cluster is restored from it.",
    Backup "backup": "Your backup is restored. Each member must have all its keys, and take \
        new writes.",
    Runbook "runbook": "Your scripts back the cluster up. Then a key is deleted by mistake, \
        all members are stopped, and your restore script runs on every host. It must bring the key \
        back.",
    Upgrade "upgrade": "The members are restarted with the new release, one by one.",
    Downgrade "downgrade": "After the upgrade, the members go back to the old release, one by \
        one.",
}

/// What is rehearsed.
pub struct Subject<'a> {
    pub deployment: &'a Deployment,
    /// The release that runs, and the one to upgrade to. There is none if nothing is run.
    pub servers: &'a [Server],
    pub backup: Option<&'a Backup>,
    pub runbook: &'a Runbook,
    /// The statement that describes the disks, if the user has.
    pub disk: Option<String>,
    /// The same for the step `backup`, whose disks always have a bandwidth.
    pub backup_disk: String,
    /// The settings that have an effect before the upgrade, and none after it.
    pub lost_in_upgrade: Vec<Ineffective>,
}

/// What to change, in sentences, and whether that deserves a warning although the step passed.
#[derive(Default)]
pub struct Advice {
    pub sentences: Vec<String>,
    pub is_warning: bool,
}

/// Whether a member compares its hash with those of its peers before it serves.
pub fn checks_at_start(member: &Member) -> bool {
    member.is_on("experimental-initial-corrupt-check")
        || member
            .list("feature-gates")
            .iter()
            .any(|it| it.eq_ignore_ascii_case("InitialCorruptCheck=true"))
}

impl Step {
    pub fn name(self) -> &'static str {
        Step::NAMES[self as usize]
    }

    /// Why a member loses its data directory in it, if it does.
    pub fn loss_of(self, member: &Member) -> Option<&'static str> {
        let it = member.volatile.as_ref()?;
        let is_lost = self == Step::FullRestart && it.at_restart
            || self == Step::PowerLoss && it.at_power_loss;
        is_lost.then_some(it.why)
    }
}

impl Subject<'_> {
    fn size(&self) -> usize {
        self.deployment.members.len()
    }

    /// The minor versions before and after the upgrade, if both are releases of etcd.
    pub fn minors(&self) -> Option<(u32, u32)> {
        Some((self.servers.first()?.release?.minor, self.servers.get(1)?.release?.minor))
    }

    /// Why a step does not apply, if it does not.
    pub fn why_skipped(&self, step: Step) -> Option<&'static str> {
        Some(match step {
            Step::RollingRestart | Step::LeaderLoss | Step::Replacement | Step::SecondCluster
                if self.size() == 1 =>
            {
                "The cluster has one member. Use --members 3 to take it as the pattern for three."
            }
            Step::Expiry if !self.deployment.has_certificates() => {
                "No member has a certificate file in use."
            }
            Step::Backup if self.backup.is_none() => "Use --backup to restore a backup of yours.",
            Step::Runbook if self.runbook.restore_script.is_none() => {
                "Use --restore-script and --backup-script to run your own scripts."
            }
            Step::Upgrade | Step::Downgrade if self.servers.len() < 2 => {
                "Use --upgrade-to to name a release."
            }
            Step::Downgrade if self.minors().is_some_and(|(old, new)| old != new && new < 6) => {
                "`etcdctl downgrade` works only from etcd 3.6 on. The way back is to restore a backup."
            }
            _ => return None,
        })
    }

    /// The deployment with which a step is run.
    pub fn deployment_for(&self, step: Step) -> Deployment {
        match step {
            Step::Quota => {
                self.deployment.with(|it| it.set("quota-backend-bytes", &SMALL_QUOTA.to_string()))
            }
            // The way back begins where the upgrade has succeeded.
            Step::Downgrade => {
                settings::without(self.deployment, &self.lost_in_upgrade, &self.servers[0])
            }
            Step::Backup if self.is_backup_large() => {
                let mut alone = self.deployment.clone();
                alone.members.truncate(1);
                let listed = alone.initial_cluster(1);
                alone.with(|it| it.set("initial-cluster", &listed))
            }
            _ => self.deployment.clone(),
        }
    }

    fn is_backup_large(&self) -> bool {
        self.size() > 1 && self.backup.is_some_and(|it| it.content.size_bytes > SHARED_BACKUP_MAX)
    }

    /// Whether the clients can use a cluster that is restored from the backup.
    pub fn can_log_in(&self) -> bool {
        let by_certificate = |it: &Member| it.has_tls("client") && it.is_on("client-cert-auth");
        self.backup.is_none_or(|it| !it.held.is_guarded)
            || self.deployment.members.iter().all(by_certificate)
    }

    /// Whether the release's tool can raise the revision of a restored cluster.
    pub fn can_bump(&self) -> bool {
        let restore =
            Restore { flags: vec![("bump-revision".into(), "1".into())], ..Restore::default() };
        self.servers
            .first()
            .is_none_or(|it| tool::restore_arguments(it, "".as_ref(), &restore).is_ok())
    }

    /// How a step's cluster differs from the user's, as a sentence.
    pub fn change(&self, step: Step) -> Option<String> {
        Some(match step {
            Step::FirstStart if self.deployment.is_bootstrapped_otherwise() => {
                "To create the cluster, initial-cluster-state or initial-cluster is changed for a \
                 member's first start, and then changed back."
                    .to_owned()
            }
            Step::Quota => format!("In the step quota, the quota is {}.", show_size(SMALL_QUOTA)),
            Step::Backup if self.is_backup_large() => {
                "The backup is restored on one member, since each needs its size in memory."
                    .to_owned()
            }
            Step::Downgrade if !self.lost_in_upgrade.is_empty() => {
                "In the step downgrade, the settings that the new release lacks are replaced."
                    .to_owned()
            }
            _ => return None,
        })
    }

    /// The advice for a step in which a member loses its data directory.
    fn losses(&self, step: Step) -> Option<String> {
        let (member, why) =
            self.deployment.members.iter().find_map(|it| Some((it, step.loss_of(it)?)))?;
        Some(format!(
            "Keep the data on a disk that lasts: the data directory of {} {why}.",
            member.name()
        ))
    }

    /// A change that may mend a step that failed, with the sentences that describe it.
    pub fn remedy(&self, step: Step) -> Option<(Deployment, Vec<String>)> {
        let deployment = self.deployment;
        let without = |flag: &str, why: &str| {
            let is_set = deployment.members.iter().any(|it| it.is_on(flag));
            is_set.then(|| {
                (deployment.with(|it| it.remove(flag)), vec![format!("Remove {flag}: {why}.")])
            })
        };
        let listed = deployment.initial_cluster(self.size());
        let is_unfit = |it: &Member| {
            !it.joins() || it.list("initial-cluster").len() != listed.split(',').count()
        };
        let forced = without("force-new-cluster", "it evicts all other members at each start");
        let kept = self.losses(step).map(|it| (deployment.with(|it| it.volatile = None), vec![it]));
        kept.or(forced).or_else(|| match step {
            Step::DiskLoss | Step::Replacement | Step::SecondCluster
                if self.size() > 1 && deployment.members.iter().any(is_unfit) =>
            {
                let joining = deployment.with(|it| {
                    it.set("initial-cluster-state", "existing");
                    it.set("initial-cluster", &listed);
                });
                Some((joining, vec![JOIN.to_owned()]))
            }
            Step::Upgrade if !self.lost_in_upgrade.is_empty() => {
                let advice = |it: &Ineffective| {
                    it.replacement().unwrap_or_else(|| format!("Remove {}.", it.setting.spelled()))
                };
                let mut sentences: Vec<String> = self.lost_in_upgrade.iter().map(advice).collect();
                sentences.sort();
                sentences.dedup();
                Some((self.deployment_for(Step::Downgrade), sentences))
            }
            Step::DiskLoss => None,
            _ => {
                without("unsafe-no-fsync", "with it, etcd acknowledges writes that are not on disk")
            }
        })
    }

    /// What to say of a step beside its remedy.
    pub fn advice(&self, step: Step, has_passed: bool, observed: &Observed) -> Advice {
        let members = &self.deployment.members;
        let (mut sentences, mut warnings) = (Vec::new(), Vec::new());
        warnings.extend(self.losses(step).filter(|_| has_passed));
        match step {
            Step::FirstStart => {
                warnings.extend(self.deployment.problems.iter().map(ToString::to_string));
                sentences.extend(self.patch());
            }
            Step::DiskLoss if self.size() == 1 => sentences.push(ALONE.to_owned()),
            Step::FullRestart | Step::PowerLoss
                if self.size() > 1 && members.iter().any(checks_at_start) =>
            {
                sentences.push(STAGGER.to_owned());
            }
            Step::SecondCluster if has_passed && observed.has_exits => {
                sentences.push(SAFE.to_owned())
            }
            Step::LeaderLoss if self.size() == 2 => warnings.push(PAIR.to_owned()),
            Step::DiskLoss if has_passed => {
                sentences.push(if observed.has_exits { REPLACE } else { AMNESIA }.to_owned())
            }
            Step::Quota
                if members
                    .iter()
                    .any(|it| it.get("auto-compaction-retention").is_none_or(|it| it == "0")) =>
            {
                sentences.push(COMPACT.to_owned());
            }
            Step::Expiry => {
                if let Some((file, days)) = self.deployment.first_expiry() {
                    let to = if days < SOON_DAYS { &mut warnings } else { &mut sentences };
                    to.push(format!(
                        "{file} is the first to expire, in {}.",
                        counted(days, "days")
                    ));
                }
                sentences.push(EXPIRY.to_owned());
                warnings
                    .extend(self.deployment.has_assumed_certificates().then(|| UNREAD.to_owned()));
            }
            Step::Restore if !self.can_bump() => warnings.push(NO_BUMP.to_owned()),
            Step::Restore if has_passed => sentences.push(BUMP.to_owned()),
            Step::Runbook if has_passed && !observed.is_bumped => {
                warnings.push(if self.can_bump() { ADD_BUMP } else { NO_BUMP }.to_owned())
            }
            Step::Backup => warnings.extend(self.backup.into_iter().flat_map(|it| self.risks(it))),
            Step::Upgrade if self.minors().is_some_and(|(old, new)| new > old + 1) => {
                warnings.push(ONE_MINOR.to_owned())
            }
            _ => {}
        }
        Advice { is_warning: !warnings.is_empty(), sentences: [warnings, sentences].concat() }
    }

    /// Advises a newer patch, if one fixes known defects. A single seed seldom meets those.
    fn patch(&self) -> Option<String> {
        let release = self.servers[0].release?;
        let fixes =
            defects::of_releases(&[release]).into_iter().filter_map(|it| it.fixed_after(release));
        let fixes: Vec<Release> = fixes.filter(|it| it.minor == release.minor).collect();
        let (newest, count) = (fixes.iter().max()?, counted(fixes.len(), "known defects"));
        Some(format!(
            "Upgrade to etcd {newest} or later, which fixes {count} of {release}. One seed seldom meets them."
        ))
    }

    fn risks(&self, backup: &Backup) -> Vec<String> {
        let quota =
            self.deployment.members[0].get("quota-backend-bytes").and_then(|it| it.parse().ok());
        let quota = quota.filter(|it| *it > 0).unwrap_or(QUOTA);
        let mut risks = backup.risks();
        if backup.content.size_bytes > quota / 10 * 9 {
            risks.push(format!(
                "Raise quota-backend-bytes: the backup fills over 90 % of {}.",
                show_size(quota)
            ));
        }
        let minor = |version: &String| version.strip_prefix("3.")?.parse::<u32>().ok();
        let own = self.servers[0].release.map(|it| it.minor);
        if let Some((saved, own)) = backup.held.cluster_version.as_ref().and_then(minor).zip(own)
            && saved > own
        {
            risks.push(format!(
                "Restore it with etcd 3.{saved}: the cluster that saved it had that version."
            ));
        }
        risks.extend((!self.can_log_in()).then(|| NO_ACCESS.to_owned()));
        risks
    }
}

const JOIN: &str = "Once the cluster exists, set initial-cluster-state to existing, and list all \
    members in initial-cluster. Give each new cluster a new initial-cluster-token.";
const ALONE: &str = "Run three members. With one, only a backup survives the loss of its disk.";
const STAGGER: &str = "Start the members a second apart if you can. With the initial corruption check, \
    members that start together wait for each other until their requests time out.";
const SAFE: &str = "The new members refuse to start, so no client sees an empty database.";
const PAIR: &str = "Run three members. Of two, neither serves without the other.";
const REPLACE: &str =
    "Replace such a member: remove it, add it again, and start it with an empty disk.";
const AMNESIA: &str = "This time the member rejoined, but it has forgotten its votes and promises. \
    Replace such a member: remove it, add it again, and start it with an empty disk.";
const COMPACT: &str = "Unless a client such as kube-apiserver compacts the history, set \
    auto-compaction-retention.";
const EXPIRY: &str = "Monitor the dates of the files: nothing fails until a connection is opened.";
const UNREAD: &str = "Some certificates were not found, so their names and dates are unknown. Put \
    them beside the configuration, or below the folder of --root.";
const BUMP: &str = "Restore with --bump-revision and --mark-compacted, as this step does. Otherwise \
    clients see the revision go back.";
const ADD_BUMP: &str = "Add --bump-revision and --mark-compacted to your restore. Otherwise clients \
    see the revision go back.";
const NO_BUMP: &str = "Upgrade to a release whose etcdutl has --bump-revision. Until then, restart \
    all clients after a restore, because they see the revision go back.";
const NO_ACCESS: &str = "The backup has authentication enabled, and members take no client \
    certificates. So its keys were not counted, and no request was sent.";
const ONE_MINOR: &str = "Upgrade by one minor version at a time.";
