//! DNS changes: a host name resolves to another address, or to none. `cluster::names` works out
//! which members that makes unreachable.

use std::net::IpAddr;

use detsim_language::ast::Address;
use detsim_language::fault::Fault;
use detsim_record::MemberIndex;
use detsim_world::WorldError;

use super::Kind;
use super::injection::{Injection, Scope};
use crate::cluster::Control;

pub const KIND: Kind = Kind { heal_network, ..Kind::DEFAULT };

/// Implements the statement `resolve NAME ADDRESS`. The statement is not a fault in itself, because
/// it may also set up or repair a name. `Control::note_names` records any links that it breaks.
pub fn resolve<'a>(name: &'a str, address: &'a mut Address) -> Injection<'a> {
    let (targets, ip) = match address {
        Address::Of(target) => (vec![target], None),
        Address::Ip(ip) => (Vec::new(), Some(*ip)),
        Address::Nobody => (Vec::new(), None),
    };
    let inject = move |control: &mut Control<'_>, hosts: Vec<MemberIndex>| {
        set(control, name, hosts.first().map(|host| control.cluster.address_of(*host)).or(ip))
    };
    let injection = Injection::new(Scope::Cluster(targets, Box::new(inject)));
    Injection { is_fault: false, ..injection.called("DNS change") }
}

fn set(control: &mut Control<'_>, name: &str, ip: Option<IpAddr>) -> Result<(), WorldError> {
    match ip {
        Some(ip) => control.cluster.addresses.insert(name.to_owned(), ip),
        None => control.cluster.addresses.remove(name),
    };
    control.world.inject(Fault::Resolve(name.to_owned(), ip))
}

/// Makes every member's names resolve to its host.
fn heal_network(control: &mut Control<'_>) -> Result<(), WorldError> {
    for (name, member) in control.wrong_names() {
        set(control, &name, Some(control.cluster.address_of(member)))?;
    }
    control.note_names();
    Ok(())
}
