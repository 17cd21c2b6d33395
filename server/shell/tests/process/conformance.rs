//! Sends the same requests to detcd and to a real etcd (`DETCD_PEER_MINOR`, 3.6 by default), in
//! turn at the same addresses, so that IDs match, and requires equal responses. The requests are in
//! `tests/conformance`; `<a,b>` expands to one line per choice. State carries over to later lines.
//!
//! ```text
//! /v3/kv/put {"key":"b:a"}        a call through the JSON gateway; `b:` marks bytes
//! as anna /v3/kv/range {...}      the same, after `anna` has logged in with the password `word`
//! token a.1 /v3/kv/range {...}    the same, with this token
//! within 5S /v3/kv/range {...}    the same, with a client timeout
//! GET /health                     any other request
//! http peer GET / HTTP/1.0 | A: b a request as written, to the client, peer or metrics port
//! ctl get a -w json               what etcdctl prints: see `ctl.rs`
//! grpc te= /etcdserverpb.KV/Put {...}    a call over gRPC, with custom headers
//! first /v3/election/observe {...}       the first message of a JSON stream that does not end
//! hear w 2                        a line about the stream `w`: see `grpc.rs`
//! ```

use std::io::{BufRead as _, BufReader, Read as _};
use std::net::Shutdown;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::BytesMut;
use detcd_wire::grpc::method_for_path;
use detcd_wire::h1::Reader;
use flate2::read::GzDecoder;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use regex_lite::Regex;
use scripts::peers;
use serde_json::Value;

use crate::support::ctl::printed;
use crate::support::grpc::Client;
use crate::support::member::{Cluster, Member, Scratch, detcd, free_port, send};

/// Output that varies between processes or machines, and its placeholders.
const VARYING: &[(&str, &str)] = &[
    (r"\b[A-Za-z]{16}\.(\d+)\b", "TOKEN.$1"),
    (r#""(dbSize|dbSizeInUse|DbSize|DbSizeInUse)" ?: ?"?\d+"?"#, r#""$1":SIZE"#),
    (r"\b\d+(\.\d+)?(ns|µs|ms|s)\b", "TIME"),
    (r#""TTL":"\d+","grantedTTL""#, r#""TTL":LEFT,"grantedTTL""#),
    (r#""TTL" : \d+\n"GrantedTTL""#, r#""TTL" : LEFT "GrantedTTL""#),
    (r"\b\d+(\.\d+)? (B|kB|MB)\b", "SIZE"),
    (r"\b\d+%", "SHARE"),
    (r"(eHh4){20,}", "LONG"),
    (r"\b3\.[567]\.[1-9]\d*\b", "VERSION"),
    // Server-generated lease IDs, and keys derived from them.
    (r"lease [0-9a-f]{16} granted", "lease DRAWN granted"),
    (r#""ID" ?: ?\d{10,}[,\n]"TTL""#, r#""ID":DRAWN,"TTL""#),
    (r#""[Ll]ease" ?: ?\d{10,}"#, r#""lease":DRAWN"#),
    (r"(drawn/|ZHJhd24v)[\w/+=]+", "DRAWN"),
    // etcd answers a write before it counts it as applied. etcdctl is slow enough to compare this.
    (r#""raftAppliedIndex":"\d+""#, r#""raftAppliedIndex":RECENT"#),
    // A snapshot's pages are laid out differently. Its last message is a SHA-256 digest.
    (r#""blob":"[\w/+]{43}=""#, r#""blob":DIGEST"#),
    (r#""blob":"[\w/+=]+""#, r#""blob":PAGES"#),
    // The size of etcd's file depends on when it committed, and so does the number of messages.
    (r#"\{.*"remaining_bytes".*\n *"#, ""),
    // The command line and Go's allocator statistics.
    (r#""cmdline":\[[^\]]*\]"#, r#""cmdline":WORDS"#),
    (r#""memstats":\{.*\},"raft.status""#, r#""raft.status""#),
    // The time in the answer to a peer's probe.
    (r#""Now":"[^"]+""#, r#""Now":DATE"#),
    // Two timers of etcd's race to end a call that takes too long.
    (r"stream terminated by RST_STREAM with error code: CANCEL", "context deadline exceeded"),
    (r"(200 \S+ )?grpc-message=context deadline exceeded grpc-status=4(\n  end)?", "LATE"),
    (r"reset CANCEL", "LATE"),
    // etcdctl's log lines on standard error, and table padding.
    (r#"(?m)^\{"level":.*\n"#, ""),
    (r"[-─]{2,}", "-"),
    (r" {2,}", " "),
];

const WATCH_CANCELED: &str = "grpc-message=etcdserver: watch canceled grpc-status=1";

/// Expands the choices in a line.
fn expand(line: &str) -> Vec<String> {
    let Some((start, rest)) = line.split_once('<') else { return vec![line.to_owned()] };
    let (choices, rest) = rest.split_once('>').expect("a choice ends");
    // Commas within brackets or quotes are not separators.
    let mut depth = 0;
    let mut is_quoted = false;
    let mut all = vec![String::new()];
    for letter in choices.chars() {
        match letter {
            '"' => is_quoted = !is_quoted,
            '[' | '{' if !is_quoted => depth += 1,
            ']' | '}' if !is_quoted => depth -= 1,
            ',' if depth <= 0 && !is_quoted => {
                all.push(String::new());
                continue;
            }
            _ => {}
        }
        all.last_mut().expect("there is a first").push(letter);
    }
    let rest = expand(rest);
    let mut lines = Vec::new();
    for choice in all {
        lines.extend(rest.iter().map(|rest| format!("{start}{choice}{rest}")));
    }
    lines
}

/// Base64-encodes marked strings in JSON: `b:x`, or `b9:x` for nine repetitions.
fn encode(value: &mut Value) {
    match value {
        Value::String(text) => {
            let Some((times, bytes)) = text.strip_prefix('b').and_then(|rest| rest.split_once(':'))
            else {
                return;
            };
            if let Ok(times) = if times.is_empty() { Ok(1) } else { times.parse() } {
                *text = BASE64.encode(bytes.repeat(times));
            }
        }
        Value::Array(all) => all.iter_mut().for_each(encode),
        Value::Object(fields) => fields.values_mut().for_each(encode),
        _ => {}
    }
}

/// Applies `encode` to the messages in a line. Invalid JSON is left unchanged.
fn encoded(line: &str) -> String {
    let (start, messages) = line.split_at(line.find(['{', '[']).unwrap_or(line.len()));
    let values = serde_json::Deserializer::from_str(messages).into_iter::<Value>();
    let encoded = values.map(|value| {
        value.map(|mut value| {
            encode(&mut value);
            value.to_string()
        })
    });
    let messages = encoded.collect::<Result<String, _>>().unwrap_or_else(|_| messages.to_owned());
    format!("{start}{messages}")
}

/// Decodes a chunked body. Returns `None` if it is not chunked.
fn unchunked(mut body: &str) -> Option<String> {
    let mut joined = String::new();
    loop {
        let (length, rest) = body.split_once("\r\n")?;
        let (chunk, rest) = rest.split_at_checked(usize::from_str_radix(length, 16).ok()?)?;
        if chunk.is_empty() {
            return Some(joined);
        }
        joined += chunk;
        body = rest.strip_prefix("\r\n")?;
    }
}

/// Sorted header fields. Framing depends on the length of the body, and so on etcd's random spaces.
fn header_fields(head: &str) -> String {
    let fields = head.lines().skip(1).filter_map(|line| line.split_once(": "));
    let mut fields: Vec<String> = fields
        .filter(|(name, _)| !["Date", "Content-Length", "Transfer-Encoding"].contains(name))
        .map(|(name, value)| format!("{name}: {value}"))
        .collect();
    fields.sort_unstable();
    fields.join(" | ")
}

/// Formats the status, headers and body of a response, with JSON fields sorted.
fn shown(answer: &str) -> String {
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((answer, ""));
    let status = head.lines().next().unwrap_or_default();
    let joined = unchunked(body);
    let body = joined.as_deref().unwrap_or(body);
    let body = match serde_json::from_str::<Value>(body) {
        Ok(value) => value.to_string(),
        // Checks come in any order.
        Err(_) if body.starts_with('[') => {
            let mut lines: Vec<&str> = body.lines().collect();
            lines.sort_unstable();
            lines.join("\n")
        }
        Err(_) => body.to_owned(),
    };
    format!("{status} ({}) {body}", header_fields(head))
}

/// Formats all responses of a connection. Metrics are only told apart from other bodies.
fn shown_responses(bytes: &[u8]) -> String {
    let mut reader = Reader::of_responses();
    let mut input = BytesMut::from(bytes);
    let mut shown_all = Vec::new();
    while !input.is_empty() {
        let before = String::from_utf8_lossy(&input).into_owned();
        let Ok(Some(head)) = reader.head(&mut input) else { return format!("garbage: {before}") };
        // The body of a response to HEAD is announced, and never comes.
        let mut body = BytesMut::new();
        reader.body(&mut input, &mut body).expect("the body is well framed");
        let mut text = String::from_utf8_lossy(&body).into_owned();
        if head.field("Content-Encoding") == Some("gzip") && !body.is_empty() {
            text = std::io::read_to_string(GzDecoder::new(&body[..])).expect("it is compressed");
        }
        let text = if text.contains("\netcd_server_has_leader 1\n") { "METRICS" } else { &text };
        let head = before.split("\r\n\r\n").next().unwrap_or_default();
        shown_all.push(shown(&format!("{head}\r\n\r\n{text}")));
    }
    shown_all.join("\n")
}

/// The transport for gateway methods. Each call runs over both, against separate clusters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Json,
    Grpc,
}

struct Requester<'a> {
    member: &'a Member,
    ctl: &'a Path,
    way: Way,
    grpc: Client,
    metrics_port: u16,
}

impl Requester<'_> {
    fn ask(&mut self, line: &str) -> String {
        if let Some(arguments) = line.strip_prefix("ctl ") {
            return printed(self.ctl, &self.member.client_url(), arguments);
        }
        let line = &*encoded(line);
        if let Some(call) = line.strip_prefix("grpc ") {
            return self.grpc.call(call);
        }
        if let Some(request) = line.strip_prefix("http ") {
            return self.as_written(request);
        }
        if let Some(reply) = self.grpc.converse(line) {
            return reply;
        }
        if let Some(call) = line.strip_prefix("first ") {
            return self.first_message(call);
        }
        let limit = line.strip_prefix("within ").and_then(|rest| rest.split_once(' '));
        let (limit, line) = limit.map_or((None, line), |(limit, rest)| (Some(limit), rest));
        let (token, line) = match line.splitn(3, ' ').collect::<Vec<_>>()[..] {
            ["as", user, rest] => (self.log_in(user), rest),
            ["token", token, rest] => (Some(token.to_owned()), rest),
            _ => (None, line),
        };
        if self.way == Way::Grpc {
            let (path, messages) = line.split_once(' ').unwrap_or((line, "{}"));
            let method = method_for_path(path).expect("the gateway has it");
            let token = token.map(|token| format!("token={token} "));
            let limit = limit.map(|limit| format!("grpc-timeout={limit} "));
            let fields: String = token.into_iter().chain(limit).collect();
            return self.grpc.call(&format!("{fields}{method} {messages}"));
        }
        let token = token.map(|token| format!("Authorization: {token}\r\n"));
        let limit = limit.map(|limit| format!("Grpc-Timeout: {limit}\r\n"));
        let fields: String = token.into_iter().chain(limit).collect();
        let (method, rest) = match line.starts_with('/') {
            true => ("POST", line),
            false => line.split_once(' ').expect("a method and a path"),
        };
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{fields}\
             Content-Length: {length}\r\n\r\n{body}"
        );
        self.member
            .exchange(&request)
            .map_or_else(|| "no answer".to_owned(), |response| shown(&response))
    }

    /// Sends a request line and its headers, which `|` separates. A part in braces is the body.
    fn as_written(&self, line: &str) -> String {
        let (port, request) = match line.split_once(' ').expect("a port and a request") {
            ("client", request) => (self.member.client_port, request),
            ("peer", request) => (self.member.peer_port, request),
            ("metrics", request) => (self.metrics_port, request),
            (other, _) => panic!("no port is called {other}"),
        };
        let (head, body) = request.split_at(request.find('{').unwrap_or(request.len()));
        let mut lines: Vec<String> = head.split_terminator(" | ").map(str::to_owned).collect();
        if lines[0].ends_with("HTTP/1.1") {
            lines.extend(["Host: a", "Connection: close"].map(str::to_owned));
        }
        lines.extend((!body.is_empty()).then(|| format!("Content-Length: {}", body.len())));
        let mut request = format!("{}\r\n\r\n{body}", lines.join("\r\n"));
        if head.contains("keep-alive") {
            request += "GET /last HTTP/1.0\r\n\r\n";
        }
        let mut stream = send(port, request);
        let mut answer = Vec::new();
        // etcd's peer port would close only at its read timeout of five seconds.
        if port == self.member.peer_port {
            stream.peek(&mut [0]).expect(line);
            let _ = stream.shutdown(Shutdown::Write);
        }
        stream.read_to_end(&mut answer).expect(line);
        shown_responses(&answer)
    }

    fn first_message(&self, call: &str) -> String {
        let (path, body) = call.split_once(' ').expect("a path and a message");
        let length = body.len();
        let request =
            format!("POST {path} HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n{body}");
        let stream = BufReader::new(send(self.member.client_port, request));
        let mut lines = stream.lines().map_while(Result::ok);
        let head: Vec<String> = lines.by_ref().take_while(|line| !line.is_empty()).collect();
        let message = lines.find(|line| line.starts_with('{')).expect("a message arrives");
        shown(&format!("{}\r\n\r\n{message}", head.join("\r\n")))
    }

    /// Logs in with the standard test password and returns the token.
    fn log_in(&self, user: &str) -> Option<String> {
        let response = format!(r#"{{"name":"{user}","password":"word"}}"#);
        let answer = self.member.post("/v3/auth/authenticate", &response);
        let token = answer.split(r#""token":""#).nth(1).and_then(|rest| rest.split('"').next());
        token.map(str::to_owned)
    }
}

/// Runs all lines against a server and returns the normalized responses.
fn answers(
    program: &Path,
    ctl: &Path,
    cluster: &Cluster,
    metrics_port: u16,
    way: Way,
    lines: &[String],
) -> Vec<String> {
    let varying: Vec<(Regex, &str)> = VARYING
        .iter()
        .map(|(pattern, word)| (Regex::new(pattern).expect("it is one"), *word))
        .collect();
    let mut member = cluster.start(0, program);
    member.wait_until_ready();
    // etcd raises its database's version a little later; 3.5 has none.
    let settled = format!(r#""storage":"{}.0""#, peers::minor());
    member
        .wait_until(|member| peers::minor() == "3.5" || member.get("/version").contains(&settled));
    let grpc = Client::connect(member.client_port);
    let mut asker = Requester { member: &member, ctl, way, grpc, metrics_port };
    let answer = |line: &String| {
        let response = asker.ask(line);
        varying.iter().fold(response, |response, (pattern, word)| {
            pattern.replace_all(&response, *word).into_owned()
        })
    };
    let answers = lines.iter().map(answer).collect();
    member.kill();
    cluster.forget(0);
    answers
}

/// Intended differences: a request line, or a prefix ending in `*`, and the reason. A leading
/// version limits the entry to that etcd version.
fn expected_differences() -> Vec<(&'static str, &'static str)> {
    let lines = include_str!("../conformance/differences").lines();
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let differences = lines.map(|line| line.split_once(" => ").expect("a request and a reason"));
    let minor = peers::minor();
    let here = differences.filter_map(|(request, reason)| match request.strip_prefix("3.") {
        None => Some((request, reason)),
        Some(_) => Some((request.strip_prefix(&*minor)?.trim_start(), reason)),
    });
    here.collect()
}

/// Compares one file's requests. A line `flag --name=value` configures the member, where
/// `[experimental-]` is a prefix that only 3.5 needs. `since 3.6 ` before a line skips it with 3.5.
fn compare(name: &str, way: Way, text: &str) {
    let minor = peers::minor();
    let etcd = peers::etcd();
    let ctl = peers::tool("etcdctl");
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let lines = lines.filter(|line| !line.starts_with("flag "));
    let lines = lines.filter_map(|line| match line.strip_prefix("since 3.6 ") {
        Some(rest) => (minor != "3.5").then_some(rest),
        None => Some(line),
    });
    let calls = ["/v3/", "as ", "token ", "within "];
    let is_requested =
        |line: &String| way == Way::Json || calls.iter().any(|start| line.starts_with(start));
    let lines: Vec<String> = lines.flat_map(expand).filter(is_requested).collect();
    let scratch = Scratch::new(name);
    let mut cluster = Cluster::new(&scratch, &["n1"]);
    // Many lines need a login, so keep it cheap.
    cluster.flags = vec!["--bcrypt-cost=4".to_owned()];
    let metrics_port = free_port();
    cluster.flags.push(format!("--listen-metrics-urls=http://127.0.0.1:{metrics_port}"));
    let prefix = if minor == "3.5" { "experimental-" } else { "" };
    let flags = text.lines().filter_map(|line| line.strip_prefix("flag "));
    cluster.flags.extend(flags.map(|flag| flag.replace("[experimental-]", prefix)));
    let theirs = answers(&etcd, &ctl, &cluster, metrics_port, way, &lines);
    let ours = answers(&detcd(), &ctl, &cluster, metrics_port, way, &lines);
    let expected = expected_differences();
    let mut wrong = String::new();
    for ((line, theirs), ours) in lines.iter().zip(&theirs).zip(&ours) {
        let is_expected = expected.iter().any(|(expected, _)| match expected.strip_suffix('*') {
            Some(start) => line.starts_with(start),
            None => line == expected,
        });
        // If gRPC's timer wins at a deadline, it cancels the call. etcd's watch handler turns that
        // into an error of its own, which may be sent before the stream is reset.
        let is_late =
            line.contains("grpc-timeout=") && theirs.replace(WATCH_CANCELED, "LATE") == *ours;
        if theirs != ours && !is_late && !is_expected {
            wrong += &format!("{line}\n  etcd   {}\n  detcd  {}\n", theirs.trim(), ours.trim());
        }
    }
    let count = wrong.lines().filter(|line| line.starts_with("  etcd ")).count();
    assert!(wrong.is_empty(), "{count} of {} answers differ:\n{wrong}", lines.len());
}

macro_rules! files {
    ($way:expr, $prefix:literal: $($name:ident)*) => {
        $(#[test]
        #[ignore = "needs etcd: .ci/full etcd-tests"]
        fn $name() {
            let text = include_str!(concat!("../conformance/", stringify!($name), ".cases"));
            compare(concat!($prefix, stringify!($name)), $way, text);
        })*
    };
}

files! { Way::Json, "conformance-":
    cluster contests etcdctl grpc http keys kubernetes leases mirror probes progress quota ranges
    refusals snapshots streams transactions users
}

mod over_grpc {
    use super::{Way, compare};

    files! { Way::Grpc, "conformance-grpc-":
        cluster contests keys leases quota refusals snapshots transactions users
    }
}

/// Replaces each `$name` in a text with a random alternative from `tests/conformance/grammar`.
/// `$revision` is at most `newest`, and more often near it.
fn derive(text: &str, newest: usize, below: &mut impl FnMut(usize) -> usize) -> String {
    let Some((start, rest)) = text.split_once('$') else { return text.to_owned() };
    let (name, rest) = rest.split_at(
        rest.find(|character: char| !character.is_ascii_lowercase()).unwrap_or(rest.len()),
    );
    let chosen = if name == "revision" {
        (1 + below(newest).max(below(newest))).to_string()
    } else {
        let lines = include_str!("../conformance/grammar").lines();
        let rules: Vec<&str> =
            lines.filter_map(|it| it.strip_prefix(name)?.strip_prefix(" = ")).collect();
        let mut choices = expand(rules[below(rules.len())]);
        choices.swap_remove(below(choices.len()))
    };
    format!("{start}{}{}", derive(&chosen, newest, below), derive(rest, newest, below))
}

/// Random requests reach states and combinations of fields that nobody has written a case for.
/// `DETCD_CONFORMANCE_SEED` draws other ones.
#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn generated_requests() {
    let seed =
        std::env::var("DETCD_CONFORMANCE_SEED").map_or(1, |it| it.parse().expect("a number"));
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut below = |bound: usize| random.next_u32() as usize % bound;
    // About one request in four makes a revision.
    let text: String =
        (0..1_000).map(|sent| derive("$request\n", 2 + sent / 4, &mut below)).collect();
    compare("conformance-generated", Way::Grpc, &text);
}

#[test]
fn choices_expand_to_one_line_each() {
    assert_eq!(expand("a"), ["a"]);
    assert_eq!(expand("<a,b>x<1,>"), ["ax1", "ax", "bx1", "bx"]);
    assert_eq!(expand(r#"<{"a":1,"b":[2,3]},"x,y">"#), [r#"{"a":1,"b":[2,3]}"#, r#""x,y""#]);
}
