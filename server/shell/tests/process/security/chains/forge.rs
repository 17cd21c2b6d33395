//! Writes certificates field by field, including those that no library would issue.
#![allow(unsafe_code, reason = "only the C interface of AWS-LC signs with weak keys and hashes")]

use std::net::IpAddr;
use std::ptr::{null, null_mut};
use std::sync::Arc;

use aws_lc_sys as sys;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, SubjectPublicKeyInfoDer};
use rustls::sign::{CertifiedKey, Signer, SigningKey};
use rustls::{SignatureAlgorithm, SignatureScheme};

pub const KEY_USAGE: &str = "2.5.29.15";
pub const NAMES: &str = "2.5.29.17";
pub const BASIC: &str = "2.5.29.19";
pub const UTF8: u8 = 12;

/// A DER element.
pub fn der(tag: u8, content: impl AsRef<[u8]>) -> Vec<u8> {
    let content = content.as_ref();
    let length = match u16::try_from(content.len()).expect("it is short").to_be_bytes() {
        [0, low @ 0..0x80] => vec![low],
        [0, low] => vec![0x81, low],
        [high, low] => vec![0x82, high, low],
    };
    [&[tag], &*length, content].concat()
}

pub fn sequence(elements: &[Vec<u8>]) -> Vec<u8> {
    der(0x30, elements.concat())
}

pub fn oid(dotted: &str) -> Vec<u8> {
    let mut arcs: Vec<u128> = dotted.split('.').map(|arc| arc.parse().expect(dotted)).collect();
    arcs[1] += 40 * arcs[0];
    let digits = |arc: u128| {
        let groups = (0..19).rev().filter(move |group| *group == 0 || arc >> (7 * group) != 0);
        groups.map(move |group| ((arc >> (7 * group)) as u8 & 0x7f) + 0x80 * u8::from(group > 0))
    };
    der(6, arcs[1..].iter().copied().flat_map(digits).collect::<Vec<_>>())
}

/// A distinguished name of common names, which are DER strings.
pub fn distinguished(names: &[Vec<u8>]) -> Vec<u8> {
    let part = |name: &Vec<u8>| der(0x31, sequence(&[oid("2.5.4.3"), name.clone()]));
    sequence(&names.iter().map(part).collect::<Vec<_>>())
}

/// A general name, such as `dns:a.test`, `ip:::1` or `ip:10.0.0.0/255.0.0.0`.
pub fn general(name: &str) -> Vec<u8> {
    let octets = |address: &str| match address.parse().expect(name) {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    match name.split_once(':').expect(name) {
        ("other", id) => der(0xa0, [oid(id), der(0xa0, der(UTF8, "a"))].concat()),
        ("email", text) => der(0x81, text),
        ("dns", text) => der(0x82, text),
        ("dir", text) => der(0xa4, distinguished(&[der(UTF8, text)])),
        ("uri", text) => der(0x86, text),
        ("ip", text) => der(0x87, text.split('/').flat_map(octets).collect::<Vec<_>>()),
        _ => panic!("{name}"),
    }
}

pub fn pem(label: &str, der: &[u8]) -> String {
    let text = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, der);
    format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n")
}

#[derive(Clone, Copy, Debug)]
pub enum Hash {
    Sha1,
    Sha224,
    Sha256,
    Sha384,
    Sha512,
}

/// How an issuer signs. Each type of key uses what applies to it.
#[derive(Clone, Copy, Debug)]
pub struct Method {
    pub hash: Hash,
    /// The length of the salt, for RSA-PSS.
    pub salt: Option<u8>,
}

#[derive(Clone, Debug)]
pub struct Key {
    pub name: &'static str,
    /// In PKCS #8.
    pub private: Vec<u8>,
    pub public: Vec<u8>,
}

impl Key {
    pub fn fresh() -> Key {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("there is entropy");
        Key { name: "P-256", private: pair.serialize_der(), public: pair.subject_public_key_info() }
    }

    /// A key of `keys.pem`.
    pub fn named(name: &'static str) -> Key {
        let (_, text) = include_str!("keys.pem").split_once(&format!("# {name}\n")).expect(name);
        let private = PrivatePkcs8KeyDer::from_pem_slice(text.as_bytes()).expect(name);
        let public = SubjectPublicKeyInfoDer::from_pem_slice(text.as_bytes()).expect(name);
        Key { name, private: private.secret_pkcs8_der().to_vec(), public: public.to_vec() }
    }

    /// The same P-256 key, with its point in compressed form.
    pub fn compressed(self) -> Key {
        let algorithm = &self.public[2..23];
        let point = &self.public[27..];
        let bits = der(3, [&[0, 2 + point[63] % 2], &point[..32]].concat());
        Key { public: sequence(&[algorithm.to_vec(), bits]), ..self }
    }

    fn identifier(&self, Method { hash, salt }: Method) -> Vec<u8> {
        let (digest, rsa, ecdsa) = match hash {
            Hash::Sha1 => ("1.3.14.3.2.26", 5, "1"),
            Hash::Sha224 => ("2.16.840.1.101.3.4.2.4", 14, "3.1"),
            Hash::Sha256 => ("2.16.840.1.101.3.4.2.1", 11, "3.2"),
            Hash::Sha384 => ("2.16.840.1.101.3.4.2.2", 12, "3.3"),
            Hash::Sha512 => ("2.16.840.1.101.3.4.2.3", 13, "3.4"),
        };
        let pkcs1 = |last: u8| oid(&format!("1.2.840.113549.1.1.{last}"));
        match (self.algorithm(), salt) {
            (SignatureAlgorithm::RSA, None) => sequence(&[pkcs1(rsa), der(5, [])]),
            (SignatureAlgorithm::RSA, Some(salt)) => {
                let digest = sequence(&[oid(digest), der(5, [])]);
                let mask = der(0xa1, sequence(&[pkcs1(8), digest.clone()]));
                let parameters = [der(0xa0, digest), mask, der(0xa2, der(2, [salt]))];
                sequence(&[pkcs1(10), sequence(&parameters)])
            }
            (SignatureAlgorithm::ED25519, _) => sequence(&[oid("1.3.101.112")]),
            _ => sequence(&[oid(&format!("1.2.840.10045.4.{ecdsa}"))]),
        }
    }

    fn signature(&self, Method { hash, salt }: Method, message: &[u8]) -> Vec<u8> {
        let mut signature = vec![0; 2048];
        let mut length = 2048;
        // SAFETY: each pointer comes with the length of its slice, and every result is checked.
        unsafe {
            let digest = match hash {
                _ if self.algorithm() == SignatureAlgorithm::ED25519 => null(),
                Hash::Sha1 => sys::EVP_sha1(),
                Hash::Sha224 => sys::EVP_sha224(),
                Hash::Sha256 => sys::EVP_sha256(),
                Hash::Sha384 => sys::EVP_sha384(),
                Hash::Sha512 => sys::EVP_sha512(),
            };
            let mut encoded = sys::CBS { data: self.private.as_ptr(), len: self.private.len() };
            let key = sys::EVP_parse_private_key(&mut encoded);
            let context = sys::EVP_MD_CTX_new();
            let mut options = null_mut();
            assert!(!key.is_null() && !context.is_null(), "{}", self.name);
            assert_eq!(sys::EVP_DigestSignInit(context, &mut options, digest, null_mut(), key), 1);
            if let Some(salt) = salt.filter(|_| self.algorithm() == SignatureAlgorithm::RSA) {
                let padding = sys::RSA_PKCS1_PSS_PADDING;
                assert_eq!(sys::EVP_PKEY_CTX_set_rsa_padding(options, padding), 1);
                assert_eq!(sys::EVP_PKEY_CTX_set_rsa_pss_saltlen(options, salt.into()), 1);
            }
            let to = signature.as_mut_ptr();
            let from = message.as_ptr();
            assert_eq!(sys::EVP_DigestSign(context, to, &mut length, from, message.len()), 1);
            sys::EVP_MD_CTX_free(context);
            sys::EVP_PKEY_free(key);
        }
        signature.truncate(length);
        signature
    }

    fn in_handshakes(&self) -> (SignatureScheme, Hash) {
        match (self.algorithm(), self.name) {
            (SignatureAlgorithm::RSA, _) => (SignatureScheme::RSA_PSS_SHA256, Hash::Sha256),
            (_, "Ed25519") => (SignatureScheme::ED25519, Hash::Sha512),
            (_, "P-521") => (SignatureScheme::ECDSA_NISTP521_SHA512, Hash::Sha512),
            (_, "P-384") => (SignatureScheme::ECDSA_NISTP384_SHA384, Hash::Sha384),
            _ => (SignatureScheme::ECDSA_NISTP256_SHA256, Hash::Sha256),
        }
    }
}

impl SigningKey for Key {
    fn choose_scheme(&self, _: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        Some(Box::new(self.clone()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        match self.name {
            "Ed25519" => SignatureAlgorithm::ED25519,
            name if name.starts_with("RSA") => SignatureAlgorithm::RSA,
            _ => SignatureAlgorithm::ECDSA,
        }
    }
}

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        Ok(self.signature(Method { hash: self.in_handshakes().1, salt: Some(32) }, message))
    }

    fn scheme(&self) -> SignatureScheme {
        self.in_handshakes().0
    }
}

/// The fields of a certificate, and how its key is used.
#[derive(Clone)]
pub struct Link {
    pub version: u8,
    pub serial: Vec<u8>,
    /// Unique among all chains, and the default subject's common name.
    pub name: String,
    pub subject: Vec<u8>,
    /// The issuer's index in the chain.
    pub issuer: usize,
    /// Written in place of the issuer's subject.
    pub issuer_name: Option<Vec<u8>>,
    pub years: [u16; 2],
    pub key: Key,
    /// Signs certificates and handshakes in place of `key`.
    pub wrong_key: Option<Key>,
    pub signs: Method,
    /// OID, whether it is critical, and value.
    pub extensions: Vec<(&'static str, bool, Vec<u8>)>,
    /// It may be presented, but a server would not start with it among its trusted certificates.
    pub is_malformed: bool,
}

impl Link {
    /// Adds or replaces an extension.
    pub fn set(&mut self, id: &'static str, value: Vec<u8>) {
        self.remove(id);
        self.extensions.push((id, false, value));
    }

    pub fn set_critical(&mut self, id: &'static str, value: Vec<u8>) {
        self.remove(id);
        self.extensions.push((id, true, value));
    }

    pub fn remove(&mut self, id: &str) {
        self.extensions.retain(|extension| extension.0 != id);
    }

    /// Sets the subject alternative names: the address that members dial, and these.
    pub fn set_names(&mut self, names: &[&str]) {
        let names = ["ip:127.0.0.1"].iter().chain(names).map(|name| general(name));
        self.set(NAMES, sequence(&names.collect::<Vec<_>>()));
    }

    fn signer(&self) -> &Key {
        self.wrong_key.as_ref().unwrap_or(&self.key)
    }

    fn encode(&self, issuer: &Link) -> Vec<u8> {
        let date = |year| match year {
            1950..2050 => der(0x17, format!("{:02}0101000000Z", year % 100)),
            _ => der(0x18, format!("{year}0101000000Z")),
        };
        let extension = |(id, is_critical, value): &(&str, bool, Vec<u8>)| {
            let mark = if *is_critical { der(1, [0xff]) } else { Vec::new() };
            sequence(&[oid(id), mark, der(4, value)])
        };
        let extensions: Vec<_> = self.extensions.iter().map(extension).collect();
        let has_extensions = self.version > 2 && !extensions.is_empty();
        let algorithm = issuer.signer().identifier(issuer.signs);
        let signed = sequence(&[
            if self.version > 1 { der(0xa0, der(2, [self.version - 1])) } else { Vec::new() },
            der(2, &self.serial),
            algorithm.clone(),
            self.issuer_name.clone().unwrap_or_else(|| issuer.subject.clone()),
            sequence(&self.years.map(date)),
            self.subject.clone(),
            self.key.public.clone(),
            if has_extensions { der(0xa3, sequence(&extensions)) } else { Vec::new() },
        ]);
        let signature = [vec![0], issuer.signer().signature(issuer.signs, &signed)].concat();
        sequence(&[signed, algorithm, der(3, signature)])
    }
}

/// Certificates, leaf first, with the indexes of the presented ones and of the trusted ones.
pub struct Chain {
    pub links: Vec<Link>,
    pub presented: Vec<usize>,
    pub trusted: Vec<usize>,
}

impl Chain {
    /// A valid chain of `length` certificates, of which the last is self-signed and trusted.
    pub fn new(number: usize, length: usize) -> Chain {
        let link = |at: usize| {
            let name = format!("{number}.{at}");
            let mut link = Link {
                version: 3,
                serial: vec![1],
                subject: distinguished(&[der(UTF8, &name)]),
                name,
                issuer: (at + 1).min(length - 1),
                issuer_name: None,
                years: [2020, 2200],
                key: Key::fresh(),
                wrong_key: None,
                signs: Method { hash: Hash::Sha256, salt: None },
                extensions: Vec::new(),
                is_malformed: false,
            };
            match at {
                0 => link.set_names(&[]),
                _ => link.set_critical(BASIC, sequence(&[der(1, [0xff])])),
            }
            link
        };
        let presented = (0..(length - 1).max(1)).collect();
        Chain { links: (0..length).map(link).collect(), presented, trusted: vec![length - 1] }
    }

    /// Adds a changed copy of a certificate. Returns its index.
    pub fn twin(&mut self, at: usize, change: impl FnOnce(&mut Link)) -> usize {
        let mut twin = self.links[at].clone();
        change(&mut twin);
        self.links.push(twin);
        self.links.len() - 1
    }

    /// What is presented in a handshake, and the trusted certificates in PEM.
    pub fn issue(&self) -> (Arc<CertifiedKey>, String) {
        let encode = |link: &Link| CertificateDer::from(link.encode(&self.links[link.issuer]));
        let issued: Vec<_> = self.links.iter().map(encode).collect();
        // A certificate has its issuer's name too.
        let is_loadable = |link: &Link| !link.is_malformed && !self.links[link.issuer].is_malformed;
        let trusted = self.trusted.iter().filter(|at| is_loadable(&self.links[**at]));
        let presented = self.presented.iter().map(|at| issued[*at].clone()).collect();
        let certified = CertifiedKey::new(presented, Arc::new(self.links[0].signer().clone()));
        (Arc::new(certified), trusted.map(|at| pem("CERTIFICATE", &issued[*at])).collect())
    }
}
