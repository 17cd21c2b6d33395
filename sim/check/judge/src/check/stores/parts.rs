//! Divides a run's operations and internals among its stores.

use std::collections::BTreeSet;

use detsim_record::{History, Internals, OpId, Operation, Watched};

use super::Owners;
use super::view::{View, blank, kept, observations};

/// The parts of a run with several stores.
pub(super) struct Parts<'a> {
    run: &'a View<'a>,
    owners: &'a Owners<'a>,
    /// What all stores share: the history without its operations and watch messages.
    shared: History,
    /// By store, the operations that it has served.
    operations: Vec<Vec<&'a Operation>>,
    /// By store, the messages of its watches.
    watched: Vec<Vec<&'a Watched>>,
}

impl<'a> Parts<'a> {
    pub fn of(run: &'a View<'a>, owners: &'a Owners<'a>) -> Parts<'a> {
        let all = &*run.history;
        let mut operations = vec![Vec::new(); owners.count()];
        for operation in all.operations.iter().filter(|it| !owners.is_unassignable(it)) {
            operations[owners.store_of(operation)].push(operation);
        }
        let mut watched = vec![Vec::new(); owners.count()];
        for message in &all.watched {
            watched[owners.store_of(all.operation(message.op))].push(message);
        }
        let shared = History { operations: Vec::new(), watched: Vec::new(), ..all.clone() };
        Parts { run, owners, shared, operations, watched }
    }

    /// The operations that one store has served, and the internals of its members.
    pub fn of_store<'v>(&self, number: usize) -> View<'v> {
        let all = &*self.run.history;
        let is_member = |member, at| self.owners.store_at(member, at) == number;
        let mut own = History {
            operations: self.operations[number].iter().copied().cloned().collect(),
            watched: self.watched[number].iter().copied().cloned().collect(),
            ..self.shared.clone()
        };
        own.survivors.retain(|member| is_member(*member, all.ended));
        if own.survivors.is_empty() && !all.survivors.is_empty() {
            own.healed = None;
        }
        for period in &mut own.quiet_periods {
            period.survivors.retain(|member| is_member(*member, period.until));
        }
        let internals = self.run.internals.as_deref().map(|it| self.internals_of(number, it));
        add_placeholders(&mut own, internals.as_ref(), all);
        View::owned(own, internals)
    }

    fn internals_of(&self, number: usize, all: &Internals) -> Internals {
        let owners = self.owners;
        // A restored cluster may keep the ID of its source, so its generation identifies its
        // entries. The other stores all have generation 0, but their cluster IDs differ.
        let foreign_states =
            all.raft.iter().filter(|it| owners.store_of_generation(it.member, 0) != number);
        let is_restored = (1..=self.shared.restored.len()).contains(&number);
        let foreign_ids =
            BTreeSet::from_iter(foreign_states.filter(|_| !is_restored).map(|state| state.cluster));
        let is_own = |generation, cluster| {
            generation == if is_restored { number } else { 0 } && !foreign_ids.contains(&cluster)
        };
        Internals {
            committed: kept(&all.committed, |entry| is_own(entry.generation, entry.cluster)),
            samples: kept(&all.samples, |sample| is_own(sample.generation, sample.cluster)),
            ..observations(all, |member, at| owners.store_at(member, at) == number)
        }
    }
}

/// Adds a placeholder for each operation of another store that the store refers to. The last
/// operation of `all` is among them, so that both histories agree on which numbers are unused.
pub(super) fn add_placeholders(own: &mut History, internals: Option<&Internals>, all: &History) {
    let logins = own.operations.iter().filter_map(|it| it.login);
    let entries = internals.iter().flat_map(|it| &it.committed).filter_map(|entry| entry.op);
    let referred = logins
        .chain(entries)
        .chain(own.watched.iter().map(|it| it.op))
        .chain(own.undecoded.iter().map(|(op, _)| *op))
        .chain(own.origin.iter().map(|it| it.saved))
        .chain(all.operations.last().map(|it| it.id));
    let missing: BTreeSet<OpId> = referred.filter(|op| own.find_operation(*op).is_none()).collect();
    let mut placeholders =
        Vec::from_iter(missing.into_iter().filter_map(|op| all.find_operation(op).cloned()));
    placeholders.iter_mut().for_each(blank);
    insert(own, placeholders);
}

/// Adds operations to a history. Each replaces an earlier one with its number.
pub(super) fn insert(history: &mut History, mut operations: Vec<Operation>) {
    operations.reverse();
    operations.append(&mut history.operations);
    // The sort is stable, so the replacements come first.
    operations.sort_by_cached_key(|it| it.id);
    operations.dedup_by_key(|it| it.id);
    history.operations = operations;
}
