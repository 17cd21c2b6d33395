//! What the deployment files say about how the members start.

use std::net::{IpAddr, Ipv4Addr};

use detsim::hosts::stored::first_id;
use detsim_deployment::{Deployment, Member, Problem, Topic};
use detsim_record::MemberEntry;
use detsim_record::words::and;
use detsim_settings::url;

use super::found::Found;

pub const TOKEN: &str = "initial-cluster-token";
pub const DEFAULT_TOKEN: &str = "etcd-cluster";

/// The token with which a member would bootstrap.
pub fn token(member: &Member) -> String {
    member.get(TOKEN).unwrap_or(DEFAULT_TOKEN.to_owned())
}

/// Whether a member has got its ID from a bootstrap or a restore with this token.
pub fn has_token(entry: &MemberEntry, token: &str) -> bool {
    first_id(&entry.peer_urls, token) == entry.id
}

/// Whether a member list shows that this member was added, and has not started since.
pub fn has_never_joined(files: &Member, members: &[Found]) -> bool {
    let mut entries = members.iter().filter_map(Found::listed).flatten();
    entries.any(|entry| entry.name.is_empty() && entry.peer_urls == files.peer_urls())
}

/// The IP address in a URL. `None` if the URL has another host name than `localhost`.
fn address(url: &str) -> Option<IpAddr> {
    match url::host(url) {
        "localhost" => Some(Ipv4Addr::LOCALHOST.into()),
        host => host.parse().ok(),
    }
}

/// A sentence on a member that advertises another address than it listens on. In the sandbox, a host
/// has all addresses of its files, so no trial shows that.
pub fn unheard(member: &Member) -> Option<String> {
    let (advertised, listened) = (member.peer_url(), member.list("listen-peer-urls"));
    let own = address(&advertised)?;
    let is_other = |url: &String| address(url).is_some_and(|it| it != own && !it.is_unspecified());
    (!listened.is_empty() && listened.iter().all(is_other)).then(|| {
        format!(
            "{}: {} advertises {advertised}, but listens only on {}. Unless that address is forwarded, \
             peers cannot reach it: correct the file, and run this again.",
            member.place_of("initial-advertise-peer-urls"),
            member.name(),
            listened.join(",")
        )
    })
}

/// A sentence on the members that [`unheard`] cannot check, because they advertise a host name.
pub fn unresolved(deployment: &Deployment) -> Option<String> {
    let is_unchecked = |member: &&Member| {
        let (advertised, listened) = (member.peer_url(), member.list("listen-peer-urls"));
        let is_specific = |url: &String| address(url).is_some_and(|it| !it.is_unspecified());
        address(&advertised).is_none() && !listened.is_empty() && listened.iter().all(is_specific)
    };
    let names = Vec::from_iter(deployment.understood.iter().filter(is_unchecked).map(Member::name));
    (!names.is_empty()).then(|| {
        format!(
            "detsim resolves no host names. For {}, it has not checked that the advertised name leads to \
             the address in `listen-peer-urls`.",
            and(names)
        )
    })
}

/// The problems in the files that keep a cluster from working.
pub fn mistakes(deployment: &Deployment) -> impl Iterator<Item = &Problem> {
    deployment.problems.iter().filter(|it| it.is_fatal && it.topic == Topic::FirstStart)
}

/// What detsim had to assume about how the members start.
pub fn doubts(deployment: &Deployment) -> impl Iterator<Item = String> {
    let matters = |topic| {
        matches!(
            topic,
            Topic::Everything
                | Topic::FirstStart
                | Topic::Starts
                | Topic::Data
                | Topic::Bootstrap
                | Topic::Certificates
        )
    };
    let guesses = deployment.guesses.iter().filter(move |guess| matters(guess.topic));
    let guesses = guesses.map(|guess| {
        let lost = match guess.topic {
            Topic::Certificates => " If a host has lost its certificate or key, issue new ones.",
            _ => "",
        };
        format!("{} {}{lost}", guess.what, guess.settled_by)
    });
    deployment.understood.iter().filter_map(unheard).chain(guesses)
}
