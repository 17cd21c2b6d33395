//! What passes between members. What is dialed, posted and closed is decided by `driver::peers`;
//! this says it in bytes. Source: contract-cluster.md, section 5.

mod databases;
mod inbound;
mod probing;
mod reuse;
mod timers;
mod writing;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use detcd::config::url::{Url, behind_scheme};
use detcd::driver::disk::{DiskQueue, SentDatabase};
use detcd::driver::peers::{Attempt, Dialed, PeerAction, Peers, READ_TIMEOUT_NS};
use detcd::id::{CallId, ClusterId, MemberId};
use detcd::member::io::{DialRefusal, Input, Output, PeerCall, PeerCallError, PeerHeader};
use detcd::message::RaftMessage;
use detcd::report::{Level, LogLine};
use detcd::storage::database::PinId;
use detcd::time::Now;

use self::databases::{Outgoing, Upload};
use self::probing::{Probe, Prober};
use self::writing::Unsent;
use super::NodeAction;
use super::metrics::PeerCounts;
use crate::h1::{self, Head, Message, Reader, Start};
use crate::ids;
use crate::peer::{self, Asked, Envelope, StreamReader, StreamWriter};

/// Who does not read so much of its answers is not listened to.
const UNREAD_MAX: usize = 1 << 18;

/// What the log has when a member cannot read what it is sent, which no member would send.
pub const UNREADABLE: &str = "cannot read what another member sends";

/// What a peer waits for.
#[derive(Debug)]
struct Inbound {
    connection: u32,
    /// To be agreed with; nothing for a question.
    asked: Option<(Asked, MemberId)>,
    body: Bytes,
}

/// What a connection that this member makes is for.
#[derive(Debug)]
enum Purpose {
    Dial(Attempt),
    Post(u64),
    /// With the URL that is asked.
    Call(CallId, PeerCall, String),
    Probe(Probe),
}

#[derive(Debug)]
enum Role {
    /// Somebody asks; further questions wait for the answer, and pieces of a snapshot for the disk.
    Server { reader: Reader, is_busy: bool, upload: Option<Upload>, envelope: Envelope },
    /// The last request is answered: the connection ends once that is written.
    Closing,
    /// A peer is sent messages.
    Writer { to: MemberId, writer: StreamWriter, unsent: Unsent, spoke_ns: u64 },
    /// This member asks.
    Client {
        purpose: Purpose,
        reader: Reader,
        head: Option<Head>,
        body: BytesMut,
        limit_ns: u64,
        /// How long the answer may take from when somebody has taken the question, where that is
        /// another matter than how long nobody does.
        answer_ns: Option<u64>,
    },
    /// A call was answered, and the next one to this URL may follow.
    Idle { url: String, limit_ns: u64 },
    /// A peer sends messages.
    Reader { from: MemberId, reader: Reader, frames: StreamReader, body: BytesMut, heard_ns: u64 },
}

#[derive(Debug)]
struct Connection {
    output: Vec<u8>,
    /// The database that follows.
    database: Option<Outgoing>,
    role: Role,
    /// It waited for the other end at the last check, and no byte has passed since.
    is_stalling: bool,
}

/// What is at hand when something happens between members.
pub struct PeerContext<'a> {
    /// What the member says of itself, to a peer or to anybody, once it knows.
    pub introduce: &'a dyn Fn(Option<MemberId>) -> Option<PeerHeader>,
    /// Its clocks.
    pub now: Now,
    /// The last number that a connection got.
    pub last: &'a mut u32,
    /// What waits for its disk.
    pub disk: &'a mut DiskQueue,
    /// What the member is to be told.
    pub inputs: &'a mut Vec<Input>,
    /// What is to be done.
    pub orders: &'a mut Vec<NodeAction>,
}

impl PeerContext<'_> {
    fn now_ns(&self) -> u64 {
        self.now.monotonic.as_nanos()
    }

    fn cluster(&self) -> Option<ClusterId> {
        (self.introduce)(None).map(|header| header.cluster)
    }
}

/// Everything that connects a member to others.
#[derive(Debug)]
pub struct PeerConnections {
    peers: Peers<u32>,
    connections: BTreeMap<u32, Connection>,
    inbound: BTreeMap<CallId, Inbound>,
    /// Dials that wait for their time.
    delayed: Vec<(u64, Attempt, String)>,
    /// Those that may have something to be written.
    pub touched: BTreeSet<u32>,
    /// How long a connection may take.
    dial_timeout_ns: u64,
    /// What passed between this member and others.
    pub(super) counts: PeerCounts,
    /// How far they are away.
    pub(super) prober: Prober,
}

impl PeerConnections {
    /// Nobody is connected.
    pub fn new(dial_timeout_ns: u64) -> PeerConnections {
        PeerConnections {
            peers: Peers::default(),
            connections: BTreeMap::new(),
            inbound: BTreeMap::new(),
            delayed: Vec::new(),
            touched: BTreeSet::new(),
            dial_timeout_ns,
            counts: PeerCounts::default(),
            prober: Prober::default(),
        }
    }

    /// The number of a new connection.
    pub(super) fn next_number(&self, last: &mut u32) -> u32 {
        ids::next_connection(last, |number| self.connections.contains_key(&number))
    }

    /// Somebody came.
    pub fn accept(&mut self, number: u32) {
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

    /// Everybody is listened to from now on.
    pub fn begin(&mut self) {
        self.touched.extend(self.connections.keys());
    }

    /// Whether somebody is listened to: not while an answer is awaited, or answers are not read.
    pub fn wants_read(&self, number: u32) -> bool {
        self.connections.get(&number).is_some_and(|connection| match connection.role {
            Role::Server { is_busy, .. } => !is_busy && connection.output.len() < UNREAD_MAX,
            _ => true,
        })
    }

    /// Whether a connection is to be closed once all is written.
    pub fn is_over(&self, number: u32) -> bool {
        self.connections.get(&number).is_some_and(|it| matches!(it.role, Role::Closing))
    }

    /// What is to be written to a connection next.
    pub fn output(&mut self, number: u32, disk: &mut DiskQueue) -> Option<&mut Vec<u8>> {
        let Connection { output, database, .. } = self.connections.get_mut(&number)?;
        if let Some(database) = database.as_mut().filter(|_| output.is_empty()) {
            database.refill(output, disk);
        }
        Some(output)
    }

    /// Something was written to a connection: whoever was called is there.
    pub fn wrote(&mut self, number: u32, now_ns: u64) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        connection.is_stalling = false;
        if let Role::Client { limit_ns, answer_ns, .. } = &mut connection.role
            && let Some(answer_ns) = answer_ns.take()
        {
            *limit_ns = now_ns.saturating_add(answer_ns);
        }
    }

    /// Forgets a connection, which is to be closed.
    fn forget(&mut self, around: &mut PeerContext<'_>, number: u32) -> Option<Connection> {
        let connection = self.connections.remove(&number)?;
        around.orders.push(NodeAction::Close(number));
        Some(connection)
    }

    /// Does what becomes of a change in what connects the member to its peers.
    pub fn change(
        &mut self,
        around: &mut PeerContext<'_>,
        change: impl FnOnce(&mut Peers<u32>, &mut Vec<PeerAction<u32>>),
    ) {
        let mut actions = Vec::new();
        change(&mut self.peers, &mut actions);
        while !actions.is_empty() {
            for action in std::mem::take(&mut actions) {
                self.act(around, action, &mut actions);
            }
        }
    }

    /// Does one thing, of which others may come.
    fn act(
        &mut self,
        around: &mut PeerContext<'_>,
        action: PeerAction<u32>,
        more: &mut Vec<PeerAction<u32>>,
    ) {
        match action {
            PeerAction::Dial { attempt, url, pause } if pause.is_zero() => {
                self.dial(around, attempt, &url);
            }
            PeerAction::Dial { attempt, url, pause } => {
                self.delayed.push((around.now_ns() + pause.as_nanos() as u64, attempt, url));
            }
            PeerAction::Post { number, url, message, database } => {
                self.post(around, number, &url, &message, database);
            }
            PeerAction::Write { to, stream, message } => {
                if !self.write_message(stream, &message, around.now_ns()) {
                    let text = "dropped internal Raft message since sending buffer is full";
                    let line = LogLine::new(Level::Warn, text)
                        .with("message-type", format!("{:?}", message.kind()))
                        .with("remote-peer-id", to.to_string());
                    around.orders.push(NodeAction::LogLine(line));
                    self.peers.lost(to, true, more);
                }
            }
            PeerAction::Close(stream) => drop(self.forget(around, stream)),
            PeerAction::Tell(input) => {
                if let Input::PeerUnreachable(to) | Input::MessageLost(to) = *input {
                    self.counts.traffic.entry(to).or_default().sent_failures += 1;
                }
                around.inputs.push(*input);
            }
            PeerAction::LogLine(line) => around.orders.push(NodeAction::LogLine(line)),
        }
    }

    /// Does what the member wants of its peers.
    pub fn perform_action(&mut self, around: &mut PeerContext<'_>, output: Output) {
        match output {
            Output::Send { to, message } => {
                self.change(around, |peers, out| peers.send(to, message, out));
            }
            Output::Peers(change) => self.change(around, |peers, out| peers.change(change, out)),
            Output::DialAnswer { id, result } => self.decided(around, id, result),
            Output::PeerCall { id, url, call, timeout } => {
                self.call(around, id, &url, call, timeout);
            }
            other => unreachable!("{other:?} is not for peers"),
        }
    }

    fn dial(&mut self, around: &mut PeerContext<'_>, attempt: Attempt, url: &str) {
        let Some(header) = (around.introduce)(Some(attempt.peer)) else { return };
        let target = peer::stream_target(attempt.stream, header.from);
        let fields = peer::fields(&header);
        let mut request = Vec::new();
        h1::request_head(&mut request, ("GET", &target, host_of(url)), &fields, 0);
        let limits = (self.dial_timeout_ns, Some(READ_TIMEOUT_NS));
        self.connect(around, url, Purpose::Dial(attempt), (request, None), limits);
    }

    fn post(
        &mut self,
        around: &mut PeerContext<'_>,
        number: u64,
        url: &str,
        message: &RaftMessage,
        database: Option<SentDatabase>,
    ) {
        let Some(header) = (around.introduce)(None) else { return };
        // How long a snapshot takes is not limited.
        let answer_ns = if database.is_some() { u64::MAX } else { READ_TIMEOUT_NS };
        let (target, kind, start) = match database {
            Some(_) => ("/raft/snapshot", peer::MIME_STREAM, peer::snapshot_start(message)),
            None => ("/raft", peer::MIME_PROTOBUF, message.encode()),
        };
        let mut fields = peer::fields(&header);
        fields.push(("Content-Type", kind.to_owned()));
        let mut request = Vec::new();
        let length = start.len() + database.map_or(0, |database| database.size_bytes as usize);
        h1::request_head(&mut request, ("POST", target, host_of(url)), &fields, length);
        request.extend_from_slice(&start);
        if database.is_some() {
            self.counts.sent_snapshots.begin(number, message.to(), around.now.monotonic);
        }
        let database = database.map(|database| Outgoing::new(database.pin));
        let limits = (self.dial_timeout_ns, Some(answer_ns));
        self.connect(around, url, Purpose::Post(number), (request, database), limits);
    }

    /// Asks somebody over the peer port.
    fn call(
        &mut self,
        around: &mut PeerContext<'_>,
        id: CallId,
        url: &str,
        call: PeerCall,
        timeout: Duration,
    ) {
        let mut request = Vec::new();
        peer::request(&mut request, host_of(url), &call);
        let limits = (timeout.as_nanos() as u64, None);
        let purpose = Purpose::Call(id, call, url.to_owned());
        self.connect(around, url, purpose, (request, None), limits);
    }

    fn connect(
        &mut self,
        around: &mut PeerContext<'_>,
        url: &str,
        purpose: Purpose,
        (output, database): (Vec<u8>, Option<Outgoing>),
        (patience_ns, answer_ns): (u64, Option<u64>),
    ) {
        let idle = purpose.reused_for().and_then(|url| self.idle(url, around.now_ns()));
        let number = idle.unwrap_or_else(|| self.next_number(around.last));
        let (reader, head, body) = (Reader::of_responses(), None, BytesMut::new());
        let limit_ns = around.now_ns() + patience_ns;
        let role = Role::Client { purpose, reader, head, body, limit_ns, answer_ns };
        self.connections.insert(number, Connection { output, database, role, is_stalling: false });
        if idle.is_some() {
            self.touched.insert(number);
            return;
        }
        let parsed = Url::parse(url).ok();
        let is_secure =
            parsed.as_ref().is_some_and(|url| matches!(&*url.scheme, "https" | "unixs"));
        let is_unix = parsed.as_ref().is_some_and(Url::is_unix);
        match parsed.as_ref().and_then(Url::host_port) {
            Some((host, port)) => {
                let (host, port) = (host.to_owned(), port.to_owned());
                let order =
                    NodeAction::Connect { connection: number, host, port, is_secure, is_unix };
                around.orders.push(order);
            }
            None => self.lost(around, number, "the address has no host and port"),
        }
    }

    /// A connection is gone.
    pub fn lost(&mut self, around: &mut PeerContext<'_>, number: u32, why: &str) {
        let Some(connection) = self.forget(around, number) else { return };
        match connection.role {
            Role::Server { upload, .. } => match upload {
                // One that has come whole is the member's, whoever waits for an answer.
                Some(Upload::Database(id)) => {
                    self.inbound.remove(&id);
                    around.disk.abandon(id);
                    self.counts.received_snapshots.end(id.0, false, around.now.monotonic);
                }
                Some(Upload::Begun { id, from, .. }) => self.undecodable_snapshot(id, from),
                Some(Upload::Unwanted) | None => {}
            },
            Role::Idle { .. } | Role::Closing => {}
            Role::Writer { .. } | Role::Reader { .. } => {
                self.change(around, |peers, out| peers.broken(number, out));
            }
            Role::Client { purpose, mut reader, .. } => match (purpose, reader.finish()) {
                (purpose, Some(message)) => self.answered(around, purpose, &message),
                (Purpose::Dial(attempt), None) => {
                    self.change(around, |peers, out| peers.dialed(attempt, Dialed::Failed, out));
                }
                (Purpose::Post(post), None) => {
                    self.posted(around, post, Err(None));
                }
                (Purpose::Probe(probe), None) => self.probed(around, probe, Err(why)),
                (Purpose::Call(id, ..), None) => {
                    let result = Err(PeerCallError::Unreachable(why.to_owned()));
                    around.inputs.push(Input::PeerCallDone { id, result: Box::new(result) });
                }
            },
        }
    }

    fn posted(
        &mut self,
        around: &mut PeerContext<'_>,
        number: u64,
        result: Result<(), Option<DialRefusal>>,
    ) {
        self.counts.sent_snapshots.end(number, result.is_ok(), around.now.monotonic);
        // Somebody who has given up is told nothing.
        self.change(around, |peers, out| {
            peers.posted(number, result, out);
        });
    }

    /// A question of this member has its answer.
    fn answered(&mut self, around: &mut PeerContext<'_>, purpose: Purpose, message: &Message) {
        let status = match message.head.start {
            Start::Response { status } => status,
            Start::Request { .. } => 0,
        };
        let refusal = peer::read_refusal(status, &message.body);
        match purpose {
            Purpose::Dial(attempt) => {
                let result = refusal.map_or(Dialed::Failed, Dialed::Refused);
                self.change(around, |peers, out| peers.dialed(attempt, result, out));
            }
            Purpose::Post(number) => {
                let result = if status == 204 { Ok(()) } else { Err(refusal) };
                self.posted(around, number, result);
            }
            Purpose::Call(id, call, _) => {
                let result = Box::new(peer::read_answer(&call, message));
                around.inputs.push(Input::PeerCallDone { id, result });
            }
            Purpose::Probe(probe) => self.probed(around, probe, Ok(message)),
        }
    }

    /// Takes what was received on a connection.
    pub fn receive(&mut self, around: &mut PeerContext<'_>, number: u32, input: &mut BytesMut) {
        if let Err(error) = self.hear(around, number, input) {
            let line = LogLine::new(Level::Warn, UNREADABLE).with("error", &*error);
            around.orders.push(NodeAction::LogLine(line));
            self.lost(around, number, &error);
        }
    }

    fn hear(
        &mut self,
        around: &mut PeerContext<'_>,
        number: u32,
        input: &mut BytesMut,
    ) -> Result<(), String> {
        loop {
            let is_heard = self.wants_read(number);
            let Some(connection) = self.connections.get_mut(&number) else { return Ok(()) };
            connection.is_stalling = false;
            match &mut connection.role {
                Role::Server { .. } if !is_heard => return Ok(()),
                Role::Server { .. } => {
                    if !self.read_peer_request(around, number, input)? {
                        return Ok(());
                    }
                }
                // Who reads, or was not asked, says nothing.
                Role::Writer { .. } | Role::Idle { .. } | Role::Closing => {
                    input.clear();
                    return Ok(());
                }
                Role::Reader { from, reader, frames, body, heard_ns } => {
                    let before = body.len();
                    let is_over = reader.body(input, body).map_err(|error| error.to_string())?;
                    if body.len() > before {
                        *heard_ns = around.now_ns();
                        let traffic = self.counts.traffic.entry(*from).or_default();
                        traffic.received_bytes += (body.len() - before) as u64;
                    }
                    while let Some(message) =
                        frames.next(body).map_err(|error| error.to_string())?
                    {
                        around.inputs.push(Input::Raft { from: *from, message });
                    }
                    if is_over {
                        self.lost(around, number, "EOF");
                    }
                    return Ok(());
                }
                Role::Client { purpose, reader, head, body, .. } => {
                    if head.is_none() {
                        *head = reader.head(input).map_err(|error| error.to_string())?;
                    }
                    let Some(known) = head else { return Ok(()) };
                    let is_stream = known.start == Start::Response { status: 200 };
                    if let (true, Purpose::Dial(attempt)) = (is_stream, &*purpose) {
                        let attempt = *attempt;
                        self.stands(around, number, attempt);
                        continue;
                    }
                    if !reader.body(input, body).map_err(|error| error.to_string())? {
                        return Ok(());
                    }
                    let role = self.release(around, number);
                    if let Some(Role::Client { purpose, head: Some(head), body, .. }) = role {
                        let message = Message { head, body: body.freeze() };
                        self.answered(around, purpose, &message);
                    }
                    return Ok(());
                }
            }
        }
    }

    /// A stream that this member dialed stands.
    fn stands(&mut self, around: &mut PeerContext<'_>, number: u32, attempt: Attempt) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let Role::Client { reader, .. } = &mut connection.role else { return };
        let to = (around.introduce)(None).map(|header| header.from).unwrap_or_default();
        connection.role = Role::Reader {
            from: attempt.peer,
            reader: std::mem::replace(reader, Reader::of_responses()),
            frames: StreamReader::new(attempt.stream, attempt.peer, to),
            body: BytesMut::new(),
            heard_ns: around.now_ns(),
        };
        self.change(around, |peers, out| peers.dialed(attempt, Dialed::Up(number), out));
    }

    /// Nobody needs a state of the database any more: its transfer ends.
    pub fn give_up_snapshot(&mut self, around: &mut PeerContext<'_>, pin: PinId) {
        self.peers.give_up_snapshot(pin);
        let is_idle = |role: &Role| match role {
            Role::Client { purpose: Purpose::Post(post), .. } => !self.peers.is_posting(*post),
            _ => false,
        };
        let idle = self.connections.iter().filter(|(_, connection)| is_idle(&connection.role));
        for number in idle.map(|(number, _)| *number).collect::<Vec<_>>() {
            let role = self.forget(around, number).map(|connection| connection.role);
            if let Some(Role::Client { purpose: Purpose::Post(post), .. }) = role {
                self.counts.sent_snapshots.end(post, false, around.now.monotonic);
            }
        }
    }
}

/// Host and port of a URL as they stand in it.
fn host_of(url: &str) -> &str {
    behind_scheme(url).split('/').next().unwrap_or_default()
}

#[cfg(test)]
mod tests;
