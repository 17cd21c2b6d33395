//! Builds range replies: applies filters, sort order and limit to the keys of a span.

use std::cmp::Ordering;

use detsim_record::{Blob, KeyValue, Range, RangeReply, SortOrder, SortTarget};

use crate::requests::has_filters;

/// Compares by the sort target alone.
pub fn by_target(target: SortTarget, a: &KeyValue, b: &KeyValue) -> Ordering {
    match target {
        SortTarget::Key => a.key.cmp(&b.key),
        SortTarget::Version => a.version.cmp(&b.version),
        SortTarget::Create => a.create_revision.cmp(&b.create_revision),
        SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
        SortTarget::Value => a.value.cmp(&b.value),
    }
}

/// The reply to `range`, given the keys of its span in ascending order. Ties stay in key order.
///
/// The reply still has all values, and includes the ties beyond its limit. `Answer::new` removes
/// both.
pub(super) fn reply<'a>(range: &Range, kvs: impl Iterator<Item = &'a KeyValue>) -> RangeReply {
    if range.count_only {
        return RangeReply { kvs: Vec::new(), more: false, count: kvs.count() as i64 };
    }
    let mut found: Vec<&KeyValue> = kvs.collect();
    let count = found.len() as i64;
    // Like 0, a negative limit means no limit.
    let limit = usize::try_from(range.limit).unwrap_or(0);
    let is_filtered = has_filters(range);
    let is_ordered = range.sort_order != SortOrder::None;
    if limit > 0 && !is_ordered && !is_filtered {
        // One extra key is fetched to compute `more`, and takes part in the sort.
        found.truncate(limit.saturating_add(1));
    }
    if is_filtered {
        found.retain(|kv| passes(range, kv));
    }
    sort(range, &mut found);
    let more = limit > 0 && found.len() > limit;
    if more {
        let is_tie = |kv: &&&KeyValue| by_target(range.sort_target, kv, found[limit - 1]).is_eq();
        found.truncate(limit + found[limit..].iter().take_while(is_tie).count());
    }
    RangeReply { kvs: found.into_iter().cloned().collect(), more, count }
}

/// A key-value pair as the reply to `range` has it: without its value for `keys_only`.
pub fn shown(range: &Range, kv: &KeyValue) -> KeyValue {
    let value = if range.keys_only { Blob::default() } else { kv.value.clone() };
    KeyValue { value, ..kv.clone() }
}

/// The error with which `RangeStream` refuses a range, if it does (contract-api.md, section 2.5).
pub fn stream_refusal(range: &Range) -> Option<&'static str> {
    match (range.sort_target, range.sort_order) {
        _ if !range.streamed => None,
        (_, SortOrder::None) | (SortTarget::Key, SortOrder::Ascend) => {
            has_filters(range).then_some("RangeStream does not support revision filters")
        }
        _ => Some("RangeStream does not support custom sort orders"),
    }
}

/// Whether a pair passes the range's filters on revisions. A bound of 0 is no bound.
fn passes(range: &Range, kv: &KeyValue) -> bool {
    let within =
        |value: i64, min: i64, max: i64| (min == 0 || value >= min) && (max == 0 || value <= max);
    within(kv.mod_revision, range.min_mod_revision, range.max_mod_revision)
        && within(kv.create_revision, range.min_create_revision, range.max_create_revision)
}

fn sort(range: &Range, found: &mut [&KeyValue]) {
    match (range.sort_target, range.sort_order) {
        (SortTarget::Key, SortOrder::None | SortOrder::Ascend) => {}
        (target, SortOrder::None | SortOrder::Ascend) => {
            found.sort_by(|a, b| by_target(target, a, b));
        }
        (target, SortOrder::Descend) => found.sort_by(|a, b| by_target(target, b, a)),
    }
}
