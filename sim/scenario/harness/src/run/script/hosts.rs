//! Configures hosts and clients: their flags, addresses, files and certificates.

use std::net::Ipv4Addr;
use std::time::Duration;

use detsim_kernel::seed::Draw;
use detsim_language::ast::{Configuration, Content, Statement, Target, Targets};
use detsim_language::fault::{Certificate, End, Installed};
use detsim_language::flags::SERVER;
use detsim_language::value::Settings;
use detsim_record::MemberIndex;
use detsim_record::text;

use crate::cluster::certificates::{YEAR, validity};
use crate::cluster::launch::{expand, expand_flags, expand_for, set_flag};
use crate::run::runner::Runner;
use crate::run::supervisor;
use crate::stop::Stop;

/// Executes a statement that configures hosts or clients. For the plan, it writes the resolved
/// targets, the random choices and the content of any file back into the statement.
pub fn configure(
    runner: &mut Runner<'_>,
    targets: &mut Targets,
    what: &mut Configuration,
) -> Result<(), Stop> {
    match what {
        Configuration::Flags(flags) => *flags = runner.draw_flags(flags, targets),
        Configuration::File(_, content) | Configuration::DiskFile(_, content) => inline(content)?,
        _ => {}
    }
    let has_clients = targets.contains(&Target::Clients);
    targets.retain(|target| *target != Target::Clients);
    let members = if targets.is_empty() { Vec::new() } else { runner.indices_of(targets)? };
    *targets = runner.cluster.named(&members);
    targets.extend(has_clients.then_some(Target::Clients));
    for end in members.iter().copied().map(End::Member).chain(has_clients.then_some(End::Clients)) {
        for item in apply(runner, end, what)? {
            runner.control().install(end, item)?;
        }
    }
    // A change before the first start is only setup, and needs no event in the history.
    if runner.cluster.has_started() {
        let description = match what {
            Configuration::File(path, _) | Configuration::DiskFile(path, _) => {
                format!("{path} is written")
            }
            what => Statement::Configure(targets.clone(), what.clone()).to_string(),
        };
        let mut control = runner.control();
        control.note_certificates();
        control.nemesis_event(members, description);
        control.note_healed();
    }
    Ok(())
}

/// Replaces the path of a local file with the file's text, so that the plan can be replayed without
/// the file.
fn inline(content: &mut Content) -> Result<(), Stop> {
    if let Content::From(file) = content {
        let read = text::read(file.as_ref(), text::bytes_max::SETTINGS);
        *content = Content::Text(read.map_err(|error| Stop::Harness(format!("{file}: {error}")))?);
    }
    Ok(())
}

/// Applies a configuration change to the runner's state of one host, or of the clients. Returns
/// what the world must install for it.
fn apply(runner: &mut Runner<'_>, end: End, what: &Configuration) -> Result<Vec<Installed>, Stop> {
    // The parser requires the paths of hosts. The clients have no files, so theirs are empty.
    let text = |settings: &Settings, name| settings.text(name).unwrap_or_default().to_owned();
    Ok(match (what, end) {
        (Configuration::Certificate(settings), _) => {
            let path = text(settings, "file");
            let key_path = text(settings, "key");
            vec![Installed::Certificate {
                path,
                key_path,
                certificate: issue(runner, end, settings),
            }]
        }
        (Configuration::Trust(settings), _) => {
            let path = text(settings, "file");
            let known = &runner.cluster.certificates.authorities;
            let authorities =
                text(settings, "authorities").split(',').map(|name| known[name].clone()).collect();
            vec![Installed::Trust { path, authorities }]
        }
        (_, End::Clients) => unreachable!("the parser allows clients only certificates"),
        (Configuration::Host(settings), End::Member(member)) => {
            configure_host(runner, member, settings)?
        }
        (Configuration::Endpoint(url), _) => vec![Installed::Endpoint(url.clone())],
        (Configuration::Supervisor(settings), End::Member(member)) => {
            supervisor::supervise(runner, member, settings)?;
            Vec::new()
        }
        (Configuration::Probe(settings), End::Member(member)) => {
            supervisor::add_probe(runner, member, settings)?;
            Vec::new()
        }
        (Configuration::DiskFile(path, content), End::Member(member)) => {
            let Content::Text(text) = content else { unreachable!("it was inlined") };
            let done =
                runner.sidecars()?.write_file(path, text, member).map_err(Stop::Impossible)?;
            runner.pass(done.since(runner.world.now()))?;
            Vec::new()
        }
        (Configuration::Flags(flags), End::Member(member)) => {
            let expanded = expand_flags(runner.world, &runner.cluster.members, member, flags);
            for (name, value) in expanded {
                set_flag(&mut runner.cluster[member].flags, &name, value.clone());
                set_flag(&mut runner.cluster[member].new_flags, &name, value);
            }
            Vec::new()
        }
        (Configuration::NoFlags, End::Member(member)) => {
            // The choice of the server is kept, because it is not a flag of etcd. A restart is not
            // affected, because it takes its flags from the previous launch and from `new_flags`.
            runner.cluster[member].flags.retain(|(name, _)| name == SERVER);
            Vec::new()
        }
        (Configuration::File(path, content), End::Member(member)) => {
            let before = runner.cluster[member].files.get(path).cloned().unwrap_or_default();
            let expanded = |text| expand_for(runner.world, &runner.cluster.members, member, text);
            let text = match content {
                Content::Text(text) => expanded(text),
                Content::Line(line) => format!("{before}{}\n", expanded(line)),
                Content::From(_) => unreachable!("it was inlined"),
            };
            runner.cluster[member].files.insert(path.clone(), text.clone());
            vec![Installed::File { path: path.clone(), text }]
        }
    })
}

/// Implements the statement `host`. The first of several addresses becomes the host's own. Fails if
/// the member is running.
fn configure_host(
    runner: &mut Runner<'_>,
    member: MemberIndex,
    settings: &Settings,
) -> Result<Vec<Installed>, Stop> {
    if runner.cluster[member].is_up() {
        return Err(Stop::Harness(
            "the host cannot be changed while its member is running: stop the member first"
                .to_owned(),
        ));
    }
    let mut items = Vec::new();
    if let Some(list) = settings.text("address") {
        let addresses: Vec<Ipv4Addr> =
            list.split(',').map(|it| it.parse().expect("the parser has read it")).collect();
        runner.cluster[member].address = Some(addresses[0].into());
        items.push(Installed::Addresses(addresses));
    }
    items.extend(settings.text("hostname").map(|name| Installed::Hostname(name.to_owned())));
    Ok(items)
}

/// Implements the statement `authority NAME [expires=TIME]`. An authority lasts ten years by
/// default.
pub fn declare_authority(runner: &mut Runner<'_>, name: &str, expires: Option<Duration>) {
    let authority = Certificate {
        common_name: name.to_owned(),
        valid: validity(runner.world.now(), expires.unwrap_or(YEAR * 10)),
        key: derive_key(runner, name),
        ..Certificate::default()
    };
    runner.cluster.certificates.authorities.insert(name.to_owned(), authority);
}

/// The certificate of a `certificate` statement. By default it is valid for its host's address.
fn issue(runner: &Runner<'_>, end: End, settings: &Settings) -> Certificate {
    let world = &*runner.world;
    let members = &runner.cluster.members;
    let (holder, address) = match end {
        End::Member(member) => {
            (&*members[member].name, runner.cluster.address_of(member).to_string())
        }
        End::Clients => ("clients", String::new()),
    };
    let expanded = |text: &str| match end {
        End::Member(member) => expand_for(world, members, member, text),
        End::Clients => expand(world, members, text),
    };
    let names = settings.text("names").map_or(address, expanded);
    let authority = settings.text("by").expect("the parser requires it");
    Certificate {
        common_name: expanded(settings.text("cn").unwrap_or_default()),
        names: names.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect(),
        usages: settings.words("usages").to_vec(),
        valid: validity(world.now(), settings.duration("expires").unwrap_or(YEAR)),
        key: derive_key(runner, &format!("{holder}/{}", settings.text("key").unwrap_or_default())),
        issuer: Some(Box::new(runner.cluster.certificates.authorities[authority].clone())),
    }
}

/// A private key that is derived from the seed and a name.
fn derive_key(runner: &Runner<'_>, name: &str) -> [u8; 32] {
    let mut stream = runner.streams.stream(&format!("keys/{name}"));
    std::array::from_fn(|_| stream.below(256) as u8)
}
