//! The kubelet's liveness and startup probes. Their requests are operations of the history, and use
//! the same links as other clients.

use std::time::Duration;

use detsim_language::value::Settings;
use detsim_record::{
    Call, MemberIndex, OpId, Outcome, Rule, Time, is_linearizable_health_check, words,
};

use crate::cluster::member::Process;
use crate::run::runner::Runner;

/// One `http-probe` of a member.
#[derive(Debug)]
pub struct Probe {
    path: String,
    is_startup: bool,
    /// Whether the probe succeeds while the member still waits for a quorum. The client port does
    /// not respond then, but the metrics port does.
    passes_early: bool,
    delay: Duration,
    period: Duration,
    timeout: Duration,
    /// After this many failures in a row, the kubelet restarts the member.
    threshold: u64,
    progress: Progress,
}

/// What a probe has seen of one process.
#[derive(Debug, Default)]
struct Progress {
    /// The process, by its number in `Member::starts`.
    process: u32,
    next_at: Time,
    pending: Option<OpId>,
    failures: u64,
    has_succeeded: bool,
}

impl Probe {
    /// Creates a probe from the settings of `http-probe`, with the defaults of Kubernetes.
    pub fn of(settings: &Settings) -> Probe {
        let time =
            |name, default_s| settings.duration(name).unwrap_or(Duration::from_secs(default_s));
        let path = settings.text("path").expect("the parser requires it").to_owned();
        let needs_quorum = is_linearizable_health_check(&path);
        Probe {
            path,
            is_startup: settings.has("startup"),
            passes_early: settings.has("metrics-port") && !needs_quorum,
            delay: time("delay", 0),
            period: time("period", 10),
            timeout: time("timeout", 1),
            threshold: settings.number("failures").unwrap_or(3),
            progress: Progress::default(),
        }
    }

    /// Notes that the probe has succeeded for the process with this number in `Member::starts`.
    pub fn succeed(&mut self, process: u32) {
        self.progress = Progress { process, has_succeeded: true, ..Progress::default() };
    }

    /// Reads the last response, and sends the next request if it is due. Returns the reason if the
    /// member must be restarted.
    fn advance(&mut self, runner: &mut Runner<'_>, member: MemberIndex) -> Option<String> {
        let progress = &mut self.progress;
        let now = runner.world.now();
        if let Some(op) = progress.pending {
            // While a request is in flight, the probe sends no other.
            match runner.history.operation(op).outcome.as_ref()? {
                Outcome::Ok(_) => {
                    progress.failures = 0;
                    progress.has_succeeded = true;
                }
                Outcome::Fail(error) | Outcome::Unknown(error) => {
                    progress.failures += 1;
                    if progress.failures >= self.threshold {
                        let kind = if self.is_startup { "startup" } else { "liveness" };
                        let path = &self.path;
                        let times = words::counted(progress.failures, "times");
                        return Some(format!(
                            "its {kind} probe {path} failed {times}: {}",
                            error.trim()
                        ));
                    }
                }
            }
            progress.pending = None;
        }
        if progress.next_at <= now {
            progress.next_at = now.after(self.period);
            if self.passes_early && !runner.world.status(member).ready {
                progress.has_succeeded = true;
            } else {
                let call = Call::Http { path: self.path.clone() };
                progress.pending = Some(runner.invoke_detached(member, call, Some(self.timeout)));
            }
        }
        None
    }
}

/// Runs a member's probes. If one has reached its failure threshold, this records a failed
/// expectation and returns true.
pub fn poll(runner: &mut Runner<'_>, member: MemberIndex) -> bool {
    let host = &runner.cluster[member];
    if host.process != Process::Running {
        return false;
    }
    // The probes need the runner, so they are taken out of it while they run.
    let mut probes = std::mem::take(&mut runner.supervisors.service(member).probes);
    for probe in probes.iter_mut().filter(|probe| probe.progress.process != host.starts) {
        let next_at = host.started.after(probe.delay);
        probe.progress = Progress { process: host.starts, next_at, ..Progress::default() };
    }
    // The liveness probes begin only when the startup probes have succeeded.
    let is_starting = probes.iter().any(|probe| probe.is_startup && !probe.progress.has_succeeded);
    let mut active = probes.iter_mut().filter(|probe| probe.is_startup == is_starting);
    let failure = active.find_map(|probe| probe.advance(runner, member));
    runner.supervisors.service(member).probes = probes;
    let Some(why) = failure else { return false };
    let what = format!("the kubelet restarts {}, because {why}", runner.cluster[member].name);
    // The returned `Stop` is dropped, because the scenario continues with the restart.
    runner.unmet(Rule::ExpectProbe, what);
    true
}

#[cfg(test)]
mod tests {
    use detsim_language::value::Value;

    use super::*;

    #[test]
    fn a_probe_of_the_metrics_port_passes_early_unless_it_needs_a_quorum() {
        let passes_early = |path: &str| {
            let path = Value::Text(path.to_owned());
            Probe::of(&Settings::of([("path", path), ("metrics-port", Value::Switch)])).passes_early
        };
        assert!(passes_early("/livez"));
        assert!(passes_early("/readyz?exclude=linearizable_read"));
        assert!(!passes_early("/readyz"));
    }
}
