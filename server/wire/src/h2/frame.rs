//! Frames and their codes (RFC 9113, sections 4.1, 6 and 7).

use bytes::{Buf, BufMut, Bytes};

/// The size of a frame header.
pub(super) const HEAD_BYTES: usize = 9;

/// The default maximum frame payload. This implementation neither sends nor accepts more.
pub(super) const PAYLOAD_MAX: usize = 16_384;

/// The upper bound of `SETTINGS_MAX_FRAME_SIZE`.
pub(super) const FRAME_SIZE_SETTING_MAX: u32 = (1 << 24) - 1;

/// The largest window.
pub(super) const WINDOW_MAX: i64 = (1 << 31) - 1;

/// The default initial window of streams and connections.
pub(super) const WINDOW: i64 = 65_535;

/// The size of the stream dependency and the weight in a HEADERS or PRIORITY frame (section 6.2).
pub(super) const PRIORITY_BYTES: usize = 5;

/// The size of one setting: a 16-bit identifier and a 32-bit value.
const SETTING_BYTES: usize = 6;

/// Defines an enum of numbered codes, and its conversion from a number.
macro_rules! codes {
    ($(#[$doc:meta])* $name:ident: $type:ty { $($code:ident = $value:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name { $($code = $value,)* }

        impl $name {
            /// The code with this number.
            #[cfg_attr(not(test), allow(dead_code, reason = "only tests decode an `ErrorCode`"))]
            pub(super) fn of(number: $type) -> Option<$name> {
                match number { $($value => Some($name::$code),)* _ => None }
            }
        }
    };
}

codes! {
    /// The frame type.
    Kind: u8 {
        Data = 0,
        Headers = 1,
        Priority = 2,
        ResetStream = 3,
        Settings = 4,
        PushPromise = 5,
        Ping = 6,
        GoAway = 7,
        WindowUpdate = 8,
        Continuation = 9,
    }
}

codes! {
    /// Why a stream or a connection ends (section 7).
    ErrorCode: u32 {
        NoError = 0,
        ProtocolError = 1,
        InternalError = 2,
        FlowControlError = 3,
        SettingsTimeout = 4,
        StreamClosed = 5,
        FrameSizeError = 6,
        RefusedStream = 7,
        Cancel = 8,
        CompressionError = 9,
        ConnectError = 10,
        EnhanceYourCalm = 11,
        InadequateSecurity = 12,
        Http11Required = 13,
    }
}

/// The identifiers of settings (section 6.5.2).
pub(super) mod setting {
    pub const HEADER_TABLE_SIZE: u16 = 1;
    pub const ENABLE_PUSH: u16 = 2;
    pub const MAX_CONCURRENT_STREAMS: u16 = 3;
    pub const INITIAL_WINDOW_SIZE: u16 = 4;
    pub const MAX_FRAME_SIZE: u16 = 5;
}

/// Frame flags. Some share a bit.
pub(crate) mod flag {
    pub const ACK: u8 = 0x1;
    pub const END_STREAM: u8 = 0x1;
    pub const END_HEADERS: u8 = 0x4;
    pub const PADDED: u8 = 0x8;
    pub const PRIORITY: u8 = 0x20;
}

/// A frame header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub length: usize,
    /// `None` for unknown frame types, which are ignored.
    pub kind: Option<Kind>,
    pub flags: u8,
    pub stream: u32,
}

impl Head {
    pub fn read(bytes: &[u8; HEAD_BYTES]) -> Head {
        let [a, b, c, kind, flags, stream @ ..] = *bytes;
        Head {
            length: u32::from_be_bytes([0, a, b, c]) as usize,
            kind: Kind::of(kind),
            flags,
            stream: read_u31(stream),
        }
    }

    pub fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// The payload of a DATA or HEADERS frame without its padding; `None` if it is too short.
    pub fn unpad(&self, mut payload: Bytes) -> Option<Bytes> {
        if self.has(flag::PADDED) {
            let padding = usize::from(*payload.first()?);
            payload.advance(1);
            payload.truncate(payload.len().checked_sub(padding)?);
        }
        Some(payload)
    }
}

/// Reads a stream ID or a window increment, whose highest bit is reserved.
pub(super) fn read_u31(bytes: [u8; 4]) -> u32 {
    u32::from_be_bytes(bytes) & 0x7fff_ffff
}

/// The identifiers and values in a SETTINGS frame; `None` if the last setting is incomplete.
pub(super) fn read_settings(payload: &[u8]) -> Option<impl Iterator<Item = (u16, u32)>> {
    let (settings, []) = payload.as_chunks::<SETTING_BYTES>() else { return None };
    Some(settings.iter().map(|&[high, low, value @ ..]| {
        (u16::from_be_bytes([high, low]), u32::from_be_bytes(value))
    }))
}

/// Writes a frame header.
pub(super) fn write_head(out: &mut Vec<u8>, length: usize, kind: Kind, flags: u8, stream: u32) {
    let [_, a, b, c] = (length as u32).to_be_bytes();
    out.extend_from_slice(&[a, b, c, kind as u8, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
}

/// Patches the length and flags into a frame header that is already written.
///
/// # Panics
///
/// If `length` exceeds `PAYLOAD_MAX`, or is not that of the payload in `frame`.
pub(super) fn complete_head(frame: &mut [u8], length: usize, flags: u8) {
    assert!(length <= PAYLOAD_MAX, "no frame exceeds the size that every client accepts");
    assert_eq!(frame.len(), HEAD_BYTES + length, "a frame is as long as its header says");
    let [_, size @ ..] = (length as u32).to_be_bytes();
    // Three bytes of length and one of the kind precede the flags.
    frame[..3].copy_from_slice(&size);
    frame[4] = flags;
}

/// Writes a complete frame.
pub(super) fn write(out: &mut Vec<u8>, kind: Kind, flags: u8, stream: u32, payload: &[u8]) {
    write_head(out, payload.len(), kind, flags, stream);
    out.extend_from_slice(payload);
}

/// Writes a SETTINGS frame with these identifiers and values.
pub(super) fn write_settings(out: &mut Vec<u8>, settings: &[(u16, u32)]) {
    write_head(out, settings.len() * SETTING_BYTES, Kind::Settings, 0, 0);
    for &(identifier, value) in settings {
        out.put_u16(identifier);
        out.put_u32(value);
    }
}

/// Writes a WINDOW_UPDATE frame. Stream 0 stands for the connection.
pub(super) fn write_window_update(out: &mut Vec<u8>, stream: u32, bytes: u32) {
    write(out, Kind::WindowUpdate, 0, stream, &bytes.to_be_bytes());
}

/// Writes a header block as a HEADERS frame with `flags`, and as many CONTINUATION frames as it
/// needs. The block must not be empty.
pub(super) fn write_header_block(out: &mut Vec<u8>, mut flags: u8, stream: u32, block: &[u8]) {
    let mut kind = Kind::Headers;
    let mut parts = block.chunks(PAYLOAD_MAX).peekable();
    while let Some(part) = parts.next() {
        if parts.peek().is_none() {
            flags |= flag::END_HEADERS;
        }
        write(out, kind, flags, stream, part);
        kind = Kind::Continuation;
        flags = 0;
    }
}
