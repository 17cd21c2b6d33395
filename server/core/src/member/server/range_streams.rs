//! `KV.RangeStream`: a range sent in chunks, under flow control (contract-api.md, section 2.5). All
//! chunks are read at the revision of the first.
//!
//! A chunk continues after the last key of the previous one, which works only in key order. So a
//! range with another sort target is read and sent as one chunk.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;

use super::Server;
use crate::api::{ApiError, check};
use crate::id::StreamId;
use crate::member::io::{Output, Outputs, StreamItem};
use crate::member::part::waiters::{ReadWaiter, WorkWaiter};
use crate::member::window::Window;
use crate::member::work::{Job, WorkId, WorkResult};
use crate::mvcc::{Counting, units_of};
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::time::Now;

/// The number of keys in the first chunk. It doubles while chunks stay small, so it is chosen low
/// in case the values are large.
const FIRST_KEYS: i64 = 10;

#[derive(Debug)]
pub struct RangeStream {
    /// The part of the range that is still unread. Its key is empty until the request arrives.
    rest: pb::RangeRequest,
    /// The number of keys in the next chunk.
    chunk_keys: i64,
    /// How many keys have been sent.
    sent: i64,
    /// The header as of the first read; `None` until then.
    header: Option<pb::ResponseHeader>,
    window: Window,
    /// The work that reads the next chunk, if that was too large for a step.
    reading: Option<WorkId>,
}

impl RangeStream {
    /// Whether the request has arrived. `check::range_stream` refuses one with an empty key.
    fn has_request(&self) -> bool {
        !self.rest.key.is_empty()
    }

    /// Whether `range_begin` has fixed the revision. It ends a stream that it cannot authorize.
    fn has_begun(&self) -> bool {
        self.header.is_some()
    }

    /// The request for the next chunk. Only the last chunk counts the rest of the range, because
    /// the response's `count` includes the keys beyond the limit.
    fn next_chunk(&self) -> (pb::RangeRequest, Counting) {
        // A positive limit that fits into one chunk ends the stream. So does a mere count.
        let is_last = (1..=self.chunk_keys).contains(&self.rest.limit)
            || self.rest.count_only
            || self.rest.sort_target() != pb::range_request::SortTarget::Key;
        if is_last {
            (self.rest.clone(), Counting::Range)
        } else {
            (pb::RangeRequest { limit: self.chunk_keys, ..self.rest.clone() }, Counting::Chunk)
        }
    }
}

/// All open range streams.
pub type RangeStreams = BTreeMap<StreamId, RangeStream>;

impl Server {
    pub(super) fn range_open(&mut self, id: StreamId, window_bytes: u64) {
        let rest = pb::RangeRequest::default();
        let window = Window::new(window_bytes);
        let stream = RangeStream {
            rest,
            chunk_keys: FIRST_KEYS,
            sent: 0,
            header: None,
            window,
            reading: None,
        };
        self.waiting.range_streams.insert(id, stream);
    }

    /// The key and range end of what a stream has yet to send, once it is authorized.
    pub(super) fn unsent_range(&self, id: StreamId) -> Option<(Bytes, Bytes)> {
        let stream = self.waiting.range_streams.get(&id)?;
        stream.has_begun().then(|| (stream.rest.key.clone(), stream.rest.range_end.clone()))
    }

    /// Handles the request that names the range.
    pub(super) fn range_request_arrived(
        &mut self,
        id: StreamId,
        request: pb::RangeRequest,
        now: Now,
        out: &mut Outputs,
    ) {
        if let Err(error) = check::range_stream(&request) {
            return self.range_fail(id, error, out);
        }
        let Some(stream) = self.waiting.range_streams.get_mut(&id) else { return };
        // The method accepts only one request, so later ones are ignored.
        if stream.has_request() {
            return;
        }
        let is_serializable = request.serializable;
        stream.rest = request;
        if is_serializable {
            self.range_begin(id, out);
        } else {
            self.register_read(ReadWaiter::RangeStream(id), now, out);
        }
    }

    /// Starts streaming from the current state.
    pub(super) fn range_begin(&mut self, id: StreamId, out: &mut Outputs) {
        let header = self.header(self.state.store.revision());
        let (Some(stream), Some(credentials)) =
            (self.waiting.range_streams.get_mut(&id), self.streams.credentials(id))
        else {
            return;
        };
        if stream.rest.revision <= 0 {
            stream.rest.revision = header.revision;
        }
        stream.header = Some(header);
        let pb::RangeRequest { key, range_end, .. } = stream.rest.clone();
        match self.callers().may_read_keys(credentials, &key, &range_end) {
            Ok(()) => self.range_resume(id, out),
            Err(error) => self.range_fail(id, error, out),
        }
    }

    pub(super) fn range_window(&mut self, id: StreamId, bytes: u64, out: &mut Outputs) {
        if let Some(stream) = self.waiting.range_streams.get_mut(&id) {
            stream.window.grow(bytes);
            self.range_resume(id, out);
        }
    }

    /// Reads and sends chunks until the window is exhausted, or a worker has to read one.
    fn range_resume(&mut self, id: StreamId, out: &mut Outputs) {
        while let Some(stream) = self.waiting.range_streams.get(&id)
            && stream.has_begun()
            && stream.window.is_open()
            && stream.reading.is_none()
        {
            let store = &self.state.store;
            let (request, counting) = stream.next_chunk();
            // A step must not wait for the disk, so a worker reads if any value may be there.
            if !store.has_stored_values() && out.affords(store.range_cost(&request, counting)) {
                let chunk = store.range_counting(&request, counting);
                out.spend(store.take_units());
                self.range_send(id, chunk, out);
            } else {
                store.counts.add_range();
                let job = Job::Range(request, counting);
                let work = self.start_work(WorkWaiter::RangeStream(id), job, out);
                let stream = self.waiting.range_streams.get_mut(&id).expect("it was just found");
                stream.reading = Some(work);
            }
        }
    }

    /// Sends a chunk that a worker has read, and continues the stream.
    pub(super) fn range_chunk_read(
        &mut self,
        id: StreamId,
        result: Result<WorkResult, ApiError>,
        out: &mut Outputs,
    ) {
        let chunk = result.map(|result| match result {
            WorkResult::Range(chunk) => chunk,
            other => unreachable!("a range has no result like {other:?}"),
        });
        self.range_send(id, chunk, out);
        self.range_resume(id, out);
    }

    /// Sends a chunk and advances the stream past it. Ends the stream after the last chunk or an
    /// error.
    fn range_send(
        &mut self,
        id: StreamId,
        chunk: Result<pb::RangeResponse, ApiError>,
        out: &mut Outputs,
    ) {
        let chunk = match chunk {
            Ok(chunk) => chunk,
            Err(error) => return self.range_fail(id, error, out),
        };
        let Some(stream) = self.waiting.range_streams.get_mut(&id) else { return };
        // A limit of 0 or less means that there is none.
        let left = stream.rest.limit;
        let keys = chunk.kvs.len() as i64;
        let has_reached_limit = left > 0 && keys >= left;
        let is_last = !chunk.more || has_reached_limit;
        // Only the last chunk carries the header, `more` and the total count.
        let response = if is_last {
            pb::RangeResponse { header: stream.header, count: stream.sent + chunk.count, ..chunk }
        } else {
            pb::RangeResponse { kvs: chunk.kvs, ..pb::RangeResponse::default() }
        };
        if let Some(last) = response.kvs.last() {
            // The next chunk begins at the smallest key after the last one sent.
            stream.rest.key = if self.config.planted.is(Defect::RangeStreamContinuation) {
                last.key.clone()
            } else {
                [&last.key[..], b"\0"].concat().into()
            };
            stream.rest.limit = if left > 0 { left - keys } else { 0 };
        }
        stream.sent += keys;
        stream.reading = None;
        let response = pb::RangeStreamResponse { range_response: Some(response) };
        let bytes = response.encoded_len();
        // Aim for chunks between half and twice the size limit of a request.
        let bytes_min = self.config.max_request_bytes / 2;
        let bytes_max = 4 * bytes_min;
        if bytes < bytes_min {
            stream.chunk_keys *= 2;
        } else if bytes > bytes_max {
            stream.chunk_keys = (stream.chunk_keys / 2).max(1);
        }
        stream.window.charge(bytes as u64);
        out.spend(units_of(bytes));
        // A chunk cannot be split across steps, and a sorted one may have any size.
        out.exempt(units_of(bytes));
        let item = Box::new(StreamItem::Range(response));
        out.push(Output::StreamItem { id, item, bytes: bytes as u64 });
        if is_last {
            self.stream_end(id, Ok(()), out);
        }
    }

    pub(super) fn range_fail(&mut self, id: StreamId, error: ApiError, out: &mut Outputs) {
        if self.waiting.range_streams.contains_key(&id) {
            self.stream_end(id, Err(error.into()), out);
        }
    }

    pub(super) fn range_close(&mut self, id: StreamId) {
        if let Some(stream) = self.waiting.range_streams.remove(&id)
            && let Some(work) = stream.reading
        {
            self.waiting.work.take(work);
        }
    }
}
