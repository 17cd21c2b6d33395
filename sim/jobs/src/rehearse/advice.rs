//! Works out what the user should change. Some advice comes from reading the configuration, and
//! some from a step whose run went wrong.

use std::time::Duration;

use detsim::defects;
use detsim::language::value::{show_duration, show_size};
use detsim_deployment::{
    Edit, LauncherKind, Member, Probe, Remedy, Restart, Topic, initial_cluster,
};
use detsim_outcomes::advice::Advice;
use detsim_record::words::{and, counted};
use detsim_servers::Release;
use detsim_settings::{Config, Quota, url};

use super::change::JOIN;
use super::concern::Concern;
use super::growth::Growth;
use super::observed::{Marker, Observed};
use super::settings;
use super::steps::Step;
use super::subject::Subject;

/// A certificate that expires within this many days gets a warning.
const SOON_DAYS: i64 = 30;

/// The election timeout should be this many heartbeat intervals. Source: etcd's guide "Tuning".
const ELECTION_FACTOR: u64 = 10;

/// systemd's `DefaultTimeoutStartSec`.
const SYSTEMD_START_TIMEOUT: Duration = Duration::from_secs(90);

/// The longest `RestartSec` that is advised. A longer delay keeps a crashed member down, and a
/// shorter one restarts a failing member more often.
const RESTART_DELAY_S: u64 = 5;

const STAGGER: &str = "With the initial corruption check, members that start together wait for \
    each other until their requests time out. Keep the check, and give each host another delay, \
    for example with `ExecStartPre=/bin/sleep 2`.";

/// A numeric flag, and how to get its value.
type Number = (&'static str, fn(&Config) -> u64);

/// The flags that must be equal on all members. If they differ, the smallest value decides for the
/// whole cluster, or members disagree on whether an entry is valid.
const EQUAL: [Number; 6] = [
    ("election-timeout", |config| config.timing.election_ms),
    ("heartbeat-interval", |config| config.timing.heartbeat_ms),
    ("quota-backend-bytes", |config| config.quota.bytes_or_default()),
    ("max-request-bytes", |config| config.max_request_bytes),
    ("max-txn-ops", |config| config.max_txn_ops),
    ("max-learners", |config| config.max_learners),
];

/// A dangerous setting.
struct Hazard {
    flag: &'static str,
    /// Whether a member has a dangerous value of the flag.
    is_set: fn(&Config) -> bool,
    /// The step that the setting harms.
    step: Step,
    /// Whether the setting fails that step. Otherwise it is a warning.
    is_fatal: bool,
    why: &'static str,
}

impl Hazard {
    const fn warning(
        flag: &'static str,
        is_set: fn(&Config) -> bool,
        step: Step,
        why: &'static str,
    ) -> Hazard {
        Hazard { flag, is_set, step, is_fatal: false, why }
    }
}

const HAZARDS: [Hazard; 8] = [
    Hazard::warning(
        "max-request-bytes",
        |config| config.max_request_bytes > 10 << 20,
        Step::SlowDisk,
        "A request of more than 10 MB holds up heartbeats and all other requests.",
    ),
    Hazard {
        flag: "force-new-cluster",
        is_set: |config| config.force_new_cluster,
        step: Step::FirstStart,
        is_fatal: true,
        why: "With force-new-cluster, each start of this member removes all other members from \
              the cluster.",
    },
    Hazard {
        flag: "unsafe-no-fsync",
        is_set: |config| config.unsafe_no_fsync,
        step: Step::PowerLoss,
        is_fatal: true,
        why: "etcd acknowledges writes that are not on disk.",
    },
    Hazard::warning(
        "strict-reconfig-check",
        |config| !config.strict_reconfig_check,
        Step::Replacement,
        "etcd then accepts a membership change that makes the cluster lose its quorum.",
    ),
    Hazard::warning(
        "max-wals",
        |config| config.max_wals == 0,
        Step::Quota,
        "etcd deletes no WAL file, so the disk fills.",
    ),
    Hazard::warning(
        "max-snapshots",
        |config| config.max_snapshots == 0,
        Step::Quota,
        "etcd deletes no snapshot file.",
    ),
    Hazard::warning(
        "quota-backend-bytes",
        |config| config.quota == Quota::Off,
        Step::Quota,
        "There is no quota, so nothing stops writes before the disk is full.",
    ),
    Hazard::warning(
        "snapshot-count",
        |config| config.snapshot_count > Some(1_000_000),
        Step::FullRestart,
        "etcd keeps up to that many Raft entries in memory, and reads them all at each start.",
    ),
];

impl Subject<'_> {
    fn understood(&self) -> &[Member] {
        &self.deployment.understood
    }

    /// The liveness probes of all members.
    fn probes(&self) -> impl Iterator<Item = &Probe> {
        self.understood()
            .iter()
            .flat_map(|member| &member.launcher.probes)
            .filter(|probe| !probe.is_startup)
    }

    /// The concerns about a step that follow from the configuration alone, without running the
    /// step.
    pub fn concerns(&self, step: Step) -> Vec<Concern> {
        let step_of = |topic| match topic {
            Topic::Clients => Step::AdvertisedUrls,
            Topic::Settings => Step::Settings,
            _ => Step::FirstStart,
        };
        let problems =
            self.deployment.problems.iter().filter(|problem| step_of(problem.topic) == step);
        let mut all = Vec::from_iter(problems.map(Concern::of).chain(self.lost_data(step)));
        for Hazard { flag, is_set, is_fatal, why, .. } in
            HAZARDS.into_iter().filter(|hazard| hazard.step == step)
        {
            let Some(member) = self.understood().iter().find(|member| is_set(&member.config()))
            else {
                continue;
            };
            let remedy = self.removal(flag);
            all.push(Concern {
                is_fatal,
                ..Concern::warning(member.place_of(flag).locate(why), remedy)
            });
        }
        all.extend(self.own_concerns(step));
        all
    }

    /// The concerns about settings that have no effect.
    pub fn ineffective(&self) -> Vec<Concern> {
        let may_ignore = |name: &str| self.conditions.criteria.accepts_variable(name);
        settings::concerns(self.deployment, self.server(), self.next_server(), &may_ignore)
    }

    /// Advises removing a flag from all members.
    fn removal(&self, flag: &str) -> Remedy {
        Remedy::new(Advice::Remove { name: flag.to_string() }, self.deployment.set(flag, ""))
    }

    /// The concerns that are specific to one step.
    fn own_concerns(&self, step: Step) -> Vec<Concern> {
        let mut all = Vec::new();
        match step {
            Step::FirstStart => all.extend(self.newer_patch()),
            Step::LeaderLoss if self.size().is_multiple_of(2) => {
                let why = format!(
                    "A cluster of {} members survives no more failed members than one of {}.",
                    self.size(),
                    self.size() - 1
                );
                all.push(Concern::warning(why, self.more_members()));
            }
            Step::Crash => all.extend(self.missing_restart()),
            Step::FullRestart => all.extend(self.short_start_timeout()),
            Step::SlowDisk => all.extend(self.tight_timeouts()),
            Step::Quota => all.extend(Growth::of(self).concerns()),
            Step::Defragmentation => {
                all.extend(self.probes().filter_map(|probe| self.strict_probe(probe)))
            }
            Step::Expiry => {
                if let Some((file, days @ 0..SOON_DAYS)) = self.deployment.first_expiry() {
                    let why = format!("The certificate expires in {}.", counted(days, "days"));
                    all.push(Concern::manual(
                        why,
                        Advice::RenewCertificate { file: file.to_string() },
                    ));
                }
            }
            Step::Restore if !self.can_bump() => all.push(Concern::manual(
                "This release cannot bump the revision, so clients see it go back.",
                Advice::RestartClients,
            )),
            Step::Backup => all.extend(self.backup_concerns()),
            Step::Change | Step::Upgrade if self.changes_release(step) => {
                all.extend(self.upgrade_requirements());
            }
            Step::Settings => {
                all.extend(self.ineffective());
                all.extend(EQUAL.into_iter().filter_map(|number| self.unequal(number)));
            }
            _ => {}
        }
        all
    }

    /// The members whose supervisors leave them down after some crash. The run kills only the first
    /// member, and etcd may also crash by exiting with an error.
    fn missing_restart(&self) -> Option<Concern> {
        let launchers = self.deployment.members.iter().map(|member| &member.launcher);
        let known = launchers
            .filter(|it| !matches!(it.kind, LauncherKind::Unknown | LauncherKind::Rancher));
        let lacking = Vec::from_iter(
            known.filter(|it| !matches!(it.restart, Some(Restart::Always | Restart::OnFailure))),
        );
        let why = match lacking.first()?.restart {
            None => "Nothing restarts etcd after a crash.",
            Some(_) => {
                "After a panic or a fatal error, etcd exits with an error code, and this policy does not restart it."
            }
        };
        let edits = lacking.iter().filter_map(|it| it.enable_restart.clone());
        Some(Concern::warning(why, Remedy::new(Advice::Supervise, edits)).fatal())
    }

    /// The requirements of etcd's upgrade guides that a run on test data cannot check.
    fn upgrade_requirements(&self) -> Option<Concern> {
        let (old, new) = self.minors()?;
        if old.abs_diff(new) > 1 {
            let action = Advice::UpgradeInSteps;
            return Some(
                Concern::manual("etcd does not support skipping a minor version.", action).fatal(),
            );
        }
        ((old, new) == (5, 6)).then(|| {
            Concern::manual(
                "etcd 3.6 does not start on v2 data, and detsim has not looked for any.",
                Advice::CheckV2Store,
            )
        })
    }

    /// Warns if systemd's start timeout is too short. With `Type=notify`, systemd would then kill a
    /// member that is still reading its database.
    fn short_start_timeout(&self) -> Option<Concern> {
        // etcd reads the file twice: once to rebuild bbolt's free list, and once to build its key
        // index.
        let takes = self.time_to_copy() * 2;
        let is_too_short = |member: &&Member| {
            let timeout = member.launcher.start_timeout.unwrap_or(SYSTEMD_START_TIMEOUT);
            member.launcher.exec_start.is_some() && !member.launcher.is_simple && timeout < takes
        };
        let affected = Vec::from_iter(self.understood().iter().filter(is_too_short));
        let why = affected.first()?.place.locate(format!(
            "With a full database, a start can take {} s. systemd then kills etcd each time.",
            takes.as_secs()
        ));
        let unset = affected.iter().filter(|member| member.launcher.start_timeout.is_none());
        let starts = unset.filter_map(|member| member.launcher.exec_start.as_ref());
        let edits =
            starts.map(|line| line.insert(Topic::Starts, "ExecStart", "TimeoutStartSec=infinity"));
        Some(Concern::warning(why, Remedy::new(Advice::set("TimeoutStartSec", "infinity"), edits)))
    }

    /// Says what to change for a step whose run failed, had an election, or had too long an outage.
    /// The list is empty if no remedy is known.
    pub fn remedies(&self, step: Step, observed: &Observed) -> Vec<Concern> {
        if self.lost_data(step).is_some() {
            // The concern about the lost data already explains the failure.
            return Vec::new();
        }
        let remedy = match step {
            _ if observed.was_restarted_by_probe => Some(self.tolerant_probes(step)),
            Step::FirstStart | Step::Upgrade if observed.has_exits => {
                let next = self.next_server().filter(|_| step == Step::Upgrade);
                // An ignored variable explains no exit.
                let mut concerns =
                    settings::concerns(self.deployment, self.server(), next, &|_| true);
                concerns.retain(|concern| concern.is_fatal);
                return concerns;
            }
            _ => self.likely_remedy(step, observed),
        };
        // More members save the data of a single one, but only the guard keeps it from serving an
        // empty cluster.
        let guard = self.empty_start_guard().filter(|_| step == Step::DiskLoss && self.size() == 1);
        // The concern has no reason of its own, because the run shows it.
        Vec::from_iter(guard.into_iter().chain(remedy).map(|remedy| Concern::warning("", remedy)))
    }

    /// Looks in the configuration for a cause of a step's failure, and returns the remedy for the
    /// first that fits.
    fn likely_remedy(&self, step: Step, observed: &Observed) -> Option<Remedy> {
        let members = self.understood();
        let heartbeat_ms = self.conditions.heartbeat_ms();
        let election_ms = self.deployment.election().as_millis() as u64;
        let is_slow = observed.exceeds(self.conditions.max_outage);
        let guard = self.empty_start_guard();
        let advised_ms = ELECTION_FACTOR * heartbeat_ms;
        let is_election_too_long = is_slow && election_ms > advised_ms;
        // The factor is a heuristic. Without `--rtt`, the links are only assumed, and are not
        // blamed for a failure.
        let is_election_too_short = election_ms < 3 * heartbeat_ms && self.conditions.rtt.is_some();
        Some(match step {
            _ if members.iter().any(|member| member.config().force_new_cluster) => {
                self.removal("force-new-cluster")
            }
            Step::Crash if let Some(concern) = self.missing_restart() => concern.remedy,
            // The step kills only the first member, so only its delay can explain the failure.
            Step::Crash
                if members[0].launcher.restart_delay >= Some(self.conditions.max_outage) =>
            {
                // At least half of the allowed outage is left for the start itself.
                let delay_s = (self.conditions.max_outage.as_secs() / 2).min(RESTART_DELAY_S);
                Remedy::new(Advice::RestartSooner { seconds: delay_s.to_string() }, [])
            }
            // A cluster of one or two members has no quorum without the affected member.
            Step::DiskLoss | Step::Replacement if self.size() < 3 => self.more_members(),
            Step::DiskLoss | Step::Replacement | Step::SecondCluster if guard.is_some() => guard?,
            Step::Partition if members.iter().any(|member| self.lacks_pre_vote(member)) => {
                Remedy::new(Advice::set("pre-vote", true), self.deployment.set("pre-vote", "true"))
            }
            Step::SlowDisk | Step::Partition if election_ms < advised_ms => self.timeouts(),
            Step::FullRestart | Step::PowerLoss
                if is_slow
                    && self.size() > 1
                    && members.iter().any(|member| member.config().initial_corrupt_check) =>
            {
                Remedy::new(Advice::StaggerStarts, []).then(STAGGER)
            }
            // No timeout helps members that exit, or refuse each other.
            _ if observed.has_exits || observed.has_refusals => return None,
            _ if is_election_too_long || is_election_too_short => self.timeouts(),
            _ => return None,
        })
    }

    fn lacks_pre_vote(&self, member: &Member) -> bool {
        !member.config().has_pre_vote_in(self.server().release.map(|release| release.minor))
    }

    /// Returns sentences on what an operator can learn from a step that has passed.
    pub fn lesson(&self, step: Step, observed: &Observed) -> Option<String> {
        Some(match step {
            Step::Expiry => {
                let (file, days) = self.deployment.first_expiry()?;
                format!("{file} is the first to expire, in {}.", counted(days, "days"))
            }
            Step::SecondCluster if observed.marker == Marker::Unknown => {
                "The cluster did not serve again by itself. Recover it from a remaining member, \
                 as the step lost-quorum does."
                    .to_owned()
            }
            Step::SecondCluster => "The emptied members rejoined, and served the old data.".into(),
            Step::LostQuorum => format!(
                "If the quorum is lost for good, choose the survivor with the highest Raft \
                 index in `etcdctl endpoint status`, and stop all members. Start the survivor \
                 once with force-new-cluster; the writes that it lacks are lost. For each other \
                 member, {JOIN}."
            ),
            Step::Defragmentation if observed.marker == Marker::Missing => format!(
                "Run `etcdctl move-leader` before you defragment the leader: a client lost its \
                 lock without that command, and kept the lock with it. Defragmenting a full \
                 database takes {} s or more.",
                self.time_to_copy().as_secs()
            ),
            _ => return None,
        })
    }

    /// The concern about members whose data does not outlast the way in which a step stops them.
    fn lost_data(&self, step: Step) -> Option<Concern> {
        let loss = step.loss()?;
        let losers =
            Vec::from_iter(self.understood().iter().filter(|member| loss.of(member).is_some()));
        let first = losers.first()?;
        let names = and(losers.iter().map(|member| member.name()).collect());
        Some(Concern {
            why: first
                .place_of(first.volatile_flag)
                .locate(format!("The data of {names} {}.", loss.of(first)?)),
            is_fatal: true,
            remedy: Remedy::new(first.volatile.as_ref()?.advice(), [Edit::KeepData]),
            overflow: None,
        })
    }

    /// The remedy that stops a member from starting with an empty data directory. `None` if the
    /// files already do that.
    ///
    /// Such a member does harm with either `initial-cluster-state`. With `new`, a majority of empty
    /// members creates an empty cluster. With `existing`, an empty member can vote for a member
    /// that lacks writes. A systemd unit can test for the data before it starts etcd. Without a
    /// unit, `initial-cluster` lists only the member itself, so etcd exits for lack of a peer to
    /// ask.
    fn empty_start_guard(&self) -> Option<Remedy> {
        let members = self.understood();
        let has_units = members.iter().all(|member| member.guard().is_some());
        // An empty value removes the flag, whose default lists only the member itself.
        let listed = if has_units { initial_cluster(members) } else { String::new() };
        let listed_count = if has_units { self.size() } else { 1 };
        let mut edits = self.deployment.set("initial-cluster-state", "existing");
        for member in members {
            if member.listed().len() != listed_count {
                edits.push(member.edit("initial-cluster", &listed));
            }
            if has_units && !member.is_guarded() && !member.is_derived {
                edits.extend(member.guard());
            }
        }
        let first_start = if has_units {
            "create the directory `member` in its data directory, for etcd's user"
        } else {
            "give it an initial-cluster for that one start"
        };
        let advice = Advice::GuardEmptyDirectory;
        let remedy = Remedy { is_guard: true, ..Remedy::new(advice, edits) };
        (!remedy.edits.is_empty()).then(|| {
            remedy.then(format!(
                "Do this after the cluster was formed. To start a new or replaced member, \
                 {first_start}."
            ))
        })
    }

    /// Advises a larger cluster, and says how to add its members.
    fn more_members(&self) -> Remedy {
        // The next odd size, because an even one survives no more failures.
        let size = (self.size() + 1) | 1;
        let remedy = Remedy::new(Advice::AddMembers { size: size.to_string() }, []);
        let first = &self.understood()[0];
        let remedy = if first.launcher.kind == LauncherKind::Pod {
            remedy.then("Use a StatefulSet, and raise its replicas by one at a time.")
        } else if url::is_routable(url::host(&first.peer_url())) {
            remedy
        } else {
            remedy.then(
                "First let other hosts reach this member: set listen-peer-urls and \
                 initial-advertise-peer-urls, restart it, and run `etcdctl member update ID \
                 --peer-urls URL`.",
            )
        };
        remedy.then(format!("For each new member, {JOIN}. Give clients its endpoint."))
    }

    /// Sets the timeouts as etcd's guide "Tuning" advises for these links and disks.
    fn timeouts(&self) -> Remedy {
        let [heartbeat, election] = [1, ELECTION_FACTOR]
            .map(|factor| (self.conditions.heartbeat_ms() * factor).to_string());
        let edits = [
            self.deployment.set("election-timeout", &election),
            self.deployment.set("heartbeat-interval", &heartbeat),
        ];
        Remedy::new(
            Advice::SetTiming { election: election.to_string(), heartbeat: heartbeat.to_string() },
            edits.concat(),
        )
    }

    /// Warns if the election timeout is less than the ten round trips that etcd's guide "Tuning"
    /// asks for.
    fn tight_timeouts(&self) -> Option<Concern> {
        let rtt = self.conditions.rtt.filter(|rtt| self.deployment.election() < *rtt * 10)?;
        let why =
            format!("The election timeout is less than ten round trips of {}.", show_duration(rtt));
        Some(Concern::warning(why, self.timeouts()))
    }

    /// Warns if members differ in a numeric flag, and advises the largest of their values.
    fn unequal(&self, (flag, value_in): Number) -> Option<Concern> {
        let number = |member: &Member| value_in(&member.config());
        let largest = self.understood().iter().map(number).max()?;
        let other = self.understood().iter().find(|member| number(member) < largest)?;
        // Older releases have some flags only as experimental ones.
        let experimental = format!("experimental-{flag}");
        let is_experimental = self.understood().iter().any(|it| it.get(&experimental).is_some());
        let flag = if is_experimental { &experimental } else { flag };
        let why = other.place_of(flag).locate(format!(
            "{} has {}, but another member has {largest}.",
            other.name(),
            number(other)
        ));
        Some(Concern::warning(
            why,
            Remedy::new(
                Advice::Equalize { name: flag.to_string() },
                self.deployment.set(flag, &largest.to_string()),
            ),
        ))
    }

    /// The remedy for a liveness probe that has restarted a healthy member.
    fn tolerant_probes(&self, step: Step) -> Remedy {
        // Older releases have no `/livez`.
        let path = if self.is_older_than(5, 11) {
            "/health?exclude=NOSPACE&serializable=true"
        } else {
            "/livez"
        };
        // Another path does not help in a defragmentation, which blocks every health check.
        if self.probes().all(|probe| probe.path == path) || step == Step::Defragmentation {
            return Remedy::new(Advice::RelaxProbes, []);
        }
        let edits = self
            .probes()
            .filter(|probe| !probe.is_command)
            .map(|probe| probe.place.replace(Topic::Probes, &probe.path, path));
        let remedy = Remedy::new(
            Advice::ProbePath { probe: "livenessProbe".to_string(), path: path.to_string() },
            edits,
        );
        if remedy.edits.is_empty() {
            remedy.then("Replace its command by an httpGet on a port of listen-metrics-urls.")
        } else {
            remedy
        }
    }

    /// Warns if a liveness probe would restart a member during a defragmentation, in which the
    /// member answers no health check.
    fn strict_probe(&self, probe: &Probe) -> Option<Concern> {
        let takes_s = self.time_to_copy().as_secs();
        let period_s = probe.period.as_secs();
        // At most `takes_s / period_s` probes, rounded up, begin during the defragmentation. The
        // threshold must be higher, because the kubelet restarts the member on reaching it.
        let needed = takes_s.div_ceil(period_s) + 1;
        let why = probe.place.locate(format!(
            "Defragmenting a full database of {} takes at least {takes_s} s, in which {} does \
             not answer. The kubelet would restart the member.",
            show_size(self.quota()),
            probe.path
        ));
        let [old, new] =
            [probe.failures.into(), needed].map(|count| format!("failureThreshold: {count}"));
        let remedy = Remedy::new(
            Advice::RaiseFailureThreshold { needed: needed.to_string() },
            probe.has_threshold.then(|| probe.place.replace(Topic::Probes, &old, &new)),
        );
        (probe.tolerance().as_secs() < takes_s).then(|| Concern::warning(why, remedy))
    }

    /// Advises a newer patch release, if one fixes known bugs. A rehearsal seldom triggers
    /// those bugs.
    fn newer_patch(&self) -> Option<Concern> {
        let release = self.server().release?;
        let fixes = defects::of_releases(&[release])
            .into_iter()
            .filter_map(|defect| defect.fixed_after(release));
        let fixes: Vec<Release> = fixes.filter(|fix| fix.minor == release.minor).collect();
        let why = format!(
            "That release fixes {} of {release}. A rehearsal with one seed seldom triggers them.",
            counted(fixes.len(), "known bugs")
        );
        Some(Concern::manual(why, Advice::Upgrade { release: fixes.iter().max()?.to_string() }))
    }

    /// The concerns about the user's backup: its own risks, and those that depend on this cluster's
    /// release and settings.
    fn backup_concerns(&self) -> Vec<Concern> {
        let Some(backup) = self.backup else { return Vec::new() };
        let quota = self.quota();
        let mut risks = backup.risks();
        if backup.content.size_bytes > quota / 10 * 9 {
            risks.push(format!("The backup fills over 90 % of the quota of {}.", show_size(quota)));
        }
        if !self.can_log_in() {
            risks.push(
                "The backup has authentication enabled, and the members accept no client \
                 certificates. detsim could therefore not log in, count its keys or send any \
                 request."
                    .to_owned(),
            );
        }
        let too_new = self.newer_backup().map(|minor| {
            let why = format!("The cluster that saved the backup had version 3.{minor}.");
            Concern::manual(why, Advice::RestoreWithRelease { minor: minor.to_string() }).fatal()
        });
        let warnings = risks.into_iter().map(|why| Concern::manual(why, Advice::InspectBackup));
        too_new.into_iter().chain(warnings).collect()
    }
}
