//! The subset of an HTTP/2 client (RFC 9113) that gRPC needs, without I/O. Response data is
//! delivered as it arrives; the application replenishes stream windows explicitly.
//!
//! The client does not observe the server's limit on concurrent streams: the server refuses the
//! excess.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};

use super::connection::PREFACE;
use super::frame::{
    ErrorCode, Kind, PAYLOAD_MAX, WINDOW, flag, read_settings, setting, write, write_header_block,
    write_settings, write_window_update,
};
use super::frames::{Broken, Frame, Frames};
use super::hpack::{Encoder, Field, Fields};

/// A connection-level window update is sent after receiving this many bytes.
const WINDOW_UPDATE_THRESHOLD: u32 = WINDOW as u32 / 4;

/// An event received from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The server's first SETTINGS frame arrived.
    Ready,
    /// Response headers or trailers.
    Fields {
        /// The stream id.
        stream: u32,
        /// The fields, in the order received.
        fields: Vec<Field>,
        /// Whether this ends the stream.
        is_last: bool,
    },
    /// A chunk of a response body.
    Data {
        /// The stream id.
        stream: u32,
        /// The chunk.
        data: Bytes,
        /// Whether this ends the stream.
        is_last: bool,
    },
    /// The server reset a stream.
    Reset {
        /// The stream id.
        stream: u32,
        /// The error code (section 7).
        code: u32,
    },
    /// Streams after `last` were not processed and will not be.
    GoAway {
        /// The last stream that the server may have processed.
        last: u32,
    },
}

/// Decides how a client splits its requests into frames.
pub trait Framer: std::fmt::Debug + Send {
    /// Applies the server's limit on the size of the HPACK table.
    fn limit_table(&mut self, bytes: u32);

    /// Writes the header block of a request.
    fn headers(&mut self, out: &mut Vec<u8>, stream: u32, fields: &Fields);

    /// Writes a DATA frame, which ends the request if `is_last` is set. Up to `spare` further bytes
    /// of the flow-control windows may be used for padding; returns how many were.
    fn data(
        &mut self,
        out: &mut Vec<u8>,
        stream: u32,
        data: &[u8],
        is_last: bool,
        spare: usize,
    ) -> usize;
}

/// The default framer, which uses as few frames as possible.
impl Framer for Encoder {
    fn limit_table(&mut self, bytes: u32) {
        self.limit(bytes);
    }

    fn headers(&mut self, out: &mut Vec<u8>, stream: u32, fields: &Fields) {
        let mut block = Vec::new();
        self.encode(fields, &mut block);
        write_header_block(out, 0, stream, &block);
    }

    fn data(
        &mut self,
        out: &mut Vec<u8>,
        stream: u32,
        data: &[u8],
        is_last: bool,
        _: usize,
    ) -> usize {
        write(out, Kind::Data, if is_last { flag::END_STREAM } else { 0 }, stream, data);
        0
    }
}

/// A request whose response is not complete.
#[derive(Debug)]
struct OpenRequest {
    /// The stream's send window.
    window: i64,
    unsent: BytesMut,
    /// The request ends after `unsent`, and END_STREAM is not sent yet.
    is_ending: bool,
}

/// A client's connection.
#[derive(Debug)]
pub struct Caller {
    frames: Frames,
    framer: Box<dyn Framer>,
    output: Vec<u8>,
    /// The server's SETTINGS have arrived.
    is_ready: bool,
    requests: BTreeMap<u32, OpenRequest>,
    /// The streams that may have something to send. Thousands of other streams may be waiting for
    /// responses.
    sending: BTreeSet<u32>,
    /// The ID of the next stream.
    next_stream: u32,
    /// The connection's send window.
    window: i64,
    /// The initial send window of a new stream.
    initial_window: i64,
    /// Bytes received since the last connection-level window update.
    unacknowledged: u32,
}

impl Caller {
    /// Creates a connection whose streams have an initial receive window of `window_bytes`.
    pub fn new(window_bytes: u32) -> Caller {
        Caller::with_framer(window_bytes, Box::new(Encoder::default()))
    }

    /// Like [`Caller::new`], but `framer` decides how requests are split into frames.
    pub fn with_framer(window_bytes: u32, framer: Box<dyn Framer>) -> Caller {
        let mut output = PREFACE.to_vec();
        write_settings(
            &mut output,
            &[(setting::ENABLE_PUSH, 0), (setting::INITIAL_WINDOW_SIZE, window_bytes)],
        );
        // SETTINGS does not change the connection's receive window, which all streams share. If the
        // stream window is more than twice as large, the connection's window is raised to match it,
        // because it would otherwise limit the throughput of even a single stream.
        if i64::from(window_bytes) > 2 * WINDOW {
            write_window_update(&mut output, 0, window_bytes - WINDOW as u32);
        }
        Caller {
            frames: Frames::default(),
            framer,
            output,
            is_ready: false,
            requests: BTreeMap::new(),
            sending: BTreeSet::new(),
            next_stream: 1,
            window: WINDOW,
            initial_window: WINDOW,
            unacknowledged: 0,
        }
    }

    /// Takes the bytes to send.
    pub fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.output)
    }

    /// Starts a request and returns its stream id. A connection has ids for 2^30 requests.
    pub fn begin(&mut self, fields: &Fields) -> u32 {
        let stream = self.next_stream;
        self.next_stream += 2;
        self.framer.headers(&mut self.output, stream, fields);
        let request =
            OpenRequest { window: self.initial_window, unsent: BytesMut::new(), is_ending: false };
        self.requests.insert(stream, request);
        stream
    }

    /// Queues request data and sends as much as flow control allows. Nothing may follow the data
    /// that `is_last`. Data for a closed stream is dropped.
    pub fn send(&mut self, stream: u32, data: &[u8], is_last: bool) {
        if let Some(request) = self.requests.get_mut(&stream) {
            request.unsent.extend_from_slice(data);
            request.is_ending = is_last;
            self.sending.insert(stream);
            self.flush();
        }
    }

    /// Cancels a request with RST_STREAM.
    pub fn cancel(&mut self, stream: u32) {
        if self.requests.remove(&stream).is_some() {
            let code = (ErrorCode::Cancel as u32).to_be_bytes();
            write(&mut self.output, Kind::ResetStream, 0, stream, &code);
        }
    }

    /// Sends a window update for a stream.
    pub fn send_window_update(&mut self, stream: u32, bytes: u32) {
        if bytes > 0 && self.requests.contains_key(&stream) {
            write_window_update(&mut self.output, stream, bytes);
        }
    }

    /// Sends a PING.
    pub fn ping(&mut self) {
        write(&mut self.output, Kind::Ping, 0, 0, &[0; 8]);
    }

    /// Sets INITIAL_WINDOW_SIZE. The receive windows of open streams change by the same amount, but
    /// that of the connection does not.
    pub fn set_window(&mut self, window_bytes: u32) {
        write_settings(&mut self.output, &[(setting::INITIAL_WINDOW_SIZE, window_bytes)]);
    }

    /// Processes received bytes.
    ///
    /// # Errors
    ///
    /// If the server violates HTTP/2; the connection is then unusable.
    pub fn receive(&mut self, bytes: &[u8], answers: &mut Vec<Answer>) -> Result<(), Broken> {
        self.frames.input.extend_from_slice(bytes);
        while let Some(frame) = self.frames.next()? {
            self.frame(frame, answers)?;
        }
        Ok(())
    }

    fn frame(&mut self, frame: Frame, answers: &mut Vec<Answer>) -> Result<(), Broken> {
        let head = frame.head;
        let id = head.stream;
        let is_last = frame.is_last();
        if !self.is_ready && head.kind != Some(Kind::Settings) {
            return Err(Broken("the first frame is not SETTINGS"));
        }
        match head.kind {
            Some(Kind::Data) => self.data(frame, answers)?,
            Some(Kind::Headers) if self.requests.contains_key(&id) => {
                answers.push(Answer::Fields { stream: id, fields: frame.fields, is_last });
                if is_last {
                    self.requests.remove(&id);
                }
            }
            Some(Kind::ResetStream) => {
                let code = frame.number()?;
                if self.requests.remove(&id).is_some() {
                    answers.push(Answer::Reset { stream: id, code });
                }
            }
            Some(Kind::Settings) if !head.has(flag::ACK) => {
                self.settings(&frame.payload, answers)?
            }
            Some(Kind::Ping) if !head.has(flag::ACK) => {
                write(&mut self.output, Kind::Ping, flag::ACK, 0, &frame.payload);
            }
            Some(Kind::GoAway) => answers.push(Answer::GoAway { last: frame.number()? }),
            Some(Kind::WindowUpdate) => {
                let more = i64::from(frame.number()?);
                match self.requests.get_mut(&id) {
                    Some(request) => request.window += more,
                    None if id == 0 => self.window += more,
                    // An update may still arrive after its stream has closed.
                    None => {}
                }
                self.flush();
            }
            Some(Kind::PushPromise) => return Err(Broken("unexpected PUSH_PROMISE")),
            Some(Kind::Continuation) => unreachable!("it is part of a header block"),
            // Late headers of a closed stream, acknowledgements, priorities and frames of unknown
            // types need no action.
            Some(Kind::Headers | Kind::Settings | Kind::Ping | Kind::Priority) | None => {}
        }
        Ok(())
    }

    fn data(&mut self, frame: Frame, answers: &mut Vec<Answer>) -> Result<(), Broken> {
        let id = frame.head.stream;
        let is_last = frame.is_last();
        let data = frame.payload;
        // Padding counts against the window too.
        self.unacknowledged += frame.head.length as u32;
        if self.unacknowledged >= WINDOW_UPDATE_THRESHOLD {
            write_window_update(&mut self.output, 0, std::mem::take(&mut self.unacknowledged));
        }
        if id == 0 || id >= self.next_stream {
            return Err(Broken("a frame on an idle stream"));
        }
        let padding = (frame.head.length - data.len()) as u32;
        if self.requests.contains_key(&id) {
            answers.push(Answer::Data { stream: id, data, is_last });
        }
        if is_last {
            self.requests.remove(&id);
        }
        // The application replenishes only what it has seen.
        self.send_window_update(id, padding);
        Ok(())
    }

    fn settings(&mut self, payload: &[u8], answers: &mut Vec<Answer>) -> Result<(), Broken> {
        for (identifier, value) in
            read_settings(payload).ok_or(Broken("settings have a wrong length"))?
        {
            match identifier {
                setting::HEADER_TABLE_SIZE => self.framer.limit_table(value),
                setting::INITIAL_WINDOW_SIZE => {
                    let more = i64::from(value) - self.initial_window;
                    self.initial_window = value.into();
                    for request in self.requests.values_mut() {
                        request.window += more;
                    }
                }
                // The client sends frames of the size that every server accepts, and leaves it to
                // the server to enforce its other limits. Unknown settings must be ignored.
                _ => {}
            }
        }
        write(&mut self.output, Kind::Settings, flag::ACK, 0, &[]);
        if !self.is_ready {
            self.is_ready = true;
            answers.push(Answer::Ready);
        }
        self.flush();
        Ok(())
    }

    /// Sends as much as flow control allows, oldest request first.
    fn flush(&mut self) {
        let mut next = 0;
        while let Some(&id) = self.sending.range(next..).next() {
            if self.flush_request(id) {
                self.sending.remove(&id);
            } else if self.window <= 0 {
                // All requests share this window, so no later one can send data either.
                return;
            }
            next = id + 1;
        }
    }

    /// Sends as much of one request as the windows allow. Returns whether it has nothing left
    /// to send.
    fn flush_request(&mut self, id: u32) -> bool {
        let Some(request) = self.requests.get_mut(&id) else { return true };
        while !request.unsent.is_empty() || request.is_ending {
            let window = request.window.min(self.window).max(0) as usize;
            let length = request.unsent.len().min(window).min(PAYLOAD_MAX);
            if length == 0 && !request.unsent.is_empty() {
                return false;
            }
            let part = request.unsent.split_to(length);
            let ends = request.unsent.is_empty() && request.is_ending;
            if ends {
                request.is_ending = false;
            }
            let spare = window - length;
            let padding = self.framer.data(&mut self.output, id, &part, ends, spare);
            assert!(padding <= spare, "data fits both windows");
            request.window -= (length + padding) as i64;
            self.window -= (length + padding) as i64;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn padding_is_returned_to_the_window_of_its_stream() {
        let mut caller = Caller::new(100);
        let stream = caller.begin(&Fields::default());
        let mut input = Vec::new();
        write_settings(&mut input, &[]);
        caller.receive(&input, &mut Vec::new()).unwrap();
        caller.take_output();

        input.clear();
        write(&mut input, Kind::Data, flag::PADDED, stream, b"\x03hi\0\0\0");
        let mut answers = Vec::new();
        caller.receive(&input, &mut answers).unwrap();
        assert!(matches!(&answers[..], [Answer::Data { data, .. }] if data == "hi"));
        let mut update = Vec::new();
        write_window_update(&mut update, stream, 4);
        assert_eq!(caller.take_output(), update);
    }
}
