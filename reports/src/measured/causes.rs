//! What decides the figures of a benchmark: the leader's zone, the parts of a write's latency, and
//! the resource that saturates.

use std::collections::BTreeMap;

use detsim_measure::benchmark::{Run, Subject, Unit};
use detsim_measure::resources::{PARTS, listed, saturated};
use detsim_measure::saturation::Saturation;
use detsim_record::words::and;

use super::show;
use crate::render::table::{Cell, Column, Table};

/// Zones whose means differ by less than this factor are equally good.
const ALIKE: f64 = 1.1;

/// The medians for each zone of the leader, if there are several.
pub(super) fn zones(subject: &Subject) -> Table {
    let mut figures = vec![
        ("write.mean_ns", "write mean", Unit::Time),
        ("write.p50_ns", "write p50", Unit::Time),
        ("write.p99_ns", "write p99", Unit::Time),
        ("get.p50_ns", "get p50", Unit::Time),
        ("get.p99_ns", "get p99", Unit::Time),
        ("all.achieved_per_s", "achieved", Unit::Rate),
    ];
    figures.retain(|(key, ..)| subject.estimate(key).is_some());
    let columns = figures.iter().map(|(_, name, _)| Column::number(*name));
    let mut table =
        Table::new([Column::text("leader in"), Column::number("runs")].into_iter().chain(columns));
    let zones = subject.by_zone();
    if zones.len() < 2 {
        return table;
    }
    for (zone, own) in &zones {
        let medians = figures.iter().map(|&(key, _, unit)| {
            own.estimate(key).map_or_else(String::new, |found| show(unit, found.median))
        });
        let cells = [format!("zone {zone}"), own.runs.len().to_string()].into_iter().chain(medians);
        table.row(Vec::from_iter(cells.map(Cell::from)));
    }

    table
}

/// The parts of the median write, from the median run of each zone of the leader.
pub(super) fn parts(subject: &Subject) -> Table {
    let columns = PARTS.into_iter().chain(["total"]).map(Column::number);
    let mut table = Table::new([Column::text("median write")].into_iter().chain(columns));
    let of_run = |run: &Run| {
        PARTS
            .iter()
            .map(|part| *run.figures.get(&format!("write.{part}_ns"))?)
            .collect::<Option<Vec<f64>>>()
    };
    for (zone, own) in subject.by_zone() {
        let steady = own.runs.iter().filter(|run| run.ramp.is_empty() && run.marks.is_empty());
        let mut runs = Vec::from_iter(steady.filter_map(of_run));
        runs.sort_by_key(|parts| parts.iter().sum::<f64>() as u64);
        let Some(parts) = runs.get(runs.len() / 2) else { continue };
        let name =
            if zone.is_empty() { "estimated".to_owned() } else { format!("leader in {zone}") };
        let times = parts.iter().copied().chain([parts.iter().sum()]);
        let times =
            times.map(|time| if time == 0.0 { "-".to_owned() } else { show(Unit::Time, time) });
        table.row(Vec::from_iter([name].into_iter().chain(times).map(Cell::from)));
    }
    table
}

/// What the figures come to: where the leader should be, and what saturates.
pub(super) fn conclusions(subject: &Subject) -> Vec<String> {
    let zones = subject.by_zone();
    let advice = advice(&zones, "write").or_else(|| advice(&zones, "get"));
    advice.filter(|_| zones.len() > 1).into_iter().chain(saturation(subject)).collect()
}

/// Sentences on the saturation point of each run, or else on a resource that the load saturates.
fn saturation(subject: &Subject) -> Vec<String> {
    let of_ramp = |run: &Run| {
        let found = match run.saturation? {
            Saturation::Above(rate) => {
                return Some(format!(
                    "A constant {rate}/s holds, so saturation is above the ramp."
                ));
            }
            Saturation::Below(rate) => {
                format!("the backlog keeps growing even at a constant {rate}/s")
            }
            Saturation::Between(holds, grows) => {
                format!("a constant {holds}/s holds, and at {grows}/s the backlog keeps growing")
            }
        };
        let zone = run.leader_zone.iter().map(|zone| format!("the leader in zone {zone}"));
        let which = and(Vec::from_iter([format!("Seed {}", run.seed)].into_iter().chain(zone)));
        Some(format!("{which}: {found}.\n  {}", bottleneck(run)))
    };
    let mut sentences = Vec::from_iter(subject.runs.iter().filter_map(of_ramp));
    sentences.dedup();
    if sentences.is_empty() {
        sentences.extend(subject.runs.iter().find_map(|run| saturated(run.utilizations.as_ref()?)));
    }
    sentences
}

fn bottleneck(run: &Run) -> String {
    let Some(all) = &run.utilizations else {
        return "Which resource saturates is known only in a simulation.".to_owned();
    };
    saturated(all).unwrap_or_else(|| {
        let busiest =
            all.get(..1).map(|first| format!(" The busiest resource is {}.", listed(first)));
        let limit = match &run.usual_error {
            Some(error) => format!("Requests fail with `{error}`."),
            None => {
                "The limit is the server's pipeline, whose stages wait for each other.".to_owned()
            }
        };
        limit + &busiest.unwrap_or_default()
    })
}

/// Where the leader should be for a kind of request; `None` if there was no such request.
/// Latencies have a peak for each zone, between which a median would jump.
fn advice(zones: &BTreeMap<&str, Subject>, kind: &str) -> Option<String> {
    let means = zones
        .iter()
        .map(|(zone, own)| Some((own.estimate(&format!("{kind}.mean_ns"))?.median, *zone)));
    let means: Vec<(f64, &str)> = means.collect::<Option<_>>()?;
    let best = means.iter().map(|(mean, _)| *mean).reduce(f64::min)?;
    let &(worst, avoided) = means.iter().max_by(|one, other| one.0.total_cmp(&other.0))?;
    let good =
        Vec::from_iter(means.iter().filter(|(mean, _)| *mean <= ALIKE * best).map(|zone| zone.1));
    if good.len() == means.len() {
        return Some(format!("The mean {kind} differs by less than a tenth among these zones."));
    }
    let [best, worst] = [best, worst].map(|mean| show(Unit::Time, mean));
    Some(format!(
        "Keep the leader in zone {}, with `etcdctl move-leader`: the mean {kind} takes {best} \
         there, and {worst} in zone {avoided}.",
        good.join(" or ")
    ))
}
