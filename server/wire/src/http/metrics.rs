//! Metrics and debug endpoints, whose data comes from the process rather than the member
//! (contract-api.md, sections 8.1, 8.3 and 8.5).

use std::io::Write;
use std::time::Duration;

use detcd::config::CompatVersion;
use flate2::Compression;
use flate2::write::GzEncoder;

use super::{Exchange, HttpConnection, TEXT};

const BINARY: [(&str, &str); 2] = [
    ("Content-Type", "application/octet-stream"),
    ("Content-Disposition", "attachment; filename=\"profile\""),
];

/// A request for data that the process provides rather than the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricsRequest {
    /// Prometheus metrics.
    Metrics,
    /// Variables in the format of Go's expvar.
    Variables,
    /// The command line of the process.
    CommandLine,
    /// A CPU profile of this duration, starting now.
    Profile(Duration),
}

/// The kind of answer that a `MetricsRequest` awaits. The process works on at most one request of
/// each kind for a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Awaited {
    Text,
    Profile,
}

/// The index of `/debug/pprof`.
pub(super) const PROFILES: &str = "cmdline\nprofile?seconds=30\n";

/// The default duration of a profile, as in Go.
const PROFILE_TIME: Duration = Duration::from_secs(30);

/// A longer profile is cut to this duration, because only one can run at a time.
const PROFILE_TIME_MAX: Duration = Duration::from_secs(3600);

impl MetricsRequest {
    pub(super) fn awaited(self) -> Awaited {
        if let MetricsRequest::Profile(_) = self { Awaited::Profile } else { Awaited::Text }
    }

    /// The request that a path maps to, if any.
    pub(super) fn at(path: &str, query: &str) -> Option<MetricsRequest> {
        Some(match path {
            "/metrics" => MetricsRequest::Metrics,
            "/debug/vars" => MetricsRequest::Variables,
            "/debug/pprof/cmdline" => MetricsRequest::CommandLine,
            "/debug/pprof/profile" => MetricsRequest::Profile(seconds(query)),
            _ => return None,
        })
    }
}

/// The requested profile duration. Invalid values select the default, as in Go.
fn seconds(query: &str) -> Duration {
    let requested = query.split('&').find_map(|pair| pair.strip_prefix("seconds="));
    match requested.map(str::parse) {
        Some(Ok(seconds @ 1..)) => Duration::from_secs(seconds).min(PROFILE_TIME_MAX),
        _ => PROFILE_TIME,
    }
}

impl HttpConnection {
    /// Returns the pending metrics request, only once.
    pub fn take_metrics_request(&mut self) -> Option<MetricsRequest> {
        let Some(Exchange::MetricsRequest { page, is_requested, .. }) = &mut self.exchange else {
            return None;
        };
        (!std::mem::replace(is_requested, true)).then_some(*page)
    }

    pub(super) fn metrics_request(&self) -> Option<MetricsRequest> {
        if let Some(Exchange::MetricsRequest { page, .. }) = self.exchange {
            Some(page)
        } else {
            None
        }
    }

    /// Answers the pending metrics request, unless it is for a profile: see `profiled`.
    pub fn provide_metrics(&mut self, text: &str) {
        let Some(Exchange::MetricsRequest { page, compresses, .. }) = self.exchange else { return };
        let kind = match page {
            MetricsRequest::Metrics if self.settings.grpc.compat == CompatVersion::V3_5 => {
                "text/plain; version=0.0.4; charset=utf-8"
            }
            MetricsRequest::Metrics => {
                "text/plain; version=0.0.4; charset=utf-8; escaping=underscores"
            }
            MetricsRequest::Variables => "application/json; charset=utf-8",
            MetricsRequest::CommandLine => "text/plain; charset=utf-8",
            MetricsRequest::Profile(_) => return,
        };
        let kind = ("Content-Type", kind);
        self.exchange = None;
        if !compresses {
            return self.answer(200, &[kind], text);
        }
        // This runs on the event loop, and the fastest level already saves most of the bytes.
        let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
        let packed = packer.write_all(text.as_bytes()).and_then(|()| packer.finish());
        self.answer(200, &[kind, ("Content-Encoding", "gzip")], &packed.expect("a vector grows"));
    }

    /// Answers the pending profile request with a profile or an error.
    pub fn profiled(&mut self, profile: &Result<Vec<u8>, String>) {
        if !matches!(self.metrics_request(), Some(MetricsRequest::Profile(_))) {
            return;
        }
        self.exchange = None;
        match profile {
            Ok(bytes) => self.answer(200, &BINARY, bytes),
            Err(text) => self.answer(500, &[TEXT], text),
        }
    }
}
