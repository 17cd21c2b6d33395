//! Compares a program's responses about keys with the model, at the revisions in their headers.

use std::collections::BTreeSet;

use detsim_record::{Blob, Body, Call, KeyValue, Operation, Range, RangeReply, Reply, Rule, TxnOp};
use detsim_spec::answers::{Disagreement, is_consistent_with};
use detsim_spec::describe;
use detsim_spec::model::{Model, Span};
use detsim_spec::outcomes::Completion;
use detsim_spec::requests::{Step, implied_mod_revision, is_whole, leases_of, taken};

use super::order::{Claim, shown, written};
use super::{Server, Wrong, masked};
use crate::check::report::Report;

/// The mod revision of a key that does not exist, as in the comparisons of a transaction.
const ABSENT: i64 = 0;

/// Checks the responses about keys, and returns their number.
pub(super) fn check(server: &Server<'_>, report: &mut Report) -> usize {
    let calls = server.store.operations().filter(|operation| operation.call.is_about_keys());
    let mut answers =
        Vec::from_iter(calls.filter_map(|call| {
            call.reply().map(|reply| (View::of(server, call, reply), call, reply))
        }));
    // The model only moves forward, so check the responses in the order of their revisions.
    answers.sort_by_key(|(view, ..)| view.before);
    let mut model = Model::new(&server.history.settings);
    for (view, call, reply) in &answers {
        let mut result = against_changes(view, call, reply);
        if result.is_ok() && server.is_complete(view.after) {
            result = against_model(&mut model, view, &call.call, reply);
        }
        if let Err(wrong) = result {
            server.report(call, call.completed, wrong, report);
        }
    }
    answers.len()
}

/// Compares every field with the model's answer. The revision of `model` must be at most
/// `view.before`.
fn against_model(
    model: &mut Model,
    view: &View<'_>,
    call: &Call,
    reply: &Reply,
) -> Result<(), Wrong> {
    model.follow(&view.server.timeline.model, view.before);
    for id in leases_of(call) {
        // This model does not track leases, so assume that each lease exists. Granting it a second
        // time changes nothing.
        _ = model.apply(&Call::LeaseGrant { id, ttl_s: 0 });
    }
    let mut reply = reply.clone();
    reply.header.revision = view.after;
    let before = model.mark();
    let result = model.apply(call);
    let wrong = model.disagreement(call, &result, Completion::Answered(&reply));
    model.undo(before);
    match wrong {
        Some(Disagreement { rule, text }) => Err(Wrong { rule, text, revision: view.before }),
        None => Ok(()),
    }
}

/// Checks that a response contradicts no known change, and misses none. This runs before the
/// comparison with the model, because it can name the anomaly, such as a stale read.
fn against_changes(view: &View<'_>, call: &Operation, reply: &Reply) -> Result<(), Wrong> {
    let server = view.server;
    let taken = taken(call);
    let revision = reply.header.revision;
    // Only the timeline of a proxy's cluster has all changes, so only with it does a missing change
    // prove a lost write.
    let unwritten =
        if server.cluster_timeline.is_some() { Rule::LostWrite } else { Rule::WrongRevision };
    for &step in &taken.steps {
        if let Some(claim) = written(step, revision) {
            view.confirm(unwritten, Claim { kv: masked(&claim.kv, claim.is_delete), ..claim })?;
        }
        for claim in shown(step) {
            let kv = server.comparable(&claim.kv, claim.is_delete);
            view.confirm(Rule::WrongReply, Claim { kv, ..claim })?;
        }
    }
    // A write must get a revision above all those that were acknowledged before it.
    let floor = server.floor(call);
    if view.before < view.after && revision <= floor {
        let text = format!(
            "it wrote revision {revision}, although revision {floor} had already been \
             acknowledged"
        );
        return Err(Wrong { rule: Rule::WrongRevision, text, revision: floor });
    }
    // The comparisons and the results must show each key's last known change.
    for compare in taken.held {
        if let Some(modified) = implied_mod_revision(compare) {
            view.check_key(&compare.key, modified)?;
        }
    }
    for step in taken.steps {
        if let Step::Range { range, reply } = step {
            let past = View { server, before: range.revision, after: range.revision };
            let read_from = if range.revision > 0 { &past } else { view };
            read_from.check_range(range, reply)?;
            continue;
        }
        for kv in step.kvs() {
            view.check_key(&kv.key, kv.mod_revision)?;
        }
        // A key that outlives an acknowledged delete shows that the delete was lost.
        if let Step::Delete { delete, .. } = step {
            view.check_no_others(delete.span(), &[])
                .map_err(|wrong| Wrong { rule: Rule::LostWrite, ..wrong })?;
        }
    }
    Ok(())
}

/// The store's revisions before and after an operation. The operation's steps may see either.
struct View<'a> {
    server: &'a Server<'a>,
    before: i64,
    after: i64,
}

impl<'a> View<'a> {
    fn of(server: &'a Server<'a>, call: &Operation, reply: &Reply) -> View<'a> {
        // kine leaves out the responses of some puts.
        let has_put = matches!((&call.call, &reply.body), (Call::Txn(txn), Body::Txn(reply))
            if txn.branch(reply.succeeded).iter().any(|op| matches!(op, TxnOp::Put(_))));
        let has_written = has_put || taken(call).steps.iter().any(Step::is_change);
        // A cache may answer with an old header, as long as the keys have not changed since.
        let floor = if call.call.is_linearizable() { server.floor(call) } else { 0 };
        let after = reply.header.revision.max(floor);
        View { server, before: after - i64::from(has_written), after }
    }

    /// Checks that the timeline has a change that a response claims to have made or seen. Without
    /// the timeline of a cluster, only a different change at that revision is an error.
    fn confirm(&self, rule: Rule, claim: Claim) -> Result<(), Wrong> {
        let Claim { mut kv, is_delete, lacks_value } = claim;
        let revision = kv.mod_revision;
        let known = self
            .server
            .timeline
            .model
            .change_at(&kv.key, revision)
            .filter(|it| it.kv.mod_revision == revision);
        if lacks_value && let Some(known) = known {
            kv.value = known.kv.value.clone();
        }
        let instead = match known {
            None if self.server.cluster_timeline.is_none() => return Ok(()),
            None => "the cluster has no such change".to_owned(),
            Some(known) if known.is_delete == is_delete && is_consistent_with(&known.kv, &kv) => {
                return Ok(());
            }
            Some(known) => format!("the change at that revision was {known}"),
        };
        let text =
            format!("the response reports {}, but {instead}", describe::change(&kv, is_delete));
        Err(Wrong { rule, text, revision })
    }

    /// Checks that a range returns only keys that were requested, and that none is stale or
    /// missing.
    fn check_range(&self, range: &Range, reply: &RangeReply) -> Result<(), Wrong> {
        let span = range.span();
        if let Some(kv) = reply.kvs.iter().find(|kv| !span.holds(&kv.key)) {
            let text = format!(
                "the response has the key {:?}, which is outside the requested range",
                kv.key
            );
            return Err(Wrong { rule: Rule::WrongReply, text, revision: 0 });
        }
        // `check_key` would take a mod revision of 0 for an absent key. kine reports that revision
        // for one of Kubernetes' keys.
        let mut dated = reply.kvs.iter().filter(|kv| kv.mod_revision != ABSENT);
        dated.try_for_each(|kv| self.check_key(&kv.key, kv.mod_revision))?;
        // This view is already at the range's revision, so a read of the past can be whole too.
        if is_whole(&Range { revision: 0, ..range.clone() }, reply) {
            self.check_no_others(span, &reply.kvs)?;
        }
        Ok(())
    }

    /// Checks that no key of a span exists, except for the `listed` keys.
    fn check_no_others(&self, span: Span<'_>, listed: &[KeyValue]) -> Result<(), Wrong> {
        let listed = BTreeSet::from_iter(listed.iter().map(|kv| &kv.key));
        let live = self.server.timeline.model.range_at(span, self.before);
        live.filter(|kv| !listed.contains(&kv.key))
            .try_for_each(|kv| self.check_key(&kv.key, ABSENT))
    }

    /// Checks that a key was last modified at the revision `modified`, or is absent if `modified`
    /// is [`ABSENT`].
    fn check_key(&self, key: &Blob, modified: i64) -> Result<(), Wrong> {
        let View { server, before, after } = *self;
        if modified > after {
            let text = format!(
                "the response shows {key:?} as modified at revision {modified}, although it is a \
                 read at revision {after}"
            );
            return Err(Wrong { rule: Rule::WrongReply, text, revision: modified });
        }
        let Some(last) = server.timeline.model.change_at(key, before) else { return Ok(()) };
        let may_be_gone = || {
            last.is_delete
                || server.timeline.get_at(key, after).is_none()
                || (!server.is_complete(after)
                    && server.deletable.as_ref().is_none_or(|it| it.holds(key)))
        };
        let how = match modified {
            ABSENT if !may_be_gone() => "as absent".to_owned(),
            1.. if modified < last.kv.mod_revision => format!("as of revision {modified}"),
            _ => return Ok(()),
        };
        let text = format!("the response shows {key:?} {how}, although it comes after {last}");
        Err(Wrong { rule: Rule::StaleRead, text, revision: last.kv.mod_revision })
    }
}
