//! `Election.Observe`: streams an election's current leader and its later changes (contract-api.md,
//! section 10.3).
//!
//! Unlike etcd, which follows the election with a watch, this member reads only the newest state.
//! So an observer skips the values and leaders that come and go while its window is exhausted,
//! while a worker searches for it (`search`), or within a snapshot that this member installs.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;

use super::Server;
use crate::api::{ApiError, CallError};
use crate::id::StreamId;
use crate::member::clients::lock_keys::{is_key_of, keys_of};
use crate::member::io::{Output, Outputs, StreamItem};
use crate::member::part::waiters::{ReadWaiter, Search};
use crate::member::window::Window;
use crate::member::work::WorkId;
use crate::planted::Defect;
use crate::proto::etcdserverpb::RangeRequest;
use crate::proto::mvccpb::KeyValue;
use crate::proto::v3electionpb::LeaderResponse;
use crate::time::Now;

/// A client that observes an election.
#[derive(Debug, Default)]
pub struct Observer {
    /// The election; `None` until the request arrives.
    name: Option<Bytes>,
    /// Whether the observer's read index has been applied. Nothing is reported before that.
    is_confirmed: bool,
    /// The leader key last sent, without its value.
    reported: Option<KeyValue>,
    /// A client whose window is exhausted later gets only the latest change.
    window: Window,
    /// The worker's search for the leader, if one is running.
    search: Option<WorkId>,
    /// Whether the election may have changed since the running search began.
    is_outdated: bool,
}

/// All observers, by stream.
pub type Observers = BTreeMap<StreamId, Observer>;

impl Server {
    pub(super) fn observe_open(&mut self, id: StreamId, window_bytes: u64) {
        let window = Window::new(window_bytes);
        self.concurrency.observers.insert(id, Observer { window, ..Observer::default() });
    }

    /// Handles the request that names the election to observe. `Election.Observe` takes one
    /// request, so later ones on the same stream are ignored.
    pub(super) fn observe(&mut self, id: StreamId, name: Bytes, now: Now, out: &mut Outputs) {
        if let Some(observer) = self.concurrency.observers.get_mut(&id)
            && observer.name.is_none()
        {
            observer.name = Some(name);
            self.register_read(ReadWaiter::Observer(id), now, out);
        }
    }

    /// The key and range end of the election that a stream observes.
    pub(super) fn observed_range(&self, id: StreamId) -> Option<(Bytes, Bytes)> {
        self.concurrency.observers.get(&id)?.name.as_deref().map(keys_of)
    }

    /// Starts reporting, once the observer's read index is applied.
    pub(super) fn observe_begin(&mut self, id: StreamId, now: Now, out: &mut Outputs) {
        if let Some(observer) = self.concurrency.observers.get_mut(&id) {
            observer.is_confirmed = true;
            self.observe_refresh(id, now, out);
        }
    }

    pub(super) fn observe_fail(&mut self, id: StreamId, error: ApiError, out: &mut Outputs) {
        if self.concurrency.observers.contains_key(&id) {
            self.stream_end(id, Err(CallError::Relayed(error)), out);
        }
    }

    /// Ends the stream of a client that may not read the election's leader. As in etcd, the stream
    /// ends without an error.
    pub(super) fn observe_refuse(&mut self, id: StreamId, out: &mut Outputs) {
        self.stream_end(id, Ok(()), out);
    }

    /// Grows the flow-control window. An observer that was blocked gets the current leader.
    pub(super) fn observe_window(&mut self, id: StreamId, bytes: u64, now: Now, out: &mut Outputs) {
        if let Some(observer) = self.concurrency.observers.get_mut(&id) {
            let was_blocked = !observer.window.is_open();
            observer.window.grow(bytes);
            if was_blocked {
                self.observe_refresh(id, now, out);
            }
        }
    }

    pub(super) fn observe_close(&mut self, id: StreamId) {
        if let Some(Observer { search: Some(work), .. }) = self.concurrency.observers.remove(&id) {
            self.waiting.work.take(work);
        }
    }

    /// Searches for the current leader key, which `observe_found` reports. If a search is running,
    /// the next one begins when it ends.
    fn observe_refresh(&mut self, id: StreamId, now: Now, out: &mut Outputs) {
        let Some(observer) = self.concurrency.observers.get_mut(&id) else { return };
        if observer.search.is_some() {
            observer.is_outdated = true;
            return;
        }
        if !observer.is_confirmed || !observer.window.is_open() {
            return;
        }
        let Some(name) = observer.name.clone() else { return };
        // The leader cannot change while its key exists, so reading that one key is enough.
        let work = match observer.reported.clone() {
            Some(KeyValue { key, create_revision, .. })
                if self.still_exists(&key, create_revision) =>
            {
                let request = RangeRequest { key, ..RangeRequest::default() };
                self.search_with(Search::Observer(id), request, now, out)
            }
            _ => self.search(Search::Observer(id), &name, now, out),
        };
        // A search within the step has reported already, and may have ended the stream.
        if let Some(observer) = self.concurrency.observers.get_mut(&id) {
            observer.search = work;
        }
    }

    /// Handles the result of a search, and begins the next if it is outdated.
    pub(super) fn observe_found(
        &mut self,
        id: StreamId,
        revision: i64,
        leader: Option<KeyValue>,
        now: Now,
        out: &mut Outputs,
    ) {
        let Some(observer) = self.concurrency.observers.get_mut(&id) else { return };
        observer.search = None;
        let is_outdated = std::mem::take(&mut observer.is_outdated);
        if let Some(kv) = leader {
            self.observe_report(id, revision, kv, now, out);
        }
        if is_outdated {
            self.observe_refresh(id, now, out);
        }
    }

    /// Sends a leader key, unless it was already sent.
    fn observe_report(
        &mut self,
        id: StreamId,
        revision: i64,
        kv: KeyValue,
        now: Now,
        out: &mut Outputs,
    ) {
        let observer = &self.concurrency.observers[&id];
        let name = observer.name.as_ref().expect("only a named election is searched");
        let without_value = Some(KeyValue { key: kv.key.clone(), value: Bytes::new(), ..kv });
        let is_same_leader = observer
            .reported
            .as_ref()
            .is_some_and(|last| last.create_revision == kv.create_revision);
        // Planted defect: a new value of the same leader is not reported.
        let is_unseen = is_same_leader && self.config.planted.is(Defect::ElectionProclaimUnseen);
        // Each put raises `mod_revision`, so equal fields imply an equal value.
        if observer.reported == without_value || is_unseen {
            return;
        }
        // The token must be valid for each new leader.
        if !is_same_leader && let Some(credentials) = self.streams.credentials(id) {
            self.logins.touch(credentials, &self.state.auth, now, out);
            if self.callers().may_observe(credentials, name).is_err() {
                return self.observe_refuse(id, out);
            }
        }
        let header = Some(self.header(revision));
        let response = LeaderResponse { header, kv: Some(kv) };
        let bytes = response.encoded_len() as u64;
        if let Some(observer) = self.concurrency.observers.get_mut(&id) {
            observer.reported = without_value;
            observer.window.charge(bytes);
        }
        let item = Box::new(StreamItem::Observe(response));
        out.push(Output::StreamItem { id, item, bytes });
    }

    /// Notifies the observers of elections whose keys the last entry changed.
    pub(super) fn observers_advance(&mut self, now: Now, out: &mut Outputs) {
        if self.concurrency.observers.is_empty() {
            return;
        }
        let changes = self.state.store.last_changes();
        let concerns = |observer: &Observer| {
            let is_changed =
                |name: &[u8]| changes.iter().any(|change| is_key_of(name, change.key()));
            // A needless search costs the step less than comparing all keys of a large revision.
            changes.len() > self.config.step_keys_max
                || observer.name.as_deref().is_some_and(is_changed)
        };
        let concerned =
            self.concurrency.observers.iter().filter(|(_, observer)| concerns(observer));
        let ids: Vec<StreamId> = concerned.map(|(id, _)| *id).collect();
        for id in ids {
            self.observe_refresh(id, now, out);
        }
    }

    /// Updates all observers after the store was replaced.
    pub(super) fn observers_resync(&mut self, now: Now, out: &mut Outputs) {
        let ids: Vec<StreamId> = self.concurrency.observers.keys().copied().collect();
        for id in ids {
            self.observe_refresh(id, now, out);
        }
    }
}
