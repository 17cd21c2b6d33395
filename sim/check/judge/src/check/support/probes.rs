//! Parses what the responses of `/health` and `/readyz` say about alarms.

use detsim_record::{Alarm, Call, Operation, Outcome};

/// The part of a health check that looks at one alarm.
struct AlarmCheck {
    alarm: Alarm,
    /// The name with which `exclude=` turns the check off.
    name: &'static str,
    /// The text with which a response reports the alarm.
    failure: &'static str,
}

const OF_HEALTH: &[AlarmCheck] = &[
    AlarmCheck { alarm: Alarm::NoSpace, name: "NOSPACE", failure: "ALARM NOSPACE" },
    AlarmCheck { alarm: Alarm::Corrupt, name: "CORRUPT", failure: "ALARM CORRUPT" },
];
const OF_READYZ: &[AlarmCheck] =
    &[AlarmCheck { alarm: Alarm::Corrupt, name: "data_corruption", failure: "[-]data_corruption" }];

/// Splits a request's target into its path and its settings, such as `serializable=true`.
pub(in crate::check) fn split_target(target: &str) -> (&str, Vec<&str>) {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    (path, query.split('&').collect())
}

/// A health check that has passed, or has failed because of an alarm.
pub(in crate::check) struct Probe {
    /// The alarms that must make the health check fail, because the request does not exclude them.
    pub heeded: Vec<Alarm>,
    /// The alarm that the response gives as the reason for failing.
    pub blamed: Option<Alarm>,
}

impl Probe {
    /// `None` unless the operation is a health check that passed, or failed because of an alarm.
    pub fn of(operation: &Operation) -> Option<Probe> {
        let Call::Http { path } = &operation.call else { return None };
        let (path, settings) = split_target(path);
        let checks = match path {
            "/health" => OF_HEALTH,
            "/readyz" => OF_READYZ,
            _ => return None,
        };
        let blamed = match operation.outcome.as_ref()? {
            Outcome::Ok(_) => None,
            Outcome::Fail(body) | Outcome::Unknown(body) => {
                let failed = checks.iter().find(|check| body.contains(check.failure))?;
                Some(failed.alarm)
            }
        };
        let is_respected =
            |name: &str| settings.iter().all(|it| it.strip_prefix("exclude=") != Some(name));
        let heeded = checks.iter().filter(|check| is_respected(check.name));
        Some(Probe { heeded: heeded.map(|check| check.alarm).collect(), blamed })
    }

    /// Whether the response agrees with the active alarms. A response that blames an excluded alarm
    /// may agree with them; the checker `monitoring` reports that.
    pub fn fits(&self, is_active: impl Fn(Alarm) -> bool) -> bool {
        match self.blamed {
            Some(alarm) => is_active(alarm),
            None => !self.heeded.iter().copied().any(is_active),
        }
    }
}
