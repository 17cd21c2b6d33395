//! Who is connected to the client port, and how much may wait for each.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use bytes::BytesMut;
use detcd::api::{CallError, Response};
use detcd::config::Config;
use detcd::id::{CallId, RequestId, StreamId};
use detcd::member::io::{Input, PeerAnswer, PeerCallError, StreamItem};

use super::alarms::Alarms;
use super::metrics::Metrics;
use crate::client::{self, ClientConnection, ClientSettings, MetricsRequest, PortRole};
use crate::grpc::Broadcasts;
use crate::grpc::{Handled, Traced};
use crate::ids;

/// All clients.
#[derive(Debug)]
pub struct Clients {
    settings: ClientSettings,
    /// Clients are the users that their certificates name (`--client-cert-auth`).
    by_name: bool,
    clients: BTreeMap<u32, ClientConnection>,
    /// Those that may have something to be written.
    pub touched: BTreeSet<u32>,
    /// For clients that wait only so long.
    alarms: Alarms,
    /// Where clients are, as far as traces are to tell it.
    addresses: BTreeMap<u32, SocketAddr>,
    /// What traces tell of calls that ended.
    pub traced: Vec<EndedCall>,
}

/// A call that ended, for traces.
#[derive(Debug)]
pub struct EndedCall {
    pub handled: Handled,
    pub traced: Traced,
    pub ended_ns: u64,
    /// Where its client is.
    pub client: Option<SocketAddr>,
}

impl Clients {
    /// Nobody is there.
    pub fn new(config: &Config) -> Clients {
        Clients {
            settings: client::settings(config),
            by_name: config.flags.is_on("client-cert-auth"),
            clients: BTreeMap::new(),
            touched: BTreeSet::new(),
            alarms: Alarms::default(),
            addresses: BTreeMap::new(),
            traced: Vec::new(),
        }
    }

    /// Somebody came.
    pub fn accept(&mut self, number: u32, offer: PortRole, is_secure: bool) {
        let wire = ClientConnection::new(number, self.settings.clone(), offer, is_secure);
        self.clients.insert(number, wire);
    }

    /// A client is at this address.
    pub fn is_at(&mut self, number: u32, address: SocketAddr) {
        self.addresses.insert(number, address);
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.clients.len()
    }

    /// Whether this connection is one of a client.
    pub fn has(&self, number: u32) -> bool {
        self.clients.contains_key(&number)
    }

    /// Whether more is to be read from a client.
    pub fn wants_read(&mut self, number: u32) -> bool {
        let client = self.clients.get_mut(&number);
        client.is_some_and(ClientConnection::wants_read)
    }

    /// Whether the name in a client's certificate counts, and is not known yet.
    pub fn asks_name(&self, number: u32) -> bool {
        self.by_name && self.clients.get(&number).is_some_and(ClientConnection::is_new)
    }

    /// A client has shown a certificate with this name.
    pub fn certified(&mut self, number: u32, name: String) {
        if let Some(client) = self.clients.get_mut(&number) {
            client.certified(name);
        }
    }

    /// Hears what a client said.
    pub fn receive(
        &mut self,
        number: u32,
        bytes: &mut BytesMut,
        now_ns: u64,
        inputs: &mut Vec<Input>,
        metrics: &mut Metrics,
    ) {
        let Some(client) = self.clients.get_mut(&number) else { return };
        let before = bytes.len();
        client.receive(bytes, now_ns, inputs);
        metrics.received_bytes += (before - bytes.len()) as u64;
        if let Some(at_ns) = client.next_deadline_ns() {
            self.alarms.set(number, at_ns);
        }
        self.touched.insert(number);
    }

    /// When `tick` is due.
    pub fn next_deadline_ns(&self) -> u64 {
        self.alarms.next_ns()
    }

    /// Ends what clients do not wait for any longer.
    pub fn tick(&mut self, now_ns: u64, inputs: &mut Vec<Input>) {
        while let Some(number) = self.alarms.pop(now_ns) {
            let Some(client) = self.clients.get_mut(&number) else { continue };
            client.tick(now_ns, inputs);
            if let Some(at_ns) = client.next_deadline_ns() {
                self.alarms.set(number, at_ns);
            }
            self.touched.insert(number);
        }
    }

    /// What is to be written to a client next; nothing if it is given up.
    pub fn output(
        &mut self,
        number: u32,
        now_ns: u64,
        inputs: &mut Vec<Input>,
        metrics: &mut Metrics,
    ) -> Option<&mut Vec<u8>> {
        let client = self.clients.get_mut(&number).filter(|client| !client.is_given_up())?;
        client.drained(now_ns, inputs);
        let client_address = self.addresses.get(&number).copied();
        note_calls(client, client_address, now_ns, metrics, &mut self.traced);
        Some(client.output())
    }

    /// Whether a connection is to be closed once all is written.
    pub fn is_over(&self, number: u32) -> bool {
        self.clients.get(&number).is_some_and(ClientConnection::is_over)
    }

    /// A connection is gone.
    pub fn close(
        &mut self,
        number: u32,
        now_ns: u64,
        inputs: &mut Vec<Input>,
        metrics: &mut Metrics,
    ) {
        self.alarms.unset(number);
        if let Some(mut client) = self.clients.remove(&number) {
            client.close(inputs);
            let address = self.addresses.remove(&number);
            note_calls(&mut client, address, now_ns, metrics, &mut self.traced);
            metrics.collect(client.tally());
        }
    }

    /// Moves what the connections have counted into the metrics.
    pub fn collect(&mut self, metrics: &mut Metrics) {
        self.clients.values_mut().for_each(|client| metrics.collect(client.tally()));
    }

    /// The figures that a client waits for, once.
    pub fn take_wanted(&mut self, number: u32) -> Option<MetricsRequest> {
        self.clients.get_mut(&number)?.take_wanted()
    }

    /// Hands over a profile, or tells why there is none.
    pub fn profiled(&mut self, number: u32, profile: &Result<Vec<u8>, String>) {
        if let Some(client) = self.clients.get_mut(&number) {
            client.profiled(profile);
            self.touched.insert(number);
        }
    }

    /// Tells them.
    pub fn provide_metrics(&mut self, number: u32, text: &str) {
        if let Some(client) = self.clients.get_mut(&number) {
            client.provide_metrics(text);
        }
    }

    fn client(&mut self, id: u64) -> Option<&mut ClientConnection> {
        let (number, _) = ids::split(id);
        let client = self.clients.get_mut(&number)?;
        self.touched.insert(number);
        Some(client)
    }

    /// Answers a request.
    pub fn reply(
        &mut self,
        id: RequestId,
        result: &Result<Response, CallError>,
        inputs: &mut Vec<Input>,
    ) {
        if let Some(client) = self.client(id.0) {
            client.reply(id, result, inputs);
        }
    }

    /// Answers what members ask each other too.
    pub fn told(&mut self, id: CallId, result: &Result<PeerAnswer, PeerCallError>) {
        if let Some(client) = self.client(id.0) {
            client.told(id, result);
        }
    }

    /// Sends a message on a stream.
    pub fn item(&mut self, id: StreamId, item: &StreamItem, bytes: u64, inputs: &mut Vec<Input>) {
        if let Some(client) = self.client(id.0) {
            client.item(id, item, bytes, inputs);
        }
    }

    /// Sends the same events on several streams.
    pub fn broadcast(&mut self, broadcasts: &mut Broadcasts, inputs: &mut Vec<Input>) {
        let (recipients, mut shared) = broadcasts.take();
        for to in &recipients {
            if let Some(client) = self.client(to.stream.0) {
                client.shared_items(to, &mut shared, inputs);
            }
        }
    }

    /// Ends a stream.
    pub fn stream_end(&mut self, id: StreamId, result: &Result<(), CallError>) {
        if let Some(client) = self.client(id.0) {
            client.stream_end(id, result);
        }
    }

    /// Serves what was asked for and nothing more.
    pub fn shut_down(&mut self) {
        for (number, client) in &mut self.clients {
            client.shut_down();
            self.touched.insert(*number);
        }
    }
}

/// Counts the calls that ended now, and notes what traces tell of them.
fn note_calls(
    client: &mut ClientConnection,
    address: Option<SocketAddr>,
    now_ns: u64,
    metrics: &mut Metrics,
    traces: &mut Vec<EndedCall>,
) {
    if let Some(tally) = client.tally() {
        metrics.take_checks(tally);
    }
    let (started, handled) = client.take_calls();
    // The calls of a turn are mostly alike, and the counters are many.
    started.chunk_by(PartialEq::eq).for_each(|run| metrics.started(run[0], run.len()));
    handled.chunk_by(PartialEq::eq).for_each(|run| metrics.handled(run[0], run.len()));
    for (handled, traced) in client.take_traced() {
        metrics.took(handled.0, now_ns.saturating_sub(traced.began_ns));
        traces.push(EndedCall { handled, traced, ended_ns: now_ns, client: address });
    }
}
