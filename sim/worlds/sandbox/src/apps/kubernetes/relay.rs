//! Stands between Kubernetes controllers and their API server, so that faults can aim at single
//! requests. A controller speaks HTTP/1.1 to it, which has one request on a connection at a time. The
//! relay adds TLS and the controller's token, and never reads a response.

use std::collections::BTreeMap;
use std::time::Duration;

use detsim_language::fault::{Fate, Interception};
use detsim_record::MemberIndex;
use detsim_servers::tls::Client;
use detsim_world::tls::{Connector, Encryption};

use super::request::Head;

/// A controller's host, and its number for a socket.
pub type Socket = (MemberIndex, u32);

/// What the relay does on a socket.
#[derive(Debug)]
pub enum Output {
    ToServer(Vec<u8>),
    ToController(Vec<u8>),
    /// The controller sees a reset.
    Reset,
    /// An interception has taken effect on a request with this verb and object.
    Struck(Interception, String),
}

/// The relay of one run.
#[derive(Debug, Default)]
pub struct Relay {
    tokens: BTreeMap<MemberIndex, String>,
    connections: BTreeMap<Socket, Connection>,
    interceptions: Vec<Active>,
    outputs: Vec<(Socket, Output)>,
}

#[derive(Debug)]
struct Active {
    hosts: Vec<MemberIndex>,
    interception: Interception,
    /// The requests that it has matched.
    matched: u32,
}

#[derive(Debug)]
struct Connection {
    session: Box<dyn Encryption>,
    /// What the controller has sent, and the relay has not passed on.
    unread: Vec<u8>,
    /// The bytes of the current request's body that are still to come.
    body_left: usize,
    response: Response,
    /// What is held back of the response.
    held: Vec<u8>,
}

/// What becomes of the response to a connection's current request.
#[derive(Debug)]
enum Response {
    Passes,
    /// It has the events of this resource.
    Events(String),
    /// The relay gives this one, and the server gets no request.
    Given(String),
    /// It is discarded, and its beginning triggers this interception of this request.
    Strikes(Interception, String),
    Discarded,
    /// It is held back until the interceptions end.
    Held,
}

/// A response with a `Status` object.
fn failure(code: u16, reason: &str, message: &str) -> Response {
    let status = serde_json::json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure",
        "message": message, "reason": reason, "code": code,
    });
    let body = status.to_string();
    let fields = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
    Response::Given(format!("HTTP/1.1 {code} {reason}\r\n{fields}\r\n\r\n{body}"))
}

impl Relay {
    /// Notes the token of a controller that starts.
    pub fn admit(&mut self, host: MemberIndex, token: &str) {
        self.tokens.insert(host, token.to_owned());
    }

    /// Forgets the connections of a process that has ended.
    pub fn forget(&mut self, host: MemberIndex) {
        self.connections.retain(|(owner, _), _| *owner != host);
    }

    /// Forgets a connection, with the events that it holds back.
    pub fn close(&mut self, socket: Socket) {
        self.connections.remove(&socket);
    }

    pub fn begin(&mut self, hosts: &[MemberIndex], interception: &Interception) {
        let (hosts, interception) = (hosts.to_vec(), interception.clone());
        self.interceptions.push(Active { hosts, interception, matched: 0 });
    }

    /// Ends all interceptions, and delivers what they have held back.
    pub fn end(&mut self) {
        self.interceptions.clear();
        for (socket, connection) in &mut self.connections {
            if let Response::Held = connection.response {
                connection.response = Response::Passes;
            }
            let held = std::mem::take(&mut connection.held);
            self.outputs
                .extend((!held.is_empty()).then_some((*socket, Output::ToController(held))));
        }
    }

    pub fn take_outputs(&mut self) -> Vec<(Socket, Output)> {
        std::mem::take(&mut self.outputs)
    }

    /// Handles bytes from a controller.
    pub fn sent(&mut self, socket: Socket, bytes: &[u8]) {
        let mut connection = self.connections.remove(&socket).unwrap_or_else(|| Connection {
            session: Client::default().connect("kubernetes", Duration::ZERO, "http/1.1"),
            unread: Vec::new(),
            body_left: 0,
            response: Response::Passes,
            held: Vec::new(),
        });
        connection.unread.extend(bytes);
        let mut plain = Vec::new();
        while !connection.unread.is_empty() {
            let mut request = Vec::new();
            if connection.body_left == 0 {
                let (mut head, length) = match Head::read(&connection.unread) {
                    Ok(Some(read)) => read,
                    Ok(None) => break,
                    Err(_) => return self.outputs.push((socket, Output::Reset)),
                };
                connection.unread.drain(..length);
                connection.body_left = head.body_length().unwrap_or(usize::MAX);
                connection.response = self.response_to(socket, &mut head);
                request = head.with_token(&self.tokens[&socket.0]).into_bytes();
            }
            let length = connection.body_left.min(connection.unread.len());
            connection.body_left -= length;
            request.extend(connection.unread.drain(..length));
            match &connection.response {
                Response::Given(text) if connection.body_left == 0 => {
                    self.outputs.push((socket, Output::ToController(text.clone().into())));
                }
                Response::Given(_) => {}
                _ => plain.extend(request),
            }
        }
        self.encrypt(socket, &mut connection, &plain);
        self.connections.insert(socket, connection);
    }

    /// Decides what becomes of a request, and changes it if it is to read stale objects.
    fn response_to(&mut self, socket: Socket, head: &mut Head) -> Response {
        let named = head.class();
        let mut response = head.watched().map_or(Response::Passes, Response::Events);
        for active in self.interceptions.iter_mut().filter(|it| it.hosts.contains(&socket.0)) {
            let struck = |what: &str| Output::Struck(active.interception.clone(), what.to_owned());
            match (&active.interception, &named) {
                (Interception::Request { fate, request, count }, Some((class, what)))
                    if request == class =>
                {
                    active.matched += 1;
                    if active.matched == *count && *fate == Fate::Fails {
                        self.outputs.push((socket, struck(what)));
                        return failure(500, "InternalError", "etcdserver: leader changed");
                    } else if active.matched == *count && *fate == Fate::IsLate {
                        self.outputs.push((socket, struck(what)));
                        response = Response::Held;
                    } else if active.matched == *count {
                        response = Response::Strikes(active.interception.clone(), what.clone());
                    }
                }
                // A streaming list is never stale. So the server is one without that feature.
                (Interception::StaleAt(_), _) if head.asks("sendInitialEvents") => {
                    let why = "sendInitialEvents is forbidden for watch unless the WatchList feature \
                        gate is enabled";
                    return failure(422, "Invalid", why);
                }
                (Interception::StaleAt(revision), _) if head.read_at(*revision) => {
                    active.matched += 1;
                    self.outputs.extend((active.matched == 1).then(|| (socket, struck("list"))));
                }
                _ => {}
            }
        }
        response
    }

    /// Handles TLS records from the API server.
    pub fn received(&mut self, socket: Socket, records: &[u8]) {
        let Some(mut connection) = self.connections.remove(&socket) else { return };
        let mut plain = Vec::new();
        // After an alert, the server closes the connection, which the controller then sees.
        if connection.session.decrypt(records, &mut plain).is_ok() {
            self.encrypt(socket, &mut connection, &[]);
        }
        match &connection.response {
            _ if plain.is_empty() => {}
            Response::Events(resource) if self.holds_back(socket, resource) => {
                connection.held.extend(plain)
            }
            Response::Passes | Response::Events(_) | Response::Given(_) => {
                self.outputs.push((socket, Output::ToController(plain)));
            }
            Response::Strikes(interception, what) => {
                self.outputs.push((socket, Output::Struck(interception.clone(), what.clone())));
                if let Interception::Request { fate: Fate::LosesResponse, .. } = interception {
                    self.outputs.push((socket, Output::Reset));
                }
                connection.response = Response::Discarded;
            }
            Response::Held => connection.held.extend(plain),
            Response::Discarded => {}
        }
        self.connections.insert(socket, connection);
    }

    /// Whether an interception holds back the events of a resource that have just come.
    fn holds_back(&mut self, socket: Socket, resource: &str) -> bool {
        let mut is_held = false;
        for active in self.interceptions.iter_mut().filter(|it| it.hosts.contains(&socket.0)) {
            match &active.interception {
                Interception::Lag(lagging)
                    if lagging == resource || lagging == Interception::ALL =>
                {
                    active.matched += 1;
                    let struck =
                        Output::Struck(active.interception.clone(), format!("watch {resource}"));
                    self.outputs.extend((active.matched == 1).then_some((socket, struck)));
                    is_held = true;
                }
                Interception::StaleAt(_) => is_held = true,
                _ => {}
            }
        }
        is_held
    }

    fn encrypt(&mut self, socket: Socket, connection: &mut Connection, plain: &[u8]) {
        let mut records = Vec::new();
        match connection.session.encrypt(plain, &mut records) {
            Ok(()) if records.is_empty() => {}
            Ok(()) => self.outputs.push((socket, Output::ToServer(records))),
            Err(_) => self.outputs.push((socket, Output::Reset)),
        }
    }
}
