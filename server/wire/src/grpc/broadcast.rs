//! Watch responses that share their events, which are encoded once for all recipients.

use std::collections::BTreeSet;

use bytes::Bytes;
use detcd::member::io::{Broadcast, Recipient, StreamItem};
use detcd::proto::etcdserverpb::WatchResponse;
use prost::Message as _;

use super::message::{Framed, uncompressed_prefix};
use super::parts::{PART_BYTES, SHARED_BYTES};
use crate::h2::Later;

/// Consecutive broadcasts to the same watchers. Each stream gets all of them in one write.
#[derive(Debug, Default)]
pub struct Broadcasts {
    /// Each recipient's `bytes` is the sum over all responses.
    recipients: Vec<Recipient>,
    responses: SharedResponses,
}

impl Broadcasts {
    /// Whether `next` can join this batch. It must go to the same watchers, and no two of them may
    /// share a stream, because the stream's revisions would be out of order.
    pub fn accepts(&self, next: &Broadcast) -> bool {
        let watcher = |to: &Recipient| (to.stream, to.watch_id);
        let is_same =
            || self.recipients.iter().map(watcher).eq(next.recipients.iter().map(watcher));
        let streams = || self.recipients.iter().map(|to| to.stream).collect::<BTreeSet<_>>();
        match self.responses.all.len() {
            0 => true,
            // The first broadcast to join checks for all later ones that the streams are distinct.
            1 => is_same() && streams().len() == self.recipients.len(),
            _ => is_same(),
        }
    }

    /// Whether the batch has no recipient.
    pub fn is_empty(&self) -> bool {
        self.recipients.is_empty()
    }

    /// Adds a broadcast for which `accepts` returned true. Its response must have the watch id 0.
    pub fn push(&mut self, Broadcast { mut response, mut recipients }: Broadcast) {
        for (to, earlier) in recipients.iter_mut().zip(&self.recipients) {
            to.bytes += earlier.bytes;
        }
        self.recipients = recipients;
        // Without its header, and with the watch id 0, a response encodes to the part that all
        // recipients share.
        let header = response.header.take();
        let events = response.encode_to_vec().into();
        response.header = header;
        self.responses.all.push(SharedResponse { response, events });
    }

    /// Takes the batch, leaving it empty.
    pub fn take(&mut self) -> (Vec<Recipient>, SharedResponses) {
        (std::mem::take(&mut self.recipients), std::mem::take(&mut self.responses))
    }
}

/// A watch response that lacks only its watch id.
#[derive(Debug)]
struct SharedResponse {
    response: WatchResponse,
    /// The encoding of the events, and of any other field that follows the header and the watch id.
    events: Bytes,
}

/// The responses of a batch, which are the same for all its recipients.
#[derive(Debug, Default)]
pub struct SharedResponses {
    all: Vec<SharedResponse>,
    /// The watch id for which `encoded` was made. Each stream numbers its watches from 0, so many
    /// recipients have the same id.
    encoded_for: Option<i64>,
    /// The last result of `messages`.
    encoded: Vec<Bytes>,
}

impl SharedResponses {
    /// How many responses each recipient gets.
    pub(super) fn count(&self) -> u64 {
        self.all.len() as u64
    }

    /// The responses and their lengths, for a recipient that cannot use `messages`.
    pub fn items(&self, watch_id: i64) -> impl Iterator<Item = (StreamItem, u64)> {
        self.all.iter().map(move |SharedResponse { response, .. }| {
            let response = WatchResponse { watch_id, ..response.clone() };
            let bytes = response.encoded_len() as u64;
            (StreamItem::Watch(response), bytes)
        })
    }

    /// The responses for a recipient of the JSON gateway, which converts them as its client reads.
    /// The encoded events are shared, not copied.
    pub(crate) fn for_gateway(&self, watch_id: i64) -> impl Iterator<Item = Framed> {
        self.all.iter().map(move |SharedResponse { response, events }| {
            let mut first = Vec::new();
            write_head(&mut first, response, watch_id, events.len());
            let bytes = events.len();
            let events = events.clone();
            let parts = (0..bytes)
                .step_by(PART_BYTES)
                .map(move |start| events.slice(start..bytes.min(start + PART_BYTES)));
            let later = Some(Later::new(bytes, parts));
            Framed { first: first.into(), later }
        })
    }

    /// The gRPC messages for a recipient, in parts. Large events are not copied.
    pub(super) fn messages(&mut self, watch_id: i64) -> &[Bytes] {
        if self.encoded_for != Some(watch_id) {
            self.encoded_for = Some(watch_id);
            self.encoded.clear();
            let mut part = Vec::new();
            for SharedResponse { response, events } in &self.all {
                write_head(&mut part, response, watch_id, events.len());
                if events.len() < SHARED_BYTES {
                    part.extend_from_slice(events);
                } else {
                    self.encoded.extend([std::mem::take(&mut part).into(), events.clone()]);
                }
            }
            if !part.is_empty() {
                self.encoded.push(part.into());
            }
        }
        &self.encoded
    }
}

/// Writes what precedes a response's events, which take `events_bytes`.
fn write_head(out: &mut Vec<u8>, response: &WatchResponse, watch_id: i64, events_bytes: usize) {
    let head = WatchResponse { header: response.header, watch_id, ..Default::default() };
    out.extend(uncompressed_prefix(head.encoded_len() + events_bytes));
    head.encode_raw(out);
}

#[cfg(test)]
mod tests {
    use detcd::id::StreamId;
    use detcd::proto::etcdserverpb::ResponseHeader;
    use detcd::proto::mvccpb::{Event, KeyValue};

    use super::*;
    use crate::grpc::framed;

    fn response(value_bytes: usize, watch_id: i64) -> WatchResponse {
        let header = Some(ResponseHeader { revision: value_bytes as i64, ..Default::default() });
        let kv = Some(KeyValue { value: vec![7; value_bytes].into(), ..Default::default() });
        let events = vec![Event { kv, ..Event::default() }; 2];
        WatchResponse { header, watch_id, events, ..Default::default() }
    }

    fn broadcast(value_bytes: usize, watchers: &[(u64, i64)]) -> Broadcast {
        let recipient = |&(stream, watch_id)| {
            let bytes = response(value_bytes, watch_id).encoded_len() as u64;
            Recipient { stream: StreamId(stream), watch_id, bytes }
        };
        let recipients = watchers.iter().map(recipient).collect();
        Broadcast { response: response(value_bytes, 0), recipients }
    }

    #[test]
    fn broadcasts_are_not_batched_for_watchers_that_share_a_stream() {
        let mut broadcasts = Broadcasts::default();
        let watchers = [(1, 0), (2, 0), (1, 1)];
        broadcasts.push(broadcast(1, &watchers));
        assert!(!broadcasts.accepts(&broadcast(2, &watchers)));
    }

    #[test]
    fn each_recipient_gets_the_bytes_that_it_would_get_alone() {
        let watchers = [(1, i64::MAX), (2, 0), (3, 0), (4, -5), (5, 128)];
        let mut broadcasts = Broadcasts::default();
        let sizes = [1, SHARED_BYTES, 2, 3];
        for size in sizes {
            assert!(broadcasts.accepts(&broadcast(size, &watchers)));
            broadcasts.push(broadcast(size, &watchers));
        }
        assert!(!broadcasts.accepts(&broadcast(1, &watchers[..4])));
        let (recipients, mut shared) = broadcasts.take();
        assert_eq!(recipients.len(), watchers.len());
        for to in recipients {
            let alone = sizes.map(|size| response(size, to.watch_id));
            let expected = alone.each_ref().map(framed).concat();
            assert_eq!(shared.messages(to.watch_id).concat(), expected);
            let (items, bytes): (Vec<_>, Vec<_>) = shared.items(to.watch_id).unzip();
            assert_eq!(
                (items, bytes.iter().sum()),
                (alone.map(StreamItem::Watch).into(), to.bytes)
            );
        }
    }
}
