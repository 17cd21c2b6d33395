//! Attacks a server with hostile clients while measuring its memory and the put latency of a
//! well-behaved client. Fails if the server dies, that client is not served, or memory exceeds a
//! bound.
//!
//! ```sh
//! cargo build --release -p detcd-shell --bins
//! cargo run --release -p detcd-shell --example hostile target/release/detcd    # or an etcd
//! ```
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a real process is measured, by several threads"
)]

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use detcd_os::usage::resident_bytes;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The duration of each attack.
const SPAN: Duration = Duration::from_secs(5);

/// The numbers of idle connections, and of slow readers or writers.
const IDLE: usize = 10_000;
const SLOW: usize = 200;

/// The size and number of the values that slow readers request.
const VALUE_BYTES: usize = 1 << 20;
const VALUES: usize = 16;

/// Far above what is measured, and below what buffering every slow reader's answer would take.
const MEMORY_MIB_MAX: u64 = 1536;

const FRAME_BYTES: usize = 16_384;

/// Frame types and flags (RFC 9113, section 6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// The header fields of a call: `:method: POST`, `:scheme: http`, and two without compression.
const WATCH: &[u8] = b"\x83\x86\x04\x19/etcdserverpb.Watch/Watch\x0f\x10\x10application/grpc";
const RANGE: &[u8] = b"\x83\x86\x04\x16/etcdserverpb.KV/Range\x01\x01a\x0f\x10\x10application/grpc";

/// A server process, killed on drop.
struct Server {
    child: Child,
    port: u16,
    directory: std::path::PathBuf,
}

fn free_port() -> io::Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

impl Server {
    fn start(program: &str) -> io::Result<Server> {
        let port = free_port()?;
        let peer_port = free_port()?;
        let directory = std::env::temp_dir().join(format!("hostile-{}", std::process::id()));
        let client = format!("http://127.0.0.1:{port}");
        let peer = format!("http://127.0.0.1:{peer_port}");
        let child = Command::new(program)
            .arg("--data-dir")
            .arg(&directory)
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &format!("default={peer}")])
            .stderr(Stdio::null())
            .spawn()?;
        let server = Server { child, port, directory };
        let began = Instant::now();
        while server.put("a", "").is_err() {
            if began.elapsed() > Duration::from_secs(30) {
                return Err(io::Error::other("the server does not answer"));
            }
            thread::sleep(Duration::from_millis(50));
        }
        Ok(server)
    }

    fn connect(&self) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(("127.0.0.1", self.port))?;
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        Ok(stream)
    }

    /// Connects and sends the HTTP/2 preface and SETTINGS.
    fn connect_http2(&self) -> io::Result<TcpStream> {
        let mut stream = self.connect()?;
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")?;
        stream.write_all(&frame(SETTINGS, 0, 0, &[]))?;
        Ok(stream)
    }

    fn put(&self, key: &str, value: &str) -> io::Result<()> {
        put(&mut self.connect()?, key, value)
    }

    /// The server's resident memory, in MiB. It is 0 if the server has died, which its next put
    /// reports.
    fn resident_mib(&self) -> u64 {
        resident_bytes(self.child.id()).unwrap_or_default() >> 20
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Puts through the JSON gateway. The value is already base64, and `AAA` completes the key to it.
fn put(stream: &mut TcpStream, key: &str, value: &str) -> io::Result<()> {
    let body = format!(r#"{{"key":"{key}AAA","value":"{value}"}}"#);
    let length = body.len();
    let head = format!("POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n");
    stream.write_all((head + &body).as_bytes())?;
    let mut answer = [0; 4096];
    let size = stream.read(&mut answer)?;
    if answer[..size].starts_with(b"HTTP/1.1 200") {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy(&answer[..size])))
}

/// Put latencies, failures and peak memory during one attack.
#[derive(Default)]
struct Seen {
    waits: Vec<Duration>,
    failures: usize,
    most_mib: u64,
}

/// Acts as the well-behaved client, and samples the server's memory, until the attack is over.
fn witness(server: &Server, is_over: impl Fn() -> bool) -> Seen {
    let mut seen = Seen::default();
    let mut stream = server.connect();
    while !is_over() {
        let began = Instant::now();
        if stream.as_mut().is_ok_and(|stream| put(stream, "b", "YQ==").is_ok()) {
            seen.waits.push(began.elapsed());
        } else {
            seen.failures += 1;
            stream = server.connect();
        }
        seen.most_mib = seen.most_mib.max(server.resident_mib());
        thread::sleep(Duration::from_millis(5));
    }
    seen
}

/// Runs an attack and prints the measurements. The result of `act` is kept alive until the end.
fn observe<T: Send>(
    name: &str,
    server: &Server,
    act: impl FnOnce(Instant) -> T + Send,
) -> io::Result<()> {
    let mut seen = thread::scope(|scope| {
        let attack = scope.spawn(|| {
            let end = Instant::now() + SPAN;
            let held = act(end);
            thread::sleep(end.saturating_duration_since(Instant::now()));
            held
        });
        let seen = witness(server, || attack.is_finished());
        attack.join().expect("the attack can be made");
        seen
    });
    seen.waits.sort();
    let count = seen.waits.len();
    let failures = seen.failures;
    let mib = seen.most_mib;
    let wait = |part: usize| seen.waits.get(count * part / 100).copied().unwrap_or_default();
    let half = wait(50);
    let most = wait(99);
    let worst = seen.waits.last().copied().unwrap_or_default();
    println!(
        "{name:<28} {mib:>5} MiB   {count:>5} puts, {failures} failed: median {half:.1?}, \
         p99 {most:.1?}, max {worst:.1?}"
    );
    thread::sleep(Duration::from_millis(500));
    let problem = match server.put("a", "") {
        Err(error) => format!("the server no longer answers: {error}"),
        Ok(()) if failures > 0 || count == 0 => "another client was not served".to_owned(),
        Ok(()) if mib > MEMORY_MIB_MAX => format!("memory exceeds {MEMORY_MIB_MAX} MiB"),
        Ok(()) => return Ok(()),
    };
    Err(io::Error::other(format!("{name}: {problem}")))
}

fn idle(server: &Server) -> Vec<TcpStream> {
    let mut streams: Vec<TcpStream> =
        (0..IDLE).map_while(|_| server.connect_http2().ok()).collect();
    // Each connection that is served receives the server's SETTINGS.
    let answered = streams.iter_mut().map_while(|stream| stream.read(&mut [0; 9]).ok()).count();
    println!("  {answered} of {IDLE} connections stand");
    streams
}

/// Clients that request the whole keyspace and never read the response.
fn slow_readers(server: &Server) -> Vec<TcpStream> {
    let body = r#"{"key":"AA==","range_end":"AA=="}"#;
    let length = body.len();
    let ask =
        format!("POST /v3/kv/range HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n{body}");
    let reader = |_| {
        let mut stream = server.connect().ok()?;
        stream.write_all(ask.as_bytes()).ok()?;
        Some(stream)
    };
    (0..SLOW).map_while(reader).collect()
}

/// Slow readers over gRPC, with windows so large that only the socket applies backpressure.
fn slow_grpc_readers(server: &Server) -> Vec<TcpStream> {
    let window = (1_u32 << 30).to_be_bytes();
    let ask = [
        frame(HEADERS, END_HEADERS, 1, RANGE),
        frame(WINDOW_UPDATE, 0, 0, &window),
        frame(WINDOW_UPDATE, 0, 1, &window),
        frame(DATA, END_STREAM, 1, b"\0\0\0\0\x06\x0a\x01\0\x12\x01\0"),
    ];
    let reader = |_| {
        let mut stream = server.connect_http2().ok()?;
        stream.write_all(&ask.concat()).ok()?;
        Some(stream)
    };
    let mut streams: Vec<TcpStream> = (0..SLOW).map_while(reader).collect();
    let last = streams.last_mut().expect("the server accepts connections");
    last.read_exact(&mut [0; FRAME_BYTES]).expect("a large answer begins");
    streams
}

/// Sends `start` and then repeats `filler`, reconnecting whenever a write fails.
fn endless(end: Instant, connect: impl Fn() -> io::Result<TcpStream>, start: &[u8], filler: &[u8]) {
    let mut connections = 0;
    while Instant::now() < end {
        let Ok(mut stream) = connect() else { continue };
        connections += 1;
        let _ = stream.set_write_timeout(Some(Duration::from_secs(1)));
        // The server may close the connection at any time, which the next write then reports.
        let _ = stream.write_all(start);
        while Instant::now() < end && stream.write_all(filler).is_ok() {}
    }
    println!("  connections used: {connections}");
}

/// Headers and messages that exceed every limit.
fn oversized(server: &Server) -> io::Result<()> {
    let http1 = || server.connect();
    let http2 = || server.connect_http2();
    let filler = [b'a'; FRAME_BYTES];
    let start = b"GET /health HTTP/1.1\r\nHost: a\r\nA: ";
    observe("huge headers, HTTP/1.1", server, |end| endless(end, http1, start, &filler))?;
    let start = frame(HEADERS, 0, 1, RANGE);
    let fields = frame(CONTINUATION, 0, 1, &b"\0\x01a\x04aaaa".repeat(FRAME_BYTES / 8));
    observe("huge headers, HTTP/2", server, |end| endless(end, http2, &start, &fields))?;
    let start = b"POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: 4000000000\r\n\r\n{\"";
    observe("oversized requests, JSON", server, |end| endless(end, http1, start, &filler))?;
    let start =
        [frame(HEADERS, END_HEADERS, 1, RANGE), frame(DATA, 0, 1, b"\0\xff\0\0\0")].concat();
    let data = frame(DATA, 0, 1, &filler);
    observe("oversized requests, gRPC", server, |end| endless(end, http2, &start, &data))
}

/// Frames of every type with arbitrary flags, streams, lengths and payloads, one per connection.
fn malformed(server: &Server, end: Instant) {
    let mut count = 0_u64;
    while Instant::now() < end {
        let Ok(mut stream) = server.connect_http2() else { continue };
        count += 1;
        let noise = count.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes().repeat(2);
        let payload = &noise[usize::from(noise[3] % 17)..];
        let bad = frame(noise[0] % 11, noise[1], u32::from(noise[2] % 4), payload);
        let _ = stream.write_all(&[frame(HEADERS, END_HEADERS, 1, RANGE), bad].concat());
        // Some frames are legal or only reset the stream, and the connection stays open.
        let _ = stream.set_read_timeout(Some(Duration::from_millis(5)));
        let _ = io::copy(&mut stream, &mut io::sink());
    }
    println!("  {count} connections");
}

/// Clients that send a request head byte by byte.
fn slow_writers(server: &Server, end: Instant) -> Vec<TcpStream> {
    let mut streams: Vec<TcpStream> = (0..SLOW).map_while(|_| server.connect().ok()).collect();
    let head = b"GET /health HTTP/1.1\r\nHost: a\r\nA: ".iter().chain(std::iter::repeat(&b'a'));
    for byte in head {
        if Instant::now() > end {
            break;
        }
        streams.retain_mut(|stream| stream.write_all(&[*byte]).is_ok());
    }
    streams
}

/// Sends frames as fast as the server accepts them, reconnecting whenever a write fails.
fn flood(server: &Server, end: Instant, frames: impl Fn(u32) -> Vec<u8>) {
    let mut connections = 0;
    while Instant::now() < end {
        let Ok(mut stream) = server.connect_http2() else { continue };
        connections += 1;
        let _ = stream.set_write_timeout(Some(Duration::from_secs(1)));
        for turn in 0.. {
            let burst: Vec<u8> = (turn * 100..turn * 100 + 100).flat_map(&frames).collect();
            if stream.write_all(&burst).is_err() || Instant::now() > end {
                break;
            }
        }
    }
    println!("  connections used: {connections}");
}

fn main() -> io::Result<()> {
    let program = std::env::args().nth(1).ok_or(io::Error::other("usage: hostile SERVER"))?;
    let limit = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: limit, maximum: limit })?;
    let server = Server::start(&program)?;
    observe("nobody else", &server, |_| ())?;
    observe("idle connections", &server, |_| idle(&server))?;
    let value = "YWFh".repeat(VALUE_BYTES / 4);
    (0..VALUES).try_for_each(|number| server.put(&format!("{number:04}c"), &value))?;
    observe("slow readers", &server, |_| slow_readers(&server))?;
    observe("slow gRPC readers", &server, |_| slow_grpc_readers(&server))?;
    observe("malformed HTTP/2", &server, |end| malformed(&server, end))?;
    oversized(&server)?;
    observe("slow writers", &server, |end| slow_writers(&server, end))?;
    observe("pings", &server, |end| flood(&server, end, |_| frame(PING, 0, 0, &[0; 8])))?;
    observe("resets", &server, |end| {
        flood(&server, end, |number| {
            let stream = number * 2 + 1;
            [frame(HEADERS, END_HEADERS, stream, WATCH), frame(RESET, 0, stream, &[0, 0, 0, 8])]
                .concat()
        });
    })?;
    observe("nobody else any more", &server, |_| ())
}
