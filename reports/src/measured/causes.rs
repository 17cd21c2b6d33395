//! Explains the results of a benchmark: the effect of the leader's zone, the components of a
//! write's latency, and the resource that saturates.

use std::collections::BTreeMap;

use detsim_measure::benchmark::{DISK_SYNCS, Run, Subject, Unit, by_zone, median};
use detsim_measure::resources::{PARTS, Resource, Utilization, listed};
use detsim_measure::saturation::Saturation;

use super::show;
use crate::render::table::Table;

// The thresholds in this file are chosen margins. They select the advice, and affect no verdict.

/// Two zones count as equally good if their mean latencies differ by less than this percentage.
const ALIKE_PERCENT: f64 = 10.0;
/// A resource is saturated if it is busy for this share of the time.
const SATURATED: f64 = 0.85;
/// Reads count as limited by the network if the CPU is busy for less than this share of the time.
const IDLE: f64 = 0.5;
/// The disk or the CPU alone is the bottleneck if it is this many times as busy as the other.
const DOMINANT: f64 = 2.0;
/// The advice for a saturated CPU.
const MORE_CORES: &str = "more or faster cores";
/// The advice if the network is the bottleneck.
const NETWORK: &str = "The most useful change is shorter round trips to the leader and its quorum.";

/// A table of the medians for each zone in which the leader was placed. It has no rows if there is
/// only one such zone.
pub(super) fn zones(subject: &Subject) -> Table {
    let mut figures = vec![
        ("write.mean_ns", "write mean", Unit::Time),
        ("write.p50_ns", "write p50", Unit::Time),
        ("write.p99_ns", "write p99", Unit::Time),
        ("get.p50_ns", "get p50", Unit::Time),
        ("get.p99_ns", "get p99", Unit::Time),
        ("all.achieved_per_s", "achieved", Unit::Rate),
    ];
    figures.retain(|(key, ..)| subject.median(key).is_some());
    let mut table = Table::new(["leader in"])
        .numbers(["runs"])
        .numbers(figures.iter().map(|(_, name, _)| *name));
    let zones = by_zone(&subject.runs);
    if zones.len() < 2 {
        return table;
    }
    for (zone, in_zone) in zones {
        let medians = figures.iter().map(|&(key, _, unit)| {
            median(&in_zone, key).map_or_else(String::new, |median| show(unit, median))
        });
        table.labelled_row(
            format!("zone {zone}"),
            [in_zone.len().to_string()].into_iter().chain(medians),
        );
    }
    table
}

/// The percentage of the median write's latency that each of the [`PARTS`] takes, in the median
/// run. Returns `None` if no run measured these parts under a constant load without faults.
fn shares(subject: &Subject) -> Option<[f64; 4]> {
    let of_run = |run: &Run| {
        let parts = PARTS.map(|part| run.figures.get(&format!("write.{part}_ns")).copied());
        let [network, disk, computing, waiting] = parts.map(Option::flatten);
        Some([network?, disk?, computing?, waiting?])
    };
    // The marks of a run are its faults.
    let steady = subject.runs.iter().filter(|run| run.ramp.is_empty() && run.marks.is_empty());
    let mut runs = Vec::from_iter(steady.filter_map(of_run));
    runs.sort_by_key(|parts| parts.iter().sum::<f64>() as u64);
    let parts = runs.get(runs.len() / 2)?;
    Some(parts.map(|part| (100.0 * part / parts.iter().sum::<f64>()).round()))
}

/// A table whose only row shows the components of the median write's latency.
pub(super) fn parts(subject: &Subject) -> Table {
    let mut table = Table::new(["parts of"]).numbers(PARTS);
    if let Some(shares) = shares(subject) {
        table.labelled_row("the median write", shares.map(|share| show(Unit::Share, share)));
    }
    table
}

/// Names the bottleneck under a constant load, and the change that would help most. Returns `None`
/// if the hardware was not simulated, or if the measurements show no bottleneck.
pub(super) fn bottleneck(subject: &Subject) -> Option<String> {
    let utilizations =
        Vec::from_iter(subject.runs.iter().filter_map(|run| run.utilizations.as_deref()));
    if utilizations.is_empty() {
        return None;
    }
    let saturated = utilizations.into_iter().find_map(describe_saturated);
    let Some(shares @ [network, disk, computing, waiting]) = shares(subject) else {
        // Reads sync nothing, so if the CPU is mostly idle, their time goes into round trips.
        let only_reads = subject.requests_of("write").is_none();
        if saturated.is_none() && only_reads && subject.busy(Resource::Cpu) < IDLE {
            return Some(format!("The bottleneck is the network. {NETWORK}"));
        }
        return saturated;
    };
    // Check the network first: a disk at its IOPS limit may still add little to a long round trip.
    // Writes queue at the disk or at the CPU, so the time spent waiting is added to the larger of
    // those two shares.
    if network >= disk.max(computing) + waiting {
        return Some(format!(
            "The bottleneck is the network: round trips take {network}% of the median write. \
             {NETWORK}"
        ));
    }
    saturated.or_else(|| disk_or_cpu(subject, shares))
}

/// Names the bottleneck if writes mostly wait inside the members, but no resource is saturated.
/// Writes queue at the disk or at the CPU, so the busier of the two is blamed. Returns `None` if
/// the syncs were not measured.
fn disk_or_cpu(subject: &Subject, [_, disk, computing, waiting]: [f64; 4]) -> Option<String> {
    // The share of the time that the disk spends in syncs, which includes transferring the data.
    // The disk time of the median write serves as an estimate of how long one sync takes.
    let syncing = subject.median("write.disk_ns")? * subject.median(DISK_SYNCS)? / 1e9;
    let is_mostly_transfer = subject.busy(Resource::DiskBandwidth) > syncing / 2.0;
    let disk_change =
        if is_mostly_transfer { "more disk bandwidth" } else { "a disk that syncs faster" };
    let cpu_to_disk = subject.busy(Resource::Cpu) / syncing;
    let (resource, share, change) = if cpu_to_disk < 1.0 / DOMINANT {
        ("the disk", disk, disk_change.to_owned())
    } else if cpu_to_disk >= DOMINANT {
        ("the processor", computing, MORE_CORES.to_owned())
    } else {
        ("the disk with the processor", disk + computing, format!("{disk_change}, or {MORE_CORES}"))
    };
    Some(format!(
        "The bottleneck is {resource}: the median write spends {share}% of its time there, and \
         {waiting}% queued behind other requests. The most useful change is {change}."
    ))
}

/// Names the saturated resources, and says how to relieve the busiest. `all` must be sorted with
/// the busiest first. Returns `None` if no resource is saturated.
fn describe_saturated(all: &[Utilization]) -> Option<String> {
    let count = all.partition_point(|utilization| utilization.share >= SATURATED);
    let change = match all[..count].first()?.resource {
        Resource::Cpu => MORE_CORES.to_owned(),
        Resource::TcpWindow => "shorter round trips, or more connections".to_owned(),
        limit => format!("more {}", limit.name()),
    };
    Some(format!(
        "The load saturates {}. The most useful change is {change}.",
        listed(&all[..count])
    ))
}

/// Describes the saturation point of each run whose load was a ramp (a rising rate).
pub(super) fn saturation(subject: &Subject) -> Vec<String> {
    let mut sentences = Vec::from_iter(subject.runs.iter().flat_map(describe_saturation));
    // The sentence about a sustained load names no seed, so consecutive runs can repeat it.
    sentences.dedup();
    sentences
}

/// Says at which rate one run saturates, and why. The result is empty if the run had no ramp.
fn describe_saturation(run: &Run) -> Vec<String> {
    let rate = |rate: u64| show(Unit::Rate, rate as f64);
    const UNCLEAR: &str = "At that rate the backlog grew slowly, and a longer `--time` shows whether it \
        levels off";
    let point = match run.saturation {
        None => return Vec::new(),
        Some(Saturation::Above(sustained)) => {
            return vec![format!(
                "A constant load of {} is sustained, so the saturation point is above the ramp.",
                rate(sustained)
            )];
        }
        Some(Saturation::Below(overloading)) if run.may_level_off => {
            format!("perhaps at {} or below. {UNCLEAR}", rate(overloading))
        }
        Some(Saturation::Between { sustained, overloading }) if run.may_level_off => {
            format!("above {}, and perhaps at {}. {UNCLEAR}", rate(sustained), rate(overloading))
        }
        Some(Saturation::Below(overloading)) => format!(
            "below the ramp: the backlog of requests keeps growing even at {}",
            rate(overloading)
        ),
        Some(Saturation::Between { sustained, overloading }) => format!(
            "at {}, where the backlog keeps growing. It sustains {}",
            rate(overloading),
            rate(sustained)
        ),
    };
    let zone = run.leader_zone.as_ref().map(|zone| format!(" and the leader in zone {zone}"));
    let zone = zone.unwrap_or_default();
    vec![
        format!("With seed {}{zone}, the cluster saturates {point}.", run.seed),
        describe_limit(run),
    ]
}

/// Says what limits a run's throughput at its saturation point.
fn describe_limit(run: &Run) -> String {
    let Some(all) = &run.utilizations else {
        return "Only a simulated run can show which resource saturates.".to_owned();
    };
    if let Some(sentence) = describe_saturated(all) {
        return sentence;
    }
    let mut text = match &run.usual_error {
        Some(error) => format!("Requests fail with `{error}`."),
        None => "No resource is saturated: the server is limited by its stages waiting for each \
                 other."
            .to_owned(),
    };
    if let Some(busiest) = all.get(..1) {
        text += &format!(" The busiest resource is {}.", listed(busiest));
    }
    text
}

/// Recommends a zone for the leader, if the runs have tried several zones.
pub(super) fn placement(subject: &Subject) -> Option<String> {
    let zones = by_zone(&subject.runs);
    if zones.len() < 2 {
        return None;
    }
    advice(&zones, "write").or_else(|| advice(&zones, "get"))
}

/// Recommends the leader's zone for one kind of request, or returns `None` unless every zone had
/// such requests. It compares means, because the distribution has one peak per zone and a median
/// would jump between the peaks.
fn advice(zones: &BTreeMap<&str, Vec<Run>>, kind: &str) -> Option<String> {
    let means = zones
        .iter()
        .map(|(zone, in_zone)| Some((median(in_zone, &format!("{kind}.mean_ns"))?, *zone)));
    let means: Vec<(f64, &str)> = means.collect::<Option<_>>()?;
    let best = means.iter().map(|(mean, _)| *mean).reduce(f64::min)?;
    let &(worst, avoided) = means.iter().max_by(|(one, _), (other, _)| one.total_cmp(other))?;
    let good_max = (1.0 + ALIKE_PERCENT / 100.0) * best;
    let good =
        Vec::from_iter(means.iter().filter(|(mean, _)| *mean <= good_max).map(|(_, zone)| *zone));
    if good.len() == means.len() {
        return Some(format!(
            "The leader's zone changes the mean {kind} latency by less than {ALIKE_PERCENT}%."
        ));
    }
    let [best, worst] = [best, worst].map(|mean| show(Unit::Time, mean));
    Some(format!(
        "Keep the leader in zone {}, with `etcdctl move-leader`: the mean {kind} takes {best} \
         there, and {worst} in zone {avoided}.",
        good.join(" or ")
    ))
}
