//! The steps of a rehearsal: the scenario of each, whether it applies, and what to change if it
//! fails. Their outlines are in `steps/`.

use std::time::Duration;

use detsim::defects;
use detsim::language::value::{quoted_if_needed, show_duration, show_size};
use detsim::world::Restore;
use detsim_deployment::{Deployment, Member};
use detsim_record::words::counted;
use detsim_servers::{Release, Server, tool};

use super::backup::Backup;
use super::file::Integrity;
use super::observed::Observed;
use super::runbook::Runbook;
use super::settings::{self, Ineffective};
use crate::library::fill;

/// A larger backup is restored on one member, since each member needs its size in memory.
const SHARED_BACKUP_MAX: u64 = 128 << 20;
/// The quota in the step `quota`, which is far quicker to fill than a real one.
const SMALL_QUOTA: u64 = 2 << 20;
/// etcd's default quota.
const QUOTA: u64 = 2 << 30;
/// A certificate that expires within so many days gets a warning.
const SOON_DAYS: i64 = 30;

macro_rules! steps {
    ($($step:ident $name:literal,)*) => {
        /// One thing that is done to the cluster, or that happens to it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Step { $($step,)* }

        impl Step {
            pub const ALL: &[Step] = &[$(Step::$step,)*];
            pub const NAMES: &[&str] = &[$($name,)*];

            fn outline(self) -> &'static str {
                match self { $(Step::$step => include_str!(concat!("steps/", $name, ".scenario.in")),)* }
            }
        }
    };
}

steps! {
    FirstStart "first-start",
    RollingRestart "rolling-restart",
    FullRestart "full-restart",
    PowerLoss "power-loss",
    LeaderLoss "leader-loss",
    DiskLoss "disk-loss",
    Replacement "replacement",
    SecondCluster "second-cluster",
    Quota "quota",
    Expiry "expiry",
    Restore "restore",
    Backup "backup",
    Runbook "runbook",
    Upgrade "upgrade",
    Downgrade "downgrade",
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

/// The names of some hosts in one value, or no value if there are none.
fn hosts(numbers: impl IntoIterator<Item = usize>) -> Vec<String> {
    let names: Vec<String> = numbers.into_iter().map(|number| format!("n{number}")).collect();
    Vec::from_iter((!names.is_empty()).then(|| names.join(" ")))
}

fn when(condition: bool) -> Vec<String> {
    Vec::from_iter(condition.then(String::new))
}

/// Whether a member compares its hash with those of its peers before it serves.
fn checks_at_start(member: &Member) -> bool {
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
    fn loss_of(self, member: &Member) -> Option<&'static str> {
        let it = member.volatile.as_ref()?;
        let is_lost = self == Step::FullRestart && it.at_restart
            || self == Step::PowerLoss && it.at_power_loss;
        is_lost.then_some(it.why)
    }

    /// What is done in it: the first comment of its outline.
    pub fn story(self) -> String {
        let lines = self
            .outline()
            .lines()
            .map_while(|line| line.strip_prefix("# ").filter(|it| !it.contains("${")));
        lines.collect::<Vec<&str>>().join(" ")
    }
}

impl Subject<'_> {
    fn size(&self) -> usize {
        self.deployment.members.len()
    }

    /// The minor versions before and after the upgrade, if both are releases of etcd.
    fn minors(&self) -> Option<(u32, u32)> {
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
    fn can_log_in(&self) -> bool {
        let by_certificate = |it: &Member| it.has_tls("client") && it.is_on("client-cert-auth");
        self.backup.is_none_or(|it| !it.held.is_guarded)
            || self.deployment.members.iter().all(by_certificate)
    }

    /// Whether the release's tool can raise the revision of a restored cluster.
    fn can_bump(&self) -> bool {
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

    /// The scenario of a step.
    pub fn scenario(&self, step: Step, deployment: &Deployment) -> String {
        let (members, size) = (&deployment.members, deployment.members.len());
        let timeouts =
            members.iter().filter_map(|it| it.get("election-timeout")?.parse::<u32>().ok());
        let election =
            Duration::from_millis(timeouts.max().unwrap_or(0).clamp(1_000, 50_000).into());
        let old = self.minors().filter(|(old, new)| old != new).map(|(old, _)| format!("3.{old}"));
        // Members that start together wait for each other's hash until their request timeout.
        let waits =
            if deployment.members.iter().any(checks_at_start) { size as u32 - 1 } else { 0 };
        let patience = election * (10 + 2 * waits) + Duration::from_secs(5) * (3 + waits);
        let (emptied, kept): (Vec<usize>, Vec<usize>) =
            (1..=size).partition(|it| step.loss_of(&members[it - 1]).is_some());
        let one = |text: String| vec![text];
        let mut values = vec![
            ("begin", one(include_str!("steps/begin.scenario.in").trim_end().to_owned())),
            ("size", one(size.to_string())),
            ("majority", hosts(1..=size / 2 + 1)),
            ("minority", hosts(size / 2 + 2..=size)),
            ("others", hosts(2..=size)),
            ("kept", hosts(kept)),
            ("emptied", hosts(emptied)),
            ("while", one(show_duration(election * 3 + Duration::from_secs(1)))),
            ("patience", one(show_duration(patience))),
            ("old", Vec::from_iter(old)),
            ("if-alone", when(size == 1)),
            (
                "if-peer-tls",
                when(size > 1 && members[0].has_tls("peer") && !members[0].is_on("peer-auto-tls")),
            ),
            ("if-bump", when(self.can_bump())),
            ("if-no-bump", when(!self.can_bump())),
        ];
        values.extend(
            self.backup
                .filter(|_| step == Step::Backup)
                .into_iter()
                .flat_map(|it| self.of_backup(it)),
        );
        if step == Step::Runbook {
            values.extend(self.runbook.values(deployment));
        }
        let disk =
            if step == Step::Backup { Some(self.backup_disk.clone()) } else { self.disk.clone() };
        let changes = deployment
            .changes
            .iter()
            .cloned()
            .chain([Step::FirstStart, step].into_iter().filter_map(|it| self.change(it)));
        let mut changes: Vec<String> = changes.map(|it| it.replace(['\n', '\r'], " ")).collect();
        changes.dedup();
        // The user's own text comes last, so that nothing in it is taken for a name to fill in.
        let first_start = deployment.first_start(patience);
        let own = [
            ("disk", Vec::from_iter(disk)),
            ("start", first_start),
            ("hosts", deployment.configuration()),
            ("change", changes),
        ];
        let outline = fill(step.outline(), &values[..1]);
        fill(&fill(&outline, &values[1..]), &own)
    }

    fn of_backup(&self, backup: &Backup) -> [(&'static str, Vec<String>); 6] {
        let skip = if backup.integrity == Integrity::Unhashed { " skip-hash-check" } else { "" };
        [
            ("if-alarm", when(!backup.held.alarms.is_empty() && self.can_log_in())),
            ("if-access", when(self.can_log_in())),
            ("skip", vec![skip.to_owned()]),
            ("revision", vec![backup.content.revision.to_string()]),
            ("keys", vec![backup.content.live_keys.to_string()]),
            ("file", vec![quoted_if_needed(&backup.path.to_string_lossy())]),
        ]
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
