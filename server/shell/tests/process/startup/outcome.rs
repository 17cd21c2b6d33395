//! Starts a server and observes what its settings have done.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Child;
use std::time::{Duration, Instant};

use serde_json::{Map, Value};

use super::cases::{Case, FILE};
use crate::support::member::{Scratch, TIMEOUT, command};

/// What the line `starting an etcd server` has besides settings, or does not keep up to date.
const NO_SETTINGS: [&str; 14] = [
    "caller",
    "etcd-version",
    "git-sha",
    "go-arch",
    "go-os",
    "go-version",
    "initial-corrupt-check",
    "max-cpu-available",
    "max-cpu-set",
    "member-dir",
    "member-initialized",
    "ts",
    "v2-deprecation",
    "wal-dir-dedicated",
];

/// Requests whose answers depend on settings: method and path, and body.
const PROBES: [(&str, &str); 5] = [
    ("GET /version", ""),
    ("GET /metrics", ""),
    ("GET /debug/pprof/cmdline", ""),
    ("POST /v3/cluster/member/list", "{}"),
    ("POST /v3/kv/txn", r#"{"compare":[{"key":"YQ=="},{"key":"Yg=="},{"key":"Yw=="}]}"#),
];

/// How a start ended.
pub struct Outcome {
    /// What was observed of the serving member, by name; `None` if it exited.
    pub facts: Option<BTreeMap<String, String>>,
    /// Whether it neither served nor exited in time.
    pub is_late: bool,
    /// Standard output and standard error.
    pub log: String,
}

/// Runs `program` in an empty directory until it exits or reports that it is ready.
pub fn start(program: &Path, case: &Case, scratch: &Scratch) -> Outcome {
    let directory = scratch.path("run");
    let log = scratch.path("log");
    let socket = scratch.path("init");
    let _ = (fs::remove_dir_all(&directory), fs::remove_file(&socket));
    fs::create_dir(&directory).expect("there is room");
    let init = UnixDatagram::bind(&socket).expect("there is room");
    init.set_read_timeout(Some(Duration::from_millis(5))).expect("it is open");
    let output = File::create(&log).expect("there is room");
    let mut command = command(program);
    if let Some(file) = &case.file {
        fs::write(directory.join(FILE), file).expect("there is room");
    }
    command.args(&case.arguments).env_clear().envs(case.variables.clone());
    command.env("NOTIFY_SOCKET", socket).current_dir(&directory);
    command.stdout(output.try_clone().expect("it is open")).stderr(output);
    let mut child = command.spawn().expect("the program starts");
    let began = Instant::now();
    while init.recv(&mut [0; 64]).is_err() && runs(&mut child) && began.elapsed() < TIMEOUT {}
    let is_late = began.elapsed() >= TIMEOUT;
    let read_log = || String::from_utf8_lossy(&fs::read(&log).expect("it exists")).into_owned();
    let mut facts = BTreeMap::new();
    if !is_late {
        ports().into_iter().for_each(|(address, port)| probe(&address, port, &mut facts));
        facts.extend(settings(&read_log()));
        facts.insert("files".to_owned(), files(&directory, 3).join(" "));
    }
    // etcd reports that it is ready before it loads the certificates of its client ports.
    let serves = runs(&mut child) && !read_log().contains("setting up serving from embedded etcd");
    let _ = (child.kill(), child.wait());
    Outcome { facts: (serves && !is_late).then_some(facts), is_late, log: read_log() }
}

fn runs(child: &mut Child) -> bool {
    child.try_wait().expect("a child can be asked for").is_none()
}

/// The namespace's listening TCP sockets: the address as the kernel prints it, and the port.
fn ports() -> Vec<(String, u16)> {
    let tables = ["tcp", "tcp6"].map(|name| fs::read_to_string(format!("/proc/net/{name}")));
    let rows = tables.iter().flatten().flat_map(|table| table.lines());
    let listener = |row: &str| {
        let [_, local, _, "0A", ..] = row.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        let (address, port) = local.split_once(':')?;
        Some((address.to_owned(), u16::from_str_radix(port, 16).ok()?))
    };
    rows.filter_map(listener).collect()
}

fn probe(address: &str, port: u16, facts: &mut BTreeMap<String, String>) {
    // The kernel chooses the higher ports.
    let name = format!("{address}:{}", if port < 32_768 { port } else { 0 });
    for (request, body) in PROBES {
        let length = body.len();
        let fields =
            format!("Host: localhost\r\nOrigin: http://localhost:1\r\nContent-Length: {length}");
        let answer = ask(port, &format!("{request} HTTP/1.0\r\n{fields}\r\n\r\n{body}"));
        facts.insert(format!("{request} at {name}"), essence(&answer.unwrap_or_default()));
    }
}

/// Reads no further than the answer: etcd takes seconds to close a connection to its peer port.
fn ask(port: u16, request: &str) -> Option<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    stream.write_all(request.as_bytes()).ok()?;
    let is_whole = |answer: &str| {
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
        head.lines().any(|line| line == format!("Content-Length: {}", body.len()))
    };
    let mut answer = String::new();
    let mut chunk = vec![0; 1 << 16];
    while !is_whole(&answer)
        && let Ok(size @ 1..) = stream.read(&mut chunk)
    {
        answer += &String::from_utf8_lossy(&chunk[..size]);
    }
    Some(answer)
}

/// An answer's status, allowed origin, member list and feature gates. A port with TLS has none.
fn essence(answer: &str) -> String {
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
    if body.contains("HTTPS server") {
        return String::new();
    }
    let members = serde_json::from_str::<Value>(body).ok().map(|json| json["members"].clone());
    let members = members.filter(Value::is_array).map(|members| members.to_string());
    let origin = head.lines().filter(|line| line.starts_with("Access-Control-Allow-Origin"));
    let gates = body.lines().filter(|line| line.starts_with("etcd_server_feature_enabled"));
    let mut gates: Vec<&str> = gates.filter(|line| !line.contains("\"All")).collect();
    gates.sort_unstable();
    let status = head.split(' ').nth(1).into_iter();
    status.chain(origin).chain(members.as_deref()).chain(gates).collect::<Vec<_>>().join(" ")
}

/// The fields of the line `starting an etcd server`, and how the line is written.
fn settings(log: &str) -> Vec<(String, String)> {
    let lines: Vec<&str> =
        log.lines().filter(|it| it.contains("starting an etcd server")).collect();
    let start = lines.first().and_then(|line| line.find('{'));
    let fields = start.map(|start| serde_json::from_str(&lines[0][start..]).expect("it is JSON"));
    let fields: Map<String, Value> = fields.unwrap_or_default();
    let fields = fields.into_iter().filter(|(name, _)| !NO_SETTINGS.contains(&name.as_str()));
    let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let form = format!("{} times, JSON: {}", lines.len(), start == Some(0));
    fields.map(|(name, value)| (name, text(value))).chain([("logged".to_owned(), form)]).collect()
}

/// The names in a directory, to a depth. Temporary files come and go.
fn files(directory: &Path, depth: usize) -> Vec<String> {
    let mut all = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten().filter(|_| depth > 0) {
        let name = entry.file_name().to_string_lossy().into_owned();
        all.extend(files(&entry.path(), depth - 1).iter().map(|rest| format!("{name}/{rest}")));
        all.push(name);
    }
    all.retain(|name| !name.ends_with(".tmp"));
    all.sort_unstable();
    all
}
