//! When a supervisor restarts a member, and how long it waits for it. The defaults are those of
//! systemd.service(5), of Kubernetes' pod lifecycle, and of Docker's restart policies.

use std::time::Duration;

use detsim_language::value::Settings;
use detsim_record::Time;

/// systemd's `StartLimitBurst` and `StartLimitIntervalSec`.
const START_LIMIT_BURST: usize = 5;
const START_LIMIT_INTERVAL: Duration = Duration::from_secs(10);
/// Each restart within this time doubles the back-off. The value is the kubelet's, and is also used
/// for Docker.
const BACKOFF_MEMORY: Duration = Duration::from_secs(600);
const DOCKER_BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The kubelet's first restart has no back-off, and only waits for the kubelet to notice the exit.
const KUBELET_FIRST_DELAY: Duration = Duration::from_secs(1);
const KUBELET_BACKOFF: Duration = Duration::from_secs(10);
const KUBELET_BACKOFF_MAX: Duration = Duration::from_secs(300);

/// The program that supervises a member, as `by=` names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Systemd,
    Kubelet,
    Docker,
}

/// The settings of a `supervise` statement, completed with the defaults of its supervisor.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    pub kind: Kind,
    restarts_after_failure: bool,
    restarts_after_success: bool,
    /// systemd's `RestartSec`, or Docker's first back-off.
    delay: Duration,
    /// Whether a start is complete only when the member serves, as with `Type=notify`.
    pub awaits_readiness: bool,
    pub start_timeout: Duration,
    pub stop_timeout: Duration,
}

impl Default for Policy {
    fn default() -> Policy {
        Policy::of(&Settings::default())
    }
}

impl Policy {
    /// The policy of a `supervise` statement. Without settings, it is that of a systemd unit.
    pub fn of(settings: &Settings) -> Policy {
        let word = |name| settings.words(name).first().map(String::as_str);
        let (kind, restart, stop_s) = match word("by") {
            Some("kubelet") => (Kind::Kubelet, "always", 30),
            Some("docker") => (Kind::Docker, "no", 10),
            // The parser accepts only one other word, which is `systemd`.
            _ => (Kind::Systemd, "no", 90),
        };
        let restart = word("restart").unwrap_or(restart);
        Policy {
            kind,
            restarts_after_failure: restart != "no",
            restarts_after_success: restart == "always",
            delay: settings.duration("delay").unwrap_or(Duration::from_millis(100)),
            awaits_readiness: kind == Kind::Systemd && !settings.has("simple"),
            start_timeout: settings.duration("start-timeout").unwrap_or(Duration::from_secs(90)),
            stop_timeout: settings.duration("stop-timeout").unwrap_or(Duration::from_secs(stop_s)),
        }
    }

    /// When to restart a member that has just exited, given the times of its earlier restarts.
    /// `Time::NEVER` if it is not restarted.
    pub fn restart_at(&self, now: Time, has_failed: bool, earlier: &[Time]) -> Time {
        let within = |span| earlier.iter().filter(|at| now.since(**at) < span).count();
        let is_restarted =
            self.restarts_after_success || (has_failed && self.restarts_after_failure);
        if !is_restarted {
            return Time::NEVER;
        }
        // The cap prevents an overflow. With the default delays, ten doublings exceed both limits.
        let recent_restarts = within(BACKOFF_MEMORY).min(10);
        let factor: u32 = 1 << recent_restarts;
        now.after(match self.kind {
            Kind::Systemd if within(START_LIMIT_INTERVAL) >= START_LIMIT_BURST => {
                return Time::NEVER;
            }
            Kind::Systemd => self.delay,
            Kind::Docker => (self.delay * factor).min(DOCKER_BACKOFF_MAX),
            Kind::Kubelet if recent_restarts == 0 => KUBELET_FIRST_DELAY,
            // The kubelet's back-off begins only with the second restart, so it doubles once less.
            Kind::Kubelet => (KUBELET_BACKOFF * (factor / 2)).min(KUBELET_BACKOFF_MAX),
        })
    }
}
