//! The stores that are not clusters: applications that serve etcd's API to other applications.

use std::borrow::Cow;
use std::collections::BTreeSet;

use detsim_record::{App, History, MemberIndex, OpId, Operation, Time};

use super::owners::identity;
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

    fn on(host: MemberIndex, history: &'a History, calls: &'a History) -> Served<'a> {
        let next = |app: &&App| history.app_on(*app.callees.first()?);
        let chain = std::iter::successors(history.app_on(host), next);
        // The limit ends the walk if applications call each other in a cycle.
        let forwarder = chain.take(history.apps.len()).find(|app| !app.clients.is_empty());
        let mut own = calls.operations.iter().filter(|call| call.member == host);
        // A proxy either reports the cluster's ID, or reports no ID and calls the members.
        let given = BTreeSet::from_iter(own.clone().filter_map(identity));
        let is_proxy = given.is_empty() && forwarder.is_some()
            || history.operations.iter().filter_map(identity).any(|id| given.contains(&id));
        let began = history.facts().processes.starts(host).next().unwrap_or_default();
        let (cluster, replaced) = is_proxy.then(|| cluster_since(history, began)).unzip();
        let replaced = replaced.unwrap_or(Time::NEVER);
        let is_late = |op: OpId, at| replaced <= at && calls.operation(op).member == host;
        let has_later_answers = own
            .any(|call| call.reply().is_some() && is_late(call.id, call.completed))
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

/// The number of the run's newest cluster at `since`, and when that cluster's data was next
/// replaced.
fn cluster_since(history: &History, since: Time) -> (usize, Time) {
    let restores = history.restored.iter().filter_map(|it| Some(it.entered.first()?.1));
    let losses = history
        .facts()
        .disturbances()
        .chain(history.facts().processes.data_changes.iter().map(|it| it.at));
    let losses = losses.filter(|at| history.has_lost_quorum_data(since, *at));
    let next = restores.clone().chain(losses).filter(|at| since < *at).min();
    (restores.filter(|at| *at <= since).count(), next.unwrap_or(Time::NEVER))
}
