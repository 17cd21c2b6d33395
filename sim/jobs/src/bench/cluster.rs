//! Describes the cluster that a benchmark measures: its zones, links, disks, processors and data.

use std::path::PathBuf;
use std::time::Duration;

use crate::engine::{Usage, shown};
use detsim::language::value::{Value, show_duration, show_percent, show_size};
use detsim::run::CpuCosts;
use detsim_record::words::counted;

use super::deployed::Deployed;
use super::processor::Processor;
use crate::engine::disks::{Disk, usual_disks};

/// The options that describe a cluster. The default is three members in one data centre.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterOptions {
    /// The name of each zone, and the number of its members, which must be at least 1.
    pub zones: Vec<(String, usize)>,
    /// The number of members, which are spread evenly over the zones. It replaces their own numbers.
    pub members: Option<usize>,
    /// The members and flags of deployment files, in place of plain members.
    pub deployed: Option<Deployed>,
    /// Round-trip times, as `ping` shows them.
    pub rtt: Vec<(Distance, Duration)>,
    /// The zone of the clients. `None` means that they are next to every member.
    pub client_zone: Option<String>,
    /// The disk of each member.
    pub disk: Disk,
    /// The probability, in parts of 10,000, that a message or a sync takes twice as long. The time
    /// may double again with the same probability.
    pub tail: Option<u32>,
    /// The number of cores of each host. Only real servers are affected by cores.
    pub cores: Option<u32>,
    /// The speed of those cores.
    pub cpu: Option<Processor>,
    /// The data with which the cluster begins.
    pub preload: Option<Preload>,
    /// Flags of etcd for each member, such as `snapshot-count=5000`.
    pub flags: Vec<String>,
}

/// The hosts between which a round-trip time applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Distance {
    /// Hosts within one zone. It also applies between members and clients that have no zone.
    Local,
    /// Two zones, whose names are joined by a hyphen.
    Pair(String),
    /// All pairs of zones that have no time of their own. If there is only one zone, the time
    /// applies within that zone.
    Others,
}

/// The data with which a cluster begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Preload {
    /// Generated keys with this total size in bytes.
    Bytes(u64),
    /// Likewise, with values of `each` bytes.
    #[allow(missing_docs, reason = "the variant names them")]
    Values { bytes: u64, each: u64 },
    /// The content of this snapshot file.
    Snapshot(PathBuf),
}

impl Preload {
    fn statement(&self) -> Result<String, Usage> {
        match self {
            Preload::Bytes(bytes) => Ok(format!("preload {}", show_size(*bytes))),
            Preload::Values { bytes, each } => {
                Ok(format!("preload {} size={each}", show_size(*bytes)))
            }
            Preload::Snapshot(file) if file.is_file() => {
                Ok(format!("preload file={}", Value::Text(file.display().to_string())))
            }
            Preload::Snapshot(file) => Err(Usage(format!(
                "--preload: expected a size like `100MB` or a snapshot file, but there is no \
                 file {}",
                shown(file)
            ))),
        }
    }
}

impl ClusterOptions {
    /// Whether the disk comes from a file of measurements, and the round trips are given.
    pub(super) fn is_measured(&self) -> bool {
        self.disk.has_file() && !self.rtt.is_empty()
    }

    /// The last round-trip time that was given for a distance.
    fn rtt_of(&self, distance: &Distance) -> Option<Duration> {
        self.rtt.iter().rfind(|(given, _)| given == distance).map(|(_, time)| *time)
    }
}

/// Hosts that are near each other.
#[derive(Clone)]
pub(super) struct Zone {
    pub name: String,
    pub hosts: Vec<String>,
}

/// The round-trip time between two zones.
struct Link {
    /// The indices of the zones.
    ends: [usize; 2],
    rtt: Duration,
}

impl Link {
    /// Whether this link is between the two zones, in either order.
    fn joins(&self, zones: [usize; 2]) -> bool {
        zones.iter().all(|zone| self.ends.contains(zone))
    }
}

/// A cluster, translated into the statements of a scenario.
pub(super) struct Cluster {
    /// The zones that have members.
    pub zones: Vec<Zone>,
    /// Whether the cluster has several zones with round-trip times between them.
    pub is_spread: bool,
    /// Whether the zones differ in size or distance, so that the leader's zone affects the figures.
    pub is_unequal: bool,
    /// The comments with which a scenario must begin, because they select its world.
    pub header: Vec<String>,
    /// The lines that declare the members.
    declaration: Vec<String>,
    /// The user's flags, each preceded by a space.
    flags: String,
    is_deployed: bool,
    /// The statements that follow, which describe the hardware and the data, and start the members.
    setup: Vec<String>,
}

impl Cluster {
    /// Checks the options, and reads the files that they name.
    ///
    /// # Errors
    ///
    /// If a zone is unknown or named twice, a round-trip time is missing, a file cannot be used,
    /// or the speed of the processor has not been fitted.
    pub fn of(options: &ClusterOptions) -> Result<Cluster, Usage> {
        let zones = zones(options)?;
        if let Some(deployed) = options.deployed.as_ref().filter(|_| !options.flags.is_empty()) {
            deployed.require_flags("--flag")?;
        }
        // The places are the zones with the clients added. Links are made between places.
        let places = with_clients(&zones, options.client_zone.as_ref());
        let members = Vec::from_iter(zones.iter().flat_map(|zone| &zone.hosts).map(String::as_str));
        let declaration = declaration(options, &members, &places)?;
        let flags = options.flags.iter().map(|flag| format!(" {}", flag.trim_start_matches('-')));

        let mut setup = Vec::new();
        let tail =
            options.tail.map(|tail| format!(" tail={}", show_percent(tail))).unwrap_or_default();
        if options.tail.is_some() && members.len() > 1 {
            setup.push(format!("link all | all{tail} usual"));
        }
        let links = links(&places, places.len() > zones.len(), options)?;
        for Link { ends, rtt } in &links {
            let [one, other] = ends.map(|place| places[place].hosts.join(" "));
            let latency = show_duration(*rtt / 2);
            setup.push(format!("link {one} | {other} latency={latency}{tail} usual"));
        }

        let is_spread = !links.is_empty() && zones.len() > 1;
        let is_symmetric = options.client_zone.is_none()
            && links.iter().all(|link| link.rtt == links[0].rtt)
            && zones.iter().all(|zone| zone.hosts.len() == zones[0].hosts.len());
        setup.extend(usual_disks(options.disk.model(options.tail)?));
        setup.extend(options.cores.map(|cores| format!("processor all cores={cores}")));
        setup.extend(options.preload.as_ref().map(Preload::statement).transpose()?);
        match &options.deployed {
            Some(deployed) => setup.extend(deployed.start.iter().cloned()),
            None => setup.extend(["start all", "expect all ready within=10m"].map(str::to_owned)),
        }
        Ok(Cluster {
            zones,
            is_spread,
            is_unequal: is_spread && !is_symmetric,
            header: options.deployed.as_ref().map(|it| it.header.clone()).unwrap_or_default(),
            declaration,
            flags: flags.collect(),
            is_deployed: options.deployed.is_some(),
            setup,
        })
    }

    /// Whether the cluster has a member with this name.
    pub fn has(&self, member: &str) -> bool {
        self.zones.iter().flat_map(|zone| &zone.hosts).any(|name| name == member)
    }

    /// The number of members.
    pub fn size(&self) -> usize {
        self.zones.iter().map(|zone| zone.hosts.len()).sum()
    }

    /// The statements that declare and start the cluster. `flags` are extra flags of etcd, each
    /// preceded by a space.
    pub fn statements(&self, flags: &str) -> Vec<String> {
        let (mut lines, flags) = (self.declaration.clone(), format!("{}{flags}", self.flags));
        if !self.is_deployed {
            lines.last_mut().expect("the last one is `cluster`").push_str(&flags);
        } else if !flags.is_empty() {
            let members = self.zones.iter().flat_map(|zone| &zone.hosts);
            lines.extend(members.map(|member| format!("flags {member}{flags}")));
        }
        lines.extend(self.setup.iter().cloned());
        lines
    }
}

/// The `option` statements of the processors and the local links, and the `cluster` statement.
/// `places` are the zones including that of the clients.
fn declaration(
    options: &ClusterOptions,
    members: &[&str],
    places: &[Zone],
) -> Result<Vec<String>, Usage> {
    let mut lines = Vec::new();
    if let Some(cpu) = &options.cpu {
        lines.push(CpuCosts::statement(cpu.percent()?));
    }
    let mut local_rtt = options.rtt_of(&Distance::Local);
    if places.len() == 1 {
        local_rtt = local_rtt.or(options.rtt_of(&Distance::Others));
    }
    if let Some(rtt) = local_rtt {
        // Each direction takes half of the round trip, give or take a fifth of that.
        lines.push(format!("option latency={}", Value::Span(rtt * 2 / 5, rtt * 3 / 5)));
    }
    match &options.deployed {
        Some(deployed) => lines.extend(deployed.declarations.iter().cloned()),
        None => lines.push(format!("cluster {}", members.join(" "))),
    }
    Ok(lines)
}

/// Distributes the members over the zones, in order. Plain ones are named `n1`, `n2` and so on.
fn zones(options: &ClusterOptions) -> Result<Vec<Zone>, Usage> {
    let deployed = options.deployed.as_ref().map(|it| &it.members);
    let mut counts = options.zones.clone();
    let mut total = options.members;
    if counts.is_empty() {
        counts.extend(["a", "b", "c"].map(|name| (name.to_owned(), 1)));
        total = total.or(deployed.map(Vec::len));
    }
    if let Some(total) = total {
        let zones = counts.len();
        for (index, (_, count)) in counts.iter_mut().enumerate() {
            *count = total / zones + usize::from(index < total % zones);
        }
        counts.retain(|(_, count)| *count > 0);
    }
    let total: usize = counts.iter().map(|(_, count)| count).sum();
    let plain = Vec::from_iter((1..=total).map(|number| format!("n{number}")));
    let names = deployed.unwrap_or(&plain);
    if names.len() != total {
        let has = counted(names.len(), "members");
        return Err(Usage(format!(
            "the files have {has}, but the options describe {total}. To compare sizes, leave out the \
             files, and give their settings with --flag"
        )));
    }
    let mut names = names.iter().cloned();
    let mut zones = Vec::<Zone>::new();
    for (name, count) in counts {
        if zones.iter().any(|zone| zone.name == name) {
            return Err(Usage(format!(
                "--zones: the zone `{name}` is named twice; name each zone once"
            )));
        }
        zones.push(Zone { name, hosts: names.by_ref().take(count).collect() });
    }
    Ok(zones)
}

/// Adds the host `clients` to `client_zone`. If no member is in that zone, the zone is added too.
fn with_clients(zones: &[Zone], client_zone: Option<&String>) -> Vec<Zone> {
    let mut places = zones.to_vec();
    let Some(client_zone) = client_zone else { return places };
    let clients = "clients".to_owned();
    match places.iter_mut().find(|zone| zone.name == *client_zone) {
        Some(zone) => zone.hosts.push(clients),
        None => places.push(Zone { name: client_zone.clone(), hosts: vec![clients] }),
    }
    places
}

/// The indices of each pair of zones.
fn pairs(zones: &[Zone]) -> impl Iterator<Item = [usize; 2]> {
    (0..zones.len()).flat_map(|other| (0..other).map(move |one| [one, other]))
}

/// The link of each pair of zones, or no link if all hosts are in one data centre. They are if no
/// time between zones is given, unless the clients are remote: in a zone that has no members.
fn links(
    zones: &[Zone],
    are_clients_remote: bool,
    options: &ClusterOptions,
) -> Result<Vec<Link>, Usage> {
    let mut links = Vec::<Link>::new();
    for (distance, rtt) in &options.rtt {
        let Distance::Pair(pair) = distance else { continue };
        let ends = ends_of(pair, zones)?;
        // The last time that is given for a pair applies.
        links.retain(|link| !link.joins(ends));
        links.push(Link { ends, rtt: *rtt });
    }
    for ends in pairs(zones) {
        if links.iter().any(|link| link.joins(ends)) {
            continue;
        }
        if let Some(rtt) = options.rtt_of(&Distance::Others) {
            links.push(Link { ends, rtt });
        } else if are_clients_remote || !links.is_empty() {
            // A missing time would be that of a local link, and so make the cluster look too fast.
            let pair = ends.map(|end| zones[end].name.as_str()).join("-");
            return Err(Usage(format!(
                "--rtt: the zones `{pair}` have no round-trip time; add one, as in `{pair}=2ms`, \
                 or end the list with a time for all other pairs"
            )));
        }
    }
    Ok(links)
}

/// The indices of the two zones that a name like `a-b` joins.
fn ends_of(pair: &str, zones: &[Zone]) -> Result<[usize; 2], Usage> {
    let find = |name: &str| zones.iter().position(|zone| zone.name == name);
    // Zone names may contain hyphens, so try each hyphen, and prefer a split into two known zones.
    let splits = pair.match_indices('-').map(|(at, _)| (&pair[..at], &pair[at + 1..]));
    let best = splits.max_by_key(|(one, other)| (find(one).is_some(), find(other).is_some()));
    let Some((one, other)) = best.filter(|(one, other)| one != other) else {
        return Err(Usage(format!(
            "--rtt: `{pair}` is not a pair of zones like `a-b`; for the time within a zone, write \
             `local=`"
        )));
    };
    let index_of = |zone| {
        find(zone).ok_or_else(|| {
            Usage(format!("--rtt: there is no zone `{zone}`; name the zones with --zones"))
        })
    };
    Ok([index_of(one)?, index_of(other)?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_spread_evenly_over_the_zones() {
        let sizes = |members, given: &[(&str, usize)]| {
            let given = given.iter().map(|&(name, count)| (name.to_owned(), count)).collect();
            let options = ClusterOptions { members, zones: given, ..ClusterOptions::default() };
            Vec::from_iter(zones(&options).unwrap().iter().map(|zone| zone.hosts.len()))
        };
        assert_eq!(sizes(Some(5), &[]), [2, 2, 1]);
        assert_eq!(sizes(Some(1), &[]), [1]);
        assert_eq!(sizes(Some(5), &[("x", 1), ("y", 2)]), [3, 2]);
        assert_eq!(sizes(None, &[("x", 1), ("y", 2)]), [1, 2]);
    }

    #[test]
    fn the_zone_of_the_clients_needs_a_time_to_every_other_zone() {
        let rtt = |pair: &str| (Distance::Pair(pair.to_owned()), Duration::from_millis(5));
        let options = ClusterOptions {
            zones: vec![("a".to_owned(), 2), ("b".to_owned(), 1)],
            rtt: vec![rtt("a-b"), rtt("far-a"), rtt("a-far")],
            client_zone: Some("far".to_owned()),
            ..ClusterOptions::default()
        };
        let Err(Usage(why)) = Cluster::of(&options) else { panic!("`far-b` is missing") };
        assert!(why.contains("`b-far` have no round-trip time"), "{why}");
    }
}
