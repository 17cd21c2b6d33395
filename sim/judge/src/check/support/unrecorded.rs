//! Support for imported histories, which do not record every field of a reply. An omitted field
//! holds `UNRECORDED` and matches any value.

use detsim_record::{Body, History, KeyValue, TxnOpReply, TxnReply, UNRECORDED};

/// The create revision of a put of which it is known only that its key existed before.
pub const CREATED_EARLIER: i64 = UNRECORDED + 1;

/// The TTL of a lease that is known to outlast its history: a hundred years.
pub const ENDLESS_TTL_S: i64 = 3_155_760_000;

/// Whether the watches were imported, which shows in their first message. Such a history has every
/// cause of a change, and no log will settle what a search leaves open.
pub(in crate::check) fn has_imported_watches(history: &History) -> bool {
    history.watched.first().is_some_and(|it| it.message.compact_revision == UNRECORDED)
}

/// Whether a reply leaves something out.
pub(super) fn is_partial(body: &Body) -> bool {
    match body {
        Body::Range(reply) => reply.kvs.iter().any(has_gaps),
        Body::Put { prev_kv } => prev_kv.iter().any(has_gaps),
        Body::DeleteRange { prev_kvs, .. } => prev_kvs.iter().any(has_gaps),
        Body::Txn(reply) => is_partial_txn(reply),
        _ => false,
    }
}

fn is_partial_txn(reply: &TxnReply) -> bool {
    reply.responses.iter().any(|response| match response {
        TxnOpReply::Range { revision, reply } => {
            *revision == UNRECORDED || reply.kvs.iter().any(has_gaps)
        }
        TxnOpReply::Put { revision, prev_kv } => {
            *revision == UNRECORDED || prev_kv.iter().any(has_gaps)
        }
        TxnOpReply::DeleteRange { revision, prev_kvs, .. } => {
            *revision == UNRECORDED || prev_kvs.iter().any(has_gaps)
        }
        TxnOpReply::Txn(reply) => is_partial_txn(reply),
    })
}

/// Whether a pair leaves something out.
pub(in crate::check) fn has_gaps(kv: &KeyValue) -> bool {
    [kv.create_revision, kv.mod_revision, kv.version, kv.lease].contains(&UNRECORDED)
}

/// The expected body, with the fields that the reply does not record masked out.
pub(super) fn forget(expected: &Body, got: &Body) -> Body {
    let mut expected = expected.clone();
    match (&mut expected, got) {
        (Body::Range(expected), Body::Range(got)) => key_values(&mut expected.kvs, &got.kvs),
        (Body::Put { prev_kv }, Body::Put { prev_kv: seen }) => {
            key_values(prev_kv.as_mut_slice(), seen.as_slice());
        }
        (Body::DeleteRange { prev_kvs, .. }, Body::DeleteRange { prev_kvs: seen, .. }) => {
            key_values(prev_kvs, seen);
        }
        (Body::Txn(expected), Body::Txn(got)) => txn(expected, got),
        _ => {}
    }
    expected
}

/// Whether `kv` matches `seen` in every recorded field.
pub(in crate::check) fn is_consistent_with(kv: &KeyValue, seen: &KeyValue) -> bool {
    if !has_gaps(seen) {
        return kv == seen;
    }
    let mut kv = kv.clone();
    key_value(&mut kv, seen);
    kv == *seen
}

fn txn(expected: &mut TxnReply, got: &TxnReply) {
    for (expected, got) in expected.responses.iter_mut().zip(&got.responses) {
        match (expected, got) {
            (
                TxnOpReply::Range { revision, reply },
                TxnOpReply::Range { revision: seen, reply: reply_seen },
            ) => {
                number(revision, *seen);
                key_values(&mut reply.kvs, &reply_seen.kvs);
            }
            (
                TxnOpReply::Put { revision, prev_kv },
                TxnOpReply::Put { revision: seen, prev_kv: kv_seen },
            ) => {
                number(revision, *seen);
                key_values(prev_kv.as_mut_slice(), kv_seen.as_slice());
            }
            (
                TxnOpReply::DeleteRange { revision, prev_kvs, .. },
                TxnOpReply::DeleteRange { revision: seen, prev_kvs: kvs_seen, .. },
            ) => {
                number(revision, *seen);
                key_values(prev_kvs, kvs_seen);
            }
            (TxnOpReply::Txn(expected), TxnOpReply::Txn(got)) => txn(expected, got),
            _ => {}
        }
    }
}

fn key_values(expected: &mut [KeyValue], got: &[KeyValue]) {
    for (expected, got) in expected.iter_mut().zip(got) {
        key_value(expected, got);
    }
}

fn key_value(expected: &mut KeyValue, got: &KeyValue) {
    if got.create_revision == CREATED_EARLIER && expected.version > 1 {
        expected.create_revision = CREATED_EARLIER;
    }
    number(&mut expected.create_revision, got.create_revision);
    number(&mut expected.mod_revision, got.mod_revision);
    number(&mut expected.version, got.version);
    number(&mut expected.lease, got.lease);
}

fn number(expected: &mut i64, got: i64) {
    if got == UNRECORDED {
        *expected = UNRECORDED;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unrecorded_fields_of_previous_pairs_are_masked() {
        let bodies = |version| {
            let kv = || KeyValue { version, ..KeyValue::default() };
            let responses = vec![
                TxnOpReply::Put { revision: 2, prev_kv: Some(kv()) },
                TxnOpReply::DeleteRange { revision: 2, deleted: 1, prev_kvs: vec![kv()] },
            ];
            [
                Body::Put { prev_kv: Some(kv()) },
                Body::DeleteRange { deleted: 1, prev_kvs: vec![kv()] },
                Body::Txn(TxnReply { succeeded: true, responses }),
            ]
        };
        for (expected, got) in bodies(1).iter().zip(bodies(UNRECORDED)) {
            assert_eq!(forget(expected, &got), got);
        }
    }
}
