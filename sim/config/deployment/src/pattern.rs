//! Derives the members that have no file of their own from one that has, by replacing its name and
//! its addresses. The member that is copied is called the **pattern**.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use crate::formats::THIS_HOST;
use crate::member::{Listed, OWN_URL_FLAGS, Scope};
use crate::{
    Deployment, Guess, LauncherKind, Member, Origin, Topic, Unreadable, initial_cluster, url,
};

/// The distance between the invented ports of members that share a host. The value is arbitrary. It
/// is not 1, because a member's own ports are usually consecutive.
const PORT_STEP: usize = 111;

/// Adds the members that `initial-cluster` lists but that have no file, and then further members
/// until there are `size`. `before` has the members of the configuration that this one replaces, if
/// any. Fails if two files describe one member, if a member cannot be derived, or if `size` does
/// not fit the files.
pub fn complete(
    deployment: &mut Deployment,
    size: Option<usize>,
    before: &[Member],
) -> Result<(), Unreadable> {
    name_hosts(deployment);
    // The member that lists the most peers comes last, and becomes the pattern.
    deployment.members.sort_by_key(|member| member.listed().len());
    refuse_duplicates(&deployment.members)?;
    combine_lone_members(deployment)?;
    let pattern = deployment.members.last().expect("a file has a member").clone();
    let listed = expected_members(&pattern, before);
    // A StatefulSet has no members besides its replicas, so derive none for it.
    let is_stateful_set = !pattern.references.is_empty();
    for Listed { name, url: peer_url } in &listed {
        let is_listed_member =
            |member: &Member| member.name() == *name || member.peer_urls().contains(peer_url);
        if !is_stateful_set && !deployment.members.iter().any(is_listed_member) {
            derive(deployment, &pattern, name, peer_url)?;
        }
    }
    deployment.guesses.extend(unseen_members(&deployment.members, size));
    // The founders come first, and otherwise the order is that of `initial-cluster`.
    let position = |member: &Member| listed.iter().position(|entry| entry.name == member.name());
    deployment
        .members
        .sort_by_key(|member| (member.joins(), position(member).unwrap_or(usize::MAX)));
    let named = deployment.members.len();
    match size {
        Some(size) if size < named => {
            pattern.place.refuse(format!("the files name {named} members, but --members is {size}"))
        }
        Some(size) if size > named && is_stateful_set => {
            pattern.place.refuse("--members does not apply to a StatefulSet: change its replicas")
        }
        Some(size) if size > named => grow(deployment, &pattern, size),
        _ => Ok(()),
    }
}

/// The members that the cluster must have, which are normally those that `pattern` lists.
///
/// A member that needs data lists only itself, so its file does not name the others. If some
/// members of the earlier configuration `before` had no file, then all members of that
/// configuration are expected again. Otherwise, each member has a file, and none is added.
fn expected_members(pattern: &Member, before: &[Member]) -> Vec<Listed> {
    if !pattern.needs_data() {
        pattern.listed()
    } else if before.iter().any(|member| member.is_derived) {
        before.iter().map(|member| Listed { name: member.name(), url: member.peer_url() }).collect()
    } else {
        Vec::new()
    }
}

/// Derives further members from `pattern`, with invented names and addresses, until there are
/// `size`. Fails if other hosts cannot reach the pattern's peer URL.
fn grow(deployment: &mut Deployment, pattern: &Member, size: usize) -> Result<(), Unreadable> {
    let named = deployment.members.len();
    let mut number = named;
    while deployment.members.len() < size {
        number += 1;
        let name = format!("{}{number}", stem(&pattern.name()));
        // The members of the files need not be numbered from 1.
        if deployment.members.iter().any(|member| member.name() == name) {
            continue;
        }
        let own_url = pattern.peer_url();
        let own_host = url::host(&own_url);
        if !url::is_routable(own_host) {
            return pattern.place.refuse(format!(
                "--members needs a peer URL that other hosts can reach, not {own_url}"
            ));
        }
        let host = unused_address(deployment, own_host)
            .unwrap_or_else(|| format!("member{number}.{own_host}"));
        derive(deployment, pattern, &name, &own_url.replacen(own_host, &host, 1))?;
    }
    // Further members join one at a time, so each lists only itself and the earlier ones.
    if !pattern.needs_data() {
        for index in named..size {
            let listed = initial_cluster(&deployment.members[..=index]);
            deployment.members[index].infer("initial-cluster", &listed, Origin::Derived);
            deployment.members[index].infer("initial-cluster-state", "existing", Origin::Derived);
        }
    }
    deployment.changes.push("The further members join one by one, as with kubeadm.".to_owned());
    Ok(())
}

/// Returns a guess if the cluster may have more members, or members with different files.
fn unseen_members(members: &[Member], size: Option<usize>) -> Option<Guess> {
    let first = &members[0];
    // kubeadm writes `initial-cluster-state=existing` for every node but the first. If all members
    // have it, then the first node was derived from the wrong kind of manifest.
    let has_joined = first.launcher.kind == LauncherKind::StaticPod
        && members.iter().all(|member| member.joins() && !member.needs_data())
        && members.iter().any(|member| member.is_derived);
    // Aliases and references show that a Compose file or a StatefulSet lists all members. For k3s
    // and RKE2, the reader has already made this guess.
    let may_have_peers = members.len() == 1
        && size.is_none()
        && first.aliases.is_none()
        && first.references.is_empty()
        && first.launcher.kind != LauncherKind::Rancher
        && (first.joins() || first.setting("initial-cluster").is_none())
        && url::has_routable_host(&first.peer_url());
    let guess = |what, settled_by| first.place.guess(Topic::EmptyDisk, what, settled_by);
    if has_joined {
        let what = "This node joined an existing cluster, and kubeadm gives the first node a \
            different manifest.";
        return Some(guess(what, "Pass the manifest of each control plane node."));
    }
    let what = "This file lists no other member, so the size of the cluster is not known.";
    may_have_peers
        .then(|| guess(what, "Pass a file for each member, or their number as --members."))
}

/// Combines members whose files each list only themselves into one cluster. A member that has data
/// ignores `initial-cluster`, so the files of a running cluster may omit the other members. Fails
/// if no peer can reach one of them.
fn combine_lone_members(deployment: &mut Deployment) -> Result<(), Unreadable> {
    let Deployment { members, guesses, .. } = deployment;
    let is_alone =
        |member: &Member| member.listed().len() == 1 && member.launcher.kind != LauncherKind::Pod;
    // If one file defines all members, their omission of each other is a mistake, which `problems`
    // reports.
    if members.iter().all(|member| member.place.file == members[0].place.file)
        || !members.iter().all(is_alone)
    {
        return Ok(());
    }
    members.iter_mut().for_each(Member::derive_peer_url);
    if let Some(member) = members.iter().find(|member| !url::has_routable_host(&member.peer_url()))
    {
        return member.place.refuse(
            "this member lists no peer, and no peer can reach it: rehearse each cluster by itself",
        );
    }
    if members.iter().all(Member::needs_data) {
        return Ok(());
    }
    let all = initial_cluster(members);
    members.iter_mut().for_each(|member| member.infer("initial-cluster", &all, Origin::Assumed));
    let what =
        "No file lists the other members, so detsim assumes that all members form one cluster.";
    guesses.push(members[0].place.guess(
        Topic::EmptyDisk,
        what,
        "Write out the initial-cluster with which a member without data is started.",
    ));
    Ok(())
}

/// Replaces the placeholder `THIS_HOST` in each member's settings with a name from its
/// `initial-cluster`, or with `host1` if that has no usable name.
fn name_hosts(deployment: &mut Deployment) {
    for member in &mut deployment.members {
        if member.written().iter().any(|setting| setting.value.contains(THIS_HOST)) {
            let listed = member.listed();
            let own_url = member.peer_url();
            let entry = listed.iter().find(|entry| entry.url == own_url).or(listed.first());
            let name =
                entry.map(|entry| entry.name.clone()).filter(|name| !name.contains(THIS_HOST));
            let name = name.unwrap_or_else(|| "host1".to_owned());
            member.replace(&[(THIS_HOST.to_owned(), name.clone())], Scope::All);
            deployment
                .changes
                .push(format!("{}: The host's name is assumed to be {name}.", member.place));
            member.hostname = Some(name);
        }
    }
}

/// Fails if two files describe the same member.
fn refuse_duplicates(members: &[Member]) -> Result<(), Unreadable> {
    let is_same = |one: &Member, other: &Member| {
        if one.place == other.place {
            // Only the replicas of a StatefulSet may share their place.
            return one.references.is_empty();
        }
        one.name() == other.name()
            && one.peer_url() == other.peer_url()
            && one.aliases == other.aliases
    };
    for (index, member) in members.iter().enumerate() {
        if let Some(duplicate) = members[..index].iter().find(|earlier| is_same(earlier, member)) {
            return member.place.refuse(format!(
                "{} already describes the member {}",
                duplicate.place,
                member.name()
            ));
        }
    }
    Ok(())
}

/// A name without the number at its end.
fn stem(name: &str) -> &str {
    name.trim_end_matches(|character: char| character.is_ascii_digit())
}

/// The next IPv4 address after `host` that no member has, or `None` if `host` is not an IPv4
/// address.
fn unused_address(deployment: &Deployment, host: &str) -> Option<String> {
    let mut taken = Vec::new();
    for member in &deployment.members {
        taken.extend(member.hosts());
        taken.extend(member.listed().iter().map(|entry| url::host(&entry.url).to_owned()));
    }
    let after = (host.parse().ok()?..=Ipv4Addr::BROADCAST).skip(1);
    after.map(|address| address.to_string()).find(|address| !taken.contains(address))
}

/// Adds a member with this name and peer URL, as a copy of `pattern` with the name and addresses
/// replaced. Fails if `url` is on another host, but other hosts cannot reach the pattern.
fn derive(
    deployment: &mut Deployment,
    pattern: &Member,
    name: &str,
    url: &str,
) -> Result<(), Unreadable> {
    let own_url = pattern.peer_url();
    let shares_host = url::host(&own_url) == url::host(url);
    if !shares_host && !url::has_routable_host(&own_url) {
        return pattern.place.refuse(format!(
            "initial-cluster lists {name} at {url}, which cannot be derived from this member's \
             peer URL {own_url}: pass a file for each member"
        ));
    }
    let mut pairs = vec![
        (pattern.name(), name.to_owned()),
        (url::host(&own_url).into(), url::host(url).into()),
    ];
    if shares_host {
        pairs.extend(other_ports(pattern, url, deployment.members.len()));
    }
    pairs.retain(|(old, new)| old != new);
    // The first host is that of the peer URL. Each further IPv4 address is replaced by one that no
    // earlier member has, so two addresses of the pattern may become one.
    for other in pattern.hosts().into_iter().skip(1).filter(|host| url::is_routable(host)) {
        pairs.extend(unused_address(deployment, &other).map(|address| (other, address)));
    }
    let mut member =
        Member { addresses: Vec::new(), aliases: None, is_derived: true, ..pattern.clone() };
    // A member that needs data lists only itself, so its `initial-cluster` is not shared.
    member.replace(&pairs, if pattern.needs_data() { Scope::All } else { Scope::Own });
    // Two containers on one host cannot publish the same ports.
    if shares_host && let Some(container) = &mut member.container {
        container.published.clear();
    }
    keep_shared_certificates(&mut member, pattern);
    pairs.dedup();
    let replaced: Vec<String> = pairs.iter().map(|(old, new)| format!("{new} for {old}")).collect();
    let has_same_names = member
        .certificates
        .iter()
        .zip(&pattern.certificates)
        .all(|(derived, given)| derived.names == given.names);
    let also = if has_same_names { "" } else { ", also in its certificates" };
    let what =
        format!("The member {name} is derived from this file, with {}{also}.", replaced.join(", "));
    deployment.changes.push(format!("{}: {what}", pattern.place));
    deployment.members.push(member);
    Ok(())
}

/// Gives a derived member the unchanged names of each certificate of `pattern` that also covers
/// another member, because all members share such a certificate.
fn keep_shared_certificates(member: &mut Member, pattern: &Member) {
    let mut others = pattern.listed();
    others.retain(|entry| entry.url != pattern.peer_url());
    for (derived, given) in member.certificates.iter_mut().zip(&pattern.certificates) {
        if others.iter().any(|entry| given.covers(url::host(&entry.url))) {
            derived.names.clone_from(&given.names);
            derived.common_name.clone_from(&given.common_name);
        }
    }
}

/// Maps the ports of `pattern` to those of another member on the same host. Only the peer port is
/// known, so the other ports are invented from `number`, the member's position in the cluster.
fn other_ports(pattern: &Member, peer_url: &str, number: usize) -> BTreeMap<String, String> {
    let mut ports = BTreeMap::new();
    for flag in OWN_URL_FLAGS {
        for own_url in pattern.list(flag) {
            let Some(own) = url::port(&own_url) else { continue };
            let Ok(port) = own.parse::<u16>() else { continue };
            let new = match url::port(peer_url) {
                Some(peer_port) if flag.ends_with("peer-urls") => peer_port.to_owned(),
                _ => (usize::from(port) + PORT_STEP * number).to_string(),
            };
            ports.insert(own.to_owned(), new);
        }
    }
    ports
}
