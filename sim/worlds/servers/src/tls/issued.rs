//! Creates the certificates that a scenario describes. The same description always yields the same
//! bytes.

use std::error::Error;

use detsim_language::fault::Certificate;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer,
};
use time::OffsetDateTime;

use super::session::{Identity, key};

/// Returns a certificate and its private key as PEM. `began_s` is the start of the run as a Unix
/// time in seconds, from which the validity is counted.
///
/// # Panics
///
/// Panics if a name is not ASCII, or if the validity is outside the years that X.509 can express.
pub fn pem(certificate: &Certificate, began_s: i64) -> Identity {
    let encode = || -> Result<Identity, Box<dyn Error>> {
        let subject = parameters(certificate, began_s)?;
        let key_pair = key(&certificate.key)?;
        let signed = match &certificate.issuer {
            None => subject.self_signed(&key_pair)?,
            Some(issuer) => subject.signed_by(
                &key_pair,
                &Issuer::new(parameters(issuer, began_s)?, key(&issuer.key)?),
            )?,
        };
        Ok(Identity { certificate: signed.pem(), key: key_pair.serialize_pem() })
    };
    encode().expect("the names and the validity fit into a certificate")
}

fn parameters(
    certificate: &Certificate,
    began_s: i64,
) -> Result<CertificateParams, Box<dyn Error>> {
    let mut parameters = CertificateParams::new(certificate.names.clone())?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "detsim");
    if !certificate.common_name.is_empty() {
        parameters.distinguished_name.push(DnType::CommonName, &certificate.common_name);
    }
    let (from_s, until_s) = certificate.valid;
    parameters.not_before = OffsetDateTime::from_unix_timestamp(began_s + from_s)?;
    parameters.not_after = OffsetDateTime::from_unix_timestamp(began_s + until_s)?;
    if certificate.issuer.is_none() {
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }
    for usage in &certificate.usages {
        parameters.extended_key_usages.push(match usage.as_str() {
            "server" => ExtendedKeyUsagePurpose::ServerAuth,
            "client" => ExtendedKeyUsagePurpose::ClientAuth,
            other => unreachable!("the parser does not accept the usage `{other}`"),
        });
    }
    Ok(parameters)
}
