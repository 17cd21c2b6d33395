//! Checks a server's answers to reads, writes and transactions.

use std::collections::BTreeSet;

use detsim_record::{Blob, Body, Call, Operation, Range, RangeReply, Reply, Rule, TxnOp};

use super::changes::{Change, Changes};
use super::{Server, Wrong};
use detsim_spec::model::Span;
use detsim_spec::requests::{Step, compared_version, is_whole, taken};

/// Adds the changes that an answer shows.
pub(super) fn learn<'a>(
    changes: &mut Changes<'a>,
    call: &'a Operation,
    reply: &'a Reply,
) -> Result<(), Wrong> {
    // Only a proxy is known to have acknowledged what it has not written.
    let rule = if changes.upstream.is_some() { Rule::LostWrite } else { Rule::WrongRevision };
    for step in taken(&call.call, reply).steps {
        let written = match step {
            Step::Put { put, .. } => {
                Some((&put.key, Change::Put((!put.ignore_value).then_some(&put.value))))
            }
            Step::Delete { delete, deleted: 1.., .. } if delete.range_end.is_empty() => {
                Some((&delete.key, Change::Delete))
            }
            Step::Delete { .. } | Step::Range { .. } => None,
        };
        if let Some((key, change)) = written {
            changes
                .learn(key, reply.header.revision, change)
                .map_err(|text| (rule, text, reply.header.revision))?;
        }
        let (kvs, lacks_values) = step.kvs();
        for kv in kvs {
            let change = Change::Put((!lacks_values).then_some(&kv.value));
            changes
                .learn(&kv.key, kv.mod_revision, change)
                .map_err(|it| (Rule::WrongReply, it, kv.mod_revision))?;
        }
    }
    Ok(())
}

/// Checks that an answer misses none of the changes that precede it.
pub(super) fn check(server: &Server<'_>, call: &Operation, reply: &Reply) -> Result<(), Wrong> {
    let (taken, revision) = (taken(&call.call, reply), reply.header.revision);
    let floor = if call.call.is_linearizable() { server.floor(call) } else { 0 };
    let has_written = taken.steps.iter().any(Step::is_change) || has_put(&call.call, reply);
    if has_written && revision <= floor {
        let text = format!("wrote revision {revision}, after revision {floor} was acknowledged");
        return Err((Rule::WrongRevision, text, floor));
    }
    // A cache may answer with an old header, as long as the keys have not changed since.
    let after = revision.max(floor);
    let view = View { server, before: after - i64::from(has_written), after };
    for compare in taken.held {
        compared_version(compare).map_or(Ok(()), |it| view.shows(&compare.key, it))?;
    }
    if let (Call::Txn(txn), Body::Txn(reply)) = (&call.call, &reply.body)
        && let Some(upstream) = &server.changes.upstream
        && upstream.holds(&txn.compare, view.before) == Some(!reply.succeeded)
    {
        return Err((
            Rule::WrongReply,
            format!("took the wrong branch at revision {after}"),
            view.before,
        ));
    }
    for step in taken.steps {
        if let Step::Range { range, reply, .. } = step {
            let past = View { server, before: range.revision, after: range.revision };
            if range.revision > 0 { &past } else { &view }.range(range, reply)?;
            continue;
        }
        step.kvs().0.iter().try_for_each(|kv| view.shows(&kv.key, kv.mod_revision))?;
        if let Step::Delete { delete, .. } = step {
            let mut keys = server.changes.within(Span::new(&delete.key, &delete.range_end));
            keys.try_for_each(|(key, _)| view.shows(key, 0))
                .map_err(|(_, text, revision)| (Rule::LostWrite, text, revision))?;
        }
    }
    Ok(())
}

/// Whether a transaction took a branch with a put. kine leaves out the responses of some.
fn has_put(call: &Call, reply: &Reply) -> bool {
    let (Call::Txn(txn), Body::Txn(reply)) = (call, &reply.body) else { return false };
    let branch = if reply.succeeded { &txn.success } else { &txn.failure };
    branch.iter().any(|it| matches!(it, TxnOp::Put(_)))
}

/// The revisions before and after an operation. Its parts may see either.
struct View<'a> {
    server: &'a Server<'a>,
    before: i64,
    after: i64,
}

impl View<'_> {
    fn range(&self, range: &Range, reply: &RangeReply) -> Result<(), Wrong> {
        let span = Span::new(&range.key, &range.range_end);
        if let Some(kv) = reply.kvs.iter().find(|kv| !span.holds(&kv.key)) {
            return Err((
                Rule::WrongReply,
                format!("shows {:?}, which it did not ask for", kv.key),
                0,
            ));
        }
        let mut dated = reply.kvs.iter().filter(|kv| kv.mod_revision != 0);
        dated.try_for_each(|kv| self.shows(&kv.key, kv.mod_revision))?;
        if !is_whole(&Range { revision: 0, ..range.clone() }, reply) {
            return Ok(());
        }
        let listed: BTreeSet<&Blob> = reply.kvs.iter().map(|kv| &kv.key).collect();
        let mut absent = self.server.changes.within(span).filter(|(key, _)| !listed.contains(key));
        absent.try_for_each(|(key, _)| self.shows(key, 0))
    }

    /// Checks that a key was last modified at a revision, or is absent if that is 0.
    fn shows(&self, key: &Blob, modified: i64) -> Result<(), Wrong> {
        let (Server { changes, deletable, .. }, after) = (self.server, self.after);
        if modified > after {
            let text = format!("shows {key:?} as of revision {modified} in the state of {after}");
            return Err((Rule::WrongReply, text, modified));
        }
        let Some(of_key) = changes.of_key(key) else { return Ok(()) };
        let Some((&last, change)) = of_key.range(..=self.before).next_back() else { return Ok(()) };
        let may_be_gone = || {
            [Some(change), of_key.get(&after)].contains(&Some(&Change::Delete))
                || !changes.is_complete(after) && deletable.as_ref().is_none_or(|it| it.holds(key))
        };
        let shown = match modified {
            0 if !may_be_gone() => "as absent".to_owned(),
            1.. if modified < last => format!("as of revision {modified}"),
            _ => return Ok(()),
        };
        let text = format!("shows {key:?} {shown}, though it was {change} at revision {last}");
        Err((Rule::StaleRead, text, last))
    }
}
