//! Compares two lists of URLs as etcd does: as text first and, if they differ, by the addresses of
//! their hosts. Names are resolved one at a time, by the caller, and a name that
//! does not resolve is retried until a deadline. IP addresses and `localhost` need no resolver.

use std::net::SocketAddr;
use std::time::Duration;

use crate::config::quote::{quote, quote_list, span};
use crate::config::url::{Url, parse_ip};
pub use crate::member::io::Resolution;
use crate::report::{Level, LogLine};
use crate::time::Monotonic;

/// The total time for retrying host names, as in etcd.
pub(super) const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// The pause after a failed lookup, as in etcd.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How far a comparison got.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Equal,
    /// The lists differ for this reason.
    Different(String),
    /// Resolve this host name, and pass the result to `Comparison::resolved`.
    Resolve(String),
    /// Nothing happens before a result arrives or `Comparison::deadline` is reached.
    Waiting,
}

/// A comparison in progress.
#[derive(Clone, Debug)]
pub(super) struct Comparison {
    /// The URLs to resolve: the left list followed by the right one. Empty if the lists are equal
    /// as text. `Err` if they cannot match, whatever their hosts resolve to.
    urls: Result<Vec<Url>, String>,
    /// The URLs resolved so far, in the order of `urls`, with addresses in place of host names.
    resolved_urls: Vec<String>,
    /// The lookup of the next URL's host.
    lookup: Lookup,
    until: Monotonic,
}

/// The state of the lookup of one host name.
#[derive(Clone, Debug)]
enum Lookup {
    /// The caller has not been asked yet.
    Due,
    /// The caller has been asked with `Progress::Resolve`.
    InFlight,
    /// The caller has answered, and `advance` has not used the answer yet.
    Answered(Resolution),
    /// The lookup failed, and is due again at `retry`.
    Failed { error: String, retry: Monotonic },
}

impl Comparison {
    /// Begins to compare two lists, whose order does not matter. Gives up on names at `until`.
    pub fn new(left: &[String], right: &[String], until: Monotonic) -> Comparison {
        let urls = to_resolve(left, right);
        Comparison { urls, resolved_urls: Vec::new(), lookup: Lookup::Due, until }
    }

    /// Supplies the result of a `Progress::Resolve`.
    pub fn resolved(&mut self, resolution: Resolution) {
        if matches!(self.lookup, Lookup::InFlight) {
            self.lookup = Lookup::Answered(resolution);
        }
    }

    /// When `advance` is due at the latest.
    pub fn deadline(&self) -> Monotonic {
        match self.lookup {
            Lookup::Failed { retry, .. } => retry.min(self.until),
            _ => self.until,
        }
    }

    /// Continues as far as possible, and appends etcd's log lines to `lines`.
    pub fn advance(&mut self, now: Monotonic, lines: &mut Vec<LogLine>) -> Progress {
        let urls = match self.urls.clone() {
            Ok(urls) => urls,
            Err(why) => return Progress::Different(why),
        };
        for url in &urls[self.resolved_urls.len()..] {
            match self.resolve(url, now, lines) {
                Ok(url) => self.resolved_urls.push(url.to_string()),
                Err(progress) => return progress,
            }
        }
        // `to_resolve` accepts only lists of equal length, so each is one half.
        let (left, right) = self.resolved_urls.split_at_mut(urls.len() / 2);
        left.sort_unstable();
        right.sort_unstable();
        match left.iter().zip(&*right).find(|(left, right)| left != right) {
            None => Progress::Equal,
            Some((left, right)) => {
                Progress::Different(format!("resolved urls: {} != {}", quote(left), quote(right)))
            }
        }
    }

    /// Returns the URL with its host replaced by an address. `Err` is the progress to report if the
    /// address is not known yet or cannot be found.
    fn resolve(
        &mut self,
        url: &Url,
        now: Monotonic,
        lines: &mut Vec<LogLine>,
    ) -> Result<Url, Progress> {
        let give_up = |error: &str| {
            Progress::Different(format!("failed to resolve {} ({error})", quote(&url.to_string())))
        };
        let (host, port) = match url.host_port() {
            _ if url.is_unix() => return Ok(url.clone()),
            Some(("localhost", _)) => return Ok(url.clone()),
            Some(parts) => parts,
            None => return Err(give_up(&format!("address {}: missing port in address", url.host))),
        };
        let is_late = self.until <= now;
        loop {
            let resolution = match std::mem::replace(&mut self.lookup, Lookup::Due) {
                Lookup::Due if is_late => return Err(give_up("context deadline exceeded")),
                Lookup::Due => match parse_ip(host) {
                    Some(ip) => Ok(ip),
                    None => {
                        self.lookup = Lookup::InFlight;
                        return Err(Progress::Resolve(host.to_owned()));
                    }
                },
                Lookup::Answered(resolution) => resolution,
                Lookup::InFlight if is_late => Err("i/o timeout".to_owned()),
                Lookup::Failed { error, .. } if is_late => {
                    lines.push(failure("failed to resolve URL Host; returning", url, &error));
                    return Err(give_up(&error));
                }
                Lookup::Failed { retry, .. } if retry <= now => continue,
                pending @ (Lookup::InFlight | Lookup::Failed { .. }) => {
                    self.lookup = pending;
                    return Err(Progress::Waiting);
                }
            };
            match address(host, port, resolution) {
                Ok(address) => {
                    let resolved = line(Level::Info, "resolved URL Host", url);
                    lines.push(resolved.with("resolved-addr", address.as_str()));
                    return Ok(url.with_host(address));
                }
                Err(error) => {
                    lines.push(failure("failed to resolve URL Host", url, &error));
                    self.lookup = Lookup::Failed { error, retry: now.after(RETRY_INTERVAL) };
                }
            }
        }
    }
}

/// Returns the value of `Comparison::urls` for two lists.
fn to_resolve(left: &[String], right: &[String]) -> Result<Vec<Url>, String> {
    if left.len() != right.len() {
        return Err(format!("len({}) != len({})", quote_list(left), quote_list(right)));
    }
    let left = parse(left)?;
    let right = parse(right)?;
    Ok(if left == right { Vec::new() } else { [left, right].concat() })
}

fn parse(texts: &[String]) -> Result<Vec<Url>, String> {
    let mut urls = Vec::new();
    for text in texts {
        let url = Url::parse(text);
        urls.push(url.map_err(|_| format!("failed to parse string to URL: {}", quote(text)))?);
    }
    urls.sort_by_cached_key(Url::to_string);
    Ok(urls)
}

/// `ip:port`, or Go's text for the error.
fn address(host: &str, port: &str, resolution: Resolution) -> Result<String, String> {
    let port: u16 = match port {
        "" => 0,
        port => port.parse().map_err(|_| format!("address {port}: invalid port"))?,
    };
    let ip = resolution.map_err(|why| format!("lookup {host}: {why}"))?;
    Ok(SocketAddr::new(ip.to_canonical(), port).to_string())
}

fn line(level: Level, text: &str, url: &Url) -> LogLine {
    LogLine::new(level, text).with("url", url).with("host", &url.host)
}

fn failure(text: &str, url: &Url, error: &str) -> LogLine {
    line(Level::Warn, text, url).with("retry-interval", span(RETRY_INTERVAL)).with("error", error)
}
