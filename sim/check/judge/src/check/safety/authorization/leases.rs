//! Checks the permissions that depend on which keys a lease has. Whoever revokes or renews a lease,
//! or attaches a key to it, must be allowed to write all of its keys. Whoever lists leases must be
//! allowed to read their keys.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use detsim_record::{Blob, History, OpId, Operation, Rule, Time};
use detsim_spec::model::users::{Need, Users};
use detsim_spec::outcomes::is_one_cluster;
use detsim_spec::permissions::OfLeases;

use super::explain::Case;
use super::{Authorization, may};
use crate::check::gaps::Gap;
use crate::check::health::Health;
use crate::check::report::Report;
use crate::check::safety::linearizability::{Basis, Timeline};
use crate::check::support::progress::Progress;

/// Which keys each lease has had.
pub(super) struct LeaseKeys<'a> {
    /// `None` unless the order of all changes is certain.
    timeline: Option<&'a Timeline>,
    log: Option<&'a Progress<'a>>,
    health: &'a Health<'a>,
    /// The attachments by lease. Computed only if a caller other than root uses a lease.
    attachments: OnceCell<BTreeMap<i64, Vec<Attachment<'a>>>>,
    /// The revision before each operation's entry, if the log says exactly whose each entry is.
    before_entries: OnceCell<BTreeMap<OpId, i64>>,
}

/// A key has a lease from one revision on, and no longer has it at the revision `until`.
struct Attachment<'a> {
    key: &'a Blob,
    from: i64,
    until: Option<i64>,
}

/// The permissions for the keys that leases had during a request.
#[derive(Default)]
pub(super) struct OfKeys {
    /// For the keys that they had in every state that can have decided the request.
    certain: Vec<Need>,
    /// For the keys that they had in some such state.
    pub possible: Vec<Need>,
}

impl<'a> LeaseKeys<'a> {
    pub fn of(
        history: &History,
        timeline: Option<&'a Timeline>,
        log: Option<&'a Progress<'a>>,
        health: &'a Health<'a>,
    ) -> LeaseKeys<'a> {
        let is_certain = |timeline: &&Timeline| {
            matches!(timeline.basis, Basis::VerifiedLog | Basis::Search)
                && timeline.is_certain_at(i64::MAX)
                && is_one_cluster(history)
        };
        let (attachments, before_entries) = Default::default();
        LeaseKeys {
            timeline: timeline.filter(is_certain),
            log,
            health,
            attachments,
            before_entries,
        }
    }

    /// What an operation needs for the keys of leases. Its member had applied all that was
    /// acknowledged before `current_at`. `None` if the keys are not known.
    fn needs(&self, operation: &Operation, of: &OfLeases, current_at: Time) -> Option<OfKeys> {
        // Without a log, a put or an expiry may have happened unseen after the last known revision.
        let is_followed =
            |it: &Timeline| !it.may_exist_by(it.model.revision(), operation.completed);
        let timeline = self.timeline.filter(|it| self.log.is_some() || is_followed(it))?;
        let all = self.attachments.get_or_init(|| attachments(timeline));
        let exact = self.before_entry(operation);
        let reached = |log: &Progress<'_>| {
            log.effect(log.reached(operation.member, operation).min(log.written(operation.invoked)))
        };
        let oldest = match of {
            // The leader may have been deposed, so its state may be of any age.
            OfLeases::Read(_) => 0,
            _ => {
                let applied = self.log.map_or(0, |log| reached(log).revision);
                exact.unwrap_or(applied.max(self.health.acknowledged.by(current_at)))
            }
        };
        let may_have_reached = |revision: i64| match exact {
            Some(exact) => revision <= exact,
            None => timeline.may_exist_by(revision, operation.completed),
        };
        let (lists, need): (Vec<_>, fn(&Blob) -> Need) = match of {
            OfLeases::Write(ids) => {
                (ids.iter().filter_map(|id| all.get(id)).collect(), Need::write)
            }
            OfLeases::Read(id) => (all.get(id).into_iter().collect(), Need::read),
            OfLeases::ReadAll => (all.values().collect(), Need::read),
        };
        let mut needs = OfKeys::default();
        for &Attachment { key, from, until } in lists.into_iter().flatten() {
            if may_have_reached(from) && until.is_none_or(|until| oldest < until) {
                needs.possible.push(need(key));
                if from <= oldest && !until.is_some_and(may_have_reached) {
                    needs.certain.push(need(key));
                }
            }
        }
        Some(needs)
    }

    /// The revision just before the operation's own entry, if it has one that is certainly its own.
    fn before_entry(&self, operation: &Operation) -> Option<i64> {
        let log = self.log.filter(|log| !log.internals.is_inferred)?;
        let all = self.before_entries.get_or_init(|| {
            let entries = log.internals.committed.iter();
            entries.filter_map(|it| Some((it.op?, log.effect(it.index - 1).revision))).collect()
        });
        all.get(&operation.id).copied()
    }
}

/// The attachments of each lease. Puts that keep a key's lease continue its attachment.
fn attachments(timeline: &Timeline) -> BTreeMap<i64, Vec<Attachment<'_>>> {
    let mut all = BTreeMap::<_, Vec<Attachment<'_>>>::new();
    // For each attached key: its lease, and the position of its attachment.
    let mut open = BTreeMap::<&Blob, (i64, usize)>::new();
    for change in timeline.model.changes() {
        let (key, revision) = (&change.kv.key, change.kv.mod_revision);
        let lease = if change.is_delete { 0 } else { change.kv.lease };
        if open.get(key).map_or(0, |(old, _)| *old) == lease {
            continue;
        }
        if let Some((old, position)) = open.remove(key) {
            all.entry(old).or_default()[position].until = Some(revision);
        }
        if lease != 0 {
            let list = all.entry(lease).or_default();
            open.insert(key, (lease, list.len()));
            list.push(Attachment { key, from: revision, until: None });
        }
    }
    all
}

impl Authorization<'_> {
    /// What an operation needs for the keys of leases; `None` if those keys are not known.
    pub(super) fn needs_of_leases(
        &self,
        operation: &Operation,
        of_leases: &OfLeases,
        lease_keys: &LeaseKeys<'_>,
    ) -> Option<OfKeys> {
        let is_logged = operation.call.is_mutation();
        let current_at = if is_logged { operation.invoked } else { self.current_at(operation) };
        lease_keys.needs(operation, of_leases, current_at)
    }

    /// Checks that the caller of a served request had the permissions for the keys of its leases.
    pub(super) fn judge_use_of_leases(
        &self,
        mut case: Case<'_>,
        callers: &[Option<&str>],
        of_leases: &OfLeases,
        lease_keys: &LeaseKeys<'_>,
        report: &mut Report,
    ) {
        let is_logged = case.operation.call.is_mutation();
        if is_logged {
            case.from = case.operation.invoked;
        }
        // A response to LeaseTimeToLive lists the keys, so they have been checked already.
        if matches!(of_leases, OfLeases::Read(_)) || !self.may_be_restricted(case, callers) {
            return;
        }
        let Some(needs) = self.needs_of_leases(case.operation, of_leases, lease_keys) else {
            return report.gap(Gap::LeaseKeys);
        };
        let has = |users: &Users, needs| callers.iter().any(|it| may(users, *it, needs));
        let what = "was served without permission for a key of a lease";
        let holds = |users: &Users| has(users, &needs.certain);
        // The replay of an inferred log has already applied this rule to each entry.
        let is_decided = !self.check_and_report(case, Rule::NotAllowed, what, &holds, report)
            || (is_logged && lease_keys.log.is_some())
            || self.states_in(case.from, case.ended).any(|it| has(&it.users, &needs.possible));
        if !is_decided {
            report.gap(Gap::LeaseKeys);
        }
    }
}
