//! Estimates the CPU time of a simulated benchmark from its script alone, to warn the user before a
//! long one. The constants are fitted to etcd 3.7 with one to five members, 10 to 16,000 requests a
//! second, and values of up to 128 KB.

use detsim::capability::Capability;
use detsim::language::Script;
use detsim::language::ast::{Named, Origin, Statement};
use detsim::workload::control_plane::OBJECT_BYTES;
use detsim::world::options::{CACHES, CONTROL_PLANE};

use crate::engine::Choice;

/// The CPU seconds that one sandboxed member needs to start.
const CPU_S_PER_START: f64 = 0.15;
/// The CPU seconds of one member for each simulated second.
const CPU_S_PER_SECOND: f64 = 0.008;
/// The CPU seconds of one member for each request to the cluster.
const CPU_S_PER_REQUEST: f64 = 4.5e-5;
/// The CPU seconds of one member for each batch of requests, which share their syncs and messages.
const CPU_S_PER_BATCH: f64 = 1.5e-4;
/// The most batches in a second.
const BATCH_RATE: f64 = 1_000.0;
/// The CPU seconds of one member for each byte of a value.
const CPU_S_PER_BYTE: f64 = 1.6e-8;
/// detcd in the loop world needs this fraction of a sandboxed member's CPU time.
const LOOP_SHARE: f64 = 0.2;
/// A guess at the requests per second of one client in a closed loop.
const CLIENT_RATE: u64 = 120;
/// The most requests per second that the clients of a closed loop are assumed to send.
const CLOSED_LOOP_RATE: u64 = 30_000;
/// The most bytes per second that the clients of a closed loop are assumed to send.
const CLOSED_LOOP_BYTES: u64 = 200 << 20;

/// The CPU seconds that a workload costs one member in a simulated second. Its settings lack the
/// defaults, so one without a written `rate=` is estimated as a closed loop, by default of one client.
fn per_second_of(Named { kind, settings, .. }: &Named) -> f64 {
    // An object is written, and sent to the watches together with its previous value.
    let object = (kind == CONTROL_PLANE).then_some(3 * OBJECT_BYTES);
    let bytes = object.or(settings.number("size")).unwrap_or(0);
    let rate = match (settings.ramp("rate"), settings.number("clients")) {
        (Some((from, to)), _) => from.midpoint(to),
        // In a closed loop, the clients' number sets the rate until the cluster is saturated, by
        // either the requests or their bytes.
        (None, clients) => {
            let most = CLOSED_LOOP_RATE.min(CLOSED_LOOP_BYTES / bytes.max(1));
            clients.unwrap_or(1).saturating_mul(CLIENT_RATE).min(most)
        }
    } as f64;
    rate * (CPU_S_PER_REQUEST + bytes as f64 * CPU_S_PER_BYTE)
        + rate.min(BATCH_RATE) * CPU_S_PER_BATCH
}

/// The estimated CPU seconds of simulating one run. That is 0 in a world with real time.
pub(super) fn seconds(script: &Script, choice: &Choice) -> f64 {
    // Of the simulated worlds, only the sandbox has cores.
    match (choice.is_deterministic(), choice.kind().has(Capability::Cores)) {
        (false, _) => 0.0,
        (true, false) => LOOP_SHARE * sandboxed(script),
        (true, true) => sandboxed(script),
    }
}

/// The estimated CPU seconds of one run with sandboxed members.
fn sandboxed(script: &Script) -> f64 {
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
            Statement::Workload(named) if named.kind != CACHES => {
                per_second += per_second_of(named)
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

/// A warning that `what` needs this many CPU seconds. `None` if that is less than 20.
pub(super) fn warning(what: &str, seconds: f64) -> Option<String> {
    let time = match seconds {
        ..20.0 => return None,
        // The time is rounded to tens of seconds.
        ..100.0 => format!("{:.0}0 s", seconds / 10.0),
        ..6_000.0 => format!("{:.0} min", seconds / 60.0),
        _ => format!("{:.0} h", seconds / 3_600.0),
    };
    Some(format!("{what} will take roughly {time} of CPU time."))
}

#[cfg(test)]
mod tests {
    use detsim::run::Registry;

    use super::*;

    #[test]
    fn only_a_long_benchmark_gets_a_warning() {
        let warning = |load: &str| {
            let script = Registry::BUILT_IN
                .parse("", &format!("cluster a b c\nworkload kv {load}\nrun 120s"))
                .unwrap();
            warning("This", sandboxed(&script))
        };
        assert_eq!(warning("rate=100/s"), None);
        for load in ["rate=8000/s", "clients=100", "rate=50/s size=1MB"] {
            assert!(warning(load).is_some_and(|text| text.contains(" min ")), "{load}");
        }
    }
}
