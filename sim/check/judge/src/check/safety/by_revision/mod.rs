//! Checks a program that serves etcd's API: a proxy, or a server such as kine.
//!
//! Neither a log nor a search can put its calls in order, because it has writers that its clients
//! do not see, including itself. But every response has a revision, and `order` builds a timeline
//! from those revisions. Responses and watches are then compared with the model, as for a cluster.
//!
//! For a proxy, the cluster's timeline has all changes, so each response must equal the model's.
//! For any other program, a change is known only if some client has seen it. Fields that depend on
//! unseen changes, such as versions and counts, are not compared.

mod answers;
mod order;
#[cfg(test)]
mod tests;
mod watches;

use detsim_record::diagnosis::is_change;
use detsim_record::{
    Blob, Call, CheckReport, Checker, History, KeyValue, OpId, Operation, Reason, Rule, Sequence,
    Time, UNRECORDED, Unknown,
};
use detsim_spec::outcomes::DeletableKeys;
use detsim_spec::watches::responses;

use crate::check::report::{Evidence, Report};
use crate::check::safety::linearizability::{Basis, Timeline};
use crate::check::stores::Served;
use crate::check::support::real_time::HighestRevisions;

/// What is wrong with a call.
struct Wrong {
    rule: Rule,
    /// A clause for the finding.
    text: String,
    /// The revision of the change that the call contradicts; 0 if there is no such change.
    revision: i64,
}

/// What is known of one application that serves the API.
struct Server<'a> {
    history: &'a History,
    store: &'a Served<'a>,
    timeline: Timeline,
    /// The timeline of the cluster behind a proxy, if it is known. `None` does not mean that the
    /// program has its own data: only `store.cluster` says that.
    cluster_timeline: Option<&'a Timeline>,
    /// The revisions that clients have got from the program.
    acknowledged: HighestRevisions<'a>,
    /// The revisions that clients have got from the cluster behind a proxy.
    acknowledged_by_cluster: HighestRevisions<'a>,
    /// The keys that may have been deleted without a known change. `None` if that applies to every
    /// key.
    deletable: Option<DeletableKeys<'a>>,
}

/// Checks one program. `cluster_timeline` is that of a proxy's cluster, if it is known.
pub(in crate::check) fn check(
    history: &History,
    store: &Served<'_>,
    cluster_timeline: Option<&Timeline>,
) -> CheckReport {
    let mut report = Report::new(Checker::App);
    let name = history.member_name(store.host);
    if store.has_later_answers {
        let what = format!("the responses of {name} after the data of its cluster was replaced");
        report.unknown(Unknown::ReplacedUpstream, what);
    }
    let cluster_timeline =
        cluster_timeline.filter(|timeline| timeline.basis != Basis::ContradictedLog);
    if store.cluster.is_some() && cluster_timeline.is_none() {
        let what = format!("whether {name} agrees with the cluster: no linearization is known");
        report.not_checked(Reason::Undecidable, what);
    }
    let has_unread_calls = history.apps.iter().any(|app| app.unread_callees.contains(&store.host));
    // The revisions from before a restore say nothing about the restored cluster, whose number is
    // above 0.
    let of_cluster = history.operations.iter().filter(|operation| {
        store.cluster.is_some_and(|number| number == 0 || store.began <= operation.invoked)
    });
    let are_deletes_known = store.cluster.is_none() && !has_unread_calls;
    let server = Server {
        history,
        store,
        timeline: order::timeline(history, store, cluster_timeline),
        cluster_timeline,
        acknowledged: highest(store.operations()),
        acknowledged_by_cluster: highest(of_cluster),
        deletable: are_deletes_known.then(|| DeletableKeys::of(&store.calls)),
    };
    let answer_count = answers::check(&server, &mut report);
    let responses = responses(&store.calls);
    let mut events = 0;
    for call in store.operations() {
        let Call::Watch(watch) = &call.call else { continue };
        let Some(responses) = responses.get(&call.id) else { continue };
        events += responses.iter().flat_map(|it| &it.message.events).count();
        if let Some((at, wrong)) = watches::check(&server, call, watch, responses, &mut report) {
            server.report(call, at, wrong, &mut report);
        }
    }
    let basis = if cluster_timeline.is_some() { "the cluster's history" } else { "each other" };
    let rules = [Rule::LostWrite, Rule::StaleRead, Rule::WrongReply, Rule::WrongRevision];
    report.count_and_list(&rules, answer_count, &format!("answers of {name}, against {basis}"));
    let rules = Vec::from_iter(
        Checker::Watch.rules().filter(|rule| *rule != Rule::Undelivered && report.has_rule(*rule)),
    );
    report.count_and_list(&rules, events, &format!("events of {name}, against {basis}"));
    report.list_rule_total(
        Rule::Undelivered,
        "watches on applications required to deliver every event",
    );
    report.not_checked(
        Reason::NotSpecified,
        format!(
            "the errors of {name}, its responses that are not about keys, missing previous values, \
             and events that it withholds after a sudden fault"
        ),
    );
    if !server.is_complete(i64::MAX) {
        report.not_checked(
            Reason::Undecidable,
            format!(
                "the versions, create revisions, leases, counts and order of the keys that {name} \
             returned: not all of its writes are known"
            ),
        );
    }
    report.finish()
}

/// The revisions in the responses to those operations that are linearizable.
fn highest<'a>(operations: impl Iterator<Item = &'a Operation>) -> HighestRevisions<'a> {
    let linearizable = operations.filter(|it| it.call.is_linearizable());
    HighestRevisions::of(linearizable.filter_map(|it| Some((it.revision()?, it))))
}

/// A key-value pair without the fields that depend on the earlier changes of its key. The
/// pair of a delete also loses its value.
fn masked(kv: &KeyValue, is_delete: bool) -> KeyValue {
    KeyValue {
        value: if is_delete { Blob::default() } else { kv.value.clone() },
        create_revision: UNRECORDED,
        version: UNRECORDED,
        lease: UNRECORDED,
        ..kv.clone()
    }
}

impl Server<'_> {
    /// Whether all changes up to a revision are known.
    fn is_complete(&self, revision: i64) -> bool {
        self.cluster_timeline.is_some_and(|cluster| cluster.is_certain_at(revision))
    }

    /// The fields of a pair that the model can predict. `is_delete` says whether the pair is that
    /// of a delete event.
    fn comparable(&self, kv: &KeyValue, is_delete: bool) -> KeyValue {
        if self.is_complete(kv.mod_revision) { kv.clone() } else { masked(kv, is_delete) }
    }

    /// The highest revision that was acknowledged before a call began; 0 if there was none.
    fn floor(&self, call: &Operation) -> i64 {
        // The cluster's history has its own sequence numbers, so compare with it by time only.
        let by_time = Operation { sequence: Sequence::default(), ..call.clone() };
        let before =
            [self.acknowledged.before(call), self.acknowledged_by_cluster.before(&by_time)];
        before.into_iter().flatten().map(|(revision, _)| revision).max().unwrap_or(0)
    }

    /// A copy of a call to the program with its number in the record, which numbers the calls
    /// between applications after the cluster's operations.
    fn renumbered(&self, call: &Operation) -> Operation {
        Operation { id: OpId(call.id.0 + self.history.operations.len() as u32), ..call.clone() }
    }

    /// The write of a revision, if it is not `call` and was invoked before `at`. It was sent to the
    /// program, or else to the cluster behind a proxy.
    fn write_of(&self, revision: i64, call: &Operation, at: Time) -> Option<Operation> {
        let is_match = |write: &&Operation| {
            // A request that changes nothing answers with the revision of another write.
            write.invoked < at
                && write.revision() == Some(revision)
                && (is_change(write) || matches!(write.call, Call::LeaseRevoke { .. }))
        };
        match self.store.operations().filter(|it| it.id != call.id).find(is_match) {
            Some(write) => Some(self.renumbered(write)),
            None if self.cluster_timeline.is_some() => {
                self.history.operations.iter().find(is_match).cloned()
            }
            None => None,
        }
    }

    /// Reports a wrong response, and cites the write that it contradicts.
    fn report(&self, call: &Operation, at: Time, wrong: Wrong, report: &mut Report) {
        let Wrong { mut rule, text: mut fact, revision } = wrong;
        let history = self.history;
        let processes = &history.facts().processes;
        let write = self.write_of(revision, call, at);
        // If a server with its own data restarted after the write, it has lost that write.
        if let Some(write) = &write
            && self.store.cluster.is_none()
            && matches!(rule, Rule::StaleRead | Rule::WrongRevision)
            && processes.starts(call.member).any(|it| (write.completed..at).contains(&it))
        {
            rule = Rule::LostWrite;
            if processes.lost_power(call.member).any(|lost| (write.completed..at).contains(&lost)) {
                fact += ". The server's disk lost the data that was not synced when the power \
                         failed, as ext4 may";
            }
        }
        let call = self.renumbered(call);
        // In a call between applications, the client's number is the index of the caller.
        let caller = history.apps.get(call.client.0 as usize);
        let caller = caller.map_or("a client", |app| history.app_name(app));
        let text = format!("{call} of {caller} to {}: {fact}", history.member_name(call.member));
        let cited = Vec::from_iter(write.iter().chain([&call]));
        let evidence = Evidence { at, members: vec![call.member], ..Evidence::of(&cited) };
        report.find(rule, evidence, text);
    }
}
