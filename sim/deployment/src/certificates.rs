//! Reads the names, usages, lifetimes and issuers of the user's certificates. detsim never reads
//! private keys, so a scenario issues stand-in certificates with the same properties. If a file is
//! not found, a suitable certificate is assumed.

use std::collections::BTreeSet;
use std::net::IpAddr;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::oid_registry::OID_PKCS1_RSAENCRYPTION;
use x509_parser::pem::Pem;
use x509_parser::x509::X509Name;

use crate::files::{Files, KEY_BEGINS};
use crate::formats::locate;
use crate::stand_ins::{Certificate, Trusted};
use crate::{Deployment, Guess, Member, Place, Problem, Remedy, Topic, Unreadable, url};

const DAY_S: i64 = 86_400;

/// The signature algorithms with SHA-1, for RSA and for ECDSA. Source: RFC 3279, section 2.2.
const WITH_SHA1: [&str; 2] = ["1.2.840.113549.1.1.5", "1.2.840.10045.4.1"];

/// The file in which Go looks for the system's certificate authorities.
const SYSTEM_TRUST: &str = "/etc/ssl/certs/ca-certificates.crt";

/// The flag of each certificate, the flag of its key, and whether they serve `client` or `peer`
/// traffic.
const PAIRS: [(&str, &str, &str); 4] = [
    ("cert-file", "key-file", "client"),
    ("client-cert-file", "client-key-file", "client"),
    ("peer-cert-file", "peer-key-file", "peer"),
    ("peer-client-cert-file", "peer-client-key-file", "peer"),
];

/// Identifies a certificate authority by its distinguished name and, if known, its key ID.
#[derive(Clone, Debug, Default)]
struct Identity(Vec<u8>, Option<Vec<u8>>);

impl Identity {
    fn is(&self, other: &Identity) -> bool {
        self.0 == other.0
            && self.1.as_ref().zip(other.1.as_ref()).is_none_or(|(one, other)| one == other)
    }
}

/// A certificate authority that the configuration refers to.
#[derive(Clone, Debug, Default)]
pub struct Authority {
    identity: Identity,
    /// The authority's name in the scenario.
    pub name: String,
    /// The file with the authority's certificate, and the seconds until it expires. This is `None`
    /// if the certificate was not read.
    pub read: Option<(String, i64)>,
}

/// One certificate of a file.
struct Parsed {
    subject: (Identity, String),
    issuer: (Identity, String),
    certificate: Certificate,
}

fn common_name(name: &X509Name<'_>) -> String {
    name.iter_common_name()
        .find_map(|attribute| attribute.as_str().ok())
        .unwrap_or_default()
        .to_owned()
}

/// The DNS name or IP address in a subject alternative name.
fn host_of(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => name.is_ascii().then(|| name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(bytes).map(IpAddr::from);
            Some(v4.or(v6).ok()?.to_string())
        }
        _ => None,
    }
}

fn describe(x509: &X509Certificate<'_>, file: &str, now_s: i64) -> Parsed {
    let named = |name: &X509Name<'_>| (Identity(name.as_raw().to_vec(), None), common_name(name));
    let mut subject = named(x509.subject());
    let mut issuer = named(x509.issuer());
    let read = Some((file.to_owned(), x509.validity().not_after.timestamp() - now_s));
    let mut certificate =
        Certificate { common_name: subject.1.clone(), read, ..Certificate::default() };
    certificate.has_rsa_key = x509.public_key().algorithm.algorithm == OID_PKCS1_RSAENCRYPTION;
    // SHA-1 is harmless in a root certificate, because Go does not verify a root's own signature.
    let is_weak = WITH_SHA1.contains(&&*x509.signature_algorithm.algorithm.to_id_string())
        && x509.subject() != x509.issuer();
    certificate.flaw = is_weak.then_some("is signed with SHA-1, which Go refuses since 1.18");
    for extension in x509.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => subject.0.1 = Some(id.0.to_vec()),
            ParsedExtension::AuthorityKeyIdentifier(id) => {
                issuer.0.1 = id.key_identifier.as_ref().map(|id| id.0.to_vec());
            }
            ParsedExtension::ExtendedKeyUsage(usage) if !usage.any => {
                let usages = [(usage.server_auth, "server"), (usage.client_auth, "client")];
                certificate
                    .usages
                    .extend(usages.iter().filter(|(is_set, _)| *is_set).map(|(_, usage)| *usage));
            }
            ParsedExtension::SubjectAlternativeName(names) => {
                certificate.names.extend(names.general_names.iter().filter_map(host_of));
            }
            _ => {}
        }
    }
    Parsed { subject, issuer, certificate }
}

/// Parses the certificates in the file that a flag names. Returns none if the file is not found, or
/// is also named as a key file.
fn parse(
    files: &mut Files,
    member: &Member,
    flag: &str,
    now_s: i64,
) -> Result<Vec<Parsed>, Unreadable> {
    let keys: Vec<String> = PAIRS.iter().filter_map(|(_, key, _)| member.get(key)).collect();
    let named = member.get(flag).filter(|path| !keys.contains(path));
    let Some(path) = named.and_then(|path| locate(files, member, &path)) else {
        return Ok(Vec::new());
    };
    let mut text = files.read_public(&path)?;
    let has_key = text.text.ends_with(KEY_BEGINS);
    if has_key {
        text.text.truncate(text.text.rfind('\n').map_or(0, |at| at + 1));
    }
    let mut all = Vec::new();
    for pem in Pem::iter_from_buffer(text.text.as_bytes()) {
        let described = pem
            .ok()
            .and_then(|block| Some(describe(&block.parse_x509().ok()?, &text.at(0).file, now_s)));
        let begins = (1..)
            .zip(text.text.lines())
            .filter(|(_, line)| line.starts_with("-----BEGIN"))
            .nth(all.len());
        let malformed = || {
            text.at(begins.map_or(0, |(number, _)| number))
                .refuse("this PEM block is not a valid X.509 certificate")
        };
        all.push(described.map_or_else(malformed, Ok)?);
    }
    // Reading stops at a private key, so a file that has one may still have a certificate after it.
    if all.is_empty() && !has_key {
        return text.at(0).refuse(format!(
            "{flag} names this file, but it contains no certificate in PEM format"
        ));
    }
    Ok(all)
}

/// Returns the index of an authority in `all`, and adds the authority if it is new.
fn authority(all: &mut Vec<Authority>, (identity, name): &(Identity, String)) -> usize {
    all.iter().position(|known| known.identity.is(identity)).unwrap_or_else(|| {
        let plain = name.replace(|character: char| !character.is_ascii_alphanumeric(), "-");
        let mut name = if plain.is_empty() { "ca".to_owned() } else { plain };
        if all.iter().any(|known| known.name == name) {
            name += &format!("-{}", all.len() + 1);
        }
        all.push(Authority { identity: identity.clone(), name, read: None });
        all.len() - 1
    })
}

fn trust_flag(side: &str) -> &'static str {
    if side == "peer" { "peer-trusted-ca-file" } else { "trusted-ca-file" }
}

/// Reads the certificates and trusted authorities of all members. Files that are not found are
/// skipped.
pub fn read(deployment: &mut Deployment, files: &mut Files, now_s: i64) -> Result<(), Unreadable> {
    let Deployment { members, authorities, .. } = deployment;
    for member in members.iter_mut() {
        for flag in ["client", "peer"].map(trust_flag) {
            let mut trusted =
                Trusted { path: member.get(flag).unwrap_or_default(), ..Trusted::default() };
            for Parsed { subject, certificate, .. } in parse(files, member, flag, now_s)? {
                let index = authority(authorities, &subject);
                authorities[index].read = certificate.read;
                trusted.authorities.push(index);
            }
            if !trusted.authorities.is_empty() && member.trusted(&trusted.path).is_none() {
                member.trusted.push(trusted);
            }
        }
    }
    for member in members {
        for (flag, key, _) in PAIRS {
            let chain = parse(files, member, flag, now_s)?;
            let (Some(leaf), Some(path), None) =
                (chain.first(), member.get(flag), member.certificate(flag))
            else {
                continue;
            };
            // The stand-in is signed directly by the first trusted authority in its chain.
            let mut ancestors = chain.iter().flat_map(|parsed| [&parsed.subject, &parsed.issuer]);
            let known = ancestors
                .find(|ancestor| authorities.iter().any(|known| known.identity.is(&ancestor.0)));
            let issuer = authority(authorities, known.unwrap_or(&leaf.issuer));
            let read = chain.iter().filter_map(|parsed| parsed.certificate.read.clone()).min();
            let key_path = member.get(key).unwrap_or_else(|| "/unused.key".to_owned());
            let is_reversed = chain[1..].iter().any(|parsed| {
                parsed.issuer.0.is(&leaf.subject.0) && !parsed.subject.0.is(&leaf.subject.0)
            });
            let reversed = is_reversed.then_some("must come before those of its authorities");
            member.certificates.push(Certificate {
                flaw: reversed.or(chain.iter().find_map(|parsed| parsed.certificate.flaw)),
                path,
                key_path,
                issuer,
                read,
                ..leaf.certificate.clone()
            });
        }
    }
    Ok(())
}

/// Invents suitable certificates and trusted authorities for the files that were not read, and
/// records that as a guess.
pub fn assume_missing(deployment: &mut Deployment) {
    let Deployment { members, authorities, guesses, .. } = deployment;
    let mut assumed = BTreeSet::new();
    for member in members.iter_mut() {
        for (flag, key, side) in PAIRS {
            let (Some(path), Some(key_path), None) =
                (member.get(flag), member.get(key), member.certificate(flag))
            else {
                continue;
            };
            let trusted = member
                .get(trust_flag(side))
                .and_then(|path| member.trusted(&path).map(|trusted| trusted.authorities[0]));
            let issuer = trusted.unwrap_or_else(|| {
                authority(authorities, &(Identity::default(), "assumed-ca".into()))
            });
            let mut names = BTreeSet::from_iter(member.hosts());
            names.remove("0.0.0.0");
            names.extend(member.addresses.iter().map(ToString::to_string));
            names.extend(member.list("peer-cert-allowed-hostname"));
            names.extend(member.list("client-cert-allowed-hostname"));
            let common_name =
                member.list("peer-cert-allowed-cn").pop().unwrap_or_else(|| member.name());
            assumed.insert(path.clone());
            member.certificates.push(Certificate {
                path,
                key_path,
                common_name,
                names: Vec::from_iter(names),
                issuer,
                ..Certificate::default()
            });
        }
    }
    let all = members.iter().flat_map(|member| &member.certificates);
    let issuers = Vec::from_iter(BTreeSet::from_iter(all.map(|certificate| certificate.issuer)));
    for member in members.iter_mut().filter(|_| !issuers.is_empty()) {
        for side in ["client", "peer"] {
            let system = (side == "peer" && member.certificate("peer-cert-file").is_some())
                .then(|| SYSTEM_TRUST.to_owned());
            if let Some(path) = member
                .get(trust_flag(side))
                .or(system)
                .filter(|path| member.trusted(path).is_none())
            {
                assumed.insert(path.clone());
                member.trusted.push(Trusted { path, authorities: issuers.clone() });
            }
        }
    }
    guesses.extend(members.iter().find_map(Member::reverse_lookup).filter(|_| members.len() > 1));
    if members.iter().any(|member| !member.in_use().is_empty()) && !assumed.is_empty() {
        let files = Vec::from_iter(assumed).join(", ");
        let what = format!(
            "These certificate files were not found, and are assumed to be valid: {files}."
        );
        let settled_by =
            "Put the certificates, without their keys, beside the configuration or below --root.";
        guesses.push(members[0].place.guess(Topic::Certificates, &what, settled_by));
    }
}

impl Member {
    /// The certificate that a flag names.
    pub(crate) fn certificate(&self, flag: &str) -> Option<&Certificate> {
        let path = self.get(flag)?;
        self.certificates.iter().find(|certificate| certificate.path == path)
    }

    pub(crate) fn trusted(&self, path: &str) -> Option<&Trusted> {
        self.trusted.iter().find(|trusted| trusted.path == path)
    }
}

impl Deployment {
    /// Whether a member presents a certificate from a file.
    pub fn has_certificates(&self) -> bool {
        self.members.iter().any(|member| !member.in_use().is_empty())
    }

    /// The file of the certificate that expires first, and the number of whole days until it
    /// expires.
    pub fn first_expiry(&self) -> Option<(String, i64)> {
        let used = self.members.iter().flat_map(Member::in_use).map(|(_, certificate)| certificate);
        let all = used
            .flat_map(|certificate| [&certificate.read, &self.authorities[certificate.issuer].read])
            .flatten();
        all.min_by_key(|(_, left)| *left).map(|(file, left)| (file.clone(), left.div_euclid(DAY_S)))
    }

    /// Finds the problems of the certificates that were read.
    pub(crate) fn certificate_problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        let reissue = |file: &str| {
            Remedy::new(format!("Issue a new certificate for {file}."), []).then(
                "Include each name and address of the member's URLs, and the usages for a server \
                 and a client. etcd reads a new certificate without a restart.",
            )
        };
        let said = |what: &str| format!("This certificate {what}.");
        for member in &self.members {
            for (side, certificate) in member.in_use() {
                let Some((file, _)) = &certificate.read else { continue };
                let place = Place { file: file.clone(), line: 0 };
                match certificate.flaw {
                    Some(flaw) => problems.push(place.reject(said(flaw), reissue(file))),
                    None => problems.extend(
                        self.problems(member, side, certificate)
                            .iter()
                            .map(|flaw| place.warn(said(flaw), reissue(file))),
                    ),
                }
            }
        }
        let expired = self.first_expiry().filter(|(_, days)| *days < 0);
        problems.extend(expired.map(|(file, _)| {
            Place { file: file.clone(), line: 0 }.warn(said("has expired"), reissue(&file))
        }));
        problems.sort();
        problems
    }

    /// Finds the flaws of a certificate that a member presents on its `client` or `peer` port. Each
    /// is the predicate of a sentence about the certificate.
    fn problems(&self, member: &Member, side: &str, certificate: &Certificate) -> Vec<String> {
        let flag =
            if side == "peer" { "initial-advertise-peer-urls" } else { "advertise-client-urls" };
        let urls = member.list(flag).into_iter().filter(|address| address.starts_with("https:"));
        let unnamed = urls.filter(|address| {
            url::host(address) != "0.0.0.0" && !certificate.covers(url::host(address))
        });
        let mut problems: Vec<String> =
            unnamed.map(|url| format!("has no alternative name for {url}")).collect();
        let dials = match side {
            "peer" => self.members.len() > 1 && member.get("peer-client-cert-file").is_none(),
            // etcd's JSON gateway connects to its own member, and presents the server's
            // certificate.
            _ => {
                member.get("trusted-ca-file").is_some() && member.get("client-cert-file").is_none()
            }
        };
        let needed = ["server"].into_iter().chain(dials.then_some("client"));
        let lacking = needed
            .filter(|usage| !certificate.usages.is_empty() && !certificate.usages.contains(usage));
        problems.extend(lacking.map(|usage| format!("lacks the extended key usage for a {usage}")));
        let key = if certificate.has_rsa_key { "_RSA_" } else { "_ECDSA_" };
        let suites = member
            .get("cipher-suites")
            .filter(|suites| suites.contains("_WITH_") && !suites.contains(key));
        if suites.is_some() {
            problems.push("has a key that fits none of the cipher-suites of TLS 1.2".to_owned());
        }
        let allowed = member.list("peer-cert-allowed-cn");
        if side == "peer"
            && dials
            && !allowed.is_empty()
            && !allowed.contains(&certificate.common_name)
        {
            problems.push("has a common name that peer-cert-allowed-cn does not list".to_owned());
        }
        let distrusts = |other: &&Member| {
            let trusted =
                other.get(trust_flag(side)).and_then(|path| other.trusted(&path).cloned());
            dials
                && trusted.is_some_and(|trusted| !trusted.authorities.contains(&certificate.issuer))
        };
        let distrusting = self.members.iter().find(distrusts);
        problems.extend(distrusting.map(|distrusting| {
            format!(
                "is signed by no authority in the {} of {}",
                trust_flag(side),
                distrusting.name()
            )
        }));
        problems
    }
}

impl Member {
    /// Returns a guess if the member's peer certificate is valid only through a wildcard. etcd then
    /// accepts a connection only if the member's address has a matching PTR record. The sandbox
    /// always has such a record, but the real network may not.
    fn reverse_lookup(&self) -> Option<Guess> {
        let certificate =
            self.certificate("peer-client-cert-file").or(self.certificate("peer-cert-file"))?;
        let mut own = self.hosts().into_iter().filter(|host| url::is_routable(host));
        let skips = self.is_on("peer-skip-client-san-verification")
            || self.is_on("experimental-peer-skip-client-san-verification");
        let has_wildcard = certificate.names.iter().any(|name| name.starts_with("*."));
        let needs_it = self.has_tls("peer")
            && has_wildcard
            && !skips
            && !own.any(|host| certificate.names.contains(&host));
        needs_it.then(|| {
            self.place_of("peer-cert-file").guess(
                Topic::Certificates,
                "Peers accept this wildcard certificate only if reverse DNS gives a matching name.",
                "Check each member's address with `dig -x`, or put its name in its certificate.",
            )
        })
    }

    /// The certificates that the member presents as a server, each with its port: `client` or
    /// `peer`.
    fn in_use(&self) -> Vec<(&'static str, &Certificate)> {
        let sides = [("client", "cert-file"), ("peer", "peer-cert-file")].into_iter();
        sides
            .filter(|(side, _)| self.has_tls(side))
            .filter_map(|(side, flag)| Some((side, self.certificate(flag)?)))
            .collect()
    }
}
