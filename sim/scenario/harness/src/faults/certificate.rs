//! Certificates expire, are renewed, or move to another authority. `cluster::certificates` works
//! out which links fail as a result. `heal` renews expired certificates, but does not undo a change
//! of authority.

use std::time::Duration;

use detsim_language::ast::Targets;
use detsim_language::fault::{End, Installed};
use detsim_language::value::Settings;
use detsim_record::MemberIndex;
use detsim_world::WorldError;

use super::Kind;
use super::injection::Injection;
use crate::cluster::Control;
use crate::cluster::certificates::{Issued, YEAR, is_current, validity};

pub const KIND: Kind = Kind { heal, ..Kind::DEFAULT };

const NO_CERTIFICATE: &str = "these hosts have no matching certificate";

/// Implements the statement `expire TARGETS [file=PATH]`.
pub fn expire<'a>(targets: &'a mut Targets, which: &'a Settings) -> Injection<'a> {
    let injection = Injection::on_members(targets, |control, member| {
        reissue(control, member, which.text("file"), None, Duration::ZERO)
    });
    Injection {
        why_missed: NO_CERTIFICATE,
        may_skip: true,
        ..injection.called("expired certificate")
    }
}

/// Implements the statement `renew TARGETS [file=PATH] [by=AUTHORITY] [expires=TIME]`.
pub fn renew<'a>(targets: &'a mut Targets, how: &'a Settings) -> Injection<'a> {
    let injection = Injection::on_members(targets, |control, member| {
        let lifetime = how.duration("expires").unwrap_or(YEAR);
        reissue(control, member, how.text("file"), how.text("by"), lifetime)
    });
    let injection = injection.called(how.has("by").then_some("change of CA"));
    Injection { is_fault: false, why_missed: NO_CERTIFICATE, may_skip: true, ..injection }
}

/// Reissues all certificates of a host, or only the one in `file`. Returns whether there was any.
fn reissue(
    control: &mut Control<'_>,
    member: MemberIndex,
    file: Option<&str>,
    by: Option<&str>,
    lifetime: Duration,
) -> Result<bool, WorldError> {
    let host = End::Member(member);
    let known = &control.cluster.certificates;
    let mut renewed = Vec::new();
    for ((end, path), Issued { certificate, key_path }) in &known.issued {
        if *end == host && file.is_none_or(|file| file == path) {
            let mut certificate = certificate.clone();
            certificate.valid = validity(control.world.now(), lifetime);
            if let Some(name) = by {
                // The parser accepts only an authority that was declared earlier.
                certificate.issuer = Some(Box::new(known.authorities[name].clone()));
            }
            renewed.push(Installed::Certificate {
                path: path.clone(),
                key_path: key_path.clone(),
                certificate,
            });
        }
    }
    let has_any = !renewed.is_empty();
    for item in renewed {
        control.install(host, item)?;
    }
    Ok(has_any)
}

/// Renews a host's certificates that are not valid according to the clients' clock, which shows
/// the true time.
fn heal(control: &mut Control<'_>, member: MemberIndex) -> Result<(), WorldError> {
    let host = End::Member(member);
    let now_ms = control.wall_clock_ms(End::Clients);
    let mut expired = Vec::new();
    for ((end, path), issued) in &control.cluster.certificates.issued {
        if *end == host && !is_current(&issued.certificate, now_ms) {
            expired.push(path.clone());
        }
    }
    for path in expired {
        reissue(control, member, Some(&path), None, YEAR)?;
    }
    Ok(())
}
