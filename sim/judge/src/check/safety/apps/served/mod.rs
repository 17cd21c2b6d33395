//! Checks the applications that serve etcd's API to other applications: proxies, and stores such as
//! kine.
//!
//! Their calls cannot be replayed on the model, because such a server has writers that its clients
//! do not see, itself included. But every answer names its revision. So the checker collects which
//! key changed at which revision, and requires each answer and each watch to agree with that, and
//! with the order in real time. For a proxy, the cluster's timeline has all changes. For a store,
//! only those are known that it has shown to some client.

mod answers;
mod changes;
mod proxy;
#[cfg(test)]
mod tests;
mod watches;

use std::collections::BTreeMap;

use detsim_record::{Call, History, MemberIndex, OpId, Operation, Rule, Sequence, Time, Unknown};
use detsim_spec::describe;
use detsim_spec::outcomes::DeletableKeys;

use self::changes::Changes;
use self::proxy::Upstream;
use crate::check::report::{Evidence, Report};
use crate::check::safety::linearizability::{Basis, Timeline};
use crate::check::stores::end_calls;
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

pub(super) fn check(history: &History, timelines: &[Option<&Timeline>], report: &mut Report) {
    let Some(all) = history.between_apps.as_deref() else { return };
    let mut by_host: BTreeMap<MemberIndex, Vec<&Operation>> = BTreeMap::new();
    all.operations.iter().for_each(|it| by_host.entry(it.member).or_default().push(it));
    for (host, calls) in by_host {
        let (name, is_proxy) = (&history.members[host.0].0, proxy::is_proxy(history, &calls));
        let began = history.facts().processes.starts(host).next().unwrap_or_default();
        let (generation, replaced) =
            if is_proxy { upstream_since(history, began) } else { (0, Time::NEVER) };
        let is_late = |op: OpId, at| replaced <= at && all.operations[op.0 as usize].member == host;
        if calls.iter().any(|it| it.reply().is_some() && is_late(it.id, it.completed))
            || all.watched.iter().any(|it| is_late(it.op, it.at))
        {
            report.unknown(
                Unknown::ReplacedUpstream,
                format!("what {name} answered after its cluster's data was replaced"),
            );
        }
        let earlier = (replaced != Time::NEVER).then(|| end_calls(all, replaced));
        let all = earlier.as_ref().unwrap_or(all);
        let calls = Vec::from_iter(all.operations.iter().filter(|it| it.member == host));
        let timeline = timelines
            .get(generation)
            .copied()
            .flatten()
            .filter(|it| is_proxy && it.basis != Basis::Log);
        let upstream = timeline.map(|it| Upstream::of(history, it, &calls));
        let basis = if upstream.is_some() { "the cluster's history" } else { "each other" };
        if is_proxy && upstream.is_none() {
            report.not_checked(format!(
                "whether {name} agrees with the cluster: no linearization is known"
            ));
        }
        let is_unread = history.apps.iter().any(|it| it.unread_callees.contains(&host));
        let of_cluster = history
            .operations
            .iter()
            .filter(|it| is_proxy && (generation == 0 || began <= it.invoked));
        let mut server = Server {
            history,
            changes: Changes::new(upstream),
            acknowledged: [highest(calls.iter().copied()), highest(of_cluster)],
            deletable: (!is_proxy && !is_unread).then(|| DeletableKeys::of(all)),
        };
        let (answers, events) = server.check(all, &calls, report);
        let rules = [Rule::LostWrite, Rule::StaleRead, Rule::WrongReply, Rule::WrongRevision];
        report.checked(&rules, answers, &format!("answers of {name}, against {basis}"));
        report.checked(
            &[Rule::Reliable, Rule::WrongEvent],
            events,
            &format!("events of {name}, against {basis}"),
        );
        report.not_checked(format!(
            "what {name} answered other than keys, values and revisions, such as leases and errors"
        ));
    }
    report.summarize(Rule::Undelivered, "watches on applications required to deliver every event");
}

/// The newest of the run's clusters at a time, and when its data was next replaced.
fn upstream_since(history: &History, since: Time) -> (usize, Time) {
    let restores = history.restored.iter().filter_map(|it| Some(it.entered.first()?.1));
    let losses = history
        .facts()
        .disturbances()
        .chain(history.facts().processes.data_changes.iter().map(|it| it.at));
    let losses = losses.filter(|at| history.has_lost_quorum_data(since, *at));
    let next = restores.clone().chain(losses).filter(|at| since < *at).min();
    (restores.filter(|at| *at <= since).count(), next.unwrap_or(Time::NEVER))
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
