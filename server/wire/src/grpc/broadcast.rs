//! Watch responses that share their events, which are encoded once for all recipients.

use bytes::Bytes;
use detcd::member::io::{Recipient, StreamItem};
use detcd::proto::etcdserverpb::WatchResponse;
use prost::Message as _;
use prost::encoding::{int64, message};

use super::message::PREFIX_BYTES;

/// Field numbers of `WatchResponse`.
const HEADER_TAG: u32 = 1;
const WATCH_ID_TAG: u32 = 2;

/// The response of a broadcast.
#[derive(Debug)]
pub struct SharedResponse {
    response: WatchResponse,
    /// What precedes the events for the last recipient: message prefix, header, watch id.
    head: Vec<u8>,
    /// Where the watch id begins in `head`.
    id_at: usize,
    events: Bytes,
}

impl SharedResponse {
    /// Encodes a response that has a header and events.
    pub fn new(mut response: WatchResponse) -> SharedResponse {
        let header = response.header.take();
        let events = response.encode_to_vec().into();
        let mut head = vec![0; PREFIX_BYTES];
        message::encode_repeated(HEADER_TAG, header.as_slice(), &mut head);
        let response = WatchResponse { header, ..response };
        SharedResponse { response, id_at: head.len(), head, events }
    }

    /// The response for a recipient that needs it as JSON or compressed.
    pub fn item(&self, to: &Recipient) -> StreamItem {
        to.item(self.response.clone())
    }

    /// The gRPC message for a recipient, in two parts.
    pub(super) fn parts(&mut self, to: &Recipient) -> (&[u8], &Bytes) {
        self.head.truncate(self.id_at);
        if to.watch_id != 0 {
            int64::encode(WATCH_ID_TAG, &to.watch_id, &mut self.head);
        }
        let length = (self.head.len() - PREFIX_BYTES + self.events.len()) as u32;
        self.head[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
        (&self.head, &self.events)
    }
}

#[cfg(test)]
mod tests {
    use detcd::id::StreamId;
    use detcd::proto::etcdserverpb::ResponseHeader;
    use detcd::proto::mvccpb::{Event, KeyValue};

    use super::*;
    use crate::grpc::framed;

    #[test]
    fn each_recipient_gets_the_bytes_that_it_would_get_alone() {
        let header = Some(ResponseHeader { revision: 300, raft_term: 2, ..Default::default() });
        let kv = Some(KeyValue { key: "k".into(), value: "v".into(), ..Default::default() });
        let events = vec![Event { kv, ..Event::default() }; 2];
        let response = WatchResponse { header, events, ..Default::default() };
        let mut shared = SharedResponse::new(response.clone());
        for watch_id in [i64::MAX, 0, 1, -5, 128] {
            let to = Recipient { stream: StreamId(1), watch_id, bytes: 0 };
            let alone = WatchResponse { watch_id, ..response.clone() };
            let (head, events) = shared.parts(&to);
            assert_eq!([head, events].concat(), framed(&alone));
            assert_eq!(shared.item(&to), StreamItem::Watch(alone));
        }
    }
}
