//! `converge`: after the faults, the cluster must serve again. Failing to do so is a finding only
//! if recovery was provably possible: a quorum of the configured voters is running, connected, and
//! has intact disks.

use std::collections::BTreeSet;
use std::time::Duration;

use detsim_judge::check::{Health, is_no_space_error};
use detsim_language::capability::Capability;
use detsim_language::value::show_duration;
use detsim_record::{
    Blob, Body, Call, MemberIndex, Observed, Outcome, PerMember, Put, QuietPeriod, Range, Reply,
    Time,
};

use super::member::{Member, Role};
use super::runner::{Runner, Stop};
use super::script::scripted::Ended;

/// How long workloads continue past the recovery deadline.
const BEYOND: Duration = Duration::from_secs(2);
/// The longest that workloads continue after the cluster has recovered.
const LOOKS_ON: Duration = Duration::from_secs(12);
/// The pause before a member that the quorum needs tries to join.
const JOIN_AGAIN: Duration = Duration::from_secs(1);
/// A key that no workload uses.
const PROBE: &str = "detsim-probe";
/// A second of probes: longer than a login or a change of permissions is under way.
const DENIALS_MAX: u32 = 20;

/// The linearizable read with which a member is probed.
pub(super) fn probe_read() -> Call {
    Call::Range(Range { key: Blob::text(PROBE), ..Range::default() })
}

pub(super) fn is_denial(outcome: &Outcome) -> bool {
    const DENIALS: [&str; 2] = ["etcdserver: permission denied", "etcdserver: user name is empty"];
    matches!(outcome, Outcome::Fail(text) if DENIALS.contains(&text.as_str()))
}

impl Runner<'_> {
    /// Waits until all required members serve requests and have applied the same entries.
    pub(super) fn converge(&mut self, within: Option<Duration>) -> Result<(), Stop> {
        // Recovery begins when the last restart has happened.
        self.await_stopped(&self.servers())?;
        let within = within.unwrap_or(self.options.recovery()) + self.joining_takes;
        let until = self.world.now().after(self.time_limit(within));
        self.pass_until(until, &mut |runner| runner.requested.is_empty())?;
        // A slow request, such as a physical compaction, must leave the probes time to succeed.
        let until = until.max(self.world.now().after(self.time_limit(BEYOND)));
        self.history.survivors.clear();
        let clusters = self.clusters();
        for cluster in &clusters {
            let leads = self.await_agreement(cluster, until)?;
            if leads && self.is_config_doubtful {
                self.resolve_configuration(until)?;
            }
            self.find_accepted_damage();
            let survivors = self.survivors(cluster);
            self.history.survivors.extend(survivors.iter().flatten());
            let missing = match leads {
                true => self.probe(cluster, until)?,
                false => Some("no leader on which all running members agree".to_owned()),
            };
            if let Some(missing) = missing {
                return Err(self.not_recovered(&missing, within, survivors));
            }
        }
        // Members that were removed in the meantime, or have failed to join, need not recover.
        let stays = |it: &Member| it.role == Role::Voter && !(it.is_blank && it.is_downed);
        self.history.survivors.retain(|member| stays(&self.members[*member]));
        self.run_past_deadline(&clusters)?;
        self.settle()?;
        let until = self.world.now().after(self.time_limit(within));
        for cluster in &clusters {
            let is_level = self.pass_until(until, &mut |runner| runner.is_level(cluster))?;
            if !is_level && !self.says_level(cluster)? {
                let missing = "members have not applied the same entries";
                return Err(self.not_recovered(missing, within, self.survivors(cluster)));
            }
        }
        for cluster in &clusters {
            self.hashes(cluster)?;
        }
        self.note_calm();
        self.execution.met.push(format!("recovery within {}", show_duration(within)));
        Ok(())
    }

    /// Waits for a leader on which the cluster agrees, and returns whether there is one. Meanwhile
    /// it starts a new voter whose vote is needed, as a supervisor would: its addition may have
    /// been answered after `heal`, or its only peer may have been starting when it tried to join.
    fn await_agreement(&mut self, cluster: &[MemberIndex], until: Time) -> Result<bool, Stop> {
        let agrees = |runner: &mut Self| {
            let mut members = cluster.to_vec();
            members.retain(|member| !runner.members[*member].is_stray());
            runner.agreed_leader(&members).is_some()
        };
        while self.pass_until(until, &mut |it| it.needed_joiner(cluster).is_some() || agrees(it))? {
            let Some(joiner) = self.needed_joiner(cluster) else { return Ok(true) };
            if self.world.now() >= until {
                break;
            }
            self.pass(JOIN_AGAIN)?;
            self.restart_after_fault(joiner)?;
        }
        Ok(false)
    }

    /// A voter that has yet to join and is down, if those that run are no quorum.
    fn needed_joiner(&self, cluster: &[MemberIndex]) -> Option<MemberIndex> {
        let voters = || cluster.iter().copied().filter(|it| self.members[*it].role == Role::Voter);
        let running = voters().filter(|it| self.members[*it].is_up).count();
        let waits = |it: &Member| it.has_new_identity && it.is_downed && !it.is_up;
        voters().find(|it| waits(&self.members[*it])).filter(|_| running * 2 <= voters().count())
    }

    /// The clusters that must recover. There is only one unless snapshots were restored. A cluster
    /// that lost its quorum to a restore is excluded.
    pub(super) fn clusters(&self) -> Vec<Vec<MemberIndex>> {
        let all = || self.servers().into_iter();
        if self.history.restored.is_empty() {
            return vec![all().collect()];
        }
        let of =
            |generation| all().filter(move |member| self.members[*member].generation == generation);
        let goes_on = |generation: &usize| {
            let voters =
                of(*generation).filter(|member| self.members[*member].role == Role::Voter).count();
            let lost = self.taken.iter().filter(|from| *from == generation).count();
            voters > lost
        };
        let generations = 0..=self.history.restored.len();
        let clusters: Vec<Vec<MemberIndex>> =
            generations.filter(goes_on).map(|generation| of(generation).collect()).collect();
        // If none has a quorum, let the wait for a leader fail and explain why.
        if clusters.is_empty() { vec![all().collect()] } else { clusters }
    }

    /// Records a failed recovery with the members that could have recovered, if there are any.
    fn not_recovered(
        &mut self,
        missing: &str,
        within: Duration,
        survivors: Result<Vec<MemberIndex>, String>,
    ) -> Stop {
        let what =
            format!("no recovery within {}: {missing}: {}", show_duration(within), self.state());
        match survivors {
            Ok(survivors) => {
                let names: Vec<&str> =
                    survivors.iter().map(|member| self.members[*member].name.as_str()).collect();
                let proof = format!("; {} are intact, can talk and are a quorum", names.join(", "));
                self.observe(Observed::NoRecovery(survivors), what + &proof)
            }
            Err(why) => Stop::CutShort(format!("{what}; it need not recover: {why}")),
        }
    }

    /// Records a quiet period, in which the recovery guarantees apply regardless of later faults.
    fn note_calm(&mut self) {
        let Some(healed) = self.history.healed else { return };
        let survivors = self.history.survivors.clone();
        self.history.quiet_periods.push(QuietPeriod { healed, until: self.world.now(), survivors });
    }

    /// Runs the workloads past the recovery deadline, so that checkers can verify that later
    /// requests are answered, or with `linger` until the cluster serves steadily. Only in simulated
    /// worlds, where this costs no real time.
    fn run_past_deadline(&mut self, clusters: &[Vec<MemberIndex>]) -> Result<(), Stop> {
        let (Some(healed), Some(_)) = (self.history.healed, self.world.simulation()) else {
            return Ok(());
        };
        let due = healed.after(self.recovery_bound());
        let until = due.after(BEYOND);
        let left = until.since(self.world.now());
        // Real servers are costly even when idle, and without clients there is little to verify.
        let is_idle =
            self.traffic.is_settling() && self.world.capabilities().has(Capability::RealProcesses);
        let linger = self.options.linger().or(is_idle.then(|| self.election() * 2));
        if let Some(linger) = linger.filter(|linger| *linger < left) {
            return self.await_service(&self.history.survivors.clone(), linger, due).map(drop);
        }
        // Even with a distant deadline, running the clients longer shows nothing new.
        self.pass(left.min(LOOKS_ON))?;
        if left > LOOKS_ON {
            self.begin_settling();
            self.pass(left - LOOKS_ON)?;
        }
        if !left.is_zero() {
            for cluster in clusters {
                self.probe(cluster, until.after(BEYOND))?;
            }
        }
        Ok(())
    }

    /// Reads the member list from the leader if a membership change had an unknown outcome.
    fn resolve_configuration(&mut self, until: Time) -> Result<(), Stop> {
        while self.is_config_doubtful && self.world.now() < until {
            let Some(leader) = self.leader() else { return Ok(()) };
            let ended = self.attempt(leader, Call::MemberList { linearizable: true }, until)?;
            if let Outcome::Ok(Reply { body: Body::Members { members, .. }, .. }) = &ended.outcome {
                self.learn_members(leader, members);
                for member in self.members.indices() {
                    self.restart_after_fault(member)?;
                }
            } else {
                self.pass(Duration::from_millis(50))?;
            }
        }
        Ok(())
    }

    /// The voters that must serve, or the reason why the cluster need not recover.
    pub(super) fn survivors(&self, cluster: &[MemberIndex]) -> Result<Vec<MemberIndex>, String> {
        if !self.is_config_known || self.is_config_doubtful {
            return Err("the cluster's configuration is not known for certain".to_owned());
        }
        let is_voter = |member: &MemberIndex| self.members[*member].role == Role::Voter;
        let voters: Vec<MemberIndex> = cluster.iter().copied().filter(is_voter).collect();
        let (health, now) = (Health::of(&self.history, None, &[]), self.world.now());
        let fine = |member: &MemberIndex| {
            health.is_unimpaired(*member, now) && self.members[*member].is_intact
        };
        let fine: Vec<MemberIndex> = voters.iter().copied().filter(fine).collect();
        let talking = largest_connected(&fine, |one, other| health.are_connected(one, other, now));
        // A restored cluster also counts on founders that never entered it, or went to another.
        let generation = cluster.first().map_or(0, |member| self.members[*member].generation);
        let restored = generation.checked_sub(1).map(|at| &self.history.restored[at]);
        let absent = restored.map_or(0, |it| {
            let founders = it.entered.iter().take(it.founders as usize);
            it.founders as usize - founders.filter(|it| cluster.contains(&it.0)).count()
        });
        if talking.len() > (voters.len() + absent) / 2 {
            return Ok(talking);
        }
        Err(format!(
            "voters: {}; running with intact disks: {}; of these, connected: {}",
            voters.len() + absent,
            fine.len(),
            talking.len()
        ))
    }

    /// How long a probe waits for its answer. It is then sent again, since a member that loses
    /// power never answers.
    pub(super) fn probe_timeout(&self) -> Duration {
        self.time_limit((BEYOND + self.election() * 3).max(self.recovery_bound() / 2))
    }

    /// Sends a probe once, and waits for it no longer than `until`.
    fn attempt(&mut self, member: MemberIndex, call: Call, until: Time) -> Result<Ended, Stop> {
        let left = until.since(self.world.now()).max(Duration::from_millis(1));
        self.ask(member, call, left.min(self.probe_timeout().max(left / 2)))
    }

    /// Does one write, then a linearizable read through every healthy voter. Returns what failed,
    /// if anything.
    fn probe(&mut self, cluster: &[MemberIndex], until: Time) -> Result<Option<String>, Stop> {
        let mut denials = 0;
        loop {
            let Some(leader) = self.leader_among(cluster) else {
                // A restart requested before the faults ended may take the leader down only now.
                if self.world.now() >= until {
                    return Ok(Some("the leader was lost again".to_owned()));
                }
                self.pass(Duration::from_millis(50))?;
                continue;
            };
            let value = Blob::text(&format!("at {}", self.world.now().0));
            let put = Put { key: Blob::text(PROBE), value, ..Put::default() };
            let ended = self.attempt(leader, Call::Put(put), until)?;
            denials = if is_denial(&ended.outcome) { denials + 1 } else { 0 };
            if denials == DENIALS_MAX {
                let why = format!("`converge` writes the key `{PROBE}`, and its client may not");
                return Err(Stop::CutShort(format!("{why}: `login` as a user who may, first")));
            }
            match &ended.outcome {
                Outcome::Ok(_) => break,
                // `NOSPACE` counts as recovered. The checkers decide whether it is justified.
                outcome if is_no_space_error(outcome) => break,
                Outcome::Fail(_) | Outcome::Unknown(_) => {}
            }
            if self.world.now() >= until {
                return Ok(Some("no write succeeds".to_owned()));
            }
            self.pass(Duration::from_millis(50))?;
        }
        for &index in cluster {
            let member = &self.members[index];
            if member.role != Role::Voter || !self.is_healthy(index) {
                continue;
            }
            while self.members[index].role == Role::Voter {
                let ended = self.attempt(index, probe_read(), until)?;
                if matches!(ended.outcome, Outcome::Ok(_)) {
                    break;
                }
                if self.world.now() >= until {
                    let name = &self.members[index].name;
                    return Ok(Some(format!("no linearizable read succeeds through {name}")));
                }
                self.pass(Duration::from_millis(50))?;
            }
        }
        Ok(None)
    }

    /// Asks every running member of a cluster for the hash of its keys at the revision that all
    /// have reached, for the checkers to compare.
    fn hashes(&mut self, cluster: &[MemberIndex]) -> Result<(), Stop> {
        let runs = |index: &MemberIndex| {
            let member = &self.members[*index];
            self.is_healthy(*index) && member.is_in_configuration()
        };
        let running: Vec<MemberIndex> = cluster.iter().copied().filter(runs).collect();
        let Some(&first) = running.first() else { return Ok(()) };
        let revision = self.world.status(first).revision;
        for index in running {
            self.ask(index, Call::HashKv { revision }, self.options.client_timeout())?;
        }
        Ok(())
    }

    /// Whether all running members of a cluster have applied the same entries.
    pub(super) fn is_level(&mut self, cluster: &[MemberIndex]) -> bool {
        let mut applied = None;
        for index in self.applying(cluster) {
            let status = self.world.status(index);
            let here = (status.applied, status.revision);
            if status.is_stale || *applied.get_or_insert(here) != here {
                return false;
            }
        }
        true
    }

    /// The same, by the members' own answers. Real servers are watched from outside, where an entry
    /// goes unseen if it is committed late and changes no file, as that of a new leader does.
    fn says_level(&mut self, cluster: &[MemberIndex]) -> Result<bool, Stop> {
        if !self.world.capabilities().has(Capability::RealProcesses) {
            return Ok(false);
        }
        let mut told = BTreeSet::new();
        for index in self.applying(cluster) {
            let ended = self.ask(index, Call::Status, self.options.client_timeout())?;
            let Outcome::Ok(Reply { header, body: Body::Status { raft_applied_index, .. } }) =
                ended.outcome
            else {
                return Ok(false);
            };
            // etcd's answer does not count a snapshot that it has just installed.
            let applied = raft_applied_index.max(self.world.status(index).applied);
            told.insert((applied, header.revision));
        }
        Ok(told.len() <= 1)
    }

    /// The members of a cluster that must apply its entries.
    fn applying(&self, cluster: &[MemberIndex]) -> Vec<MemberIndex> {
        let must = |it: &MemberIndex| self.is_awake(*it) && self.members[*it].is_in_configuration();
        cluster.iter().copied().filter(must).collect()
    }
}

/// The largest fully connected subset, built greedily from each member.
fn largest_connected(
    among: &[MemberIndex],
    are_connected: impl Fn(MemberIndex, MemberIndex) -> bool,
) -> Vec<MemberIndex> {
    let mut largest = Vec::new();
    for &first in among {
        let mut set = vec![first];
        for &next in among {
            if next != first && set.iter().all(|member| are_connected(*member, next)) {
                set.push(next);
            }
        }
        if set.len() > largest.len() {
            largest = set;
        }
    }
    largest.sort_unstable();
    largest
}
