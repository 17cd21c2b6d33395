//! Generated certificate chains, presented to detcd and to a real etcd: by clients, by peers that
//! connect, and by peers that are dialed. Both must accept the same ones, except for weak RSA keys.
//!
//! The CAs of all chains have distinct names, so one server can trust them all and is started only
//! once. `DETCD_CHAINS_SEED` selects other random combinations.

mod cases;
mod forge;

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

use detcd_tls::provider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
    SupportedProtocolVersion,
};
use scripts::peers;

use self::cases::{Case, rename};
use self::forge::{Chain, Key, UTF8, pem};
use crate::support::member::{
    Certificates, Cluster, Member, Scratch, TIMEOUT, both_servers, detcd,
};

static CASES: LazyLock<Vec<Case>> = LazyLock::new(|| {
    let seed = std::env::var("DETCD_CHAINS_SEED");
    cases::generate(seed.map_or(1, |seed| seed.parse().expect("the seed is a number")))
});

fn version(number: usize) -> [&'static SupportedProtocolVersion; 1] {
    [[&TLS12, &TLS13][number % 2]]
}

/// A member that trusts the CAs of `cases`, and its own.
struct Setup {
    cluster: Cluster,
    /// The CA of the member's certificate.
    roots: Arc<RootCertStore>,
    files: Certificates,
}

impl Setup {
    fn new(scratch: &Scratch, cases: &[Case]) -> Setup {
        let files = Certificates::new(scratch);
        let own = std::fs::read_to_string(&files.authority).expect("it was written");
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::from_pem_slice(own.as_bytes()));
        let trusted = cases.iter().fold(own, |text, case| text + &case.trusted);
        std::fs::write(&files.authority, trusted).expect("there is room");
        let mut cluster = Cluster::secure(scratch, &["n1"], &files);
        // The names in the certificates must not be looked up.
        let prefix = if peers::minor() == "3.5" { "experimental-" } else { "" };
        cluster.flags.push(format!("--{prefix}peer-skip-client-san-verification"));
        Setup { cluster, roots: Arc::new(roots), files }
    }

    fn serve(&self, program: &Path) -> Member {
        self.cluster.forget(0);
        let mut member = self.cluster.start(0, program);
        member.wait_until_it_says("serving client traffic securely");
        member
    }

    /// Whether a request to `port` is answered. The parity of `turn` selects the version of TLS.
    fn is_served(&self, case: &Case, port: u16, turn: usize) -> bool {
        // An alert may be lost when the connection is reset.
        (0..3).find_map(|_| verdict(self.request(case, port, turn))).unwrap_or(false)
    }

    fn request(&self, case: &Case, port: u16, turn: usize) -> io::Result<()> {
        let config = ClientConfig::builder_with_provider(Arc::new(provider()))
            .with_protocol_versions(&version(turn))
            .expect("it has the version")
            .with_root_certificates(self.roots.clone())
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(case.presented.clone())));
        let host = "127.0.0.1".try_into().expect("it is an address");
        let session = ClientConnection::new(Arc::new(config), host).expect("it begins");
        let socket = prepared(TcpStream::connect(("127.0.0.1", port)).expect("it listens"));
        let mut stream = StreamOwned::new(session, socket);
        let sent = stream.write_all(b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n");
        sent.and_then(|()| stream.read_exact(&mut [0]))
    }

    /// The verdicts on the client port and on the peer port.
    fn present<'a>(&self, member: &Member, cases: &'a [Case]) -> [Vec<bool>; 2] {
        let ports = [member.client_port, member.peer_port];
        [0, 1].map(|offset| {
            let ask = |(turn, case)| self.is_served(case, ports[offset], turn);
            let all = Vec::from_iter((offset..).zip(cases));
            // On a busy machine, a handshake mostly waits for its turn.
            std::thread::scope(|scope| {
                let spawn = |some: &[(usize, &'a Case)]| {
                    let some = some.to_vec();
                    scope.spawn(move || some.into_iter().map(ask).collect::<Vec<bool>>())
                };
                let threads: Vec<_> = all.chunks(64).map(spawn).collect();
                threads.into_iter().flat_map(|it| it.join().expect("it has not failed")).collect()
            })
        })
    }
}

fn prepared(socket: TcpStream) -> TcpStream {
    socket
        .set_nodelay(true)
        .and_then(|()| socket.set_read_timeout(Some(TIMEOUT)))
        .expect("it is open");
    socket
}

/// Whether a member has accepted a chain, by the outcome of reading from it. `None` if it has hung
/// up without an alert, as it does after a timeout.
fn verdict(read: io::Result<()>) -> Option<bool> {
    match read.map_err(io::Error::downcast) {
        Ok(()) => Some(true),
        Err(Ok(rustls::Error::AlertReceived(_))) => Some(false),
        Err(_) => None,
    }
}

/// Asserts that detcd decides as etcd does, and that neither verdict is rare.
fn compare(port_name: &str, of_etcd: &[bool], of_detcd: &[bool]) {
    let verdicts = CASES.iter().zip(of_etcd.iter().zip(of_detcd));
    let differences: Vec<String> = verdicts
        .filter(|(case, (etcd, detcd))| etcd != detcd && !(**etcd && case.is_weak))
        .map(|(case, (etcd, _))| format!("{}: etcd accepts it: {etcd}", case.name))
        .collect();
    assert!(differences.is_empty(), "{port_name}:\n{}", differences.join("\n"));
    let accepted = [of_etcd, of_detcd].map(|all| all.iter().filter(|it| **it).count());
    println!("{port_name}: of {} chains, etcd and detcd accept {accepted:?}", CASES.len());
    assert!(accepted[1] >= 150 && CASES.len() - accepted[0] >= 150);
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn chains_of_clients_and_peers_are_judged_as_by_etcd() {
    let scratch = Scratch::new("chains");
    let setup = Setup::new(&scratch, &CASES);
    let mut member = setup.serve(&detcd());
    let verdicts = setup.present(&member, &CASES);
    let wrong: Vec<&str> = (verdicts.iter().flat_map(|port| CASES.iter().zip(port)))
        .filter(|(case, is_accepted)| case.verdict.is_some_and(|it| (it == '+') != **is_accepted))
        .map(|(case, _)| &*case.name)
        .collect();
    assert!(wrong.is_empty(), "not the recorded verdict: {wrong:#?}");
    let rejected = verdicts.iter().flatten().filter(|is_accepted| !**is_accepted).count();
    member.wait_until(|member| member.log().matches("failed to verify").count() >= rejected);
    for line in member.log().lines().filter(|line| line.contains("failed to verify")) {
        let has_remedy = line.contains("rejected connection") && line.contains("; ");
        assert!(has_remedy && line.contains(&setup.files.authority), "{line}");
    }
    drop(member);
    let etcd = peers::etcd();
    let of_etcd = setup.present(&setup.serve(&etcd), &CASES);
    compare("client port", &of_etcd[0], &verdicts[0]);
    compare("peer port", &of_etcd[1], &verdicts[1]);
}

/// Presents a chain to a member that has dialed.
fn answer(socket: TcpStream, number: usize) -> Option<bool> {
    let config = ServerConfig::builder_with_provider(Arc::new(provider()))
        .with_protocol_versions(&version(number))
        .expect("it has the version")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(CASES[number].presented.clone())));
    let session = ServerConnection::new(Arc::new(config)).expect("it begins");
    verdict(StreamOwned::new(session, prepared(socket)).read_exact(&mut [0]))
}

/// Plays the other members of a cluster, which present the next chain whenever they are dialed.
fn verdicts_when_dialing(program: &Path) -> Vec<bool> {
    let scratch = Scratch::new("dialed-chains");
    let mut cluster = Setup::new(&scratch, &CASES).cluster;
    let others = [(); 16].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port is free"));
    let mut flag = format!("--initial-cluster=n1={}", cluster.peer_url(0));
    for address in others.iter().flat_map(TcpListener::local_addr) {
        flag += &format!(",m{}=https://{address}", address.port());
    }
    cluster.flags.push(flag);
    let mut member = cluster.start(0, program);
    member.wait_until_it_says("starting an etcd server");
    let open = Mutex::new(Vec::from_iter(0..CASES.len()));
    let verdicts = Mutex::new(vec![false; CASES.len()]);
    let next = || open.lock().expect("no thread has failed").pop();
    let play = |listener: TcpListener| {
        listener.set_nonblocking(true).expect("it is open");
        while let Some(number) = next() {
            let began = Instant::now();
            let verdict = loop {
                assert!(began.elapsed() < TIMEOUT, "no verdict on {}", CASES[number].name);
                // The member may have given up on all but its last connection.
                let socket = listener.incoming().map_while(Result::ok).last();
                match socket.and_then(|socket| answer(socket, number)) {
                    Some(verdict) => break verdict,
                    None => std::thread::sleep(Duration::from_millis(10)),
                }
            };
            verdicts.lock().expect("no thread has failed")[number] = verdict;
        }
    };
    std::thread::scope(|scope| others.into_iter().for_each(|it| drop(scope.spawn(|| play(it)))));
    verdicts.into_inner().expect("no thread has failed")
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn chains_of_dialed_peers_are_judged_as_by_etcd() {
    let etcd = peers::etcd();
    compare("dialed peers", &verdicts_when_dialing(&etcd), &verdicts_when_dialing(&detcd()));
}

#[test]
fn allowed_names_are_matched_as_by_etcd() {
    // A DNS name and a common name, with the verdicts of the client port and of the peer port.
    let names: [(&str, u8, &[u8], [bool; 2]); 9] = [
        ("a_1.b.test", UTF8, "é".as_bytes(), [true, true]),
        ("A_1.B.test", 20, b"\xe9", [true, true]),
        ("*.b.test", 30, b"\0\xe9", [true, true]),
        ("*.test", 20, "é".as_bytes(), [false, false]),
        ("*.*.test", 30, "é".as_bytes(), [false, false]),
        ("a*.b.test", UTF8, "É".as_bytes(), [false, false]),
        ("a_1.b.test.", UTF8, "é\0".as_bytes(), [false, false]),
        ("*", UTF8, b"", [false, false]),
        ("b.test", UTF8, b"a_1.b.test", [false, false]),
    ];
    let cases = Vec::from_iter(names.iter().enumerate().map(|(number, (host, tag, common, _))| {
        let mut chain = Chain::new(number, 2);
        chain.links[0].set_names(&[&format!("dns:{host}")]);
        rename(&mut chain.links[0], *tag, common);
        Case::new(String::new(), &chain, None)
    }));
    let scratch = Scratch::new("allowed-names");
    let mut setup = Setup::new(&scratch, &cases);
    let flags = ["--client-cert-allowed-hostname=a_1.b.test", "--peer-cert-allowed-cn=é"];
    setup.cluster.flags.extend(flags.map(str::to_owned));
    for program in both_servers() {
        let expected = [0, 1].map(|port| names.map(|name| name.3[port]).to_vec());
        assert_eq!(setup.present(&setup.serve(&program), &cases), expected, "{program:?}");
    }
}

#[test]
fn a_server_key_is_used_or_refused_with_its_file_and_a_remedy() {
    let scratch = Scratch::new("server-keys");
    let client = [Case::new(String::new(), &Chain::new(0, 2), None)];
    let mut setup = Setup::new(&scratch, &client);
    let install = |key: Key, label: &str| {
        let mut chain = Chain::new(1, 2);
        chain.links[0].key = key.clone();
        let (presented, trusted) = chain.issue();
        scratch.write("cert.pem", pem("CERTIFICATE", &presented.cert[0]));
        scratch.write("key.pem", pem(label, &key.private));
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::from_pem_slice(trusted.as_bytes()));
        Arc::new(roots)
    };
    let member = setup.serve(&detcd());
    for name in ["RSA-2048-e3", "RSA-5120", "RSA-8192", "P-384", "P-521", "Ed25519"] {
        // As in Go, the label does not matter.
        setup.roots = install(Key::named(name), "RSA PRIVATE KEY");
        assert_eq!(setup.present(&member, &client), [[true], [true]], "{name}");
    }
    drop(member);
    let mismatched = Key { private: Key::fresh().private, ..Key::fresh() };
    for (key, label, why) in [
        (Key::named("RSA-1024"), "PRIVATE KEY", "an RSA key of 1024 bits is not supported; issue"),
        (
            Key::named("P-224"),
            "PRIVATE KEY",
            "the private key is damaged, or of an unsupported type; ",
        ),
        (Key::fresh(), "ENCRYPTED PRIVATE KEY", "the private key is encrypted; remove its"),
        (Key::fresh(), "PUBLIC KEY", "failed to find a private key in PEM; name a file"),
        (mismatched, "PRIVATE KEY", "private key does not match public key of the first"),
    ] {
        install(key, label);
        let log = setup.cluster.start(0, &detcd()).wait_for_its_end();
        assert!(log.contains(&format!("{}: {why}", setup.files.key)), "{log}");
    }
}

#[test]
fn a_malformed_trusted_certificate_fails_startup() {
    let mut chain = Chain::new(0, 1);
    chain.links[0].serial = vec![0x80];
    let scratch = Scratch::new("malformed-root");
    let setup = Setup::new(&scratch, &[Case::new(String::new(), &chain, None)]);
    for program in both_servers() {
        let log = setup.cluster.start(0, &program).wait_for_its_end();
        assert!(log.contains("negative"), "{log}");
        assert!(program != detcd() || log.contains(&setup.files.authority), "{log}");
    }
}
