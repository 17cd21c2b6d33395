//! Tracks which cluster each member belongs to. A run begins with one cluster, generation 0, and
//! each restore from a snapshot creates another.

use std::collections::BTreeSet;

use detsim_language::fault::FaultTarget;
use detsim_record::{FaultEvent, Imported, MemberIndex, OpId, PerMember, Restored};
use detsim_world::{Launch, Restore};
use litemap::LiteMap;

use super::active_faults::ActiveFault;
use super::member::{Data, Join, Membership, Restart, Role};
use super::{Cluster, Control};

/// etcd's default for `--initial-cluster-token`.
const DEFAULT_TOKEN: &str = "etcd-cluster";

/// The clusters that restores have created.
#[derive(Debug, Default)]
pub struct Generations {
    /// The origin of each cluster in `History::restored`. Generation 1 has the index 0.
    origins: Vec<Origin>,
    /// For each voter whose disk a restore has overwritten, the generation that it belonged to
    /// before.
    lost_voters: Vec<usize>,
    /// The snapshots on applications' disks, by digest.
    pub snapshots: LiteMap<u64, Snapshot>,
    /// The contents of snapshots, by the operation that saved each.
    pub contents: LiteMap<OpId, Imported>,
    /// Whether a member has got a copy of a real data directory.
    pub has_outside_data: bool,
}

/// A snapshot file on an application's disk.
#[derive(Debug)]
pub struct Snapshot {
    /// The operation that saved it.
    pub saved: OpId,
    pub revision: i64,
}

impl Generations {
    /// Whether any snapshot may contain data from a file that the user has imported.
    pub fn has_private_data(&self) -> bool {
        self.has_outside_data || self.contents.values().any(|content| content.is_private)
    }
}

/// Identifies a restored cluster: restores with equal origins belong to the same one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Origin {
    /// The operation that saved the snapshot.
    saved: OpId,
    /// How far the restore has raised the revision.
    bumped: i64,
    token: String,
    initial_cluster: BTreeSet<(String, String)>,
    /// The cluster ID, if a sidecar has done the restore. The token and `initial_cluster` are
    /// unknown then, and are left empty.
    cluster: Option<u64>,
}

/// The names and URLs in a value of `--initial-cluster`. etcd ignores their order. An entry
/// without `=` names no member and is skipped, since it is for etcd to reject a malformed flag.
fn initial_cluster_entries(listed: &str) -> BTreeSet<(String, String)> {
    let pairs = listed.split(',').filter_map(|entry| entry.split_once('='));
    pairs.map(|(name, url)| (name.to_owned(), url.trim().to_owned())).collect()
}

impl Origin {
    /// The origin of a cluster, as read from a data directory that a sidecar has restored.
    pub fn of_directory(saved: OpId, bumped: i64, cluster: u64) -> Origin {
        Origin {
            saved,
            bumped,
            token: String::new(),
            initial_cluster: BTreeSet::new(),
            cluster: Some(cluster),
        }
    }
}

impl Cluster {
    /// Whether a member's cluster has this origin, and has a running member.
    pub(super) fn runs_from(&self, origin: &Origin, member: MemberIndex) -> bool {
        let generation = self[member].membership.generation;
        generation.checked_sub(1).is_some_and(|at| self.generations.origins[at] == *origin)
            && self
                .members
                .iter()
                .any(|host| host.is_up() && host.membership.generation == generation)
    }

    /// The members of each cluster that must recover. There is only one cluster unless snapshots
    /// were restored. A cluster is left out if restores have taken away its quorum.
    pub fn clusters(&self) -> Vec<Vec<MemberIndex>> {
        let mut clusters = Vec::new();
        for generation in 0..=self.generations.origins.len() {
            let members =
                self.select(|host| !host.is_app() && host.next_generation() == generation);
            let voters = members.iter().filter(|member| self[**member].is_voter()).count();
            let lost =
                self.generations.lost_voters.iter().filter(|from| **from == generation).count();
            // The overwritten voters are still in this cluster's configuration, so the remaining
            // ones are a majority only if they outnumber them.
            if voters > lost {
                clusters.push(members);
            }
        }
        // If no cluster has a quorum, the caller's wait for a leader will fail and explain why.
        if clusters.is_empty() { vec![self.servers()] } else { clusters }
    }

    /// Takes the stopped members of earlier clusters out of the configuration, unless they are
    /// founders of the new `generation`.
    fn mark_outside(&mut self, founders: &[String], generation: usize) {
        for member in self.members.iter_mut().filter(|host| host.on.is_none()) {
            if !member.is_up()
                && member.membership.generation < generation
                && !founders.contains(&member.name)
            {
                member.membership.role = Role::Outside;
                member.restart = Restart::ByScript;
            }
        }
    }
}

impl Control<'_> {
    /// Moves a member to the cluster that this restore creates.
    pub fn enter_restored(&mut self, index: MemberIndex, saved: OpId, arguments: &Restore) {
        assert!(!self.cluster[index].is_app(), "only members are restored");
        let initial_cluster =
            initial_cluster_entries(arguments.flag("initial-cluster").unwrap_or_default());
        let mut founders = Vec::from_iter(initial_cluster.iter().map(|(name, _)| name.clone()));
        // A founder has one entry for each of its peer URLs, and the entries are sorted by name.
        founders.dedup();
        // A bump beyond the range of revisions cannot be represented, and is recorded as none.
        let bumped = i64::try_from(arguments.bumped()).unwrap_or(0);
        let token = arguments.flag("initial-cluster-token").unwrap_or(DEFAULT_TOKEN).to_owned();
        let origin = Origin { saved, bumped, token, initial_cluster, cluster: None };
        self.enter_founded(index, origin, &founders);
        self.remember_restored_directory(index);
    }

    /// Moves a member to the restored cluster with this origin, whose founding members are `names`.
    /// Creates that cluster if it is new.
    pub(super) fn enter_founded(&mut self, index: MemberIndex, origin: Origin, names: &[String]) {
        let generation = self.find_or_create_cluster(index, origin, names);
        // If the member has run as a voter, its previous cluster loses that voter's data.
        if self.cluster[index].is_voter() && self.cluster[index].launch.is_some() {
            let previous = self.cluster[index].membership.generation;
            self.cluster.generations.lost_voters.push(previous);
        }
        self.enter(index, generation);
        self.cluster.faults.end(FaultTarget::Member(index), ActiveFault::is_damage);
        let member = &mut self.cluster[index];
        member.restart = Restart::ByScript;
        member.disk.data = Data::Intact;
        member.disk.volatile_by.clear();
        member.disk.is_initialized = true;
        member.membership = Membership {
            role: Role::Voter,
            join: Join::Joined,
            is_leaving: false,
            ..member.membership
        };
        // The member's next start uses the flags of a first start.
        member.launch = None;
        self.cluster.mark_outside(names, generation);
    }

    /// The generation that a member enters by a restore from this origin. It is the newest cluster
    /// with that origin, unless the member has entered that one before: its second restore begins
    /// another cluster. So does a restore after all members have left that cluster.
    fn find_or_create_cluster(
        &mut self,
        index: MemberIndex,
        origin: Origin,
        names: &[String],
    ) -> usize {
        let restored = &mut self.history.restored;
        assert_eq!(self.cluster.generations.origins.len(), restored.len());
        if let Some(at) = self.cluster.generations.origins.iter().rposition(|it| *it == origin) {
            let mut entered = restored[at].entered.iter().map(|(member, _)| *member);
            if entered.clone().all(|member| member != index)
                && entered.any(|member| self.cluster[member].membership.generation == at + 1)
            {
                return at + 1;
            }
        }
        let Generations { origins, contents, .. } = &mut self.cluster.generations;
        restored.push(Restored {
            saved: origin.saved,
            bumped: origin.bumped,
            // The restored member itself is a founder, even if no names are known.
            founders: names.len().max(1) as u64,
            peer_urls: origin.initial_cluster.iter().map(|(_, url)| url.clone()).collect(),
            entered: Vec::new(),
            content: contents.get(&origin.saved).cloned(),
        });
        origins.push(origin);
        origins.len()
    }

    /// Moves a member back to an earlier cluster, whose data directory it has kept.
    pub(super) fn return_to(&mut self, member: MemberIndex, generation: usize) {
        let left = self.cluster[member].membership.generation;
        // The earlier cluster gets a voter back, which the later one now lacks instead.
        let mut taken = self.cluster.generations.lost_voters.iter_mut();
        if let Some(from) = taken.find(|from| **from == generation) {
            *from = left;
        }
        self.cluster.faults.record(FaultEvent::Elsewhere(member));
        self.enter(member, generation);
    }

    /// Moves a member to another of the run's clusters.
    fn enter(&mut self, member: MemberIndex, generation: usize) {
        let now = self.world.now();
        self.cluster[member].membership.generation = generation;
        let entered = match generation.checked_sub(1) {
            Some(at) => &mut self.history.restored[at].entered,
            None => &mut self.history.returned,
        };
        entered.push((member, now));
        if let Some(simulation) = self.world.simulation_mut() {
            simulation.enter(member, generation);
        }
    }

    /// Assigns a member that starts on an empty disk to the cluster that its flags join or
    /// bootstrap.
    pub fn begin_in_generation(&mut self, member: MemberIndex, launch: &Launch) {
        let listed = launch.flag("initial-cluster").unwrap_or_default();
        let joins = launch.flag("initial-cluster-state") == Some("existing");
        let generation = if joins {
            self.joined_generation(member, listed)
        } else {
            let token = launch.flag("initial-cluster-token").unwrap_or(DEFAULT_TOKEN);
            self.bootstrapped_generation(member, listed, token)
        };
        if generation != self.cluster[member].membership.generation {
            self.enter(member, generation);
        }
    }

    /// The cluster that a member bootstraps with this `initial-cluster` and token. It is the newest
    /// restored cluster with the same cluster ID, or else the one with which the run began.
    fn bootstrapped_generation(&self, member: MemberIndex, listed: &str, token: &str) -> usize {
        // The flags of a sidecar's restore are unknown. Its cluster ID is therefore compared with
        // that of the member's original data directory.
        let mut directories = self.cluster[member].disk.directories.iter();
        let original_id =
            directories.find(|(_, generation)| **generation == 0).map(|(id, _)| id.cluster);
        let has_same_id = |origin: &Origin| match origin.cluster {
            Some(_) => origin.cluster == original_id,
            None => {
                origin.initial_cluster == initial_cluster_entries(listed) && origin.token == token
            }
        };
        let restored = self.cluster.generations.origins.iter().rposition(has_same_id);
        restored.map_or(self.first_generation(), |at| at + 1)
    }

    /// The generation with which the run began: 1 if the run began by restoring an imported
    /// snapshot, and otherwise 0. Members that later bootstrap on empty disks count as that same
    /// cluster, which has then lost its data.
    fn first_generation(&self) -> usize {
        match self.history.restored.first().and_then(|restored| restored.entered.first()) {
            Some((_, at)) if self.history.processes.iter().all(|first| *at <= first.started) => 1,
            _ => 0,
        }
    }

    /// The cluster that a new member joins. etcd asks the listed peers in the order of their URLs,
    /// so it is the cluster of the first one that is awake. Otherwise it is the member's own.
    fn joined_generation(&self, member: MemberIndex, listed: &str) -> usize {
        let mut urls =
            Vec::from_iter(initial_cluster_entries(listed).into_iter().map(|(_, url)| url));
        urls.sort_unstable();
        for url in &urls {
            let has_url =
                |host: &MemberIndex| self.cluster.urls(self.world, *host, None).contains(url);
            if let Some(peer) = self.cluster.members.indices().find(has_url)
                && peer != member
                && self.cluster.is_awake(peer)
            {
                return self.cluster[peer].membership.generation;
            }
        }
        self.cluster[member].next_generation()
    }
}
