//! An HTTP/2 server connection: turns received frames into events and reply frames.
//!
//! Long because it is one state machine, with a handler for each kind of frame.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use bytes::{Buf, Bytes, BytesMut};

use super::event::{Event, Limits};
use super::frame::{
    ErrorCode, FRAME_SIZE_SETTING_MAX, HEAD_BYTES, Head as FrameHead, Kind, PAYLOAD_MAX,
    PRIORITY_BYTES, WINDOW, WINDOW_MAX, flag, read_settings, read_u31, setting, write,
    write_settings, write_window_update,
};
use super::hpack::{Decoder, Encoder, Field};
use super::request::{Head, are_trailers};
use super::stream::{Ending, Stream};

/// The client connection preface.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The receive windows of each stream and of the connection. Each is refilled as soon as half of it
/// is used, so it limits the data in flight, but not the data that the layer above buffers.
const STREAM_WINDOW: i64 = 1 << 20;
const CONNECTION_WINDOW: i64 = 1 << 24;

/// How many unproductive frames a client may send before its connection fails. Such frames, for
/// example pings, resets and empty data, cost the server work without advancing a request. Useful
/// traffic refills the budget.
const FLOOD_BUDGET: u32 = 1_000;

/// What a useful frame adds to the flood budget. This is a chosen margin: a higher value tolerates
/// more pings and resets between calls, from honest and hostile clients alike.
const FLOOD_REFILL: u32 = 4;

/// A change of the initial window size visits every open stream. For each this many streams, it is
/// charged to the flood budget like one more unproductive frame.
const STREAMS_PER_FRAME: usize = 1_000;

/// The number of decoded header blocks to cache. A client repeats about one block for each method
/// that it calls, and every request searches the cache linearly.
const BLOCKS_MAX: usize = 8;

/// A repeated header block consists of table indexes, so a longer block is not worth caching.
const CACHED_BLOCK_BYTES_MAX: usize = 256;

/// A header block that awaits CONTINUATION frames.
#[derive(Debug)]
struct OpenBlock {
    stream: u32,
    ends_stream: bool,
    bytes: Vec<u8>,
}

/// A cached header block.
#[derive(Debug)]
struct KnownBlock {
    block: Bytes,
    /// The change count of the decoder's table when the block was decoded.
    changes: u64,
    head: Rc<Head>,
}

/// A connection error or a stream error.
enum Violation {
    Connection(ErrorCode),
    Stream(u32, ErrorCode),
}

type Checked<T = ()> = Result<T, Violation>;

const FRAME_SIZE: Violation = Violation::Connection(ErrorCode::FrameSizeError);
const FLOW_CONTROL: Violation = Violation::Connection(ErrorCode::FlowControlError);
const PROTOCOL: Violation = Violation::Connection(ErrorCode::ProtocolError);

/// A client's connection.
#[derive(Debug)]
pub struct Connection {
    limits: Limits,
    /// Whether the client's preface has arrived.
    has_preface: bool,
    /// Whether the SETTINGS frame that must follow the preface has arrived.
    has_settings: bool,
    decoder: Decoder,
    pub(super) encoder: Encoder,
    known_blocks: VecDeque<KnownBlock>,
    open_block: Option<OpenBlock>,
    pub(super) streams: BTreeMap<u32, Stream>,
    /// Recently closed streams.
    pub(super) ended: VecDeque<(u32, Ending)>,
    /// The highest stream id that the client has opened.
    pub(super) newest: u32,
    /// The stream id in the first GOAWAY frame. A later GOAWAY must not name a higher one (RFC
    /// 9113, section 6.8), although refused streams still raise `newest`.
    pub(super) go_away_stream: Option<u32>,
    /// Streams that have output and enough stream window to send.
    pub(super) waiting: VecDeque<u32>,
    /// Body bytes queued on all streams.
    pub(super) unsent_bytes: usize,
    receive_window: i64,
    pub(super) send_window: i64,
    /// The initial send window of a new stream.
    initial_window: i64,
    pub(super) flood_budget: u32,
    /// New streams are refused.
    pub(super) is_closing: bool,
    /// A connection error has occurred, and further input is discarded.
    pub(super) has_failed: bool,
    pub(super) output: Vec<u8>,
}

impl Connection {
    /// Creates a connection and queues the server's SETTINGS.
    pub fn new(limits: Limits) -> Connection {
        let mut output = Vec::new();
        let mut settings = vec![(setting::INITIAL_WINDOW_SIZE, STREAM_WINDOW as u32)];
        if limits.streams < u32::MAX {
            settings.push((setting::MAX_CONCURRENT_STREAMS, limits.streams));
        }
        write_settings(&mut output, &settings);
        write_window_update(&mut output, 0, (CONNECTION_WINDOW - WINDOW) as u32);
        Connection {
            limits,
            has_preface: false,
            has_settings: false,
            decoder: Decoder::default(),
            encoder: Encoder::default(),
            known_blocks: VecDeque::new(),
            open_block: None,
            streams: BTreeMap::new(),
            ended: VecDeque::new(),
            newest: 0,
            go_away_stream: None,
            waiting: VecDeque::new(),
            unsent_bytes: 0,
            receive_window: CONNECTION_WINDOW,
            send_window: WINDOW,
            initial_window: WINDOW,
            flood_budget: FLOOD_BUDGET,
            is_closing: false,
            has_failed: false,
            output,
        }
    }

    /// Bytes to write to the socket. Call `resume` after writing any.
    pub fn output(&mut self) -> &mut Vec<u8> {
        &mut self.output
    }

    /// Whether the connection is to be closed once its output is written.
    pub fn is_over(&self) -> bool {
        self.has_failed || self.is_closing && self.streams.is_empty()
    }

    /// Body bytes queued for the client.
    pub fn unsent_bytes(&self) -> usize {
        self.unsent_bytes
    }

    /// The number of requests whose response is not complete.
    pub fn open_streams(&self) -> usize {
        self.streams.len()
    }

    /// Whether a request is still to be answered.
    pub fn is_open(&self, stream: u32) -> bool {
        self.streams.contains_key(&stream)
    }

    /// Processes all complete frames in `input`.
    pub fn receive(&mut self, input: &mut BytesMut, events: &mut Vec<Event>) {
        while self.receive_one(input, events) {}
    }

    /// Processes one frame. Returns false if none is complete, or the connection had failed before.
    pub fn receive_one(&mut self, input: &mut BytesMut, events: &mut Vec<Event>) -> bool {
        if self.has_failed {
            input.clear();
            return false;
        }
        assert!((0..=WINDOW_MAX).contains(&self.send_window), "the send window is within bounds");
        assert!(
            (CONNECTION_WINDOW / 2..=CONNECTION_WINDOW).contains(&self.receive_window),
            "the receive window is refilled when half of it is used"
        );
        let code = match self.frame(input, events) {
            Ok(is_complete) => return is_complete,
            Err(Violation::Connection(code)) => code,
            Err(Violation::Stream(stream, code)) => {
                if self.streams.contains_key(&stream) {
                    events.push(Event::Reset { stream });
                }
                self.reset(stream, code);
                // A client that provokes resets is charged like one that sends them. During
                // shutdown, the server refuses every new stream, which is not the client's fault.
                if self.is_closing || self.charge_flood_budget().is_ok() {
                    return true;
                }
                ErrorCode::EnhanceYourCalm
            }
        };
        self.fail(code, b"");
        true
    }

    /// Parses and dispatches the next frame, if it is complete.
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
            return Err(FRAME_SIZE);
        }
        if input.len() < HEAD_BYTES + head.length {
            return Ok(false);
        }
        input.advance(HEAD_BYTES);
        let payload = input.split_to(head.length).freeze();
        self.check_order(&head)?;
        // Only SETTINGS passes that check as the first frame.
        self.has_settings = true;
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
            // The client finishes its open streams and closes the connection itself.
            Some(Kind::GoAway) => {}
            Some(Kind::PushPromise) => return Err(PROTOCOL),
            None => self.charge_flood_budget()?,
        }
        Ok(true)
    }

    /// SETTINGS must come first, and the frames of a header block must be contiguous.
    fn check_order(&self, head: &FrameHead) -> Checked {
        if !self.has_settings {
            let is_first = head.kind == Some(Kind::Settings) && !head.has(flag::ACK);
            return if is_first { Ok(()) } else { Err(PROTOCOL) };
        }
        let expected = self.open_block.as_ref().map(|block| block.stream);
        let is_continued = head.kind == Some(Kind::Continuation);
        match expected {
            Some(stream) if !is_continued || stream != head.stream => Err(PROTOCOL),
            None if is_continued => Err(PROTOCOL),
            _ => Ok(()),
        }
    }

    /// Charges an unproductive frame to the flood budget. Fails once the budget is spent.
    fn charge_flood_budget(&mut self) -> Checked {
        let calm = Violation::Connection(ErrorCode::EnhanceYourCalm);
        self.flood_budget = self.flood_budget.checked_sub(1).ok_or(calm)?;
        Ok(())
    }

    /// Credits the flood budget for useful traffic.
    pub fn refill_flood_budget(&mut self) {
        self.flood_budget = (self.flood_budget + FLOOD_REFILL).min(FLOOD_BUDGET);
    }

    /// Checks a frame on a stream that is not open. It passes if it is just late.
    fn check_late(&self, stream: u32) -> Checked {
        if stream == 0 || stream > self.newest || stream.is_multiple_of(2) {
            return Err(PROTOCOL);
        }
        match self.ended.iter().rev().find(|(id, _)| *id == stream) {
            Some((_, Ending::Done | Ending::ResetByPeer)) => {
                Err(Violation::Connection(ErrorCode::StreamClosed))
            }
            // The server reset the stream, or it closed too long ago to be remembered.
            _ => Ok(()),
        }
    }

    fn data(&mut self, head: FrameHead, payload: Bytes, events: &mut Vec<Event>) -> Checked {
        // Padding and late frames count against the window too.
        let taken = payload.len() as i64;
        self.receive_window -= taken;
        if self.receive_window < 0 {
            return Err(FLOW_CONTROL);
        }
        if self.receive_window < CONNECTION_WINDOW / 2 {
            let more = CONNECTION_WINDOW - self.receive_window;
            self.receive_window = CONNECTION_WINDOW;
            write_window_update(&mut self.output, 0, more as u32);
        }
        let id = head.stream;
        if !self.streams.contains_key(&id) {
            return self.check_late(id);
        }
        let data = unpad(head, payload)?;
        let is_last = head.has(flag::END_STREAM);
        if data.is_empty() && !is_last {
            self.charge_flood_budget()?;
        } else {
            self.refill_flood_budget();
        }
        let stream = self.streams.get_mut(&id).expect("it is open");
        if !stream.is_receiving {
            return Err(Violation::Stream(id, ErrorCode::StreamClosed));
        }
        assert!(
            (STREAM_WINDOW / 2..=STREAM_WINDOW).contains(&stream.receive_window),
            "an open stream's receive window is refilled when half of it is used"
        );
        stream.receive_window -= taken;
        if stream.receive_window < 0 {
            return Err(Violation::Stream(id, ErrorCode::FlowControlError));
        }
        if !is_last && stream.receive_window < STREAM_WINDOW / 2 {
            let more = STREAM_WINDOW - stream.receive_window;
            stream.receive_window = STREAM_WINDOW;
            write_window_update(&mut self.output, id, more as u32);
        }
        if let Some(left) = &mut stream.body_bytes_left {
            // The length is checked only when the body ends. The subtraction wraps if the body is
            // too long, so `left` is zero then only if the body had exactly the announced length.
            *left = left.wrapping_sub(data.len() as u64);
        }
        if is_last {
            self.end_body(id)?;
        }
        events.push(Event::Data { stream: id, data, is_last });
        Ok(())
    }

    /// Half-closes the stream, and checks the body against `content-length`.
    fn end_body(&mut self, id: u32) -> Checked {
        let stream = self.streams.get_mut(&id).expect("only an open stream has a body");
        assert!(stream.is_receiving, "a request ends once");
        stream.is_receiving = false;
        match stream.body_bytes_left {
            Some(1..) => Err(Violation::Stream(id, ErrorCode::ProtocolError)),
            _ => Ok(()),
        }
    }

    fn headers(&mut self, head: FrameHead, payload: Bytes, events: &mut Vec<Event>) -> Checked {
        assert!(self.open_block.is_none(), "header blocks are not interleaved");
        let mut block = unpad(head, payload)?;
        if head.has(flag::PRIORITY) {
            let parent = block.first_chunk().ok_or(PROTOCOL)?;
            if depends_on(parent) == head.stream {
                return Err(PROTOCOL);
            }
            block.advance(PRIORITY_BYTES);
        }
        // A client's streams have odd IDs.
        if head.stream.is_multiple_of(2) {
            return Err(PROTOCOL);
        }
        let ends_stream = head.has(flag::END_STREAM);
        if head.has(flag::END_HEADERS) {
            return self.complete_block(head.stream, ends_stream, block, events);
        }
        self.open_block =
            Some(OpenBlock { stream: head.stream, ends_stream, bytes: block.to_vec() });
        Ok(())
    }

    fn continuation(
        &mut self,
        head: FrameHead,
        payload: &[u8],
        events: &mut Vec<Event>,
    ) -> Checked {
        let mut block = self.open_block.take().expect("`check_order` has found an open block");
        assert_eq!(block.stream, head.stream, "a header block stays on its stream");
        if payload.is_empty() {
            self.charge_flood_budget()?;
        }
        // Unless encoded wastefully, a block is no larger than its decoded fields.
        if block.bytes.len() + payload.len() > self.limits.header_bytes {
            return Err(Violation::Connection(ErrorCode::EnhanceYourCalm));
        }
        block.bytes.extend_from_slice(payload);
        if head.has(flag::END_HEADERS) {
            return self.complete_block(
                block.stream,
                block.ends_stream,
                block.bytes.into(),
                events,
            );
        }
        self.open_block = Some(block);
        Ok(())
    }

    /// Handles a complete header block: request headers or trailers.
    fn complete_block(
        &mut self,
        id: u32,
        is_last: bool,
        block: Bytes,
        events: &mut Vec<Event>,
    ) -> Checked {
        if id > self.newest {
            return self.request(id, is_last, block, events);
        }
        // Always decode, to keep the HPACK table in sync.
        let fields = self.decode_fields(&block)?;
        let Some(stream) = self.streams.get_mut(&id) else {
            // Unless the stream has ended recently, the client is opening a stream whose ID does
            // not ascend, which section 5.1.1 of RFC 9113 forbids.
            let is_known = self.ended.iter().any(|(ended, _)| *ended == id);
            return if is_known { self.check_late(id) } else { Err(PROTOCOL) };
        };
        if !stream.is_receiving {
            return Err(Violation::Stream(id, ErrorCode::StreamClosed));
        }
        if !is_last || !fields.is_some_and(|fields| are_trailers(&fields)) {
            return Err(Violation::Stream(id, ErrorCode::ProtocolError));
        }
        self.end_body(id)?;
        events.push(Event::Data { stream: id, data: Bytes::new(), is_last });
        Ok(())
    }

    /// Decodes a header block. Returns `None` if its fields exceed `Limits::header_bytes`.
    fn decode_fields(&mut self, block: &[u8]) -> Checked<Option<Vec<Field>>> {
        let mut fields = Vec::new();
        let fits = self.decoder.decode(block, self.limits.header_bytes, &mut fields);
        let fits = fits.map_err(|_| Violation::Connection(ErrorCode::CompressionError))?;
        Ok(fits.then_some(fields))
    }

    fn request(
        &mut self,
        id: u32,
        is_whole: bool,
        block: Bytes,
        events: &mut Vec<Event>,
    ) -> Checked {
        assert!(id > self.newest && id % 2 == 1, "a client's streams are odd, and ascend");
        self.newest = id;
        let head = self.decode_head(id, block)?;
        if self.is_closing || self.streams.len() >= self.limits.streams as usize {
            return Err(Violation::Stream(id, ErrorCode::RefusedStream));
        }
        if is_whole && head.length.is_some_and(|length| length > 0) {
            return Err(Violation::Stream(id, ErrorCode::ProtocolError));
        }
        let stream = Stream {
            is_receiving: !is_whole,
            receive_window: STREAM_WINDOW,
            send_window: self.initial_window,
            queue: VecDeque::new(),
            is_scheduled: false,
            body_bytes_left: head.length,
        };
        self.streams.insert(id, stream);
        events.push(Event::Request { stream: id, head, is_whole });
        Ok(())
    }

    /// Decodes request headers through a cache. Clients repeat the same block, which decodes
    /// identically while the HPACK table is unchanged.
    fn decode_head(&mut self, id: u32, block: Bytes) -> Checked<Rc<Head>> {
        let changes = self.decoder.changes();
        let is_known = |known: &&KnownBlock| known.changes == changes && known.block == block;
        if let Some(known) = self.known_blocks.iter().find(is_known) {
            return Ok(Rc::clone(&known.head));
        }
        let head = self.decode_fields(&block)?.and_then(Head::of);
        let head = Rc::new(head.ok_or(Violation::Stream(id, ErrorCode::ProtocolError))?);
        // A block that changed the table must be decoded every time.
        if self.decoder.changes() == changes && block.len() <= CACHED_BLOCK_BYTES_MAX {
            self.known_blocks.truncate(BLOCKS_MAX - 1);
            let block = Bytes::copy_from_slice(&block);
            self.known_blocks.push_front(KnownBlock { block, changes, head: Rc::clone(&head) });
        }
        Ok(head)
    }

    fn priority(&mut self, head: FrameHead, payload: &[u8]) -> Checked {
        self.charge_flood_budget()?;
        let size = Violation::Stream(head.stream, ErrorCode::FrameSizeError);
        match (head.stream, payload.try_into()) {
            (0, _) => Err(PROTOCOL),
            (_, Err(_)) => Err(size),
            (stream, Ok(parent)) if depends_on(parent) == stream => {
                Err(Violation::Stream(stream, ErrorCode::ProtocolError))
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
            return Err(FRAME_SIZE);
        }
        if id == 0 || id > self.newest {
            return Err(PROTOCOL);
        }
        // Rapid reset: a stream that is cancelled at once costs as much as one that is served.
        self.charge_flood_budget()?;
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
        let settings = read_settings(payload).ok_or(FRAME_SIZE)?;
        if head.has(flag::ACK) {
            return if payload.is_empty() { Ok(()) } else { Err(FRAME_SIZE) };
        }
        self.charge_flood_budget()?;
        let mut window = None;
        for (identifier, value) in settings {
            match identifier {
                setting::HEADER_TABLE_SIZE => self.encoder.limit(value),
                setting::ENABLE_PUSH if value > 1 => return Err(PROTOCOL),
                setting::INITIAL_WINDOW_SIZE if i64::from(value) > WINDOW_MAX => {
                    return Err(FLOW_CONTROL);
                }
                setting::INITIAL_WINDOW_SIZE => window = Some(i64::from(value)),
                setting::MAX_FRAME_SIZE
                    if value < PAYLOAD_MAX as u32 || value > FRAME_SIZE_SETTING_MAX =>
                {
                    return Err(PROTOCOL);
                }
                // A larger maximum frame size is ignored: such frames would delay other streams.
                _ => {}
            }
        }
        if let Some(window) = window {
            self.resize_windows(window)?;
        }
        write(&mut self.output, Kind::Settings, flag::ACK, 0, &[]);
        self.resume(events);
        Ok(())
    }

    /// Applies a new initial window size, which also adjusts the windows of open streams.
    fn resize_windows(&mut self, window: i64) -> Checked {
        let more = window - self.initial_window;
        self.initial_window = window;
        if more == 0 {
            return Ok(());
        }
        // The cost grows with the number of streams.
        for _ in 0..self.streams.len() / STREAMS_PER_FRAME {
            self.charge_flood_budget()?;
        }
        let mut due = Vec::new();
        for (id, stream) in &mut self.streams {
            stream.send_window += more;
            if stream.send_window > WINDOW_MAX {
                return Err(FLOW_CONTROL);
            }
            due.push(*id);
        }
        for id in due {
            self.schedule(id);
        }
        Ok(())
    }

    fn ping(&mut self, head: FrameHead, payload: &[u8], events: &mut Vec<Event>) -> Checked {
        if head.stream != 0 {
            return Err(PROTOCOL);
        }
        if payload.len() != 8 {
            return Err(FRAME_SIZE);
        }
        if !head.has(flag::ACK) {
            self.charge_flood_budget()?;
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
        let more = i64::from(read_u31(payload.try_into().map_err(|_| FRAME_SIZE)?));
        let id = head.stream;
        if id == 0 {
            self.send_window += more;
            if more == 0 {
                return Err(PROTOCOL);
            }
            if self.send_window > WINDOW_MAX {
                return Err(FLOW_CONTROL);
            }
        } else if let Some(stream) = self.streams.get_mut(&id) {
            stream.send_window += more;
            if more == 0 {
                return Err(Violation::Stream(id, ErrorCode::ProtocolError));
            }
            if stream.send_window > WINDOW_MAX {
                return Err(Violation::Stream(id, ErrorCode::FlowControlError));
            }
            self.schedule(id);
        } else if id > self.newest {
            return Err(PROTOCOL);
        }
        self.resume(events);
        Ok(())
    }
}

/// The stream dependency in a priority field.
fn depends_on(&[dependency @ .., _weight]: &[u8; PRIORITY_BYTES]) -> u32 {
    read_u31(dependency)
}

/// A payload without its padding.
fn unpad(head: FrameHead, payload: Bytes) -> Checked<Bytes> {
    if head.stream == 0 {
        return Err(PROTOCOL);
    }
    head.unpad(payload).ok_or(PROTOCOL)
}
