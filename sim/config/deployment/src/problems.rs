//! Finds the mistakes in a configuration that a run would not reveal or would not explain. A run
//! can miss them because the sandbox has no containers, uses stand-in certificates, and replaces
//! some settings.

use std::net::{IpAddr, Ipv4Addr};

use detsim_language::flags::is_flag;
use detsim_outcomes::advice::Advice;
use detsim_settings::{Config, DEFAULT_TOKEN, Timing, go_bool};

use crate::access::ReadOnly;
use crate::container::{Network, Published, bytes};
use crate::formats::references;
use crate::{
    Deployment, Edit, Listed, Member, Problem, Remedy, Source, Topic, distinct, initial_cluster,
    is_tuning, machine, url,
};

/// The log settings that `adapt` replaces or disables, so that a run would not reveal an invalid
/// value of them.
const LOG_FLAGS: [&str; 3] = ["log-outputs", "enable-log-rotation", "log-rotation-config-json"];

/// Finds all problems of a deployment that has the texts of its files, and has not been adapted to
/// the sandbox yet. Problems with the same place and remedy are merged.
pub fn find(deployment: &Deployment) -> Vec<Problem> {
    let members = &deployment.members;
    let mut all = [deployment.problems.clone(), deployment.certificate_problems()].concat();
    for (index, member) in members.iter().enumerate() {
        all.extend(invalid_log_settings(member));
        all.extend(wrong_initial_cluster(member, members));
        all.extend(peers_cannot_connect(member));
        all.extend(short_election_timeout(member));
        all.extend(unwritable(member));
        all.extend(set_as_flag_and_variable(member, deployment));
        all.extend(malformed(member));
        all.extend(named_listeners(member));
        all.extend(container_problems(member));
        // etcd refuses to start if `listen-client-urls` is set and `advertise-client-urls` is not.
        let has_advertised_urls =
            member.setting("advertise-client-urls").is_some() || member.file.is_some();
        let topic = if has_advertised_urls { Topic::Clients } else { Topic::FirstStart };
        all.extend(
            clients_cannot_connect(member, members).map(|problem| Problem { topic, ..problem }),
        );
        all.extend(members[..index].iter().find_map(|other| conflict_between(member, other)));
    }
    all.sort_by_key(|problem| (problem.place.clone(), problem.remedy.advice.clone()));
    // Line 0 stands for a whole file, which can have several problems with one remedy.
    all.dedup_by(|later, first| {
        let is_same = later.place == first.place
            && later.remedy.advice == first.remedy.advice
            && (later.place.line > 0 || later.what == first.what);
        if is_same {
            first.remedy.edits.append(&mut later.remedy.edits);
        }
        is_same
    });
    all
}

/// Reports each setting that is given both as a flag and as a variable, which etcd refuses.
fn set_as_flag_and_variable(member: &Member, deployment: &Deployment) -> Vec<Problem> {
    // With a configuration file, etcd ignores all other flags and variables.
    if member.file.is_some() {
        return Vec::new();
    }
    let mut all = Vec::new();
    for variable in member.given_as(Source::Variable).filter(|variable| !variable.value.is_empty())
    {
        let Some(flag) = member.given_as(Source::Flag).find(|flag| flag.name == variable.flag())
        else {
            continue;
        };
        // If the flag takes its value from the variable, remove the flag instead of the variable.
        let is_used = deployment
            .texts
            .values()
            .any(|text| references(text).any(|name| name == variable.name));
        let removed = if is_used && variable.value == flag.value { flag } else { variable };
        let remedy = Remedy::new(Advice::SetOnce, [Edit::Remove(removed.clone())]);
        let what = format!("etcd exits if both {} and --{} are given.", variable.name, flag.name);
        all.push(variable.place.warn(what, remedy));
    }
    all
}

/// Reports the values that etcd would read differently than their author intended.
fn malformed(member: &Member) -> Vec<Problem> {
    let mut all = Vec::new();
    for setting in member.written().into_iter().filter(|setting| is_flag(&setting.flag())) {
        let flag = setting.flag();
        // The corrected value would go into the configuration file, and take effect there.
        if member.hides(&setting) && !is_tuning(&flag) {
            continue;
        }
        let name = setting.spelled();
        let mut report = |what: &str, advice: Advice, value: &str| {
            let remedy = Remedy::new(advice, [member.edit(&flag, value)]);
            all.push(setting.place.warn(format!("{name} {what}."), remedy));
        };
        let needs_number = flag.ends_with("-bytes") && setting.source != Source::Key;
        if let Some((value, _)) = setting.value.split_once(" #") {
            let what = "has a comment, which systemd takes as part of the value";
            report(what, Advice::RemoveComment { name: name.to_string() }, value.trim());
        } else if needs_number
            && setting.value.parse::<u128>().is_err()
            && let Some(bytes) = bytes(&setting.value)
        {
            report("takes only a whole number", Advice::set(&flag, bytes), &bytes.to_string());
        }
    }
    all
}

/// Reports an election timeout that etcd refuses. The remedy restores the ratio of etcd's defaults.
fn short_election_timeout(member: &Member) -> Option<Problem> {
    let Timing { heartbeat_ms: heartbeat, election_ms: election } = member.config().timing;
    let usual = Config::default().timing;
    let longer = heartbeat.saturating_mul(usual.election_ms / usual.heartbeat_ms).to_string();
    let remedy = Remedy::new(
        Advice::set("election-timeout", &longer),
        [member.edit("election-timeout", &longer)],
    );
    let what = "etcd exits if election-timeout is less than five times heartbeat-interval.";
    (election / 5 < heartbeat).then(|| member.place_of("election-timeout").warn(what, remedy))
}

/// Reports a member whose `initial-cluster` does not match its own name and peer URL, or lists no
/// peer.
fn wrong_initial_cluster(member: &Member, members: &[Member]) -> Option<Problem> {
    const FLAG: &str = "initial-cluster";
    let listed = member.listed();
    let name = member.name();
    let own = member.peer_url();
    let entry = member.own_entry();
    let list_all =
        Remedy::new(Advice::ListAllMembers, [member.edit(FLAG, &initial_cluster(members))]);
    let place = member.place_of(FLAG);
    Some(match &entry {
        None => match listed.iter().find(|listed| listed.url == own) {
            Some(Listed { name: listed_name, .. }) => {
                let remedy = Remedy::new(Advice::UseListedName, [member.edit("name", listed_name)]);
                member
                    .place_of("name")
                    .warn(format!("{FLAG} lists {name} as {listed_name}."), remedy)
            }
            None => place.warn(format!("{FLAG} does not list {name}."), list_all),
        },
        Some(entry) if !url::has_routable_host(&own) && url::has_routable_host(entry) => {
            let edit = member.edit("initial-advertise-peer-urls", entry);
            let remedy = Remedy::new(Advice::AdvertiseListedUrl, [edit]);
            place.warn(format!("{name} is listed as {entry}, but advertises {own}."), remedy)
        }
        Some(entry) if !member.peer_urls().contains(entry) && !may_match(entry, &own) => {
            place.warn(format!("{name} is listed as {entry}, but advertises {own}."), list_all)
        }
        _ if members.len() > 1
            && members.iter().all(|other| other.listed().len() == 1 && !other.joins()) =>
        {
            place.reject("Each member lists only itself, and so is a cluster of its own.", list_all)
        }
        _ => return None,
    })
}

/// Whether etcd may take an `entry` of `initial-cluster` for the `advertised` peer URL, although
/// their texts differ. etcd resolves names before it compares two URLs, and detsim cannot know what
/// a name means. An entry on loopback is always accepted, because that host has several names and
/// addresses.
fn may_match(entry: &str, advertised: &str) -> bool {
    let needs_lookup = |host: &str| host != "localhost" && host.parse::<Ipv4Addr>().is_err();
    let has_name = needs_lookup(url::host(entry)) || needs_lookup(url::host(advertised));
    url::has_loopback_host(entry) || (has_name && url::is_alike(entry, advertised))
}

/// Reports listen URLs that have a host name, because etcd binds only to IP addresses.
fn named_listeners(member: &Member) -> Vec<Problem> {
    let problem = |flag: &str| {
        let is_named = |address: &&String| {
            // etcd refuses a URL without a port, whatever its host is.
            address.starts_with("http")
                && url::port(address).is_some()
                && url::has_routable_host(address)
                && url::host(address).parse::<IpAddr>().is_err()
        };
        let urls = member.list(flag);
        let named = urls.iter().find(is_named)?;
        // A wildcard address collides with any other URL on its port, so it replaces all of them.
        let corrected = urls.iter().map(|own| {
            urls.iter()
                .find(|other| is_named(other) && url::port(other) == url::port(own))
                .map_or(own.clone(), |other| url::with_host(other, "0.0.0.0"))
        });
        let remedy = Remedy::new(
            Advice::ListenOnAddress { flag: flag.to_string() },
            [member.edit(flag, &distinct(corrected).join(","))],
        );
        Some(
            member
                .place_of(flag)
                .warn(format!("etcd cannot listen on the name in {named}."), remedy),
        )
    };
    ["listen-peer-urls", "listen-client-urls"].into_iter().filter_map(problem).collect()
}

/// Whether one of the listen URLs in `flag` accepts connections from another host that dials
/// `dialed`. A published port is translated first. Only the scheme and the port must match, because
/// the files do not say which addresses the host has.
fn serves(member: &Member, flag: &str, dialed: &str) -> bool {
    let mut published = member.container.iter().flat_map(|container| &container.published);
    let is_forwarded = !member.has_own_host(dialed);
    let dialed =
        match published.find(|port| is_forwarded && Some(&*port.outer) == url::port(dialed)) {
            Some(Published { outer, inner, .. }) => {
                dialed.replace(&format!(":{outer}"), &format!(":{inner}"))
            }
            None => dialed.to_owned(),
        };
    member.list(flag).iter().any(|own| url::is_alike(own, &dialed) && !url::has_loopback_host(own))
}

/// The listen URL that would serve an advertised URL.
fn listener(member: &Member, advertised: &str) -> String {
    let is_on_host =
        member.container.as_ref().is_none_or(|container| container.network == Network::Host);
    // etcd can bind the advertised host only if it is an IP address of etcd's own network
    // namespace.
    let is_own = is_on_host && url::host(advertised).parse::<IpAddr>().is_ok();
    if is_own { advertised.to_owned() } else { url::with_host(advertised, "0.0.0.0") }
}

/// Reports an advertised peer URL on which the member does not listen.
fn peers_cannot_connect(member: &Member) -> Option<Problem> {
    let flag = "listen-peer-urls";
    let own = member.peer_url();
    let is_unreachable =
        member.listed().len() > 1 && url::has_routable_host(&own) && !serves(member, flag, &own);
    let remedy = Remedy::new(Advice::ListenForPeers, [member.edit(flag, &listener(member, &own))]);
    let what =
        format!("Peers dial {own}, but etcd listens on {}.", member.list(flag).join(" and "));
    is_unreachable.then(|| member.place_of(flag).warn(what, remedy))
}

/// Reports log settings that etcd refuses, and that a run would replace.
fn invalid_log_settings(member: &Member) -> Option<Problem> {
    let [outputs, rotates, rotation] = LOG_FLAGS;
    let outputs = member.list(outputs);
    let files = outputs.iter().filter(|it| !["default", "stdout", "stderr"].contains(&&***it));
    let is_object = |json: String| {
        serde_json::from_str::<serde_json::Value>(&json).is_ok_and(|it| it.is_object())
    };
    let error = if outputs.len() > 1 && outputs.iter().any(|output| output == "default") {
        "`default` cannot be one of several outputs"
    } else if member.get(rotates).is_some_and(|value| go_bool(&value).is_none()) {
        "enable-log-rotation is not a Boolean"
    } else if member.is_on(rotates) && files.count() != 1 {
        "rotation needs exactly one file among the outputs"
    } else if member.is_on(rotates) && !member.get(rotation).is_none_or(is_object) {
        "log-rotation-config-json is not a JSON object"
    } else {
        return None;
    };
    let place = LOG_FLAGS.iter().find_map(|flag| member.setting(flag))?.place;
    Some(place.reject(
        format!("etcd exits, because it refuses its log settings: {error}."),
        Remedy::new(Advice::CorrectLogSettings, []),
    ))
}

/// Whether clients can be expected to resolve a host. A name without a dot must be one of the
/// member's aliases, if those are known.
fn resolves(member: &Member, host: &str) -> bool {
    host.contains(['.', ':'])
        || member.aliases.as_ref().is_none_or(|names| names.iter().any(|name| name == host))
}

/// Whether clients on other hosts reach `member`, and no other member, at an HTTP or HTTPS URL.
fn is_reachable_at(member: &Member, members: &[Member], address: &str) -> bool {
    let host = url::host(address);
    // If the host is that of some member's peer URL, it must be that of this member. Any other
    // host, such as a load balancer, may lead to the member.
    let is_on_host = |member: &Member| url::host(&member.peer_url()) == host;
    url::is_routable(host)
        && (is_on_host(member) || !members.iter().any(is_on_host))
        && resolves(member, host)
        && serves(member, "listen-client-urls", address)
}

/// Reports an advertised client URL that other hosts cannot reach. Clients that sync their
/// endpoints dial every advertised URL. Unix sockets are not examined.
fn clients_cannot_connect(member: &Member, members: &[Member]) -> Option<Problem> {
    if member.is_local() {
        return None;
    }
    let advertise = "advertise-client-urls";
    let listen = "listen-client-urls";
    let (mut right, wrong): (Vec<String>, _) = member
        .list(advertise)
        .into_iter()
        .partition(|url| !url.starts_with("http") || is_reachable_at(member, members, url));
    let wrong = wrong.first()?;
    let what = format!(
        "Clients on other hosts do not reach {} at {wrong}, which it advertises.",
        member.name()
    );
    let is_public = |text: &String| text.starts_with("http") && !url::has_loopback_host(text);
    let Some(listening) = member.list(listen).into_iter().find(is_public) else {
        // A wildcard address includes the loopback address, so it replaces the existing URLs.
        let added = listener(member, wrong);
        let all = if added == *wrong { format!("{added},{}", member.get(listen)?) } else { added };
        let advice = Advice::ListenOnAdvertisedUrl;
        let remedy = Remedy::new(advice, [member.edit(listen, &all)]);
        return Some(member.place_of(listen).reject(what, remedy));
    };
    // The remedy keeps the URLs that work. If none does, it looks for a host that clients can dial.
    if right.is_empty() {
        let peer_url = member.peer_url();
        let alias = member.aliases.iter().flatten().next_back().map(String::as_str);
        let mut hosts = [url::host(&listening), url::host(&peer_url)].into_iter().chain(alias);
        let host = hosts.find(|host| url::is_routable(host) && resolves(member, host));
        right.extend(host.map(|host| url::with_host(&listening, host)));
    }
    let edit = (!right.is_empty()).then(|| member.edit(advertise, &right.join(",")));
    let advice = Advice::AdvertiseReachableUrl;
    Some(member.place_of(advertise).reject(what, Remedy::new(advice, edit)))
}

/// Reports a member that cannot write to its data directory or its WAL directory.
fn unwritable(member: &Member) -> Option<Problem> {
    ["data-dir", "wal-dir"].into_iter().find_map(|flag| {
        let full = member.locate(flag)?.path;
        let ReadOnly { setting, place } = member.access.denial(&full)?;
        let how = match member.container {
            Some(_) => "Mount a writable volume there.",
            None if *setting == "ProtectHome" || setting.starts_with("Inaccessible") => {
                "Move the directory to a StateDirectory, or remove that directive."
            }
            None => "List the directory in StateDirectory or ReadWritePaths, or move it.",
        };
        Some(place.reject(
            format!("etcd exits, because {setting} keeps it from writing to {}.", full.display()),
            Remedy::new(Advice::AllowWriting, []).then(how),
        ))
    })
}

/// Reports the addresses that a pod cannot listen on, and the certificates that no volume provides.
fn container_problems(member: &Member) -> Vec<Problem> {
    let Some(container) = &member.container else { return Vec::new() };
    let mut all = Vec::new();
    // A pod with its own network has only the addresses that Kubernetes gives it.
    let is_foreign = |host: &str| {
        url::is_routable(host)
            && host.parse().is_ok_and(|address| !member.addresses.contains(&address))
    };
    for flag in ["listen-peer-urls", "listen-client-urls"] {
        let foreign = member.list(flag).into_iter().find(|address| is_foreign(url::host(address)));
        if let Network::Pod = container.network
            && let Some(url) = foreign
            && let Some(setting) = member.setting(flag)
        {
            let what = format!("Without hostNetwork, the pod cannot listen on {url}.");
            all.push(setting.place.reject(what, Remedy::new(Advice::set("hostNetwork", true), [])));
        }
    }
    let is_file = |flag: &str| {
        ["cert-file", "key-file", "ca-file"].iter().any(|suffix| flag.ends_with(suffix))
    };
    for setting in member.written() {
        let path = &setting.value;
        if is_file(&setting.flag()) && !path.is_empty() && container.locate(path).volume.is_none() {
            all.push(setting.place.warn(
                format!("No volume holds {path}, so it must be in the image."),
                Remedy::new(Advice::MountCertificates, []),
            ));
        }
    }
    all
}

/// Reports the first conflict that keeps two members from forming one cluster.
fn conflict_between(member: &Member, other: &Member) -> Option<Problem> {
    let name = other.name();
    let token = "initial-cluster-token";
    let are_founders = !member.joins() && !other.joins();
    let token_of = |member: &Member| member.get(token).unwrap_or(DEFAULT_TOKEN.into());
    if are_founders && token_of(member) != token_of(other) {
        let edit = member.edit(token, &other.get(token).unwrap_or_default());
        let remedy = Remedy::new(Advice::Equalize { name: token.to_string() }, [edit]);
        return Some(
            member
                .place_of(token)
                .warn(format!("This member's {token} differs from that of {name}."), remedy),
        );
    }
    if are_founders && member.listed().len() > other.listed().len() {
        let flag = "initial-cluster-state";
        let what = format!(
            "{} lists more members than {name}, so with `new` it creates another cluster.",
            member.name()
        );
        let advice = Advice::JoinExisting { member: member.name().to_string() };
        let remedy = Remedy::new(advice, [member.edit(flag, "existing")])
            .then("Run `etcdctl member add` before its first start.");
        return Some(member.place_of(flag).warn(what, remedy));
    }
    if member.name() == name {
        let remedy = Remedy::new(Advice::UseOwnName, []);
        return Some(
            member.place_of("name").reject(format!("Two members are called {name}."), remedy),
        );
    }
    machine::conflict(member, other)
}
