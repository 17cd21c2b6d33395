//! Tracks which members are unreachable because their host names resolve wrongly.
//!
//! A name in a member's peer URLs should resolve to that member's host. While it does not, peers
//! cannot dial the member. The history records that as a partition of the links to the member,
//! whether a `resolve` statement or a start with other URLs has caused it.

use std::collections::{BTreeMap, BTreeSet};

use detsim_language::capability::Capability;
use detsim_language::fault::End;
use detsim_language::flags::host_name;
use detsim_record::{FaultKind, MemberIndex};
use detsim_world::Launch;

use super::Control;
use super::active_faults::ActiveFault;
use super::member::Member;

const WRONG_NAME: ActiveFault = ActiveFault::lasting(FaultKind::Partition, &[]);

impl Control<'_> {
    /// Begins and ends the faults of the links to members whose names are wrong.
    pub fn note_names(&mut self) {
        let hidden: BTreeSet<MemberIndex> = self.wrong_names().into_values().collect();
        let links = hidden.into_iter().flat_map(|to| {
            let others = self.cluster.servers().into_iter().filter(move |from| *from != to);
            others.map(move |from| (End::Member(from), End::Member(to)))
        });
        self.set_link_faults(WRONG_NAME, &links.collect());
    }

    /// The host names that do not resolve to their members. A name belongs to the last member that
    /// was started with it. The result is empty for real processes, whose resolver the runner does
    /// not control.
    pub fn wrong_names(&self) -> BTreeMap<String, MemberIndex> {
        if !self.world.capabilities().has(Capability::HostNames) {
            return BTreeMap::new();
        }
        let mut members = self.cluster.select(Member::is_in_configuration);
        members.sort_by_key(|member| self.cluster[*member].started);
        let mut owners = BTreeMap::new();
        for member in members {
            let names = self.cluster[member].launch.iter().flat_map(own_names);
            owners.extend(names.map(|name| (name, member)));
        }
        owners.retain(|name, member| {
            self.cluster.addresses.get(name) != Some(&self.cluster.address_of(*member))
        });
        owners
    }
}

/// The host names that a member advertises to peers, or is listed by in its `initial-cluster`.
fn own_names(launch: &Launch) -> impl Iterator<Item = String> {
    let list = |flag| launch.flag(flag).unwrap_or_default().split(',');
    let entries = list("initial-cluster").filter_map(|entry| entry.split_once('='));
    let listed = entries.filter(|(name, _)| launch.flag("name") == Some(name)).map(|(_, url)| url);
    listed.chain(list("initial-advertise-peer-urls")).filter_map(host_name)
}
