//! Decodes messages that hold nested transactions.
//!
//! `prost` decodes 100 levels of messages, and a transaction takes two of them. That is less than
//! etcd accepts, so a message that `prost` refuses is decoded again, with the outer levels taken
//! apart here. The depth stays bounded, because all other code walks transactions recursively.
//!
//! The implementations of [`Nesting`] repeat field numbers of the definitions in `server/proto`.

use bytes::{Buf, Bytes};
use prost::encoding::{self, DecodeContext, decode_key};
use prost::{DecodeError, Message};

use crate::proto::etcdserverpb as pb;
use pb::request_op::Request;
use pb::response_op::Response;

/// The most levels of transactions in a request, counting the outermost. Each level but the last
/// uses up one operation of `--max-txn-ops`, so that flag's default of 128 allows no more.
pub const NESTED_MAX: usize = 129;

/// The most levels of messages that are taken apart here. `prost` decodes 100 more below them.
pub const LEVELS_MAX: usize = 2 * NESTED_MAX;

/// A message through which transactions nest.
pub trait Nesting: Message {
    /// Whether the field with this number holds messages through which transactions nest.
    fn nests(&self, number: u32) -> bool;

    /// Decodes one value of such a field with [`merge`], to which it passes `levels`.
    ///
    /// # Errors
    ///
    /// Those of [`merge`].
    fn merge_nested(&mut self, number: u32, value: Bytes, levels: usize)
    -> Result<(), DecodeError>;
}

/// Decodes a message with at least [`NESTED_MAX`] levels of transactions.
///
/// # Errors
///
/// If the message is malformed, or is nested too deeply.
pub fn decode<M: Nesting + Default>(data: Bytes) -> Result<M, DecodeError> {
    // `prost`'s own error is kept, because it names the field.
    M::decode(data.clone()).or_else(|error| {
        let mut message = M::default();
        merge(&mut message, data, LEVELS_MAX).map(|()| message).map_err(|_| error)
    })
}

/// Decodes fields into a message, and leaves to `prost` what is more than `levels` below it.
///
/// # Errors
///
/// If the fields are malformed, or are nested too deeply.
pub fn merge(
    message: &mut impl Nesting,
    mut data: Bytes,
    levels: usize,
) -> Result<(), DecodeError> {
    while data.has_remaining() {
        let (number, kind) = decode_key(&mut data)?;
        if levels > 0 && message.nests(number) {
            let mut value = Bytes::new();
            encoding::bytes::merge(kind, &mut value, &mut data, DecodeContext::default())?;
            message.merge_nested(number, value, levels - 1)?;
        } else {
            message.merge_field(number, kind, &mut data, DecodeContext::default())?;
        }
    }
    Ok(())
}

/// The field `txn` of an entry.
const ENTRY_TXN: u32 = 6;
/// The fields `success` and `failure` of a request, and `responses` of a response.
const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;
const RESPONSES: u32 = 3;
/// The field of an operation, or of its response, that holds a transaction.
const OP_TXN: u32 = 4;

/// Decodes one more item of a list.
fn push<M: Nesting + Default>(
    list: &mut Vec<M>,
    value: Bytes,
    levels: usize,
) -> Result<(), DecodeError> {
    list.push(M::default());
    merge(list.last_mut().expect("an item was added"), value, levels)
}

impl Nesting for pb::InternalRaftRequest {
    fn nests(&self, number: u32) -> bool {
        number == ENTRY_TXN
    }

    fn merge_nested(&mut self, _: u32, value: Bytes, levels: usize) -> Result<(), DecodeError> {
        merge(self.txn.get_or_insert_default(), value, levels)
    }
}

impl Nesting for pb::TxnRequest {
    fn nests(&self, number: u32) -> bool {
        matches!(number, SUCCESS | FAILURE)
    }

    fn merge_nested(
        &mut self,
        number: u32,
        value: Bytes,
        levels: usize,
    ) -> Result<(), DecodeError> {
        push(if number == SUCCESS { &mut self.success } else { &mut self.failure }, value, levels)
    }
}

impl Nesting for pb::RequestOp {
    fn nests(&self, number: u32) -> bool {
        number == OP_TXN
    }

    fn merge_nested(&mut self, _: u32, value: Bytes, levels: usize) -> Result<(), DecodeError> {
        // In protobuf, a message that occurs twice in one field is merged.
        let mut txn = match self.request.take() {
            Some(Request::RequestTxn(txn)) => txn,
            _ => Box::default(),
        };
        merge(&mut *txn, value, levels)?;
        self.request = Some(Request::RequestTxn(txn));
        Ok(())
    }
}

impl Nesting for pb::TxnResponse {
    fn nests(&self, number: u32) -> bool {
        number == RESPONSES
    }

    fn merge_nested(&mut self, _: u32, value: Bytes, levels: usize) -> Result<(), DecodeError> {
        push(&mut self.responses, value, levels)
    }
}

impl Nesting for pb::ResponseOp {
    fn nests(&self, number: u32) -> bool {
        number == OP_TXN
    }

    fn merge_nested(&mut self, _: u32, value: Bytes, levels: usize) -> Result<(), DecodeError> {
        let mut txn = match self.response.take() {
            Some(Response::ResponseTxn(txn)) => txn,
            _ => Box::default(),
        };
        merge(&mut *txn, value, levels)?;
        self.response = Some(Response::ResponseTxn(txn));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A put inside this many transactions, in alternating branches.
    fn request(depth: usize) -> pb::TxnRequest {
        let put = Request::RequestPut(pb::PutRequest { key: "k".into(), ..Default::default() });
        let around = |inner, level: usize| {
            let mut branches = [vec![pb::RequestOp { request: Some(inner) }], Vec::new()];
            branches.rotate_left(level % 2);
            let [success, failure] = branches;
            pb::TxnRequest { compare: vec![pb::Compare::default()], success, failure }
        };
        (1..depth).fold(around(put, 0), |txn, level| around(Request::RequestTxn(txn.into()), level))
    }

    fn survives<M: Nesting + Default + PartialEq>(message: &M) -> bool {
        decode::<M>(message.encode_to_vec().into()).is_ok_and(|decoded| decoded == *message)
    }

    #[test]
    fn requests_entries_and_responses_of_every_allowed_depth_are_decoded() {
        let mut response = pb::TxnResponse::default();
        for depth in 1..=NESTED_MAX {
            let entry = pb::InternalRaftRequest { txn: Some(request(depth)), ..Default::default() };
            assert!(
                survives(&request(depth)) && survives(&entry) && survives(&response),
                "{depth}"
            );
            let inner = pb::ResponseOp { response: Some(Response::ResponseTxn(response.into())) };
            response = pb::TxnResponse { header: None, succeeded: true, responses: vec![inner] };
        }
    }

    #[test]
    fn the_depth_is_bounded_and_a_truncated_message_is_refused() {
        assert!(!survives(&request(LEVELS_MAX)));
        let mut bytes = request(NESTED_MAX).encode_to_vec();
        bytes.pop();
        assert!(decode::<pb::TxnRequest>(bytes.into()).is_err());
    }
}
