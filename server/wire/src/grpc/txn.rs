//! Counts a transaction's operations before decoding it, to bound memory use. Two encoded bytes can
//! decode to a hundred, and `--max-txn-ops` does not limit the total of nested transactions.

use detcd::api::nesting::LEVELS_MAX;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

pub(super) const PATH: &str = "/etcdserverpb.KV/Txn";

/// The default of `--max-txn-ops`. Setting the flag lower does not lower the limit of
/// `is_too_large`.
const OPS_MIN: usize = 128;

/// Whether a `TxnRequest` has more comparisons and operations, including nested ones,
/// than the square of `--max-txn-ops`. etcd has no such limit. The square leaves room for a full
/// list of nested transactions that each have a nearly full list. Malformed input is left for the
/// decoder to reject.
pub(super) fn is_too_large(txn: &[u8], txn_ops: usize) -> bool {
    let limit = txn_ops.max(OPS_MIN).saturating_pow(2);
    // An operation takes at least two bytes, so a short request needs no counting. The decoder
    // refuses a request with `LEVELS_MAX` levels of transactions.
    txn.len() / 2 > limit && count(txn, LEVELS_MAX) > limit
}

/// The field numbers of `TxnRequest`.
const COMPARE: u32 = 1;
const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;

/// The field number of a nested transaction in `RequestOp`.
const REQUEST_TXN: u32 = 4;

/// Counts the comparisons and operations of an encoded `TxnRequest`, and of up to `depth` levels of
/// nested transactions.
fn count(txn: &[u8], depth: usize) -> usize {
    let mut total = 0;
    for (tag, value) in fields(txn) {
        total += usize::from(matches!(tag, COMPARE | SUCCESS | FAILURE));
        if matches!(tag, SUCCESS | FAILURE) && depth > 0 {
            for (_, nested) in fields(value).filter(|(tag, _)| *tag == REQUEST_TXN) {
                total += count(nested, depth - 1);
            }
        }
    }
    total
}

/// The length-delimited fields of a message, up to the first that is malformed.
fn fields(mut rest: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        while !rest.is_empty() {
            let (tag, kind) = decode_key(&mut rest).ok()?;
            if kind == WireType::LengthDelimited {
                let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
                return Some((tag, rest.split_off(..length)?));
            }
            skip_field(kind, tag, &mut rest, DecodeContext::default()).ok()?;
        }
        None
    })
}

#[cfg(test)]
mod tests {
    use detcd::proto::etcdserverpb as pb;
    use prost::Message;

    use super::*;

    #[test]
    fn operations_are_counted_at_all_levels() {
        let txn = |compares, failure| {
            let compare = vec![pb::Compare::default(); compares];
            pb::TxnRequest { compare, failure, success: Vec::new() }
        };
        let request = Some(pb::request_op::Request::RequestTxn(txn(127, Vec::new()).into()));
        let operations = vec![pb::RequestOp { request }; 128];
        let [full, over] = [0, 1].map(|more| txn(more, operations.clone()).encode_to_vec());
        assert!(!is_too_large(&full, 128) && !is_too_large(&full, 1));
        assert!(is_too_large(&over, 128) && !is_too_large(&over, 129));
        assert!(!is_too_large(&over[..over.len() - 1], 128));
        let behind_unknown = [&[9 << 3, 1][..], &over].concat();
        assert!(is_too_large(&behind_unknown, 128));
    }
}
