//! Mutation tests: healthy workload histories must pass, and each injected defect must be reported
//! under the expected rule.

use detsim::seed::{Draw, Stream, Streams};
use detsim::workload::stage::play;
use detsim_record::{
    Blob, Body, Call, Checker, Finding, History, KeyValue, Operation, Outcome, Put, Reply, Target,
    TxnOp, TxnOpReply,
};
use detsim_spec::outcomes::{Completion, completion};
use detsim_spec::requests::{Step, taken};

use crate::check::Selection;

const OPERATIONS: usize = 1_000;
const TROUBLE_PER_10K: u32 = 300;

fn findings(history: &History) -> Vec<Finding> {
    let selection = Selection::of(&[Checker::Linearizability, Checker::Reads, Checker::Headers]);
    crate::check::all(history, None, &selection)
        .into_iter()
        .flat_map(|report| report.findings)
        .collect()
}

/// A history without defects, with headers as three members of one cluster would write them.
fn healthy(kind: &str) -> History {
    let mut history = play(kind, &[], OPERATIONS, TROUBLE_PER_10K).history;
    history.members =
        ["n1", "n2", "n3"].map(|name| detsim_record::MemberName(name.to_owned())).to_vec();
    for operation in &mut history.operations {
        if let Some(Outcome::Ok(reply)) = &mut operation.outcome {
            reply.header.cluster_id = 1;
            reply.header.member_id = operation.member.number() as u64;
            reply.header.raft_term = 2;
        }
    }
    history
}

fn reply(operation: &mut Operation) -> Option<&mut Reply> {
    match &mut operation.outcome {
        Some(Outcome::Ok(reply)) => Some(reply),
        _ => None,
    }
}

/// The only pair that a get of one key shows.
fn shown(operation: &mut Operation) -> Option<&mut KeyValue> {
    let is_one = matches!(&operation.call, Call::Range(range) if range.range_end.is_empty());
    match &mut reply(operation)?.body {
        Body::Range(range) if is_one => range.kvs.first_mut(),
        _ => None,
    }
}

/// Injects a defect at ten places of a healthy history, one at a time. Whenever `corrupt` returns
/// true, the checker must report one of `rules`.
fn check(kind: &str, rules: &[&str], corrupt: impl Fn(&mut History, usize) -> bool) {
    let healthy = healthy(kind);
    let mut draw: Stream = Streams::new(1).stream(kind);
    let mut indices: Vec<usize> = (0..healthy.operations.len()).collect();
    draw.shuffle(&mut indices);
    let mut corrupted = 0;
    for index in indices {
        let mut history = healthy.clone();
        if !corrupt(&mut history, index) {
            continue;
        }
        let findings = findings(&history);
        assert!(
            findings.iter().any(|finding| rules.contains(&finding.rule.name())),
            "{kind}: none of {rules:?} but {findings:?}"
        );
        corrupted += 1;
        if corrupted == 10 {
            return;
        }
    }
    panic!("{kind}: {rules:?} could be put into {corrupted} places only");
}

#[test]
fn healthy_histories_have_no_findings() {
    for kind in ["append", "lease", "mixed", "register", "set", "watch", "wr"] {
        let history = healthy(kind);
        assert_eq!(findings(&history), [], "{kind}");
    }
}

/// The previous version of the key, if any reply returned it.
fn previous(history: &History, kv: &KeyValue) -> Option<KeyValue> {
    let older = history.operations.iter().flat_map(|operation| taken(operation).steps);
    let pairs = older.flat_map(|step| step.kvs().iter());
    let of_key = pairs.filter(|older| older.key == kv.key && older.version == kv.version - 1);
    of_key.last().cloned()
}

/// Whether the write at this revision had returned by the time the operation was invoked.
fn is_settled(history: &History, kv: &KeyValue, reader: usize) -> bool {
    let invoked = history.operations[reader].invoked;
    history.operations.iter().any(|operation| {
        let wrote = |reply: &Reply| {
            taken(operation).steps.iter().any(|step| {
                matches!(step, Step::Put { put, .. }
                    if put.key == kv.key && reply.header.revision == kv.mod_revision)
            })
        };
        operation.completed < invoked
            && matches!(completion(operation), Completion::Answered(r) if wrote(r))
    })
}

#[test]
fn a_stale_read_is_found() {
    for kind in ["append", "wr"] {
        check(kind, &["stale-read", "lost-write", "wrong-reply"], |history, at| {
            if !history.operations[at].call.is_linearizable_read() {
                return false;
            }
            let mut reader = history.operations[at].clone();
            let Some(kv) = shown(&mut reader) else { return false };
            let Some(older) = previous(history, kv) else { return false };
            let is_settled = is_settled(history, kv, at);
            *kv = older;
            history.operations[at] = reader;
            is_settled
        });
    }
}

#[test]
fn swapped_replies_are_found() {
    let rules = ["stale-read", "lost-write", "wrong-reply"];
    check("wr", &rules, |history, at| {
        let mut first = history.operations[at].clone();
        let Some(kv) = shown(&mut first).cloned() else { return false };
        let later = history.operations[at + 1..].iter().position(|other| {
            let mut copy = other.clone();
            copy.call == first.call
                && other.invoked > first.completed
                && shown(&mut copy).is_some_and(|newer| {
                    newer.mod_revision > kv.mod_revision
                        && is_settled(history, newer, other.id.0 as usize)
                })
        });
        let Some(later) = later.map(|later| later + at + 1) else { return false };
        if !first.call.is_linearizable_read() {
            return false;
        }
        let outcome = history.operations[later].outcome.take();
        history.operations[later].outcome = history.operations[at].outcome.take();
        history.operations[at].outcome = outcome;
        true
    });
}

#[test]
fn a_read_of_a_failed_write_is_found() {
    for kind in ["append", "wr", "register"] {
        check(kind, &["aborted-read"], |history, at| {
            let (key, revision) = match completion(&history.operations[at]) {
                Completion::Answered(reply) => {
                    let steps = taken(&history.operations[at]).steps;
                    match steps.iter().find(|step| matches!(step, Step::Put { .. })) {
                        Some(&Step::Put { put, .. }) => (put.key.clone(), reply.header.revision),
                        _ => return false,
                    }
                }
                _ => return false,
            };
            let is_read = history.operations.iter().any(|operation| match completion(operation) {
                Completion::Answered(_) if operation.id.0 as usize != at => {
                    let steps = taken(operation).steps;
                    let mut kvs = steps.iter().flat_map(|step| step.kvs());
                    kvs.any(|kv| kv.key == key && kv.mod_revision == revision)
                }
                _ => false,
            });
            let text = "etcdserver: no leader".to_owned();
            history.operations[at].outcome = Some(Outcome::Fail(text));
            is_read
        });
    }
}

#[test]
fn a_value_that_nobody_wrote_is_found() {
    check("wr", &["unwritten-value"], |history, at| {
        let Some(kv) = shown(&mut history.operations[at]) else { return false };
        kv.value = Blob::text("never");
        true
    });
}

/// A guarded transaction's put, with the guard's mod revision and the revision written.
fn append(operation: &Operation) -> Option<(Put, i64, i64)> {
    let Call::Txn(txn) = &operation.call else { return None };
    let Completion::Answered(reply) = completion(operation) else { return None };
    let steps = taken(operation).steps;
    let put = steps.iter().find_map(|step| match step {
        Step::Put { put, .. } => Some(((*put).clone(), reply.header.revision)),
        _ => None,
    });
    let (put, revision) = put?;
    let guard = txn.compare.iter().find(|compare| compare.key == put.key)?;
    match guard.target {
        Target::Mod(read) => Some((put, read, revision)),
        _ => None,
    }
}

#[test]
fn an_append_that_was_overwritten_is_found() {
    check("append", &["lost-update"], |history, at| {
        let Some((put, read, revision)) = append(&history.operations[at]) else { return false };
        let next = history.operations.iter().position(|operation| {
            append(operation)
                .is_some_and(|(later, guard, _)| later.key == put.key && guard == revision)
        });
        let Some(next) = next else { return false };
        let Call::Txn(txn) = &mut history.operations[next].call else { return false };
        for guard in txn.compare.iter_mut().filter(|guard| guard.key == put.key) {
            guard.target = Target::Mod(read);
        }
        // Skip transactions whose own reads would expose the mutation.
        read > 0 && txn.success.iter().all(|op| matches!(op, TxnOp::Put(_)))
    });
}

/// All pairs that a reply shows.
fn pairs(operation: &mut Operation) -> Vec<&mut KeyValue> {
    match reply(operation).map(|reply| &mut reply.body) {
        Some(Body::Range(range)) => range.kvs.iter_mut().collect(),
        Some(Body::Txn(txn)) => {
            fn of_step(step: &mut TxnOpReply) -> std::slice::IterMut<'_, KeyValue> {
                match step {
                    TxnOpReply::Range { reply, .. } => reply.kvs.iter_mut(),
                    _ => [].iter_mut(),
                }
            }
            txn.responses.iter_mut().flat_map(of_step).collect()
        }
        _ => Vec::new(),
    }
}

/// Removes a key from a range reply. Returns whether it was there.
fn take_key(operation: &mut Operation, key: &Blob) -> bool {
    match reply(operation).map(|reply| &mut reply.body) {
        Some(Body::Range(range)) => {
            let before = range.kvs.len();
            range.kvs.retain(|kv| kv.key != *key);
            range.count -= (before - range.kvs.len()) as i64;
            range.kvs.len() < before
        }
        _ => false,
    }
}

#[test]
fn an_element_that_a_read_misses_is_found() {
    let rules = ["stale-read", "lost-write"];
    check("set", &rules, |history, at| {
        if !history.operations[at].call.is_linearizable_read() {
            return false;
        }
        let Some(first) = pairs(&mut history.operations[at]).first().map(|kv| (**kv).clone())
        else {
            return false;
        };
        let is_settled = is_settled(history, &first, at);
        is_settled && take_key(&mut history.operations[at], &first.key)
    });
    check("set", &["stale-read", "lost-write"], |history, at| {
        if !history.operations[at].call.is_linearizable_read() {
            return false;
        }
        let Some(last) = pairs(&mut history.operations[at]).last().map(|kv| (**kv).clone()) else {
            return false;
        };
        last.version == 1
            && is_settled(history, &last, at)
            && take_key(&mut history.operations[at], &last.key)
    });
}

#[test]
fn an_element_that_vanishes_is_found() {
    check("set", &["lost-write"], |history, at| {
        let Call::Put(put) = &history.operations[at].call else { return false };
        let (key, since) = (put.key.clone(), history.operations[at].completed);
        if !matches!(completion(&history.operations[at]), Completion::Answered(_)) {
            return false;
        }
        let mut missing = 0;
        for operation in &mut history.operations {
            let is_later = operation.invoked > since && operation.call.is_linearizable_read();
            missing += usize::from(take_key(operation, &key) && is_later);
        }
        missing > 0
    });
}

#[test]
fn a_duplicated_element_is_found() {
    check("set", &["wrong-reply", "wrong-local-read"], |history, at| {
        match reply(&mut history.operations[at]).map(|reply| &mut reply.body) {
            Some(Body::Range(range)) if !range.kvs.is_empty() => {
                let first = range.kvs[0].clone();
                range.kvs.push(first);
                range.count += 1;
                true
            }
            _ => false,
        }
    });
}

#[test]
fn inconsistent_headers_and_counters_are_found() {
    let corrupt_reply = |corrupt: fn(&mut Reply) -> bool| {
        move |history: &mut History, at: usize| {
            let is_write = matches!(history.operations[at].call, Call::Put(_));
            is_write && reply(&mut history.operations[at]).is_some_and(corrupt)
        }
    };
    check(
        "wr",
        &["wrong-revision"],
        corrupt_reply(|reply| {
            reply.header.revision -= 1;
            reply.header.revision > 2
        }),
    );
    check(
        "wr",
        &["stale-read", "revision-went-back"],
        corrupt_reply(|reply| {
            reply.header.revision += 1_000;
            true
        }),
    );
    check(
        "wr",
        &["header-identity"],
        corrupt_reply(|reply| {
            reply.header.member_id = 9;
            true
        }),
    );
    check(
        "wr",
        &["term-went-back"],
        corrupt_reply(|reply| {
            reply.header.raft_term = 9;
            true
        }),
    );
    let corrupt_pair = |corrupt: fn(&mut KeyValue)| {
        move |history: &mut History, at: usize| {
            shown(&mut history.operations[at]).map(corrupt).is_some()
        }
    };
    let rules = ["wrong-reply"];
    check("wr", &rules, corrupt_pair(|kv| kv.version += 1));
    check("wr", &rules, corrupt_pair(|kv| kv.create_revision += 1));
    check("wr", &["wrong-reply"], corrupt_pair(|kv| kv.mod_revision += 1_000));
}
