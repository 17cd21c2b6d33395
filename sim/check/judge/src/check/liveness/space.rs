//! An upper bound on the database space that a history's puts can take.
//!
//! Compaction frees superseded versions, and defragmentation shrinks the file to what is left. One
//! full member blocks writes for the whole cluster, so space counts as reclaimed only once every
//! member is defragmented and no alarm remains. It does not count if a member installed a snapshot
//! meanwhile, since that member then has the sender's file at its earlier size.

use std::collections::BTreeMap;

use detsim_record::{
    Alarm, AlarmEntry, Blob, Body, Call, History, Internals, MemberIndex, Operation, PerMember,
    Put, Time,
};
use detsim_spec::deadlines::row_bytes;
use detsim_spec::model::Span;
use detsim_spec::outcomes::{had_no_effect, is_no_space_error};
use detsim_spec::requests::{put_bytes, puts};

/// The bytes that etcd's quota charges for a put beyond its key and value (`kvOverhead`).
const PUT_OVERHEAD: u64 = 256;

/// The database bytes taken by actual and possible puts.
pub(in crate::check) struct SpaceEstimate {
    /// The bytes of all puts, which apply until space has been reclaimed.
    all: u64,
    reclaimed: Option<Reclaimed>,
}

/// The result of a compaction and of the defragmentation of every member.
struct Reclaimed {
    /// When the last member was defragmented, and no alarm remained.
    since: Time,
    /// The bytes of the puts that the compaction has not removed, including all later ones.
    bytes_left: u64,
}

impl SpaceEstimate {
    /// Without `internals`, no space counts as reclaimed, because installed snapshots are unknown.
    pub fn of(history: &History, internals: Option<&Internals>) -> SpaceEstimate {
        SpaceEstimate {
            all: bytes_of_puts(history, &BTreeMap::new()),
            reclaimed: internals.and_then(|internals| reclaimed(history, internals)),
        }
    }

    /// Whether the alarm NOSPACE may rightly be active during an operation.
    pub fn may_be_full(&self, history: &History, operation: &Operation) -> bool {
        let free =
            quota_by(history, operation.completed).saturating_sub(self.bytes_at(operation.invoked));
        free == 0
            || largest_refused(history, operation) >= free
            || is_alarm_raised(history, operation)
    }

    /// The largest possible database size for a request invoked at `at`.
    fn bytes_at(&self, at: Time) -> u64 {
        match self.reclaimed {
            Some(Reclaimed { since, bytes_left }) if since <= at => bytes_left,
            _ => self.all,
        }
    }
}

/// The cost of the largest refused request whose alarm may be active during an operation. A request
/// that would not fit raises the alarm, although it takes no space.
fn largest_refused(history: &History, operation: &Operation) -> u64 {
    let refused =
        history.operations.iter().filter(|it| it.outcome.as_ref().is_some_and(is_no_space_error));
    let is_disarmed = |other: &Operation| {
        all_disarmed(history, other.completed).is_some_and(|at| at < operation.invoked)
    };
    let cost = |put: &Put| PUT_OVERHEAD + put_bytes(put) as u64;
    let mut largest = 0;
    for earlier in refused.filter(|it| !operation.precedes(it)) {
        let bytes = puts(&earlier.call).map(cost).sum();
        if bytes > largest && !is_disarmed(earlier) {
            largest = bytes;
        }
    }
    largest
}

/// The smallest quota of any process started before `at`. Earlier processes count, because an alarm
/// outlasts the process that raised it.
fn quota_by(history: &History, at: Time) -> u64 {
    let started = history.processes.iter().filter(|it| it.started < at);
    started.map(|it| it.settings.quota_bytes).min().unwrap_or(history.settings.quota_bytes)
}

/// Whether a client may have raised a NOSPACE alarm that was not disarmed before an operation.
fn is_alarm_raised(history: &History, operation: &Operation) -> bool {
    history.operations.iter().any(|raise| {
        let Call::AlarmRaise(entry) = &raise.call else { return false };
        let disarms = |other: &Operation| {
            matches!(&other.call, Call::AlarmDisarm(disarmed) if disarmed == entry)
                && raise.precedes(other)
                && other.precedes(operation)
        };
        let is_disarmed = || raise.has_succeeded() && answered(history).any(disarms);
        entry.alarm == Alarm::NoSpace
            && !had_no_effect(raise)
            && !operation.precedes(raise)
            && !is_disarmed()
    })
}

/// The space taken by all puts that may have taken effect. A put is left out if it was acknowledged
/// by the time at which its key was `replaced`, because a compaction has removed it.
fn bytes_of_puts(history: &History, replaced: &BTreeMap<&Blob, Time>) -> u64 {
    let mut bytes: u64 = 0;
    for operation in &history.operations {
        let is_refused = operation.outcome.as_ref().is_some_and(is_no_space_error);
        if is_refused || had_no_effect(operation) {
            continue;
        }
        for put in puts(&operation.call) {
            let is_gone = operation.has_succeeded()
                && replaced.get(&put.key).is_some_and(|at| operation.completed <= *at);
            if !is_gone {
                bytes = bytes.saturating_add(row_bytes(put_bytes(put)));
            }
        }
    }
    bytes
}

/// For each key that may have been put, the invocation time of the last write that replaced its
/// value at or below `revision`, or `Time::ZERO` if none did. A transaction does not count as such
/// a write, which only makes the estimate larger.
fn last_replacements(history: &History, revision: i64) -> BTreeMap<&Blob, Time> {
    let mut replaced = BTreeMap::new();
    for operation in &history.operations {
        for put in puts(&operation.call) {
            replaced.entry(&put.key).or_insert(Time::ZERO);
        }
    }
    for operation in answered(history).filter(|it| it.revision() <= Some(revision)) {
        let span = match &operation.call {
            Call::Put(put) => Span::One(&put.key),
            Call::DeleteRange(delete) => delete.span(),
            _ => continue,
        };
        let Some(bounds) = span.bounds() else { continue };
        for (_, at) in replaced.range_mut::<Blob, _>(bounds) {
            *at = operation.invoked.max(*at);
        }
    }
    replaced
}

/// The operations that succeeded.
fn answered(history: &History) -> impl DoubleEndedIterator<Item = &Operation> {
    history.operations.iter().filter(|it| it.has_succeeded())
}

/// The result of the last physical compaction after which every member was defragmented. `None` if
/// there is no such compaction, an alarm may have remained, or a member installed a snapshot
/// meanwhile.
fn reclaimed(history: &History, internals: &Internals) -> Option<Reclaimed> {
    for compaction in answered(history).rev() {
        let Call::Compact { revision, physical: true } = compaction.call else { continue };
        let Some(defragmented) = all_defragmented(history, compaction.completed) else { continue };
        let since = all_disarmed(history, defragmented)?;
        if has_installed(internals, compaction.completed, since) {
            return None;
        }
        let bytes_left = bytes_of_puts(history, &last_replacements(history, revision));
        return Some(Reclaimed { since, bytes_left });
    }
    None
}

/// When every member had completed a defragmentation that was requested at or after `from`.
fn all_defragmented(history: &History, from: Time) -> Option<Time> {
    let mut last = None;
    for member in history.members.indices() {
        let mut later = answered(history).filter(|it| it.invoked >= from);
        let request = later.find(|it| it.member == member && it.call == Call::Defragment)?;
        last = last.max(Some(request.completed));
    }
    last
}

/// When every NOSPACE alarm raised before `after` had been disarmed. The first list of alarms from
/// then on says which were active. `None` if there is no such list, or if an alarm remains.
fn all_disarmed(history: &History, after: Time) -> Option<Time> {
    let mut active: Option<Vec<AlarmEntry>> = None;
    for operation in answered(history).filter(|it| it.invoked >= after) {
        match (&operation.call, operation.body(), &mut active) {
            (Call::AlarmList, Some(Body::Alarms(alarms)), None) => {
                let full = alarms.iter().filter(|it| it.alarm == Alarm::NoSpace);
                active = Some(full.cloned().collect());
            }
            (Call::AlarmDisarm(entry), _, Some(active)) => active.retain(|it| it != entry),
            _ => continue,
        }
        if active.as_ref().is_some_and(Vec::is_empty) {
            return Some(operation.completed);
        }
    }
    None
}

/// Whether a member installed a snapshot in this interval, shown by a jump in its applied index.
fn has_installed(internals: &Internals, from: Time, to: Time) -> bool {
    let mut last: BTreeMap<(MemberIndex, u32), u64> = BTreeMap::new();
    for applied in &internals.applied {
        let before = last.insert((applied.member, applied.incarnation), applied.index);
        let is_gap = before.is_some_and(|before| applied.index > before + 1);
        if is_gap && (from..=to).contains(&applied.at) {
            return true;
        }
    }
    false
}
