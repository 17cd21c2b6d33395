//! Builds the command line of a member or an application, and replaces placeholders such as
//! `${n1.peer}`.
//!
//! A member's `Flags` hold both its command-line flags, such as `name`, and its environment
//! variables, such as `ETCD_NAME`. Those two configure the same setting.

use detsim_language::apps::{self, ADDRESSES, ENDPOINTS};
use detsim_language::ast::Flag;
use detsim_language::flags::{OWN_NAME, setting};
use detsim_language::value::Settings;
use detsim_record::{MemberIndex, PerMember};
use detsim_settings::Flags;
use detsim_world::{Launch, Program, World};

use super::member::Member;

/// Builds a member's launch from its defaults, then the cluster's and its own flags, then the
/// statement's. Later flags override earlier ones. For an application, the launch has its program
/// instead, and `extra` is ignored.
pub fn launch(world: &dyn World, members: &[Member], index: MemberIndex, extra: &[Flag]) -> Launch {
    let member = &members[index];
    if let Some(settings) = &member.app {
        let mut program =
            Program { on: member.on, ..program(world, members, &member.name, settings) };
        super::kubernetes::equip(&mut program, member, members);
        return Launch { program: Some(Box::new(program)), ..Launch::default() };
    }
    let mut flags =
        if member.has_exact_flags { Flags::new() } else { default_flags(world, members, index) };
    let expanded =
        |(name, value): &(String, String)| (name.clone(), expand_for(world, members, index, value));
    overlay(&mut flags, member.flags.iter().map(expanded).collect());
    overlay(&mut flags, expand_flags(world, members, index, extra));
    member.with_effective_settings(Launch { flags, ..Launch::default() })
}

/// The flags that name a member, give it its URLs, and list the members of its cluster.
fn default_flags(world: &dyn World, members: &[Member], index: MemberIndex) -> Flags {
    let mut initial = Vec::new();
    for (other, peer) in members.indexed() {
        let is_peer = peer.is_in_configuration()
            && peer.next_generation() == members[index].next_generation();
        if other == index || is_peer {
            initial.push(initial_cluster_part(world, members, other));
        }
    }
    let flags = [
        ("name", members[index].name.clone()),
        ("data-dir", "data".to_owned()),
        ("listen-peer-urls", world.peer_url(index)),
        ("initial-advertise-peer-urls", world.peer_url(index)),
        ("listen-client-urls", world.client_url(index)),
        ("advertise-client-urls", world.client_url(index)),
        ("initial-cluster", initial.join(",")),
    ];
    flags.map(|(name, value)| (name.to_owned(), value)).into()
}

/// Applies the `given` flags and environment variables on top of `flags`. Setting the flag `name`
/// removes an earlier `ETCD_NAME`, and the reverse. An entry whose own name is given again keeps
/// its position, and only gets the new value.
fn overlay(flags: &mut Flags, given: Flags) {
    // An old entry is replaced if its setting is given, but only under the other name.
    let is_replaced = |old: &str| {
        given.iter().all(|(new, _)| new != old)
            && given.iter().any(|(new, _)| setting(new) == setting(old))
    };
    flags.retain(|(name, _)| !is_replaced(name));
    for (name, value) in given {
        set_flag(flags, &name, value);
    }
}

/// The flags of a statement, with placeholders replaced for one member. Panics unless each flag has
/// a single value, as it does after `Runner::draw_flags`.
pub fn expand_flags(
    world: &dyn World,
    members: &[Member],
    index: MemberIndex,
    flags: &[Flag],
) -> Flags {
    let expanded = flags.iter().map(|Flag { name, choices }| {
        let [value] = choices.as_slice() else { unreachable!("`{name}` must have one value") };
        (name.clone(), expand_for(world, members, index, value))
    });
    expanded.collect()
}

/// Like [`expand`], and replaces `${name}` with a member's name.
pub fn expand_for(world: &dyn World, members: &[Member], index: MemberIndex, text: &str) -> String {
    expand(world, members, &text.replace(OWN_NAME, &members[index].name))
}

/// The member's previous launch, overridden by `flags`. A member that has never started gets its
/// default launch.
pub fn changed_launch(
    world: &dyn World,
    members: &[Member],
    index: MemberIndex,
    flags: &[Flag],
) -> Launch {
    if members[index].launch.is_none() {
        return launch(world, members, index, flags);
    }
    let mut again = members[index].relaunch();
    overlay(&mut again.flags, expand_flags(world, members, index, flags));
    members[index].with_effective_settings(again)
}

/// Replaces a flag's value, or appends the flag.
pub fn set_flag(flags: &mut Flags, name: &str, value: String) {
    match flags.iter_mut().find(|(known, _)| known == name) {
        Some((_, old)) => *old = value,
        None => flags.push((name.to_owned(), value)),
    }
}

/// The program of an `app` statement. Its endpoints are the members of the configuration.
fn program(world: &dyn World, members: &[Member], name: &str, settings: &Settings) -> Program {
    let inside = members.indexed().filter(|(_, member)| member.is_in_configuration());
    let endpoints: Vec<String> = inside.map(|(index, _)| world.client_url(index)).collect();
    let addresses: Vec<&str> =
        endpoints.iter().filter_map(|url| url.rsplit("://").next()).collect();
    let of_app =
        [(OWN_NAME, name), (ADDRESSES, &addresses.join(",")), (ENDPOINTS, &endpoints.join(","))]
            .map(|(placeholder, value)| (placeholder.to_owned(), value.to_owned()));
    let placeholders = Vec::from_iter(of_app.into_iter().chain(placeholders(world, members)));
    let command =
        apps::replace(settings.text("cmd").expect("the parser requires `cmd=`"), &placeholders);
    let apps::Command { environment, words: mut arguments } =
        apps::split(&command).expect("the parser has checked the command line");
    let files = settings.text("files").unwrap_or_default().split_terminator(',');
    let files = files.map(str::to_owned).collect();
    let cpus = settings.number("cpus").map(|count| count as u32);
    Program {
        name: arguments.remove(0),
        arguments,
        environment,
        files,
        placeholders,
        cpus,
        ..Program::default()
    }
}

/// A member's entries in `initial-cluster`, one for each of its peer URLs.
pub fn initial_cluster_part(world: &dyn World, members: &[Member], member: MemberIndex) -> String {
    let urls = advertised_peer_urls(world, members, member);
    let given_name =
        if members[member].has_exact_flags { members[member].setting("name") } else { None };
    let name = expand_for(world, members, member, given_name.as_deref().unwrap_or(OWN_NAME));
    let entries = urls.split(',').map(|url| format!("{name}={url}"));
    entries.collect::<Vec<String>>().join(",")
}

/// The peer URLs that a member advertises, separated by commas.
pub fn advertised_peer_urls(world: &dyn World, members: &[Member], member: MemberIndex) -> String {
    match members[member].setting("initial-advertise-peer-urls") {
        Some(urls) => expand_for(world, members, member, &urls),
        None => world.peer_url(member),
    }
}

/// Replaces `${n1.peer}` and `${n1.client}` with a member's URLs, and `${n1.host}` and `${n1.port}`
/// with the parts of its client URL.
pub fn expand(world: &dyn World, members: &[Member], text: &str) -> String {
    if text.contains("${") {
        apps::replace(text, &placeholders(world, members))
    } else {
        text.to_owned()
    }
}

/// The placeholders of all hosts, by their names and aliases, each with its value.
fn placeholders(world: &dyn World, members: &[Member]) -> Vec<(String, String)> {
    let mut all = Vec::new();
    for (index, member) in members.indexed() {
        let peer = world.peer_url(index);
        let client = world.client_url(index);
        let address = client.rsplit('/').next().and_then(|address| address.rsplit_once(':'));
        let (host, port) = address.unwrap_or_default();
        for name in member.names() {
            let parts = [("peer", &*peer), ("client", &client), ("host", host), ("port", port)];
            all.extend(
                parts.map(|(part, value)| (format!("${{{name}.{part}}}"), value.to_owned())),
            );
        }
    }
    all
}
