//! Reads JSON that is nested more deeply than `serde_json` allows by default. A record takes three
//! levels for each level of a transaction.

use serde::de::DeserializeOwned;
use serde_json::Deserializer;

/// The deepest JSON that is read. It holds the deepest transaction that detsim's clients decode,
/// which has 180 levels. A limit remains because the reader recurses.
const DEPTH_MAX: usize = 600;

/// Like `serde_json::from_str`, up to [`DEPTH_MAX`].
pub(super) fn read_deep<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    let mut reader = Deserializer::from_str(text);
    // Deeper text keeps the library's own limit, and so gets its error.
    if depth(text) <= DEPTH_MAX {
        reader.disable_recursion_limit();
    }
    let value = T::deserialize(&mut reader)?;
    reader.end().map(|()| value)
}

/// The most objects and arrays that are open at once. It is exact up to the first syntax error.
fn depth(text: &str) -> usize {
    let (mut open, mut most, mut is_quoted) = (0_usize, 0, false);
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match (byte, is_quoted) {
            (b'"', _) => is_quoted = !is_quoted,
            (b'\\', true) => _ = bytes.next(),
            (b'{' | b'[', false) => {
                open += 1;
                most = most.max(open);
            }
            (b'}' | b']', false) => open = open.saturating_sub(1),
            _ => {}
        }
    }
    most
}

#[cfg(test)]
mod tests {
    use detsim_record::{Call, Txn, TxnOp};

    use super::*;

    #[test]
    fn a_deep_transaction_is_read_but_the_depth_is_bounded() {
        let is_read = |levels| {
            let around = |txn, _| Txn { success: vec![TxnOp::Txn(txn)], ..Txn::default() };
            let call = Call::Txn((1..levels).fold(Txn::default(), around).into());
            read_deep::<Call>(&serde_json::to_string(&call).unwrap()).is_ok_and(|it| it == call)
        };
        assert!(is_read(180));
        assert!(!is_read(DEPTH_MAX / 3 + 2));
    }
}
