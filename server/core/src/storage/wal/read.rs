//! Reads records across segments, and distinguishes a torn tail from corruption.
//!
//! Only what a power loss can cause counts as torn and is repaired: a record in the last segment
//! that has an unwritten sector or is cut off by the end of the file. A power loss cannot cause a
//! frame that disagrees with an intact body, or nonzero bytes in the rest of a seemingly lost
//! sector. These are corruption, and the log is refused.
//!
//! A record's **frame** is its length prefix, and its **body** is the rest, including the padding.
//! Each record's checksum continues that of the record before, which forms the **chain**.
//!
//! A record that is cut off in an earlier segment also gives `UnexpectedEof`. Opening such a log
//! fails, because only the last segment is repaired, but `next_unless_torn` stops there.

use super::error::WalError;
use super::record::{self, Frame, HEADER, Parsed, RecordKind, SECTOR};
use crate::storage::disk::File;

/// The minimum number of bytes that one read fetches.
const WINDOW: u64 = 64 * 1024;

/// One segment to read.
#[derive(Debug)]
pub(super) struct Source {
    pub name: String,
    pub file: Box<dyn File>,
}

/// A record borrowed from the read buffer, with its location.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record<'a> {
    pub kind: RecordKind,
    pub data: &'a [u8],
    /// The segment's name.
    pub file: &'a str,
    /// Offset of its frame.
    pub position: u64,
}

/// Reads the records of consecutive segments in order.
#[derive(Debug)]
pub(super) struct Reader<'a> {
    sources: &'a [Source],
    current: usize,
    /// The length of the current segment in bytes.
    length: u64,
    /// The end offset of the last valid record in the current segment.
    offset: u64,
    /// The running checksum. `None` before the first record, which may continue an earlier chain.
    chain: Option<u32>,
    /// The bytes of the current segment that were read last, from the offset `window_start`.
    window: Vec<u8>,
    window_start: u64,
}

impl<'a> Reader<'a> {
    pub fn new(sources: &'a [Source]) -> Result<Reader<'a>, WalError> {
        let mut reader = Reader {
            sources,
            current: 0,
            length: 0,
            offset: 0,
            chain: None,
            window: Vec::new(),
            window_start: 0,
        };
        reader.enter_segment(0)?;
        Ok(reader)
    }

    /// The end offset of the last valid record in the current segment.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The checksum of the last valid record.
    pub fn chain(&self) -> u32 {
        self.chain.unwrap_or(0)
    }

    fn enter_segment(&mut self, segment: usize) -> Result<(), WalError> {
        self.current = segment;
        self.offset = 0;
        self.window.clear();
        self.window_start = 0;
        let source = &self.sources[segment];
        self.length = source.file.len().map_err(WalError::io("stat", &source.name))?;
        Ok(())
    }

    /// Reads `needed` bytes at offset `at` of the current segment; fewer at the end of the file.
    fn read_bytes(&mut self, at: u64, needed: u64) -> Result<&[u8], WalError> {
        let needed = needed.min(self.length.saturating_sub(at));
        let held = self.window_start..self.window_start + self.window.len() as u64;
        if !(held.start <= at && at + needed <= held.end) {
            let size = needed.max(WINDOW).min(self.length.saturating_sub(at));
            self.window.resize(size as usize, 0);
            let source = &self.sources[self.current];
            let read = source.file.read_at(at, &mut self.window);
            let read = read.map_err(WalError::io("read", &source.name))?;
            self.window.truncate(read);
            self.window_start = at;
        }
        let from = (at - self.window_start) as usize;
        let to = (from + needed as usize).min(self.window.len());
        Ok(&self.window[from.min(to)..to])
    }

    /// The next record, or nothing at the end of the log.
    pub fn next(&mut self) -> Result<Option<Record<'_>>, WalError> {
        let Some((frame, parsed, kind)) = self.advance()? else { return Ok(None) };
        let position = self.offset;
        self.offset += HEADER + frame.body();
        assert!(self.offset <= self.length, "a record that was read lies within its segment");
        let data = self.data(position, &parsed);
        Ok(Some(Record { kind, data, file: &self.sources[self.current].name, position }))
    }

    /// Like `next`, but takes `UnexpectedEof` for the end of the log, in whichever segment.
    pub fn next_unless_torn(&mut self) -> Result<Option<Record<'_>>, WalError> {
        match self.next() {
            Err(WalError::UnexpectedEof { .. }) => Ok(None),
            other => other,
        }
    }

    /// Finds the next record, moving to later segments as needed, and updates the checksum chain.
    fn advance(&mut self) -> Result<Option<(Frame, Parsed, RecordKind)>, WalError> {
        loop {
            if let Some(frame) = self.read_frame()? {
                let parsed = self.parse(frame)?;
                let kind = self.follow_chain(&parsed)?;
                return Ok(Some((frame, parsed, kind)));
            }
            if self.offset == 0 {
                return Err(self.damaged("a segment without records"));
            }
            if self.current + 1 == self.sources.len() {
                return Ok(None);
            }
            self.enter_segment(self.current + 1)?;
        }
    }

    /// The frame at the offset, or nothing if the segment ends here.
    fn read_frame(&mut self) -> Result<Option<Frame>, WalError> {
        let at = self.offset;
        let header = self.read_bytes(at, HEADER)?;
        if header.is_empty() {
            return Ok(None);
        }
        let Ok(field) = <[u8; HEADER as usize]>::try_from(header) else {
            return Err(self.unexpected_eof(String::new()));
        };
        let field = u64::from_le_bytes(field);
        if field == 0 {
            // A lost sector is zero to its end; a frame never straddles two.
            let rest = (at + HEADER).next_multiple_of(SECTOR) - (at + HEADER);
            if self.read_bytes(at + HEADER, rest)?.iter().any(|&byte| byte != 0) {
                return Err(self.damaged("bytes after a length of zero"));
            }
            return Ok(None);
        }
        let frame = Frame::decode(field);
        // This is etcd's limit, which its message prints. It ignores the frame's own eight bytes,
        // so `parse` checks the length again.
        let limit = self.length as i64 - at as i64 - frame.padding as i64;
        if i64::try_from(frame.record).is_ok_and(|record| record <= limit) {
            if frame.has_valid_padding() {
                return Ok(Some(frame));
            }
            return Err(self.unreadable(frame, self.damaged("wrong padding")));
        }
        // The length reaches past the end of the file. If an intact record follows all the same,
        // the length is corrupt, and a repair would cut off records that may be acknowledged.
        if self.body_is_whole()? {
            return Err(self.damaged("the length does not fit the record"));
        }
        Err(self.unexpected_eof(format!(
            ": [wal] max entry size limit exceeded when reading \"{}\", recBytes: {}, \
             fileSize({}) - offset({at}) - padBytes({}) = entryLimit({limit})",
            self.sources[self.current].name, frame.record, self.length, frame.padding,
        )))
    }

    /// Parses the record in a frame, and verifies its checksum.
    fn parse(&mut self, frame: Frame) -> Result<Parsed, WalError> {
        let body = self.read_bytes(self.offset + HEADER, frame.body())?;
        if (body.len() as u64) < frame.body() {
            if self.body_is_whole()? {
                return Err(self.damaged("the length does not fit the record"));
            }
            return Err(self.unexpected_eof(String::new()));
        }
        let parsed = match record::parse(&body[..frame.record as usize]) {
            Ok(parsed) => parsed,
            Err(cause) => return Err(self.unreadable(frame, self.damaged(cause))),
        };
        let crc = crate::crc::append(self.chain(), self.data(self.offset, &parsed));
        // A CRC record has no data. `follow_chain` checks it.
        if parsed.kind != RecordKind::Crc as i64 && crc != parsed.crc {
            return Err(self.unreadable(frame, self.checksum_mismatch()));
        }
        Ok(parsed)
    }

    /// The data of the record whose frame is at `position`. The record must be in the window.
    fn data(&self, position: u64, parsed: &Parsed) -> &[u8] {
        let from = (position + HEADER - self.window_start) as usize;
        match &parsed.data {
            Some(data) => &self.window[from + data.start..from + data.end],
            None => &[],
        }
    }

    /// Checks a record's type and position, and continues the checksum chain with it.
    fn follow_chain(&mut self, parsed: &Parsed) -> Result<RecordKind, WalError> {
        let Some(kind) = RecordKind::from_number(parsed.kind) else {
            let file = self.sources[self.current].name.clone();
            return Err(WalError::UnexpectedKind { file, kind: parsed.kind });
        };
        if kind == RecordKind::Crc && self.chain.is_some_and(|chain| chain != parsed.crc) {
            return Err(self.checksum_mismatch());
        }
        // Every segment begins with a CRC record, and has no other one.
        if (kind == RecordKind::Crc) != (self.offset == 0) {
            return Err(self.damaged("not a checksum record at the head of its segment"));
        }
        self.chain = Some(parsed.crc);
        Ok(kind)
    }

    /// Whether an intact record with a valid checksum follows the current frame, ignoring the
    /// frame's length.
    fn body_is_whole(&mut self) -> Result<bool, WalError> {
        let chain = self.chain();
        let rest = self.length - self.offset;
        let bytes = self.read_bytes(self.offset + HEADER, rest)?;
        Ok(record::begins_with_whole_record(bytes, chain))
    }

    /// Whether an unreadable record may be a torn tail: it is in the last segment, and one of its
    /// sectors was never written.
    fn is_torn(&mut self, frame: Frame) -> Result<bool, WalError> {
        let is_last = self.current + 1 == self.sources.len();
        if !is_last || self.body_is_whole()? {
            return Ok(false);
        }
        let mut at = self.offset + HEADER;
        let end = at.saturating_add(frame.body()).min(self.length);
        // Each sector is checked to its end, even beyond the record, because a lost sector is zero
        // to its end. The record's own last bytes may be zeros of padding.
        while at < end {
            let next = (at + 1).next_multiple_of(SECTOR);
            if self.read_bytes(at, next - at)?.iter().all(|&byte| byte == 0) {
                return Ok(true);
            }
            at = next;
        }
        Ok(false)
    }

    /// The error for an unreadable record: `UnexpectedEof` if it may be a torn tail, and otherwise
    /// `corruption`, unless the disk fails.
    fn unreadable(&mut self, frame: Frame, corruption: WalError) -> WalError {
        match self.is_torn(frame) {
            Ok(true) => self.unexpected_eof(String::new()),
            Ok(false) => corruption,
            Err(error) => error,
        }
    }

    fn unexpected_eof(&self, detail: String) -> WalError {
        let file = self.sources[self.current].name.clone();
        WalError::UnexpectedEof { file, position: self.offset, detail }
    }

    fn damaged(&self, cause: &'static str) -> WalError {
        let file = self.sources[self.current].name.clone();
        WalError::Damaged { file, position: self.offset, cause }
    }

    fn checksum_mismatch(&self) -> WalError {
        let file = self.sources[self.current].name.clone();
        WalError::Checksum { file, position: self.offset }
    }
}
