//! A connection: frames in, events and frames out.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use bytes::{Buf, Bytes, BytesMut};

use super::event::{Event, Limits};
use super::frame::{
    ErrorCode, HEAD_BYTES, Head as FrameHead, Kind, PAYLOAD_LIMIT, PAYLOAD_MAX, WINDOW, WINDOW_MAX,
    flag, write,
};
use super::hpack::{Decoder, Encoder, Field};
use super::request::{Head, are_trailers};
use super::stream::{Ending, Stream};

/// What a client sends first.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// What a client may send before it is told of more room, for each stream and for all.
const STREAM_WINDOW: i64 = 1 << 20;
const CONNECTION_WINDOW: i64 = 1 << 24;

/// How many frames that bring nothing a client may send, beyond those that others make up for.
const FLOOD_BUDGET: u32 = 1_000;

/// To look at so many streams costs as much as a frame that brings nothing.
const STREAMS_A_FRAME: usize = 1_000;

/// How many header blocks are remembered.
const BLOCKS_MAX: usize = 8;

/// A header block that has no end yet.
#[derive(Debug)]
struct OpenBlock {
    stream: u32,
    ends_stream: bool,
    bytes: Vec<u8>,
}

/// A header block that came before.
#[derive(Debug)]
struct KnownBlock {
    block: Bytes,
    /// Of the decoder's table.
    changes: u64,
    head: Rc<Head>,
}

/// Either the connection is over or one of its streams is.
enum Wrong {
    Connection(ErrorCode),
    Stream(u32, ErrorCode),
}

type Checked<T = ()> = Result<T, Wrong>;

const PROTOCOL: Wrong = Wrong::Connection(ErrorCode::ProtocolError);

/// A client's connection.
#[derive(Debug)]
pub struct Connection {
    limits: Limits,
    /// The client has said that it speaks HTTP/2; then, what it expects.
    has_preface: bool,
    has_settings: bool,
    decoder: Decoder,
    pub(super) encoder: Encoder,
    known: VecDeque<KnownBlock>,
    block: Option<OpenBlock>,
    pub(super) streams: BTreeMap<u32, Stream>,
    /// Streams that ended not long ago.
    pub(super) ended: VecDeque<(u32, Ending)>,
    /// The newest stream that the client began.
    pub(super) newest: u32,
    /// Streams with something to send that their windows allow.
    pub(super) waiting: VecDeque<u32>,
    /// What waits on all streams.
    pub(super) unsent_bytes: usize,
    receive_window: i64,
    pub(super) send_window: i64,
    /// The window that a new stream has for sending.
    first_window: i64,
    pub(super) flood_budget: u32,
    /// No further streams are served.
    pub(super) is_closing: bool,
    pub(super) is_over: bool,
    pub(super) output: Vec<u8>,
}

impl Connection {
    /// A connection that nobody has said anything on.
    pub fn new(limits: Limits) -> Connection {
        let mut output = Vec::new();
        let mut settings = vec![0, 4];
        settings.extend_from_slice(&(STREAM_WINDOW as u32).to_be_bytes());
        if limits.streams < u32::MAX {
            settings.extend_from_slice(&[0, 3]);
            settings.extend_from_slice(&limits.streams.to_be_bytes());
        }
        write(&mut output, Kind::Settings, 0, 0, &settings);
        let more = (CONNECTION_WINDOW - WINDOW) as u32;
        write(&mut output, Kind::WindowUpdate, 0, 0, &more.to_be_bytes());
        Connection {
            limits,
            has_preface: false,
            has_settings: false,
            decoder: Decoder::default(),
            encoder: Encoder::default(),
            known: VecDeque::new(),
            block: None,
            streams: BTreeMap::new(),
            ended: VecDeque::new(),
            newest: 0,
            waiting: VecDeque::new(),
            unsent_bytes: 0,
            receive_window: CONNECTION_WINDOW,
            send_window: WINDOW,
            first_window: WINDOW,
            flood_budget: FLOOD_BUDGET,
            is_closing: false,
            is_over: false,
            output,
        }
    }

    /// What is to be written to the socket. Whoever takes from it calls `resume`.
    pub fn output(&mut self) -> &mut Vec<u8> {
        &mut self.output
    }

    /// Whether the connection is to be closed once its output is written.
    pub fn is_over(&self) -> bool {
        self.is_over || self.is_closing && self.streams.is_empty()
    }

    /// How much of bodies waits for the client.
    pub fn unsent_bytes(&self) -> usize {
        self.unsent_bytes
    }

    /// How many requests have no whole answer.
    pub fn open_streams(&self) -> usize {
        self.streams.len()
    }

    /// Whether a request is still to be answered.
    pub fn is_open(&self, stream: u32) -> bool {
        self.streams.contains_key(&stream)
    }

    /// Takes whole frames from what was received.
    pub fn receive(&mut self, input: &mut BytesMut, events: &mut Vec<Event>) {
        while self.receive_one(input, events) {}
    }

    /// Takes a frame, if there is a whole one.
    pub fn receive_one(&mut self, input: &mut BytesMut, events: &mut Vec<Event>) -> bool {
        if self.is_over {
            input.clear();
            return false;
        }
        let taken = self.frame(input, events).or_else(|wrong| match wrong {
            Wrong::Stream(stream, code) => {
                if self.streams.contains_key(&stream) {
                    events.push(Event::Reset { stream });
                }
                self.reset(stream, code);
                // A client that has its streams reset costs as much as one that does so itself.
                if self.is_closing { Ok(true) } else { self.bear().map(|()| true) }
            }
            Wrong::Connection(_) => Err(wrong),
        });
        if let Err(Wrong::Connection(code) | Wrong::Stream(_, code)) = taken {
            self.fail(code, b"");
        }
        taken.unwrap_or(true)
    }

    /// Takes the next frame, if it is there.
    fn frame(&mut self, input: &mut BytesMut, events: &mut Vec<Event>) -> Checked<bool> {
        if !self.has_preface {
            let known = PREFACE.len().min(input.len());
            if input[..known] != PREFACE[..known] {
                return Err(PROTOCOL);
            }
            if known < PREFACE.len() {
                return Ok(false);
            }
            input.advance(PREFACE.len());
            self.has_preface = true;
        }
        let Some(head) = input.first_chunk::<HEAD_BYTES>() else { return Ok(false) };
        let head = FrameHead::read(head);
        if head.length > PAYLOAD_MAX {
            return Err(Wrong::Connection(ErrorCode::FrameSizeError));
        }
        if input.len() < HEAD_BYTES + head.length {
            return Ok(false);
        }
        input.advance(HEAD_BYTES);
        let payload = input.split_to(head.length).freeze();
        self.check_order(&head)?;
        match head.kind {
            Some(Kind::Data) => self.data(head, payload, events)?,
            Some(Kind::Headers) => self.headers(head, payload, events)?,
            Some(Kind::Continuation) => self.continuation(head, &payload, events)?,
            Some(Kind::Priority) => self.priority(head, &payload)?,
            Some(Kind::ResetStream) => self.reset_by_peer(head, &payload, events)?,
            Some(Kind::Settings) => self.settings(head, &payload, events)?,
            Some(Kind::Ping) => self.ping(head, &payload, events)?,
            Some(Kind::WindowUpdate) => self.window_update(head, &payload, events)?,
            Some(Kind::GoAway) if head.stream != 0 => return Err(PROTOCOL),
            // The client finishes what it began and closes the connection itself.
            Some(Kind::GoAway) => {}
            Some(Kind::PushPromise) => return Err(PROTOCOL),
            None => self.bear()?,
        }
        Ok(true)
    }

    /// Settings come first, and nothing comes between the parts of a header block.
    fn check_order(&mut self, head: &FrameHead) -> Checked {
        if !self.has_settings {
            let is_first = head.kind == Some(Kind::Settings) && !head.has(flag::ACK);
            self.has_settings = true;
            return if is_first { Ok(()) } else { Err(PROTOCOL) };
        }
        let expected = self.block.as_ref().map(|block| block.stream);
        let is_continued = head.kind == Some(Kind::Continuation);
        match expected {
            Some(stream) if !is_continued || stream != head.stream => Err(PROTOCOL),
            None if is_continued => Err(PROTOCOL),
            _ => Ok(()),
        }
    }

    /// A frame that brings nothing is borne as long as others make up for it.
    fn bear(&mut self) -> Checked {
        let calm = Wrong::Connection(ErrorCode::EnhanceYourCalm);
        self.flood_budget = self.flood_budget.checked_sub(1).ok_or(calm)?;
        Ok(())
    }

    /// The client did something useful.
    pub fn refill_flood_budget(&mut self) {
        self.flood_budget = (self.flood_budget + 4).min(FLOOD_BUDGET);
    }

    /// Why a frame for a stream that is not open is wrong; nothing if it only comes late.
    fn not_open(&self, stream: u32) -> Option<Wrong> {
        if stream == 0 || stream > self.newest || stream.is_multiple_of(2) {
            return Some(PROTOCOL);
        }
        match self.ended.iter().rev().find(|(id, _)| *id == stream) {
            Some((_, Ending::Done | Ending::ResetByPeer)) => {
                Some(Wrong::Connection(ErrorCode::StreamClosed))
            }
            // It was reset here, or ended so long ago that nobody knows how.
            _ => None,
        }
    }

    fn data(&mut self, head: FrameHead, payload: Bytes, events: &mut Vec<Event>) -> Checked {
        // Padding counts too, and so does what comes late.
        let taken = payload.len() as i64;
        self.receive_window -= taken;
        if self.receive_window < 0 {
            return Err(Wrong::Connection(ErrorCode::FlowControlError));
        }
        if self.receive_window < CONNECTION_WINDOW / 2 {
            let more = CONNECTION_WINDOW - self.receive_window;
            self.receive_window = CONNECTION_WINDOW;
            write(&mut self.output, Kind::WindowUpdate, 0, 0, &(more as u32).to_be_bytes());
        }
        let id = head.stream;
        if !self.streams.contains_key(&id) {
            return self.not_open(id).map_or(Ok(()), Err);
        }
        let data = unpad(head, payload)?;
        let is_last = head.has(flag::END_STREAM);
        match data.is_empty() && !is_last {
            true => self.bear()?,
            false => self.refill_flood_budget(),
        }
        let stream = self.streams.get_mut(&id).expect("it is open");
        if !stream.is_open {
            return Err(Wrong::Stream(id, ErrorCode::StreamClosed));
        }
        stream.receive_window -= taken;
        if stream.receive_window < 0 {
            return Err(Wrong::Stream(id, ErrorCode::FlowControlError));
        }
        if !is_last && stream.receive_window < STREAM_WINDOW / 2 {
            let more = STREAM_WINDOW - stream.receive_window;
            stream.receive_window = STREAM_WINDOW;
            write(&mut self.output, Kind::WindowUpdate, 0, id, &(more as u32).to_be_bytes());
        }
        if let Some(left) = &mut stream.left {
            *left = left.wrapping_sub(data.len() as u64);
        }
        self.end_body(id, is_last)?;
        events.push(Event::Data { stream: id, data, is_last });
        Ok(())
    }

    /// The client has said all that it has to say.
    fn end_body(&mut self, id: u32, is_last: bool) -> Checked {
        let Some(stream) = self.streams.get_mut(&id).filter(|_| is_last) else { return Ok(()) };
        stream.is_open = false;
        match stream.left {
            Some(1..) => Err(Wrong::Stream(id, ErrorCode::ProtocolError)),
            _ => Ok(()),
        }
    }

    fn headers(&mut self, head: FrameHead, payload: Bytes, events: &mut Vec<Event>) -> Checked {
        let mut block = unpad(head, payload)?;
        if head.has(flag::PRIORITY) {
            let parent = block.first_chunk::<5>().ok_or(PROTOCOL)?;
            let is_own = depends_on(parent) == head.stream;
            block.advance(5);
            if is_own {
                return Err(Wrong::Connection(ErrorCode::ProtocolError));
            }
        }
        let is_client = !head.stream.is_multiple_of(2);
        if !is_client {
            return Err(PROTOCOL);
        }
        let ends_stream = head.has(flag::END_STREAM);
        if head.has(flag::END_HEADERS) {
            return self.block(head.stream, ends_stream, block, events);
        }
        self.block = Some(OpenBlock { stream: head.stream, ends_stream, bytes: block.to_vec() });
        Ok(())
    }

    fn continuation(
        &mut self,
        head: FrameHead,
        payload: &[u8],
        events: &mut Vec<Event>,
    ) -> Checked {
        let mut block = self.block.take().expect("it was looked for");
        if payload.is_empty() {
            self.bear()?;
        }
        // Compressed, it takes no more than what it stands for, but for what is said in vain.
        if block.bytes.len() + payload.len() > self.limits.header_bytes {
            return Err(Wrong::Connection(ErrorCode::EnhanceYourCalm));
        }
        block.bytes.extend_from_slice(payload);
        if head.has(flag::END_HEADERS) {
            return self.block(block.stream, block.ends_stream, block.bytes.into(), events);
        }
        self.block = Some(block);
        Ok(())
    }

    /// A header block is whole: a request, or what follows its body.
    fn block(&mut self, id: u32, is_last: bool, block: Bytes, events: &mut Vec<Event>) -> Checked {
        if id > self.newest {
            return self.request(id, is_last, block, events);
        }
        // The table is kept right, whatever becomes of the fields.
        let (fields, _) = self.fields(&block)?;
        let Some(stream) = self.streams.get_mut(&id) else {
            let is_known = self.ended.iter().any(|(ended, _)| *ended == id);
            return if is_known { self.not_open(id).map_or(Ok(()), Err) } else { Err(PROTOCOL) };
        };
        if !stream.is_open {
            return Err(Wrong::Stream(id, ErrorCode::StreamClosed));
        }
        if !is_last || !are_trailers(&fields) {
            return Err(Wrong::Stream(id, ErrorCode::ProtocolError));
        }
        self.end_body(id, true)?;
        events.push(Event::Data { stream: id, data: Bytes::new(), is_last });
        Ok(())
    }

    fn fields(&mut self, block: &[u8]) -> Checked<(Vec<Field>, bool)> {
        let mut fields = Vec::new();
        let fits = self.decoder.decode(block, self.limits.header_bytes, &mut fields);
        let fits = fits.map_err(|_| Wrong::Connection(ErrorCode::CompressionError))?;
        Ok((fields, fits))
    }

    fn request(
        &mut self,
        id: u32,
        is_whole: bool,
        block: Bytes,
        events: &mut Vec<Event>,
    ) -> Checked {
        self.newest = id;
        let head = self.head(id, block)?;
        if self.is_closing || self.streams.len() >= self.limits.streams as usize {
            return Err(Wrong::Stream(id, ErrorCode::RefusedStream));
        }
        if is_whole && head.length.is_some_and(|length| length > 0) {
            return Err(Wrong::Stream(id, ErrorCode::ProtocolError));
        }
        let stream = Stream {
            is_open: !is_whole,
            receive_window: STREAM_WINDOW,
            send_window: self.first_window,
            queue: VecDeque::new(),
            is_waiting: false,
            left: head.length,
        };
        self.streams.insert(id, stream);
        events.push(Event::Request { stream: id, head, is_whole });
        Ok(())
    }

    /// What a request's block says. Clients send the same block again and again, which means the
    /// same as long as the table stays as it is.
    fn head(&mut self, id: u32, block: Bytes) -> Checked<Rc<Head>> {
        let changes = self.decoder.changes();
        let is_known = |known: &&KnownBlock| known.changes == changes && known.block == block;
        if let Some(known) = self.known.iter().find(is_known) {
            return Ok(Rc::clone(&known.head));
        }
        let (fields, fits) = self.fields(&block)?;
        let head = Head::of(fields).filter(|_| fits);
        let head = Rc::new(head.ok_or(Wrong::Stream(id, ErrorCode::ProtocolError))?);
        if self.decoder.changes() == changes && block.len() <= 256 {
            self.known.truncate(BLOCKS_MAX - 1);
            let block = Bytes::copy_from_slice(&block);
            self.known.push_front(KnownBlock { block, changes, head: Rc::clone(&head) });
        }
        Ok(head)
    }

    fn priority(&mut self, head: FrameHead, payload: &[u8]) -> Checked {
        self.bear()?;
        let size = Wrong::Stream(head.stream, ErrorCode::FrameSizeError);
        match (head.stream, payload.try_into()) {
            (0, _) => Err(PROTOCOL),
            (_, Err(_)) => Err(size),
            (stream, Ok(parent)) if depends_on(parent) == stream => {
                Err(Wrong::Stream(stream, ErrorCode::ProtocolError))
            }
            _ => Ok(()),
        }
    }

    fn reset_by_peer(
        &mut self,
        head: FrameHead,
        payload: &[u8],
        events: &mut Vec<Event>,
    ) -> Checked {
        let id = head.stream;
        if payload.len() != 4 {
            return Err(Wrong::Connection(ErrorCode::FrameSizeError));
        }
        if id == 0 || id > self.newest {
            return Err(PROTOCOL);
        }
        // Streams that are begun and given up at once cost as much as those that are served.
        self.bear()?;
        if self.streams.contains_key(&id) {
            self.close(id, Ending::ResetByPeer);
            events.push(Event::Reset { stream: id });
        }
        Ok(())
    }

    fn settings(&mut self, head: FrameHead, payload: &[u8], events: &mut Vec<Event>) -> Checked {
        if head.stream != 0 {
            return Err(PROTOCOL);
        }
        let is_ack = head.has(flag::ACK);
        if !payload.len().is_multiple_of(6) || is_ack && !payload.is_empty() {
            return Err(Wrong::Connection(ErrorCode::FrameSizeError));
        }
        if is_ack {
            return Ok(());
        }
        self.bear()?;
        let mut window = None;
        for setting in payload.chunks_exact(6) {
            let value = u32::from_be_bytes([setting[2], setting[3], setting[4], setting[5]]);
            match u16::from_be_bytes([setting[0], setting[1]]) {
                1 => self.encoder.limit(value),
                2 if value > 1 => return Err(PROTOCOL),
                4 if i64::from(value) > WINDOW_MAX => {
                    return Err(Wrong::Connection(ErrorCode::FlowControlError));
                }
                4 => window = Some(i64::from(value)),
                5 if value < PAYLOAD_MAX as u32 || value > PAYLOAD_LIMIT => return Err(PROTOCOL),
                // Larger frames would keep others waiting.
                _ => {}
            }
        }
        if let Some(window) = window {
            self.resize_windows(window)?;
        }
        write(&mut self.output, Kind::Settings, flag::ACK, 0, &[]);
        self.send_waiting(events);
        Ok(())
    }

    /// The window that streams begin with also moves those of streams that are open.
    fn resize_windows(&mut self, window: i64) -> Checked {
        let more = window - std::mem::replace(&mut self.first_window, window);
        if more == 0 {
            return Ok(());
        }
        // The more streams there are, the more it costs.
        (0..self.streams.len() / STREAMS_A_FRAME).try_for_each(|_| self.bear())?;
        let mut due = Vec::new();
        for (id, stream) in &mut self.streams {
            stream.send_window += more;
            if stream.send_window > WINDOW_MAX {
                return Err(Wrong::Connection(ErrorCode::FlowControlError));
            }
            due.push(*id);
        }
        due.into_iter().for_each(|id| self.wait(id));
        Ok(())
    }

    fn ping(&mut self, head: FrameHead, payload: &[u8], events: &mut Vec<Event>) -> Checked {
        if head.stream != 0 {
            return Err(PROTOCOL);
        }
        if payload.len() != 8 {
            return Err(Wrong::Connection(ErrorCode::FrameSizeError));
        }
        if !head.has(flag::ACK) {
            self.bear()?;
            write(&mut self.output, Kind::Ping, flag::ACK, 0, payload);
            events.push(Event::Ping);
        }
        Ok(())
    }

    fn window_update(
        &mut self,
        head: FrameHead,
        payload: &[u8],
        events: &mut Vec<Event>,
    ) -> Checked {
        let more: [u8; 4] =
            payload.try_into().map_err(|_| Wrong::Connection(ErrorCode::FrameSizeError))?;
        let more = i64::from(u32::from_be_bytes(more) & 0x7fff_ffff);
        let id = head.stream;
        if id == 0 {
            self.send_window += more;
            if more == 0 {
                return Err(PROTOCOL);
            }
            if self.send_window > WINDOW_MAX {
                return Err(Wrong::Connection(ErrorCode::FlowControlError));
            }
        } else if let Some(stream) = self.streams.get_mut(&id) {
            stream.send_window += more;
            if more == 0 {
                return Err(Wrong::Stream(id, ErrorCode::ProtocolError));
            }
            if stream.send_window > WINDOW_MAX {
                return Err(Wrong::Stream(id, ErrorCode::FlowControlError));
            }
            self.wait(id);
        } else if id > self.newest {
            return Err(PROTOCOL);
        }
        self.send_waiting(events);
        Ok(())
    }
}

/// The stream that another is said to depend on.
fn depends_on(priority: &[u8; 5]) -> u32 {
    u32::from_be_bytes([priority[0], priority[1], priority[2], priority[3]]) & 0x7fff_ffff
}

/// A payload without its padding.
fn unpad(head: FrameHead, mut payload: Bytes) -> Checked<Bytes> {
    if head.stream == 0 {
        return Err(PROTOCOL);
    }
    if head.has(flag::PADDED) {
        let padding = usize::from(*payload.first().ok_or(PROTOCOL)?);
        payload.advance(1);
        let length = payload.len().checked_sub(padding).ok_or(PROTOCOL)?;
        payload.truncate(length);
    }
    Ok(payload)
}
