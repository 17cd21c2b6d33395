//! Tracks the certificates of hosts and clients, and the links on which TLS fails because of them.
//!
//! A link counts as faulty while a new handshake on it would fail, because a certificate has
//! expired or its authority is not trusted. etcd reads its certificates for each handshake, but its
//! trusted authorities only when it starts. A wrong name or key usage is not treated as a fault,
//! and so fails the run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use detsim_language::fault::{Certificate, End, Fault, FaultTarget, Installed};
use detsim_record::{FaultKind, MemberIndex, Time};
use detsim_world::WorldError;
use litemap::LiteMap;

use super::Control;
use super::active_faults::ActiveFault;

const FAILED_HANDSHAKE: ActiveFault = ActiveFault::lasting(FaultKind::Certificate, &[]);

/// A certificate is valid from this many seconds before it is issued, as with kubeadm.
const BACKDATED_S: i64 = 300;

/// The default lifetime of a certificate, as with kubeadm. An authority lasts ten times as long.
pub const YEAR: Duration = Duration::from_secs(365 * 86_400);

/// The location of a file: a host and a path. The clients' files have an empty path.
type Place = (End, String);

/// An installed certificate, and the path of its private key.
#[derive(Debug)]
pub struct Issued {
    pub certificate: Certificate,
    pub key_path: String,
}

/// All certificates of a run.
#[derive(Debug, Default)]
pub struct Certificates {
    /// The authorities, by name.
    pub authorities: BTreeMap<String, Certificate>,
    /// The certificates of hosts and clients.
    pub issued: LiteMap<Place, Issued>,
    /// The files of trusted authorities.
    trusted: LiteMap<Place, Vec<Certificate>>,
    /// The trusted authorities that each process read when it started.
    loaded: LiteMap<Place, Vec<Certificate>>,
    /// When the links were last examined.
    examined: Time,
}

/// The start and the exclusive end of the validity of a certificate that is issued `now`, in
/// seconds since the run began. A lifetime of zero gives a certificate that has already expired.
pub fn validity(now: Time, lifetime: Duration) -> (i64, i64) {
    let second = |at: Time| (at.0 / 1_000_000_000) as i64;
    // X.509 counts the second of `notAfter` as valid, so an expired certificate must end before the
    // current second.
    let end = if lifetime.is_zero() { second(now) - 1 } else { second(now.after(lifetime)) };
    (second(now) - BACKDATED_S, end)
}

/// Whether a certificate is valid `at_ms` milliseconds after the run began.
pub fn is_current(certificate: &Certificate, at_ms: i64) -> bool {
    let (from_s, until_s) = certificate.valid;
    (from_s * 1_000..until_s * 1_000).contains(&at_ms)
}

impl Certificates {
    /// When the next certificate or authority expires, after the last `note_certificates`.
    pub fn next_expiry(&self) -> Time {
        let all =
            self.issued.values().map(|issued| &issued.certificate).chain(self.authorities.values());
        let ends = all.map(|&Certificate { valid: (_, until_s), .. }| {
            Time::ZERO.after(Duration::from_secs(until_s.max(0) as u64))
        });
        ends.filter(|end| *end > self.examined).min().unwrap_or(Time::NEVER)
    }
}

impl Control<'_> {
    /// Installs a file or a setting in the world, and remembers any certificates that it contains.
    pub fn install(&mut self, end: End, item: Installed) -> Result<(), WorldError> {
        let Certificates { issued, trusted, loaded, .. } = &mut self.cluster.certificates;
        let place = |path: &String| (end, if end == End::Clients { "" } else { path }.to_owned());
        match &item {
            Installed::Certificate { path, key_path, certificate } => {
                issued.insert(
                    place(path),
                    Issued { certificate: certificate.clone(), key_path: key_path.clone() },
                );
            }
            Installed::Trust { path, authorities } => {
                // Clients use new authorities at once, but a member only after its next start.
                let files = if end == End::Clients { loaded } else { trusted };
                files.insert(place(path), authorities.clone());
            }
            Installed::Hostname(_)
            | Installed::Endpoint(_)
            | Installed::Addresses(_)
            | Installed::File { .. } => {}
        }
        self.world.inject(Fault::Install(end, item))
    }

    /// Notes that a starting member has read its trusted authorities, and begins or ends the faults
    /// of the links whose handshakes that changes.
    pub fn load_trust(&mut self, member: MemberIndex) {
        let Certificates { trusted, loaded, .. } = &mut self.cluster.certificates;
        let own = trusted.iter().filter(|((end, _), _)| *end == End::Member(member));
        loaded.extend(own.map(|(place, authorities)| (place.clone(), authorities.clone())));
        self.note_certificates();
    }

    /// Begins and ends the faults of the links on which a handshake would fail.
    pub fn note_certificates(&mut self) {
        self.cluster.certificates.examined = self.world.now();
        if self.cluster.certificates.issued.is_empty() {
            return;
        }
        let started = self.cluster.select(|host| host.launch.is_some() && !host.is_app());
        let mut ends = Vec::from_iter(started.into_iter().map(End::Member));
        ends.push(End::Clients);
        let mut broken = BTreeSet::new();
        for &verifier in &ends {
            for &holder in &ends {
                if verifier != holder && !self.accepts(verifier, holder) {
                    broken.extend([(verifier, holder), (holder, verifier)]);
                }
            }
        }
        self.set_link_faults(FAILED_HANDSHAKE, &broken);
    }

    /// Whether `verifier` accepts the certificate of `holder`. Also true if it checks no
    /// certificate on this link.
    fn accepts(&self, verifier: End, holder: End) -> bool {
        let Certificates { issued, loaded, .. } = &self.cluster.certificates;
        let presented =
            self.tls_file(holder, verifier, "cert-file").and_then(|file| issued.get(&file));
        let trusted =
            self.tls_file(verifier, holder, "trusted-ca-file").and_then(|file| loaded.get(&file));
        let (Some(Issued { certificate, .. }), Some(trusted)) = (presented, trusted) else {
            return true;
        };
        let now_ms = self.wall_clock_ms(verifier);
        let is_trusted = |certificate: &Certificate| {
            trusted.contains(certificate) && is_current(certificate, now_ms)
        };
        is_current(certificate, now_ms) && certificate.issuer.as_deref().is_some_and(is_trusted)
    }

    /// The file that `end` uses on its connections with `other`. `flag` names that file for a
    /// member's client port. `None` if the member's port has no TLS, or the flag is not set.
    fn tls_file(&self, end: End, other: End, flag: &str) -> Option<Place> {
        let End::Member(member) = end else { return Some((end, String::new())) };
        let launch = self.cluster[member].launch.as_ref()?;
        let (prefix, port) = if other == End::Clients { ("", "client") } else { ("peer-", "peer") };
        if !launch.flag(&format!("listen-{port}-urls"))?.contains("https:") {
            return None;
        }
        Some((end, launch.flag(&format!("{prefix}{flag}"))?.to_owned()))
    }

    /// The time on a host's wall clock, in milliseconds since the run began. Jumps count, but drift
    /// and freezes do not.
    pub fn wall_clock_ms(&self, end: End) -> i64 {
        let now = (self.world.now().0 / 1_000_000) as i64;
        let End::Member(member) = end else { return now };
        let faults = self.cluster.faults.of(FaultTarget::Member(member));
        now + faults.filter_map(ActiveFault::jump_ms).sum::<i64>()
    }
}
