//! History that is compacted, but still owed to *deferred* watchers.
//!
//! The hub defers a synced watcher if a worker has to build its events or read their values. That
//! delay is not the client's fault, so a compaction meanwhile must neither cancel the watcher nor
//! take the previous values from its events. The member therefore keeps a view of the store from
//! before the compaction, until the deferred watchers have passed the compacted revision.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::time::Duration;

use super::{Changes, History, WatchHub};
use crate::mvcc::{Change, Store, View};
use crate::time::Monotonic;

/// A view is kept no longer than this, because a client that does not read would otherwise keep
/// its memory and pages forever. The value is a chosen margin.
const RETENTION: Duration = Duration::from_secs(30);

/// The views from before consecutive compactions, up to the store's last one.
#[derive(Debug, Default)]
pub struct Retained(VecDeque<BeforeCompaction>);

#[derive(Debug)]
struct BeforeCompaction {
    view: View,
    /// The revision at which the store was then compacted.
    revision: i64,
    expires: Monotonic,
}

impl Retained {
    /// Keeps a view that was taken just before the store's last compaction.
    pub fn keep(&mut self, view: View, store: &Store, now: Monotonic) {
        let follows = |last: &BeforeCompaction| last.revision == view.compact_revision();
        assert!(self.0.back().is_none_or(follows), "the retained history has no gap");
        let revision = store.compact_revision();
        self.0.push_back(BeforeCompaction { view, revision, expires: now.after(RETENTION) });
    }

    /// Whether a compaction at `revision` must be preceded by a view for `keep`.
    pub fn wants_view(&self, hub: &WatchHub, revision: i64) -> bool {
        !self.0.is_empty() || hub.has_deferred_up_to(revision)
    }

    /// Takes the oldest view if it has expired, or no watcher needs it any more.
    pub fn take_unneeded(&mut self, hub: &WatchHub, now: Monotonic) -> Option<View> {
        let is_unneeded = |kept: &mut BeforeCompaction| {
            kept.expires <= now || !hub.has_deferred_up_to(kept.revision)
        };
        self.0.pop_front_if(is_unneeded).map(|kept| kept.view)
    }

    /// Takes all views. They do not lead up to a store that has been replaced.
    pub fn take_all(&mut self) -> Vec<View> {
        self.0.drain(..).map(|kept| kept.view).collect()
    }

    /// The view that has a revision together with its previous values; `None` if the store has.
    pub fn view_for(&self, revision: i64) -> Option<&View> {
        self.0.iter().find(|kept| revision <= kept.revision).map(|kept| &kept.view)
    }

    /// The store's history, extended into the past by the views.
    pub fn before<'a>(&'a self, store: &'a Store) -> impl History {
        Extended { retained: self, store }
    }
}

struct Extended<'a> {
    retained: &'a Retained,
    store: &'a Store,
}

impl Changes for Extended<'_> {
    fn events(&self, from_revision: i64) -> impl Iterator<Item = Cow<'_, Change>> {
        let mut from = from_revision;
        let mut older = Vec::new();
        for kept in self.retained.0.iter().filter(|kept| from_revision <= kept.revision) {
            let changes = kept.view.events(from);
            older.push(changes.take_while(|change| change.revision().main <= kept.revision));
            from = kept.revision + 1;
        }
        older.into_iter().flatten().chain(self.store.events(from))
    }

    fn kv_at(&self, key: &[u8], revision: i64) -> Option<Cow<'_, Change>> {
        match self.retained.view_for(revision + 1) {
            Some(view) => view.kv_at(key, revision),
            None => self.store.kv_at(key, revision),
        }
    }
}

impl History for Extended<'_> {
    fn revision(&self) -> i64 {
        self.store.revision()
    }

    fn compact_revision(&self) -> i64 {
        self.store.compact_revision()
    }

    fn retained_revision(&self) -> i64 {
        let oldest = self.retained.0.front();
        oldest.map_or(self.store.compact_revision(), |kept| kept.view.compact_revision())
    }

    fn last_changes(&self) -> &[Change] {
        self.store.last_changes()
    }

    fn has_stored_values(&self) -> bool {
        self.store.has_stored_values() || !self.retained.0.is_empty()
    }
}
