//! The sending half of a connection: frames responses, subject to flow control and socket
//! backpressure.
//!
//! A response is headers, then data, then its end; a call out of that order may panic. Parts of a
//! response for a stream that has closed are dropped.

use bytes::Bytes;

use super::connection::Connection;
use super::event::Event;
use super::frame::{
    ErrorCode, HEAD_BYTES, Kind, PAYLOAD_MAX, complete_head, flag, write, write_head,
    write_header_block,
};
use super::hpack::Fields;
use super::stream::{Chunk, Ending, Later, Stream};

/// Bodies stay queued on their streams once the output buffer reaches this size.
const OUTPUT_BYTES: usize = 1 << 18;

/// How many closed streams are remembered, to distinguish late frames from invalid ones.
const ENDED_MAX: usize = 64;

impl Connection {
    /// Sends response headers.
    pub fn respond(&mut self, stream: u32, fields: &Fields) {
        if self.streams.contains_key(&stream) {
            assert!(!self.has_unsent(stream), "headers precede the body");
            self.write_block(stream, fields, 0);
        }
    }

    /// Sends a headers-only response.
    pub fn respond_without_body(&mut self, stream: u32, fields: &Fields) {
        if self.streams.contains_key(&stream) {
            assert!(!self.has_unsent(stream), "a response of headers alone has no body");
            self.write_block(stream, fields, flag::END_STREAM);
            self.finish(stream);
        }
    }

    /// Queues response data. It is copied only when flow control allows sending it.
    pub fn send(
        &mut self,
        stream: u32,
        data: impl IntoIterator<Item = Bytes>,
        events: &mut Vec<Event>,
    ) {
        self.queue(stream, data.into_iter().map(Chunk::Data), events);
    }

    /// Like `send`, for data that begins with `first` and whose rest is encoded on demand.
    pub fn send_later(&mut self, stream: u32, first: Bytes, later: Later, events: &mut Vec<Event>) {
        self.queue(stream, [Chunk::Data(first), Chunk::Later(later)], events);
    }

    /// Fast path of `send`: writes `data` directly if it fits one frame and nothing blocks it.
    /// Returns whether it did. Most responses go this way and never allocate a queue.
    pub fn send_at_once(&mut self, id: u32, data: &[u8], events: &mut Vec<Event>) -> bool {
        let size = data.len();
        let capacity = self.send_window.min(PAYLOAD_MAX as i64);
        let fits = |stream: &&mut Stream| size as i64 <= capacity.min(stream.send_window);
        let Some(stream) = self.unblocked_stream(id).filter(fits) else { return false };
        stream.send_window -= size as i64;
        self.send_window -= size as i64;
        write(&mut self.output, Kind::Data, 0, id, data);
        events.push(Event::Sent { stream: id, bytes: size as u64 });
        self.refill_flood_budget();
        true
    }

    /// Returns the stream if neither queued frames nor a full output buffer block it.
    fn unblocked_stream(&mut self, id: u32) -> Option<&mut Stream> {
        let is_free = self.waiting.is_empty() && self.output.len() < OUTPUT_BYTES;
        self.streams.get_mut(&id).filter(|stream| is_free && stream.queue.is_empty())
    }

    /// Ends a response after its body, with `trailers` unless they are empty.
    pub fn end(&mut self, stream: u32, trailers: Fields, events: &mut Vec<Event>) {
        if !trailers.is_empty() && self.unblocked_stream(stream).is_some() {
            self.write_block(stream, &trailers, flag::END_STREAM);
            return self.finish(stream);
        }
        let chunk = if trailers.is_empty() { Chunk::End } else { Chunk::Trailers(trailers) };
        self.queue(stream, [chunk], events);
    }

    fn queue(&mut self, id: u32, chunks: impl IntoIterator<Item = Chunk>, events: &mut Vec<Event>) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        for chunk in chunks {
            let is_ended = matches!(stream.queue.back(), Some(Chunk::Trailers(_) | Chunk::End));
            assert!(!is_ended, "nothing follows the end of a response");
            self.unsent_bytes += chunk.size();
            stream.queue.push_back(chunk);
        }
        self.schedule(id);
        self.resume(events);
    }

    /// Whether part of a response is still queued.
    pub fn has_unsent(&self, stream: u32) -> bool {
        self.streams.get(&stream).is_some_and(|stream| !stream.queue.is_empty())
    }

    /// Schedules a stream for sending if it can make progress.
    pub(super) fn schedule(&mut self, id: u32) {
        if let Some(stream) = self.streams.get_mut(&id)
            && !stream.is_scheduled
            && stream.is_due()
        {
            stream.is_scheduled = true;
            self.waiting.push_back(id);
        }
    }

    /// Sends one frame per stream, round-robin, while the windows and the output buffer allow.
    /// Call it after output was written to the socket.
    pub fn resume(&mut self, events: &mut Vec<Event>) {
        while self.output.len() < OUTPUT_BYTES
            && let Some(&id) = self.waiting.front()
        {
            let Some(stream) = self.streams.get_mut(&id) else {
                self.waiting.pop_front();
                continue;
            };
            assert!(stream.is_scheduled, "a stream knows that it waits for its turn");
            match stream.queue.front_mut() {
                Some(Chunk::Data(data)) => {
                    let window = stream.send_window.min(self.send_window).max(0) as usize;
                    if window == 0 && !data.is_empty() {
                        if stream.send_window > 0 {
                            // The connection window is exhausted; streams keep their order.
                            return;
                        }
                        // The stream leaves the queue until a window update schedules it again.
                        stream.is_scheduled = false;
                        self.waiting.pop_front();
                        continue;
                    }
                    self.write_data(id, window, events);
                }
                Some(Chunk::Trailers(_)) => {
                    if let Some(Chunk::Trailers(fields)) = stream.queue.pop_front() {
                        self.write_block(id, &fields, flag::END_STREAM);
                        self.finish(id);
                    }
                }
                Some(Chunk::End) => {
                    write(&mut self.output, Kind::Data, flag::END_STREAM, id, &[]);
                    self.finish(id);
                }
                None | Some(Chunk::Later(_)) => {
                    unreachable!("a stream waits only with something to send")
                }
            }
            // Closing the stream may have taken it out of the queue already.
            if self.waiting.front() == Some(&id) {
                self.waiting.pop_front();
            }
            if let Some(stream) = self.streams.get_mut(&id) {
                stream.is_scheduled = false;
                self.schedule(id);
            }
        }
    }

    /// Writes one DATA frame of a stream, which may send `window` bytes. Closes the stream if the
    /// frame ends its response.
    fn write_data(&mut self, id: u32, window: usize, events: &mut Vec<Event>) {
        let stream = self.streams.get_mut(&id).expect("only an open stream sends");
        let start = self.output.len();
        // Growing step by step would copy a large response once more. The margin covers the frame
        // headers, and the last frame, which may reach beyond `OUTPUT_BYTES`.
        let ahead = self.unsent_bytes.min(window).min(OUTPUT_BYTES - start);
        if ahead > PAYLOAD_MAX {
            self.output.reserve(ahead + 2 * PAYLOAD_MAX);
        }
        write_head(&mut self.output, 0, Kind::Data, 0, id);
        let size = stream.take(PAYLOAD_MAX.min(window), &mut self.output);
        self.unsent_bytes -= size;
        stream.send_window -= size as i64;
        self.send_window -= size as i64;
        assert!(self.send_window >= 0, "data fits the connection's window");
        assert!(size == 0 || stream.send_window >= 0, "data fits its stream's window");
        let ends = matches!(stream.queue.front(), Some(Chunk::End));
        let flags = if ends { flag::END_STREAM } else { 0 };
        complete_head(&mut self.output[start..], size, flags);
        events.push(Event::Sent { stream: id, bytes: size as u64 });
        self.refill_flood_budget();
        if ends {
            self.finish(id);
        }
    }

    /// Encodes a header block in place, with `flags` on its HEADERS frame. Only a block that
    /// exceeds one frame is copied.
    fn write_block(&mut self, stream: u32, fields: &Fields, flags: u8) {
        let start = self.output.len();
        write_head(&mut self.output, 0, Kind::Headers, 0, stream);
        self.encoder.encode(fields, &mut self.output);
        let length = self.output.len() - start - HEAD_BYTES;
        if length <= PAYLOAD_MAX {
            return complete_head(&mut self.output[start..], length, flags | flag::END_HEADERS);
        }
        let block = self.output.split_off(start + HEAD_BYTES);
        self.output.truncate(start);
        write_header_block(&mut self.output, flags, stream, &block);
    }

    /// Closes a stream after its response. Resets it with NO_ERROR if the client is still sending.
    fn finish(&mut self, id: u32) {
        self.refill_flood_budget();
        if self.streams.get(&id).expect("a stream is finished once").is_receiving {
            return self.reset(id, ErrorCode::NoError);
        }
        self.close(id, Ending::Done);
    }

    /// Removes a stream with its queued data, and remembers how it ended. Its place in `waiting`
    /// may remain, and `resume` skips it.
    pub(super) fn close(&mut self, id: u32, ending: Ending) {
        if let Some(stream) = self.streams.remove(&id) {
            self.unsent_bytes -= stream.queue.iter().map(Chunk::size).sum::<usize>();
        }
        assert!(self.unsent_bytes == 0 || !self.streams.is_empty(), "unsent bytes have a stream");
        // A stalled client must not be able to fill the queue with closed streams. Sweeping only
        // once they are the majority keeps the cost per closed stream constant. The margin of
        // `ENDED_MAX` spares a connection with few streams from frequent sweeps.
        if self.waiting.len() > 2 * self.streams.len() + ENDED_MAX {
            self.waiting.retain(|id| self.streams.contains_key(id));
        }
        if self.ended.len() == ENDED_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back((id, ending));
    }

    /// Sends RST_STREAM and closes the stream.
    pub fn reset(&mut self, stream: u32, code: ErrorCode) {
        write(&mut self.output, Kind::ResetStream, 0, stream, &(code as u32).to_be_bytes());
        self.close(stream, Ending::Reset);
    }

    /// Sends GOAWAY: open streams finish and new ones are refused.
    pub fn shut_down(&mut self, text: &[u8]) {
        if !self.is_closing {
            self.is_closing = true;
            self.go_away(ErrorCode::NoError, text);
        }
    }

    /// Sends a keepalive ping.
    pub fn send_ping(&mut self) {
        write(&mut self.output, Kind::Ping, 0, 0, &[0; 8]);
    }

    /// Terminates the connection because of a protocol violation by the client.
    pub fn fail(&mut self, code: ErrorCode, text: &[u8]) {
        self.has_failed = true;
        self.go_away(code, text);
    }

    fn go_away(&mut self, code: ErrorCode, text: &[u8]) {
        let last = *self.go_away_stream.get_or_insert(self.newest);
        let payload = [&last.to_be_bytes()[..], &(code as u32).to_be_bytes(), text].concat();
        write(&mut self.output, Kind::GoAway, 0, 0, &payload);
    }
}
