//! Derives the members that have no file of their own from one that has, by replacing its name and
//! its addresses.

use std::net::Ipv4Addr;

use crate::formats::THIS_HOST;
use crate::{Deployment, Member, Unreadable, url};

/// Adds the members that `initial-cluster` lists, and then more, until there are `size`.
pub fn complete(deployment: &mut Deployment, size: Option<usize>) -> Result<(), Unreadable> {
    name_hosts(deployment);
    deployment.members.sort_by_key(|member| member.listed().len());
    refuse_twins(&deployment.members)?;
    let pattern = deployment.members.last().expect("a file has a member").clone();
    for (name, peer_url) in pattern.listed() {
        let is_it = |it: &Member| {
            it.name() == name || it.list("initial-advertise-peer-urls").contains(&peer_url)
        };
        if !deployment.members.iter().any(is_it) {
            derive(deployment, &pattern, &name, &peer_url)?;
        }
    }
    let position =
        |member: &Member| pattern.listed().iter().position(|(name, _)| *name == member.name());
    deployment
        .members
        .sort_by_key(|member| (member.joins(), position(member).unwrap_or(usize::MAX)));
    let (named, size) = (deployment.members.len(), size.unwrap_or(deployment.members.len()));
    if size < named {
        return pattern
            .place
            .refuse(format!("the files name {named} members, but --members is {size}"));
    }
    for number in named + 1..=size {
        let (name, own) = (format!("{}{number}", stem(&pattern.name())), peer_url(&pattern));
        let host = match url::host(&own) {
            host if !url::is_routable(host) => {
                return pattern.place.refuse(format!(
                    "--members needs a peer URL that other hosts can reach, not {own}"
                ));
            }
            host => unused(deployment, host).unwrap_or_else(|| format!("member{number}.{host}")),
        };
        derive(deployment, &pattern, &name, &own.replacen(url::host(&own), &host, 1))?;
    }
    if named < size {
        let all = deployment.initial_cluster(size);
        deployment.members.iter_mut().for_each(|member| member.set("initial-cluster", &all));
        deployment.changes.push(format!("Each member's initial-cluster lists all {size} members."));
    }
    Ok(())
}

/// Gives the name of a member to each host whose file does not say what it is called.
fn name_hosts(deployment: &mut Deployment) {
    for member in &mut deployment.members {
        if member.written().iter().any(|it| it.value.contains(THIS_HOST)) {
            let (listed, own) = (member.listed(), peer_url(member));
            let entry = listed.iter().find(|(_, url)| *url == own).or(listed.first());
            let name = entry.map(|(name, _)| name.clone()).filter(|it| !it.contains(THIS_HOST));
            let name = name.unwrap_or_else(|| "host1".to_owned());
            member.replace(&[(THIS_HOST.to_owned(), name.clone())], true);
            deployment
                .changes
                .push(format!("{}: The host is taken to be called {name}.", member.place));
            member.hostname = Some(name);
        }
    }
}

fn refuse_twins(members: &[Member]) -> Result<(), Unreadable> {
    let is_same = |one: &Member, other: &Member| {
        one.name() == other.name()
            && peer_url(one) == peer_url(other)
            && one.aliases == other.aliases
    };
    for (index, member) in members.iter().enumerate() {
        if let Some(twin) = members[..index].iter().find(|it| is_same(it, member)) {
            return member.place.refuse(format!(
                "{} already describes the member {}",
                twin.place,
                member.name()
            ));
        }
    }
    Ok(())
}

fn peer_url(member: &Member) -> String {
    member.list("initial-advertise-peer-urls").remove(0)
}

/// A name without the number at its end.
fn stem(name: &str) -> &str {
    name.trim_end_matches(|it: char| it.is_ascii_digit())
}

/// The next IPv4 address after `host` that no member has.
fn unused(deployment: &Deployment, host: &str) -> Option<String> {
    let taken: Vec<String> = deployment.members.iter().flat_map(Member::hosts).collect();
    let listed: Vec<(String, String)> =
        deployment.members.iter().flat_map(Member::listed).collect();
    let after =
        (host.parse::<Ipv4Addr>().ok()?.to_bits()..u32::MAX).map(|it| Ipv4Addr::from_bits(it + 1));
    let is_free =
        |it: &String| !taken.contains(it) && listed.iter().all(|(_, url)| url::host(url) != it);
    after.map(|it| it.to_string()).find(is_free)
}

fn derive(
    deployment: &mut Deployment,
    pattern: &Member,
    name: &str,
    url: &str,
) -> Result<(), Unreadable> {
    let own = peer_url(pattern);
    if url::host(&own) == url::host(url) || !url::is_routable(url::host(&own)) {
        return pattern.place.refuse(format!(
            "its initial-cluster lists {name} at {url}, which cannot be derived from its own peer \
             URL {own}: pass a file for each member"
        ));
    }
    let mut pairs =
        vec![(pattern.name(), name.to_owned()), (url::host(&own).into(), url::host(url).into())];
    for other in pattern.hosts().into_iter().skip(1).filter(|it| url::is_routable(it)) {
        pairs.extend(unused(deployment, &other).map(|address| (other, address)));
    }
    let mut member = Member { addresses: Vec::new(), aliases: None, ..pattern.clone() };
    member.replace(&pairs, false);
    // A certificate that names other members too is one file for all, and must name this one
    // itself.
    let others: Vec<String> =
        pattern.listed().into_iter().map(|(_, url)| url).filter(|it| *it != own).collect();
    for (derived, given) in member.certificates.iter_mut().zip(&pattern.certificates) {
        if others.iter().any(|it| given.covers(url::host(it))) {
            derived.names.clone_from(&given.names);
            derived.common_name.clone_from(&given.common_name);
        }
    }
    pairs.dedup();
    let replaced: Vec<String> = pairs.iter().map(|(old, new)| format!("{new} for {old}")).collect();
    let names = |it: &Member| it.certificates.iter().map(|it| it.names.clone()).collect::<Vec<_>>();
    let also = if names(&member) == names(pattern) { "" } else { ", also in its certificates" };
    let what = format!("The member {name} is derived from it, with {}{also}.", replaced.join(", "));
    deployment.changes.push(format!("{}: {what}", pattern.place));
    deployment.members.push(member);
    Ok(())
}
