//! An HTTP connection's send queue. A large message is encoded only when it reaches the front.

use std::collections::VecDeque;

use tungstenite::protocol::frame::Frame;
use tungstenite::protocol::frame::coding::{Data, OpCode};

use super::transcode::Transcoder;
use crate::h1;

/// A message in JSON.
#[derive(Debug)]
pub(super) enum Text {
    Whole(String),
    Parts(Box<Transcoder>),
}

/// How the parts of a text go on the wire.
#[derive(Clone, Copy, Debug)]
pub(super) enum Wrapping {
    /// As chunks of a body.
    Chunks,
    /// As they are, in a body that ends with the connection.
    Plain,
    /// As the frames of one WebSocket message (RFC 6455, section 5.4).
    Frames { is_begun: bool },
}

impl Wrapping {
    fn write(&mut self, part: String, is_last: bool, output: &mut Vec<u8>) {
        match self {
            Wrapping::Chunks => h1::chunk(output, part.as_bytes()),
            Wrapping::Plain => output.extend_from_slice(part.as_bytes()),
            Wrapping::Frames { is_begun } => {
                let data = if *is_begun { Data::Continue } else { Data::Text };
                *is_begun = true;
                let frame = Frame::message(part, OpCode::Data(data), is_last);
                frame.format(output).expect("a vector grows");
            }
        }
    }
}

/// The data to write to a socket, in order.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// The bytes that can be written now.
    pub ready: Vec<u8>,
    later: VecDeque<LargeText>,
}

/// A text that is not fully encoded yet.
#[derive(Debug)]
struct LargeText {
    parts: Box<Transcoder>,
    wrapping: Wrapping,
    /// The bytes to send after the text.
    after: Vec<u8>,
}

impl Outbox {
    /// The buffer to which further bytes are appended.
    pub fn tail(&mut self) -> &mut Vec<u8> {
        self.later.back_mut().map_or(&mut self.ready, |text| &mut text.after)
    }

    /// Appends a text.
    pub fn push(&mut self, text: Text, mut wrapping: Wrapping) {
        match text {
            Text::Whole(text) => wrapping.write(text, true, self.tail()),
            Text::Parts(parts) => {
                self.later.push_back(LargeText { parts, wrapping, after: Vec::new() })
            }
        }
    }

    /// Whether everything is in `ready`.
    pub fn is_encoded(&self) -> bool {
        self.later.is_empty()
    }

    /// Encodes the next part of a large text, if `ready` is empty.
    pub fn refill(&mut self) {
        let Some(LargeText { parts, wrapping, after }) = self.later.front_mut() else { return };
        if !self.ready.is_empty() {
            return;
        }
        let part = parts.next_part();
        wrapping.write(part, parts.is_done(), &mut self.ready);
        if parts.is_done() {
            self.ready.append(after);
            self.later.pop_front();
        }
    }
}
