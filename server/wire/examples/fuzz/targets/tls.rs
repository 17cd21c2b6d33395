//! TLS records and X.509 certificates. Handshakes draw on the system's entropy, so their seeds
//! differ from run to run; a failure prints its input.

use std::sync::{Arc, LazyLock};

use bytes::BytesMut;
use detcd::config::flags::{Settings, parse};
use detcd::time::Wall;
use detcd_tls::{self as tls, CipherPolicy, File, Identity, Names, Revoked, Roots, Session, Trust};
use detcd_wire::node::Port;
use rcgen::{Certificate, CertificateParams, DnType, KeyPair};

/// An Ed25519 key in PKCS #8. Its signatures, and so the certificates, are the same in every run.
const KEY: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20\
    0123456789abcdef0123456789abcdef";

const NOW: Wall = Wall::from_unix_nanos(1 << 60);

static OWN: LazyLock<Certificate> = LazyLock::new(|| signed(&["a.test", "10.0.0.1"]));

static FLAGS: LazyLock<[Settings; 2]> = LazyLock::new(|| {
    [
        [("tls-max-version", "TLS1.2"), ("peer-cert-allowed-cn", "a")],
        [("tls-min-version", "TLS1.3"), ("peer-cert-allowed-hostname", "a.test")],
    ]
    .map(|flags| flags.map(|(name, value)| (name.into(), value.into())))
    .map(|flags| parse(&flags).expect("they are valid").flags)
});

fn signed(hosts: &[&str]) -> Certificate {
    let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut params = CertificateParams::new(hosts).expect("they are hosts");
    params.distinguished_name.push(DnType::CommonName, "a");
    let key = KeyPair::try_from(KEY).expect("it is a key");
    params.self_signed(&key).expect("it signs")
}

fn file(text: String) -> File {
    File { path: String::new(), content: text.into_bytes() }
}

/// Trusts `OWN` alone.
fn trust(flags: &Settings) -> Trust {
    let roots = Arc::new(Roots::parse(&file(OWN.pem())).expect("it is a certificate"));
    Trust { roots, names: Names::of(flags, "peer-"), revoked: Revoked::default() }
}

/// A client and a server that require each other's certificate.
fn pair(flags: &Settings) -> [Session; 2] {
    let key = KeyPair::try_from(KEY).expect("it is a key").serialize_pem();
    let own = Identity::parse(&file(OWN.pem()), &file(key)).expect("they match");
    let policy = &CipherPolicy::of(flags);
    [
        Session::connect("a.test", Some(own.clone()), Some(trust(flags)), policy, NOW),
        Session::accept(Port::Peers, own, Some(trust(flags)), policy, NOW),
    ]
    .map(|end| end.expect("the key fits"))
}

/// Completes the handshake and sends data both ways. Returns the bytes that each end sent.
fn converse(ends: &mut [Session; 2]) -> [Vec<u8>; 2] {
    let mut sent = [Vec::new(), Vec::new()];
    let mut received = BytesMut::new();
    for from in [0, 1].repeat(3) {
        let start = sent[from].len();
        ends[from].encrypt(b"word", &mut sent[from]).expect("it is open");
        ends[1 - from].decrypt(&sent[from][start..], &mut received).expect("it is genuine");
    }
    assert!(received.starts_with(b"word"));
    sent
}

/// Both directions of a connection, in both versions.
pub fn conversations() -> Vec<Vec<u8>> {
    FLAGS.iter().flat_map(|flags| converse(&mut pair(flags))).collect()
}

/// Records that were not made for a session neither complete its handshake nor yield plaintext.
pub fn records(bytes: &[u8]) {
    for flags in &*FLAGS {
        let mut established = pair(flags);
        converse(&mut established);
        for (ends, chunk) in [(pair(flags), usize::MAX), (pair(flags), 7), (established, 100)] {
            for mut end in ends {
                let was_handshaking = end.is_handshaking();
                let mut received = BytesMut::new();
                // Whether the session fails does not matter, only what it lets through.
                drop(bytes.chunks(chunk).try_for_each(|part| end.decrypt(part, &mut received)));
                let taken = end.encrypt(b"secret", &mut Vec::new()).unwrap_or_default();
                assert!(received.is_empty());
                assert!(!was_handshaking || taken == 0 && end.common_name().is_none());
            }
        }
    }
}

/// Certificates with all kinds of alternative names.
pub fn certificates() -> Vec<Vec<u8>> {
    let others = [signed(&[]), signed(&["::1", "10.0.0.2"]), signed(&["*.b.test"])];
    others.iter().chain([&*OWN]).map(|certificate| certificate.der().to_vec()).collect()
}

/// Certificate parsing and verification. `OWN` is no CA, so nothing else is accepted, and no check
/// may match a name that the certificate lacks.
pub fn certificate(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes).to_ascii_lowercase();
    for flags in &*FLAGS {
        let verdict = trust(flags).verify(&[bytes, bytes], Some("a.test"), NOW);
        assert_eq!(verdict.is_ok(), bytes == &**OWN.der());
    }
    if let Ok(Some(lookup)) = tls::check_address(bytes, [10, 0, 0, 9].into()) {
        let decided = lookup.decide(|_| Some("c.b.test".into()), |_| Vec::new());
        assert!(decided.is_err() || text.contains(".test"));
    }
}
