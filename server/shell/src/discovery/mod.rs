//! Discovers the initial cluster through a registry in another etcd: `--discovery-endpoints` and
//! `--discovery-token` (contract-cluster.md, section 2.6), or the older `--discovery`.
//!
//! etcd watches the registry over gRPC. This module polls its JSON gateway instead while members
//! are missing, so there is no connection to keep alive.
#![allow(clippy::disallowed_methods, reason = "it waits for others, before there is a member")]

mod blocking_tls;
mod records;
pub(super) mod srv;
mod v2;

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::thread::sleep;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::BytesMut;
use detcd::config::url::{self, Url};
use detcd::config::{ClusterState, Config};
use detcd::member::identity::bootstrap_member_id;
use detcd::report::LogLine;
use detcd_wire::h1;
use serde_json::{Value, json};

use self::blocking_tls::BlockingStream;
use crate::addresses::resolve;
use crate::security::tls::Tls;

/// The polling interval while waiting for other members.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The largest backoff exponent: an unreachable registry is retried after 2 s, 4 s and so on.
const BACKOFF_EXPONENT_MAX: u32 = 8;
/// How long connecting and a request may take with `--discovery`, which has no flags for them.
const V2_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a registry response.
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Why discovery did not find this member among the initial members.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DiscoveryError(String);

/// Whether to run discovery. A member with a log already knows its cluster, and a joining member
/// asks the existing ones.
pub fn is_needed(config: &Config, has_log: bool) -> bool {
    let is_new = !has_log && config.initial_cluster_state == ClusterState::New;
    is_new && config.discovers()
}

/// Registers this member and waits for all initial members. Returns them in the format of
/// `--initial-cluster`. While the registry is unreachable or refuses requests, it keeps trying.
///
/// # Errors
///
/// If the flags are unusable, the registry has no valid size or sends malformed rows, or the
/// cluster is complete without this member.
pub fn founders(config: &Config, log: &dyn Fn(LogLine)) -> Result<String, DiscoveryError> {
    let mut registry = Registry::new(config, log);
    match registry.join() {
        Ok(all) => {
            let line = LogLine::info("discovery joined cluster successfully");
            log(registry.with_registry(line).with("cluster", &all));
            Ok(all)
        }
        Err(cause) => {
            let cause = format!("discovery: {cause}");
            let line = registry.with_registry(LogLine::error("discovery failed to join cluster"));
            log(line.with("cluster", "").with("error", &cause));
            let error = format!("failed to join discovery cluster ({cause})");
            log(LogLine::error("bootstrap failed").with("error", &error));
            // etcd blames the token, whatever the cause is.
            let text = "failed to bootstrap; discovery token was already used";
            log(registry.with_registry(LogLine::warn(text)).with("error", &error));
            let text = "do not reuse discovery token; generate a new one to bootstrap a cluster";
            log(LogLine::warn(text));
            Err(DiscoveryError(error))
        }
    }
}

/// A client for one cluster's key prefix in the registry.
struct Registry<'a> {
    config: &'a Config,
    log: &'a dyn Fn(LogLine),
    tls: Tls,
    /// Whether the registry uses the v2 protocol (`--discovery`).
    is_v2: bool,
    /// The addresses of the registry.
    endpoints: &'a [String],
    /// The name of this cluster in the registry, which goes into its member IDs. In v2, it is the
    /// discovery URL.
    discovery_token: &'a str,
    /// The prefix of this cluster's keys in v3. In v2, keys are relative to the discovery URL.
    prefix: String,
    /// The auth token, if the registry requires one.
    auth_token: Option<String>,
}

/// A registry key and its value.
struct Entry {
    key: String,
    value: String,
}

impl<'a> Registry<'a> {
    fn new(config: &'a Config, log: &'a dyn Fn(LogLine)) -> Registry<'a> {
        let is_v2 = !config.discovery.is_empty();
        let (endpoints, discovery_token) = if is_v2 {
            (std::slice::from_ref(&config.discovery), &config.discovery)
        } else {
            (&config.discovery_endpoints[..], &config.discovery_token)
        };
        let prefix = format!("/_etcd/registry/{discovery_token}");
        let tls = Tls::of_registry(config);
        Registry { config, log, tls, is_v2, endpoints, discovery_token, prefix, auth_token: None }
    }

    /// Adds the discovery token and endpoints to a log line.
    fn with_registry(&self, line: LogLine) -> LogLine {
        line.with("discovery-token", self.discovery_token)
            .with("discovery-endpoints", self.endpoints.join(","))
    }

    /// Does the work of `founders`. The first members to register, up to the configured size, form
    /// the cluster.
    fn join(&mut self) -> Result<String, String> {
        let urls = self.config.initial_advertise_peer_urls.iter().map(String::as_str);
        let urls = url::print(&url::parse_list(urls).map_err(|error| error.to_string())?);
        if self.is_v2 && !self.config.flags.text("discovery-proxy").is_empty() {
            return Err("--discovery-proxy is not supported".to_owned());
        }
        let id = bootstrap_member_id(&urls, self.discovery_token);
        let directory =
            if self.is_v2 { "/".to_owned() } else { format!("{}/members/", self.prefix) };
        let own_key = format!("{directory}{id}");
        let pairs: Vec<String> =
            urls.iter().map(|url| format!("{}={url}", self.config.name)).collect();
        let size = self.read_size()?;
        let mut last_logged_count = 0;
        loop {
            let mut founders = if self.is_v2 { self.read_v2("") } else { self.range(&directory)? };
            founders.truncate(size);
            let is_founder = founders.iter().any(|entry| entry.key == own_key);
            let is_full = founders.len() == size;
            match (is_founder, is_full) {
                (true, true) => {
                    let founders = founders.into_iter().map(|entry| entry.value);
                    return Ok(founders.collect::<Vec<_>>().join(","));
                }
                (false, true) => return Err("cluster is full".to_owned()),
                // Others may register first, so only the next read shows whether this member is in.
                (false, false) => self.register(&own_key, &pairs.join(",")),
                (true, false) => {
                    if founders.len() > last_logged_count {
                        last_logged_count = founders.len();
                        let line = LogLine::info("waiting for others to register");
                        let line = self.with_registry(line).with("registered", last_logged_count);
                        (self.log)(line.with("size", size));
                    }
                    sleep(POLL_INTERVAL);
                }
            }
        }
    }

    /// Reads the size of the initial cluster.
    fn read_size(&mut self) -> Result<usize, String> {
        let found = if self.is_v2 {
            self.read_v2("/_config/size")
        } else {
            self.range(&format!("{}/_config/size", self.prefix))?
        };
        match found.first().ok_or("size key not found")?.value.parse() {
            Ok(size @ 1..) => Ok(size),
            _ => Err("size key is bad".to_owned()),
        }
    }

    fn register(&mut self, key: &str, urls: &str) {
        if self.is_v2 {
            self.create_v2(key, urls);
        } else {
            let put = json!({ "key": BASE64.encode(key), "value": BASE64.encode(urls) });
            self.call_until_answered("/v3/kv/put", &put);
        }
        let line = LogLine::info("register member itself successfully");
        (self.log)(self.with_registry(line).with("memberKey", key).with("memberInfo", urls));
    }

    /// Reads a key. If it ends with a slash, reads all keys below it, in order of creation.
    fn range(&mut self, key: &str) -> Result<Vec<Entry>, String> {
        let mut range = json!({ "key": BASE64.encode(key) });
        if let Some(directory) = key.strip_suffix('/') {
            // `0` follows `/` in ASCII, so the range covers exactly the keys under the prefix.
            range["range_end"] = BASE64.encode(format!("{directory}0")).into();
            range["sort_order"] = "ASCEND".into();
            range["sort_target"] = "CREATE".into();
        }
        let answer = self.call_until_answered("/v3/kv/range", &range);
        // The gateway leaves out empty lists and values.
        let text = |field: &Value| match BASE64.decode(field.as_str().unwrap_or_default()) {
            Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            Err(error) => Err(format!("the registry's response is malformed: {error}")),
        };
        let found = answer["kvs"].as_array().into_iter().flatten();
        found
            .map(|entry| Ok(Entry { key: text(&entry["key"])?, value: text(&entry["value"])? }))
            .collect()
    }

    /// Sends a request to the registry's JSON gateway, and retries until it succeeds.
    fn call_until_answered(&mut self, path: &str, request: &Value) -> Value {
        self.retry(|registry, endpoint| {
            registry.log_in(endpoint)?;
            registry.call(endpoint, path, request)
        })
    }

    /// Retries until an endpoint responds, as etcd does: members may start before the registry.
    fn retry(&mut self, attempt: impl Fn(&mut Self, &str) -> io::Result<Value>) -> Value {
        let mut exponent = 0;
        loop {
            for endpoint in self.endpoints {
                match attempt(self, endpoint) {
                    Ok(answer) => return answer,
                    Err(error) => {
                        // The token may have expired. It is cached because logins are expensive.
                        self.auth_token = None;
                        let line = LogLine::warn("no answer from the discovery service");
                        let line = line.with("endpoint", endpoint);
                        (self.log)(line.with("error", error));
                    }
                }
            }
            exponent = BACKOFF_EXPONENT_MAX.min(exponent + 1);
            let pause = Duration::from_secs(1 << exponent);
            let line = LogLine::warn("retry connecting to discovery service");
            (self.log)(self.with_registry(line).with("backoff", format!("{pause:?}")));
            sleep(pause);
        }
    }

    /// Authenticates if a user is configured and no token is cached.
    fn log_in(&mut self, endpoint: &str) -> io::Result<()> {
        let flags = &self.config.flags;
        // Without `--discovery-password`, the user may be given as `name:password`.
        let (user, password) = match flags.text("discovery-user").split_once(':') {
            Some(both) if flags.text("discovery-password").is_empty() => both,
            _ => (flags.text("discovery-user"), flags.text("discovery-password")),
        };
        if user.is_empty() || self.auth_token.is_some() {
            return Ok(());
        }
        let login = json!({ "name": user, "password": password });
        let answer = self.call(endpoint, "/v3/auth/authenticate", &login)?;
        self.auth_token = answer["token"].as_str().map(str::to_owned);
        Ok(())
    }

    /// Sends one request to the JSON gateway. An endpoint without a scheme gets the one that
    /// `--discovery-insecure-transport` selects.
    fn call(&self, endpoint: &str, path: &str, request: &Value) -> io::Result<Value> {
        let scheme =
            if self.config.flags.is_on("discovery-insecure-transport") { "http" } else { "https" };
        let whole = format!("{scheme}://{endpoint}");
        let url = Url::parse(if endpoint.contains("://") { endpoint } else { &whole });
        let url = url.map_err(io::Error::other)?;
        let mut bytes = Vec::new();
        let mut fields = vec![("Content-Type", "application/json"), ("Connection", "close")];
        fields.extend(self.auth_token.as_deref().map(|token| ("Authorization", token)));
        h1::request(&mut bytes, "POST", path, &url.host, &fields, request.to_string().as_bytes());
        let answer = self.exchange(&url, &bytes)?;
        let reply: Value = serde_json::from_slice(&answer.body)?;
        if answer.head.status() == 200 {
            return Ok(reply);
        }
        let message = reply["message"].as_str();
        Err(io::Error::other(message.unwrap_or("the discovery service refused the request")))
    }

    /// Sends one request on a connection of its own.
    fn exchange(&self, url: &Url, request: &[u8]) -> io::Result<h1::Message> {
        let mut stream = self.connect(url)?;
        stream.write_all(request)?;
        read_response(&mut *stream)
    }

    fn connect(&self, url: &Url) -> io::Result<Box<dyn Connection>> {
        let timeout = |flag| {
            if self.is_v2 {
                V2_TIMEOUT
            } else {
                // A socket refuses a timeout of zero, so the shortest one stands in for it.
                Duration::from_nanos(self.config.flags.nanos(flag).max(1).unsigned_abs())
            }
        };
        let (host, port) =
            url.host_port().ok_or_else(|| io::Error::other("missing port in address"))?;
        let address = resolve(host, port)?;
        // As in etcd's client, a dial timeout that is not positive means no limit.
        let stream = if self.is_v2 || self.config.flags.nanos("discovery-dial-timeout") > 0 {
            TcpStream::connect_timeout(&address, timeout("discovery-dial-timeout"))
        } else {
            TcpStream::connect(address)
        }?;
        stream.set_read_timeout(Some(timeout("discovery-request-timeout")))?;
        stream.set_write_timeout(Some(timeout("discovery-request-timeout")))?;
        if url.scheme != "https" {
            return Ok(Box::new(stream));
        }
        Ok(Box::new(BlockingStream::open(self.tls.connect(host)?, stream)?))
    }
}

/// A connection, with or without TLS.
trait Connection: Read + Write {}

impl<T: Read + Write> Connection for T {}

/// Reads one response.
fn read_response(stream: &mut dyn Connection) -> io::Result<h1::Message> {
    let mut reader = h1::Reader::of_responses();
    let mut input = BytesMut::new();
    let mut chunk = [0; 4096];
    loop {
        let whole = reader.next(&mut input, ANSWER_BYTES_MAX).map_err(io::Error::other)?;
        if let Some(message) = whole {
            return Ok(message);
        }
        match stream.read(&mut chunk)? {
            0 => return reader.finish().ok_or_else(|| ErrorKind::UnexpectedEof.into()),
            read => input.extend_from_slice(&chunk[..read]),
        }
    }
}
