//! Tests of which TLS connections are accepted. Some also check that a real etcd decides the same.

mod http2;

use std::fs::File;
use std::io::{Read, Write, read_to_string};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;

use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertificateRevocationList,
    CertificateRevocationListParams, DnType, IsCa, Issuer, KeyIdMethod, KeyPair, RevokedCertParams,
    date_time_ymd,
};
use rustls::pki_types::PrivateKeyDer;
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
};
use scripts::peers;

use crate::ask;
use crate::support::member::{
    Certificates, Cluster, Member, Scratch, TIMEOUT, both_servers, detcd, exchange, free_port, send,
};

const HERE: &str = "127.0.0.1";

/// A certificate with its key. One without hosts is a CA.
struct Holder {
    issuer: Issuer<'static, KeyPair>,
    /// Leaf first, root last.
    chain: Vec<Certificate>,
}

impl Holder {
    /// Its common name is `number <serial>`.
    fn new(serial: u64, hosts: Option<&[&str]>, signer: Option<&Holder>) -> Holder {
        let names: Vec<String> = hosts.into_iter().flatten().map(|host| (*host).into()).collect();
        let mut params = CertificateParams::new(names).expect("they are names");
        params.serial_number = Some(serial.into());
        params.distinguished_name.push(DnType::CommonName, format!("number {serial}"));
        params.is_ca =
            hosts.map_or(IsCa::Ca(BasicConstraints::Unconstrained), |_| IsCa::ExplicitNoCa);
        let key = KeyPair::generate().expect("there is a key");
        let own = match signer {
            Some(signer) => params.signed_by(&key, &signer.issuer),
            None => params.self_signed(&key),
        };
        let mut chain = vec![own.expect("it is signed")];
        chain.extend(signer.into_iter().flat_map(|signer| signer.chain.clone()));
        Holder { issuer: Issuer::new(params, key), chain }
    }

    fn root() -> Holder {
        Holder::new(1, None, None)
    }

    fn sign(&self, serial: u64, hosts: &[&str]) -> Holder {
        Holder::new(serial, Some(hosts), Some(self))
    }

    fn revoke(&self, serials: &[u64]) -> CertificateRevocationList {
        let entry = |serial: &u64| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2021, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer).expect("it is signed")
    }

    /// Writes the files for a server whose certificate this CA signs.
    fn equip(&self, scratch: &Scratch) -> Certificates {
        let server = self.sign(2, &[HERE]);
        Certificates {
            authority: scratch.write("ca.pem", self.chain[0].pem()),
            certificate: scratch.write("cert.pem", server.chain[0].pem()),
            key: scratch.write("key.pem", server.issuer.key().serialize_pem()),
        }
    }

    /// Connects to a server with the same root CA. Nothing is sent yet.
    fn connect(&self, port: u16) -> StreamOwned<ClientConnection, TcpStream> {
        self.connect_with(port, Vec::new())
    }

    /// Like `connect`, offering these ALPN protocols.
    fn connect_with(
        &self,
        port: u16,
        protocols: Vec<Vec<u8>>,
    ) -> StreamOwned<ClientConnection, TcpStream> {
        let mut chain: Vec<_> = self.chain.iter().map(|link| link.der().clone()).collect();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(chain.pop());
        let key = PrivateKeyDer::Pkcs8(self.issuer.key().serialize_der().into());
        let config = ClientConfig::builder_with_provider(Arc::new(detcd_tls::provider()));
        let config = config.with_safe_default_protocol_versions().expect("it has them");
        let config = config.with_root_certificates(roots);
        let mut config = config.with_client_auth_cert(chain, key).expect("the key fits");
        config.alpn_protocols = protocols;
        let tls = ClientConnection::new(Arc::new(config), HERE.try_into().expect("an address"));
        let socket = TcpStream::connect((HERE, port)).expect("it listens");
        socket.set_read_timeout(Some(TIMEOUT)).expect("it is open");
        StreamOwned::new(tls.expect("it begins"), socket)
    }

    /// Whether a request with this certificate gets a response on `port`.
    fn is_served(&self, port: u16) -> bool {
        let mut stream = self.connect(port);
        let mut answer = [0; 8];
        let sent = stream.write_all(b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n");
        sent.and_then(|()| stream.read_exact(&mut answer)).is_ok() && &answer == b"HTTP/1.1"
    }
}

/// Starts a fresh member under a CA and waits until it serves.
fn serve(scratch: &Scratch, root: &Holder, program: &Path, flags: &[&str]) -> Member {
    let mut cluster = Cluster::secure(scratch, &["n1"], &root.equip(scratch));
    cluster.flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
    cluster.forget(0);
    let mut member = cluster.start(0, program);
    member.wait_until_it_says("serving client traffic securely");
    member
}

#[test]
fn a_burst_of_handshakes_does_not_hold_up_a_connected_client() {
    let scratch = Scratch::new("burst");
    let root = Holder::root();
    let mut member = serve(&scratch, &root, &detcd(), &[]);
    let holder = root.sign(3, &[HERE]);
    let port = member.client_port;
    let mut burst: Vec<_> = (0..400).map(|_| holder.connect(port)).collect();
    // Connections are accepted in order, so all are by the end of this handshake.
    let mut client = holder.connect(port);
    client.write_all(b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n").expect("it reads");
    client.read_exact(&mut [0]).expect("it answers");
    // The process sees everything at once. It answers each hello, and then logs what follows it.
    member.signal("-STOP");
    for StreamOwned { conn, sock } in &mut burst {
        let mut hello = Vec::new();
        conn.write_tls(&mut hello).expect("a vector grows");
        sock.write_all(&[&hello[..], b"nonsense"].concat()).expect("there is room");
    }
    let defragment = b"POST /v3/maintenance/defragment HTTP/1.1\r\nHost: a\r\n\r\n";
    client.write_all(defragment).expect("there is room");
    member.signal("-CONT");
    let rejections = |log: &str| log.matches("rejected connection").count();
    member.wait_until(|member| rejections(&member.log()) == burst.len());
    let log = member.log();
    let (before, _) = log.split_once("starting defragment").expect("it was served meanwhile");
    assert!(rejections(before) < burst.len() / 2, "{}", rejections(before));
}

/// Unlike in TLS 1.3, the dialing end has the last read of the handshake, and nothing to answer.
#[test]
fn a_dialed_peer_gets_the_request_after_a_handshake_of_tls_1_2() {
    let scratch = Scratch::new("tls-1-2");
    let root = Holder::root();
    let mut cluster = Cluster::secure(&scratch, &["n1"], &root.equip(&scratch));
    let listener = TcpListener::bind((HERE, 0)).expect("a port is free");
    let address = listener.local_addr().expect("it is bound");
    cluster
        .flags
        .push(format!("--initial-cluster=n1={},n2=https://{address}", cluster.peer_url(0)));
    let own = root.sign(3, &[HERE]);
    let key = PrivateKeyDer::Pkcs8(own.issuer.key().serialize_der().into());
    let config = ServerConfig::builder_with_provider(Arc::new(detcd_tls::provider()));
    let config = config.with_protocol_versions(&[&rustls::version::TLS12]).expect("it has it");
    let config =
        config.with_no_client_auth().with_single_cert(vec![own.chain[0].der().clone()], key);
    let config = Arc::new(config.expect("the key fits"));
    let _member = cluster.start(0, &detcd());
    // On a busy machine, the member may give up on a connection.
    let asked = listener.incoming().take(10).map(|socket| {
        let session = ServerConnection::new(Arc::clone(&config)).expect("it begins");
        StreamOwned::new(session, socket.expect("it dials")).read_exact(&mut [0]).is_ok()
    });
    assert!(asked.filter(|is_asked| *is_asked).count() >= 9);
}

#[test]
fn revoked_certificates_are_rejected() {
    let scratch = Scratch::new("revoked");
    let root = Holder::root();
    let below = |serial| Holder::new(serial, None, Some(&root)).sign(9, &[HERE]);
    let callers = [root.sign(3, &[HERE]), root.sign(200, &[HERE]), below(5), below(6)];
    for program in both_servers() {
        let list = scratch.write("list", root.revoke(&[200, 6]).der());
        let flags = [&*format!("--client-crl-file={list}"), &*format!("--peer-crl-file={list}")];
        let mut member = serve(&scratch, &root, &program, &flags);
        let served = |port| callers.each_ref().map(|caller| caller.is_served(port));
        for port in [member.client_port, member.peer_port] {
            assert_eq!(served(port), [true, false, true, false], "{program:?}");
        }
        member.wait_until_it_says("rejected connection on client endpoint");
        scratch.write("list", "no list");
        assert_eq!(served(member.client_port), [false; 4], "{program:?}");
        // etcd reads PEM lists only up to 3.5.
        if program == detcd() {
            scratch.write("list", root.revoke(&[3]).pem().expect("it is text"));
            assert_eq!(served(member.client_port), [false, true, true, true]);
        }
    }
}

#[test]
fn peer_addresses_must_match_their_certificates() {
    let scratch = Scratch::new("addresses");
    let root = Holder::root();
    // A wildcard name causes no forward lookup.
    let hosts: [&[&str]; 5] =
        [&[HERE], &[], &["127.0.0.9", "localhost"], &["127.0.0.9"], &["*.etcd.invalid"]];
    let callers = hosts.map(|hosts| root.sign(3, hosts));
    let served = |port| callers.each_ref().map(|caller| caller.is_served(port));
    let prefix = if peers::minor() == "3.5" { "experimental-" } else { "" };
    let skip = format!("--{prefix}peer-skip-client-san-verification");
    for program in both_servers() {
        let metrics = free_port();
        let flag = format!("--listen-metrics-urls=https://{HERE}:{metrics}");
        let mut member = serve(&scratch, &root, &program, &[&flag]);
        member.wait_until_it_says("serving metrics");
        assert_eq!(served(metrics), [true, true, true, false, false], "{program:?}");
        assert_eq!(served(member.peer_port), [true, true, true, false, false], "{program:?}");
        assert_eq!(served(member.client_port), [true; 5], "{program:?}");
        member.wait_until_it_says("rejected connection on peer endpoint");
        member.wait_until_it_says("certificate is valid for 127.0.0.9, not 127.0.0.1");
        member.wait_until_it_says("does not match any of DNSNames");
        member.kill();
        let member = serve(&scratch, &root, &program, &[&skip]);
        assert_eq!(served(member.peer_port), [true; 5], "{program:?}");
    }
}

#[test]
fn only_allowed_names_are_accepted() {
    let scratch = Scratch::new("allowed");
    let root = Holder::root();
    let callers = [root.sign(3, &[HERE]), root.sign(4, &[HERE, "app.test"])];
    let served = |port| callers.each_ref().map(|caller| caller.is_served(port));
    let flags = ["--peer-cert-allowed-cn=number 3", "--client-cert-allowed-hostname=app.test"];
    for program in both_servers() {
        let member = serve(&scratch, &root, &program, &flags);
        assert_eq!(served(member.peer_port), [true, false], "{program:?}");
        assert_eq!(served(member.client_port), [false, true], "{program:?}");
    }
}

#[test]
fn a_new_certificate_is_served_at_once_and_a_new_ca_is_trusted_after_a_restart() {
    let scratch = Scratch::new("reload");
    let [old, new] = [Holder::root(), Holder::root()];
    // Clients of either CA that trust only the new one.
    let callers = [&old, &new].map(|root| {
        let mut caller = root.sign(3, &[]);
        caller.chain[1] = new.chain[0].clone();
        caller
    });
    let served = |member: &Member| callers.each_ref().map(|it| it.is_served(member.client_port));
    for program in both_servers() {
        let mut member = serve(&scratch, &old, &program, &[]);
        assert_eq!(served(&member), [false, false], "{program:?}");
        new.equip(&scratch);
        assert_eq!(served(&member), [true, false], "{program:?}");
        member.kill();
        assert_eq!(served(&serve(&scratch, &new, &program, &[])), [false, true], "{program:?}");
    }
}

#[test]
fn a_missing_revocation_list_shuts_clients_out_until_it_is_written() {
    let scratch = Scratch::new("late-list");
    let root = Holder::root();
    for program in both_servers() {
        let list = scratch.path("list");
        let _ = std::fs::remove_file(&list);
        let flag = format!("--client-crl-file={}", list.display());
        let mut member = serve(&scratch, &root, &program, &[&flag]);
        assert!(!root.sign(3, &[]).is_served(member.client_port), "{program:?}");
        member.wait_until_it_says(&format!("open {}: no such file", list.display()));
        scratch.write("list", root.revoke(&[4]).der());
        assert!(root.sign(3, &[]).is_served(member.client_port), "{program:?}");
    }
}

fn with_both_schemes(flag: &str, port: u16) -> String {
    format!("--listen-{flag}-urls=http://{HERE}:{port},https://{HERE}:{port}")
}

fn is_served_plainly(port: u16) -> bool {
    let answer = exchange(port, "GET /version HTTP/1.0\r\nHost: b\r\n\r\n");
    answer.is_some_and(|answer| answer.contains("etcdserver"))
}

#[test]
fn a_client_port_serves_tls_and_plain_text() {
    let scratch = Scratch::new("both-schemes");
    let root = Holder::root();
    let port = free_port();
    let mut stranger = Holder::root().sign(3, &[]);
    stranger.chain[1] = root.chain[0].clone();
    for program in both_servers() {
        for flag in ["client", "client-http"] {
            let flags = [&*with_both_schemes(flag, port), "--host-whitelist=b"];
            let mut member = serve(&scratch, &root, &program, &flags);
            // A client that has said nothing yet holds up no other.
            let mut silent = root.sign(3, &[]).connect(port);
            member.wait_until(|_| is_served_plainly(port));
            assert!(root.sign(3, &[]).is_served(port) && !stranger.is_served(port), "{program:?}");
            // The list of hosts protects plain text only.
            let request = "GET /version HTTP/1.0\r\nHost: a\r\n\r\n";
            assert!(exchange(port, request).is_some_and(|it| it.contains(" 421 ")), "{program:?}");
            let mut status = [0; 12];
            silent.write_all(request.as_bytes()).expect("it is let in");
            silent.read_exact(&mut status).expect("it is answered");
            assert!(status.ends_with(b" 200"), "{program:?}");
            if flag != "client" || !peers::is_compared() {
                continue;
            }
            let ctl = peers::tool("etcdctl");
            let files = [("cacert", "ca.pem"), ("cert", "cert.pem"), ("key", "key.pem")]
                .map(|(flag, file)| format!("--{flag}={}", scratch.path(file).display()));
            let at = |scheme| format!("--endpoints={scheme}://{HERE}:{port}");
            let patient = ["--dial-timeout=30s", "--command-timeout=30s"];
            ask(&ctl, &[&patient[..], &[&at("http"), "put", "a", "b"]].concat());
            let get = [&*at("https"), &files[0], &files[1], &files[2], "get", "a"];
            assert_eq!(ask(&ctl, &[&patient[..], &get].concat()), "a\nb\n");
        }
    }
}

#[test]
fn other_ports_serve_one_scheme_only() {
    let scratch = Scratch::new("one-scheme");
    let root = Holder::root();
    let port = free_port();
    for program in both_servers() {
        for flag in ["peer", "metrics"] {
            let mut cluster = Cluster::secure(&scratch, &["n1"], &root.equip(&scratch));
            cluster.flags.push(with_both_schemes(flag, port));
            cluster.forget(0);
            let log = cluster.start(0, &program).wait_for_its_end();
            assert!(log.contains("ddress already in use"), "{flag}: {log}");
        }
        let pages = format!("--listen-client-http-urls=https://{HERE}:{}", free_port());
        let _member =
            serve(&scratch, &root, &program, &[&with_both_schemes("client", port), &pages]);
        // Over HTTP/2, a server's first frame is its settings.
        let is_http_2 = |stream: &mut dyn Read| {
            let mut frame = [0; 4];
            stream.read_exact(&mut frame).is_ok() && frame[3] == 4 && frame[0] == 0
        };
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
        assert!(!is_http_2(&mut send(port, preface)), "{program:?}");
        let mut secure = root.sign(3, &[]).connect_with(port, vec![b"h2".into()]);
        assert!(secure.write_all(preface).is_ok() && is_http_2(&mut secure), "{program:?}");
    }
}

#[test]
fn a_missing_file_fails_startup() {
    let scratch = Scratch::new("paths");
    let files = Holder::root().equip(&scratch);
    for program in both_servers() {
        for flag in
            ["cert-file", "key-file", "trusted-ca-file", "peer-cert-file", "peer-trusted-ca-file"]
        {
            let mut cluster = Cluster::secure(&scratch, &["n1"], &files);
            cluster.flags.push(format!("--{flag}=/no/file"));
            cluster.forget(0);
            let log = cluster.start(0, &program).wait_for_its_end();
            assert!(log.contains("open /no/file: no such file or directory"), "{flag}: {log}");
        }
    }
}

#[test]
fn system_roots_are_used_without_a_trusted_ca_file() {
    let scratch = Scratch::new("roots");
    let files = Holder::root().equip(&scratch);
    let mut cluster = Cluster::secure(&scratch, &["n1", "n2"], &files);
    cluster.flags.retain(|flag| !flag.contains("trusted-ca-file"));
    cluster.environment.push(("SSL_CERT_FILE", files.authority.into()));
    // Serving needs a quorum, and so a working peer connection.
    let mut members = cluster.start_all(&[&detcd(), &detcd()]);
    members[0].wait_until_it_says("serving client traffic securely");
}

#[test]
fn a_dialed_member_must_have_an_allowed_name_too() {
    let scratch = Scratch::new("dialed");
    let root = Holder::root();
    for program in both_servers() {
        let mut cluster = Cluster::secure(&scratch, &["n1", "n2"], &root.equip(&scratch));
        (0..2).for_each(|index| cluster.forget(index));
        let mut dialed = cluster.start(0, &detcd());
        dialed.wait_until_it_says("starting local member");
        cluster.flags.push("--peer-cert-allowed-cn=somebody else".to_owned());
        let predicate = |line: &str| {
            line.contains("prober detected") && line.contains("certificate authentication failed")
        };
        cluster.start(1, &program).wait_until(|member| member.log().lines().any(predicate));
        cluster.flags.push("--peer-cert-allowed-hostname=a".to_owned());
        let log = cluster.start(1, &program).wait_for_its_end();
        assert!(log.contains("are mutually exclusive"), "{log}");
    }
}

/// Streams, forwarded calls and snapshots, from either program to the other.
#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_mixed_cluster_catches_up_and_fails_over_with_peer_tls() {
    let etcd = peers::etcd();
    let ctl = peers::tool("etcdctl");
    let prefix = if peers::minor() == "3.5" { "experimental-" } else { "" };
    for [majority, one] in [[&etcd, &detcd()], [&detcd(), &etcd]] {
        let scratch = Scratch::new("mixed-tls");
        let files = Holder::root().equip(&scratch);
        let mut cluster = Cluster::secure(&scratch, &["n1", "n2", "n3"], &files);
        // A snapshot during startup would delay etcd's log compaction by half a minute.
        let flags =
            ["--peer-client-cert-auth", "--peer-cert-allowed-cn=number 2", "--snapshot-count=25"];
        cluster.flags.extend(flags.map(str::to_owned));
        cluster.flags.push(format!("--{prefix}snapshot-catchup-entries=2"));
        let call = |member: &Member, arguments: &[&str]| {
            let at = ["--endpoints", &member.client_url(), "--command-timeout=30s"];
            let shown =
                ["--cacert", &files.authority, "--cert", &files.certificate, "--key", &files.key];
            ask(&ctl, &[&at, &shown[..], arguments].concat())
        };
        let mut members = cluster.start_all(&[majority, majority, one]);
        members.iter_mut().for_each(|member| member.wait_until_it_says("serving client traffic"));
        members[2].terminate();
        let value = "v".repeat(100_000);
        for key in 0..30 {
            call(&members[0], &["put", &key.to_string(), &value]);
        }
        members[2] = cluster.start(2, one);
        members[2].wait_until_it_says("received and saved database snapshot");
        members[2].wait_until_it_says("serving client traffic");
        let lease = call(&members[2], &["lease", "grant", "600"]);
        let lease = lease.split(' ').nth(1).expect("an identity");
        assert!(call(&members[2], &["lease", "keep-alive", "--once", lease]).contains("TTL(600)"));
        // The remaining quorum is one etcd and one detcd.
        members[0].terminate();
        call(&members[2], &["put", "last", "1"]);
        let [first, second] = [1, 2].map(|index| call(&members[index], &["get", "", "--prefix"]));
        assert!(first == second && first.lines().count() == 62, "{one:?}");
    }
}

#[test]
fn a_handshake_has_a_time_limit_and_a_session_a_clean_end() {
    let scratch = Scratch::new("handshake");
    let root = Holder::root();
    let member = serve(&scratch, &root, &detcd(), &[]);
    let mut good = root.sign(3, &[]).connect(member.client_port);
    good.write_all(b"GET /version HTTP/1.0\r\n").expect("it is let in");
    read_to_string(send(member.client_port, [22, 3])).expect("it is closed");
    good.write_all(b"\r\n").expect("it is still open");
    assert!(read_to_string(good).expect("it is not cut off").contains("etcdserver"));
}

#[test]
fn a_client_hello_during_startup_is_answered() {
    let scratch = Scratch::new("early");
    let root = Holder::root();
    serve(&scratch, &root, &detcd(), &[]).terminate();
    let database = File::open(scratch.path("n1/member/snap/db")).expect("it is there");
    database.lock().expect("nobody else has it");
    let mut member = Cluster::secure(&scratch, &["n1"], &root.equip(&scratch)).start(0, &detcd());
    member.wait_until_it_says("starting an etcd server");
    let mut early = root.sign(3, &[]).connect(member.peer_port);
    early.conn.write_tls(&mut early.sock).expect("there is room");
    // There is no observable sign that the process has seen and deferred the hello.
    std::thread::sleep(std::time::Duration::from_millis(300));
    database.unlock().expect("it was locked here");
    early.conn.complete_io(&mut early.sock).expect("the handshake goes on");
}
