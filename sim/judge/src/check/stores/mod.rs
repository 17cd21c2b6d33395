//! Splits a run into stores, so that each can be judged on its own. A store has keys, leases and
//! revisions of its own: it is a cluster between its restores, or a program that serves etcd's API.
//!
//! Clusters that share a cluster ID, or a client's list of endpoints, count as one store. Clients
//! cannot tell them apart, so whatever they contradict each other in is a finding.

mod forced;
mod limits;
mod owners;
mod restored;
mod served;
mod undecoded;
mod view;

use std::borrow::Cow;

use detsim_record::{CheckReport, Command, Internals, OpId, Outcome, Time};
use detsim_spec::describe;
use detsim_spec::errors::ELSEWHERE;

pub(in crate::check) use self::forced::Forced;
pub(in crate::check) use self::limits::may_have_ttl;
pub(crate) use self::owners::Owners;
pub(in crate::check) use self::restored::{begun_at, origin};
pub(in crate::check) use self::served::Served;
pub(in crate::check) use self::undecoded::Undecoded;
pub(in crate::check) use self::view::View;
use super::support::concurrency;
use crate::check::support::concurrency::requested;

/// One store of a run. Operations keep their numbers, and those of other stores are blanked out.
pub(in crate::check) struct Store<'a> {
    /// What reports say after a line that is about it. It is empty for the original cluster.
    pub suffix: String,
    /// What its clients sent and got, and what its members did.
    pub calls: View<'a>,
    /// See [`Store::effects`]. `None` if that is the same as `calls`.
    effects: Option<View<'a>>,
    /// The last index of the log that it has inherited from the source of its snapshot.
    pub shift: u64,
    /// Why its initial state is unknown, if it is.
    pub unknown: Option<String>,
    /// Whether `effects` lacks some of the answers in `calls`.
    pub is_partial: bool,
    /// For each request that `effects` has after those of the clients, the call that caused it.
    origins: Vec<OpId>,
}

impl<'a> Store<'a> {
    /// Its history as the model needs it. That begins with the writes which a restored cluster has
    /// inherited, and includes those that members make for the `Lock` and `Election` services.
    pub fn effects(&self) -> &View<'a> {
        self.effects.as_ref().unwrap_or(&self.calls)
    }

    fn effects_mut(&mut self) -> &mut View<'a> {
        self.effects.get_or_insert_with(|| self.calls.clone())
    }

    /// Whether one of its clients has sent an operation of `effects` to it.
    pub fn has_served(&self, op: OpId) -> bool {
        let own = self.calls.history.operations.get(op.0 as usize);
        own.is_some_and(
            |own| !matches!(&own.outcome, Some(Outcome::Fail(text)) if text == ELSEWHERE),
        )
    }

    /// Makes a report on this store fit into that on the whole run.
    pub fn translate(&self, report: &mut CheckReport) {
        let own = self.calls.history.operations.len();
        for op in report.findings.iter_mut().flat_map(|finding| &mut finding.operations) {
            *op = (op.0 as usize).checked_sub(own).map_or(*op, |added| self.origins[added]);
        }
        report.checked.iter_mut().for_each(|line| line.push_str(&self.suffix));
    }

    /// The log from which a snapshot of this store stems, or why that is not known.
    pub fn source_log(&self, saved: OpId) -> Result<&Internals, &'static str> {
        let log = self.effects().internals.as_deref().filter(|log| !log.committed.is_empty());
        let log = log.ok_or("no raft log of its source cluster was recorded")?;
        if !log.committed.is_sorted_by(|one, next| one.cluster == next.cluster) {
            return Err("the recorded raft log mixes the entries of several clusters");
        }
        // A cluster that a wiped member has founded is not the source of an imported snapshot.
        let is_founded = !matches!(log.committed[0].command, Command::Imported(_));
        if self.calls.history.imports.contains(&saved) && is_founded {
            return Err("no cluster of the run has written the snapshot");
        }
        Ok(log)
    }
}

/// The stores of a run, in the order in which [`Owners`] numbers them.
pub(in crate::check) fn split<'a>(run: &'a View<'a>, forced: Option<&Forced>) -> Vec<Store<'a>> {
    let history = &*run.history;
    let owners = Owners::of(history, run.internals.as_deref());
    let count = 1 + history.restored.len() + owners.independent.len();
    let mut stores: Vec<Store<'a>> = Vec::new();
    for number in 0..count {
        let mut calls = if count == 1 { run.borrowed() } else { run.of_store(&owners, number) };
        if forced.is_some() {
            calls.internals = calls.internals.map(|all| Cow::Owned(forced::without_log(&all)));
        }
        let suffix = match number.checked_sub(history.restored.len() + 1) {
            Some(group) => {
                let first = owners.independent[group].first().expect("a group has a host");
                format!(", in the cluster of {}", describe::member(history, *first))
            }
            None if number > 0 => format!(", in restored cluster {number}"),
            None => String::new(),
        };
        let mut store = Store {
            suffix,
            calls,
            effects: None,
            shift: 0,
            unknown: None,
            is_partial: false,
            origins: Vec::new(),
        };
        if let Some(restored) = number.checked_sub(1).and_then(|at| history.restored.get(at)) {
            let source = origin(history, restored, &owners);
            let source = source.and_then(|(source, index)| Some((stores.get(source)?, index)));
            restored::begin(history, &mut store, restored, source);
        }
        stores.push(store);
    }
    // A later store inherits from an earlier one as it was recorded, so these changes come last.
    let undecoded = Undecoded::of(history, run.internals.as_deref());
    for store in &mut stores {
        if let Some(forced) = forced {
            forced.apply(store);
        }
        if let Some(end) =
            undecoded.as_ref().map(|it| it.effective).filter(|end| *end != Time::NEVER)
        {
            store.effects = Some(store.effects().before(end));
            store.is_partial = true;
        }
        limits::unify(store);
        if store.effects().history.operations.iter().any(|it| requested(it).is_some()) {
            let View { history, internals } = store.effects_mut();
            store.origins =
                concurrency::expand(history.to_mut(), internals.as_mut().map(Cow::to_mut));
        }
    }
    stores
}
