//! Host names: what they resolve to, and whom that makes unreachable.
//!
//! A name in a member's peer URLs should resolve to that member's host. While it does not, peers
//! cannot dial the member. That is a fault of the links to it, which `heal` ends.

use std::collections::{BTreeMap, BTreeSet};

use detsim_language::ast::{Action, Address};
use detsim_language::capability::Capability;
use detsim_language::fault::End;
use detsim_language::fault::Fault;
use detsim_language::fault::FaultTarget;
use detsim_language::flags::host_name;
use detsim_record::{MemberIndex, PerMember};

use super::active_faults::ActiveFault;
use crate::run::runner::{Runner, Stop};
use crate::world::{Launch, host_address};

impl Runner<'_> {
    /// Sets what a name resolves to. Returns the action with its target resolved.
    pub(super) fn act_resolve(&mut self, name: &str, address: &Address) -> Result<Action, Stop> {
        let (ip, address) = match address {
            Address::Of(target) => {
                let member = self.one(target)?;
                (Some(host_address(member)), Address::Of(self.name_of(member)))
            }
            Address::Ip(ip) => (Some(*ip), address.clone()),
            Address::Nobody => (None, Address::Nobody),
        };
        self.world.inject(Fault::Resolve(name.to_owned(), ip))?;
        match ip {
            Some(ip) => self.names.insert(name.to_owned(), ip),
            None => self.names.remove(name),
        };
        Ok(Action::Resolve(name.to_owned(), address))
    }

    /// Makes every member's names resolve to its host.
    pub(super) fn heal_names(&mut self) -> Result<(), Stop> {
        for (name, member) in self.wrong_names() {
            self.act_resolve(&name, &Address::Of(self.name_of(member)))?;
        }
        self.note_names();
        Ok(())
    }

    /// Begins and ends the faults of the links to members whose names are wrong.
    pub(super) fn note_names(&mut self) {
        let hidden: BTreeSet<MemberIndex> = self.wrong_names().into_values().collect();
        let links = hidden.into_iter().flat_map(|to| {
            let others = self.servers().into_iter().filter(move |from| *from != to);
            others.map(move |from| (End::Member(from), End::Member(to)))
        });
        let links: BTreeSet<(End, End)> = links.collect();
        let is_name = |it: ActiveFault| it == ActiveFault::Name;
        let before: BTreeSet<(End, End)> = self.active_faults.links(is_name).collect();
        for &(from, to) in before.difference(&links) {
            self.active_faults.end(FaultTarget::Link(from, to), is_name);
        }
        for &(from, to) in links.difference(&before) {
            self.begin_fault_on(ActiveFault::Name, FaultTarget::Link(from, to));
            self.faults.any = true;
        }
    }

    /// The names that do not resolve to their members. A name belongs to the last member that was
    /// started with it. Real processes ask a resolver that the runner does not know.
    fn wrong_names(&self) -> BTreeMap<String, MemberIndex> {
        if !self.world.capabilities().has(Capability::HostNames) {
            return BTreeMap::new();
        }
        let mut members: Vec<MemberIndex> = self.members.indices().collect();
        members.retain(|member| self.members[*member].is_in_configuration());
        members.sort_by_key(|member| self.members[*member].started);
        let mut owners = BTreeMap::new();
        for member in members {
            let names = self.members[member].launch.iter().flat_map(own_names);
            owners.extend(names.map(|name| (name, member)));
        }
        owners.retain(|name, member| self.names.get(name) != Some(&host_address(*member)));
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
