//! The pass over the answers of a store that is a program: a proxy, or a server such as kine.
//!
//! Neither a log nor a search can put its calls in order, because it has writers that its clients
//! do not see, itself included. But every answer names its revision. So this pass collects which
//! key changed at which revision, and requires each answer and each watch to agree with that, and
//! with the order in real time. For a proxy, the cluster's timeline has all changes. Otherwise
//! only those are known that the program has shown to some client.

mod answers;
mod changes;
mod proxy;
#[cfg(test)]
mod tests;
mod watches;

use std::collections::BTreeMap;

use detsim_record::{
    Call, CheckReport, Checker, History, OpId, Operation, Rule, Sequence, Time, Unknown,
};
use detsim_spec::describe;
use detsim_spec::outcomes::DeletableKeys;

use self::changes::Changes;
use self::proxy::Upstream;
use crate::check::report::{Evidence, Report};
use crate::check::safety::linearizability::{Basis, Timeline};
use crate::check::stores::Served;
use crate::check::support::real_time::HighestRevisions;

/// A violated rule, what is wrong with the call, and the revision that it contradicts.
type Wrong = (Rule, String, i64);

/// What is known of one application that serves the API.
struct Server<'a> {
    history: &'a History,
    changes: Changes<'a>,
    /// The revisions that it has acknowledged, and those of the cluster if it is a proxy.
    acknowledged: [HighestRevisions<'a>; 2],
    /// The keys that may be gone without a known change; `None` if any may be.
    deletable: Option<DeletableKeys<'a>>,
}

/// Checks one program. `timeline` is that of its cluster, if it is a proxy and that is known.
pub(in crate::check) fn check(
    history: &History,
    store: &Served<'_>,
    timeline: Option<&Timeline>,
) -> CheckReport {
    let mut report = Report::new(Checker::App);
    let name = describe::member(history, store.host);
    if store.has_later_answers {
        let what = format!("what {name} answered after its cluster's data was replaced");
        report.unknown(Unknown::ReplacedUpstream, what);
    }
    let calls = store.operations();
    let timeline = timeline.filter(|timeline| timeline.basis != Basis::Log);
    let upstream = timeline.map(|timeline| Upstream::of(history, timeline, store));
    let basis = if upstream.is_some() { "the cluster's history" } else { "each other" };
    if store.cluster.is_some() && upstream.is_none() {
        let what = format!("whether {name} agrees with the cluster: no linearization is known");
        report.not_checked(what);
    }
    let is_unread = history.apps.iter().any(|app| app.unread_callees.contains(&store.host));
    let of_cluster = history.operations.iter().filter(|operation| {
        store.cluster.is_some_and(|cluster| cluster == 0 || store.began <= operation.invoked)
    });
    let mut server = Server {
        history,
        changes: Changes::new(upstream),
        acknowledged: [highest(calls.iter().copied()), highest(of_cluster)],
        deletable: (store.cluster.is_none() && !is_unread).then(|| DeletableKeys::of(&store.calls)),
    };
    let (answers, events) = server.check(&store.calls, &calls, &mut report);
    let rules = [Rule::LostWrite, Rule::StaleRead, Rule::WrongReply, Rule::WrongRevision];
    report.checked(&rules, answers, &format!("answers of {name}, against {basis}"));
    let rules = [Rule::Reliable, Rule::WrongEvent];
    report.checked(&rules, events, &format!("events of {name}, against {basis}"));
    report.summarize(Rule::Undelivered, "watches on applications required to deliver every event");
    report.not_checked(format!(
        "what {name} answered other than keys, values and revisions, such as leases and errors"
    ));
    report.finish()
}

fn highest<'a>(operations: impl Iterator<Item = &'a Operation>) -> HighestRevisions<'a> {
    let linearizable = operations.filter(|it| it.call.is_linearizable());
    let revisions = linearizable.filter_map(|it| Some((it.reply()?.header.revision, it)));
    HighestRevisions::of(revisions.collect())
}

impl<'a> Server<'a> {
    /// Checks its calls, and returns the numbers of answers and of events.
    fn check(
        &mut self,
        all: &'a History,
        calls: &[&'a Operation],
        report: &mut Report,
    ) -> (usize, usize) {
        let is_of_keys = |call: &Call| {
            matches!(call, Call::Range(_) | Call::Put(_) | Call::DeleteRange(_) | Call::Txn(_))
        };
        let of_keys = calls.iter().filter(|it| is_of_keys(&it.call));
        let answered: Vec<_> = of_keys.filter_map(|it| Some((*it, it.reply()?))).collect();
        let watches = watches::of(all, calls);
        // All changes are collected first: one may be shown long after the answer that missed it.
        let mut found = BTreeMap::new();
        for &(call, reply) in &answered {
            if let Err(wrong) = answers::learn(&mut self.changes, call, reply) {
                found.insert(call.id, (call.completed, wrong));
            }
        }
        for watch in &watches {
            found.extend(watch.learn(&mut self.changes).err().map(|it| (watch.call.id, it)));
        }
        for &(call, reply) in &answered {
            if let Err(wrong) = answers::check(self, call, reply) {
                found.entry(call.id).or_insert((call.completed, wrong));
            }
        }
        for watch in &watches {
            if let Err(wrong) = watch.check(self, report) {
                found.entry(watch.call.id).or_insert(wrong);
            }
        }
        for (op, (at, wrong)) in found {
            self.report(&all.operations[op.0 as usize], calls, at, wrong, report);
        }
        (answered.len(), watches.iter().map(|it| it.events().count()).sum())
    }

    /// The highest revision that was acknowledged before a call began.
    fn floor(&self, call: &Operation) -> i64 {
        // Sequence numbers do not compare between two histories.
        let by_time = Operation { sequence: Sequence::default(), ..call.clone() };
        let before = self.acknowledged.iter().zip([call, &by_time]);
        before.filter_map(|(all, call)| Some(all.before(call)?.0)).max().unwrap_or(0)
    }

    /// Reports a wrong answer to one of its `calls`, with the write that this contradicts.
    fn report(
        &self,
        call: &Operation,
        calls: &[&Operation],
        at: Time,
        wrong: Wrong,
        report: &mut Report,
    ) {
        let (rule, fact, revision) = wrong;
        let History { operations, members, .. } = self.history;
        // In the record, these calls follow the cluster's operations.
        let numbered = |own: &Operation| Operation {
            id: OpId(own.id.0 + operations.len() as u32),
            ..own.clone()
        };
        let is_cause = |write: &&Operation| {
            write.call.is_mutation()
                && write.invoked < at
                && write.reply().is_some_and(|it| it.header.revision == revision)
        };
        let own = calls.iter().copied().filter(|it| it.id != call.id).find(is_cause).map(numbered);
        let forwarded = || {
            operations.iter().find(is_cause).filter(|_| self.changes.upstream.is_some()).cloned()
        };
        let cause = own.or_else(forwarded);
        let mut starts = self.history.facts().processes.starts(call.member);
        let has_forgotten = self.changes.upstream.is_none()
            && matches!(rule, Rule::StaleRead | Rule::WrongRevision)
            && cause
                .as_ref()
                .is_some_and(|cause| starts.any(|it| (cause.completed..at).contains(&it)));
        let call = numbered(call);
        let caller = self.history.app_name(&self.history.apps[call.client.0 as usize]);
        let text = format!(
            "{} of {caller} to {} {fact}",
            describe::operation(&call),
            members[call.member.0].0
        );
        let cited = Vec::from_iter(cause.iter().chain([&call]));
        let evidence = Evidence { at, members: vec![call.member], ..Evidence::of(&cited) };
        report.find(if has_forgotten { Rule::LostWrite } else { rule }, evidence, text);
    }
}
