//! A connection on the client port, whatever its client speaks: gRPC, or HTTP with JSON.

use std::sync::Arc;

use bytes::BytesMut;
use detcd::api::{CallError, Response};
use detcd::config::Config;
use detcd::id::{CallId, RequestId, StreamId};
use detcd::member::io::{Credentials, Input, PeerAnswer, PeerCallError, Recipient, StreamItem};

use crate::grpc::{GrpcConnection, GrpcSettings, Handled, SharedResponses, Traced};
use crate::h2::PREFACE;
pub use crate::http::MetricsRequest;
use crate::http::{Access, Bridge, HttpConnection};
use crate::ids;
use crate::tally::Tally;

/// What waits for a client that does not read, before nothing more is heard of it.
pub(crate) const OUTPUT_MAX: usize = 1 << 20;

/// What may wait behind a request of HTTP/1.1 that has no answer yet.
const BACKLOG_MAX: usize = 1 << 16;

/// What clients may do.
#[derive(Clone, Debug)]
pub struct ClientSettings {
    /// Over gRPC.
    pub grpc: GrpcSettings,
    /// From where over HTTP.
    pub access: Arc<Access>,
}

/// What a port is for (contract-api.md, section 8.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortRole {
    /// gRPC and HTTP.
    All,
    /// gRPC alone, where HTTP has a port of its own.
    Grpc,
    /// HTTP alone.
    Http,
    /// Figures and health.
    Metrics,
}

/// A server's flags, as far as clients are concerned.
pub fn settings(config: &Config) -> ClientSettings {
    let access = Arc::new(Access::of(&config.flags));
    ClientSettings { grpc: GrpcSettings::of(config), access }
}

#[derive(Debug)]
enum Speaks {
    /// It has not said enough.
    Unknown(Vec<u8>),
    /// What this port does not offer.
    InVain(Vec<u8>),
    Grpc(Box<GrpcConnection>),
    Http(Box<HttpConnection>),
}

/// A client's connection.
#[derive(Debug)]
pub struct ClientConnection {
    number: u32,
    settings: ClientSettings,
    offer: PortRole,
    is_secure: bool,
    /// Who is at the other end, as far as its certificate tells.
    caller: Credentials,
    speaks: Speaks,
    /// What was received and not taken.
    backlog: usize,
}

impl ClientConnection {
    /// A connection whose number no other of the process has.
    pub fn new(
        number: u32,
        settings: ClientSettings,
        offer: PortRole,
        is_secure: bool,
    ) -> ClientConnection {
        let (caller, speaks) = (Credentials::None, Speaks::Unknown(Vec::new()));
        ClientConnection { number, settings, offer, is_secure, caller, speaks, backlog: 0 }
    }

    /// Whether nothing is known of the client yet.
    pub fn is_new(&self) -> bool {
        matches!(self.speaks, Speaks::Unknown(_))
    }

    /// The client has shown a certificate with this name. JSON is not asked for by it, as in etcd,
    /// where all that comes from the gateway's certificate.
    pub fn certified(&mut self, name: String) {
        self.caller = Credentials::Certificate(name);
    }

    /// What is to be written to the socket. `drained` follows when something was.
    pub fn output(&mut self) -> &mut Vec<u8> {
        match &mut self.speaks {
            Speaks::Unknown(output) | Speaks::InVain(output) => output,
            Speaks::Grpc(grpc) => grpc.output(),
            Speaks::Http(http) => http.output(),
        }
    }

    /// Whether more is to be read: not while answers or requests pile up.
    pub fn wants_read(&mut self) -> bool {
        let is_held_up = self.backlog > BACKLOG_MAX
            && matches!(&self.speaks, Speaks::Http(http) if !http.takes_input());
        !is_held_up && self.output().len() <= OUTPUT_MAX
    }

    /// Whether the socket is to be closed once the output is written.
    pub fn is_over(&self) -> bool {
        match &self.speaks {
            Speaks::Unknown(_) => false,
            Speaks::InVain(_) => true,
            Speaks::Grpc(grpc) => grpc.is_over(),
            Speaks::Http(http) => http.is_over(),
        }
    }

    /// Whether the socket is to be closed at once.
    pub fn is_given_up(&self) -> bool {
        matches!(&self.speaks, Speaks::Grpc(grpc) if grpc.is_given_up())
    }

    /// Calls that began, and those that ended, since this was last asked.
    pub fn take_calls(&mut self) -> (Vec<&'static str>, Vec<Handled>) {
        match &mut self.speaks {
            Speaks::Grpc(grpc) => {
                (std::mem::take(&mut grpc.started), std::mem::take(&mut grpc.handled))
            }
            Speaks::Http(http) => http.counts.take(),
            Speaks::Unknown(_) | Speaks::InVain(_) => Default::default(),
        }
    }

    /// Its counters, once its protocol is known.
    pub(crate) fn tally(&mut self) -> Option<&mut Tally> {
        match &mut self.speaks {
            Speaks::Grpc(grpc) => Some(&mut grpc.tally),
            Speaks::Http(http) => Some(&mut http.counts.tally),
            Speaks::Unknown(_) | Speaks::InVain(_) => None,
        }
    }

    /// What traces tell of calls that ended since this was last asked.
    pub fn take_traced(&mut self) -> Vec<(Handled, Traced)> {
        match &mut self.speaks {
            Speaks::Grpc(grpc) => std::mem::take(&mut grpc.traced),
            Speaks::Unknown(_) | Speaks::InVain(_) | Speaks::Http(_) => Vec::new(),
        }
    }

    /// What serves a request that is not gRPC.
    fn http_of(&mut self, id: u64) -> Option<&mut HttpConnection> {
        match &mut self.speaks {
            Speaks::Unknown(_) | Speaks::InVain(_) => None,
            Speaks::Grpc(grpc) => grpc.bridge.as_mut()?.get(ids::split(id).1),
            Speaks::Http(http) => Some(http),
        }
    }

    /// What may wait for figures, or for a profile.
    fn waiting(&mut self, for_profile: bool) -> Option<&mut HttpConnection> {
        match &mut self.speaks {
            Speaks::Unknown(_) | Speaks::InVain(_) => None,
            Speaks::Grpc(grpc) => grpc.bridge.as_mut()?.waiting(for_profile),
            Speaks::Http(http) => Some(http),
        }
    }

    /// The figures that the client waits for, once.
    pub fn take_wanted(&mut self) -> Option<MetricsRequest> {
        [false, true].into_iter().find_map(|for_profile| self.waiting(for_profile)?.take_wanted())
    }

    /// Tells them.
    pub fn provide_metrics(&mut self, text: &str) {
        if let Some(http) = self.waiting(false) {
            http.provide_metrics(text);
        }
    }

    /// Hands over a profile, or tells why there is none.
    pub fn profiled(&mut self, profile: &Result<Vec<u8>, String>) {
        if let Some(http) = self.waiting(true) {
            http.profiled(profile);
        }
    }

    /// Takes what was received.
    pub fn receive(&mut self, bytes: &mut BytesMut, now_ns: u64, inputs: &mut Vec<Input>) {
        if let Speaks::Unknown(_) = self.speaks {
            let known = PREFACE.len().min(bytes.len());
            // The first line of a request of HTTP/1.1 cannot begin like this.
            self.speaks = match bytes[..known] == PREFACE[..known] {
                true if known < 4 => return,
                true if self.is_secure || matches!(self.offer, PortRole::All | PortRole::Grpc) => {
                    let caller = std::mem::take(&mut self.caller);
                    let mut grpc = GrpcConnection::new(self.number, self.settings.grpc, caller);
                    if self.is_secure && self.offer != PortRole::Grpc {
                        let bridge = Bridge::new(self.number, self.settings.clone(), self.offer);
                        grpc.bridge = Some(Box::new(bridge));
                    }
                    Speaks::Grpc(Box::new(grpc))
                }
                false if self.offer != PortRole::Grpc => {
                    let (settings, offer) = (self.settings.clone(), self.offer);
                    let http = HttpConnection::new(self.number, settings, offer, self.is_secure);
                    Speaks::Http(Box::new(http))
                }
                _ => Speaks::InVain(Vec::new()),
            };
        }
        match &mut self.speaks {
            Speaks::Unknown(_) | Speaks::InVain(_) => {}
            Speaks::Grpc(grpc) => grpc.receive(bytes, now_ns, inputs),
            Speaks::Http(http) => http.receive(bytes, now_ns, inputs),
        }
        self.backlog = bytes.len();
        if bytes.is_empty() {
            *bytes = BytesMut::new(); // Whoever is silent takes no room.
        }
    }

    /// The socket has room for more.
    pub fn drained(&mut self, now_ns: u64, inputs: &mut Vec<Input>) {
        match &mut self.speaks {
            Speaks::Unknown(_) | Speaks::InVain(_) => {}
            Speaks::Grpc(grpc) => grpc.drained(now_ns, inputs),
            Speaks::Http(http) => http.drained(inputs),
        }
    }

    /// When `tick` is due, if ever.
    pub fn next_deadline_ns(&self) -> Option<u64> {
        match &self.speaks {
            Speaks::Unknown(_) | Speaks::InVain(_) => None,
            Speaks::Grpc(grpc) => grpc.next_deadline_ns(),
            Speaks::Http(http) => http.next_deadline_ns(),
        }
    }

    /// Ends what clients do not wait for any longer.
    pub fn tick(&mut self, now_ns: u64, inputs: &mut Vec<Input>) {
        match &mut self.speaks {
            Speaks::Unknown(_) | Speaks::InVain(_) => {}
            Speaks::Grpc(grpc) => grpc.tick(now_ns, inputs),
            Speaks::Http(http) => http.tick(now_ns, inputs),
        }
    }

    /// The socket is gone: nobody waits for anything.
    pub fn close(&mut self, inputs: &mut Vec<Input>) {
        match &mut self.speaks {
            Speaks::Unknown(_) | Speaks::InVain(_) => {}
            Speaks::Grpc(grpc) => grpc.close(inputs),
            Speaks::Http(http) => http.close(inputs),
        }
    }

    /// Serves what was asked for and nothing more.
    pub fn shut_down(&mut self) {
        match &mut self.speaks {
            Speaks::Unknown(_) | Speaks::InVain(_) => self.speaks = Speaks::InVain(Vec::new()),
            Speaks::Grpc(grpc) => grpc.shut_down(),
            Speaks::Http(http) => http.shut_down(),
        }
    }

    /// Answers a request.
    pub fn reply(
        &mut self,
        id: RequestId,
        result: &Result<Response, CallError>,
        inputs: &mut Vec<Input>,
    ) {
        if let Some(http) = self.http_of(id.0) {
            http.reply(id, result, inputs);
        } else if let Speaks::Grpc(grpc) = &mut self.speaks {
            grpc.reply(id, result);
        }
    }

    /// Answers what a client asked that members ask each other too.
    pub fn told(&mut self, id: CallId, result: &Result<PeerAnswer, PeerCallError>) {
        if let Some(http) = self.http_of(id.0) {
            http.told(id, result);
        }
    }

    /// Sends a message on a stream.
    pub fn item(&mut self, id: StreamId, item: &StreamItem, bytes: u64, inputs: &mut Vec<Input>) {
        if let Some(http) = self.http_of(id.0) {
            http.item(id, item, bytes, inputs);
        } else if let Speaks::Grpc(grpc) = &mut self.speaks {
            grpc.item(id, item, bytes, inputs);
        }
    }

    /// Sends the responses of broadcasts to one recipient.
    pub fn shared_items(
        &mut self,
        to: &Recipient,
        shared: &mut SharedResponses,
        inputs: &mut Vec<Input>,
    ) {
        let is_json = self.http_of(to.stream.0).is_some();
        match &mut self.speaks {
            Speaks::Grpc(grpc) if !is_json => grpc.shared_items(to, shared, inputs),
            _ => shared
                .items(to.watch_id)
                .for_each(|(item, bytes)| self.item(to.stream, &item, bytes, inputs)),
        }
    }

    /// Ends a stream.
    pub fn stream_end(&mut self, id: StreamId, result: &Result<(), CallError>) {
        if let Some(http) = self.http_of(id.0) {
            http.stream_end(id, result);
        } else if let Speaks::Grpc(grpc) = &mut self.speaks {
            grpc.stream_end(id, result);
        }
    }
}
