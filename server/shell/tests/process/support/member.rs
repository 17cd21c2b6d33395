//! Members as processes on loopback.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use scripts::peers;

/// How long anything may take on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Our own server.
pub fn detcd() -> PathBuf {
    PathBuf::from(env!("CARGO_BIN_EXE_detcd"))
}

/// Our own tool.
pub fn detcdutl() -> PathBuf {
    PathBuf::from(env!("CARGO_BIN_EXE_detcdutl"))
}

/// A real etcd, if this run compares with one, and detcd, for tests that must pass on both.
pub fn both_servers() -> impl Iterator<Item = PathBuf> {
    peers::compared().into_iter().chain([detcd()])
}

/// Builds a command. Our binaries get the `--compat-version` of the etcd under comparison.
pub fn command(program: &Path) -> Command {
    let mut command = Command::new(program);
    if [detcd(), detcdutl()].iter().any(|own| own == program) {
        command.arg(format!("--compat-version={}", peers::minor()));
    }
    command
}

/// A temporary directory, removed on drop.
pub struct Scratch(PathBuf);

impl Scratch {
    pub fn new(test: &str) -> Scratch {
        let name = format!("detcd-process-{test}-{}", std::process::id());
        let path = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&path).expect("there is room for a directory");
        Scratch(path)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Writes a file; returns its path.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        let path = self.path(name);
        std::fs::write(&path, content).expect("it is written");
        path.to_string_lossy().into_owned()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Paths of a CA certificate, and of a certificate and key it signed for servers and clients.
pub struct Certificates {
    pub authority: String,
    pub certificate: String,
    pub key: String,
}

impl Certificates {
    pub fn new(scratch: &Scratch) -> Certificates {
        let mut params = CertificateParams::new(Vec::new()).expect("no names are fine");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("there is a key");
        let authority = params.self_signed(&key).expect("it is signed").pem();
        let issuer = Issuer::new(params, key);
        let params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).expect("an address");
        let key = KeyPair::generate().expect("there is a key");
        let certificate = params.signed_by(&key, &issuer).expect("it is signed").pem();
        Certificates {
            authority: scratch.write("ca.pem", authority),
            certificate: scratch.write("cert.pem", certificate),
            key: scratch.write("key.pem", key.serialize_pem()),
        }
    }
}

/// The directories, ports and flags of a cluster's members.
pub struct Cluster {
    directory: PathBuf,
    names: Vec<String>,
    /// Each member's client port and peer port.
    ports: Vec<(u16, u16)>,
    pub scheme: &'static str,
    /// Members use discovery instead of `--initial-cluster`.
    pub is_discovered: bool,
    /// Extra flags for every member.
    pub flags: Vec<String>,
    pub environment: Vec<(&'static str, PathBuf)>,
    /// How many files a member may have open.
    pub files_max: Option<usize>,
}

/// A port that no other test gets. It is below the ephemeral range, where an outgoing connection
/// could take it before a member starts.
pub fn free_port() -> u16 {
    const FIRST: u32 = 30_000;
    const PORTS: u32 = 2_700;
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    let next = || std::process::id() * 701 + TAKEN.fetch_add(1, Ordering::Relaxed);
    let mut ports = (0..PORTS).map(|_| (FIRST + next() % PORTS) as u16);
    // Probe by connecting: a child being spawned would briefly inherit a listening socket.
    ports.find(|port| TcpStream::connect(("127.0.0.1", *port)).is_err()).expect("one is free")
}

/// Connects to a local port and sends `bytes`.
pub fn send(port: u16, bytes: impl AsRef<[u8]>) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("it is open");
    stream.write_all(bytes.as_ref()).expect("it reads");
    stream
}

/// Sends requests to a local port and reads until the connection closes.
pub fn exchange(port: u16, requests: &str) -> Option<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    stream.write_all(requests.as_bytes()).ok()?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).ok()?;
    Some(String::from_utf8_lossy(&answer).into_owned())
}

impl Cluster {
    pub fn new(scratch: &Scratch, names: &[&str]) -> Cluster {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let ports = names.iter().map(|_| (free_port(), free_port())).collect();
        let directory = scratch.0.clone();
        let scheme = "http";
        let flags = Vec::new();
        Cluster {
            directory,
            names,
            ports,
            scheme,
            is_discovered: false,
            flags,
            environment: Vec::new(),
            files_max: None,
        }
    }

    /// Members that talk to clients and to each other over TLS.
    pub fn secure(scratch: &Scratch, names: &[&str], certificates: &Certificates) -> Cluster {
        let flags = ["", "peer-"].into_iter().flat_map(|port| {
            [
                format!("--{port}trusted-ca-file={}", certificates.authority),
                format!("--{port}cert-file={}", certificates.certificate),
                format!("--{port}key-file={}", certificates.key),
            ]
        });
        Cluster { scheme: "https", flags: flags.collect(), ..Cluster::new(scratch, names) }
    }

    /// Like `secure`, with self-signed certificates.
    pub fn self_signed(scratch: &Scratch, names: &[&str]) -> Cluster {
        let flags = ["--auto-tls", "--peer-auto-tls"].map(str::to_owned).to_vec();
        Cluster { scheme: "https", flags, ..Cluster::new(scratch, names) }
    }

    pub fn peer_url(&self, index: usize) -> String {
        format!("{}://127.0.0.1:{}", self.scheme, self.ports[index].1)
    }

    /// Gives a member another peer port for its next start.
    pub fn change_peer_port(&mut self, index: usize) {
        self.ports[index].1 = free_port();
    }

    fn identity(&self, index: usize) -> Vec<String> {
        let member = |index| format!("{}={}", self.names[index], self.peer_url(index));
        let all: Vec<String> = (0..self.names.len()).map(member).collect();
        let data_dir = self.directory.join(&self.names[index]);
        let mut flags = vec![
            format!("--name={}", self.names[index]),
            format!("--data-dir={}", data_dir.display()),
            format!("--initial-advertise-peer-urls={}", self.peer_url(index)),
        ];
        if !self.is_discovered {
            flags.push(format!("--initial-cluster={}", all.join(",")));
        }
        flags
    }

    /// A member's flags for `snapshot restore`.
    pub fn restore_flags(&self, index: usize) -> Vec<&'static str> {
        self.identity(index).into_iter().map(|flag| &*flag.leak()).collect()
    }

    /// Starts each member with the program at its index.
    pub fn start_all(&self, programs: &[&PathBuf]) -> Vec<Member> {
        programs.iter().enumerate().map(|(index, program)| self.start(index, program)).collect()
    }

    /// Deletes a member's data directory.
    pub fn forget(&self, index: usize) {
        let _ = std::fs::remove_dir_all(self.directory.join(&self.names[index]));
    }

    pub fn start(&self, index: usize, program: &Path) -> Member {
        let (client_port, peer_port) = self.ports[index];
        let client_url = format!("{}://127.0.0.1:{client_port}", self.scheme);
        let log = self.directory.join(format!("{}.log", self.names[index]));
        let mut command = command(program);
        if let Some(files) = self.files_max {
            let mut shell = Command::new("sh");
            shell.args(["-c", &format!(r#"ulimit -n {files} && exec "$0" "$@""#)]);
            shell.arg(program).args(command.get_args());
            command = shell;
        }
        let child = command
            .args(self.identity(index))
            .arg(format!("--listen-client-urls={client_url}"))
            .arg(format!("--advertise-client-urls={client_url}"))
            .arg(format!("--listen-peer-urls={}", self.peer_url(index)))
            .current_dir(&self.directory)
            .args(&self.flags)
            .envs(self.environment.clone())
            .stderr(File::create(&log).expect("a log can be written"))
            .spawn()
            .expect("the program starts");
        Member { child, client_port, peer_port, client_url, log }
    }
}

/// How a process ended.
#[derive(Debug)]
pub struct Ended {
    pub signal: Option<i32>,
}

pub struct Member {
    child: Child,
    pub client_port: u16,
    pub peer_port: u16,
    client_url: String,
    log: PathBuf,
}

impl Member {
    /// Starts a proxy that serves clients on `client_port`. It has no peer port.
    pub fn proxy(mut command: Command, client_port: u16, log: PathBuf) -> Member {
        command.stderr(File::create(&log).expect("a log can be written"));
        let child = command.spawn().expect("the program starts");
        let client_url = format!("http://127.0.0.1:{client_port}");
        Member { child, client_port, peer_port: 0, client_url, log }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn client_url(&self) -> String {
        self.client_url.clone()
    }

    /// The member's log so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).expect("it has a log")
    }

    pub fn wait_until_it_says(&mut self, text: &str) {
        self.wait_until(|member| member.log().contains(text));
    }

    pub fn wait_until_ready(&mut self) {
        self.wait_until(|member| {
            let response = member.try_ask("GET", "/health", "");
            response.is_some_and(|response| response.contains("\"true\""))
        });
    }

    pub fn wait_until(&mut self, is_so: impl Fn(&Member) -> bool) {
        let began = Instant::now();
        while !is_so(self) {
            let ended = self.child.try_wait().expect("a child can be asked for");
            let log = || std::fs::read_to_string(&self.log).unwrap_or_default();
            assert!(ended.is_none(), "it ended: {ended:?}\n{}", log());
            assert!(began.elapsed() < TIMEOUT, "it is not ready:\n{}", log());
            thread::sleep(Duration::from_millis(50));
        }
    }

    /// Waits for the process to exit and returns its log.
    pub fn wait_for_its_end(&mut self) -> String {
        let began = Instant::now();
        while self.child.try_wait().expect("a child can be asked for").is_none() {
            assert!(began.elapsed() < TIMEOUT, "it goes on");
            thread::sleep(Duration::from_millis(50));
        }
        self.log()
    }

    fn try_ask(&self, method: &str, path: &str, body: &str) -> Option<String> {
        let length = body.len();
        self.exchange(&format!(
            "{method} {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        ))
    }

    /// Sends requests to the client port and reads until the connection closes.
    pub fn exchange(&self, requests: &str) -> Option<String> {
        exchange(self.client_port, requests)
    }

    pub fn get(&self, path: &str) -> String {
        self.try_ask("GET", path, "").expect("it answers")
    }

    pub fn post(&self, path: &str, body: &str) -> String {
        self.try_ask("POST", path, body).expect("it answers")
    }

    /// Watches a key with `etcdctl`. A progress response shows that the watch is established.
    pub fn watch(&self, ctl: &Path, key: &str) -> Watch {
        let endpoints = format!("--endpoints={}", self.client_url());
        let mut watch = Watch::of(Command::new(ctl).args([&endpoints, "watch", "-i"]));
        writeln!(watch.input, "watch {key}").expect("it listens");
        let began = Instant::now();
        loop {
            writeln!(watch.input, "progress").expect("it listens");
            if watch.lines.recv_timeout(Duration::from_millis(200)).is_ok() {
                return watch;
            }
            assert!(began.elapsed() < TIMEOUT, "the watch does not begin");
        }
    }

    pub fn signal(&self, signal: &str) {
        let pid = self.child.id().to_string();
        let _ = Command::new("kill").args([signal, &pid]).status();
    }

    fn end(&mut self, signal: &str) -> Ended {
        self.signal(signal);
        let status = self.child.wait().expect("it was started here");
        Ended { signal: status.signal() }
    }

    pub fn kill(&mut self) {
        self.end("-KILL");
    }

    pub fn terminate(&mut self) -> Ended {
        self.end("-TERM")
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The lines that a process prints, as they come.
pub fn lines_of(child: &mut Child) -> Receiver<String> {
    let output = BufReader::new(child.stdout.take().expect("it is piped"));
    let (sender, lines) = channel();
    thread::spawn(move || {
        output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    lines
}

/// A watch by `etcdctl`.
pub struct Watch {
    child: Child,
    input: std::process::ChildStdin,
    lines: Receiver<String>,
}

impl Watch {
    /// Starts an `etcdctl watch`.
    pub fn of(command: &mut Command) -> Watch {
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.expect("etcdctl starts");
        let lines = lines_of(&mut child);
        let input = child.stdin.take().expect("it is piped");
        Watch { child, input, lines }
    }

    /// The first lines about events.
    pub fn first_lines(&self, count: usize) -> Vec<String> {
        let mut lines = Vec::new();
        while lines.len() < count {
            let line = self.lines.recv_timeout(TIMEOUT).expect("events arrive");
            if !line.starts_with("progress notify") {
                lines.push(line);
            }
        }
        lines
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
