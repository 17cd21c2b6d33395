//! The connections on the client port, with their timers and backpressure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use bytes::BytesMut;
use detcd::api::{CallError, Response};
use detcd::config::Config;
use detcd::id::RequestId;
use detcd::member::Member;
use detcd::member::io::Input;
use detcd::time::Monotonic;

use super::metrics::Metrics;
use super::slow::SlowCall;
use super::timers::Timers;
use crate::client::{self, ClientConnection, ClientSettings, PortRole};
use crate::grpc::{Broadcasts, Handled, Health, LargeResponses, Traced};
use crate::ids;

/// All client connections.
#[derive(Debug)]
pub struct Clients {
    settings: ClientSettings,
    /// Clients authenticate by the name in their certificate (`--client-cert-auth`).
    authenticates_by_name: bool,
    health: Health,
    clients: BTreeMap<u32, ClientConnection>,
    /// The number of the newest connection.
    pub last_number: u32,
    /// Connections that may have output.
    pub touched: BTreeSet<u32>,
    /// Timers for deadlines and keepalive.
    timers: Timers,
    /// Responses that are measured or freed over several steps, so that no step takes long.
    large: LargeResponses,
    /// Trace data of finished calls.
    pub traced: Vec<EndedCall>,
    /// Slow calls that are yet to be logged.
    pub slow: Vec<SlowCall>,
}

/// A call that ended, for traces.
#[derive(Debug)]
pub struct EndedCall {
    pub handled: Handled,
    pub traced: Traced,
    pub ended_at: Monotonic,
    /// The client's address.
    pub client: Option<SocketAddr>,
}

impl Clients {
    /// Creates an empty set.
    pub fn new(config: &Config) -> Clients {
        Clients {
            settings: client::settings(config),
            authenticates_by_name: config.flags.is_on("client-cert-auth"),
            health: Health::Serving,
            clients: BTreeMap::new(),
            // The clients' range of numbers begins where that of the peers ends.
            last_number: ids::CONNECTIONS,
            touched: BTreeSet::new(),
            timers: Timers::default(),
            large: LargeResponses::new(config.step_keys_max),
            traced: Vec::new(),
            slow: Vec::new(),
        }
    }

    /// Adds an accepted connection and returns its number.
    pub fn accept(&mut self, role: PortRole) -> u32 {
        let is_taken = |number| self.clients.contains_key(&number);
        let number = ids::next_connection(&mut self.last_number, is_taken);
        let is_secure = false;
        let mut client = ClientConnection::new(number, self.settings.clone(), role, is_secure);
        client.set_health(self.health);
        self.clients.insert(number, client);
        number
    }

    /// Sets what the gRPC health service reports on all connections.
    pub fn set_health(&mut self, health: Health) {
        if self.health == health {
            return;
        }
        self.health = health;
        for (number, client) in &mut self.clients {
            client.set_health(health);
            self.touched.insert(*number);
        }
    }

    /// The number of connections.
    pub fn count(&self) -> usize {
        self.clients.len()
    }

    /// A client's connection.
    pub fn get(&self, number: u32) -> Option<&ClientConnection> {
        self.clients.get(&number)
    }

    /// A client's connection. It is not added to `touched`.
    pub fn get_mut(&mut self, number: u32) -> Option<&mut ClientConnection> {
        self.clients.get_mut(&number)
    }

    /// Whether the name in a client's certificate is still needed for authentication.
    pub fn needs_common_name(&self, number: u32) -> bool {
        self.authenticates_by_name && self.get(number).is_some_and(ClientConnection::is_undetected)
    }

    /// Updates the access rules that depend on the member's state.
    pub fn follow(&self, member: &Member) {
        self.settings.access.follow(member);
    }

    /// Processes bytes received from a client.
    pub fn receive(
        &mut self,
        number: u32,
        bytes: &mut BytesMut,
        now: Monotonic,
        inputs: &mut Vec<Input>,
    ) {
        let Some(client) = self.clients.get_mut(&number) else { return };
        client.receive(bytes, now, inputs);
        if let Some(at) = client.next_deadline() {
            self.timers.set(number, at);
        }
        self.touched.insert(number);
    }

    /// Renews the compressor's budget for a new step of the node.
    pub fn begin_step(&self) {
        self.settings.compressor.renew();
    }

    /// When `tick` is due, which is at once while large responses need work.
    pub fn next_deadline(&self) -> Monotonic {
        if self.large.is_due() { Monotonic::ZERO } else { self.timers.next_at() }
    }

    /// Handles expired timers, and measures or frees one batch of the large responses.
    pub fn tick(&mut self, now: Monotonic, inputs: &mut Vec<Input>) {
        if let Some((id, answer)) = self.large.advance()
            && let Some(client) = self.touch_client_of(id.0)
        {
            client.reply(id, Ok(answer), inputs);
        }
        while let Some(number) = self.timers.pop(now) {
            let Some(client) = self.clients.get_mut(&number) else { continue };
            client.tick(now, inputs);
            if let Some(at) = client.next_deadline() {
                self.timers.set(number, at);
            }
            self.touched.insert(number);
        }
    }

    /// Bytes to write to a client, or `None` if the connection is to be dropped.
    pub fn output(
        &mut self,
        number: u32,
        now: Monotonic,
        inputs: &mut Vec<Input>,
        metrics: &mut Metrics,
    ) -> Option<&mut Vec<u8>> {
        let client = self.clients.get_mut(&number).filter(|client| !client.is_timed_out())?;
        client.drained(now, inputs);
        drain_calls(client, now, metrics, &mut self.traced, &mut self.slow);
        Some(client.output())
    }

    /// Removes a closed connection and cancels its calls.
    pub fn close(
        &mut self,
        number: u32,
        now: Monotonic,
        inputs: &mut Vec<Input>,
        metrics: &mut Metrics,
    ) {
        self.timers.unset(number);
        if let Some(mut client) = self.clients.remove(&number) {
            client.close(inputs);
            drain_calls(&mut client, now, metrics, &mut self.traced, &mut self.slow);
            metrics.collect(client.tally());
        }
    }

    /// Moves what the connections have counted into the metrics.
    pub fn collect(&mut self, metrics: &mut Metrics) {
        for client in self.clients.values_mut() {
            metrics.collect(client.tally());
        }
    }

    /// The connection that an id belongs to, if it is still open. It is added to `touched`.
    pub fn touch_client_of(&mut self, id: u64) -> Option<&mut ClientConnection> {
        let (number, _) = ids::split(id);
        let client = self.clients.get_mut(&number)?;
        self.touched.insert(number);
        Some(client)
    }

    /// Answers a request.
    pub fn reply(
        &mut self,
        id: RequestId,
        result: Result<Response, CallError>,
        inputs: &mut Vec<Input>,
    ) {
        let result = match result {
            Ok(response) => {
                // `admit` keeps a large response, which `tick` sends once its length is known.
                let Some(answer) = self.large.admit(id, response) else { return };
                Ok(answer)
            }
            Err(error) => Err(error),
        };
        if let Some(client) = self.touch_client_of(id.0) {
            client.reply(id, result, inputs);
        }
    }

    /// Sends the same events on several streams.
    pub fn broadcast(&mut self, broadcasts: &mut Broadcasts, inputs: &mut Vec<Input>) {
        let (recipients, mut shared) = broadcasts.take();
        for to in &recipients {
            if let Some(client) = self.touch_client_of(to.stream.0) {
                client.shared_items(to, &mut shared, inputs);
            }
        }
    }

    /// Starts a graceful shutdown of all connections.
    pub fn shut_down(&mut self) {
        for (number, client) in &mut self.clients {
            client.shut_down();
            self.touched.insert(*number);
        }
    }
}

/// Takes a connection's health checks and calls, counts them in `metrics`, and appends the traced
/// and the slow calls to `traces` and `slow`.
fn drain_calls(
    client: &mut ClientConnection,
    now: Monotonic,
    metrics: &mut Metrics,
    traces: &mut Vec<EndedCall>,
    slow: &mut Vec<SlowCall>,
) {
    if let Some(tally) = client.tally() {
        metrics.take_checks(tally);
    }
    metrics.count_calls(client.take_calls());
    for (handled, traced) in client.take_traced() {
        metrics.record_latency(handled.path, now.since(traced.began_at));
        traces.push(EndedCall { handled, traced, ended_at: now, client: client.address });
    }
    for call in client.take_slow(now) {
        slow.push(SlowCall { call, ended_at: now, client: client.address });
    }
}
