//! Splits a run into stores, so that each can be checked separately. A store has its own keys,
//! leases and revisions. It is a cluster between two restores, or a program that serves etcd's API.
//! [`Store`] and [`split`] cover the clusters, and [`Served`] covers the programs.
//!
//! Clusters that share a cluster ID, or a client's list of endpoints, count as one store. Clients
//! cannot tell such clusters apart, so any contradiction between them is a finding.

mod forced;
mod limits;
mod owners;
mod parts;
mod restored;
mod served;
mod undecoded;
mod view;

use std::borrow::Cow;
use std::collections::BTreeMap;

use detsim_record::{CheckReport, Command, History, Internals, OpId, Time};
use detsim_spec::errors::ELSEWHERE;

pub(in crate::check) use self::forced::Forced;
pub(in crate::check) use self::limits::may_have_ttl;
pub(crate) use self::owners::Owners;
use self::parts::Parts;
pub(in crate::check) use self::restored::{Origin, initial_revision, origin, saved_revision};
pub(in crate::check) use self::served::Served;
pub(in crate::check) use self::undecoded::Undecoded;
pub(in crate::check) use self::view::View;
use super::support::concurrency;

/// One store of a run. Operations keep their numbers, and those of other stores are left out.
pub(in crate::check) struct Store<'a> {
    /// The text that names this store at the end of a line of a report. Empty for the original
    /// cluster.
    pub suffix: String,
    /// What the store's clients sent and received, and what its members did.
    pub calls: View<'a>,
    /// See [`Store::effects`]. `None` if that is the same as `calls`.
    effects: Option<View<'a>>,
    /// The number of log entries that a restored store has inherited from the source of its
    /// snapshot.
    pub shift: u64,
    /// Why the store's initial state is unknown. `None` if it is known.
    pub unknown: Option<String>,
    /// Whether `effects` lacks some of the responses in `calls`.
    pub is_partial: bool,
    /// For each request that a member made for the `Lock` or `Election` service, the client's call
    /// that caused it. `effects` has these requests after the clients' operations.
    origins: Vec<OpId>,
}

impl<'a> Store<'a> {
    /// The store's history as the model needs it. It begins with the writes that a restored cluster
    /// has inherited, and includes the writes that members make for the `Lock` and `Election`
    /// services.
    pub fn effects(&self) -> &View<'a> {
        self.effects.as_ref().unwrap_or(&self.calls)
    }

    fn effects_mut(&mut self) -> &mut View<'a> {
        self.effects.get_or_insert_with(|| self.calls.clone())
    }

    /// Turns what was recorded into what the model can follow. `undecoded` is when the first call
    /// that could not be decoded may have taken effect.
    fn adapt(&mut self, forced: Option<&Forced>, undecoded: Time) {
        if let Some(forced) = forced {
            forced.apply(self);
        }
        if undecoded != Time::NEVER {
            self.effects = Some(self.effects().before(undecoded));
            self.is_partial = true;
        }
        limits::unify(self);
        if self.effects().history.operations.iter().any(|it| it.concurrency_call().is_some()) {
            let View { history, internals } = self.effects_mut();
            self.origins =
                concurrency::expand(history.to_mut(), internals.as_mut().map(Cow::to_mut));
        }
    }

    /// Whether a client sent this operation to this store. `effects` also has inherited operations
    /// and the members' own requests.
    pub fn has_served(&self, op: OpId) -> bool {
        let own = self.calls.history.find_operation(op);
        own.is_some_and(|own| own.failure() != Some(ELSEWHERE))
    }

    /// Adapts a report on this store for the whole run: findings cite the clients' operations
    /// instead of the members' own requests, and each line names the store.
    pub fn translate(&self, report: &mut CheckReport) {
        let own = self.calls.history.next_op().0;
        for op in report.findings.iter_mut().flat_map(|finding| &mut finding.operations) {
            if let Some(added) = op.0.checked_sub(own) {
                *op = self.origins[added as usize];
            }
        }
        for line in &mut report.checked {
            line.push_str(&self.suffix);
        }
    }

    /// The log of this store, as the source of the snapshot that the operation `saved` has taken.
    /// The error says why the log cannot serve as that source.
    pub fn source_log(&self, saved: OpId) -> Result<&Internals, &'static str> {
        let log = self.effects().internals.as_deref().filter(|log| !log.committed.is_empty());
        let log = log.ok_or("no raft log of its source cluster was recorded")?;
        if log.committed.iter().any(|it| it.cluster != log.committed[0].cluster) {
            return Err("the recorded raft log mixes the entries of several clusters");
        }
        // If the log does not begin with an import, a wiped member founded this cluster. It cannot
        // be the source of an imported snapshot.
        let is_founded = !matches!(log.committed[0].command, Command::Imported(_));
        if self.calls.history.imports.contains(&saved) && is_founded {
            return Err("no cluster of the run has written the snapshot");
        }
        Ok(log)
    }
}

/// The [`Store::suffix`] of the store with this number.
fn suffix(history: &History, owners: &Owners<'_>, number: usize) -> String {
    // The independent clusters are numbered after the original one and the restored ones.
    match number.checked_sub(history.restored.len() + 1) {
        Some(group) => {
            let first = owners.independent[group].first().expect("a group has a host");
            format!(", in the cluster of {}", history.member_name(*first))
        }
        None if number > 0 => format!(", in restored cluster {number}"),
        None => String::new(),
    }
}

/// Passes each store of a run to `take`, with the number that `owners` gives it. With `forced`, the
/// stores lack the recorded log, and are adapted to the start with `--force-new-cluster`.
///
/// A restored store has the writes of all its ancestors. So it is passed on, and freed, as soon as the
/// last cluster that was restored from it has been built. That need not be in the order of the numbers.
pub(in crate::check) fn split<'a>(
    run: &'a View<'a>,
    owners: &Owners<'_>,
    forced: Option<&Forced>,
    mut take: impl FnMut(usize, &Store<'a>),
) {
    let history = &*run.history;
    let count = owners.count();
    let source_of = |number| origin(history, history.restore_of(number)?, owners);
    let mut last_heirs = Vec::from_iter(0..count);
    for (heir, source) in (0..count).filter_map(|heir| Some((heir, source_of(heir)?))) {
        last_heirs[source.store] = last_heirs[source.store].max(heir);
    }
    let undecoded = Undecoded::all(history, run.internals.as_deref());
    let effective = undecoded.iter().map(|it| it.effective).fold(Time::NEVER, Time::min);
    let parts = (count > 1).then(|| Parts::of(run, owners));
    let mut built: BTreeMap<usize, Store<'a>> = BTreeMap::new();
    for number in 0..count {
        let mut calls = parts.as_ref().map_or_else(|| run.borrowed(), |it| it.of_store(number));
        if forced.is_some() {
            calls.internals = calls.internals.map(|all| Cow::Owned(forced::without_log(&all)));
        }
        let mut store = Store {
            suffix: suffix(history, owners, number),
            calls,
            effects: None,
            shift: 0,
            unknown: None,
            is_partial: false,
            origins: Vec::new(),
        };
        if let Some(restored) = history.restore_of(number) {
            let source = source_of(number).and_then(|it| Some((built.get(&it.store)?, it.index)));
            restored::begin(history, &mut store, restored, source);
        }
        built.insert(number, store);
        // A restored store inherits from its source as that was recorded, so a store is adapted only
        // after its last heir has been built.
        for (done, mut store) in built.extract_if(.., |own, _| last_heirs[*own] == number) {
            store.adapt(forced, effective);
            take(done, &store);
        }
    }
    assert!(built.is_empty(), "every store is checked");
}
