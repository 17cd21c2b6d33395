//! Decides which store a member belongs to at a time, and which store has served an operation.
//!
//! The original cluster is store 0, and the restored clusters follow in the order of their
//! restores. After them come the clusters that are independent of the original one.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{Call, History, Internals, MemberIndex, OpId, Operation, ServerProcess, Time};

/// Assigns members and operations to stores, which are identified by their numbers.
///
/// A generation is not a store's number: it only counts the restores that data has gone through, so
/// independent clusters have generation 0 like the original one.
pub(crate) struct Owners<'a> {
    history: &'a History,
    /// The generation of the log entry of each operation that has one. Empty for a single store.
    by_entry: BTreeMap<OpId, usize>,
    /// Each member's entries into generations, by a restore or by its return to the original data,
    /// in order.
    entered: Vec<(MemberIndex, Time, usize)>,
    /// The cluster ID that each store has in its responses.
    reported: BTreeMap<usize, u64>,
    /// The hosts of each cluster that is independent of the original one.
    pub independent: Vec<BTreeSet<MemberIndex>>,
}

impl<'a> Owners<'a> {
    pub fn of(history: &'a History, internals: Option<&Internals>) -> Owners<'a> {
        let independent = independent(history, internals);
        let is_single = history.restored.is_empty() && independent.is_empty();
        let entries = internals.filter(|_| !is_single).map_or(&[][..], |it| &it.committed);
        let by_entry =
            entries.iter().filter_map(|entry| Some((entry.op?, entry.generation))).collect();
        let restored = history.restored.iter().map(|restored| &restored.entered);
        let generations = std::iter::once(&history.returned).chain(restored).enumerate();
        let mut entered = Vec::from_iter(generations.flat_map(|(generation, entered)| {
            entered.iter().map(move |(member, at)| (*member, *at, generation))
        }));
        entered.sort_unstable();
        let reported = BTreeMap::new();
        let mut owners = Owners { history, by_entry, entered, reported, independent };
        for operation in &history.operations {
            let (first, last) = owners.stores_at_both_ends(operation);
            if first == last
                && let Some(cluster) = operation.cluster_id()
            {
                owners.reported.entry(first).or_insert(cluster);
            }
        }
        owners
    }

    /// The number of stores.
    pub fn count(&self) -> usize {
        1 + self.history.restored.len() + self.independent.len()
    }

    /// The stores of an operation's member at invocation and at completion.
    fn stores_at_both_ends(&self, operation: &Operation) -> (usize, usize) {
        let at = |time| self.store_at(operation.member, time);
        (at(operation.invoked), at(operation.completed))
    }

    /// The store whose log holds the operation, or else its member's store at that time. If the
    /// member was restored while the request was in flight, the reply's cluster ID decides.
    pub fn store_of(&self, operation: &Operation) -> usize {
        if let Some(generation) = self.by_entry.get(&operation.id) {
            return self.store_of_generation(operation.member, *generation);
        }
        let (first, last) = self.stores_at_both_ends(operation);
        let Some(cluster) = operation.cluster_id() else { return first };
        let is_of_the_first = self.reported.get(&first) == Some(&cluster);
        let is_of_the_last = self.reported.get(&last) == Some(&cluster);
        if is_of_the_first && !is_of_the_last { first } else { last }
    }

    /// Whether a refusal cannot be assigned to a cluster: the member was restored meanwhile, and
    /// errors carry no cluster ID. A refused request has no effect on either cluster.
    pub fn is_unassignable(&self, operation: &Operation) -> bool {
        let (first, last) = self.stores_at_both_ends(operation);
        let is_refused = operation.has_failed();
        is_refused && first != last && !self.by_entry.contains_key(&operation.id)
    }

    /// The store of a member at a time.
    pub fn store_at(&self, member: MemberIndex, at: Time) -> usize {
        // The member has the generation that it entered last.
        let earlier = self.entered.partition_point(|(who, when, _)| (*who, *when) <= (member, at));
        let last = self.entered[..earlier].last().filter(|(who, ..)| *who == member);
        self.store_of_generation(member, last.map_or(0, |(.., generation)| *generation))
    }

    /// The store of a member whose data has `generation`, which is 0 for the original cluster and
    /// counts the restores.
    pub fn store_of_generation(&self, member: MemberIndex, generation: usize) -> usize {
        let group =
            self.independent.iter().position(|hosts| generation == 0 && hosts.contains(&member));
        group.map_or(generation, |group| self.history.restored.len() + 1 + group)
    }
}

/// The groups of hosts that form independent clusters. A group shares no cluster ID, member list,
/// client's list of endpoints or snapshot with another group or with the first member.
fn independent(history: &History, internals: Option<&Internals>) -> Vec<BTreeSet<MemberIndex>> {
    // An application whose calls are not decoded may have called any member.
    if history.apps.iter().any(|app| app.unread.is_some()) {
        return Vec::new();
    }
    // Without a list of endpoints, the clients use all members, which links them all.
    let Some(endpoints) = history.endpoints.clone() else { return Vec::new() };
    // Each link is a list of hosts that must be in one group.
    let mut links = linked_by_cluster_id(history, internals);
    links.push(endpoints);
    for app in &history.apps {
        links.push(history.calls_of(app).map(|it| it.member).collect());
    }
    // A server that has data ignores its `--initial-cluster`.
    for process in history.processes.iter().filter(|it| !has_data(history, it)) {
        links.push(linked_by_initial_cluster(history, process));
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

    // Merge the links that share a host.
    let mut groups: Vec<BTreeSet<MemberIndex>> = Vec::new();
    for link in links {
        let joined = groups.extract_if(.., |group| link.iter().any(|host| group.contains(host)));
        let group = joined.flatten().chain(link.iter().copied()).collect();
        groups.push(group);
    }
    // The group of the first member is the original cluster.
    groups.retain(|group| !group.is_empty() && !group.contains(&MemberIndex(0)));
    groups
}

/// For each cluster ID, the hosts that have had it in a response or in a raft state.
fn linked_by_cluster_id(history: &History, internals: Option<&Internals>) -> Vec<Vec<MemberIndex>> {
    let mut by_cluster: BTreeMap<u64, Vec<MemberIndex>> = BTreeMap::new();
    let answered = history.operations.iter().filter_map(|it| Some((it.cluster_id()?, it.member)));
    let seen =
        internals.into_iter().flat_map(|it| &it.raft).map(|state| (state.cluster, state.member));
    for (cluster, host) in answered.chain(seen) {
        by_cluster.entry(cluster).or_default().push(host);
    }
    by_cluster.into_values().collect()
}

/// The host of a process, the hosts that its `--initial-cluster` names, and the members that were
/// asked to add one of those URLs.
fn linked_by_initial_cluster(history: &History, process: &ServerProcess) -> Vec<MemberIndex> {
    // A process without the flag names no other host.
    let founders = process.flag("initial-cluster").unwrap_or_default();
    // The flag has the form `name=URL,name=URL`.
    let is_named = |url: &str| founders.split([',', '=']).any(|part| part == url);
    let peers = history.processes.iter().filter(|other| {
        other.flag("initial-advertise-peer-urls").is_some_and(|own| own.split(',').any(is_named))
    });
    let adders = history.operations.iter().filter(|addition| match &addition.call {
        Call::MemberAdd { peer_urls, .. } => peer_urls.iter().any(|url| is_named(url)),
        _ => false,
    });
    peers
        .map(|peer| peer.member)
        .chain(adders.map(|it| it.member))
        .chain([process.member])
        .collect()
}

/// Whether a process starts on the data of an earlier one: its member has run since its data
/// directory was last replaced.
fn has_data(history: &History, process: &ServerProcess) -> bool {
    let processes = &history.facts().processes;
    let replaced =
        processes.data_changed(process.member).filter(|at| *at <= process.started).last();
    let since = replaced.unwrap_or(Time::ZERO);
    processes.starts(process.member).any(|at| since <= at && at < process.started)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::tests::script::Script;

    #[test]
    fn an_addition_links_hosts_only_if_the_initial_cluster_has_its_whole_url() {
        for (added, is_linked) in [("http://n2:23800", true), ("http://n2:2380", false)] {
            let mut script = Script::new();
            let peer_urls = vec![added.to_owned()];
            script.invoke(1, Call::MemberAdd { peer_urls, is_learner: false });
            let flags = vec![("initial-cluster".to_owned(), "n2=http://n2:23800".to_owned())];
            let process = ServerProcess { member: MemberIndex(1), flags, ..Default::default() };
            let linked = linked_by_initial_cluster(&script.history, &process);
            assert_eq!(linked.contains(&MemberIndex(0)), is_linked, "{added}");
        }
    }
}
