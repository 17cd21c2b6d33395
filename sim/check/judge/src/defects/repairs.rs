//! Recognizes the known bugs of etcd that corrupt one field of a response. A finding gets such a
//! label only if it disappears when that field is repaired, so the label hides no other error in
//! the same response.

use std::collections::BTreeSet;

use detsim_record::{
    Body, Call, Command, Finding, History, MembershipChange, Operation, Outcome, Range, RangeReply,
    UNRECORDED,
};
use detsim_spec::requests::{edit_ranges, ranges};

use super::evidence::Case;
use crate::check::{self, Checker, Selection};

/// The request and the mutable body of an answered operation.
fn call_and_body(operation: &mut Operation) -> Option<(&Call, &mut Body)> {
    let Some(Outcome::Ok(reply)) = &mut operation.outcome else { return None };
    Some((&operation.call, &mut reply.body))
}

/// Marks the missing leases in the response to a `keys_only` range as unknown, so that the checkers
/// do not compare them.
fn forget_leases(range: &Range, reply: &mut RangeReply) {
    for kv in &mut reply.kvs {
        if range.keys_only && kv.lease == 0 {
            kv.lease = UNRECORDED;
        }
    }
}

/// Gives the member `id` the `correct` peer URLs, if the response lists it with the `wrong` ones.
fn replace_urls(list: &mut Operation, id: u64, wrong: &[String], correct: &[String]) {
    let Some((_, Body::Members { members, .. })) = call_and_body(list) else { return };
    for member in members {
        if member.id == id && member.peer_urls == wrong {
            member.peer_urls = correct.to_vec();
        }
    }
}

impl Case<'_> {
    /// Runs the checkers again on a repaired copy of the history.
    fn findings_in(&self, repaired: &History, checkers: &[Checker]) -> Vec<Finding> {
        let internals = (!self.internals.committed.is_empty()).then_some(self.internals);
        let reports = check::unabridged(repaired, internals, &Selection::of(checkers));
        reports.into_iter().flat_map(|report| report.findings).collect()
    }

    /// Whether the finding disappears once the leases in responses to `keys_only` ranges are
    /// ignored.
    pub fn only_lacks_leases_of_keys_only_ranges(&self) -> bool {
        let is_spoiled = |operation: &Operation| {
            ranges(&operation.call).any(|it| it.keys_only)
                && self.is_affected(operation.member, operation.completed)
        };
        let remaining = || {
            let mut history = self.history.clone();
            for (call, body) in
                history.operations.iter_mut().filter(|it| is_spoiled(it)).filter_map(call_and_body)
            {
                edit_ranges(call, body, &mut forget_leases);
            }
            self.findings_in(&history, &[Checker::Linearizability, Checker::Reads])
        };
        // The search stops at the first wrong reply, so this finding may have hidden any later one.
        // The cache serves only this bug, because the repair depends on the bug's releases.
        let is_unrepaired = |other: &Finding| {
            other.is_of(Checker::Linearizability)
                || other.operations.iter().any(|op| self.finding.operations.contains(op))
        };
        self.cited().any(is_spoiled)
            && !self.cache.despite_leases.get_or_init(remaining).iter().any(is_unrepaired)
    }

    /// Whether a member list is correct except for peer URLs whose update was refused before the
    /// listing member last started.
    pub fn only_lists_urls_refused_before_a_restart(&self) -> bool {
        let Some(list) = self.cited().next() else { return false };
        if !self.is_affected(list.member, list.completed) {
            return false;
        }
        let is_refused = |update: &&Operation| {
            let since = update.invoked..list.completed;
            update.has_failed()
                && self.facts().processes.starts(list.member).any(|at| since.contains(&at))
        };
        self.earlier().filter(is_refused).any(|update| {
            let Call::MemberUpdate { id, peer_urls } = &update.call else { return false };
            // The correct URLs are not known here, so try each list that the member has ever had.
            self.urls_of(*id).into_iter().any(|urls| {
                let mut history = self.history.clone();
                replace_urls(&mut history.operations[list.id.0 as usize], *id, peer_urls, urls);
                let remaining = self.findings_in(&history, &[Checker::Membership]);
                remaining.iter().all(|it| it.operations != [list.id])
            })
        })
    }

    /// The peer URLs that the log has ever proposed for a member.
    fn urls_of(&self, id: u64) -> BTreeSet<&Vec<String>> {
        let urls = self.internals.committed.iter().filter_map(|entry| match &entry.command {
            Command::ConfChange { change: Some(MembershipChange::Add(added)), .. }
                if added.id == id =>
            {
                Some(&added.peer_urls)
            }
            Command::ConfChange {
                change: Some(MembershipChange::Update { member, peer_urls }),
                ..
            } if *member == id => Some(peer_urls),
            _ => None,
        });
        urls.collect()
    }
}
