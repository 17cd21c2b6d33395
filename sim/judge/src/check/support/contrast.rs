//! Describes the first difference between a reply and the expected one, so that the reader need not
//! compare two long lists.

use std::collections::BTreeSet;

use detsim_record::{Blob, Body, KeyValue, RangeReply, TxnOpReply, TxnReply};

use super::describe;
use super::steps::list;

/// Describes how a reply differs from the expected one.
pub(in crate::check) fn contrast(got: &Body, expected: &Body) -> String {
    let found = match (got, expected) {
        (Body::Range(got), Body::Range(expected)) => ranges(got, expected),
        (Body::Txn(got), Body::Txn(expected)) => txns(got, expected),
        _ => None,
    };
    found.unwrap_or_else(|| {
        format!("it says {} instead of {}", describe::body(got), describe::body(expected))
    })
}

fn txns(got: &TxnReply, expected: &TxnReply) -> Option<String> {
    if got.succeeded != expected.succeeded || got.responses.len() != expected.responses.len() {
        return None;
    }
    let mut pairs = got.responses.iter().zip(&expected.responses);
    match pairs.find(|(got, expected)| got != expected)? {
        (TxnOpReply::Range { reply: got, .. }, TxnOpReply::Range { reply: expected, .. }) => {
            ranges(got, expected)
        }
        (TxnOpReply::Txn(got), TxnOpReply::Txn(expected)) => txns(got, expected),
        _ => None,
    }
}

/// Describes the first key that is missing, different or unexpected.
fn ranges(got: &RangeReply, expected: &RangeReply) -> Option<String> {
    let find = |kvs: &'_ [KeyValue], key: &Blob| kvs.iter().position(|it| it.key == *key);
    for required in &expected.kvs {
        match find(&got.kvs, &required.key).map(|at| &got.kvs[at]) {
            Some(found) if found == required => {}
            Some(found) => return Some(values(found, required)),
            None => return Some(format!("it lacks {}", describe::key_value(required))),
        }
    }
    let extra = got.kvs.iter().find(|found| find(&expected.kvs, &found.key).is_none())?;
    Some(format!("it shows {}, which should not be there", describe::key_value(extra)))
}

fn values(found: &KeyValue, expected: &KeyValue) -> String {
    let lists = elements(&found.value, &expected.value);
    let row = || {
        let (found, expected) = (describe::key_value(found), describe::key_value(expected));
        format!("it says {found} instead of {expected}")
    };
    lists.map_or_else(row, |what| format!("its list {:?} {what}", found.key))
}

/// Describes how a list value differs from the expected one.
pub(in crate::check) fn elements(found: &Blob, expected: &Blob) -> Option<String> {
    let (found, expected) = (list(found)?, list(expected)?);
    let show = |items: &[&[u8]]| {
        /// The most elements to print.
        const SHOWN_MAX: usize = 5;
        let shown = items.iter().take(SHOWN_MAX).map(|item| item.escape_ascii().to_string());
        let shown = shown.collect::<Vec<String>>().join(" ");
        match items.len() {
            1 => format!("element {shown}"),
            count if count > SHOWN_MAX => format!("{count} elements, starting with {shown}"),
            _ => format!("elements {shown}"),
        }
    };
    let (lacks, adds) = (without(&expected, &found), without(&found, &expected));
    match (lacks.is_empty(), adds.is_empty()) {
        (true, true) if found == expected => None,
        (true, true) => Some("has its elements in another order, or some twice".to_owned()),
        (false, true) => Some(format!("lacks {}", show(&lacks))),
        (true, false) => Some(format!("has {}, which it should not", show(&adds))),
        (false, false) => Some(format!("lacks {} and has {}", show(&lacks), show(&adds))),
    }
}

fn without<'a>(items: &[&'a [u8]], others: &[&[u8]]) -> Vec<&'a [u8]> {
    let others: BTreeSet<&[u8]> = others.iter().copied().collect();
    items.iter().copied().filter(|item| !others.contains(item)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::script::kv;

    fn described(got: &[(&str, &str)], expected: &[(&str, &str)]) -> String {
        let body = |kvs: &[(&str, &str)]| {
            let kvs: Vec<KeyValue> =
                kvs.iter().map(|(key, value)| kv(key, value, 2, 2, 1)).collect();
            Body::Range(RangeReply { count: kvs.len() as i64, kvs, more: false })
        };
        contrast(&body(got), &body(expected))
    }

    #[test]
    fn a_missing_list_element_is_named() {
        let all = "[1 2 3 4 5 6 7 8 9]";
        assert_eq!(
            described(&[("l", "[1 2 4 5 6 7 8 9]")], &[("l", all)]),
            "its list \"l\" lacks element 3"
        );
        assert_eq!(
            described(&[("l", "[1]")], &[("l", "[2 3]")]),
            "its list \"l\" lacks elements 2 3 and has element 1"
        );
        assert_eq!(
            described(&[("l", "[2 1]")], &[("l", "[1 2]")]),
            "its list \"l\" has its elements in another order, or some twice"
        );
        assert!(
            described(&[("l", "[1]")], &[("l", all)])
                .contains("lacks 8 elements, starting with 2 3 4 5 6")
        );
    }

    #[test]
    fn the_differing_key_is_named() {
        let all: Vec<(&str, &str)> =
            ["a", "b", "c", "d", "e", "f", "g"].map(|it| (it, "1")).to_vec();
        let mut other = all.clone();
        other[5].1 = "2";
        assert_eq!(
            described(&other, &all),
            "it says \"f\"=\"2\" created 2 modified 2 version 1 instead of \"f\"=\"1\" created 2 \
             modified 2 version 1"
        );
        assert_eq!(
            described(&all[..6], &all),
            "it lacks \"g\"=\"1\" created 2 modified 2 version 1"
        );
        assert!(described(&all, &all[1..]).starts_with("it shows \"a\"=\"1\""));
    }
}
