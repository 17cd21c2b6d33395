//! Polls a real server's Status, so that the world knows its leader, term and applied index.
//!
//! A Status call changes the run. A replayed plan asks for the status less often than its scenario
//! does, so calls on demand would make the two runs differ. The monitor instead calls from the
//! member's own host, whenever the member has synced a file. It learns of a new leader sooner, from
//! the server's log.

use std::time::Duration;

use detcd::member::io::Credentials;
use detsim_client::{ClientEvent, Clients};
use detsim_hosts::clients::{Connections, Encoding};
use detsim_hosts::{Event, Kernel, Task};
use detsim_kernel::HostId;
use detsim_record::{Body, Call, OpId, Outcome, RaftState, Reply};
use detsim_servers::tls::{self, Tls};
use detsim_world::tls::Connector;

use super::setup::Endpoint;

/// The time from a sync to the next Status call: etcd commits its database this often.
const DELAY: Duration = Duration::from_millis(100);

/// After this long, an unanswered call is made again.
const TIMEOUT: Duration = Duration::from_millis(500);

/// gRPC's initial flow-control window, which is ample for a status.
const WINDOW_BYTES: u64 = 64 << 10;

/// The state that a server has reported, in Status responses and in its log.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seen {
    pub is_ready: bool,
    /// It has left its cluster, and is no longer polled.
    pub is_removed: bool,
    /// The snapshots that it is sending, according to its log.
    pub transfers: i32,
    pub identity: Option<u64>,
    pub cluster: u64,
    /// The ID of its leader, or 0.
    pub leader: u64,
    pub term: u64,
    pub applied: u64,
    pub revision: i64,
}

/// The state of the last Status call.
#[derive(Debug, PartialEq, Eq)]
enum LastCall {
    Completed,
    Pending,
    /// It is pending, and the server has logged a role since it was made. So the leader and the
    /// term in its response may be outdated.
    Overtaken,
}

#[derive(Debug)]
pub struct Monitor {
    pub seen: Seen,
    host: HostId,
    client: Clients,
    connections: Connections,
    /// The number of calls so far, which is also the ID of the last one.
    calls: u32,
    /// Whether another call is needed, because the server has changed or the last call has failed.
    is_due: bool,
    last_call: LastCall,
    /// Whether a `Task::Probe` is scheduled.
    has_timer: bool,
    /// Whether the server has refused the last call, and the other way of authenticating is yet to
    /// be tried.
    was_refused: bool,
    /// Whether the next call sends the clients' credentials. Each failure toggles it.
    uses_token: bool,
}

impl Monitor {
    pub fn new(host: HostId, endpoint: Endpoint, tls: Option<&'static Tls>) -> Monitor {
        let mut connections = Connections::new(host, Encoding::BatchedBytes, WINDOW_BYTES);
        connections.endpoints = vec![endpoint.address];
        connections.tls = tls.map(|tls| tls as &dyn Connector);
        connections.server_names.extend(endpoint.server_name.map(|name| (0, name)));
        let client = connections.new_clients();
        Monitor {
            seen: Seen::default(),
            host,
            client,
            connections,
            calls: 0,
            is_due: false,
            last_call: LastCall::Completed,
            has_timer: false,
            was_refused: false,
            uses_token: false,
        }
    }

    /// Sets the certificates of its later connections.
    pub fn use_certificates(&mut self, certificates: tls::Client) {
        self.connections.certificates = Some(Box::new(certificates));
    }

    /// Whether the server may have changed since its last response, so that another one is expected
    /// soon.
    pub fn is_stale(&self) -> bool {
        self.is_due || self.last_call != LastCall::Completed
    }

    /// Notes a role that the server has logged.
    pub fn logged(&mut self, state: &RaftState) {
        self.seen.identity = Some(state.identity);
        self.seen.leader = state.leader;
        self.seen.term = state.term;
        if self.last_call == LastCall::Pending {
            self.last_call = LastCall::Overtaken;
        }
    }

    /// Notes that the server has installed a snapshot. etcd's Status goes on telling the old
    /// applied index until another entry follows.
    pub fn installed(&mut self, index: u64) {
        self.seen.applied = self.seen.applied.max(index);
    }

    /// Notes that the server has changed.
    pub fn changed(&mut self, kernel: &mut Kernel) {
        self.is_due = true;
        self.arm(kernel);
    }

    /// Schedules the timer after which the next call is made, unless it is scheduled already.
    fn arm(&mut self, kernel: &mut Kernel) {
        if !self.has_timer {
            self.has_timer = true;
            kernel.schedule(self.host, DELAY, Task::Probe);
        }
    }

    /// Handles the monitor's timer, or an event of its socket. `credentials` are those of the run's
    /// clients. Returns whether a status has arrived.
    pub fn handle(&mut self, kernel: &mut Kernel, event: Event, credentials: &Credentials) -> bool {
        let is_timer = matches!(event, Event::Task(_));
        if is_timer {
            self.has_timer = false;
        }
        self.connections.handle(kernel, &mut self.client, event);
        let mut has_status = false;
        while let Some(ClientEvent::Completed(_, outcome)) = self.client.events.pop_front() {
            self.complete_call(&outcome);
            has_status |= matches!(outcome, Outcome::Ok(_));
        }
        if self.seen.is_removed {
            self.is_due = false;
        }
        if is_timer && self.is_due && self.last_call == LastCall::Completed {
            self.is_due = false;
            self.calls += 1;
            self.last_call = LastCall::Pending;
            let op = OpId(self.calls);
            self.client.credentials =
                if self.uses_token { credentials.clone() } else { Credentials::None };
            // The member is the client's only endpoint, so its index is 0.
            self.connections
                .lend(kernel, |sockets| self.client.invoke(sockets, op, 0, &Call::Status, TIMEOUT));
        }
        if self.is_stale() {
            self.arm(kernel);
        }
        has_status
    }

    /// Updates `seen` with the outcome of the pending call, or plans a retry if it has failed.
    fn complete_call(&mut self, outcome: &Outcome) {
        let is_latest = self.last_call == LastCall::Pending;
        self.last_call = LastCall::Completed;
        let Outcome::Ok(Reply { header, body: Body::Status { leader, raft_applied_index, .. } }) =
            outcome
        else {
            return self.plan_retry(outcome);
        };
        self.was_refused = false;
        let seen = &mut self.seen;
        seen.is_ready = true;
        seen.identity = Some(header.member_id);
        seen.cluster = header.cluster_id;
        seen.applied = seen.applied.max(*raft_applied_index);
        seen.revision = header.revision;
        if is_latest {
            seen.leader = *leader;
            seen.term = header.raft_term;
        }
    }

    /// Decides how to go on after a failed call. etcd 3.6 reports its status only to root, and a
    /// token may be out of date, so calls alternate between sending and omitting the credentials.
    /// A server that refuses both ways is not polled until it changes again.
    fn plan_retry(&mut self, failure: &Outcome) {
        // An outcome has only the error's text, and the prefix marks the server's own errors.
        let is_refused = matches!(failure, Outcome::Fail(why) if why.starts_with("etcdserver: "));
        if is_refused && self.was_refused {
            self.was_refused = false;
        } else {
            self.was_refused = is_refused;
            self.is_due = true;
        }
        self.uses_token = !self.uses_token;
    }
}
