//! Decides whether the model allows an outcome, and describes the first difference if it does not.
//! Every field of a reply is compared.
//!
//! A reply may differ from the model's in three ways. Key-value pairs with equal sort keys may come
//! in any order, and a limit may drop any of them (contract-api.md, section 2.3). A compaction may
//! report a later revision. A field that an imported history does not record holds `UNRECORDED`,
//! which matches any value.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::slice::Iter;

use detsim_record::{
    Body, CREATED_EARLIER, Call, KeyValue, Range, RangeReply, Reply, Rule, SortTarget, Txn, TxnOp,
    TxnOpReply, TxnReply, UNRECORDED,
};

use crate::describe;
use crate::model::{Answer, Model, Refusal, by_target, shown};
use crate::outcomes::Completion;

/// How an outcome differs from the outcomes that the model allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disagreement {
    /// The rule that the outcome violates.
    pub rule: Rule,
    /// A clause with the actual and the expected content.
    pub text: String,
}

type Agreement = Result<(), Disagreement>;

impl Model {
    /// Compares the outcome that a client `got` with the `result` of the model, which has just
    /// executed the request. Returns `None` if they agree.
    pub fn disagreement(
        &self,
        call: &Call,
        result: &Result<Answer, Refusal>,
        got: Completion<'_>,
    ) -> Option<Disagreement> {
        let (rule, text) = match (got, result) {
            (Completion::Unknown, _) | (Completion::Failed, Err(_)) => return None,
            (Completion::Answered(reply), Ok(answer)) => return answer.disagreement(call, reply),
            (Completion::Refused(refusal), Err(_)) if self.refusals(call).contains(&refusal) => {
                return None;
            }
            (Completion::Failed, Ok(answer)) if !has_effect(&answer.body) => return None,
            (Completion::Answered(_), Err(refusal)) => (
                Rule::WrongReply,
                format!("it succeeded, but should have failed with: {}", refusal.text()),
            ),
            (Completion::Refused(refusal), _) => (
                Rule::WrongReply,
                format!("it failed with an error that does not apply: {}", refusal.text()),
            ),
            (Completion::Failed, Ok(_)) => (
                Rule::FailedRequestApplied,
                "the client received an error, but the write took effect".to_owned(),
            ),
        };
        Some(Disagreement { rule, text })
    }
}

/// Whether a write with this reply may have changed the state. Only a delete and a transaction
/// show in their replies that they have changed nothing.
fn has_effect(body: &Body) -> bool {
    match body {
        Body::DeleteRange { deleted, .. } => *deleted != 0,
        Body::Txn(reply) => reply.has_changes(),
        _ => true,
    }
}

impl Answer {
    /// Compares the reply that a client `got` with this answer of the model. Returns `None` if they
    /// agree.
    pub fn disagreement(&self, call: &Call, got: &Reply) -> Option<Disagreement> {
        // The reply to a compaction has the revision at the time when the reply is sent, so writes
        // that followed the compaction may have raised it.
        let is_later = matches!(call, Call::Compact { .. }) && got.header.revision > self.revision;
        let header =
            if is_later { Ok(()) } else { compare_revisions(got.header.revision, self.revision) };
        header.and_then(|()| self.compare_body(call, &got.body)).err()
    }

    fn compare_body(&self, call: &Call, got: &Body) -> Agreement {
        let sorted = &mut self.sorted.iter();
        match (call, got, &self.body) {
            (Call::Range(range), Body::Range(got), Body::Range(expected)) => {
                compare_ranges(range, got, expected, sorted)
            }
            (Call::Txn(txn), Body::Txn(got), Body::Txn(expected)) => {
                compare_txns(txn, got, expected, sorted)
            }
            (_, Body::Put { prev_kv: got }, Body::Put { prev_kv: expected }) => {
                compare_pairs(got.as_slice(), expected.as_slice())
            }
            (
                _,
                Body::DeleteRange { deleted: got_deleted, prev_kvs: got_prev_kvs },
                Body::DeleteRange { deleted, prev_kvs },
            ) => {
                compare_field("deleted", got_deleted, deleted)?;
                compare_pairs(got_prev_kvs, prev_kvs)
            }
            (_, got, expected) => compare_field("the reply", got, expected),
        }
    }
}

/// Compares the reply that a client `got` with the `expected` reply, whose ties are in the
/// order of their keys. `sorted` yields the lists of `Answer::sorted` that no range has used.
fn compare_txns(
    txn: &Txn,
    got: &TxnReply,
    expected: &TxnReply,
    sorted: &mut Iter<'_, Vec<KeyValue>>,
) -> Agreement {
    compare_field("succeeded", got.succeeded, expected.succeeded)?;
    compare_field("the number of responses", got.responses.len(), expected.responses.len())?;
    let responses = got.responses.iter().zip(&expected.responses);
    for (op, (got, expected)) in txn.branch(expected.succeeded).iter().zip(responses) {
        compare_responses(op, got, expected, sorted)?;
    }
    Ok(())
}

/// Like [`compare_txns`], for one operation of a transaction.
fn compare_responses(
    op: &TxnOp,
    got: &TxnOpReply,
    expected: &TxnOpReply,
    sorted: &mut Iter<'_, Vec<KeyValue>>,
) -> Agreement {
    match (op, got, expected) {
        (TxnOp::Txn(txn), TxnOpReply::Txn(got), TxnOpReply::Txn(expected)) => {
            compare_txns(txn, got, expected, sorted)
        }
        (
            TxnOp::Range(range),
            TxnOpReply::Range { revision: got_revision, reply: got_reply },
            TxnOpReply::Range { revision, reply },
        ) => {
            compare_revisions(*got_revision, *revision)?;
            compare_ranges(range, got_reply, reply, sorted)
        }
        (
            _,
            TxnOpReply::Put { revision: got_revision, prev_kv: got_prev_kv },
            TxnOpReply::Put { revision, prev_kv },
        ) => {
            compare_revisions(*got_revision, *revision)?;
            compare_pairs(got_prev_kv.as_slice(), prev_kv.as_slice())
        }
        (
            _,
            TxnOpReply::DeleteRange {
                revision: got_revision,
                deleted: got_deleted,
                prev_kvs: got_prev_kvs,
            },
            TxnOpReply::DeleteRange { revision, deleted, prev_kvs },
        ) => {
            compare_revisions(*got_revision, *revision)?;
            if *got_deleted != UNRECORDED {
                compare_field("deleted", got_deleted, deleted)?;
            }
            compare_pairs(got_prev_kvs, prev_kvs)
        }
        _ => compare_field("a response", got, expected),
    }
}

/// Like [`compare_txns`], for one range.
fn compare_ranges(
    range: &Range,
    got: &RangeReply,
    expected: &RangeReply,
    sorted: &mut Iter<'_, Vec<KeyValue>>,
) -> Agreement {
    let candidates = if range.sort_target == SortTarget::Key { None } else { sorted.next() };
    if let Err(wrong) = compare_pairs(&got.kvs, &expected.kvs) {
        let is_allowed = got.kvs.len() == expected.kvs.len()
            && candidates.is_some_and(|candidates| differs_in_ties(range, &got.kvs, candidates));
        if !is_allowed {
            return Err(wrong);
        }
    }
    if got.count == UNRECORDED {
        return Ok(());
    }
    compare_field("count", got.count, expected.count)?;
    compare_field("more", got.more, expected.more)
}

/// Whether `got` differs from the sorted `candidates` only in the order of ties: each pair must be
/// a distinct candidate, and have the same sort key as the candidate at its position.
fn differs_in_ties(range: &Range, got: &[KeyValue], candidates: &[KeyValue]) -> bool {
    let mut unused = BTreeMap::from_iter(candidates.iter().map(|kv| (&kv.key, kv)));
    got.iter().zip(candidates).all(|(got, expected)| {
        unused.remove(&got.key).is_some_and(|candidate| {
            by_target(range.sort_target, candidate, expected).is_eq()
                && is_consistent_with(&shown(range, candidate), got)
        })
    })
}

/// Compares two lists of pairs, and describes the first difference.
fn compare_pairs(got: &[KeyValue], expected: &[KeyValue]) -> Agreement {
    let matching = got
        .iter()
        .zip(expected)
        .take_while(|(got, expected)| is_consistent_with(expected, got))
        .count();
    let text = match (got.get(matching), expected.get(matching)) {
        (None, None) => return Ok(()),
        (Some(got), Some(expected)) if got.key == expected.key => {
            let (got, expected) = describe::differing(got, expected);
            format!("the response has {got} instead of {expected}")
        }
        (_, Some(expected)) if got.iter().all(|it| it.key != expected.key) => {
            format!("the response lacks {}", describe::key_value(expected))
        }
        (got, expected) => {
            let misplaced = got.or(expected).expect("one of the lists is longer");
            format!(
                "the response has {} at a position where it does not belong",
                describe::key_value(misplaced)
            )
        }
    };
    Err(Disagreement { rule: Rule::WrongReply, text })
}

fn compare_revisions(got: i64, expected: i64) -> Agreement {
    let got = if got == UNRECORDED { expected } else { got };
    compare_field("the revision", got, expected)
        .map_err(|wrong| Disagreement { rule: Rule::WrongRevision, ..wrong })
}

fn compare_field<T: Debug + PartialEq>(name: &str, got: T, expected: T) -> Agreement {
    if got == expected {
        return Ok(());
    }
    let text = format!("{name} is {got:?} instead of {expected:?}");
    Err(Disagreement { rule: Rule::WrongReply, text })
}

/// Whether the model's pair `kv` equals the pair that a client has `seen`, in every field that the
/// history records. The create revision `CREATED_EARLIER` fits any key that was put again.
pub fn is_consistent_with(kv: &KeyValue, seen: &KeyValue) -> bool {
    let fits = |actual: i64, seen: i64| seen == actual || seen == UNRECORDED;
    kv == seen
        || (kv.key == seen.key
            && kv.value == seen.value
            && (fits(kv.create_revision, seen.create_revision)
                || (seen.create_revision == CREATED_EARLIER && kv.version > 1))
            && fits(kv.mod_revision, seen.mod_revision)
            && fits(kv.version, seen.version)
            && fits(kv.lease, seen.lease))
}

/// Whether a key-value pair has a field that its imported history does not record.
pub fn has_gaps(kv: &KeyValue) -> bool {
    [kv.create_revision, kv.mod_revision, kv.version, kv.lease].contains(&UNRECORDED)
}

#[cfg(test)]
mod tests {
    use detsim_record::{Blob, Header, Put, Settings, SortOrder};

    use super::*;

    /// A store in which `a` and `b` have version 1, and `c` and `d` version 2.
    fn model() -> Model {
        let mut model = Model::new(&Settings::default());
        for key in ["a", "b", "c", "d", "c", "d"] {
            let put = Put { key: Blob::text(key), value: Blob::text(key), ..Put::default() };
            model.apply(&Call::Put(put)).unwrap();
        }
        model
    }

    /// Whether the model allows a range of all keys to return `keys`, after `edit` has changed the
    /// last pair.
    fn allows(range: Range, keys: &str, edit: fn(&mut KeyValue)) -> bool {
        let model = model();
        let range = Range {
            key: Blob::text("a"),
            range_end: Blob::text("z"),
            sort_order: SortOrder::Ascend,
            ..range
        };
        let pair = |key| shown(&range, model.get_at(&Blob::text(key), 7).unwrap());
        let mut kvs = Vec::from_iter(keys.split(' ').map(pair));
        edit(kvs.last_mut().unwrap());
        let body = Body::Range(RangeReply { more: kvs.len() < 4, count: 4, kvs });
        let reply = Reply { header: Header { revision: 7, ..Header::default() }, body };
        let call = Call::Range(range);
        model.read_at(&call, 7).disagreement(&call, &reply).is_none()
    }

    fn sorted(sort_target: SortTarget, limit: i64) -> Range {
        Range { sort_target, limit, ..Range::default() }
    }

    #[test]
    fn ties_may_come_in_any_order_and_a_limit_may_cut_off_any() {
        for (limit, keys, is_allowed) in [
            (0, "b a d c", true),
            (3, "b a d", true),
            (1, "b", true),
            (0, "a c b d", false),
            (0, "a a c d", false),
            (3, "a b a", false),
            (3, "a b c d", false),
            (1, "c", false),
        ] {
            assert_eq!(
                allows(sorted(SortTarget::Version, limit), keys, |_| {}),
                is_allowed,
                "{keys}"
            );
        }
    }

    #[test]
    fn every_field_of_the_last_pair_before_a_limit_is_checked() {
        let edits: [fn(&mut KeyValue); 5] = [
            |kv| kv.key = Blob::text("never"),
            |kv| kv.value = Blob::text("never"),
            |kv| kv.mod_revision += 1,
            |kv| kv.version += 1,
            |kv| kv.lease = 77,
        ];
        for target in [SortTarget::Create, SortTarget::Version, SortTarget::Value] {
            assert!(allows(sorted(target, 1), "a", |_| {}));
            assert!(edits.iter().all(|edit| !allows(sorted(target, 1), "a", *edit)), "{target:?}");
        }
    }

    #[test]
    fn values_that_are_left_out_still_decide_the_order() {
        let range = || Range { keys_only: true, ..sorted(SortTarget::Value, 2) };
        assert!(allows(range(), "a b", |_| {}));
        assert!(!allows(range(), "b a", |_| {}) && !allows(range(), "a c", |_| {}));
        assert!(!allows(range(), "a b", |kv| kv.value = Blob::text("b")));
    }

    #[test]
    fn each_kind_of_wrong_outcome_has_a_rule() {
        let call = Call::Put(Put { key: Blob::text("e"), ..Put::default() });
        let mut model = model();
        let result = model.apply(&call);
        let rule =
            |got: Completion<'_>| model.disagreement(&call, &result, got).map(|wrong| wrong.rule);
        let reply =
            |revision, body| Reply { header: Header { revision, ..Header::default() }, body };
        let put = |prev_kv| Body::Put { prev_kv };
        for (reply, expected) in [
            (reply(8, put(None)), None),
            (reply(9, put(None)), Some(Rule::WrongRevision)),
            (reply(8, put(Some(KeyValue::default()))), Some(Rule::WrongReply)),
            (reply(8, Body::Compact), Some(Rule::WrongReply)),
        ] {
            assert_eq!(rule(Completion::Answered(&reply)), expected);
        }
        assert_eq!(rule(Completion::Unknown), None);
        assert_eq!(rule(Completion::Failed), Some(Rule::FailedRequestApplied));
        assert_eq!(rule(Completion::Refused(Refusal::LeaseNotFound)), Some(Rule::WrongReply));
    }
}
