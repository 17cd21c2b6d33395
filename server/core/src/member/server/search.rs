//! Finds an election's leader key, or the key that a contender waits behind. The search visits all
//! keys of the lock or election. A worker runs it if they are many, or if the value must be read
//! from disk. The worker's result may be outdated when it arrives.

use bytes::Bytes;

use super::Server;
use crate::api::ApiError;
use crate::member::clients::lock_keys::{oldest_of, predecessor_of};
use crate::member::io::Outputs;
use crate::member::part::waiters::{Search, WorkWaiter};
use crate::member::work::{Job, WorkId, WorkResult};
use crate::mvcc::Counting;
use crate::proto::etcdserverpb as pb;
use crate::proto::mvccpb::KeyValue;
use crate::stored::Pins;
use crate::time::Now;

/// A search is too expensive for a step, or the value that it finds is not in memory.
struct NeedsWorker;

impl Server {
    /// Searches the keys under `name`, and passes the result to the request or stream that needs
    /// it. Returns a `WorkId` if a worker runs the search, so that the result comes later.
    pub(super) fn search(
        &mut self,
        search: Search,
        name: &Bytes,
        now: Now,
        out: &mut Outputs,
    ) -> Option<WorkId> {
        let request = match search {
            Search::Predecessor(_, created) => {
                pb::RangeRequest { keys_only: true, ..predecessor_of(name, created) }
            }
            Search::Leader(_) | Search::Observer(_) => oldest_of(name),
        };
        self.search_with(search, request, now, out)
    }

    /// Like `search`, for a request that selects at most one key.
    pub(super) fn search_with(
        &mut self,
        search: Search,
        request: pb::RangeRequest,
        now: Now,
        out: &mut Outputs,
    ) -> Option<WorkId> {
        let found = self.search_now(&request, out);
        out.spend(self.state.store.take_units());
        let Ok(found) = found else {
            let job = Job::Range(request, Counting::Chunk);
            return Some(self.start_work(WorkWaiter::Search(search), job, out));
        };
        self.deliver_found(search, self.state.store.revision(), found, now, out);
        None
    }

    /// Runs `request` within the step. Returns the key that it selects, if there is one.
    fn search_now(
        &self,
        request: &pb::RangeRequest,
        out: &Outputs,
    ) -> Result<Option<KeyValue>, NeedsWorker> {
        let store = &self.state.store;
        let is_cheap = || {
            out.has_budget()
                && store.range_cost(request, Counting::Chunk) <= self.config.step_keys_max as u64
        };
        if !request.range_end.is_empty() && !is_cheap() {
            return Err(NeedsWorker);
        }
        let keys = store.range(&pb::RangeRequest { keys_only: true, ..request.clone() });
        match keys.expect("the current revision is not compacted").kvs.pop() {
            Some(kv) if !request.keys_only => {
                let put = store.kv_at(&kv.key, store.revision()).expect("the key exists");
                let mut pins = Pins::default();
                if put.try_pin(&mut pins) { Ok(Some(put.kv())) } else { Err(NeedsWorker) }
            }
            found => Ok(found),
        }
    }

    /// Whether a key that was created at a revision has not been deleted since.
    pub(super) fn still_exists(&self, key: &[u8], created: i64) -> bool {
        let put = self.state.store.kv_at(key, self.state.store.revision());
        put.is_some_and(|put| put.key_only().create_revision == created)
    }

    /// Handles a worker's result.
    pub(super) fn search_done(
        &mut self,
        search: Search,
        result: Result<WorkResult, ApiError>,
        now: Now,
        out: &mut Outputs,
    ) {
        let Ok(WorkResult::Range(mut range)) = result else {
            unreachable!("a range is read or the member stops, not {result:?}")
        };
        let revision = range.header.expect("a range response has a header").revision;
        self.deliver_found(search, revision, range.kvs.pop(), now, out);
    }

    /// Passes the key that was found at `revision` to the request or stream that searched for it.
    fn deliver_found(
        &mut self,
        search: Search,
        revision: i64,
        found: Option<KeyValue>,
        now: Now,
        out: &mut Outputs,
    ) {
        match search {
            Search::Leader(client) => self.reply_with_leader(client, revision, found, out),
            Search::Observer(id) => self.observe_found(id, revision, found, now, out),
            Search::Predecessor(client, _) => self.predecessor_found(client, found, now, out),
        }
    }
}
