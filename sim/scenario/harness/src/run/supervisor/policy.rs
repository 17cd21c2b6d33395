//! When a supervisor restarts a member, and how long it waits for it. The defaults are those of
//! systemd.service(5), of Kubernetes' pod lifecycle, and of Docker's restart policies.

use std::time::Duration;

use detsim_language::value::Settings;
use detsim_record::Time;

/// The defaults of systemd's `StartLimitBurst` and `StartLimitIntervalSec`.
const START_LIMIT_BURST: u64 = 5;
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

/// How a process has ended without being asked to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It has exited with the code 0.
    Success,
    /// It has exited with another code. A panic of Go is such an exit.
    Error,
    /// It was killed.
    Signal,
}

/// The settings of a `supervise` statement, completed with the defaults of its supervisor.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    pub kind: Kind,
    restarts_after: &'static [Ending],
    /// systemd refuses a start if this many have happened within this time. 0 means no limit.
    start_limit: (u64, Duration),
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
            restarts_after: match restart {
                "always" => &[Ending::Success, Ending::Error, Ending::Signal],
                "on-failure" => &[Ending::Error, Ending::Signal],
                "on-abnormal" | "on-abort" => &[Ending::Signal],
                "on-success" => &[Ending::Success],
                _ => &[],
            },
            start_limit: (
                settings.number("start-limit").unwrap_or(START_LIMIT_BURST),
                settings.duration("start-limit-interval").unwrap_or(START_LIMIT_INTERVAL),
            ),
            delay: settings.duration("delay").unwrap_or(Duration::from_millis(100)),
            awaits_readiness: kind == Kind::Systemd && !settings.has("simple"),
            start_timeout: settings.duration("start-timeout").unwrap_or(Duration::from_secs(90)),
            stop_timeout: settings.duration("stop-timeout").unwrap_or(Duration::from_secs(stop_s)),
        }
    }

    /// When to restart a member that has just exited, given the times of its earlier restarts,
    /// and of the start that came before them. `Time::NEVER` if it is not restarted.
    pub fn restart_at(&self, now: Time, ending: Ending, first: Time, earlier: &[Time]) -> Time {
        let within = |span| earlier.iter().filter(|at| now.since(**at) < span).count();
        if !self.restarts_after.contains(&ending) {
            return Time::NEVER;
        }
        // The cap prevents an overflow. With the default delays, ten doublings exceed both limits.
        let recent_restarts = within(BACKOFF_MEMORY).min(10);
        let factor: u32 = 1 << recent_restarts;
        now.after(match self.kind {
            Kind::Systemd if self.is_past_start_limit(now.after(self.delay), first, earlier) => {
                return Time::NEVER;
            }
            Kind::Systemd => self.delay,
            Kind::Docker => (self.delay * factor).min(DOCKER_BACKOFF_MAX),
            Kind::Kubelet if recent_restarts == 0 => KUBELET_FIRST_DELAY,
            // The kubelet's back-off begins only with the second restart, so it doubles once less.
            Kind::Kubelet => (KUBELET_BACKOFF * (factor / 2)).min(KUBELET_BACKOFF_MAX),
        })
    }

    /// Whether systemd refuses a start at this time. It counts starts in intervals, each of which
    /// begins with the first start after the previous interval.
    fn is_past_start_limit(&self, at: Time, first: Time, restarts: &[Time]) -> bool {
        let (burst, interval) = self.start_limit;
        let (mut begin, mut count) = (first, 1);
        for start in restarts.iter().chain([&at]) {
            (begin, count) =
                if start.since(begin) > interval { (*start, 1) } else { (begin, count + 1) };
        }
        burst > 0 && !interval.is_zero() && count > burst
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(restarts_after: &'static [Ending], delay_ms: u64) -> Policy {
        Policy { restarts_after, delay: Duration::from_millis(delay_ms), ..Policy::default() }
    }

    /// How often a member that exits at once is started, up to 100 times.
    fn starts(policy: &Policy) -> usize {
        let mut restarts = Vec::new();
        while restarts.len() < 99 {
            let now = restarts.last().copied().unwrap_or(Time::ZERO);
            match policy.restart_at(now, Ending::Error, Time::ZERO, &restarts) {
                Time::NEVER => break,
                at => restarts.push(at),
            }
        }
        restarts.len() + 1
    }

    #[test]
    fn systemd_allows_five_starts_in_ten_seconds() {
        assert_eq!(starts(&policy(&[Ending::Error], 100)), 5);
        assert_eq!(starts(&policy(&[Ending::Error], 2_100)), 100);
        assert_eq!(starts(&policy(&[Ending::Signal], 100)), 1);
        let unlimited =
            Policy { start_limit: (5, Duration::ZERO), ..policy(&[Ending::Error], 100) };
        assert_eq!(starts(&unlimited), 100);
    }
}
