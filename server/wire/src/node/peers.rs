//! The peer transport. `driver::peers` decides what to dial, post and close; this module handles
//! the bytes. Source: contract-cluster.md, section 5.
//!
//! A member sends four kinds of HTTP requests to its peers. A *dial* opens a raft stream: the peer
//! sends its raft messages in the body of the response, which does not end. A *post* carries one
//! raft message, or a snapshot with its database. A *call* is a request outside raft, such as a
//! forwarded lease renewal. A *probe* measures the round-trip time and the clock drift.

mod bypass;
mod databases;
mod inbound;
mod probing;
mod reading;
mod reuse;
mod timers;
mod writing;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use detcd::config::Config;
use detcd::config::url::{Url, strip_scheme};
use detcd::driver::disk::{DiskQueue, SentDatabase};
use detcd::driver::peers::{Attempt, Dialed, PeerAction, Peers, Posted};
use detcd::id::{CallId, ClusterId, MemberId};
use detcd::member::io::{Input, Output, PeerCall, PeerCallError, PeerHeader};
use detcd::message::RaftMessage;
use detcd::report::LogLine;
use detcd::time::{Monotonic, Now};

use self::databases::{Outgoing, Upload};
use self::probing::{Probe, Prober};
use self::writing::Unsent;
use super::NodeAction;
use super::metrics::PeerCounts;
use crate::h1::{self, Head, Message, Reader};
use crate::ids;
use crate::peer::{self, Envelope, RaftRequest, StreamReader, StreamWriter};

/// A timeout that never ends.
const NO_TIMEOUT: Duration = Duration::from_nanos(u64::MAX);

/// The TCP keepalive time and interval of dialed connections; etcd's is 30 s. A snapshot's response
/// has no timeout, so only a keepalive probe can show the sender that the receiver has lost power.
pub const PEER_KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Reading from a peer pauses while this many response bytes are buffered for it.
const UNREAD_MAX: usize = 1 << 18;

/// The log message for malformed peer traffic, which a correct member never sends.
pub const UNREADABLE: &str = "received malformed data from a peer";

/// The reason to report for a connection that the other end closed in good order.
pub const EOF: &str = "EOF";

/// A peer request that awaits its response.
#[derive(Debug)]
struct Inbound {
    connection: u32,
    /// The raft request to approve and its sender; `None` for a peer call.
    request: Option<(RaftRequest, MemberId)>,
    body: Bytes,
}

/// A dial that waits for the pause after a failed one.
#[derive(Debug)]
struct DelayedDial {
    at: Monotonic,
    attempt: Attempt,
    url: String,
}

/// A request to send to a peer.
struct Outbound {
    purpose: Purpose,
    /// The encoded request, up to its database.
    bytes: Vec<u8>,
    database: Option<Outgoing>,
    /// The time limit, counted from `send_request`.
    timeout: Duration,
    /// Replaces `timeout` at the first successful write.
    answer_timeout: Option<Duration>,
}

/// The purpose of an outbound connection.
#[derive(Debug)]
enum Purpose {
    Dial(Attempt),
    /// A posted message, with the number that `Peers` has given the post.
    Post(u64),
    /// A peer call and its target URL.
    Call(CallId, PeerCall, String),
    Probe(Probe),
}

/// What a connection is currently used for.
#[derive(Debug)]
enum Role {
    /// An accepted connection. Further requests wait for the current response, and snapshot chunks
    /// wait for the disk.
    Server { reader: Reader, is_busy: bool, upload: Option<Upload>, envelope: Envelope },
    /// The connection closes once its last response is written.
    Closing,
    /// A raft stream to a peer.
    Writer { to: MemberId, writer: StreamWriter, unsent: Unsent, last_write: Monotonic },
    /// An outbound request.
    Client {
        purpose: Purpose,
        reader: Reader,
        head: Option<Head>,
        body: BytesMut,
        deadline: Monotonic,
        /// The response timeout, counted from the first successful write, if it is separate from
        /// the dial timeout.
        answer_timeout: Option<Duration>,
    },
    /// Kept open for the next call to this URL.
    Idle { url: String, deadline: Monotonic },
    /// A raft stream from a peer.
    Reader {
        from: MemberId,
        reader: Reader,
        frames: StreamReader,
        established: Monotonic,
        body: BytesMut,
        last_read: Monotonic,
    },
}

#[derive(Debug)]
struct Connection {
    output: Vec<u8>,
    /// The database to send after the buffered output.
    database: Option<Outgoing>,
    role: Role,
    /// The connection was waiting on the peer at the last check and has made no progress since.
    is_stalling: bool,
}

/// The parts of the node that the peer transport uses.
pub(super) struct PeerContext<'a> {
    /// Builds the member's identity headers, optionally for a given peer, once they are known.
    pub peer_header: &'a dyn Fn(Option<MemberId>) -> Option<PeerHeader>,
    /// The current time.
    pub now: Now,
    /// The member's disk queue.
    pub disk: &'a mut DiskQueue,
    /// Inputs for the member.
    pub inputs: &'a mut Vec<Input>,
    /// Actions for the host.
    pub actions: &'a mut Vec<NodeAction>,
}

impl PeerContext<'_> {
    fn cluster(&self) -> Option<ClusterId> {
        (self.peer_header)(None).map(|header| header.cluster)
    }
}

/// All of a member's peer connections.
#[derive(Debug)]
pub struct PeerConnections {
    peers: Peers<u32>,
    connections: BTreeMap<u32, Connection>,
    inbound: BTreeMap<CallId, Inbound>,
    /// The most recently assigned connection number.
    pub(super) last_number: u32,
    /// No timer is due before this time; `None` after a change that may have set an earlier one.
    cached_deadline: Cell<Option<Monotonic>>,
    /// Dials that wait for their pause to end.
    delayed: Vec<DelayedDial>,
    /// Connections that may have output.
    pub(super) touched: BTreeSet<u32>,
    /// The timeout for establishing a connection.
    dial_timeout: Duration,
    /// `--raft-read-timeout`. An idle stream gets three keep-alives within it.
    read_timeout: Duration,
    /// `--raft-write-timeout`.
    pub(super) write_timeout: Duration,
    /// Traffic counters.
    pub(super) counts: PeerCounts,
    /// Measures round-trip times and clock drift.
    pub(super) prober: Prober,
}

impl PeerConnections {
    /// Creates a transport without connections.
    pub(super) fn new(config: &Config) -> PeerConnections {
        PeerConnections {
            peers: Peers::default(),
            connections: BTreeMap::new(),
            inbound: BTreeMap::new(),
            last_number: 0,
            cached_deadline: Cell::new(None),
            delayed: Vec::new(),
            touched: BTreeSet::new(),
            dial_timeout: config.dial_timeout(),
            read_timeout: config.raft_read_timeout,
            write_timeout: config.raft_write_timeout,
            counts: PeerCounts::default(),
            prober: Prober::default(),
        }
    }

    /// Allocates a connection number.
    pub(super) fn next_number(&mut self) -> u32 {
        ids::next_connection(&mut self.last_number, |number| self.connections.contains_key(&number))
    }

    /// Adds an accepted connection.
    pub(super) fn accept(&mut self, number: u32) {
        let role = Role::Server {
            reader: Reader::of_requests(),
            is_busy: false,
            upload: None,
            envelope: Envelope::default(),
        };
        let connection =
            Connection { output: Vec::new(), database: None, role, is_stalling: false };
        self.connections.insert(number, connection);
    }

    /// Starts serving the connections that were accepted before the member started.
    pub(super) fn begin(&mut self) {
        self.touched.extend(self.connections.keys());
    }

    /// Whether to keep reading. False while a request is pending or responses are backed up.
    pub(super) fn wants_read(&self, number: u32) -> bool {
        self.connections.get(&number).is_some_and(|connection| match connection.role {
            Role::Server { is_busy, .. } => !is_busy && connection.output.len() < UNREAD_MAX,
            _ => true,
        })
    }

    /// Whether a connection is to be closed once all is written.
    pub(super) fn is_over(&self, number: u32) -> bool {
        self.connections
            .get(&number)
            .is_some_and(|connection| matches!(connection.role, Role::Closing))
    }

    /// Bytes to write to a connection, or `None` if it is closed. An empty buffer is refilled from
    /// the database that the connection sends.
    pub(super) fn output(&mut self, number: u32, disk: &mut DiskQueue) -> Option<&mut Vec<u8>> {
        let Connection { output, database, .. } = self.connections.get_mut(&number)?;
        if let Some(database) = database.as_mut().filter(|_| output.is_empty()) {
            database.refill(output, disk);
        }
        Some(output)
    }

    /// Records a successful write, which shows that the connection is established.
    pub(super) fn wrote(&mut self, number: u32, now: Monotonic) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        connection.is_stalling = false;
        if let Role::Client { deadline, answer_timeout, .. } = &mut connection.role
            && let Some(answer_timeout) = answer_timeout.take()
        {
            *deadline = now.after(answer_timeout);
            self.cached_deadline.set(None);
        }
    }

    /// Removes a connection and tells the host to close it.
    fn close(&mut self, context: &mut PeerContext<'_>, number: u32) -> Option<Connection> {
        let connection = self.connections.remove(&number)?;
        context.actions.push(NodeAction::Close(number));
        Some(connection)
    }

    /// Applies `change` to the peer state machine and performs the resulting actions.
    pub(super) fn change(
        &mut self,
        context: &mut PeerContext<'_>,
        change: impl FnOnce(&mut Peers<u32>, &mut Vec<PeerAction<u32>>),
    ) {
        self.cached_deadline.set(None);
        let mut actions = Vec::new();
        change(&mut self.peers, &mut actions);
        while !actions.is_empty() {
            for action in std::mem::take(&mut actions) {
                self.act(context, action, &mut actions);
            }
        }
    }

    /// Performs one action, adding any follow-up actions to `more`.
    fn act(
        &mut self,
        context: &mut PeerContext<'_>,
        action: PeerAction<u32>,
        more: &mut Vec<PeerAction<u32>>,
    ) {
        match action {
            PeerAction::Dial { attempt, url, pause } if pause.is_zero() => {
                self.dial(context, attempt, &url);
            }
            PeerAction::Dial { attempt, url, pause } => {
                self.delayed.push(DelayedDial {
                    at: context.now.monotonic.after(pause),
                    attempt,
                    url,
                });
            }
            PeerAction::Post { number, url, message, database } => {
                self.post(context, number, &url, &message, database);
            }
            PeerAction::Write { to, stream, message } => {
                if self.write_message(stream, &message, context.now.monotonic).is_err() {
                    let text = "dropped internal Raft message since sending buffer is full";
                    let line = LogLine::warn(text)
                        .with("message-type", format!("{:?}", message.kind()))
                        .with("remote-peer-id", to);
                    context.actions.push(NodeAction::LogLine(line));
                    self.peers.mark_unreachable(to, more);
                }
            }
            PeerAction::Close(stream) => {
                self.close(context, stream);
            }
            PeerAction::Deliver(input) => {
                if let Input::PeerUnreachable(to) | Input::MessageLost(to) = *input {
                    self.counts.traffic.entry(to).or_default().sent_failures += 1;
                }
                context.inputs.push(*input);
            }
            PeerAction::LogLine(line) => context.actions.push(NodeAction::LogLine(line)),
        }
    }

    /// Performs a member output that concerns peers.
    pub(super) fn perform_output(&mut self, context: &mut PeerContext<'_>, output: Output) {
        match output {
            Output::Send { to, message } => {
                self.change(context, |peers, out| peers.send(to, message, out));
            }
            Output::Peers(change) => self.change(context, |peers, out| peers.change(change, out)),
            Output::DialAnswer { id, result } => self.on_dial_answer(context, id, result),
            Output::PeerCall { id, url, call, timeout } => {
                self.call(context, id, &url, call, timeout);
            }
            other => unreachable!("{other:?} is not for peers"),
        }
    }

    /// Dials a raft stream. Like `post`, it does nothing while the member has no identity.
    fn dial(&mut self, context: &mut PeerContext<'_>, attempt: Attempt, url: &str) {
        let Some(header) = (context.peer_header)(Some(attempt.peer)) else { return };
        let target = peer::stream_target(attempt.stream, header.from);
        let fields = peer::identity_fields(&header);
        let mut request = Vec::new();
        h1::request_head(&mut request, "GET", &target, host_of(url), &fields, 0);
        self.send_request(
            context,
            url,
            Outbound {
                purpose: Purpose::Dial(attempt),
                bytes: request,
                database: None,
                timeout: self.dial_timeout,
                answer_timeout: Some(self.read_timeout),
            },
        );
    }

    /// Posts a raft message. For a snapshot, `database` follows it in the same body.
    fn post(
        &mut self,
        context: &mut PeerContext<'_>,
        post: u64,
        url: &str,
        message: &RaftMessage,
        database: Option<SentDatabase>,
    ) {
        let Some(header) = (context.peer_header)(None) else { return };
        // Snapshot transfers have no time limit.
        let answer_timeout = if database.is_some() { NO_TIMEOUT } else { self.read_timeout };
        let (target, kind, start) = match database {
            Some(_) => ("/raft/snapshot", peer::MIME_STREAM, peer::snapshot_start(message)),
            None => ("/raft", peer::MIME_PROTOBUF, message.encode()),
        };
        let mut fields = peer::identity_fields(&header);
        fields.push(("Content-Type", kind.to_owned()));
        let mut request = Vec::new();
        let length = start.len() + database.map_or(0, |database| database.size_bytes as usize);
        h1::request_head(&mut request, "POST", target, host_of(url), &fields, length);
        request.extend_from_slice(&start);
        self.counts.sent(message.to(), start.len());
        if database.is_some() {
            self.counts.sent_snapshots.begin(post, message.to(), context.now.monotonic);
        }
        let database = database.map(|database| Outgoing::new(database.pin));
        self.send_request(
            context,
            url,
            Outbound {
                purpose: Purpose::Post(post),
                bytes: request,
                database,
                timeout: self.dial_timeout,
                answer_timeout: Some(answer_timeout),
            },
        );
    }

    /// Sends a non-raft request to another member's peer port.
    fn call(
        &mut self,
        context: &mut PeerContext<'_>,
        id: CallId,
        url: &str,
        call: PeerCall,
        timeout: Duration,
    ) {
        let mut request = Vec::new();
        peer::write_call(&mut request, host_of(url), &call);
        let purpose = Purpose::Call(id, call, url.to_owned());
        self.send_request(
            context,
            url,
            Outbound { purpose, bytes: request, database: None, timeout, answer_timeout: None },
        );
    }

    /// Sends a request on an idle or a new connection.
    fn send_request(&mut self, context: &mut PeerContext<'_>, url: &str, request: Outbound) {
        let Outbound { purpose, bytes: output, database, timeout, answer_timeout } = request;
        self.cached_deadline.set(None);
        let idle = purpose.reused_for().and_then(|url| self.find_idle(url, context.now.monotonic));
        let number = idle.unwrap_or_else(|| self.next_number());
        let deadline = context.now.monotonic.after(timeout);
        let role = Role::Client {
            purpose,
            reader: Reader::of_responses(),
            head: None,
            body: BytesMut::new(),
            deadline,
            answer_timeout,
        };
        self.connections.insert(number, Connection { output, database, role, is_stalling: false });
        if idle.is_some() {
            self.touched.insert(number);
            return;
        }
        if let Ok(url) = Url::parse(url)
            && let Some((host, port)) = url.host_port()
        {
            context.actions.push(NodeAction::Connect {
                connection: number,
                host: host.to_owned(),
                port: port.to_owned(),
                is_secure: matches!(&*url.scheme, "https" | "unixs"),
                is_unix: url.is_unix(),
            });
        } else {
            self.lost(context, number, "the address has no host and port");
        }
    }

    /// Handles a closed or failed connection. `why` must be exactly [`EOF`] if the peer has closed
    /// it in good order, because that completes a response that has no length.
    pub(super) fn lost(&mut self, context: &mut PeerContext<'_>, number: u32, why: &str) {
        let Some(connection) = self.close(context, number) else { return };
        match connection.role {
            Role::Server { upload, .. } => match upload {
                // Only partial snapshots are abandoned; a complete one belongs to the member.
                Some(Upload::Database(id)) => {
                    self.inbound.remove(&id);
                    context.disk.abandon(id);
                    self.counts.received_snapshots.abort(id.0);
                }
                Some(Upload::Begun { id, from, .. }) => self.undecodable_snapshot(id, from),
                Some(Upload::Unwanted) | None => {}
            },
            Role::Idle { .. } | Role::Closing => {}
            Role::Writer { .. } => {
                // Only the reader redials a stream, so `broken` ignores the duration for a writer.
                self.change(context, |peers, out| peers.broken(number, Duration::ZERO, out));
            }
            Role::Reader { established, .. } => {
                let read_for = context.now.monotonic.since(established);
                self.change(context, |peers, out| peers.broken(number, read_for, out));
            }
            Role::Client { purpose, reader, head: Some(head), body, .. }
                if why == EOF && reader.ends_at_close() =>
            {
                self.request_ended(context, purpose, Ok(&Message { head, body: body.freeze() }));
            }
            Role::Client { purpose, .. } => self.request_ended(context, purpose, Err(why)),
        }
    }

    /// Handles the response to an outbound request, or the reason why there is none.
    fn request_ended(
        &mut self,
        context: &mut PeerContext<'_>,
        purpose: Purpose,
        answer: Result<&Message, &str>,
    ) {
        let read_refusal =
            |message: &Message| peer::read_refusal(message.head.status(), &message.body);
        let refusal = answer.ok().and_then(read_refusal);
        match purpose {
            Purpose::Dial(attempt) => {
                let result = refusal.map_or(Dialed::Failed, Dialed::Refused);
                self.change(context, |peers, out| peers.dialed(attempt, result, out));
            }
            Purpose::Post(post) => {
                // The post may have carried a snapshot.
                let result = if answer.is_ok_and(|message| message.head.status() == 204) {
                    self.counts.sent_snapshots.complete(post, context.now.monotonic);
                    Posted::Accepted
                } else {
                    self.counts.sent_snapshots.abort(post);
                    refusal.map_or(Posted::Failed, Posted::Refused)
                };
                // The result of a cancelled post is ignored.
                self.change(context, |peers, out| peers.posted(post, result, out));
            }
            Purpose::Call(id, call, _) => {
                let result = match answer {
                    Ok(message) => peer::read_answer(&call, message),
                    Err(why) => Err(PeerCallError::Unreachable(why.to_owned())),
                };
                context.inputs.push(Input::PeerCallDone { id, result: Box::new(result) });
            }
            Purpose::Probe(probe) => self.probed(context, probe, answer),
        }
    }
}

/// The `host:port` part of a URL, verbatim.
fn host_of(url: &str) -> &str {
    let rest = strip_scheme(url);
    rest.split_once('/').map_or(rest, |(host, _)| host)
}

#[cfg(test)]
mod tests;
