//! Finds the mistakes in a configuration that a run would not show, or would not explain. The
//! sandbox has no containers, uses stand-in certificates, and replaces some settings.

use std::fmt;
use std::net::Ipv4Addr;

use crate::container::Network;
use crate::{Deployment, Member, Place, Source, url};

/// The settings that `adapt` replaces before etcd can refuse them.
const REPLACED: [&str; 3] = ["log-outputs", "enable-log-rotation", "log-rotation-config-json"];

/// A mistake in a configuration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// Where it is.
    pub place: Place,
    /// What is wrong, in sentences.
    pub what: String,
    /// A real cluster cannot start with it, even if the one in the sandbox does.
    pub is_fatal: bool,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.what)
    }
}

impl Place {
    pub(crate) fn doubt(&self, what: impl Into<String>) -> Problem {
        Problem { place: self.clone(), what: what.into(), is_fatal: false }
    }

    pub(crate) fn reject(&self, what: impl Into<String>) -> Problem {
        Problem { is_fatal: true, ..self.doubt(what) }
    }
}

/// All problems of a deployment that is not yet adapted to the sandbox. Of those at one place that
/// differ only in their member, the first is kept.
pub fn find(deployment: &Deployment) -> Vec<Problem> {
    let (members, mut all) = (&deployment.members, deployment.certificate_problems());
    for (index, member) in members.iter().enumerate() {
        all.extend([shadowed(member), refused(member), unserved(member)].into_iter().flatten());
        all.extend(contained(member));
        all.extend(members[..index].iter().filter_map(|other| between(member, other)));
    }
    all.sort_by_key(|it| it.place.clone());
    all.dedup_by(|one, other| one == other || one.place == other.place && one.place.line > 0);
    all
}

fn shadowed(member: &Member) -> Option<Problem> {
    let of = |source| member.given.iter().filter(move |it| it.source == source);
    let variable = of(Source::Variable)
        .filter(|it| !it.value.is_empty() && member.file.is_none())
        .find(|it| of(Source::Flag).any(|flag| flag.name == it.flag()))?;
    let (name, flag) = (&variable.name, variable.flag());
    Some(variable.place.doubt(format!("Remove {name} or --{flag}: etcd exits if both are given.")))
}

fn refused(member: &Member) -> Option<Problem> {
    let given = REPLACED.iter().filter_map(|flag| Some((flag.to_string(), member.get(flag)?)));
    let error = detcd::config::flags::parse(&given.collect::<Vec<(String, String)>>()).err()?;
    let place = REPLACED.iter().find_map(|flag| member.setting(flag))?.place;
    Some(place.reject(format!("etcd exits, because it refuses its log settings: {error}.")))
}

/// Simulated clients go to where a member listens, and real ones to what it advertises.
fn unserved(member: &Member) -> Option<Problem> {
    let (flag, listening) = ("advertise-client-urls", member.list("listen-client-urls"));
    // A container's ports may be published under other numbers.
    let is_mapped = member.container.as_ref().is_some_and(|it| it.network != Network::Host);
    let serves = |own: &str, url: &str| {
        (is_mapped || url::port(own) == url::port(url))
            && own.starts_with("https") == url.starts_with("https")
            && !(url::is_loopback(url::host(own)) && url::is_routable(url::host(url)))
    };
    let url =
        member.list(flag).into_iter().find(|it| !listening.iter().any(|own| serves(own, it)))?;
    Some(member.setting(flag)?.place.doubt(format!(
        "Clients cannot reach {url} without a proxy, because etcd listens only on {}.",
        listening.join(" and ")
    )))
}

/// What the member's container keeps from it.
fn contained(member: &Member) -> Vec<Problem> {
    let Some(container) = &member.container else { return Vec::new() };
    let mut all = Vec::new();
    if container.has_scripts {
        let what = "The scripts of this image set flags and change the membership. They are not \
                    run, so the real cluster may behave differently.";
        all.push(member.place.doubt(what));
    }
    let is_fixed = |it: &str| url::is_routable(it) && it.parse::<Ipv4Addr>().is_ok();
    for flag in ["listen-peer-urls", "listen-client-urls"] {
        let fixed = member.list(flag).into_iter().find(|it| is_fixed(url::host(it)));
        if let (Network::Pod, Some(url), Some(it)) =
            (&container.network, fixed, member.setting(flag))
        {
            let what =
                format!("Set hostNetwork to true: without it, the pod cannot listen on {url}.");
            all.push(it.place.reject(what));
        }
    }
    let is_file =
        |flag: &str| ["cert-file", "key-file", "ca-file"].iter().any(|it| flag.ends_with(it));
    let files =
        member.written().into_iter().filter(|it| is_file(&it.flag()) && !it.value.is_empty());
    all.extend(files.filter(|it| container.mount_of(&it.value).is_none()).map(|it| {
        it.place.doubt(format!("No volume holds {}, so it must be in the image.", it.value))
    }));
    all
}

/// What keeps two members from forming a cluster.
fn between(member: &Member, other: &Member) -> Option<Problem> {
    let (name, token) = (other.name(), "initial-cluster-token");
    if !member.joins() && !other.joins() && member.get(token) != other.get(token) {
        let place = member.setting(token).map_or(member.place.clone(), |it| it.place);
        return Some(place.doubt(format!("Give this member the same {token} as {name}.")));
    }
    // Only the services of one Compose file are known to share a machine.
    let aliases = other.aliases.as_ref().filter(|_| member.aliases.is_some())?;
    let (own, theirs) = member.container.as_ref().zip(other.container.as_ref())?;
    if member.place.file != other.place.file {
        return None;
    }
    let data = |it: &Member| it.container.as_ref()?.source_of(&it.get("data-dir")?);
    if data(member).is_some() && data(member) == data(other) {
        let what =
            format!("Give this member a volume of its own: {name} has the same data directory.");
        return Some(member.place.reject(what));
    }
    let (Network::Named(own), Network::Named(theirs)) = (&own.network, &theirs.network) else {
        return None;
    };
    let peer_urls = other.list("initial-advertise-peer-urls");
    let is_by_name = peer_urls.iter().any(|it| aliases.iter().any(|name| name == url::host(it)));
    (is_by_name && !own.iter().any(|it| theirs.contains(it)))
        .then(|| member.place.reject(format!("This member has no network in common with {name}.")))
}
