//! Replays the raft log on the sequential model of etcd, entry by entry.
//!
//! The log shows which alarms are active, and entries that an alarm forbids have no effect. A
//! member may also refuse an entry for reasons outside the model, such as its quota or permissions.
//! So if an operation was not acknowledged, and its entry did not change the members' revision, the
//! replay assumes that the entry had no effect. This assumption never excuses a wrong reply. A log
//! that was inferred from WALs has no revisions. There, the model decides which entries lack
//! permission, and the entries of failed operations have no effect.
//!
//! A leader revokes expired leases as root, or without a user while authentication is off. If
//! authentication is enabled before a revocation without a user is applied, members refuse it and
//! the leader retries. The replay does the same, and the checker `replicas` verifies that this race
//! was possible.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{
    Alarm, AlarmEntry, AuthCall, Call, Command, Committed, History, Internals, Time,
};
use detsim_spec::model::{Access, Answer, Model, Refusal};
use detsim_spec::outcomes::{Completion, completion, had_no_effect};
use detsim_spec::requests::takes_space;

/// Replays a log, using the revision that members reported after each entry.
pub(in crate::check) struct Replay<'a> {
    history: &'a History,
    internals: &'a Internals,
    /// The revision after each entry, by cluster and index. Computed on first use.
    revisions: OnceCell<BTreeMap<(u64, u64), i64>>,
    /// The active alarms.
    pub alarms: Vec<AlarmEntry>,
    /// Users and roles, without those of an imported snapshot.
    pub access: Access,
    /// The leases that have expired since authentication was last enabled, if it ever was.
    expired_since_auth: Option<BTreeSet<i64>>,
    /// The indexes of the refused entries that no client proposed. The refused expiries are among
    /// them, except those that an alarm forbids.
    pub refused_without_client: Vec<u64>,
}

impl<'a> Replay<'a> {
    /// Prepares to replay the log of these internals.
    pub fn new(history: &'a History, internals: &'a Internals) -> Replay<'a> {
        let alarms = history.initial().map(|it| it.alarms.clone()).unwrap_or_default();
        Replay {
            history,
            internals,
            revisions: OnceCell::new(),
            alarms,
            access: Access::default(),
            expired_since_auth: None,
            refused_without_client: Vec::new(),
        }
    }

    /// Applies the log's next entry, and returns the model's answer or refusal. Returns `None` if
    /// the entry concerns neither keys nor leases, or had no effect for a reason that the model
    /// does not know.
    pub fn apply(
        &mut self,
        model: &mut Model,
        entry: &Committed,
    ) -> Option<Result<Answer, Refusal>> {
        self.follow_alarms_and_access(entry);
        if self.is_forbidden(entry) {
            return None;
        }
        if self.internals.is_inferred && !self.access.permits(entry, model) {
            self.note_refusal(entry);
            return None;
        }
        let operation = entry.op.and_then(|op| self.history.find_operation(op));
        if enables_auth(self.history, entry) {
            self.expired_since_auth = Some(BTreeSet::new());
        }
        let completion = operation.map(completion);
        let has_failed = completion == Some(Completion::Failed);
        let mark = model.mark();
        let result = model.apply_command(&entry.command)?;
        let may_be_refused = match (&entry.command, &mut self.expired_since_auth) {
            // Only a lease's first expiry can lack a user, because the leader retries as root.
            // `insert` records this expiry, and tells whether it is the first.
            (Command::LeaseExpired { id }, Some(expired)) => expired.insert(*id),
            _ => has_failed || completion == Some(Completion::Unknown),
        };
        // An entry that makes no revision in the model counts as refused only if its operation
        // failed.
        let is_suspect =
            if model.revision() == mark.revision { has_failed } else { may_be_refused };
        let was_refused = (is_suspect && self.recorded_revision(entry) == Some(mark.revision))
            || (self.internals.is_inferred && has_failed);
        if was_refused {
            model.undo(mark);
            self.note_refusal(entry);
            return None;
        }
        Some(result)
    }

    /// Whether any member has an active alarm of this kind.
    pub fn has_alarm(&self, alarm: Alarm) -> bool {
        self.alarms.iter().any(|active| active.alarm == alarm)
    }

    /// Remembers a refused entry if no client proposed it.
    fn note_refusal(&mut self, entry: &Committed) {
        if entry.op.is_none() {
            self.refused_without_client.push(entry.index);
        }
    }

    /// Follows the state that the model lacks: alarms, users and roles.
    fn follow_alarms_and_access(&mut self, entry: &Committed) {
        match &entry.command {
            Command::Client(Call::AlarmRaise(alarm)) if !self.alarms.contains(alarm) => {
                self.alarms.push(*alarm);
            }
            Command::Client(Call::Auth(change)) => {
                self.access.apply(change, entry.caller.as_deref())
            }
            Command::Client(Call::AlarmDisarm(alarm)) => {
                self.alarms.retain(|active| active != alarm);
            }
            Command::Imported(imported) => self.alarms.extend(&imported.alarms),
            _ => {}
        }
    }

    /// Whether an active alarm blocks the entry.
    fn is_forbidden(&self, entry: &Committed) -> bool {
        match &entry.command {
            Command::LeaseExpired { .. } => self.has_alarm(Alarm::Corrupt),
            Command::Client(call) => {
                (call.is_mutation() && self.has_alarm(Alarm::Corrupt))
                    || (takes_space(call) && self.has_alarm(Alarm::NoSpace))
            }
            _ => false,
        }
    }

    /// The revision that the first member to apply the entry reported after it. `None` in an
    /// inferred log.
    fn recorded_revision(&self, entry: &Committed) -> Option<i64> {
        let revisions = self.revisions.get_or_init(|| {
            // A later item replaces an earlier one in the map, so the order is reversed.
            let applied = self.internals.applied.iter().rev();
            applied.map(|it| ((it.cluster, it.index), it.revision)).collect()
        });
        revisions.get(&(entry.cluster, entry.index)).copied()
    }
}

/// Whether the entry is a request to enable authentication.
pub(in crate::check) fn enables_auth(history: &History, entry: &Committed) -> bool {
    let operation = entry.op.and_then(|op| history.find_operation(op));
    matches!(operation.map(|it| &it.call), Some(Call::Auth(call)) if **call == AuthCall::Enable)
}

/// The committed entries of each cluster in order, by cluster ID.
pub(in crate::check) fn logs_by_cluster(internals: &Internals) -> BTreeMap<u64, Vec<&Committed>> {
    let mut logs: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for entry in &internals.committed {
        logs.entry(entry.cluster).or_default().push(entry);
    }
    logs
}

/// The compactions that may have happened: from when on, and at which revision. Only the log shows
/// those that a server made by itself.
pub(crate) fn compactions<'a>(
    history: &'a History,
    internals: Option<&'a Internals>,
) -> impl Iterator<Item = (Time, i64)> {
    let entries = internals.into_iter().flat_map(|it| &it.committed);
    let automatic = entries.filter_map(|entry| match &entry.command {
        Command::Client(call) if entry.op.is_none() => Some((entry.at, call)),
        _ => None,
    });
    let requested = history.operations.iter().filter(|it| !had_no_effect(it));
    requested.map(|it| (it.invoked, &it.call)).chain(automatic).filter_map(
        |(at, call)| match call {
            Call::Compact { revision, .. } => Some((at, *revision)),
            _ => None,
        },
    )
}
