//! Says where the time of a simulated load went: how busy each resource was, and what a write's
//! latency consists of.

use std::collections::BTreeMap;

use detsim_record::{HostUsage, MemberIndex, MemberName, Usage, words};

/// A kind of resource that can limit the throughput.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// A host's cores.
    Cpu,
    /// A connection's window. It is busy while the connection waits for it.
    TcpWindow,
    /// A disk's limit of requests per second.
    DiskIops,
    /// A disk's limit of bytes per second.
    DiskBandwidth,
    /// A link's limit of bytes per second.
    NetworkBandwidth,
}

impl Resource {
    /// The resource's name in a sentence.
    pub fn name(self) -> &'static str {
        match self {
            Resource::Cpu => "CPU",
            Resource::TcpWindow => "TCP window",
            Resource::DiskIops => "disk IOPS",
            Resource::DiskBandwidth => "disk bandwidth",
            Resource::NetworkBandwidth => "network bandwidth",
        }
    }
}

/// For what share of a period one resource was busy.
#[derive(Clone, Debug, PartialEq)]
pub struct Utilization {
    /// The kind of resource.
    pub resource: Resource,
    /// The resource's host or link, as a phrase: `of n1`, or `from n1 to n2`.
    pub place: String,
    /// The fraction of the period, from 0 to 1.
    pub share: f64,
}

/// Finds the busiest resource of each kind between two readings of the counters. The result is
/// sorted with the busiest first. A kind that was never busy is left out.
pub fn utilizations([first, last]: &[Usage; 2], members: &[MemberName]) -> Vec<Utilization> {
    let name = |host: usize| members.get(host).map_or("the clients", |name| &name.0);
    let period_ns = last.at.since(first.at).as_nanos().max(1) as f64;
    let mut busiest: BTreeMap<Resource, Utilization> = BTreeMap::new();
    let mut add = |resource, place: &str, before: u64, after: u64| {
        let share = after.saturating_sub(before) as f64 / period_ns;
        if share > busiest.get(&resource).map_or(0.0, |most| most.share) {
            busiest.insert(resource, Utilization { resource, place: place.to_owned(), share });
        }
    };
    for (host, (before, after)) in first.hosts.iter().zip(&last.hosts).enumerate() {
        let place = format!("of {}", name(host));
        let per_core = |host: &HostUsage| host.cpu_ns / u64::from(host.cores.max(1));
        add(Resource::Cpu, &place, per_core(before), per_core(after));
        add(Resource::DiskIops, &place, before.iops_ns, after.iops_ns);
        add(Resource::DiskBandwidth, &place, before.bandwidth_ns, after.bandwidth_ns);
        for (other, (before, after)) in before.links.iter().zip(&after.links).enumerate() {
            let place = format!("from {} to {}", name(host), name(other));
            add(Resource::NetworkBandwidth, &place, before.sending_ns, after.sending_ns);
            add(Resource::TcpWindow, &place, before.window_full_ns, after.window_full_ns);
        }
    }
    let mut all = Vec::from_iter(busiest.into_values());
    for utilization in &mut all {
        // An overloaded resource has accepted more work than fits into the period.
        utilization.share = utilization.share.min(1.0);
    }
    all.sort_by(|one, other| other.share.total_cmp(&one.share));
    all
}

/// Lists resources, as in `the CPU of n1 (97% busy) and the disk IOPS of n2 (20% busy)`.
pub fn listed(all: &[Utilization]) -> String {
    words::and(Vec::from_iter(all.iter().map(|Utilization { resource, place, share }| {
        format!("the {} {place} ({:.0}% busy)", resource.name(), 100.0 * share)
    })))
}

/// How much a disk wrote.
#[derive(Clone, Copy, Debug)]
pub struct DiskRates {
    /// The bytes written per second.
    pub bytes_per_s: f64,
    /// The syncs per second.
    pub syncs_per_s: f64,
}

/// The rates of the disk that wrote the most bytes per second. Returns `None` if no bytes were
/// written.
pub fn busiest_disk_rates([first, last]: &[Usage; 2]) -> Option<DiskRates> {
    let period_ns = last.at.since(first.at).as_nanos() as u64;
    let disks = first.hosts.iter().zip(&last.hosts).map(|(before, after)| {
        // An overloaded disk needs longer than the period to write what it received, so divide by
        // that time.
        let took_ns = period_ns.max(after.bandwidth_ns.saturating_sub(before.bandwidth_ns));
        let per_second = |count: u64| 1e9 * count as f64 / took_ns as f64;
        DiskRates {
            bytes_per_s: per_second(after.bytes.saturating_sub(before.bytes)),
            syncs_per_s: per_second(after.syncs.saturating_sub(before.syncs)),
        }
    });
    disks.filter(|disk| disk.bytes_per_s > 0.0).max_by_key(|disk| disk.bytes_per_s as u64)
}

/// The names of the parts of a write's latency.
pub const PARTS: [&str; 4] = ["network", "disk", "computing", "waiting"];

/// Splits the median latency of writes into [`PARTS`], in nanoseconds that add up to `median_ns`.
/// `entry_members` has the member that received each write near the median, and `served` counts all
/// requests of the period.
///
/// The network's part is the sum of three round trips: client to member, member to leader, and
/// leader to the last voter of the fastest quorum. The disk's part is one sync of average size, on
/// that voter or the leader, whichever is slower. Computing is the CPU time that these two members
/// spent per request. Waiting is the rest.
///
/// Returns `None` unless both readings have the same leader, and writes were served between them.
///
/// # Panics
///
/// If either reading lacks the host of a member or of the clients, or a link between them.
pub fn split_latency(
    [first, last]: &[Usage; 2],
    median_ns: u64,
    entry_members: &[MemberIndex],
    served: u64,
) -> Option<[u64; 4]> {
    let MemberIndex(leader) = last.leader.filter(|_| first.leader == last.leader)?;
    let hosts = &last.hosts;
    let one_way =
        |from: usize, to: usize| if from == to { 0 } else { hosts[from].links[to].latency_ns };
    let round_trip = |one, other| one_way(one, other) + one_way(other, one);
    // A quorum has the faster half of the voters, and one more.
    let mut voters = Vec::from_iter(last.voters.iter().map(|voter| voter.0));
    voters.sort_by_key(|voter| round_trip(leader, *voter) + hosts[*voter].sync_ns);
    let last_voter = *voters.get(voters.len() / 2)?;

    // The clients' host follows those of the members.
    let clients = hosts.len() - 1;
    let to_leader = entry_members
        .iter()
        .map(|member| round_trip(clients, member.0) + round_trip(member.0, leader));
    let network = to_leader.sum::<u64>().checked_div(entry_members.len() as u64)?
        + round_trip(leader, last_voter);

    let cpu_ns = |host: usize| hosts[host].cpu_ns.saturating_sub(first.hosts[host].cpu_ns);
    let total_cpu_ns = cpu_ns(leader) + if last_voter == leader { 0 } else { cpu_ns(last_voter) };

    let sync_ns = |host: usize| {
        let transfer_ns = hosts[host].bandwidth_ns.saturating_sub(first.hosts[host].bandwidth_ns);
        let syncs = hosts[host].syncs.saturating_sub(first.hosts[host].syncs);
        hosts[host].sync_ns + transfer_ns / syncs.max(1)
    };
    let disk = sync_ns(last_voter).max(sync_ns(leader));

    // The estimates can exceed the median, so each part gets at most what the earlier ones left.
    let network = network.min(median_ns);
    let disk = disk.min(median_ns - network);
    let computing = total_cpu_ns.checked_div(served)?.min(median_ns - network - disk);
    Some([network, disk, computing, median_ns - network - disk - computing])
}
