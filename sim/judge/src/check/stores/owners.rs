//! Decides which store a member belongs to at a time, and which store has served an operation.
//!
//! The original cluster is store 0, and the restored clusters follow in the order of their
//! restores. After them come the clusters that are independent of the original one.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{
    Call, History, Internals, MemberIndex, OpId, Operation, Outcome, ServerProcess, Time,
};

/// Assigns each operation to a cluster.
pub(crate) struct Owners<'a> {
    history: &'a History,
    by_entry: BTreeMap<OpId, usize>,
    /// The cluster id that each cluster reports.
    reported: BTreeMap<usize, u64>,
    /// The hosts of each cluster that is independent of the original one.
    pub independent: Vec<BTreeSet<MemberIndex>>,
}

impl<'a> Owners<'a> {
    pub fn of(history: &'a History, internals: Option<&Internals>) -> Owners<'a> {
        let entries = internals.map_or(&[][..], |internals| &internals.committed);
        let by_entry =
            entries.iter().filter_map(|entry| Some((entry.op?, entry.generation))).collect();
        let independent = independent(history, internals);
        let mut owners = Owners { history, by_entry, reported: BTreeMap::new(), independent };
        for operation in &history.operations {
            let (first, last) = owners.between(operation);
            if let Some(identity) = identity(operation).filter(|_| first == last) {
                owners.reported.entry(first).or_insert(identity);
            }
        }
        owners
    }

    /// The cluster of an operation's member at invocation and at completion.
    fn between(&self, operation: &Operation) -> (usize, usize) {
        let at = |time| self.member(operation.member, time);
        (at(operation.invoked), at(operation.completed))
    }

    /// The cluster whose log holds the operation, or else its member's cluster at that time. If the
    /// member was restored while the request was in flight, the reply's cluster id decides.
    pub fn operation(&self, operation: &Operation) -> usize {
        if let Some(generation) = self.by_entry.get(&operation.id) {
            return self.store(operation.member, *generation);
        }
        let (first, last) = self.between(operation);
        let Some(identity) = identity(operation).filter(|_| first != last) else { return first };
        let is_of_the_first = self.reported.get(&first) == Some(&identity);
        let is_of_the_last = self.reported.get(&last) == Some(&identity);
        if is_of_the_first && !is_of_the_last { first } else { last }
    }

    /// Whether a refusal cannot be assigned to a cluster: the member was restored meanwhile, and
    /// errors carry no cluster id. A refused request has no effect on either cluster.
    pub fn is_unassignable(&self, operation: &Operation) -> bool {
        let (first, last) = self.between(operation);
        let is_refused = matches!(operation.outcome, Some(Outcome::Fail(_)));
        is_refused && first != last && !self.by_entry.contains_key(&operation.id)
    }

    /// The cluster of a member at a time.
    pub fn member(&self, member: MemberIndex, at: Time) -> usize {
        let last = |entered: &[(MemberIndex, Time)]| {
            let times = entered.iter().filter(|(who, when)| *who == member && *when <= at);
            times.map(|(_, when)| *when).max()
        };
        let restored = self.history.restored.iter().map(|restored| &restored.entered);
        let generations = std::iter::once(&self.history.returned).chain(restored).enumerate();
        let known =
            generations.filter_map(|(generation, entered)| Some((last(entered)?, generation)));
        self.store(member, known.max().map_or(0, |(_, generation)| generation))
    }

    /// The store of a member whose data has `generation`, which is 0 for the original cluster and
    /// counts the restores.
    pub fn store(&self, member: MemberIndex, generation: usize) -> usize {
        let group =
            self.independent.iter().position(|hosts| generation == 0 && hosts.contains(&member));
        group.map_or(generation, |group| self.history.restored.len() + 1 + group)
    }
}

/// The cluster id in the reply's header.
pub(super) fn identity(operation: &Operation) -> Option<u64> {
    Some(operation.reply()?.header.cluster_id).filter(|id| *id != 0)
}

/// The groups of hosts that form independent clusters. A group shares no cluster ID, member list,
/// client's list of endpoints or snapshot with another group or with the first member.
fn independent(history: &History, internals: Option<&Internals>) -> Vec<BTreeSet<MemberIndex>> {
    // An application whose calls are not decoded may have called any member.
    let is_known = history.apps.iter().all(|app| app.unread.is_none());
    let Some(endpoints) = history.endpoints.clone().filter(|_| is_known) else {
        return Vec::new();
    };
    let mut by_cluster: BTreeMap<u64, Vec<MemberIndex>> = BTreeMap::new();
    let answered = history.operations.iter().filter_map(|it| Some((identity(it)?, it.member)));
    let seen =
        internals.into_iter().flat_map(|it| &it.raft).map(|state| (state.cluster, state.member));
    for (cluster, host) in answered.chain(seen) {
        by_cluster.entry(cluster).or_default().push(host);
    }
    let mut links = Vec::from_iter(by_cluster.into_values().chain([endpoints]));
    links
        .extend(history.apps.iter().map(|app| history.calls_of(app).map(|it| it.member).collect()));
    // A server that has data ignores its `--initial-cluster`.
    let has_data = |process: &&ServerProcess| {
        let processes = &history.facts().processes;
        let changed =
            processes.data_changed(process.member).filter(|at| *at <= process.started).last();
        processes.starts(process.member).any(|at| changed <= Some(at) && at < process.started)
    };
    for process in history.processes.iter().filter(|process| !has_data(process)) {
        let founders = process.flag("initial-cluster").unwrap_or_default();
        let urls = Vec::from_iter(founders.split([',', '=']));
        let peers = history.processes.iter().filter(|other| {
            other
                .flag("initial-advertise-peer-urls")
                .is_some_and(|own| own.split(',').any(|url| urls.contains(&url)))
        });
        let peers = peers.map(|peer| peer.member);
        let adders = history.operations.iter().filter(|addition| match &addition.call {
            Call::MemberAdd { peer_urls, .. } => peer_urls.iter().any(|url| founders.contains(url)),
            _ => false,
        });
        links.push(peers.chain(adders.map(|it| it.member)).chain([process.member]).collect());
    }
    for restored in &history.restored {
        let source = history.operation(restored.saved).member;
        // A host that has run before stays in its own group until the restore.
        let new = restored
            .entered
            .iter()
            .filter(|(host, at)| history.facts().processes.starts(*host).all(|start| *at <= start));
        links.push(new.map(|(host, _)| *host).chain([source]).collect());
    }
    let mut groups: Vec<BTreeSet<MemberIndex>> = Vec::new();
    for link in links {
        let joined = groups.extract_if(.., |group| link.iter().any(|host| group.contains(host)));
        let group = joined.flatten().chain(link.iter().copied()).collect();
        groups.push(group);
    }
    groups.retain(|group| group.first() > Some(&MemberIndex(0)));
    groups
}
