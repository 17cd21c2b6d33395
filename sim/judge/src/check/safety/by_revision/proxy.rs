//! Translates between a proxy's keys and the cluster's.

use std::collections::BTreeMap;
use std::mem::discriminant;

use detsim_record::{Blob, Body, Call, Compare, History, Operation, Txn};
use detsim_spec::requests::puts;

use crate::check::safety::linearizability::Timeline;
use crate::check::stores::Served;

/// The cluster behind a proxy.
pub(super) struct Upstream<'a> {
    pub timeline: &'a Timeline,
    /// What the proxy puts before each key, as with `etcd grpc-proxy --namespace`.
    pub namespace: &'a [u8],
}

impl<'a> Upstream<'a> {
    /// The namespace is the prefix with which most of the proxy's first calls reached the cluster.
    pub fn of(history: &'a History, timeline: &'a Timeline, store: &Served<'_>) -> Upstream<'a> {
        const CALLS_MAX: usize = 100;
        let calls = store.operations();
        let mut votes: BTreeMap<&[u8], usize> = BTreeMap::new();
        for (call, own) in calls.iter().filter_map(|it| Some((it, key(it)?))).take(CALLS_MAX) {
            let mut forwarded = history.operations.iter().filter(|forwarded| {
                (call.invoked..=call.completed).contains(&forwarded.invoked)
                    && discriminant(&forwarded.call) == discriminant(&call.call)
                    && store.forwarder.is_some_and(|app| app.clients.contains(&forwarded.client))
            });
            if let Some(prefix) = forwarded.find_map(|it| key(it)?.strip_suffix(own)) {
                *votes.entry(prefix).or_default() += 1;
            }
        }
        let most = votes.into_iter().rev().max_by_key(|(_, count)| *count);
        Upstream { timeline, namespace: most.map_or(&[], |(prefix, _)| prefix) }
    }

    /// Whether comparisons of single keys held at a revision, if that is known.
    pub fn holds(&self, compare: &[Compare], revision: i64) -> Option<bool> {
        let translate = |comparison: &Compare| {
            let key = Blob([self.namespace, &comparison.key.0].concat().into());
            comparison.range_end.is_empty().then(|| Compare { key, ..comparison.clone() })
        };
        let compare = compare.iter().map(translate).collect::<Option<_>>()?;
        let txn = Call::Txn(Box::new(Txn { compare, ..Txn::default() }));
        self.timeline.earliest_time(revision).filter(|_| self.timeline.is_certain_at(revision))?;
        match self.timeline.model.read_at(&txn, revision).body {
            Body::Txn(reply) => Some(reply.succeeded),
            _ => None,
        }
    }
}

/// The first key of a request.
fn key(operation: &Operation) -> Option<&[u8]> {
    let key = match &operation.call {
        Call::Range(it) => &it.key,
        Call::DeleteRange(it) => &it.key,
        Call::Watch(it) => &it.key,
        Call::Txn(txn) if let Some(it) = txn.compare.first() => &it.key,
        call => &puts(call).next()?.key,
    };
    Some(&key.0)
}
