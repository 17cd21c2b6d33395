//! Parses what the responses of `/health` and `/readyz` say about alarms.

use detsim_record::{Alarm, Call, Operation, Outcome};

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
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        // Each alarm, with its name in `exclude=` and the text that reports it in a response.
        let checks: &[(Alarm, &str, &str)] = match path {
            "/health" => &[
                (Alarm::NoSpace, "NOSPACE", "ALARM NOSPACE"),
                (Alarm::Corrupt, "CORRUPT", "ALARM CORRUPT"),
            ],
            "/readyz" => &[(Alarm::Corrupt, "data_corruption", "[-]data_corruption")],
            _ => return None,
        };
        let blamed = match operation.outcome.as_ref()? {
            Outcome::Ok(_) => None,
            Outcome::Fail(body) | Outcome::Unknown(body) => {
                let &(alarm, ..) = checks.iter().find(|(.., text)| body.contains(text))?;
                Some(alarm)
            }
        };
        let is_respected =
            |name: &str| query.split('&').all(|it| it.strip_prefix("exclude=") != Some(name));
        let heeded = checks.iter().filter(|(_, name, _)| is_respected(name));
        Some(Probe { heeded: heeded.map(|(alarm, ..)| *alarm).collect(), blamed })
    }

    /// Whether the response agrees with the active alarms.
    pub fn fits(&self, is_active: impl Fn(Alarm) -> bool) -> bool {
        match self.blamed {
            Some(alarm) => is_active(alarm),
            None => !self.heeded.iter().copied().any(is_active),
        }
    }
}
