//! Looks up the hosts that the process calls. Each has at most one lookup under way, on a thread of
//! its own: the name of a dead peer, which is dialed over and over, must not hold up the others.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

use crate::workers::{self, Mailbox, Message};

/// Finds the addresses of a host and port, which may take long.
type LookUp = fn(&str, &str) -> io::Result<Vec<SocketAddr>>;

/// Somebody whom the process calls.
#[derive(Clone, Debug)]
pub struct Call {
    /// The number of the connection.
    pub connection: u32,
    /// Whom.
    pub host: String,
    /// Where.
    pub port: String,
    /// With TLS.
    pub is_secure: bool,
}

/// The calls that wait for an address.
pub struct Resolver {
    look_up: LookUp,
    waiting: BTreeMap<(String, String), Vec<Call>>,
}

impl Resolver {
    /// None waits.
    pub fn new(look_up: LookUp) -> Resolver {
        Resolver { look_up, waiting: BTreeMap::new() }
    }

    /// `Message::Resolved` follows.
    pub fn resolve(&mut self, call: Call, mailbox: &Mailbox) {
        let name = (call.host.clone(), call.port.clone());
        let waiting = self.waiting.entry(name.clone()).or_default();
        waiting.push(call);
        if waiting.len() > 1 {
            return;
        }
        let (look_up, own, (host, port)) = (self.look_up, mailbox.clone(), name.clone());
        let ask = move || {
            let address = look_up(&host, &port).map_err(|error| error.to_string());
            own.send(Message::Resolved((host, port), address));
        };
        if let Err(error) = workers::spawn("resolver", ask) {
            mailbox.send(Message::Resolved(name, Err(error.to_string())));
        }
    }

    /// The calls for which a host and port were looked up.
    pub fn take_waiting(&mut self, name: &(String, String)) -> Vec<Call> {
        self.waiting.remove(name).unwrap_or_default()
    }
}

/// Chooses among the addresses of a host: one is used until a dial to it fails.
#[derive(Debug, Default)]
pub struct Dials {
    /// Connections to which nothing could be written yet.
    pending: BTreeMap<u32, SocketAddr>,
    /// The latest failure is last.
    failed: Vec<SocketAddr>,
}

impl Dials {
    /// Addresses come and go, so only so many failures are remembered.
    const FAILED_MAX: usize = 256;

    /// The first address that has not failed, or else the one that failed longest ago.
    pub fn choose(&mut self, connection: u32, all: &[SocketAddr]) -> SocketAddr {
        let rank = |address: &&SocketAddr| self.failed.iter().position(|it| it == *address);
        let address = *all.iter().min_by_key(rank).expect("a lookup without an address fails");
        self.pending.insert(connection, address);
        address
    }

    /// Something was written to a connection.
    pub fn succeeded(&mut self, connection: u32) {
        self.pending.remove(&connection);
    }

    /// A connection is closed, refused or timed out.
    pub fn ended(&mut self, connection: u32) {
        let Some(address) = self.pending.remove(&connection) else { return };
        self.failed.retain(|it| *it != address);
        self.failed.push(address);
        if self.failed.len() > Self::FAILED_MAX {
            self.failed.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::time::Duration;

    use mio::{Poll, Token, Waker};

    use super::*;

    #[test]
    fn the_next_address_is_dialed_only_after_a_failure() {
        let all = [1, 2, 3].map(|last| SocketAddr::from(([127, 0, 0, last], 1)));
        let mut dials = Dials::default();
        let steps = [(0, false), (1, true), (1, false), (2, false), (0, true), (0, true)];
        for (connection, (place, succeeds)) in (1..).zip(steps) {
            assert_eq!(dials.choose(connection, &all), all[place], "dial {connection}");
            if succeeds {
                dials.succeeded(connection);
            }
            dials.ended(connection);
        }
    }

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
            let call = Call { connection, host: host.into(), port: "1".into(), is_secure: false };
            resolver.resolve(call, &mailbox);
        }
        let mut next = || match messages.recv_timeout(Duration::from_secs(30)) {
            Ok(Message::Resolved(name, _)) => Some(resolver.take_waiting(&name).len()),
            _ => None,
        };
        assert_eq!(next(), Some(1));
        drop((held, mailbox));
        assert_eq!([next(), next()], [Some(2), None]);
    }
}
