//! Estimates what a simulated benchmark will cost, from its script alone. The constants are rough,
//! and were compared with only a few runs. The rate of a closed loop is a guess.

use detsim::language::Script;
use detsim::language::ast::{Origin, Statement};
use detsim::language::value::Settings;

/// The CPU seconds of one sandboxed member: for its start, for a simulated second, for a request to
/// the cluster, and for a byte of a value.
const START: f64 = 0.3;
const SECOND: f64 = 0.02;
const REQUEST: f64 = 2.5e-4;
const BYTE: f64 = 2e-8;
/// detcd in the loop world takes this share of that.
const LOOP_SHARE: f64 = 0.15;
/// A client of a closed loop sends about so many requests a second, and all at most so many.
const CLOSED_LOOP: (u64, u64) = (60, 30_000);
/// Nor do they send more bytes than this.
const CLOSED_LOOP_BYTES: u64 = 200 << 20;
/// A ramp and the constant loads after it cost about so many times as much as the ramp alone.
const RAMP: f64 = 5.0;

/// The requests of a workload in a second.
fn rate(settings: &Settings) -> f64 {
    match (settings.ramp("rate"), settings.number("clients")) {
        (Some((from, to)), _) if from != to => RAMP * from.midpoint(to) as f64,
        (Some((rate, _)), _) => rate as f64,
        (None, clients) => {
            let most = CLOSED_LOOP_BYTES / settings.number("size").unwrap_or(1).max(1);
            clients.unwrap_or(1).saturating_mul(CLOSED_LOOP.0).min(CLOSED_LOOP.1).min(most) as f64
        }
    }
}

/// The CPU seconds of one run.
pub(super) fn seconds(script: &Script, is_sandboxed: bool) -> f64 {
    let mut size = 0;
    let mut per_second = SECOND;
    let mut per_member = START;
    for step in script.steps() {
        match step.statement {
            Statement::Cluster { members, .. } => size += members.len(),
            Statement::Preload(Origin::Generated { bytes, .. }) => {
                per_member += *bytes as f64 * BYTE
            }
            Statement::Workload(named) => {
                let bytes = named.settings.number("size").unwrap_or(0) as f64;
                per_second += rate(&named.settings) * (REQUEST + bytes * BYTE);
            }
            Statement::Run(time) | Statement::Wait(time) | Statement::WarmUp(time) => {
                per_member += time.as_secs_f64() * per_second
            }
            _ => {}
        }
    }
    size as f64 * per_member * if is_sandboxed { 1.0 } else { LOOP_SHARE }
}

/// What to tell a user before runs that take so many CPU seconds, if that is long.
pub(super) fn warning(seconds: f64) -> Option<String> {
    let time = match seconds {
        ..20.0 => return None,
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
            warning(seconds(&script, true))
        };
        assert_eq!(warning("rate=100/s"), None);
        for load in ["rate=8000/s", "clients=100", "rate=50/s size=1MB"] {
            assert!(warning(load).is_some_and(|text| text.contains(" min ")), "{load}");
        }
    }
}
