//! Splits one direction of a connection into frames, and decodes its header blocks.

use bytes::{Buf, Bytes, BytesMut};

use super::frame::{HEAD_BYTES, Head, Kind, PAYLOAD_MAX, PRIORITY_BYTES, flag, read_u31};
use super::hpack::{Decoder, Field};

/// A description of a protocol violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Broken(pub(crate) &'static str);

/// A frame without its padding. A whole header block counts as one frame, with the head of its
/// HEADERS frame.
#[derive(Debug)]
pub(crate) struct Frame {
    pub head: Head,
    pub payload: Bytes,
    pub fields: Vec<Field>,
}

impl Frame {
    /// Whether a frame of data or of headers ends its stream.
    pub fn is_last(&self) -> bool {
        self.head.has(flag::END_STREAM)
    }

    /// The 31-bit integer at the start of the payload.
    pub fn number(&self) -> Result<u32, Broken> {
        let number = self.payload.first_chunk().ok_or(Broken("a frame is too short"))?;
        Ok(read_u31(*number))
    }
}

/// The reader of a client or a capture. It trusts its peer more than the server's `Connection`
/// does: a header block may have any size.
#[derive(Debug, Default)]
pub(crate) struct Frames {
    /// Bytes that are not yet part of a frame.
    pub input: BytesMut,
    decoder: Decoder,
    /// The head of the HEADERS frame that began an incomplete header block, and the block so far.
    block: Option<(Head, Vec<u8>)>,
}

impl Frames {
    /// The next frame or whole header block, if the input has it.
    ///
    /// # Errors
    ///
    /// If a frame has an invalid size, or a header block is interrupted or cannot be decoded. The
    /// reader is unusable afterwards.
    pub fn next(&mut self) -> Result<Option<Frame>, Broken> {
        while let Some(head) = self.input.first_chunk::<HEAD_BYTES>().map(Head::read) {
            if head.length > PAYLOAD_MAX {
                return Err(Broken("a frame is too long"));
            }
            if self.input.len() < HEAD_BYTES + head.length {
                break;
            }
            self.input.advance(HEAD_BYTES);
            let payload = content(head, self.input.split_to(head.length).freeze());
            let payload = payload.ok_or(Broken("a frame is too short"))?;
            // While a block is open, only a CONTINUATION on its stream may follow. At any other
            // time, no CONTINUATION may.
            let continued = (head.kind == Some(Kind::Continuation)).then_some(head.stream);
            if self.block.as_ref().map(|(first, _)| first.stream) != continued {
                return Err(Broken("a header block is interrupted"));
            }
            if !matches!(head.kind, Some(Kind::Headers | Kind::Continuation)) {
                return Ok(Some(Frame { head, payload, fields: Vec::new() }));
            }
            let (first, mut block) = self.block.take().unwrap_or((head, Vec::new()));
            block.extend_from_slice(&payload);
            if head.has(flag::END_HEADERS) {
                let mut fields = Vec::new();
                let read = self.decoder.decode(&block, usize::MAX, &mut fields);
                read.map_err(|_| Broken("header fields cannot be read"))?;
                return Ok(Some(Frame { head: first, payload: Bytes::new(), fields }));
            }
            self.block = Some((first, block));
        }
        Ok(None)
    }
}

/// A payload without its padding and its priority; `None` if it is too short for them.
fn content(head: Head, payload: Bytes) -> Option<Bytes> {
    match head.kind {
        Some(Kind::Headers) if head.has(flag::PRIORITY) => {
            let block = head.unpad(payload)?;
            (block.len() >= PRIORITY_BYTES).then(|| block.slice(PRIORITY_BYTES..))
        }
        Some(Kind::Headers | Kind::Data) => head.unpad(payload),
        _ => Some(payload),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::h2::testing::frame;

    #[test]
    fn a_header_block_continues_only_on_its_own_stream() {
        for (stream, is_valid) in [(1, true), (3, false)] {
            let mut frames = Frames::default();
            frames.input.extend(frame(Kind::Headers, 0, 1, &[]));
            frames.input.extend(frame(Kind::Continuation, flag::END_HEADERS, stream, &[]));
            assert_eq!(frames.next().is_ok(), is_valid);
        }
    }
}
