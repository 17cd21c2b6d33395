//! Finds what keeps members from running beside each other, or from being reached. The sandbox
//! gives each member a host of its own, so a run would not reveal it.

use detsim_outcomes::advice::Advice;

use crate::container::{Network, Published, Volume};
use crate::{Guess, LauncherKind, Member, Problem, Remedy, Topic, url};

/// The addresses and ports of its machine that a member takes. An empty address means all.
fn occupied(member: &Member) -> Vec<(String, String)> {
    let any = |address: &str| address.replace("0.0.0.0", "").replace("localhost", "127.0.0.1");
    if let Some(container) = member.container.as_ref().filter(|it| it.network != Network::Host) {
        let published = container.published.iter();
        return published.map(|port| (any(&port.address), port.outer.clone())).collect();
    }
    let urls =
        ["listen-peer-urls", "listen-client-urls", "listen-metrics-urls"].map(|it| member.list(it));
    urls.concat()
        .iter()
        .filter_map(|it| Some((any(url::host(it)), url::port(it)?.to_owned())))
        .collect()
}

/// Whether two members are known to run on one machine: as services of one Compose file, or with one
/// host in their peer URLs.
fn are_colocated(member: &Member, other: &Member) -> bool {
    let is_in_one_file = member.place.file == other.place.file
        && member.container.as_ref().is_some_and(|it| it.is_colocated);
    let is_pod = |it: &Member| it.launcher.kind == LauncherKind::Pod;
    let has_one_host = url::host(&member.peer_url()) == url::host(&other.peer_url())
        && member.peer_url() != other.peer_url()
        && !is_pod(member);
    !member.is_derived && !other.is_derived && (is_in_one_file || has_one_host)
}

/// Reports two members on one machine that share a data directory or a port, or that cannot reach
/// each other.
pub fn conflict(member: &Member, other: &Member) -> Option<Problem> {
    if !are_colocated(member, other) {
        return None;
    }
    let name = other.name();
    let reject = |what: String, advice| Some(member.place.reject(what, Remedy::new(advice, [])));
    let is_shareable = |it: &Member| match &it.data.volume {
        Some((volume, _)) => matches!(volume, Volume::Host(_) | Volume::Named { .. }),
        // Without a unit, the working directories may differ.
        None => {
            it.container.is_none()
                && (it.launcher.exec_start.is_some() || it.relative_flag().is_none())
        }
    };
    if is_shareable(member) && is_shareable(other) && member.data.is_same(&other.data) {
        return reject(format!("{name} has the same data directory."), Advice::UseOwnVolume);
    }
    let taken = occupied(other);
    let is_taken = |(address, port): &(String, String)| {
        taken.iter().any(|(at, same)| {
            same == port && (at == address || at.is_empty() || address.is_empty())
        })
    };
    if let Some((_, port)) = occupied(member).into_iter().find(is_taken) {
        return reject(
            format!("{name} has the port {port} of the same machine."),
            Advice::UseOwnAddress,
        );
    }
    let (own, theirs) = member.container.as_ref().zip(other.container.as_ref())?;
    let (Network::Named(own), Network::Named(theirs)) = (&own.network, &theirs.network) else {
        return None;
    };
    let are_joined = own.iter().any(|network| theirs.contains(network));
    if are_joined && member.addresses.iter().any(|address| other.addresses.contains(address)) {
        return reject(format!("{name} has the same address."), Advice::UseOwnAddress);
    }
    let is_alias =
        |address: &String| other.aliases.iter().flatten().any(|it| it == url::host(address));
    if !are_joined && other.peer_urls().iter().any(is_alias) {
        return reject(
            format!("This member has no network in common with {name}."),
            Advice::ShareNetwork,
        );
    }
    None
}

/// Returns a guess if a container with a network of its own uses an address that it is not known to
/// have. `has_peers` says whether other members must reach it.
pub fn foreign_address(member: &Member, has_peers: bool) -> Option<Guess> {
    let container = member.container.as_ref().filter(|it| it.network != Network::Host)?;
    let is_foreign = |it: &String| {
        url::host(it).parse::<std::net::Ipv4Addr>().is_ok()
            && url::has_routable_host(it)
            && !member.has_own_host(it)
    };
    let listening = [member.list("listen-peer-urls"), member.list("listen-client-urls")].concat();
    let peer_url = member.peer_url();
    let is_published = |port: &Published| {
        Some(&*port.outer) == url::port(&peer_url) && !url::is_loopback(&port.address)
    };
    let what = if has_peers && url::has_loopback_host(&peer_url) {
        format!("Peers dial {peer_url}, which leads each of them to its own container.")
    } else if container.network == Network::Pod {
        has_peers.then_some(&peer_url).filter(|it| is_foreign(it))?;
        format!("It is not known whether {peer_url} leads to this pod.")
    } else if let Some(address) = listening.iter().find(|it| is_foreign(it)) {
        format!("etcd can listen on {address} only if its container gets that address.")
    } else if has_peers
        && !member.has_own_host(&peer_url)
        && !container.published.iter().any(is_published)
    {
        format!(
            "Peers dial {peer_url}, but the container has not that name, and does not publish that port."
        )
    } else {
        return None;
    };
    let how = "Use a name or a fixed address of the container, or publish the port.";
    Some(member.place.guess(Topic::FirstStart, &what, how))
}
