//! Saves memory by keeping one copy of large byte strings that a run holds many times, such as the
//! log entries of several members. The strings are immutable, so sharing them changes no behaviour.

use std::collections::BTreeSet;

use bytes::Bytes;
use detsim_record::{Body, KeyValue, Outcome, Reply, WatchMessage};

/// Shorter strings are not worth a lookup.
const SHARED_MIN: usize = 1 << 10;

/// The first copy of each large string. They are kept as long as the interner.
#[derive(Debug, Default)]
pub struct Interner(BTreeSet<Bytes>);

impl Interner {
    /// Replaces `bytes` with an earlier copy, if there is one.
    pub fn intern(&mut self, bytes: &mut Bytes) {
        if bytes.len() < SHARED_MIN {
            return;
        }
        match self.0.get(bytes) {
            Some(first) => *bytes = first.clone(),
            None => {
                self.0.insert(bytes.clone());
            }
        }
    }

    /// Interns the values that a range has returned.
    pub fn intern_range(&mut self, outcome: &mut Outcome) {
        if let Outcome::Ok(Reply { body: Body::Range(range), .. }) = outcome {
            self.intern_values(&mut range.kvs);
        }
    }

    /// Interns the new and the previous values of events.
    pub fn intern_events(&mut self, message: &mut WatchMessage) {
        for event in &mut message.events {
            self.intern_values(std::iter::once(&mut event.kv).chain(&mut event.prev_kv));
        }
    }

    fn intern_values<'a>(&mut self, kvs: impl IntoIterator<Item = &'a mut KeyValue>) {
        for kv in kvs.into_iter().filter(|kv| kv.value.0.len() >= SHARED_MIN) {
            let mut value = kv.value.0.to_bytes();
            self.intern(&mut value);
            kv.value.0 = value.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use detsim_record::{Blob, Event};

    use super::*;

    #[test]
    fn only_equal_values_share_their_memory() {
        let ending = |last: u8| {
            let value = Blob([vec![b'.'; SHARED_MIN], vec![last]].concat().into());
            KeyValue { value, ..KeyValue::default() }
        };
        let event =
            |(new, old)| Event { is_delete: false, kv: ending(new), prev_kv: Some(ending(old)) };
        let received = || WatchMessage {
            events: [(2, 1), (3, 2)].map(event).into(),
            ..WatchMessage::default()
        };
        let mut message = received();
        Interner::default().intern_events(&mut message);
        assert_eq!(message, received());
        let previous = message.events[1].prev_kv.as_ref().unwrap();
        assert_eq!(message.events[0].kv.value.0.as_ptr(), previous.value.0.as_ptr());
    }
}
