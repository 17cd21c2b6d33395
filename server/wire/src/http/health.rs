//! Health checks for load balancers and kubelets (contract-api.md, section 8.3).

use std::collections::BTreeMap;

use detcd::api::{CallError, Request, Response};
use detcd::proto::etcdserverpb as pb;
use detcd::report::LogLine;
use serde_json::Value;

use crate::tally::{Check, CheckResult};

/// The endpoint requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Endpoint {
    Health,
    Live,
    Ready,
}

// The names of the checks. Clients use them in paths and in `exclude`, and they label the metrics.
const DATA_CORRUPTION: &str = "data_corruption";
const SERIALIZABLE: &str = "serializable_read";
const LINEARIZABLE: &str = "linearizable_read";
const NON_LEARNER: &str = "non_learner";

/// A health request in progress. It asks the member for its status, and then for up to two reads.
#[derive(Debug)]
pub(super) struct Health {
    endpoint: Endpoint,
    /// The request's path, for the log.
    path: String,
    /// The checks to run, in the order of the response. For `/health`, this is its one read.
    checks: Vec<&'static str>,
    /// The alarms that make `/health` fail.
    alarms: Vec<&'static str>,
    is_verbose: bool,
    /// The member's status or the text of its error, once the member has answered.
    status: Option<Result<pb::StatusResponse, String>>,
    /// The results of the answered reads, by the name of their check.
    reads: BTreeMap<&'static str, Result<(), String>>,
}

/// Why `/health` fails.
enum Failure<'a> {
    Alarm(&'static str),
    NoLeader,
    Read(&'a str),
}

/// An HTTP status and body.
pub(super) type HealthResponse = (u16, String);

impl Health {
    /// Parses a health request. Returns `None` if the path is not a health endpoint.
    pub fn parse(path: &str, query: &str) -> Option<Health> {
        let pairs = || query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let parameter = |sought| pairs().find(|(name, _)| *name == sought).map(|(_, value)| value);
        let is_included = |check: &&str| !pairs().any(|pair| pair == ("exclude", *check));
        let mut segments = path.splitn(3, '/').skip(1);
        let (endpoint, mut checks) = match segments.next()? {
            "health" if parameter("serializable") == Some("true") => {
                (Endpoint::Health, vec![SERIALIZABLE])
            }
            "health" => (Endpoint::Health, vec![LINEARIZABLE]),
            "livez" => (Endpoint::Live, vec![SERIALIZABLE]),
            "readyz" => {
                (Endpoint::Ready, vec![DATA_CORRUPTION, SERIALIZABLE, LINEARIZABLE, NON_LEARNER])
            }
            _ => return None,
        };
        // Each check of `/livez` and `/readyz` has a path of its own.
        if let Some(only) = segments.next() {
            checks.retain(|check| *check == only);
            if checks.is_empty() || endpoint == Endpoint::Health {
                return None;
            }
        }
        // For `/health`, `exclude` names alarms and not checks.
        if endpoint != Endpoint::Health {
            checks.retain(is_included);
        }
        Some(Health {
            endpoint,
            path: path.to_owned(),
            checks,
            alarms: ["NOSPACE", "CORRUPT"].into_iter().filter(is_included).collect(),
            is_verbose: parameter("verbose").is_some(),
            status: None,
            reads: BTreeMap::new(),
        })
    }

    /// The next request to send to the member, or `None` once all results are in.
    pub fn next_request(&self) -> Option<Request> {
        if self.status.is_none() {
            return Some(Request::Status(pb::StatusRequest {}));
        }
        if self.endpoint == Endpoint::Health && self.failure().is_some() {
            return None;
        }
        let is_due = |read: &&str| self.checks.contains(read) && !self.reads.contains_key(read);
        let read = [SERIALIZABLE, LINEARIZABLE].into_iter().find(is_due)?;
        Some(Request::Range(pb::RangeRequest {
            key: "\0".into(),
            limit: 1,
            keys_only: true,
            serializable: read == SERIALIZABLE,
            ..pb::RangeRequest::default()
        }))
    }

    /// Records the member's response to a request that `next_request` returned.
    pub fn record(&mut self, request: &Request, result: Result<Response, CallError>) {
        match (request, result.map_err(|error| error.text().to_owned())) {
            (Request::Range(range), result) => {
                let read = if range.serializable { SERIALIZABLE } else { LINEARIZABLE };
                self.reads.insert(read, result.map(drop));
            }
            (_, Ok(Response::Status(status))) => self.status = Some(Ok(*status)),
            (_, Err(error)) => self.status = Some(Err(error)),
            (_, Ok(other)) => unreachable!("{other:?} is not a status"),
        }
    }

    fn status(&self) -> Result<&pb::StatusResponse, &str> {
        self.status
            .as_ref()
            .expect("the status is requested first")
            .as_ref()
            .map_err(String::as_str)
    }

    /// Why `/health` fails, judging by the results so far. A member refuses to give its status only
    /// while it stops. It then counts as having no leader, and refuses a serializable read too.
    fn failure(&self) -> Option<Failure<'_>> {
        if let Ok(status) = self.status()
            && let Some(&alarm) = self.alarms.iter().find(|alarm| has_alarm(status, alarm))
        {
            return Some(Failure::Alarm(alarm));
        }
        let has_leader = self.status().is_ok_and(|status| status.leader != 0);
        if !has_leader && self.checks.contains(&LINEARIZABLE) {
            return Some(Failure::NoLeader);
        }
        let error = self.reads.values().find_map(|result| result.as_ref().err())?;
        Some(Failure::Read(error))
    }

    /// The result of a check of `/livez` or `/readyz`. A check that needs the member's status fails
    /// without it.
    fn check(&self, name: &str) -> Result<(), &str> {
        match name {
            DATA_CORRUPTION if has_alarm(self.status()?, "CORRUPT") => {
                Err("alarm activated: CORRUPT")
            }
            NON_LEARNER if self.status()?.is_learner => Err("not supported for learner"),
            DATA_CORRUPTION | NON_LEARNER => Ok(()),
            read => self.reads[read].as_ref().copied().map_err(String::as_str),
        }
    }

    /// Whether the response is JSON, as for `/health`, and not lines of text.
    pub fn answers_in_json(&self) -> bool {
        self.endpoint == Endpoint::Health
    }

    /// The response for the client, once `next_request` returns `None`.
    pub fn response(&self) -> HealthResponse {
        if self.answers_in_json() {
            let reason = Value::from(match self.failure() {
                None => return (200, r#"{"health":"true","reason":""}"#.to_owned()),
                Some(Failure::Alarm(alarm)) => format!("ALARM {alarm}"),
                Some(Failure::NoLeader) => "RAFT NO LEADER".to_owned(),
                Some(Failure::Read(error)) => format!("RANGE ERROR:{error}"),
            });
            return (503, format!(r#"{{"health":"false","reason":{reason}}}"#) + "\n");
        }
        // A line that fails `data_corruption` tells the client that an alarm is active, and one
        // that fails `non_learner` that the member is a learner. Without the member's status
        // neither is known, so the response blames the status instead of these checks.
        if self.endpoint == Endpoint::Ready
            && let Err(error) = self.status()
        {
            return (503, format!("[-]status failed: {error}\n\n"));
        }
        let mut lines = String::new();
        let mut is_healthy = true;
        for check in &self.checks {
            match self.check(check) {
                Ok(()) => lines += &format!("[+]{check} ok\n"),
                Err(error) => {
                    is_healthy = false;
                    lines += &format!("[-]{check} failed: {error}\n");
                }
            }
        }
        match (is_healthy, self.is_verbose) {
            (true, true) => (200, lines + "ok\n"),
            (true, false) => (200, "ok\n".to_owned()),
            (false, _) => (503, lines + "\n"),
        }
    }

    /// The lines that etcd logs for a request answered with `status` and `output`.
    pub fn warnings(&self, status: u16, output: &str) -> Vec<LogLine> {
        if status == 200 {
            return Vec::new();
        }
        let status = status.to_string();
        let output = output.strip_suffix('\n').expect("a failure ends with a newline");
        if self.endpoint != Endpoint::Health {
            let line = LogLine::error("Health check error").with("path", &self.path);
            return vec![line.with("reason", output).with("status-code", status)];
        }
        let cause = match self.failure().expect("the status is not 200") {
            Failure::Alarm(alarm) => {
                LogLine::warn("serving /health false due to an alarm").with("alarm", alarm)
            }
            Failure::NoLeader => LogLine::warn("serving /health false; no leader"),
            Failure::Read(error) => {
                LogLine::warn("serving /health false; Range fails").with("error", error)
            }
        };
        let answer = LogLine::warn("/health error").with("output", output);
        vec![cause, answer.with("status-code", status)]
    }

    /// The check results to count in the metrics, once `next_request` returns `None`.
    pub fn results(&self) -> Vec<CheckResult> {
        let endpoint = match self.endpoint {
            Endpoint::Health => {
                return vec![CheckResult { check: None, has_passed: self.failure().is_none() }];
            }
            Endpoint::Live => "livez",
            Endpoint::Ready => "readyz",
        };
        let result = |&name| CheckResult {
            check: Some(Check { endpoint, name }),
            has_passed: self.check(name).is_ok(),
        };
        self.checks.iter().map(result).collect()
    }
}

/// Whether an alarm is active. A status lists alarms only as text, such as `memberID:1
/// alarm:NOSPACE`.
fn has_alarm(status: &pb::StatusResponse, name: &str) -> bool {
    status.errors.iter().any(|error| error.contains(&format!("alarm:{name}")))
}

#[cfg(test)]
mod tests {
    use detcd::api::ApiError;

    use super::*;

    fn ask(path: &str, query: &str, status: &pb::StatusResponse, read: bool) -> HealthResponse {
        let mut health = Health::parse(path, query).unwrap();
        while let Some(request) = health.next_request() {
            let result = match &request {
                Request::Status(_) => Ok(Response::Status(Box::new(status.clone()))),
                _ if read => Ok(Response::Range(pb::RangeResponse::default())),
                _ => Err(ApiError::Timeout.into()),
            };
            health.record(&request, result);
        }
        health.response()
    }

    #[test]
    fn health_reports_the_first_failure() {
        let well = pb::StatusResponse { leader: 1, ..Default::default() };
        let errors = vec!["memberID:1 alarm:NOSPACE ".to_owned()];
        let full = pb::StatusResponse { errors, ..well.clone() };
        let alone = pb::StatusResponse::default();
        for (query, status, read, code, reason) in [
            ("", &well, true, 200, ""),
            ("", &well, false, 503, "RANGE ERROR:etcdserver: request timed out"),
            ("", &full, true, 503, "ALARM NOSPACE"),
            ("exclude=NOSPACE", &full, true, 200, ""),
            ("", &alone, true, 503, "RAFT NO LEADER"),
            ("serializable=true", &alone, true, 200, ""),
        ] {
            let (actual, text) = ask("/health", query, status, read);
            assert_eq!(actual, code, "{text}");
            assert!(text.contains(&format!(r#""reason":"{reason}""#)), "{text}");
        }
    }

    #[test]
    fn checks_are_listed_on_failure_or_when_verbose() {
        let learner = pb::StatusResponse { leader: 1, is_learner: true, ..Default::default() };
        assert_eq!(ask("/livez", "", &learner, true), (200, "ok\n".to_owned()));
        let (code, text) = ask("/readyz", "", &learner, true);
        assert_eq!(code, 503);
        assert!(text.ends_with("[-]non_learner failed: not supported for learner\n\n"), "{text}");
        assert_eq!(ask("/readyz", "exclude=non_learner", &learner, true).0, 200);
        let (_, text) = ask("/readyz/data_corruption", "verbose", &learner, true);
        assert_eq!(text, "[+]data_corruption ok\nok\n");
        assert!(Health::parse("/readyz/x", "").is_none());
    }

    #[test]
    fn a_check_of_the_status_fails_if_the_member_gives_none() {
        for path in ["/readyz/data_corruption", "/readyz/non_learner"] {
            let mut health = Health::parse(path, "").unwrap();
            let request = health.next_request().unwrap();
            health.record(&request, Err(ApiError::Stopped.into()));
            assert!(health.next_request().is_none());
            let (code, text) = health.response();
            assert_eq!(code, 503);
            assert_eq!(text.trim_end(), format!("[-]status failed: {}", ApiError::Stopped.text()));
        }
    }
}
