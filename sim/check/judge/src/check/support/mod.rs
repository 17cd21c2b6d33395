//! What checkers share to read a history: they match operations to log entries, replay the log, and
//! bound the state that a member can have had at a time. Nothing here is a checker.

pub(super) mod attribution;
pub(super) mod concurrency;
pub(super) mod floors;
pub(crate) mod lock_queue;
pub(super) mod probes;
pub(super) mod progress;
pub(crate) mod real_time;
pub(crate) mod replay;
pub(crate) mod writes;

use std::borrow::Cow;
use std::collections::BTreeSet;

/// The IDs of a list in ascending order. Each client lists all leases, so this must be cheap.
pub(in crate::check) fn sorted(ids: &[i64]) -> Cow<'_, [i64]> {
    let mut ids = Cow::Borrowed(ids);
    if !ids.is_sorted() {
        ids.to_mut().sort_unstable();
    }
    ids
}

/// The URLs in a list, without the scheme, which a world with TLS replaces.
pub(in crate::check) fn addresses(urls: &str) -> BTreeSet<&str> {
    urls.split(',').filter_map(|it| it.trim().rsplit("://").next()).collect()
}
