//! The stores that are not clusters: applications that serve etcd's API to other applications.

use std::borrow::Cow;
use std::collections::BTreeSet;

use detsim_record::{App, History, MemberIndex, OpId, Operation, Time};

use super::view::end_calls;

/// A proxy, or a server with its own data, such as kine.
pub(in crate::check) struct Served<'a> {
    pub host: MemberIndex,
    /// The calls between all applications. For a proxy, they end when its cluster's data is
    /// replaced.
    pub calls: Cow<'a, History>,
    /// Whether the proxy sent responses after its cluster's data was replaced.
    pub has_later_answers: bool,
    /// When the program first started.
    pub began: Time,
    /// For a proxy, the number of the cluster behind it.
    pub cluster: Option<usize>,
    /// The application that passes this program's calls on to the members: the program itself, or
    /// the last in a chain of proxies.
    pub forwarder: Option<&'a App>,
}

impl<'a> Served<'a> {
    /// Every program of a run that has been called.
    pub fn all(history: &'a History) -> Vec<Served<'a>> {
        let Some(calls) = history.between_apps.as_deref() else { return Vec::new() };
        let hosts = BTreeSet::from_iter(calls.operations.iter().map(|call| call.member));
        hosts.into_iter().map(|host| Served::on(host, history, calls)).collect()
    }

    /// The program on `host`. `calls` has the calls between all applications.
    fn on(host: MemberIndex, history: &'a History, calls: &'a History) -> Served<'a> {
        // A chain of proxies is assumed not to branch, so only one callee of each is followed.
        let callee = |app: &&App| history.app_on(*app.callees.first()?);
        let chain = std::iter::successors(history.app_on(host), callee);
        // The limit ends the walk if applications call each other in a cycle.
        let forwarder = chain.take(history.apps.len()).find(|app| !app.clients.is_empty());

        let mut own = calls.operations.iter().filter(|call| call.member == host);
        // A proxy either reports the cluster's ID, or reports no ID and calls the members.
        let reported_ids = BTreeSet::from_iter(own.clone().filter_map(Operation::cluster_id));
        let is_proxy = (reported_ids.is_empty() && forwarder.is_some())
            || history
                .operations
                .iter()
                .filter_map(Operation::cluster_id)
                .any(|id| reported_ids.contains(&id));
        // A program whose start is not recorded counts as running from the beginning.
        let began = history.facts().processes.starts(host).next().unwrap_or_default();
        let cluster = is_proxy.then(|| restores(history).filter(|at| *at <= began).count());

        let replaced = if is_proxy { next_replacement(history, began) } else { Time::NEVER };
        let is_late = |op: OpId, at| replaced <= at && calls.operation(op).member == host;
        let has_later_answers = own
            .any(|call| call.has_succeeded() && is_late(call.id, call.completed))
            || calls.watched.iter().any(|response| is_late(response.op, response.at));
        let calls = match replaced {
            Time::NEVER => Cow::Borrowed(calls),
            _ => Cow::Owned(end_calls(calls, replaced)),
        };
        Served { host, calls, has_later_answers, began, cluster, forwarder }
    }

    /// The calls that were sent to this program.
    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.calls.operations.iter().filter(|call| call.member == self.host)
    }
}

/// When the first member entered each restored cluster.
fn restores(history: &History) -> impl Iterator<Item = Time> {
    history.restored.iter().filter_map(|it| it.entered.first()).map(|(_, at)| *at)
}

/// When a restore or the loss of a quorum's disks first replaced the cluster's data after `since`.
fn next_replacement(history: &History, since: Time) -> Time {
    let facts = history.facts();
    let losses = facts.disturbances().chain(facts.processes.data_changes.iter().map(|it| it.at));
    let losses = losses.filter(|at| history.has_lost_quorum_data(since, *at));
    restores(history).chain(losses).filter(|at| since < *at).fold(Time::NEVER, Time::min)
}
