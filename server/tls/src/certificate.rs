//! Parses X.509 certificates as strictly as etcd does. The `x509-parser` crate decodes them
//! leniently, and `parse` adds the checks that Go's parser makes. The accessors for names and
//! extensions, and the descriptions for the log, read a certificate by the same rules.

use std::collections::BTreeSet;
use std::net::IpAddr;

use detcd::config::url::Url;
use x509_parser::asn1_rs::{Any, Class, FromDer, Oid, Tag, oid};
use x509_parser::extensions::{DistributionPointName, NameConstraints};
use x509_parser::prelude::{GeneralName, ParsedExtension, X509Extension, X509Name, X509Version};

use crate::error::CredentialError;
use crate::signature::KeyType;

pub type Certificate<'a> = x509_parser::certificate::X509Certificate<'a>;

/// The extensions that may be critical.
pub const UNDERSTOOD: [Oid<'static>; 10] = [
    oid!(2.5.29.15), // keyUsage
    oid!(2.5.29.17), // subjectAltName
    oid!(2.5.29.19), // basicConstraints
    oid!(2.5.29.30), // nameConstraints
    oid!(2.5.29.31), // cRLDistributionPoints
    oid!(2.5.29.32), // certificatePolicies
    oid!(2.5.29.33), // policyMappings
    oid!(2.5.29.36), // policyConstraints
    oid!(2.5.29.37), // extKeyUsage
    oid!(2.5.29.54), // inhibitAnyPolicy
];

/// The extensions that must not be critical: both key identifiers, and authorityInfoAccess.
const INFORMATIVE: [Oid<'static>; 3] = [oid!(2.5.29.14), oid!(2.5.29.35), oid!(1.3.6.1.5.5.7.1.1)];

/// The remote end chooses its certificate, so the log shows only this much of a name or of an OID.
/// Real ones are far shorter.
const QUOTED_CHARS_MAX: usize = 128;
const OID_BYTES_MAX: usize = 64;

/// The value of an extension, by its variant of `ParsedExtension`.
macro_rules! extension {
    ($certificate:expr, $variant:ident) => {
        $crate::certificate::extensions($certificate).iter().find_map(|extension| {
            match extension.parsed_extension() {
                x509_parser::prelude::ParsedExtension::$variant(value) => Some(value),
                _ => None,
            }
        })
    };
}
pub(crate) use extension;

/// Parses one DER certificate.
///
/// # Errors
///
/// If Go's `x509` package would find it malformed; the error says which part.
pub fn parse(der: &[u8]) -> Result<Certificate<'_>, CredentialError> {
    let Ok(([], certificate)) = Certificate::from_der(der) else {
        return Err(CredentialError("x509: malformed certificate".to_owned()));
    };
    match check_fields(&certificate).and_then(|()| check_extensions(&certificate)) {
        Ok(()) => Ok(certificate),
        Err(why) => {
            Err(CredentialError(format!("x509: {} is malformed: {why}", describe(&certificate))))
        }
    }
}

fn require(holds: bool, otherwise: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise.to_owned()) }
}

fn check_fields(certificate: &Certificate<'_>) -> Result<(), String> {
    require(certificate.version.0 <= X509Version::V3.0, "invalid version")?;
    // DER allows a leading zero byte only to keep the sign bit clear.
    let is_natural = matches!(certificate.raw_serial(), [0] | [0, 0x80..=0xff, ..] | [1..0x80, ..]);
    require(is_natural, "negative or padded serial number")?;
    require(
        certificate.signature == certificate.signature_algorithm,
        "inner and outer signature algorithms differ",
    )?;
    require(certificate.signature_value.unused_bits == 0, "invalid signature")?;
    for name in [&certificate.issuer, &certificate.subject] {
        let is_whole = count_elements(name.as_raw()) == Some(name.iter().count());
        let is_text = name.iter_attributes().all(|part| {
            is_valid_oid(part.attr_type()) && attribute_text(part.attr_value()).is_some()
        });
        require(is_whole && is_text, "invalid subject or issuer name")?;
    }
    KeyType::of(certificate.public_key())?;
    Ok(())
}

fn check_extensions(certificate: &Certificate<'_>) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for extension in extensions(certificate) {
        let oid = &extension.oid;
        let why = if !seen.insert(oid.as_bytes()) {
            "appears twice"
        } else if !is_valid_oid(oid) {
            "has a number of more than 31 bits in its OID"
        } else if INFORMATIVE.contains(oid) && extension.critical {
            "must not be critical"
        } else if (INFORMATIVE.contains(oid) || UNDERSTOOD.contains(oid))
            && !is_valid_extension(extension)
        {
            "has an invalid value"
        } else {
            continue;
        };
        return Err(format!("{} {why}", describe_extension(extension)));
    }
    Ok(())
}

/// Whether Go's parser accepts the value of an extension that it knows.
fn is_valid_extension(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::ParseError { .. } => false,
        ParsedExtension::SubjectAlternativeName(names) => {
            names.general_names.iter().all(is_valid_name)
        }
        ParsedExtension::NameConstraints(constraints) => {
            // A list that the parser cannot read would otherwise count as absent.
            let lists = [&constraints.permitted_subtrees, &constraints.excluded_subtrees];
            let count = lists.into_iter().flatten().count();
            count > 0
                && count_elements(extension.value) == Some(count)
                && subtrees(constraints).all(is_valid_subtree)
        }
        ParsedExtension::ExtendedKeyUsage(usages) => usages.other.iter().all(is_valid_oid),
        ParsedExtension::AuthorityInfoAccess(access) => {
            access.iter().all(|entry| is_valid_oid(&entry.access_method))
        }
        ParsedExtension::CertificatePolicies(policies) => {
            let distinct: BTreeSet<_> =
                policies.iter().map(|policy| policy.policy_id.as_bytes()).collect();
            distinct.len() == policies.len()
        }
        ParsedExtension::CRLDistributionPoints(points) => !points.iter().any(|point| {
            let name = &point.distribution_point;
            matches!(name, Some(DistributionPointName::NameRelativeToCRLIssuer(_)))
        }),
        // For the other extensions, it is enough that `x509-parser` could decode the value.
        _ => true,
    }
}

/// Whether each number of an OID fits into 31 bits. Go reads larger ones only in policies.
fn is_valid_oid(oid: &Oid<'_>) -> bool {
    // Each number is in base 128, and the high bit marks all its bytes but the last. Padded and
    // unterminated numbers are invalid. Of five bytes, the first may use only 3 bits.
    let mut numbers = oid.as_bytes().split_inclusive(|byte| *byte < 0x80);
    let fits = |number: &[u8]| match number {
        [0x80, ..] | [.., 0x80..=0xff] => false,
        [first, _, _, _, _] => *first < 0x88,
        _ => number.len() < 5,
    };
    !oid.as_bytes().is_empty() && numbers.all(fits)
}

/// Whether a subject alternative name is well-formed. Types that etcd does not read always are.
fn is_valid_name(name: &GeneralName<'_>) -> bool {
    match name {
        GeneralName::DNSName(text) | GeneralName::RFC822Name(text) => text.is_ascii(),
        GeneralName::URI(text) => {
            text.is_ascii() && Url::parse(text).is_ok_and(|url| is_domain(&url.host))
        }
        GeneralName::IPAddress(octets) => matches!(octets.len(), 4 | 16),
        other => !is_supported(other),
    }
}

/// Like `is_valid_name`, for the base of a name constraint.
fn is_valid_subtree(base: &GeneralName<'_>) -> bool {
    let is_suffix = |text: &str| text != "." && is_domain(text.strip_prefix('.').unwrap_or(text));
    match base {
        GeneralName::RFC822Name(text) if text.contains('@') => mailbox(text).is_some(),
        GeneralName::DNSName(text) | GeneralName::RFC822Name(text) => is_suffix(text),
        GeneralName::URI(text) => is_suffix(text) && text.parse::<IpAddr>().is_err(),
        GeneralName::IPAddress(range) => {
            // An IPv4 or IPv6 address is followed by its mask, which must be ones and then zeros.
            let mask = &range[range.len() / 2..];
            let mut rest = mask.iter().skip_while(|byte| **byte == 0xff);
            matches!(range.len(), 8 | 32)
                && rest.next().is_none_or(|byte| byte.leading_ones() + byte.trailing_zeros() == 8)
                && rest.all(|byte| *byte == 0)
        }
        other => !is_supported(other),
    }
}

/// Whether etcd reads names of this type: email addresses, DNS names, URIs and IP addresses.
fn is_supported(name: &GeneralName<'_>) -> bool {
    use GeneralName::{DNSName, IPAddress, Invalid, RFC822Name, URI};
    // A name that does not decode keeps its tag. These are the tags of the four types, in order
    // (RFC 5280, section 4.2.1.6).
    matches!(
        name,
        RFC822Name(_) | DNSName(_) | URI(_) | IPAddress(_) | Invalid(Tag(1 | 2 | 6 | 7), _)
    )
}

fn subtrees<'a>(constraints: &'a NameConstraints<'a>) -> impl Iterator<Item = &'a GeneralName<'a>> {
    let lists = constraints.permitted_subtrees.iter().chain(&constraints.excluded_subtrees);
    lists.flatten().map(|subtree| &subtree.base)
}

/// The number of elements of a DER sequence.
fn count_elements(sequence: &[u8]) -> Option<usize> {
    let Ok(([], Any { mut data, .. })) = Any::from_der(sequence) else { return None };
    let mut count = 0;
    while !data.is_empty() {
        (data, _) = Any::from_der(data).ok()?;
        count += 1;
    }
    Some(count)
}

/// Whether `text` is empty, or consists of nonempty labels of visible ASCII.
pub fn is_domain(text: &str) -> bool {
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic());
    text.is_empty() || text.split('.').all(is_label)
}

/// The local part and the domain of an email address (RFC 5321, section 4.1.2), without escapes.
pub fn mailbox(text: &str) -> Option<(&str, &str)> {
    let is_atom = |atom: &str| {
        let is_plain =
            |character: char| character.is_ascii_graphic() && !"\"(),:;<>[\\]".contains(character);
        !atom.is_empty() && atom.chars().all(is_plain)
    };
    let is_quotable =
        |character: char| matches!(character, ' '..='~') && !"\"\\".contains(character);
    let parts = match text.strip_prefix('"') {
        Some(rest) => rest.split_once("\"@").filter(|(local, _)| local.chars().all(is_quotable)),
        None => text.split_once('@').filter(|(local, _)| local.split('.').all(is_atom)),
    };
    parts.filter(|(_, domain)| is_domain(domain))
}

/// The text of an attribute in a distinguished name; `None` if it is no valid string.
fn attribute_text(value: &Any<'_>) -> Option<String> {
    let bytes = value.data;
    let of_bytes = |is_allowed: fn(&u8) -> bool| {
        bytes.iter().all(is_allowed).then(|| bytes.iter().copied().map(char::from).collect())
    };
    match value.tag() {
        _ if value.class() != Class::Universal || value.header.is_constructed() => None,
        Tag::Utf8String => String::from_utf8(bytes.to_vec()).ok(),
        // Go tolerates `*` and `&`, which are common.
        Tag::PrintableString => {
            of_bytes(|byte| byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(byte))
        }
        Tag::NumericString => of_bytes(|byte| byte.is_ascii_digit() || *byte == b' '),
        Tag::Ia5String => of_bytes(u8::is_ascii),
        Tag::T61String => of_bytes(|_| true),
        Tag::BmpString => {
            let (units, []) = bytes.strip_suffix(&[0, 0]).unwrap_or(bytes).as_chunks() else {
                return None;
            };
            let units = units.iter().map(|unit| u16::from_be_bytes(*unit));
            // Unicode's noncharacters are invalid, and `from_u32` rejects surrogates.
            let is_character = |unit: u16| !matches!(unit, 0xfdd0..=0xfdef | 0xfffe..);
            units
                .map(|unit| if is_character(unit) { char::from_u32(unit.into()) } else { None })
                .collect()
        }
        _ => None,
    }
}

/// The extensions. Only version 3 has any.
pub fn extensions<'c, 'a>(certificate: &'c Certificate<'a>) -> &'c [X509Extension<'a>] {
    if certificate.version == X509Version::V3 { certificate.extensions() } else { &[] }
}

/// A critical extension that is not understood, or whose names have types that etcd does not
/// support.
pub fn unhandled_extension<'c>(certificate: &'c Certificate<'c>) -> Option<&'c X509Extension<'c>> {
    let mut critical = extensions(certificate).iter().filter(|extension| extension.critical);
    critical.find(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectAlternativeName(names) => {
            !names.general_names.iter().any(is_supported)
        }
        ParsedExtension::NameConstraints(constraints) => !subtrees(constraints).all(is_supported),
        _ => !UNDERSTOOD.contains(&extension.oid),
    })
}

/// The subject alternative names.
pub fn alternative_names<'c>(certificate: &'c Certificate<'c>) -> &'c [GeneralName<'c>] {
    extension!(certificate, SubjectAlternativeName).map_or(&[], |names| &names.general_names)
}

/// The IP addresses and the DNS names among the subject alternative names.
pub fn hosts<'c>(certificate: &'c Certificate<'c>) -> (Vec<IpAddr>, Vec<&'c str>) {
    let mut addresses = Vec::new();
    let mut names = Vec::new();
    for name in alternative_names(certificate) {
        match name {
            GeneralName::DNSName(name) => names.push(*name),
            GeneralName::IPAddress(bytes) => addresses.extend(address(bytes)),
            _ => {}
        }
    }
    (addresses, names)
}

/// Parses an IP address of 4 or 16 bytes. An IPv4-mapped IPv6 address counts as IPv4.
pub fn address(bytes: &[u8]) -> Option<IpAddr> {
    let long = || <[u8; 16]>::try_from(bytes).map(|bytes| IpAddr::from(bytes).to_canonical());
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| long()).ok()
}

/// The common name. If there are several, the last one counts, as in etcd.
pub fn common_name(name: &X509Name<'_>) -> Option<String> {
    attribute_text(name.iter_common_name().last()?.attr_value())
}

/// Whether subject and issuer are the same name.
pub fn is_self_issued(certificate: &Certificate<'_>) -> bool {
    certificate.subject.as_raw() == certificate.issuer.as_raw()
}

/// How the log refers to a certificate.
pub fn describe(certificate: &Certificate<'_>) -> String {
    format!("certificate {}", describe_name(&certificate.subject))
}

/// The common name, or else the last attribute, in quotes.
pub fn describe_name(name: &X509Name<'_>) -> String {
    let last = || attribute_text(name.iter_attributes().last()?.attr_value());
    quote(&common_name(name).or_else(last).unwrap_or_default())
}

/// How the log refers to an extension.
pub fn describe_extension(extension: &X509Extension<'_>) -> String {
    if extension.oid.as_bytes().len() > OID_BYTES_MAX {
        return "extension with an overlong OID".to_owned();
    }
    format!("extension {}", extension.oid.to_id_string())
}

/// Quotes untrusted text, truncated to a length that suits the log.
pub fn quote(text: &str) -> String {
    format!("{:?}", text.chars().take(QUOTED_CHARS_MAX).collect::<String>())
}
