//! Explains a divergence: when it began, which part of the state differs, and the first differing
//! row. Full states are sampled at a few indexes. Each sample is compared with the model or, for
//! parts that the model lacks, with another member's sample.

use std::cmp::Ordering;

use detsim_record::{
    AlarmEntry, Applied, Call, Command, Committed, History, Internals, KeyValue, MemberEntry,
    MemberIndex, Sample, Time,
};
use detsim_spec::describe;
use detsim_spec::model::Model;

use crate::check::stores::may_have_ttl;

/// A difference between a member's sampled state and the model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Difference {
    /// The cluster id.
    pub cluster: u64,
    /// The member's index.
    pub member: MemberIndex,
    /// The sample's applied index.
    pub index: u64,
    /// When the sample was taken.
    pub at: Time,
    /// The part of the state, and its first row that differs.
    pub what: String,
    /// Whether the only difference is one bit of one value, as bit rot would cause.
    pub is_one_bit: bool,
}

/// The first difference between a sample and the model at the same index.
pub(super) fn from_model(history: &History, sample: &Sample, model: &Model) -> Option<Difference> {
    // A process may raise a TTL to its own minimum, so accept the sample's TTL where that explains
    // it.
    let expected_lease = |id: i64, granted_s: i64| {
        let position = sample.leases.binary_search_by_key(&id, |(id, _)| *id);
        match position.map(|at| sample.leases[at]) {
            Ok((_, ttl_s)) if may_have_ttl(history, granted_s, ttl_s) => (id, ttl_s),
            _ => (id, granted_s),
        }
    };
    let leases: Vec<_> =
        model.leases().map(|(id, lease)| expected_lease(id, lease.ttl_s)).collect();
    let compare_number = |name: &str, found: i64, expected: i64| {
        (found != expected).then(|| format!("its {name}: {found} instead of {expected}"))
    };
    let key = first_differing_row(sample.keys.iter(), model.live(), |kv| &kv.key);
    let lease = first_differing_row(sample.leases.iter(), leases.iter(), |(id, _)| id);
    let beside_keys = compare_number("revision", sample.revision, model.revision())
        .or_else(|| {
            compare_number("compact revision", sample.compact_revision, model.compact_revision())
        })
        .or_else(|| {
            Some(describe_part("leases", lease?, |(id, ttl_s)| format!("lease {id} of {ttl_s} s")))
        });
    // Bit rot in a value causes no difference outside the keys.
    let is_one_bit = beside_keys.is_none() && flipped_bits(sample, model) == Some(1);
    let what = key.map(|row| describe_part("keys", row, describe::key_value)).or(beside_keys)?;
    let Sample { at, cluster, member, index, .. } = *sample;
    Some(Difference { cluster, member, index, at, what, is_one_bit })
}

/// The number of bits in which the sample's values differ from the model's. `None` if the keys
/// differ in anything else.
fn flipped_bits(sample: &Sample, model: &Model) -> Option<u32> {
    let bits = |(found, expected): (&KeyValue, &KeyValue)| {
        let is_alike = found.value.0.len() == expected.value.0.len()
            && *found == KeyValue { value: found.value.clone(), ..expected.clone() };
        let bytes = found.value.0.iter().zip(expected.value.0.iter());
        is_alike.then(|| bytes.map(|(one, other)| (one ^ other).count_ones()).sum::<u32>())
    };
    if sample.keys.len() != model.live().count() {
        return None;
    }
    sample.keys.iter().zip(model.live()).map(bits).sum()
}

/// A differing row, as found and as expected; `None` where a list lacks it. At least one list has
/// the row.
type Row<'a, T> = (Option<&'a T>, Option<&'a T>);

/// The first differing row of two lists sorted by `key`.
fn first_differing_row<'a, T: PartialEq, K: Ord + 'a>(
    mut found: impl Iterator<Item = &'a T>,
    mut expected: impl Iterator<Item = &'a T>,
    key: impl Fn(&'a T) -> &'a K,
) -> Option<Row<'a, T>> {
    loop {
        match (found.next(), expected.next()) {
            (Some(one), Some(other)) => match key(one).cmp(key(other)) {
                _ if one == other => {}
                Ordering::Less => return Some((Some(one), None)),
                Ordering::Equal => return Some((Some(one), Some(other))),
                Ordering::Greater => return Some((None, Some(other))),
            },
            (None, None) => return None,
            row => return Some(row),
        }
    }
}

/// Describes the differing row of a part of the state, such as its keys.
fn describe_part<T>(part: &str, row: Row<'_, T>, show: impl Fn(&T) -> String) -> String {
    match row {
        (Some(found), Some(expected)) => {
            format!("its {part}: {} instead of {}", show(found), show(expected))
        }
        (Some(found), None) => format!("its {part}: {} should not be there", show(found)),
        (None, Some(expected)) => format!("its {part}: {} is missing", show(expected)),
        (None, None) => unreachable!("one of the lists has a differing row"),
    }
}

/// Describes since when and how a member differs from the first one to apply the same entry.
pub(super) fn explain(
    history: &History,
    internals: &Internals,
    differences: &[Difference],
    known: &Applied,
    applied: &Applied,
) -> String {
    let who = history.member_name(applied.member);
    let other = if known.member == applied.member {
        "its own earlier state".to_owned()
    } else {
        history.member_name(known.member)
    };
    let since = describe_cause(internals, applied);
    let what = describe_difference(history, internals, differences, known, applied);
    format!("{who} differs from {other} since {since}, in {what}")
}

/// Describes the event at which a process diverged: a restart, a snapshot or an entry.
fn describe_cause(internals: &Internals, applied: &Applied) -> String {
    let Applied { at, cluster, member, incarnation, index, .. } = *applied;
    let seconds = at.0 as f64 / 1e9;
    let of_process =
        |applied: &&Applied| (applied.member, applied.incarnation) == (member, incarnation);
    if incarnation > 0 && internals.applied.iter().find(of_process) == Some(applied) {
        return format!("its restart at {seconds:.3} s (entry {index})");
    }
    if internals.loads().any(|it| it == (member, at)) {
        return format!("it installed a snapshot at {seconds:.3} s (entry {index})");
    }
    let entry = internals.committed.iter().find(|it| (it.cluster, it.index) == (cluster, index));
    let command = |entry: &Committed| format!(" ({})", describe::command(&entry.command));
    format!("entry {index}{} at {seconds:.3} s", entry.map_or(String::new(), command))
}

/// Describes the part of the state that differs, and its first differing row.
fn describe_difference(
    history: &History,
    internals: &Internals,
    differences: &[Difference],
    known: &Applied,
    applied: &Applied,
) -> String {
    // Samples are rare, so use the first one from the diverging entry on. `known` is the first
    // application of that entry, and `applied` is the one that differs from it.
    let is_later = |cluster: u64, index: u64| cluster == applied.cluster && index >= applied.index;
    let difference_of = |member: MemberIndex| {
        let found = differences.iter().filter(|it| it.member == member);
        found.filter(|it| is_later(it.cluster, it.index)).min_by_key(|it| it.index)
    };
    if let Some(difference) = difference_of(applied.member) {
        return difference.what.clone();
    }
    if let Some(difference) = difference_of(known.member) {
        let who = history.member_name(known.member);
        return format!("a part of the state in which {who} is wrong, namely {}", difference.what);
    }
    let sample_of = |member: MemberIndex| {
        let samples = internals.samples.iter().filter(|it| it.member == member);
        samples.filter(|it| is_later(it.cluster, it.index)).min_by_key(|it| it.index)
    };
    match sample_of(applied.member).zip(sample_of(known.member)) {
        Some((one, other)) => compare_samples(internals, one, other),
        None => "a part of the state that was not recorded".to_owned(),
    }
}

/// Describes how two samples differ in the parts that the model lacks. No difference from the model
/// is known for either, so the history of the keys is blamed if those parts are equal too.
fn compare_samples(internals: &Internals, one: &Sample, other: &Sample) -> String {
    let members = first_differing_row(one.members.iter(), other.members.iter(), |it| &it.id);
    let extra = one.alarms.iter().find(|it| !other.alarms.contains(it));
    let lacking = other.alarms.iter().find(|it| !one.alarms.contains(it));
    // The two samples may be from different indexes, so a part is comparable only if no entry
    // between them changes it.
    if let Some(row) = members
        && !has_changed(internals, one, other, is_about_members)
    {
        describe_part("members", row, describe_member)
    } else if has_changed(internals, one, other, is_about_alarms) {
        "members or alarms".to_owned()
    } else if extra.or(lacking).is_some() {
        describe_part("alarms", (extra, lacking), describe_alarm)
    } else {
        "the history of its keys; the current values are equal".to_owned()
    }
}

/// Whether an entry between the two samples matches `predicate`.
fn has_changed(
    internals: &Internals,
    one: &Sample,
    other: &Sample,
    predicate: fn(&Command) -> bool,
) -> bool {
    let first = one.index.min(other.index);
    let last = one.index.max(other.index);
    let between = |entry: &&Committed| {
        entry.cluster == one.cluster && (first + 1..=last).contains(&entry.index)
    };
    internals.committed.iter().filter(between).any(|entry| predicate(&entry.command))
}

fn is_about_members(command: &Command) -> bool {
    matches!(command, Command::ConfChange { .. } | Command::Attributes { .. })
}

fn is_about_alarms(command: &Command) -> bool {
    matches!(command, Command::Client(Call::AlarmRaise(_) | Call::AlarmDisarm(_)))
}

fn describe_member(member: &MemberEntry) -> String {
    let MemberEntry { id, name, peer_urls, is_learner, .. } = member;
    let role = if *is_learner { "learner" } else { "voter" };
    format!("{role} {id:x} {name:?} at {}", peer_urls.join(" "))
}

fn describe_alarm(alarm: &AlarmEntry) -> String {
    format!("{} of {:x}", alarm.alarm.name(), alarm.member)
}
