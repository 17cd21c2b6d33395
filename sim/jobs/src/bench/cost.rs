//! Estimates the CPU time of a simulated benchmark from its script alone, to warn the user before a
//! long one. The constants are rough, and were compared with only a few runs.

use detsim::language::Script;
use detsim::language::ast::{Origin, Statement};
use detsim::language::value::Settings;

/// The CPU seconds that one sandboxed member needs to start.
const CPU_S_PER_START: f64 = 0.3;
/// The CPU seconds of one member for each simulated second.
const CPU_S_PER_SECOND: f64 = 0.02;
/// The CPU seconds of one member for each request to the cluster.
const CPU_S_PER_REQUEST: f64 = 2.5e-4;
/// The CPU seconds of one member for each byte of a value.
const CPU_S_PER_BYTE: f64 = 2e-8;
/// detcd in the loop world needs this fraction of a sandboxed member's CPU time.
pub(super) const LOOP_SHARE: f64 = 0.15;
/// A guess at the requests per second of one client in a closed loop.
const CLIENT_RATE: u64 = 60;
/// The most requests per second that the clients of a closed loop are assumed to send.
const CLOSED_LOOP_RATE: u64 = 30_000;
/// The most bytes per second that the clients of a closed loop are assumed to send.
const CLOSED_LOOP_BYTES: u64 = 200 << 20;
/// A ramp is followed by constant loads. Together they cost about this many times as much as the
/// ramp alone.
const RAMP_FACTOR: f64 = 5.0;

/// The requests per second of a workload. For a ramp, it includes [`RAMP_FACTOR`]. `settings` lack
/// the workload's defaults, so any workload without a written `rate=` is estimated as a closed
/// loop, by default of one client.
fn rate(settings: &Settings) -> f64 {
    match (settings.ramp("rate"), settings.number("clients")) {
        (Some((from, to)), _) if from != to => RAMP_FACTOR * from.midpoint(to) as f64,
        (Some((rate, _)), _) => rate as f64,
        // In a closed loop, the clients' number sets the rate until the cluster is saturated, by
        // either the requests or their bytes.
        (None, clients) => {
            let most = CLOSED_LOOP_BYTES / settings.number("size").unwrap_or(1).max(1);
            clients.unwrap_or(1).saturating_mul(CLIENT_RATE).min(CLOSED_LOOP_RATE).min(most) as f64
        }
    }
}

/// The estimated CPU seconds of one run with sandboxed members.
pub(super) fn seconds(script: &Script) -> f64 {
    let mut cluster_size = 0;
    // `per_member` is the CPU time of one member so far. `per_second` is what each further
    // simulated second adds to it, under the workloads that have started.
    let mut per_second = CPU_S_PER_SECOND;
    let mut per_member = CPU_S_PER_START;
    for step in script.steps() {
        match step.statement {
            Statement::Cluster { members, .. } => cluster_size += members.len(),
            Statement::Preload(Origin::Generated { bytes, .. }) => {
                per_member += *bytes as f64 * CPU_S_PER_BYTE
            }
            Statement::Workload(named) => {
                let bytes = named.settings.number("size").unwrap_or(0) as f64;
                per_second += rate(&named.settings) * (CPU_S_PER_REQUEST + bytes * CPU_S_PER_BYTE);
            }
            Statement::Run(time) | Statement::Wait(time) | Statement::WarmUp(time) => {
                per_member += time.as_secs_f64() * per_second
            }
            // The estimate leaves out faults, expectations, and the time that they take.
            _ => {}
        }
    }
    cluster_size as f64 * per_member
}

/// A warning about runs that need this many CPU seconds. `None` if that is less than 20.
pub(super) fn warning(seconds: f64) -> Option<String> {
    let time = match seconds {
        ..20.0 => return None,
        // The time is rounded to tens of seconds.
        ..100.0 => format!("{:.0}0 s", seconds / 10.0),
        ..6_000.0 => format!("{:.0} min", seconds / 60.0),
        _ => format!("{:.0} h", seconds / 3_600.0),
    };
    Some(format!(
        "This will take roughly {time} of CPU time. To reduce that, use fewer --seeds or a \
         shorter --time."
    ))
}

#[cfg(test)]
mod tests {
    use detsim::run::Registry;

    use super::*;

    #[test]
    fn only_a_long_benchmark_gets_a_warning() {
        let warning = |load: &str| {
            let script = Registry::BUILT_IN
                .parse("", &format!("cluster a b c\nworkload kv {load}\nrun 60s"))
                .unwrap();
            warning(seconds(&script))
        };
        assert_eq!(warning("rate=100/s"), None);
        for load in ["rate=8000/s", "clients=100", "rate=50/s size=1MB"] {
            assert!(warning(load).is_some_and(|text| text.contains(" min ")), "{load}");
        }
    }
}
