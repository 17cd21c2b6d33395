//! When a supervisor restarts a member, and how long it waits for it. The defaults are those of
//! systemd.service(5), of Kubernetes' pod lifecycle, and of Docker's restart policies.

use std::time::Duration;

use detsim_language::value::Settings;
use detsim_record::Time;

/// systemd's `StartLimitBurst` and `StartLimitIntervalSec`.
const START_LIMIT: (usize, Duration) = (5, Duration::from_secs(10));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Systemd,
    Kubelet,
    Docker,
}

#[derive(Clone, Copy, Debug)]
pub struct Policy {
    pub kind: Kind,
    restarts_after_failure: bool,
    restarts_after_success: bool,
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
    pub fn of(settings: &Settings) -> Policy {
        let word = |name| settings.words(name).first().map(String::as_str);
        let (kind, restart, stop_s) = match word("by") {
            Some("kubelet") => (Kind::Kubelet, "always", 30),
            Some("docker") => (Kind::Docker, "no", 10),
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
        let backoff = 1 << within(Duration::from_secs(600)).min(10);
        match self.kind {
            _ if !(self.restarts_after_success || has_failed && self.restarts_after_failure) => {
                Time::NEVER
            }
            Kind::Systemd if within(START_LIMIT.1) >= START_LIMIT.0 => Time::NEVER,
            Kind::Systemd => now.after(self.delay),
            Kind::Docker => now.after((self.delay * backoff).min(Duration::from_secs(60))),
            Kind::Kubelet => {
                now.after(Duration::from_secs((10 * (backoff / 2)).clamp(1, 300).into()))
            }
        }
    }
}
