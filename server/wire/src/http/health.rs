//! Health checks for load balancers and kubelets (contract-api.md, section 8.3).

use detcd::api::{CallError, Request, Response};
use detcd::proto::etcdserverpb as pb;
use detcd::report::LogLine;

use crate::tally::Checked;

/// The endpoint requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HealthEndpoint {
    Health,
    Live,
    Ready,
}

/// A health request in progress.
#[derive(Debug)]
pub(super) struct Health {
    kind: HealthEndpoint,
    /// The single check named in the path, if any.
    only: Option<String>,
    /// Checks or alarms to ignore.
    excluded: Vec<String>,
    is_serializable: bool,
    is_verbose: bool,
    status: Option<pb::StatusResponse>,
    /// Results of reads by name.
    reads: Vec<(&'static str, Result<(), String>)>,
}

/// An HTTP status and body.
pub(super) type HealthResponse = (u16, String);

const SERIALIZABLE: &str = "serializable_read";
const LINEARIZABLE: &str = "linearizable_read";

impl Health {
    /// Parses a health request. Returns `None` if the path is not a health endpoint.
    pub fn find(path: &str, query: &str) -> Option<Health> {
        let (kind, only) = match path.trim_start_matches('/').split_once('/') {
            None => (path.trim_start_matches('/'), None),
            Some((kind, only)) => (kind, Some(only)),
        };
        let kind = match kind {
            "health" if only.is_none() => HealthEndpoint::Health,
            "livez" => HealthEndpoint::Live,
            "readyz" => HealthEndpoint::Ready,
            _ => return None,
        };
        if only.is_some_and(|only| !checks(kind).contains(&only)) {
            return None;
        }
        let pairs = || query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let excluded = pairs().filter(|(name, _)| *name == "exclude");
        Some(Health {
            kind,
            only: only.map(str::to_owned),
            excluded: excluded.map(|(_, value)| value.to_owned()).collect(),
            is_serializable: pairs().find(|(name, _)| *name == "serializable")
                == Some(("serializable", "true")),
            is_verbose: pairs().any(|(name, _)| name == "verbose"),
            status: None,
            reads: Vec::new(),
        })
    }

    fn is_selected(&self, check: &str) -> bool {
        let is_only = self.only.as_deref().is_none_or(|only| only == check);
        is_only && !self.excluded.iter().any(|excluded| excluded == check)
    }

    /// The next request to send to the member, or `None` once all results are in.
    pub fn next(&self) -> Option<Request> {
        if self.status.is_none() {
            return Some(Request::Status(pb::StatusRequest {}));
        }
        let is_requested = |name: &str| self.reads.iter().any(|(read, _)| *read == name);
        let selected = match self.kind {
            HealthEndpoint::Health if self.refusal().is_some() => &[][..],
            HealthEndpoint::Health if self.is_serializable => &[SERIALIZABLE],
            HealthEndpoint::Health => &[LINEARIZABLE],
            HealthEndpoint::Live | HealthEndpoint::Ready => checks(self.kind),
        };
        let reads = [SERIALIZABLE, LINEARIZABLE].into_iter();
        let mut open = reads.filter(|name| selected.contains(name) && !is_requested(name));
        let name =
            open.find(|name| self.kind == HealthEndpoint::Health || self.is_selected(name))?;
        Some(Request::Range(pb::RangeRequest {
            key: "\0".into(),
            limit: 1,
            keys_only: true,
            serializable: name == SERIALIZABLE,
            ..pb::RangeRequest::default()
        }))
    }

    /// Records the member's response.
    pub fn take(&mut self, request: &Request, result: &Result<Response, CallError>) {
        match (request, result) {
            (Request::Range(range), result) => {
                let name = if range.serializable { SERIALIZABLE } else { LINEARIZABLE };
                let result = result.as_ref().map(drop).map_err(|error| error.text().to_owned());
                self.reads.push((name, result));
            }
            (_, Ok(Response::Status(status))) => self.status = Some((**status).clone()),
            (_, _) => self.status = Some(pb::StatusResponse::default()),
        }
    }

    fn has_alarm(&self, name: &str) -> bool {
        let mut errors = self.status.iter().flat_map(|status| &status.errors);
        errors.any(|error| error.contains(&format!("alarm:{name}")))
    }

    /// The reason why `/health` fails without attempting a read, if any.
    fn refusal(&self) -> Option<String> {
        let status = self.status.as_ref()?;
        for alarm in ["NOSPACE", "CORRUPT"] {
            if self.has_alarm(alarm) && !self.excluded.iter().any(|excluded| excluded == alarm) {
                return Some(format!("ALARM {alarm}"));
            }
        }
        (status.leader == 0 && !self.is_serializable).then(|| "RAFT NO LEADER".to_owned())
    }

    /// The response for the client.
    pub fn response(&self) -> HealthResponse {
        if self.kind == HealthEndpoint::Health {
            let failed = self.failed_read().map(|error| format!("RANGE ERROR:{error}"));
            let reason = self.refusal().or(failed);
            let is_healthy = reason.is_none();
            let reason = reason.unwrap_or_default();
            let text = format!(r#"{{"health":"{is_healthy}","reason":"{reason}"}}"#);
            return if is_healthy { (200, text) } else { (503, text + "\n") };
        }
        let mut lines = String::new();
        let mut is_healthy = true;
        for check in checks(self.kind).iter().filter(|check| self.is_selected(check)) {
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
        if self.kind != HealthEndpoint::Health {
            let root = if self.kind == HealthEndpoint::Live { "/livez" } else { "/readyz" };
            let path = self.only.iter().fold(root.to_owned(), |root, only| root + "/" + only);
            let reason = output.strip_suffix('\n').unwrap_or(output);
            let line = LogLine::error("Health check error").with("path", path);
            return vec![line.with("reason", reason).with("status-code", status)];
        }
        let refusal = self.refusal();
        let cause = match refusal.as_deref().map(|it| it.strip_prefix("ALARM ")) {
            Some(Some(alarm)) => {
                LogLine::warn("serving /health false due to an alarm").with("alarm", alarm)
            }
            Some(None) => LogLine::warn("serving /health false; no leader"),
            None => {
                let error = self.failed_read().unwrap_or_default();
                LogLine::warn("serving /health false; Range fails").with("error", error)
            }
        };
        let answer = LogLine::warn("/health error").with("output", output.trim_end());
        vec![cause, answer.with("status-code", status)]
    }

    fn failed_read(&self) -> Option<&str> {
        self.reads.iter().find_map(|(_, result)| result.as_ref().err().map(String::as_str))
    }

    /// The check results to count in the metrics for a request answered with `status`.
    pub fn results(&self, status: u16) -> Vec<Checked> {
        let endpoint = match self.kind {
            HealthEndpoint::Health => return vec![("health", "", status == 200)],
            HealthEndpoint::Live => "livez",
            HealthEndpoint::Ready => "readyz",
        };
        let selected = checks(self.kind).iter().filter(|check| self.is_selected(check));
        selected.map(|check| (endpoint, *check, self.check(check).is_ok())).collect()
    }

    fn check(&self, name: &str) -> Result<(), String> {
        let read = self.reads.iter().find(|(read, _)| *read == name);
        match name {
            "data_corruption" if self.has_alarm("CORRUPT") => {
                Err("alarm activated: CORRUPT".to_owned())
            }
            "non_learner" if self.status.as_ref().is_some_and(|status| status.is_learner) => {
                Err("not supported for learner".to_owned())
            }
            _ => read.map_or(Ok(()), |(_, result)| result.clone()),
        }
    }
}

fn checks(kind: HealthEndpoint) -> &'static [&'static str] {
    match kind {
        HealthEndpoint::Health => &[],
        HealthEndpoint::Live => &[SERIALIZABLE],
        HealthEndpoint::Ready => &["data_corruption", SERIALIZABLE, LINEARIZABLE, "non_learner"],
    }
}

#[cfg(test)]
mod tests {
    use detcd::api::ApiError;

    use super::*;

    fn ask(path: &str, query: &str, status: &pb::StatusResponse, read: bool) -> HealthResponse {
        let mut health = Health::find(path, query).unwrap();
        while let Some(request) = health.next() {
            let result = match &request {
                Request::Status(_) => Ok(Response::Status(Box::new(status.clone()))),
                _ if read => Ok(Response::Range(pb::RangeResponse::default())),
                _ => Err(ApiError::Timeout.into()),
            };
            health.take(&request, &result);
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
        assert!(Health::find("/readyz/x", "").is_none());
    }
}
