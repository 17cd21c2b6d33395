//! Tests of TLS between a client session and a server session, connected in memory.

use detcd::config::flags::parse;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};

use super::*;

const VERSIONS: [(&str, &str); 2] = [("tls-max-version", "TLS1.2"), ("tls-min-version", "TLS1.3")];
const CLIENT: usize = 0;
const SERVER: usize = 1;

/// The configuration of a pair of sessions. Certificates are valid only around the year 2000.
struct Setup {
    issuer: Issuer<'static, KeyPair>,
    roots: Arc<Roots>,
    flags: Settings,
    revoked: Revoked,
    years: [i32; 2],
    dialed: &'static str,
}

fn file(path: &str, content: impl AsRef<[u8]>) -> File {
    File { path: path.to_owned(), content: content.as_ref().to_vec() }
}

impl Setup {
    fn new(flags: &[(&str, &str)]) -> Setup {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate().unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let roots = Roots::parse(&file("ca.pem", params.self_signed(&key).unwrap().pem())).unwrap();
        let flags: Vec<_> =
            flags.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        Setup {
            issuer: Issuer::new(params, key),
            roots: Arc::new(roots),
            flags: parse(&flags).unwrap().flags,
            revoked: Revoked::default(),
            years: [2000; 2],
            dialed: "server.test",
        }
    }

    fn identity(&self, name: &str, serial: u64) -> Identity {
        let hosts = [format!("{name}.test"), format!("10.0.0.{serial}")];
        let mut params = CertificateParams::new(hosts).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(serial.into());
        params.not_before = date_time_ymd(1999, 1, 1);
        params.not_after = date_time_ymd(2001, 1, 1);
        let key = KeyPair::generate().unwrap();
        let chain =
            file(&format!("{name}.pem"), params.signed_by(&key, &self.issuer).unwrap().pem());
        Identity::parse(&chain, &file("key.pem", key.serialize_pem())).unwrap()
    }

    fn pair(&self) -> Pair {
        let trust = || {
            let names = Names::of(&self.flags, "peer-");
            Some(Trust { roots: self.roots.clone(), names, revoked: self.revoked.clone() })
        };
        let date = |year| date_time_ymd(year, 1, 1).unix_timestamp_nanos() as i64;
        let now = self.years.map(date).map(Wall::from_unix_nanos);
        let policy = &CipherPolicy::of(&self.flags);
        let client = self.identity("client", 1);
        let server = self.identity("server", 2);
        let ends = [
            Session::connect(self.dialed, Some(client), trust(), policy, now[CLIENT]).unwrap(),
            Session::accept(Port::Peers, server, trust(), policy, now[SERVER]).unwrap(),
        ];
        Pair { ends, received: Default::default() }
    }

    /// Asserts that end `by` rejects the other, and neither sends nor receives plaintext.
    fn assert_refused(&self, by: usize, why: &str) {
        let mut pair = self.pair();
        let (end, error) = pair.talk(b"secret", usize::MAX).unwrap_err();
        assert!(end == by && error.to_string().contains(why), "{end}: {error}");
        let mut alert = Vec::new();
        assert_eq!(pair.ends[by].encrypt(b"secret", &mut alert).unwrap(), 0);
        let outcome = pair.ends[1 - by].decrypt(&alert, &mut pair.received[1 - by]).unwrap_err();
        let rejected = ["rejects server.pem", "rejects client.pem"][by];
        assert!(outcome.to_string().contains(rejected), "{outcome}");
        assert_eq!(pair.received, ["", ""]);
    }
}

struct Pair {
    ends: [Session; 2],
    received: [BytesMut; 2],
}

impl Pair {
    fn established(flags: &[(&str, &str)]) -> [Session; 2] {
        let mut pair = Setup::new(flags).pair();
        pair.talk(b"", usize::MAX).unwrap();
        pair.ends
    }

    /// Both ends send `text`, delivered in chunks. An error says which end failed.
    fn talk(&mut self, text: &[u8], chunk_bytes: usize) -> Result<(), (usize, io::Error)> {
        let mut sent = [0; 2];
        for (from, to) in [(CLIENT, SERVER), (SERVER, CLIENT)].repeat(8) {
            let mut ciphertext = Vec::new();
            sent[from] += self.ends[from].encrypt(&text[sent[from]..], &mut ciphertext).unwrap();
            assert!(ciphertext.len() < 2 * CIPHERTEXT_MAX);
            for chunk in ciphertext.chunks(chunk_bytes) {
                self.ends[to]
                    .decrypt(chunk, &mut self.received[to])
                    .map_err(|error| (to, error))?;
            }
        }
        Ok(())
    }
}

#[test]
fn handshakes_and_data_arrive_in_chunks_of_any_size() {
    for version in VERSIONS {
        for (length, chunk_bytes) in [(20_000, 1), (20_000, 7), (1 << 20, usize::MAX)] {
            let text: Vec<u8> = (0..length).map(|index| (index % 251) as u8).collect();
            let mut pair = Setup::new(&[version]).pair();
            pair.talk(&text, chunk_bytes).unwrap();
            assert!(
                pair.received.iter().all(|received| *received == text),
                "{version:?} by {chunk_bytes}"
            );
            assert_eq!(pair.ends.map(|end| end.common_name().unwrap()), ["server", "client"]);
        }
    }
}

#[test]
fn records_may_be_split_at_every_byte() {
    for version in VERSIONS {
        let [mut client, mut server] = Pair::established(&[version]);
        for index in 0.. {
            let mut records = Vec::new();
            let mut received = BytesMut::new();
            client.encrypt(b"one", &mut records).unwrap();
            let first = records.len();
            client.encrypt(b"two", &mut records).unwrap();
            if index == records.len() {
                break;
            }
            server.decrypt(&records[..index], &mut received).unwrap();
            assert_eq!(received, if index < first { "" } else { "one" });
            server.decrypt(&records[index..], &mut received).unwrap();
            assert_eq!(received, "onetwo");
        }
    }
}

#[test]
fn a_damaged_record_is_answered_with_an_alert() {
    let [mut client, mut server] = Pair::established(&[]);
    let mut record = Vec::new();
    let mut alert = Vec::new();
    let mut received = BytesMut::new();
    client.encrypt(b"hello", &mut record).unwrap();
    record[7] ^= 1;
    server.decrypt(&record, &mut received).unwrap_err();
    server.encrypt(&[], &mut alert).unwrap();
    let error = client.decrypt(&alert, &mut received).unwrap_err();
    assert!(received.is_empty() && error.to_string().contains("BadRecordMac"), "{error}");
}

#[test]
fn data_after_close_notify_ends_the_connection() {
    let [mut client, mut server] = Pair::established(&[]);
    let mut record = Vec::new();
    let mut received = BytesMut::new();
    client.close();
    client.encrypt(&[], &mut record).unwrap();
    server.decrypt(&record, &mut received).unwrap();
    let error = server.decrypt(b"more", &mut received).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionAborted);
}

#[test]
fn certificates_are_validated_at_the_given_time() {
    Setup { years: [2002, 2000], ..Setup::new(&[]) }.assert_refused(CLIENT, "expired");
    Setup { years: [2000, 1998], ..Setup::new(&[]) }.assert_refused(SERVER, "not yet valid");
}

#[test]
fn revoked_clients_and_wrong_hosts_are_rejected() {
    let setup = Setup::new(&[]);
    let date = date_time_ymd(2000, 1, 1);
    let entry = RevokedCertParams {
        serial_number: 1.into(),
        revocation_time: date,
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update: date,
        next_update: date_time_ymd(2001, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![entry],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let revoked =
        Revoked::parse(&file("crl", list.signed_by(&setup.issuer).unwrap().der())).unwrap();
    Setup { revoked, ..setup }.assert_refused(SERVER, "certificate \"client\" is listed in crl");
    Setup { dialed: "other.test", ..Setup::new(&[]) }.assert_refused(CLIENT, ", not other.test");
}

#[test]
fn both_ends_must_have_an_allowed_name() {
    for version in VERSIONS {
        for (flag, name, by) in [
            ("peer-cert-allowed-cn", "client", CLIENT),
            ("peer-cert-allowed-cn", "server", SERVER),
            ("peer-cert-allowed-hostname", "client.test", CLIENT),
            ("peer-cert-allowed-hostname", "server.test", SERVER),
        ] {
            Setup::new(&[version, (flag, name)]).assert_refused(by, "authentication failed");
        }
        let ends = Pair::established(&[version, ("peer-cert-allowed-cn", "client,server")]);
        assert!(!ends.iter().any(Session::is_handshaking));
    }
}

#[test]
fn an_address_that_is_not_in_the_certificate_is_looked_up() {
    let [_, server] = Pair::established(&[]);
    assert!(server.check_address("::ffff:10.0.0.1".parse().unwrap()).unwrap().is_none());
    let other = IpAddr::from([10, 0, 0, 9]);
    let lookup = server.check_address(other).unwrap().unwrap();
    assert!(lookup.decide(|_| Some("client.test".into()), |_| Vec::new()).is_ok());
    assert!(lookup.decide(|_| None, |_| vec![other]).is_ok());
    assert!(lookup.decide(|_| Some("other.test".into()), |_| Vec::new()).is_err());
}

#[test]
fn of_two_common_names_the_last_counts() {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "first");
    // A second `DnType::CommonName` would replace the first.
    params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), "last");
    let signed = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
    let subject = &certificate::parse(signed.der()).unwrap().tbs_certificate.subject;
    assert_eq!(certificate::common_name(subject).as_deref(), Some("last"));
}
