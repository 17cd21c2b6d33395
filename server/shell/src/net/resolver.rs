//! Resolves host names with the system's resolver, to dial peers and to compare peer URLs. Each
//! dialed host and port has at most one lookup in flight, on its own thread, so that constant
//! redials of a dead peer do not delay other lookups. Nothing is cached.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use detcd::member::bootstrap::{self, Resolution};
use dns_lookup::{LookupErrorKind, getaddrinfo};

use crate::workers::{Mailbox, Message};

/// Resolves a host and port. May block for a long time.
type LookUp = fn(&str, &str) -> io::Result<Vec<SocketAddr>>;

/// The system's resolver. Its calls may block for a long time.
pub struct System;

impl bootstrap::Resolver for System {
    /// Like etcd, takes the first address in the order of RFC 6724, whatever its family.
    fn resolve(&self, host: &str) -> Resolution {
        let missing = || "no such host".to_owned();
        match getaddrinfo(Some(host), None, None) {
            Ok(all) => all.flatten().next().map(|first| first.sockaddr.ip()).ok_or_else(missing),
            Err(error) => Err(match error.kind() {
                LookupErrorKind::NoName | LookupErrorKind::NoData => missing(),
                _ => io::Error::from(error).to_string(),
            }),
        }
    }

    #[allow(clippy::disallowed_methods, reason = "only tools wait, and in real time")]
    fn sleep(&self, time: Duration) {
        std::thread::sleep(time);
    }
}

/// Starts a lookup for the member. The result arrives as `Message::ResolvedForMember`.
pub fn resolve_for_member(host: String, mailbox: &Mailbox) {
    let ask = move || bootstrap::Resolver::resolve(&System, &host);
    mailbox.send_result("resolver", ask, Message::ResolvedForMember);
}

/// A requested outbound connection.
#[derive(Clone, Debug)]
pub struct Dial {
    /// The number of the connection.
    pub connection: u32,
    /// The host to dial.
    pub host: String,
    /// The port to dial.
    pub port: String,
    /// Whether to use TLS.
    pub is_secure: bool,
}

/// The dials that wait for name resolution.
pub struct Resolver {
    look_up: LookUp,
    /// The dials of each lookup in flight, by host and port.
    waiting: BTreeMap<(String, String), Vec<Dial>>,
}

impl Resolver {
    /// Creates a resolver that uses `look_up`.
    pub fn new(look_up: LookUp) -> Resolver {
        Resolver { look_up, waiting: BTreeMap::new() }
    }

    /// Starts or joins a lookup. The result arrives as `Message::DialResolved`.
    pub fn resolve(&mut self, dial: Dial, mailbox: &Mailbox) {
        let name = (dial.host.clone(), dial.port.clone());
        let waiting = self.waiting.entry(name.clone()).or_default();
        waiting.push(dial);
        // An earlier dial has already started the lookup.
        if waiting.len() > 1 {
            return;
        }
        let look_up = self.look_up;
        let (host, port) = name.clone();
        let ask = move || look_up(&host, &port);
        mailbox.send_result("resolver", ask, move |found| Message::DialResolved(name, found));
    }

    /// Takes the dials that waited for this host and port.
    pub fn take_waiting(&mut self, name: &(String, String)) -> Vec<Dial> {
        self.waiting.remove(name).expect("each lookup has one result")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use mio::{Poll, Token, Waker};

    use super::*;

    #[test]
    fn a_slow_name_is_looked_up_once_and_holds_up_no_other() {
        static SLOW: Mutex<()> = Mutex::new(());
        let held = SLOW.lock().unwrap();
        let mut resolver = Resolver::new(|host, _| {
            drop((host == "slow").then(|| SLOW.lock()));
            Ok(vec![([127, 0, 0, 1], 1).into()])
        });
        let poll = Poll::new().unwrap();
        let (mailbox, messages) = Mailbox::new(Waker::new(poll.registry(), Token(0)).unwrap());
        for (connection, host) in (1..).zip(["slow", "slow", "fast"]) {
            let dial = Dial { connection, host: host.into(), port: "1".into(), is_secure: false };
            resolver.resolve(dial, &mailbox);
        }
        let mut next = || match messages.recv_timeout(Duration::from_secs(30)) {
            Ok(Message::DialResolved(name, _)) => Some(resolver.take_waiting(&name).len()),
            _ => None,
        };
        assert_eq!(next(), Some(1));
        drop((held, mailbox));
        assert_eq!([next(), next()], [Some(2), None]);
    }
}
