//! Streams snapshots to clients: `Maintenance.Snapshot` (contract-cluster.md, section 7.1).
//!
//! The database is pinned with everything applied so far, and read in chunks as the client's
//! flow-control window allows. The pin lasts until the transfer ends or the client disconnects; it
//! does not hold up the log.

use litemap::LiteMap;

use crate::api::CallError;
use crate::config::CompatVersion;
use crate::id::StreamId;
use crate::member::io::{Output, Outputs, StreamItem};
use crate::member::part::Action;
use crate::member::window::Window;
use crate::proto::etcdserverpb::SnapshotResponse;
use crate::report::LogLine;
use crate::storage::database::{PinId, SnapshotTask};

/// A snapshot for a client.
#[derive(Debug)]
struct Export {
    stream: StreamId,
    window: Window,
    /// The database is pinned.
    is_pinned: bool,
    /// A chunk is being read.
    is_reading: bool,
    /// The database's size, which the first chunk reveals.
    total_bytes: Option<u64>,
    /// The whole database is sent. One more chunk follows, with its SHA-256 checksum.
    awaits_checksum: bool,
}

/// All exports in progress.
#[derive(Debug, Default)]
pub struct Exports(LiteMap<PinId, Export>);

impl Exports {
    pub fn stream_count(&self) -> usize {
        self.0.len()
    }

    fn pin_of(&self, stream: StreamId) -> Option<PinId> {
        self.0.iter().find(|(_, export)| export.stream == stream).map(|(pin, _)| *pin)
    }

    /// Starts an export for a client.
    pub fn open(&mut self, stream: StreamId, pin: PinId, window_bytes: u64) {
        let window = Window::new(window_bytes);
        let export = Export {
            stream,
            window,
            is_pinned: false,
            is_reading: false,
            total_bytes: None,
            awaits_checksum: false,
        };
        let replaced = self.0.insert(pin, export);
        assert!(replaced.is_none(), "each export has its own pin");
    }

    /// Grows the client's window by `bytes`.
    pub fn grow_window(&mut self, stream: StreamId, bytes: u64, out: &mut Outputs) {
        if let Some(pin) = self.pin_of(stream)
            && let Some(export) = self.0.get_mut(&pin)
        {
            export.window.grow(bytes);
            self.read_next_chunk(pin, out);
        }
    }

    /// Starts reading a pinned database, if the pin belongs to an export.
    pub fn pinned(&mut self, pin: PinId, out: &mut Outputs) {
        if let Some(export) = self.0.get_mut(&pin) {
            assert!(!export.is_pinned, "a pin is reported once");
            export.is_pinned = true;
            self.read_next_chunk(pin, out);
        }
    }

    fn read_next_chunk(&mut self, pin: PinId, out: &mut Outputs) {
        let export = self.0.get_mut(&pin).expect("only an open export is read");
        if export.is_pinned && !export.is_reading && export.window.is_open() {
            export.is_reading = true;
            out.push(Output::Snapshot(SnapshotTask::Read(pin)));
        }
    }

    /// Sends a chunk that was read. Ends the stream after the checksum, or if the read failed.
    pub fn chunk_read(
        &mut self,
        pin: PinId,
        chunk: Result<SnapshotResponse, String>,
        compat: CompatVersion,
        out: &mut Outputs,
    ) -> Option<Action> {
        let export = self.0.get_mut(&pin)?;
        assert!(export.is_reading, "each chunk was asked for, one at a time");
        export.is_reading = false;
        let stream = export.stream;
        let chunk = match chunk {
            Ok(chunk) => chunk,
            Err(error) => {
                let line = LogLine::warn("failed to send database snapshot to client");
                out.log(line.with("error", &*error));
                return Some(Action::EndStream(stream, Err(CallError::Disk(error))));
            }
        };
        let bytes = chunk.blob.len() as u64;
        let is_first = export.total_bytes.is_none();
        let is_checksum = export.awaits_checksum;
        let total = *export.total_bytes.get_or_insert(bytes + chunk.remaining_bytes);
        let progress = |text: &str| LogLine::info(text).with("total-bytes", total);
        let versioned = |line: LogLine| match compat {
            CompatVersion::V3_5 => line,
            _ => line.with("storage-version", &chunk.version),
        };
        if is_first {
            out.log(versioned(progress("sending database snapshot to client")));
        } else if is_checksum {
            let line = progress("sending database sha256 checksum to client");
            out.log(line.with("checksum-size", bytes));
            out.log(versioned(progress("successfully sent database snapshot to client")));
        }
        export.awaits_checksum = chunk.remaining_bytes == 0;
        export.window.charge(bytes);
        let item = Box::new(StreamItem::Snapshot(chunk));
        out.push(Output::StreamItem { id: stream, item, bytes });
        if is_checksum {
            return Some(Action::EndStream(stream, Ok(())));
        }
        self.read_next_chunk(pin, out);
        None
    }

    /// Releases the pin of a closed stream.
    pub fn close(&mut self, stream: StreamId, out: &mut Outputs) {
        if let Some(pin) = self.pin_of(stream) {
            self.0.remove(&pin);
            out.push(Output::Snapshot(SnapshotTask::Unpin(pin)));
        }
    }
}
