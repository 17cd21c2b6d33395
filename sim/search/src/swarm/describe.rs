//! Says what a generated scenario has: in its header, and in the statistics of a sweep.

use std::time::Duration;

use detsim_language::ast::Named;
use detsim_language::value::show_duration;

use super::profiles::SwarmProfile;
use super::timing::Timing;

fn listed(named: &[Named]) -> String {
    let kinds: Vec<&str> = named.iter().map(|named| named.kind.as_str()).collect();
    match kinds.split_last() {
        Some((last, [])) => (*last).to_owned(),
        Some((last, rest)) => format!("{} and {last}", rest.join(", ")),
        None => "nothing".to_owned(),
    }
}

pub fn members(size: usize) -> String {
    if size == 1 { "1 member".to_owned() } else { format!("{size} members") }
}

pub fn story(
    seed: u64,
    size: usize,
    profiles: &[&SwarmProfile],
    workloads: &[Named],
    nemeses: &[Named],
    faults: Duration,
) -> String {
    let load = listed(workloads);
    let under = listed(nemeses);
    let size = members(size);
    let lasts = show_duration(faults);
    let names = Vec::from_iter(profiles.iter().map(|it| it.name.replace(' ', "-"))).join(", ");
    let from = if names.is_empty() { names } else { format!(" Profiles: {names}.") };
    match workloads.is_empty() && nemeses.is_empty() {
        true => format!("Drawn with seed {seed}: {size}.{from}"),
        false => format!("Drawn with seed {seed}: {size}, {load} under {under} for {lasts}.{from}"),
    }
}

pub fn features(
    size: usize,
    workloads: &[Named],
    nemeses: &[Named],
    timing: &Timing,
    phases: u32,
) -> Vec<String> {
    let mut features = vec![members(size)];
    features.extend(workloads.iter().map(|named| format!("workload {}", named.kind)));
    features.extend(nemeses.iter().map(|named| format!("nemesis {}", named.kind)));
    let election = timing.election_ms;
    let timeout = timing.timeout_ms;
    features.push(format!("election-timeout {election}ms"));
    features.push(format!("client-timeout {timeout}ms"));
    features.extend((phases > 1).then(|| "two spells of faults".to_owned()));
    features
}
