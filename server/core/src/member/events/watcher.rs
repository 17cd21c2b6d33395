//! One watcher, and the table of all of them.
//!
//! A watcher is one watch that a client has created on a stream. The hub (`WatchHub`) owns the
//! table, and decides when each watcher gets its events.

use std::borrow::Cow;

use prost::Message;

use super::range::KeyRange;
use crate::id::StreamId;
use crate::mvcc::{Change, Store, View};
use crate::proto::etcdserverpb::WatchCreateRequest;
use crate::proto::etcdserverpb::watch_create_request::FilterType;
use crate::proto::mvccpb::Event;
use crate::proto::mvccpb::event::EventType;

/// The part of the store's interface that a worker needs for events.
pub trait Changes {
    /// The changes of a revision and of all later ones, in order.
    fn events(&self, from_revision: i64) -> impl Iterator<Item = Cow<'_, Change>>;

    /// The put visible at a revision; `None` if the key is absent or the revision is compacted.
    fn kv_at(&self, key: &[u8], revision: i64) -> Option<Cow<'_, Change>>;
}

impl Changes for Store {
    fn events(&self, from_revision: i64) -> impl Iterator<Item = Cow<'_, Change>> {
        Store::events(self, from_revision)
    }

    fn kv_at(&self, key: &[u8], revision: i64) -> Option<Cow<'_, Change>> {
        Store::kv_at(self, key, revision)
    }
}

impl Changes for View {
    fn events(&self, from_revision: i64) -> impl Iterator<Item = Cow<'_, Change>> {
        View::events(self, from_revision)
    }

    fn kv_at(&self, key: &[u8], revision: i64) -> Option<Cow<'_, Change>> {
        View::kv_at(self, key, revision)
    }
}

/// A watcher's index in the hub's table; reused after the watcher is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(u32);

impl Slot {
    /// The smallest slot.
    pub const MIN: Slot = Slot(0);
}

/// How a watcher gets its events.
///
/// A watcher falls behind if it starts in the past, if a snapshot is installed, or if its stream
/// cannot take a revision. It is then `Waiting` while the stream's flow-control window is open, and
/// `Parked` while the window is full. It becomes `Synced` once it has read all history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SyncState {
    /// The watcher gets each revision from `next` on as it is applied.
    Synced,
    /// The watcher is queued to read history. The number is its place: lower ones go first.
    Waiting(u64),
    /// The watcher is behind, and joins the queue once its stream's window opens. The number is
    /// its place, as in `Waiting`.
    Parked(u64),
}

/// One watcher of one stream.
#[derive(Clone, Debug, Hash)]
pub struct Watcher {
    /// The watcher's stream.
    pub stream: StreamId,
    /// The watcher's ID on the stream.
    pub id: i64,
    /// The watched keys.
    pub range: KeyRange,
    /// All earlier revisions have been sent. Not updated while the watcher is synced: then all
    /// revisions up to `WatchHub::notified` have been sent too.
    pub next: i64,
    /// The start revision that its client asked for, or 0.
    start: i64,
    /// How the watcher gets its events.
    pub sync_state: SyncState,
    /// Whether a revision may be split over several responses.
    pub fragment: bool,
    /// Whether the watcher gets progress notifications while it is idle.
    pub progress_notify: bool,
    /// Whether the watcher has had no event since its stream's last progress tick.
    pub is_idle: bool,
    /// Whether events include the key's previous version.
    pub wants_prev_kv: bool,
    drops_puts: bool,
    drops_deletes: bool,
}

impl Watcher {
    /// Creates a watcher from a request. The hub determines `next` and `sync_state`.
    pub fn new(
        stream: StreamId,
        id: i64,
        range: KeyRange,
        next: i64,
        request: &WatchCreateRequest,
    ) -> Watcher {
        let drops = |filter: FilterType| request.filters.contains(&(filter as i32));
        Watcher {
            stream,
            id,
            range,
            next,
            start: request.start_revision,
            sync_state: SyncState::Synced,
            fragment: request.fragment,
            progress_notify: request.progress_notify,
            is_idle: true,
            wants_prev_kv: request.prev_kv,
            drops_puts: drops(FilterType::Noput),
            drops_deletes: drops(FilterType::Nodelete),
        }
    }

    /// The first revision at which a synced watcher may get a progress notification. As in etcd, a
    /// watcher that asked for a future `start` gets none until that revision exists. Nor does a
    /// notification go back before `next - 1`, up to which the watcher has been served.
    pub fn progress_from(&self) -> i64 {
        self.start.max(self.next.saturating_sub(1))
    }

    /// Whether the watcher gets an event for this change, whose key must be in its range.
    pub fn wants(&self, change: &Change) -> bool {
        let is_dropped = if change.is_delete() { self.drops_deletes } else { self.drops_puts };
        !is_dropped && self.next <= change.revision().main
    }

    /// Whether both watchers get the same responses for the same changes.
    pub fn has_format_of(&self, other: &Watcher) -> bool {
        (self.wants_prev_kv, self.fragment) == (other.wants_prev_kv, other.fragment)
    }

    /// The previous version of a changed key, if the watcher asked for it and it is not compacted.
    /// A put that creates its key has none, even if the key existed until the same transaction
    /// deleted it.
    fn previous<'h>(&self, change: &Change, history: &'h impl Changes) -> Option<Cow<'h, Change>> {
        if !self.wants_prev_kv || change.is_create() {
            return None;
        }
        history.kv_at(change.key(), change.revision().main - 1)
    }

    /// The changes whose values go into the event for a change.
    pub fn sources<'h>(
        &self,
        change: &'h Change,
        history: &'h impl Changes,
    ) -> impl Iterator<Item = Cow<'h, Change>> {
        std::iter::once(Cow::Borrowed(change)).chain(self.previous(change, history))
    }

    /// The event for a change whose `sources` are pinned.
    pub fn event(&self, change: &Change, history: &impl Changes) -> Event {
        let kind = if change.is_delete() { EventType::Delete } else { EventType::Put };
        let prev_kv = self.previous(change, history).map(|previous| previous.kv());
        Event { r#type: kind as i32, kv: Some(change.kv()), prev_kv }
    }
}

/// The bytes that an event adds to an encoded response: its tag, its length and its content.
pub fn encoded_bytes(event: &Event) -> usize {
    let length = event.encoded_len();
    1 + prost::encoding::encoded_len_varint(length as u64) + length
}

/// All watchers by slot.
#[derive(Debug, Default)]
pub struct Watchers {
    slots: Vec<Option<Watcher>>,
    free: Vec<Slot>,
}

impl Watchers {
    /// The number of watchers.
    pub fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Adds a watcher.
    pub fn insert(&mut self, watcher: Watcher) -> Slot {
        if let Some(slot) = self.free.pop() {
            self.slots[slot.0 as usize] = Some(watcher);
            return slot;
        }
        let number = u32::try_from(self.slots.len()).expect("fewer than 2^32 watchers at once");
        self.slots.push(Some(watcher));
        Slot(number)
    }

    /// Removes and returns a watcher.
    pub fn remove(&mut self, slot: Slot) -> Watcher {
        self.free.push(slot);
        self.slots[slot.0 as usize].take().expect("a slot is used only while its watcher exists")
    }

    /// The watcher in a slot.
    pub fn get(&self, slot: Slot) -> &Watcher {
        self.slots[slot.0 as usize].as_ref().expect("a slot is used only while its watcher exists")
    }

    /// The watcher in a slot.
    pub fn get_mut(&mut self, slot: Slot) -> &mut Watcher {
        self.slots[slot.0 as usize].as_mut().expect("a slot is used only while its watcher exists")
    }

    /// The slots of all watchers, ascending.
    pub fn slots(&self) -> impl Iterator<Item = Slot> {
        let living = self.slots.iter().enumerate().filter(|(_, watcher)| watcher.is_some());
        living.map(|(number, _)| Slot(number as u32))
    }
}
