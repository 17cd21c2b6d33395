//! Describes a generated scenario, for its header comment and for the statistics of a sweep.

use std::time::Duration;

use detsim_language::ast::Named;
use detsim_language::value::show_duration;
use detsim_record::words::{and, counted};

use super::profiles::SwarmProfile;
use super::timing::Timing;

fn listed(named: &[Named]) -> String {
    if named.is_empty() {
        return "nothing".to_owned();
    }
    and(named.iter().map(|named| named.kind.clone()).collect())
}

/// The header comment of a generated scenario, whose fault phase lasts for the time `faults`.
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
    let size = counted(size, "members");
    let lasts = show_duration(faults);
    let names =
        Vec::from_iter(profiles.iter().map(|profile| profile.name.replace(' ', "-"))).join(", ");
    let from = if names.is_empty() { names } else { format!(" Profiles: {names}.") };
    if workloads.is_empty() && nemeses.is_empty() {
        format!("Generated from seed {seed}: {size}.{from}")
    } else {
        format!("Generated from seed {seed}: {size}, {load} under {under} for {lasts}.{from}")
    }
}

/// The features by which a sweep groups its statistics, such as `nemesis kill`.
pub fn features(
    size: usize,
    workloads: &[Named],
    nemeses: &[Named],
    timing: &Timing,
    phases: u32,
) -> Vec<String> {
    let mut features = vec![counted(size, "members")];
    features.extend(workloads.iter().map(|named| format!("workload {}", named.kind)));
    features.extend(nemeses.iter().map(|named| format!("nemesis {}", named.kind)));
    features.push(format!("election-timeout {}ms", timing.election_ms));
    features.push(format!("client-timeout {}ms", timing.timeout_ms));
    if phases > 1 {
        features.push("two fault phases".to_owned());
    }
    features
}
