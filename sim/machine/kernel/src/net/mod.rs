//! The network: links between hosts, addresses and names, and TCP connections over them.

mod carrier;
mod link;
mod tcp;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

pub use self::carrier::{Cargo, Parcel};
use self::link::Links;
pub use self::link::{LinkQuality, LinkUsage};
use self::tcp::Connections;
pub(crate) use self::tcp::Segment;
pub use self::tcp::{CloseReason, KeepAlive, SocketId, TimedOut, Timeouts};
use crate::effects::{EffectCounts, FaultEffect};
use crate::seed::{Stream, Streams};
use crate::{HostId, Kernel, Scheduled};

/// Another process listens at the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressInUse;

/// The owner of an address, which is the host that last listened at it.
#[derive(Clone, Copy, Debug)]
struct Binding {
    host: HostId,
    /// The listener's token, while there is one.
    listener: Option<u32>,
}

#[derive(Debug)]
pub(crate) struct Network<M> {
    pub links: Links,
    connections: Connections<M>,
    /// The owner of each `host:port` address.
    bindings: BTreeMap<String, Binding>,
    /// The DNS table.
    names: BTreeMap<String, IpAddr>,
    /// The addresses that hosts were given, by the number of the host.
    addresses: BTreeMap<usize, Vec<Ipv4Addr>>,
    /// Decides where writes are split into segments.
    splits: Stream,
    /// The segments that wait for the carrier; `None` without a carrier.
    parcels: Option<Vec<Parcel>>,
    /// See `Kernel::timed_out`.
    timed_out: Vec<TimedOut>,
}

impl<M> Network<M> {
    pub fn new(streams: &Streams) -> Network<M> {
        Network {
            links: Links::default(),
            timed_out: Vec::new(),
            connections: Connections::default(),
            bindings: BTreeMap::new(),
            names: BTreeMap::new(),
            addresses: BTreeMap::new(),
            splits: streams.stream("network/splits"),
            parcels: None,
        }
    }

    /// Drops a host's listeners and sockets without notifying the remote ends.
    pub fn forget(&mut self, host: HostId) {
        self.stop_listening(host, |_| true);
        self.connections.forget(host);
    }

    fn stop_listening(&mut self, host: HostId, should_stop: impl Fn(u32) -> bool) {
        for binding in self.bindings.values_mut().filter(|binding| binding.host == host) {
            binding.listener.take_if(|token| should_stop(*token));
        }
    }

    /// The binding of a `host:port` address. A host name is looked up in the DNS table.
    fn resolve(&self, address: &str) -> Option<Binding> {
        if let Some(binding) = self.bindings.get(address) {
            return Some(*binding);
        }
        let (name, port) = address.rsplit_once(':')?;
        let ip = self.names.get(&name.to_lowercase())?;
        self.bindings.get(&SocketAddr::new(*ip, port.parse().ok()?).to_string()).copied()
    }
}

/// Addresses and names.
impl<M, T> Kernel<M, T> {
    /// Accepts connections at `address`, which is `host:port`, and gives them the token.
    ///
    /// # Errors
    ///
    /// If there is a listener at the address already.
    ///
    /// # Panics
    ///
    /// If the host has no process.
    pub fn listen(&mut self, host: HostId, address: &str, token: u32) -> Result<(), AddressInUse> {
        assert!(self.has_process(host), "only processes listen");
        if self.network.bindings.get(address).is_some_and(|binding| binding.listener.is_some()) {
            return Err(AddressInUse);
        }
        self.network.bindings.insert(address.to_owned(), Binding { host, listener: Some(token) });
        Ok(())
    }

    /// Sends a datagram to the process that listens at `address`, which gets it as a task. A
    /// partitioned link drops it, and a lossy link may. `task` is called for each copy that
    /// arrives. The datagram uses no bandwidth, and is dropped if nothing listens.
    pub fn send_datagram(&mut self, from: HostId, address: &str, task: impl Fn() -> T) {
        let Some(Binding { host, listener: Some(_) }) = self.network.resolve(address) else {
            return;
        };
        let from = self.machine(from);
        let to = self.machine(host);
        for delay in self.network.links.get_mut(from, to).draw_datagram() {
            self.schedule(host, std::time::Duration::from_nanos(delay), task());
        }
    }

    /// Closes a process's listeners with this token. Their connections stay.
    pub fn stop_listening(&mut self, host: HostId, token: u32) {
        self.network.stop_listening(host, |listener| listener == token);
    }

    /// A host's addresses; at least one. By default host 1 has `10.0.0.1`, and so on, and host 0
    /// has `10.0.255.254`.
    pub fn addresses(&self, id: HostId) -> Vec<Ipv4Addr> {
        let HostId(host) = self.machine(id);
        match self.network.addresses.get(&host) {
            Some(given) => given.clone(),
            None if host == 0 => vec![Ipv4Addr::new(10, 0, 255, 254)],
            None => vec![Ipv4Addr::new(10, 0, (host / 256) as u8, host as u8)],
        }
    }

    /// Replaces the addresses of a machine, which its sidecars share. For a `host` that is a
    /// sidecar, the call has no effect.
    ///
    /// # Panics
    ///
    /// If `addresses` is empty.
    pub fn set_addresses(&mut self, host: HostId, addresses: Vec<Ipv4Addr>) {
        assert!(!addresses.is_empty(), "a host has an address");
        self.network.addresses.insert(host.0, addresses);
    }

    /// The DNS table, keyed by lower-case host name. All hosts share it, without caching.
    pub fn names(&mut self) -> &mut BTreeMap<String, IpAddr> {
        &mut self.network.names
    }
}

/// Faults of links. Each concerns the direction `from` → `to`. Both must be machines, because a
/// sidecar uses the links of its machine.
impl<M, T> Kernel<M, T> {
    /// Partitions a link. Segments wait at the sender, and no connection can be made in either
    /// direction.
    pub fn cut(&mut self, from: HostId, to: HostId) {
        self.network.links.get_mut(from, to).is_cut = true;
    }

    /// Heals a link. Waiting segments are sent at their connection's next retransmission.
    pub fn heal(&mut self, from: HostId, to: HostId) {
        let was_cut = std::mem::take(&mut self.network.links.get_mut(from, to).is_cut);
        if was_cut {
            self.retransmit(|sender, receiver| (sender, receiver) == (from, to));
        }
    }

    /// Sets a link's quality; `None` restores that of the healthy link.
    pub fn set_quality(&mut self, from: HostId, to: HostId, quality: Option<&LinkQuality>) {
        let Some(latency_ns) = self.network.links.get_mut(from, to).set_quality(quality) else {
            return;
        };
        // The bandwidth limit has ended, so the segments that queued behind it arrive at normal
        // speed.
        let by = self.now + latency_ns;
        let connections = &self.network.connections;
        self.queue.expedite(by, |scheduled| match scheduled {
            Scheduled::Segment(socket, _) => connections.link_to(*socket) == Some((from, to)),
            _ => false,
        });
        self.expedite_sockets((from, to), by);
    }

    /// How much a link was used so far.
    pub fn link_usage(&self, from: HostId, to: HostId) -> LinkUsage {
        self.network.links.get(from, to).usage()
    }

    /// The effects of faults on a link so far.
    pub fn link_effects(&self, from: HostId, to: HostId) -> EffectCounts {
        self.network.links.get(from, to).effects
    }

    /// Counts a fault effect on a link that the simulated program detects and the kernel cannot.
    pub fn count_on_link(&mut self, from: HostId, to: HostId, effect: FaultEffect) {
        self.network.links.get_mut(from, to).effects.add(effect);
    }
}
