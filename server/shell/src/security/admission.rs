//! Admission of inbound TLS connections. A peer must connect from an address that its certificate
//! covers, so a certificate issued for another host is useless.

use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use detcd::config::flags::Settings;
use detcd::report::{Level, LogLine};
use detcd_tls::{CredentialError, Lookup, Session, checks_address};
use detcd_wire::node::{EOF, Port};
use dns_lookup::{lookup_addr, lookup_host};

use crate::clock::Clock;
use crate::security::side::Side;

/// A DNS check that succeeded.
struct Admitted {
    lookup: Lookup,
    /// Started when the check ended.
    age: Clock,
    took: Duration,
}

/// The recent DNS checks that succeeded.
///
/// A peer abandons a connection after a few seconds, so with a slow name server it would never be
/// admitted. A success is therefore cached for as long as the check took, which admits the peer's
/// next attempt at once.
static ADMITTED: Mutex<Vec<Admitted>> = Mutex::new(Vec::new());

/// An inbound connection that is not admitted yet.
#[derive(Debug)]
pub struct Caller {
    /// The port that accepted the connection.
    pub port: Port,
    /// The remote address; `None` for a Unix socket.
    address: Option<SocketAddr>,
    checks_address: bool,
    /// A DNS lookup is in progress.
    pub is_waiting: bool,
}

impl Caller {
    /// Starts admission for a connection from `address`.
    pub fn new(flags: &Settings, port: Port, address: Option<SocketAddr>) -> Caller {
        let checks_address = checks_address(flags, port);
        Caller { port, address, checks_address, is_waiting: false }
    }

    /// After the handshake, returns the DNS lookup still needed.
    ///
    /// # Errors
    ///
    /// If the certificate is malformed, or lists only addresses and not the caller's.
    pub fn verify(&self, session: &Session) -> Result<Option<Lookup>, CredentialError> {
        match self.address {
            Some(address) if self.checks_address => session.check_address(address.ip()),
            _ => Ok(None),
        }
    }

    /// The log line for a rejected connection.
    pub fn rejection(&self, why: &str) -> LogLine {
        // Load balancers constantly probe whether the port is open.
        let level = if why == EOF { Level::Debug } else { Level::Warn };
        let address = self.address.map(|address| address.to_string()).unwrap_or_default();
        let side = Side::of(self.port).name();
        LogLine::new(level, format!("rejected connection on {side} endpoint"))
            .with("remote-addr", address)
            .with("error", why)
    }
}

/// One direction of a DNS check. A query that fails has no results.
type Direction = fn(&Lookup) -> Result<(), CredentialError>;

/// Checks that a name of the certificate leads to the caller's address.
fn check_forward(lookup: &Lookup) -> Result<(), CredentialError> {
    lookup.decide(|_| None, |name| lookup_host(name).into_iter().flatten().collect())
}

/// Checks that the caller's address leads to a name of the certificate.
fn check_reverse(lookup: &Lookup) -> Result<(), CredentialError> {
    lookup.decide(|address| lookup_addr(&address).ok(), |_| Vec::new())
}

/// Runs the DNS check for a connection. May block for a long time.
///
/// # Errors
///
/// If no DNS name of the certificate leads to the caller's address, or back from it.
#[allow(clippy::disallowed_methods, reason = "the resolver blocks its thread")]
pub fn look_up(lookup: &Lookup) -> Result<(), CredentialError> {
    let admitted = || ADMITTED.lock().unwrap_or_else(PoisonError::into_inner);
    admitted().retain(|check| check.age.elapsed() < check.took);
    if admitted().iter().any(|check| check.lookup == *lookup) {
        return Ok(());
    }
    let began = Clock::start();
    let (sender, verdicts) = crossbeam_channel::unbounded();
    // Either direction is enough, and a name server may answer only one of them.
    let directions: [Direction; 2] = [check_forward, check_reverse];
    for check in directions {
        let lookup = lookup.clone();
        let sender = sender.clone();
        // If its thread cannot start, this direction counts as failed.
        let _ = std::thread::Builder::new().name("caller".to_owned()).spawn(move || {
            // Nobody listens once the other direction has succeeded.
            let _ = sender.send(check(&lookup));
        });
    }
    // The verdicts end when the last sender is gone.
    drop(sender);
    // A check without any DNS results always fails, with the error message to report.
    let refusal = || lookup.decide(|_| None, |_| Vec::new());
    verdicts.iter().find(Result::is_ok).unwrap_or_else(refusal)?;
    admitted().push(Admitted {
        lookup: lookup.clone(),
        age: Clock::start(),
        took: began.elapsed(),
    });
    Ok(())
}
