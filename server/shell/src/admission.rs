//! Callers over TLS, until they are let in. A member has to call from where its certificate says
//! that it is, so that one which was made for another host is of no use.

use std::net::SocketAddr;

use detcd::config::flags::Settings;
use detcd::report::{Level, LogLine};
use detcd_wire::node::Port;
use detcd_wire::tls::{Lookup, Session, checks_address};
use dns_lookup::{lookup_addr, lookup_host};

use crate::self_signed::Side;

/// Somebody who is not let in yet.
#[derive(Debug)]
pub struct Caller {
    side: Side,
    /// None through a file.
    address: Option<SocketAddr>,
    checks_address: bool,
    /// Name servers are being asked.
    pub is_waiting: bool,
}

impl Caller {
    /// Somebody came from there.
    pub fn new(flags: &Settings, port: Port, address: Option<SocketAddr>) -> Caller {
        let checks_address = checks_address(flags, port);
        Caller { side: Side::of(port), address, checks_address, is_waiting: false }
    }

    /// After a good handshake: what is still to be asked, or why the caller stays out.
    pub fn judge(&self, session: &Session) -> Result<Option<Lookup>, String> {
        let address = self.address.filter(|_| self.checks_address);
        address.map_or(Ok(None), |address| session.check_address(address.ip()))
    }

    /// What the log says of a caller who stayed out.
    pub fn rejection(&self, why: &str) -> LogLine {
        // Balancers look all day whether the port is open.
        let level = if why == "EOF" { Level::Debug } else { Level::Warn };
        let address = self.address.map(|address| address.to_string()).unwrap_or_default();
        LogLine::new(level, format!("rejected connection on {} endpoint", self.side.name()))
            .with("remote-addr", address)
            .with("error", why)
    }
}

/// Asks name servers about a caller, which may take long.
pub fn look_up(lookup: &Lookup) -> Result<(), String> {
    let forward = |name: &str| lookup_host(name).into_iter().flatten().collect();
    lookup.decide(|address| lookup_addr(&address).ok(), forward)
}
