//! Routes raft messages to peers as etcd's transport does: over streams, which the reading side
//! dials, or as individual posts when no stream can carry them. This module decides what to dial,
//! post, write and close; the driver owns the connections and the clock. Source:
//! contract-cluster.md, sections 5.1 to 5.7.
//!
//! `C` is the driver's connection handle.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::disk::SentDatabase;
use crate::id::MemberId;
use crate::member::io::{DialRefusal, Input, PeerChange};
use crate::message::RaftMessage;
use crate::proto::raftpb::MessageType;
use crate::report::LogLine;
use crate::storage::database::PinId;

/// Streams are dialed at most this often: etcd's default `DialRetryFrequency`.
const REDIAL: Duration = Duration::from_millis(100);

/// The maximum number of posts in flight to one peer: etcd's `connPerPipeline`.
const POSTS_MAX: u32 = 4;

/// The maximum number of messages queued for posting: etcd's `pipelineBufSize`. Further ones are
/// dropped.
const PIPELINE_MAX: usize = 64;

/// The kind of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stream {
    /// Any message except snapshots.
    Message,
    /// Log appends.
    Append,
}

impl Stream {
    /// Both kinds.
    pub const ALL: [Stream; 2] = [Stream::Message, Stream::Append];

    /// Logs a line about a stream of this kind. `side` is `READER` or `WRITER`.
    fn log<C>(self, line: LogLine, side: &'static str, peer: MemberId) -> PeerAction<C> {
        let kind = if self == Stream::Message { "stream Message" } else { "stream MsgApp v2" };
        PeerAction::LogLine(line.with(side, kind).with("remote-peer-id", peer))
    }
}

const ESTABLISHED: &str = "established TCP streaming connection with remote peer";
const LOST: &str = "lost TCP streaming connection with remote peer";

/// The log fields that name a stream's kind, for the side that reads it and the side that writes
/// it.
const READER: &str = "stream-reader-type";
const WRITER: &str = "stream-writer-type";

/// An attempt to dial a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The peer being dialed.
    pub peer: MemberId,
    /// Which stream.
    pub stream: Stream,
    /// Unique in the process.
    pub number: u64,
}

/// How an attempt ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialed<C> {
    /// The stream is established.
    Up(C),
    /// The peer refused it.
    Refused(DialRefusal),
    /// There was no connection, or no answer.
    Failed,
}

/// How a post ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Posted {
    /// The peer accepted the message.
    Accepted,
    /// The peer refused it for one of the reasons for which it refuses streams.
    Refused(DialRefusal),
    /// There was no answer, or an answer with another error.
    Failed,
}

/// An action on a peer connection, for the driver to perform.
#[derive(Debug)]
pub enum PeerAction<C> {
    /// Dial a stream after a delay, and report the result to `Peers::dialed`.
    Dial {
        /// The attempt.
        attempt: Attempt,
        /// The peer URL.
        url: String,
        /// The delay before dialing.
        pause: Duration,
    },
    /// Send a message in its own request, and report the result to `Peers::posted`.
    Post {
        /// Unique in the process.
        number: u64,
        /// The peer URL.
        url: String,
        /// The message.
        message: RaftMessage,
        /// The database that goes with a snapshot.
        database: Option<SentDatabase>,
    },
    /// Write a message to a stream.
    Write {
        /// The peer that reads it.
        to: MemberId,
        /// The stream.
        stream: C,
        /// The message.
        message: RaftMessage,
    },
    /// Close a stream.
    Close(C),
    /// Deliver an input to the member. Boxed to keep actions cheap to move.
    Deliver(Box<Input>),
    /// Log a message.
    LogLine(LogLine),
}

fn deliver<C>(input: Input) -> PeerAction<C> {
    PeerAction::Deliver(Box::new(input))
}

/// A stream that this member dials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reader<C> {
    /// Being dialed, or waiting for the next attempt: the attempt's number.
    Dialing(u64),
    /// Established, as far as this member knows.
    Up(C),
    /// Not dialed: the peer reported this member as removed, is a send-only remote, or has no URL.
    Stopped,
}

/// The transport state for one peer.
#[derive(Debug)]
struct Peer<C> {
    id: MemberId,
    /// The peer URLs, tried round-robin.
    urls: Vec<String>,
    next_url: usize,
    /// The streams that this member dials, by kind.
    readers: [Reader<C>; 2],
    /// The streams that the peer dialed, by kind.
    writers: [Option<C>; 2],
    /// Whether communication has succeeded since the last failure.
    is_active: bool,
    /// The value of `Peers::last_number` at the most recent success. A post whose number is not
    /// higher began before that success.
    last_number_when_reached: u64,
    /// The number of posts in flight, excluding snapshots.
    posting: u32,
    /// Messages waiting to be posted.
    pipeline: VecDeque<RaftMessage>,
}

impl<C> Peer<C> {
    /// The URL whose turn it is; `None` if the peer has no URL.
    fn url(&self) -> Option<&String> {
        self.urls.get(self.next_url % self.urls.len().max(1))
    }
}

/// A post in flight.
#[derive(Clone, Copy, Debug)]
struct PostInFlight {
    peer: MemberId,
    /// The pinned state, if the post carries a snapshot.
    snapshot: Option<PinId>,
}

/// All peers of a member, in the order in which they were added.
#[derive(Debug)]
pub struct Peers<C> {
    peers: Vec<Peer<C>>,
    posts: BTreeMap<u64, PostInFlight>,
    /// The last number given to a dial attempt or a post.
    last_number: u64,
}

impl<C> Default for Peers<C> {
    fn default() -> Peers<C> {
        Peers { peers: Vec::new(), posts: BTreeMap::new(), last_number: 0 }
    }
}

impl<C: Copy + PartialEq> Peers<C> {
    /// Allocates a number that is unique in the process.
    pub fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Whether a member is a known peer.
    pub fn knows(&self, id: MemberId) -> bool {
        self.peers.iter().any(|peer| peer.id == id)
    }

    /// The current URL of each peer.
    pub fn addresses(&self) -> impl Iterator<Item = (MemberId, &str)> {
        self.peers.iter().filter_map(|peer| Some((peer.id, &**peer.url()?)))
    }

    /// The stream that carries messages of this kind to a peer, if there is one.
    pub fn stream_for(&self, to: MemberId, kind: MessageType) -> Option<C> {
        let writers = self.peers.iter().find(|peer| peer.id == to)?.writers;
        let general = writers[Stream::Message as usize];
        match kind {
            MessageType::MsgSnap => None,
            MessageType::MsgApp => writers[Stream::Append as usize].or(general),
            _ => general,
        }
    }

    /// Whether an attempt is still pending.
    pub fn is_dialing(&self, attempt: &Attempt) -> bool {
        let peer = self.peers.iter().find(|peer| peer.id == attempt.peer);
        let reader = Reader::Dialing(attempt.number);
        peer.is_some_and(|peer| peer.readers[attempt.stream as usize] == reader)
    }

    /// Whether a post is still in flight.
    pub fn is_posting(&self, number: u64) -> bool {
        self.posts.contains_key(&number)
    }

    fn peer(&mut self, id: MemberId) -> Option<&mut Peer<C>> {
        self.peers.iter_mut().find(|peer| peer.id == id)
    }

    fn add(&mut self, id: MemberId, urls: Vec<String>) {
        assert!(!self.knows(id), "a peer is added once");
        // Posts can outlast a peer's removal, and end after it was added again.
        let posts = self.posts.values().filter(|post| post.peer == id && post.snapshot.is_none());
        let posting = posts.count() as u32;
        self.peers.push(Peer {
            id,
            urls,
            next_url: 0,
            readers: [Reader::Stopped; 2],
            writers: [None, None],
            is_active: false,
            last_number_when_reached: 0,
            posting,
            pipeline: VecDeque::new(),
        });
    }

    /// Applies a change to the set of peers. An update or a removal of an unknown peer has no
    /// effect.
    pub fn change(&mut self, change: PeerChange, out: &mut Vec<PeerAction<C>>) {
        match change {
            PeerChange::Add { id, urls } => {
                // The peer is already known if it was first registered as a `Remote`.
                match self.peer(id) {
                    Some(peer) => peer.urls = urls,
                    None => self.add(id, urls),
                }
                self.dial_stopped(id, out);
            }
            PeerChange::Remote { id, urls } => {
                if !self.knows(id) {
                    self.add(id, urls);
                }
            }
            PeerChange::Update { id, urls } => {
                let Some(peer) = self.peer(id) else { return };
                let had_no_url = peer.urls.is_empty();
                peer.urls = urls;
                peer.next_url = 0;
                if had_no_url {
                    self.dial_stopped(id, out);
                }
            }
            PeerChange::Remove(id) => {
                let Some(index) = self.peers.iter().position(|peer| peer.id == id) else { return };
                let peer = self.peers.remove(index);
                for reader in peer.readers {
                    if let Reader::Up(stream) = reader {
                        out.push(PeerAction::Close(stream));
                    }
                }
                out.extend(peer.writers.into_iter().flatten().map(PeerAction::Close));
            }
        }
    }

    /// Dials a peer's stopped streams.
    fn dial_stopped(&mut self, id: MemberId, out: &mut Vec<PeerAction<C>>) {
        for stream in Stream::ALL {
            let readers = self.peer(id).expect("only a known peer is dialed").readers;
            if readers[stream as usize] == Reader::Stopped {
                self.dial(id, stream, Duration::ZERO, out);
            }
        }
    }

    fn dial(
        &mut self,
        id: MemberId,
        stream: Stream,
        pause: Duration,
        out: &mut Vec<PeerAction<C>>,
    ) {
        let number = self.next_number();
        let peer = self.peer(id).expect("only a known peer is dialed");
        let Some(url) = peer.url().cloned() else {
            peer.readers[stream as usize] = Reader::Stopped;
            return;
        };
        peer.readers[stream as usize] = Reader::Dialing(number);
        out.push(PeerAction::Dial { attempt: Attempt { peer: id, stream, number }, url, pause });
    }

    /// Handles the result of a dial. If the attempt is stale, its connection is closed.
    pub fn dialed(&mut self, attempt: Attempt, result: Dialed<C>, out: &mut Vec<PeerAction<C>>) {
        if !self.is_dialing(&attempt) {
            if let Dialed::Up(stream) = result {
                out.push(PeerAction::Close(stream));
            }
            return;
        }
        let Attempt { peer: id, stream, .. } = attempt;
        let peer = self.peer(id).expect("only a known peer is dialed");
        if let Dialed::Up(conn) = result {
            peer.readers[stream as usize] = Reader::Up(conn);
            out.push(stream.log(LogLine::info(ESTABLISHED), READER, id));
            return self.reached(id, out);
        }
        peer.next_url = peer.next_url.wrapping_add(1);
        if result == Dialed::Refused(DialRefusal::Removed) {
            peer.readers[stream as usize] = Reader::Stopped;
        } else {
            self.dial(id, stream, REDIAL, out);
        }
        self.connection_failed(id, out);
        if let Dialed::Refused(refusal) = result {
            out.push(deliver(Input::DialRefused { peer: id, refusal }));
        }
    }

    /// Registers an accepted stream that a peer dialed, closing the previous one of its kind.
    /// The stream of an unknown peer is closed.
    pub fn accepted(
        &mut self,
        from: MemberId,
        stream: Stream,
        conn: C,
        out: &mut Vec<PeerAction<C>>,
    ) {
        let Some(peer) = self.peer(from) else { return out.push(PeerAction::Close(conn)) };
        out.extend(peer.writers[stream as usize].replace(conn).map(PeerAction::Close));
        out.push(stream.log(LogLine::info(ESTABLISHED), WRITER, from));
        self.reached(from, out);
    }

    /// Handles a broken stream, and redials it if this member is the reader. `read_for` is how
    /// long it has read the stream. That time counts towards `REDIAL`, so a stream that has lasted
    /// longer is redialed at once. This matters because a refused dial may be the only way in which
    /// a member learns that it was removed. A stream that no peer uses any more is ignored.
    pub fn broken(&mut self, conn: C, read_for: Duration, out: &mut Vec<PeerAction<C>>) {
        for peer in &mut self.peers {
            let id = peer.id;
            if let Some(kind) = peer.readers.iter().position(|reader| *reader == Reader::Up(conn)) {
                out.push(Stream::ALL[kind].log(LogLine::warn(LOST), READER, id));
                self.dial(id, Stream::ALL[kind], REDIAL.saturating_sub(read_for), out);
                return self.connection_failed(id, out);
            }
            if let Some(kind) = peer.writers.iter().position(|writer| *writer == Some(conn)) {
                out.push(Stream::ALL[kind].log(LogLine::warn(LOST), WRITER, id));
                peer.writers[kind] = None;
                return self.connection_failed(id, out);
            }
        }
    }

    /// Sends a message on a stream, or else posts it as soon as a slot is free. The message is
    /// dropped if the pipeline is full, or if the peer or its URL is unknown.
    pub fn send(&mut self, to: MemberId, message: RaftMessage, out: &mut Vec<PeerAction<C>>) {
        let stream = self.stream_for(to, message.kind());
        let Some(peer) = self.peer(to) else { return };
        match stream {
            Some(stream) => out.push(PeerAction::Write { to, stream, message }),
            _ if peer.posting < POSTS_MAX => self.post(to, message, out),
            _ if peer.pipeline.len() < PIPELINE_MAX => peer.pipeline.push_back(message),
            _ => self.mark_unreachable(to, out),
        }
    }

    fn post(&mut self, to: MemberId, message: RaftMessage, out: &mut Vec<PeerAction<C>>) {
        let number = self.next_number();
        let peer = self.peer(to).expect("messages are posted only to a known peer");
        assert!(peer.posting < POSTS_MAX, "a post needs a free slot");
        let Some(url) = peer.url().cloned() else { return };
        peer.posting += 1;
        self.posts.insert(number, PostInFlight { peer: to, snapshot: None });
        out.push(PeerAction::Post { number, url, message, database: None });
    }

    /// Posts a snapshot with its database. If the peer has no known URL, the member is told at once
    /// that the snapshot was not delivered.
    pub fn send_snapshot(
        &mut self,
        to: MemberId,
        message: RaftMessage,
        database: SentDatabase,
        out: &mut Vec<PeerAction<C>>,
    ) {
        let number = self.next_number();
        let Some(url) = self.peer(to).and_then(|peer| peer.url()).cloned() else {
            let status = Input::SnapshotStatus { peer: to, delivered: false };
            return out.push(deliver(status));
        };
        self.posts.insert(number, PostInFlight { peer: to, snapshot: Some(database.pin) });
        let line = LogLine::info("sending database snapshot")
            .with("snapshot-index", message.snapshot_index())
            .with("remote-peer-id", to)
            .with("bytes", database.size_bytes);
        out.push(PeerAction::LogLine(line));
        out.push(PeerAction::Post { number, url, message, database: Some(database) });
    }

    /// Cancels the transfer of a snapshot that was unpinned.
    pub fn abort_snapshot(&mut self, unpinned: PinId) {
        self.posts.retain(|_, post| post.snapshot != Some(unpinned));
    }

    /// Handles the result of a post, unless the post was canceled or its peer was removed.
    pub fn posted(&mut self, number: u64, result: Posted, out: &mut Vec<PeerAction<C>>) {
        let Some(post) = self.posts.remove(&number) else { return };
        let id = post.peer;
        let Some(peer) = self.peer(id) else { return };
        if post.snapshot.is_none() {
            assert!(peer.posting > 0, "every post in flight holds a slot");
            peer.posting -= 1;
            if let Some(next) = peer.pipeline.pop_front() {
                self.post(id, next, out);
            }
        }
        let delivered = result == Posted::Accepted;
        if delivered {
            self.reached(id, out);
        } else {
            self.post_failed(id, number, result, out);
        }
        if post.snapshot.is_some() {
            let line = if delivered {
                LogLine::info("sent database snapshot")
            } else {
                LogLine::warn("failed to send database snapshot")
            };
            out.push(PeerAction::LogLine(line.with("remote-peer-id", id)));
            out.push(deliver(Input::SnapshotStatus { peer: id, delivered }));
        }
    }

    /// Moves on to the peer's next URL after a failed post, and tells the member of the loss.
    fn post_failed(
        &mut self,
        id: MemberId,
        number: u64,
        result: Posted,
        out: &mut Vec<PeerAction<C>>,
    ) {
        let peer = self.peer(id).expect("only a post to a known peer is handled");
        peer.next_url = peer.next_url.wrapping_add(1);
        // An outage leaves posts behind that started before the peer was last reached. Their
        // failures must not mark the peer inactive: with the streams already established,
        // nothing would mark it active again.
        let is_outdated = peer.is_active && number <= peer.last_number_when_reached;
        // The member marks a peer inactive at every refusal, so it is not told of an outdated
        // one. A removal is final, and so is never outdated.
        if let Posted::Refused(refusal) = result
            && (!is_outdated || refusal == DialRefusal::Removed)
        {
            out.push(deliver(Input::DialRefused { peer: id, refusal }));
        }
        if is_outdated {
            out.push(deliver(Input::MessageLost(id)));
        } else {
            self.mark_unreachable(id, out);
        }
    }

    /// Records successful communication with a peer. The member is notified of the first success
    /// after a failure.
    pub fn reached(&mut self, id: MemberId, out: &mut Vec<PeerAction<C>>) {
        let number = self.last_number;
        let Some(peer) = self.peer(id) else { return };
        peer.last_number_when_reached = number;
        if !std::mem::replace(&mut peer.is_active, true) {
            out.push(deliver(Input::PeerActive(id)));
        }
    }

    /// Records a failed connection. The member is notified of the first failure after a success.
    fn connection_failed(&mut self, id: MemberId, out: &mut Vec<PeerAction<C>>) {
        if self.peer(id).is_some_and(|peer| peer.is_active) {
            self.mark_unreachable(id, out);
        }
    }

    /// Marks a peer inactive after a raft message or a connection was lost. The member is notified
    /// even if the peer was already inactive.
    pub fn mark_unreachable(&mut self, id: MemberId, out: &mut Vec<PeerAction<C>>) {
        let Some(peer) = self.peer(id) else { return };
        peer.is_active = false;
        out.push(deliver(Input::PeerUnreachable(id)));
    }
}
