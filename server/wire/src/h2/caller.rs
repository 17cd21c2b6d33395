//! The client's side of HTTP/2 (RFC 9113), as far as gRPC needs one: requests in, bytes out; bytes
//! in, answers out. What the server sends is told as it comes, and room is made for more when
//! whoever reads says so.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes, BytesMut};

use super::connection::PREFACE;
use super::frame::{ErrorCode, HEAD_BYTES, Head, Kind, PAYLOAD_MAX, WINDOW, flag, write};
use super::hpack::{Decoder, Encoder, Field, Fields};

/// The server is told of more room on the connection whenever it has used up so much.
const WINDOW_UPDATE_THRESHOLD: u32 = WINDOW as u32 / 4;

/// What a server said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// It speaks HTTP/2.
    Ready,
    /// The header fields that an answer begins or ends with.
    Fields {
        /// Its stream.
        stream: u32,
        /// As they came.
        fields: Vec<Field>,
        /// Nothing follows.
        is_last: bool,
    },
    /// A part of an answer's body.
    Data {
        /// Its stream.
        stream: u32,
        /// The part.
        data: Bytes,
        /// Nothing follows.
        is_last: bool,
    },
    /// A stream ended at once.
    Reset {
        /// Which.
        stream: u32,
        /// Why, by a number of section 7.
        code: u32,
    },
    /// Requests behind this stream were not heard, and none will be.
    GoAway {
        /// The last one that was.
        last: u32,
    },
}

/// The server broke a rule, in these words.
pub type Broken = &'static str;

/// A request that has no whole answer.
#[derive(Debug)]
struct Asked {
    /// What the server takes before it says that it takes more.
    window: i64,
    unsent: BytesMut,
    /// Nothing follows what is unsent.
    is_whole: bool,
}

/// A client's connection.
#[derive(Debug)]
pub struct Caller {
    decoder: Decoder,
    encoder: Encoder,
    input: BytesMut,
    output: Vec<u8>,
    /// The server has said its settings.
    is_ready: bool,
    /// Header fields without an end: their stream, whether they are its last, and themselves.
    block: Option<(u32, bool, Vec<u8>)>,
    asked: BTreeMap<u32, Asked>,
    next: u32,
    window: i64,
    /// Of a new stream.
    first_window: i64,
    /// What was received and the server was not told of.
    unacknowledged: u32,
}

impl Caller {
    /// A connection on which nothing was said. The server may send so many bytes of an answer
    /// before it is told of more room.
    pub fn new(window_bytes: u32) -> Caller {
        let mut output = PREFACE.to_vec();
        let mut settings = vec![0, 2, 0, 0, 0, 0, 0, 4];
        settings.extend_from_slice(&window_bytes.to_be_bytes());
        write(&mut output, Kind::Settings, 0, 0, &settings);
        Caller {
            decoder: Decoder::default(),
            encoder: Encoder::default(),
            input: BytesMut::new(),
            output,
            is_ready: false,
            block: None,
            asked: BTreeMap::new(),
            next: 1,
            window: WINDOW,
            first_window: WINDOW,
            unacknowledged: 0,
        }
    }

    /// What is to be sent.
    pub fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.output)
    }

    /// Begins a request; returns its stream.
    pub fn begin(&mut self, fields: &Fields) -> u32 {
        let stream = self.next;
        self.next += 2;
        let mut block = Vec::new();
        self.encoder.encode(fields, &mut block);
        let (mut kind, mut parts) = (Kind::Headers, block.chunks(PAYLOAD_MAX).peekable());
        while let Some(part) = parts.next() {
            let flags = if parts.peek().is_none() { flag::END_HEADERS } else { 0 };
            write(&mut self.output, kind, flags, stream, part);
            kind = Kind::Continuation;
        }
        let asked = Asked { window: self.first_window, unsent: BytesMut::new(), is_whole: false };
        self.asked.insert(stream, asked);
        stream
    }

    /// Says more of a request, as far as the server takes it now.
    pub fn say(&mut self, stream: u32, data: &[u8], is_last: bool) {
        if let Some(asked) = self.asked.get_mut(&stream) {
            asked.unsent.extend_from_slice(data);
            asked.is_whole = is_last;
            self.send();
        }
    }

    /// Waits for an answer no longer.
    pub fn give_up(&mut self, stream: u32) {
        if self.asked.remove(&stream).is_some() {
            let code = (ErrorCode::Cancel as u32).to_be_bytes();
            write(&mut self.output, Kind::ResetStream, 0, stream, &code);
        }
    }

    /// Makes room for more of an answer.
    pub fn make_room(&mut self, stream: u32, bytes: u32) {
        if bytes > 0 && self.asked.contains_key(&stream) {
            write(&mut self.output, Kind::WindowUpdate, 0, stream, &bytes.to_be_bytes());
        }
    }

    /// Takes what was received.
    pub fn receive(&mut self, bytes: &[u8], answers: &mut Vec<Answer>) -> Result<(), Broken> {
        self.input.extend_from_slice(bytes);
        while let Some(head) = self.input.first_chunk::<HEAD_BYTES>() {
            let head = Head::read(head);
            if head.length > PAYLOAD_MAX {
                return Err("a frame is too long");
            }
            if self.input.len() < HEAD_BYTES + head.length {
                break;
            }
            self.input.advance(HEAD_BYTES);
            let payload = self.input.split_to(head.length).freeze();
            self.frame(head, payload, answers)?;
        }
        Ok(())
    }

    fn frame(
        &mut self,
        head: Head,
        payload: Bytes,
        answers: &mut Vec<Answer>,
    ) -> Result<(), Broken> {
        let (id, is_last) = (head.stream, head.has(flag::END_STREAM));
        if !self.is_ready && head.kind != Some(Kind::Settings) {
            return Err("settings do not come first");
        }
        if self.block.is_some() != (head.kind == Some(Kind::Continuation)) {
            return Err("something stands between header fields");
        }
        match head.kind {
            Some(Kind::Data) => self.data(id, payload, is_last, answers),
            Some(Kind::Headers) => {
                self.block = Some((id, is_last, payload.to_vec()));
                if head.has(flag::END_HEADERS) { self.fields(answers) } else { Ok(()) }
            }
            Some(Kind::Continuation) => {
                let block = self.block.as_mut().expect("it was looked for");
                block.2.extend_from_slice(&payload);
                if head.has(flag::END_HEADERS) { self.fields(answers) } else { Ok(()) }
            }
            Some(Kind::ResetStream) => {
                let code = number(&payload)?;
                if self.asked.remove(&id).is_some() {
                    answers.push(Answer::Reset { stream: id, code });
                }
                Ok(())
            }
            Some(Kind::Settings) if !head.has(flag::ACK) => self.settings(&payload, answers),
            Some(Kind::Ping) if !head.has(flag::ACK) => {
                write(&mut self.output, Kind::Ping, flag::ACK, 0, &payload);
                Ok(())
            }
            Some(Kind::GoAway) => {
                answers.push(Answer::GoAway { last: number(&payload)? });
                Ok(())
            }
            Some(Kind::WindowUpdate) => {
                let more = i64::from(number(&payload)?);
                match self.asked.get_mut(&id) {
                    Some(asked) => asked.window += more,
                    None if id == 0 => self.window += more,
                    None => {}
                }
                self.send();
                Ok(())
            }
            Some(Kind::PushPromise) => Err("nobody asked for a push"),
            Some(Kind::Settings | Kind::Ping | Kind::Priority) | None => Ok(()),
        }
    }

    fn data(
        &mut self,
        id: u32,
        data: Bytes,
        is_last: bool,
        answers: &mut Vec<Answer>,
    ) -> Result<(), Broken> {
        self.unacknowledged += data.len() as u32;
        if self.unacknowledged >= WINDOW_UPDATE_THRESHOLD {
            let told = std::mem::take(&mut self.unacknowledged).to_be_bytes();
            write(&mut self.output, Kind::WindowUpdate, 0, 0, &told);
        }
        if id == 0 || id >= self.next {
            return Err("nobody asked on that stream");
        }
        if self.is_awaited(id, is_last) {
            answers.push(Answer::Data { stream: id, data, is_last });
        }
        Ok(())
    }

    /// Whether somebody waits for what comes on a stream. Nobody does behind its end.
    fn is_awaited(&mut self, id: u32, is_last: bool) -> bool {
        if is_last { self.asked.remove(&id).is_some() } else { self.asked.contains_key(&id) }
    }

    fn fields(&mut self, answers: &mut Vec<Answer>) -> Result<(), Broken> {
        let Some((stream, is_last, block)) = self.block.take() else { return Ok(()) };
        let mut fields = Vec::new();
        let read = self.decoder.decode(&block, usize::MAX, &mut fields);
        read.map_err(|_| "header fields cannot be read")?;
        if self.is_awaited(stream, is_last) {
            answers.push(Answer::Fields { stream, fields, is_last });
        }
        Ok(())
    }

    fn settings(&mut self, payload: &[u8], answers: &mut Vec<Answer>) -> Result<(), Broken> {
        let (settings, rest) = payload.as_chunks::<6>();
        if !rest.is_empty() {
            return Err("settings have a wrong length");
        }
        for [high, low, value @ ..] in settings {
            let value = u32::from_be_bytes(*value);
            match u16::from_be_bytes([*high, *low]) {
                1 => self.encoder.limit(value),
                4 => {
                    let more = i64::from(value) - self.first_window;
                    self.first_window = value.into();
                    self.asked.values_mut().for_each(|asked| asked.window += more);
                }
                _ => {}
            }
        }
        write(&mut self.output, Kind::Settings, flag::ACK, 0, &[]);
        if !std::mem::replace(&mut self.is_ready, true) {
            answers.push(Answer::Ready);
        }
        self.send();
        Ok(())
    }

    /// Sends what the server takes, the oldest request first.
    fn send(&mut self) {
        for (id, asked) in &mut self.asked {
            while !asked.unsent.is_empty() {
                let room = asked.window.min(self.window).clamp(0, PAYLOAD_MAX as i64) as usize;
                if room == 0 {
                    break;
                }
                let part = asked.unsent.split_to(room.min(asked.unsent.len()));
                (asked.window, self.window) =
                    (asked.window - part.len() as i64, self.window - part.len() as i64);
                let ends = asked.is_whole && asked.unsent.is_empty();
                let flags = if ends { flag::END_STREAM } else { 0 };
                write(&mut self.output, Kind::Data, flags, *id, &part);
            }
        }
    }
}

/// The first number of a payload.
fn number(payload: &[u8]) -> Result<u32, Broken> {
    let number = payload.first_chunk().ok_or("a frame is too short")?;
    Ok(u32::from_be_bytes(*number) & 0x7fff_ffff)
}
