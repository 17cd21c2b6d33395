//! Keeps responses with very many keys, up to millions, from blocking the event loop. A gRPC
//! message starts with its length, which is computed here a batch of keys at a time. If the client
//! abandons the response, its memory is also freed in batches.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use detcd::api::Response;
use detcd::id::RequestId;

use super::message::Framed;
use super::methods;
use super::parts::{Divisible, Parts};
use super::unary::AnswerSummary;

/// One step measures or frees this many times `Config::step_keys_max` keys, which takes 2 to 5 ms.
const BATCH_FACTOR: usize = 16;

/// The response to a unary call.
#[derive(Debug)]
pub struct Answer(Form);

#[derive(Debug)]
enum Form {
    Typed(Response),
    Measured(AnswerSummary, Framed),
}

impl From<Response> for Answer {
    fn from(response: Response) -> Answer {
        Answer(Form::Typed(response))
    }
}

impl Answer {
    /// The response; `None` if it is a large one, which `LargeResponses` has taken apart.
    pub(crate) fn typed(self) -> Option<Response> {
        if let Form::Typed(response) = self.0 { Some(response) } else { None }
    }

    /// The summary of the response for the log, and its gRPC message.
    pub(crate) fn framed(self) -> (AnswerSummary, Framed) {
        match self.0 {
            Form::Typed(response) => {
                (AnswerSummary::of(&response), methods::encode_response(response))
            }
            Form::Measured(summary, framed) => (summary, framed),
        }
    }
}

/// A large response whose length is not known yet.
#[derive(Debug)]
struct Unmeasured {
    id: RequestId,
    summary: AnswerSummary,
    parts: Parts,
}

/// The large responses of all connections.
#[derive(Debug)]
pub struct LargeResponses {
    keys_max: usize,
    unmeasured: VecDeque<Unmeasured>,
    /// The responses that are being sent. A connection holds a second reference until it has sent
    /// or abandoned the response, so a reference count of 1 means that the response can be freed.
    measured: Vec<Arc<Mutex<Parts>>>,
}

/// The mutex only makes the parts `Send`, which a connection requires of a body.
fn locked(parts: &Mutex<Parts>) -> MutexGuard<'_, Parts> {
    parts.lock().expect("one thread uses it")
}

impl LargeResponses {
    /// A response counts as large if it has more than `keys_max` keys.
    pub fn new(keys_max: usize) -> LargeResponses {
        LargeResponses { keys_max, unmeasured: VecDeque::new(), measured: Vec::new() }
    }

    /// Keeps a large response for `advance`, and returns any other.
    #[inline]
    pub fn admit(&mut self, id: RequestId, response: Response) -> Option<Answer> {
        let summary = AnswerSummary::of(&response);
        let is_large = |keys| keys > self.keys_max;
        let parts = match response {
            Response::Range(list) if is_large(list.elements()) => Parts::of(list),
            Response::DeleteRange(list) if is_large(list.elements()) => Parts::of(list),
            Response::Txn(list) if is_large(list.elements()) => Parts::of(list),
            Response::LeaseTimeToLive(list) if is_large(list.elements()) => Parts::of(list),
            small => return Some(small.into()),
        };
        self.unmeasured.push_back(Unmeasured { id, summary, parts });
        None
    }

    /// Whether `advance` has something to do.
    pub fn is_due(&self) -> bool {
        !self.unmeasured.is_empty()
            || self.measured.iter().any(|parts| Arc::strong_count(parts) == 1)
    }

    /// Frees one batch of keys and measures another. Returns a response once its length is known.
    pub fn advance(&mut self) -> Option<(RequestId, Answer)> {
        let batch = self.keys_max.saturating_mul(BATCH_FACTOR);
        let mut budget = batch;
        self.measured.retain(|parts| {
            if Arc::strong_count(parts) > 1 {
                return true;
            }
            let is_freed = locked(parts).discard(&mut budget);
            !is_freed
        });
        let mut budget = batch;
        let length = self.unmeasured.front_mut()?.parts.measure(&mut budget)?;
        let Unmeasured { id, summary, parts } =
            self.unmeasured.pop_front().expect("it was just measured");
        let parts = Arc::new(Mutex::new(parts));
        self.measured.push(Arc::clone(&parts));
        let framed = Framed::of_parts(length, std::iter::from_fn(move || locked(&parts).next()));
        Some((id, Answer(Form::Measured(summary, framed))))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use detcd::proto::etcdserverpb::RangeResponse;
    use detcd::proto::mvccpb::KeyValue;
    use prost::Message;

    use super::*;

    #[test]
    fn a_large_response_is_measured_in_slices_and_freed_in_slices_if_abandoned() {
        let mut large = LargeResponses::new(2);
        let key = Bytes::from(vec![1; 9]);
        let range = |keys| {
            let kvs = vec![KeyValue { key: key.clone(), ..KeyValue::default() }; keys];
            RangeResponse { kvs, ..RangeResponse::default() }
        };
        assert!(large.admit(RequestId(1), Response::Range(range(2))).is_some());
        for is_read in [true, false] {
            assert!(!large.is_due() && key.is_unique());
            assert!(large.admit(RequestId(2), Response::Range(range(70))).is_none());
            assert!(large.advance().is_none() && large.advance().is_none() && large.is_due());
            let (_, framed) = large.advance().unwrap().1.framed();
            assert!(!large.is_due());
            if is_read {
                let bytes = framed.into_payload().1.collect::<Vec<_>>().concat();
                assert_eq!(bytes, range(70).encode_to_vec());
            } else {
                drop(framed);
                assert!(large.advance().is_none() && large.advance().is_none() && !key.is_unique());
            }
            assert!(large.is_due() && large.advance().is_none());
        }
        assert!(!large.is_due() && key.is_unique());
    }
}
