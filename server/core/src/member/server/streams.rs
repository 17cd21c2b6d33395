//! Client streams: opening them, routing their messages, and ending those that require a leader or
//! have lost their permissions.

use std::time::Duration;

use bytes::Bytes;

use super::Server;
use crate::api::{ApiError, CallError};
use crate::config::CompatVersion;
use crate::id::StreamId;
use crate::member::auth::callers::{Callers, watch_refusal};
use crate::member::clients::streams::OpenStream;
use crate::member::io::{CallOptions, Output, Outputs, StreamKind, StreamMessage};
use crate::member::part::waiters::WorkWaiter;
use crate::member::work::{Job, SLICE_BUDGET};
use crate::planted::Defect;
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::time::Now;

/// Streams that require a leader end after this many election timeouts without one: etcd's
/// `maxNoLeaderCnt`.
const LEADERLESS_TIMEOUTS_MAX: u64 = 3;

impl Server {
    /// Opens a client's stream, or ends it at once if the member cannot serve it.
    pub(super) fn stream_open(
        &mut self,
        id: StreamId,
        kind: StreamKind,
        options: &CallOptions,
        window_bytes: u64,
        now: Now,
        out: &mut Outputs,
    ) {
        if let Err(error) = self.admit_stream(kind, options, now, out) {
            return out.push(Output::StreamEnd { id, result: Err(error.into()) });
        }
        match kind {
            StreamKind::Watch => self.hub.open(id, window_bytes, now.monotonic),
            StreamKind::Snapshot => {
                // Planted defect: the snapshot lacks the changes that are not written yet.
                let pin = if self.config.planted.is(Defect::BackupStaleSave) {
                    self.pin_written(out)
                } else {
                    self.pin_applied(out)
                };
                self.maintenance.exports.open(id, pin, window_bytes);
            }
            StreamKind::Observe => self.observe_open(id, window_bytes),
            StreamKind::Range => self.range_open(id, window_bytes),
            StreamKind::KeepAlive => self.leases.open(id, window_bytes),
        }
        let require_leader = options.require_leader;
        let credentials = options.credentials.clone();
        // A stream with an unknown token is anonymous until `stream_message` finds its owner.
        let owner = self.callers().owner_of(&credentials).unwrap_or_default();
        self.streams.open.insert(id, OpenStream { kind, require_leader, credentials, owner });
    }

    /// The number of open streams. The services and `self.streams` each keep a record of them, and
    /// the larger count is returned so that a leak in either shows.
    pub(in crate::member) fn stream_count(&self) -> usize {
        let kept = self.hub.counts().streams
            + self.maintenance.exports.stream_count()
            + self.concurrency.observers.len()
            + self.waiting.range_streams.len()
            + self.leases.stream_count();
        kept.max(self.streams.open.len())
    }

    /// Ends the streams and cancels the watchers whose owner has lost the permission to read. Call
    /// it when users or roles have changed, before anything else is sent.
    pub(super) fn reauthorize_streams(&mut self, out: &mut Outputs) {
        if !self.state.auth.is_enabled() {
            return;
        }
        let open = self.streams.open.iter();
        let open =
            open.map(|(id, stream)| (*id, stream.kind, stream.owner.caller(&self.state.auth)));
        for (id, kind, caller) in open.collect::<Vec<_>>() {
            let auth = &self.state.auth;
            let may_read = |key: &[u8], range_end: &[u8]| auth.may_read(&caller, key, range_end);
            let may_read_all = |keys: Option<(Bytes, Bytes)>| {
                keys.map_or(Ok(()), |(key, range_end)| may_read(&key, &range_end))
            };
            let allowed = match kind {
                StreamKind::Watch => {
                    let refusal =
                        |key: &[u8], end: &[u8]| may_read(key, end).err().map(watch_refusal);
                    self.hub.cancel_refused(id, refusal, &self.state.store, out);
                    Ok(())
                }
                // Each renewal is checked when it begins.
                StreamKind::KeepAlive => Ok(()),
                StreamKind::Snapshot => auth.require_root(&caller),
                StreamKind::Range => may_read_all(self.unsent_range(id)),
                StreamKind::Observe => may_read_all(self.observed_range(id)),
            };
            match allowed {
                Ok(()) => {}
                Err(error) if kind == StreamKind::Observe => self.observe_fail(id, error, out),
                Err(error) => self.stream_end(id, Err(error.into()), out),
            }
        }
    }

    /// Checks that the member can serve a new stream. A snapshot stream requires root, and other
    /// streams are authorized per message. The attempt counts as a use of the client's token.
    fn admit_stream(
        &mut self,
        kind: StreamKind,
        options: &CallOptions,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
        let is_for_learners = kind == StreamKind::Snapshot;
        self.admit_call(options, is_for_learners)?;
        if kind == StreamKind::Range && self.config.compat < CompatVersion::V3_7 {
            return Err(ApiError::NotCapable);
        }
        self.logins.touch(&options.credentials, &self.state.auth, now, out);
        if kind == StreamKind::Snapshot {
            self.callers().may_access_database(&options.credentials, self.config.compat)?;
        }
        Ok(())
    }

    /// Routes a client's message to the service of its stream. A message for a stream that is not
    /// open is dropped, because the client may have sent it before it learned of the stream's end.
    pub(super) fn stream_message(
        &mut self,
        id: StreamId,
        message: StreamMessage,
        now: Now,
        out: &mut Outputs,
    ) {
        let Some(stream) = self.streams.open.get_mut(&id) else { return };
        self.logins.touch(&stream.credentials, &self.state.auth, now, out);
        let callers = Callers { logins: &self.logins, state: &self.state };
        // This member may have learned of the token only after the stream was opened.
        if let Some(owner) = callers.owner_of(&stream.credentials) {
            stream.owner = owner;
        }
        match (stream.kind, message) {
            (StreamKind::Watch, StreamMessage::Watch(request)) => {
                let allowed = match &request.request_union {
                    Some(RequestUnion::CreateRequest(create)) => {
                        callers.may_watch(&stream.credentials, create)
                    }
                    // Cancellations and progress requests concern only watchers that were already
                    // authorized, and the hub ignores an empty request.
                    Some(RequestUnion::CancelRequest(_) | RequestUnion::ProgressRequest(_))
                    | None => Ok(()),
                };
                let store = &self.state.store;
                match allowed {
                    Ok(()) => self.hub.message(id, &request, store, now.monotonic, out),
                    Err(error) => self.hub.refuse(id, &watch_refusal(error), store, out),
                }
            }
            (StreamKind::KeepAlive, StreamMessage::KeepAlive(request)) => {
                let actions = self.leases.keep_alive(id, request.id);
                self.perform_all(actions, now, out);
            }
            (StreamKind::Observe, StreamMessage::Observe(request)) => {
                match callers.may_observe(&stream.credentials, &request.name) {
                    Ok(()) => self.observe(id, request.name, now, out),
                    Err(_) => self.observe_refuse(id, out),
                }
            }
            (StreamKind::Range, StreamMessage::Range(request)) => {
                self.range_request_arrived(id, request, now, out);
            }
            // A snapshot's request has no fields, so `stream_open` has already acted on it.
            (StreamKind::Snapshot, StreamMessage::Snapshot(_)) => {}
            // A message of another method is ignored. No client can send one over gRPC, because the
            // transport decodes each message as the request type of its stream's method.
            _ => {}
        }
    }

    /// Grows a stream's flow-control window.
    pub(super) fn stream_window(&mut self, id: StreamId, bytes: u64, now: Now, out: &mut Outputs) {
        match self.streams.open.get(&id).map(|stream| stream.kind) {
            Some(StreamKind::Watch) => self.hub.grow_window(id, bytes, now.monotonic, out),
            Some(StreamKind::Snapshot) => self.maintenance.exports.grow_window(id, bytes, out),
            Some(StreamKind::Observe) => self.observe_window(id, bytes, now, out),
            Some(StreamKind::Range) => self.range_window(id, bytes, out),
            Some(StreamKind::KeepAlive) => {
                let actions = self.leases.grow_window(id, bytes);
                self.perform_all(actions, now, out);
            }
            None => {}
        }
    }

    /// Closes a stream and sends its final status.
    pub(super) fn stream_end(
        &mut self,
        id: StreamId,
        result: Result<(), CallError>,
        out: &mut Outputs,
    ) {
        self.stream_close(id, out);
        out.push(Output::StreamEnd { id, result });
    }

    /// Drops a stream's state without sending anything to the client.
    pub(super) fn stream_close(&mut self, id: StreamId, out: &mut Outputs) {
        if let Some(stream) = self.streams.open.remove(&id) {
            match stream.kind {
                StreamKind::Watch => self.hub.close(id),
                StreamKind::KeepAlive => self.leases.close(id),
                StreamKind::Snapshot => self.maintenance.exports.close(id, out),
                StreamKind::Observe => self.observe_close(id),
                StreamKind::Range => self.range_close(id),
            }
        }
    }

    /// Lets watchers catch up for one slice, and starts the job that they need.
    fn tick_watchers(&mut self, now: Now, out: &mut Outputs) {
        let store = &self.state.store;
        let spent = self.hub.tick(&self.retained.before(store), now.monotonic, SLICE_BUDGET, out);
        out.spend(spent);
        let Some(job) = self.hub.take_job() else { return };
        let mut work = self.waiting.work.register(WorkWaiter::Watchers, None, job, store);
        if let Job::Events(large) = &work.job
            && let Some(view) = self.retained.view_for(large.revision)
        {
            work.view = view.clone();
        }
        out.push(Output::Work(Box::new(work)));
    }

    /// Lets watchers catch up, and ends streams that require a leader when there has been none for
    /// too long.
    pub(super) fn stream_timers(&mut self, now: Now, out: &mut Outputs) {
        while let Some(view) = self.retained.take_unneeded(&self.hub, now.monotonic) {
            out.push(Output::Work(self.waiting.work.discard(view, ())));
        }
        if self.hub.next_deadline().is_some_and(|at| at <= now.monotonic) && out.has_budget() {
            self.tick_watchers(now, out);
        }
        let timeout =
            Duration::from_millis(LEADERLESS_TIMEOUTS_MAX * self.config.election_timeout_ms);
        let is_leaderless = self.leadership.is_leaderless_for(timeout, now.monotonic);
        if !is_leaderless || self.config.planted.is(Defect::WatchNoRequireLeader) {
            return;
        }
        for id in self.streams.requiring_leader() {
            self.stream_end(id, Err(ApiError::NoLeader.into()), out);
        }
    }
}
