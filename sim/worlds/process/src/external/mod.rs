//! The external world: a cluster that already runs, and that detsim only sends requests to.
//!
//! A run writes below a prefix of its own, and removes that at its end. Others may use the cluster
//! meanwhile. Their writes leave gaps between the run's revisions, which the checkers would report.
//! So a watch of the prefix learns which revisions are the run's, and the history is renumbered.

mod admission;
mod fields;
mod namespace;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use detsim_client::{self as client, ClientEvent, Sockets};
use detsim_kernel::seed::{Draw, Streams};
use detsim_language::capability::{Capabilities, Capability};
use detsim_language::fault::{EffectCounts, Fault, FaultTarget, LinkQuality};
use detsim_record::diagnosis::is_change;
use detsim_record::{
    Blob, Body, Call, Compare, DeleteRange, Evidence, External, History, MemberIndex, MemberName,
    OpId, Operation, Operator, Outcome, Put, Range, Release, Reply, Target, Time, Txn, TxnOp,
    Watch, WatchMessage,
};
use detsim_servers::tls::{NO_HTTP, Tls};
use detsim_spec::errors::{CONNECTION_LOST, REFUSED};
use detsim_world::{
    Clients, Detail, Faults, FieldValue, Hosts, Launch, LoginScope, MemberStatus, RawResponse,
    World, WorldError, WorldEvent,
};

pub use self::admission::refusal;
use self::namespace::{Namespace, renumber};
use crate::clients::{ClientHost, Endpoint};
use crate::{new_clients, polling_error};

/// The world's name.
pub const NAME: &str = "external";
/// The capabilities of this world. TLS removes `Http`.
pub const CAPABILITIES: &[Capability] = &[Capability::Http];

/// The timeout of the world's own requests.
const TIMEOUT: Duration = Duration::from_secs(5);
/// For how long the end of a run waits for a cluster that does not serve.
const PATIENCE: Duration = Duration::from_secs(20);
/// The pause before the world repeats a request of its own.
const PAUSE: Duration = Duration::from_millis(200);
/// The world's own operations count down from the largest ID, and stay above this one.
const OWN_OP_MIN: u32 = 1 << 31;

/// How to reach a cluster.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// Each member's host and port, or those of a proxy.
    pub endpoints: Vec<(String, u16)>,
    /// `None` for plain HTTP/2.
    pub tls: Option<&'static Tls>,
    /// A user and a password, if clients log in.
    pub login: Option<(String, String)>,
    /// Each run's prefix is below this one.
    pub prefix: String,
}

/// A connection to a cluster, for one run.
pub struct ExternalWorld {
    cluster: Cluster,
    capabilities: Capabilities,
    namespace: Namespace,
    /// The version that the server reports, such as `3.7.5`.
    pub version: String,
    names: Vec<MemberName>,
    clients: client::Clients,
    sockets: ClientHost,
    waiting: VecDeque<WorldEvent>,
    last_own: OpId,
    /// The outcomes of the world's own requests, until `await_outcome` collects them.
    answers: BTreeMap<OpId, Outcome>,
    /// The request that renews the token, while there is one.
    logging_in: Option<OpId>,
    revision_watch: Option<RevisionWatch>,
    /// The leases that the run has asked for, by the cluster's IDs.
    leases: BTreeSet<i64>,
    /// A request may have written, and nothing has been removed since.
    is_dirty: bool,
}

/// The watch that learns the run's revisions.
struct RevisionWatch {
    state: WatchState,
    /// The first revision that the watch has not seen.
    next: i64,
    /// The revisions at which the run's keys have changed.
    revisions: BTreeSet<i64>,
    /// The cluster has compacted revisions that the watch had not seen.
    is_compacted: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WatchState {
    Open(OpId),
    /// The watch is to be opened at this time.
    Due(Time),
}

/// Whether the world itself has sent an operation, and not the runner.
fn is_own(op: OpId) -> bool {
    op.0 >= OWN_OP_MIN
}

/// A number from the clock and the process ID, which another run is very unlikely to have.
fn nonce() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is past 1970");
    Streams::new(now.as_nanos() as u64).stream(&std::process::id().to_string()).below(u64::MAX)
}

/// The transaction with which Kubernetes deletes a key that was last changed at this revision.
fn delete_if_unchanged(key: Blob, mod_revision: i64) -> Call {
    let is_unchanged = Compare {
        key: key.clone(),
        range_end: Blob::default(),
        operator: Operator::Equal,
        target: Target::Mod(mod_revision),
    };
    let delete = DeleteRange { key: key.clone(), ..DeleteRange::default() };
    Call::Txn(Box::new(Txn {
        compare: vec![is_unchanged],
        success: vec![TxnOp::DeleteRange(delete)],
        failure: vec![TxnOp::Range(Range::get(key))],
    }))
}

impl ExternalWorld {
    /// Gives the clients the connections and the windows that a run's options ask for.
    pub fn use_options(&mut self, options: &detsim_world::options::Options) {
        self.clients.use_connections(options.connections());
        self.sockets.set_window(options.client_window());
        // Retire the connections that `connect` has opened, because they have the default window.
        for endpoint in &mut self.sockets.endpoints {
            endpoint.generation += 1;
        }
    }

    /// Spares the cluster the watch of the run's prefix, which only a checked history needs. Call
    /// it before the run begins.
    pub fn skip_watch(&mut self) {
        self.revision_watch = None;
    }

    /// Connects, logs in, and chooses a prefix without keys. The world watches that prefix once the
    /// run begins. This function writes nothing.
    ///
    /// # Errors
    ///
    /// If a host name does not resolve, no endpoint serves, the login fails, or the prefix cannot
    /// be read or has keys.
    pub fn connect(cluster: &Cluster) -> Result<ExternalWorld, WorldError> {
        let mut sockets = ClientHost::new(Instant::now()).map_err(polling_error)?;
        for (host, port) in &cluster.endpoints {
            let found = (&**host, *port).to_socket_addrs();
            let found = found.map_err(|error| {
                WorldError::Harness(format!("cannot resolve {host}: {error}. Check `--endpoints`"))
            })?;
            // `localhost` has an IPv6 address too, at which etcd does not listen by default.
            let address = found.min_by_key(SocketAddr::is_ipv6);
            sockets.endpoints.push(Endpoint { address, generation: 0 });
            sockets.hosts.push(host.clone());
        }
        sockets.tls = cluster.tls;
        let mut capabilities = Capabilities::of(CAPABILITIES);
        if cluster.tls.is_some() {
            capabilities.deny(Capability::Http, NO_HTTP);
        }

        let mut world = ExternalWorld {
            cluster: cluster.clone(),
            capabilities,
            namespace: Namespace::new(&cluster.prefix, nonce()),
            version: String::new(),
            names: Vec::new(),
            clients: new_clients(),
            sockets,
            waiting: VecDeque::new(),
            last_own: OpId(u32::MAX),
            answers: BTreeMap::new(),
            logging_in: None,
            revision_watch: None,
            leases: BTreeSet::new(),
            is_dirty: false,
        };
        let revision = world.greet().map_err(WorldError::Harness)?;
        world.revision_watch = Some(RevisionWatch {
            state: WatchState::Due(Time::ZERO),
            next: revision + 1,
            revisions: BTreeSet::new(),
            is_compacted: false,
        });
        Ok(world)
    }

    /// Logs in, checks that the prefix is empty, and reads the server's version. Returns the
    /// cluster's revision.
    fn greet(&mut self) -> Result<i64, String> {
        if let Some(login) = self.login_call() {
            let reply = self
                .call_with_retries(&login, Duration::ZERO)
                .map_err(|error| format!("cannot log in: {error}"))?;
            self.take_token(&reply);
        }
        let (key, range_end) = self.namespace.all();
        let list = Call::Range(Range { key, range_end, limit: 1, ..Range::default() });
        let prefix = self.namespace.prefix.clone();
        let reply = self
            .call_with_retries(&list, Duration::ZERO)
            .map_err(|error| format!("cannot read {prefix}: {error}"))?;
        if !matches!(&reply.body, Body::Range(found) if found.kvs.is_empty()) {
            return Err(format!(
                "the prefix {prefix} has keys already: run again, which chooses another prefix"
            ));
        }
        // The run can do without the version, so a failure is ignored.
        let _ = self.call_with_retries(&Call::Status, Duration::ZERO);
        let fields = self.clients.response(self.last_own).fields.into_iter();
        self.version = match fields.rev().find(|(name, _)| *name == "version") {
            Some((_, FieldValue::Text(version))) => version,
            _ => "unknown".to_owned(),
        };
        Ok(reply.header.revision)
    }

    /// The request that logs in, if the cluster needs one.
    fn login_call(&self) -> Option<Call> {
        self.cluster.login.clone().map(|(user, password)| Call::Authenticate { user, password })
    }

    fn take_token(&mut self, reply: &Reply) {
        if let Body::Authenticated { token } = &reply.body {
            self.clients.log_in(token, LoginScope::All);
        }
    }

    /// Sends one of the world's own requests, without translating its keys. Endpoints are used in
    /// turn.
    fn send(&mut self, call: &Call) -> OpId {
        self.last_own.0 -= 1;
        let endpoint = self.last_own.0 as usize % self.cluster.endpoints.len();
        self.clients.invoke(&mut self.sockets, self.last_own, endpoint, call, TIMEOUT);
        // `greet` needs the server's version, which only the full response has.
        if *call == Call::Status {
            self.clients.keep_response(self.last_own, call, Detail::Content);
        }
        self.last_own
    }

    /// Retries a request until it succeeds. It makes at least as many attempts as there are
    /// endpoints. After a lost connection, a timeout or an error of etcd's server, it then
    /// continues until `patience` has passed. Returns the last error.
    fn call_with_retries(&mut self, call: &Call, patience: Duration) -> Result<Reply, String> {
        let until = self.now().after(patience);
        let mut attempts = 0;
        loop {
            let op = self.send(call);
            attempts += 1;
            let error = match self.await_outcome(op) {
                Outcome::Ok(reply) => return Ok(reply),
                Outcome::Fail(error) | Outcome::Unknown(error) => error,
            };
            // An `Outcome` has only the error's text, so the text has to decide.
            let is_disconnected = error == REFUSED || error == CONNECTION_LOST;
            let is_transient =
                is_disconnected || error.contains("deadline") || error.starts_with("etcdserver");
            let is_worth_waiting = is_transient && self.now() < until;
            if attempts >= self.cluster.endpoints.len() && !is_worth_waiting {
                return Err(match self.sockets.failure.take() {
                    Some(cause) if is_disconnected => format!("{error} ({cause})"),
                    _ => error,
                });
            }
            // A caller without patience tries the next endpoint at once.
            self.turn(patience.min(PAUSE));
        }
    }

    /// Waits until one of the world's own requests has been answered, or has timed out.
    fn await_outcome(&mut self, op: OpId) -> Outcome {
        loop {
            // Any other outcomes are those of logins and watches, for which nobody waits.
            if let Some(outcome) = std::mem::take(&mut self.answers).remove(&op) {
                return outcome;
            }
            self.turn(PAUSE);
        }
    }

    /// Opens the watch of the run's prefix, or reopens it after it has ended.
    fn open_watch_if_due(&mut self) {
        if let Some(RevisionWatch { state: WatchState::Due(at), next, is_compacted: false, .. }) =
            self.revision_watch
            && at <= self.now()
        {
            let (key, range_end) = self.namespace.all();
            let watch = Watch {
                key,
                range_end,
                start_revision: next,
                require_leader: true,
                ..Watch::default()
            };
            let op = self.send(&Call::Watch(watch));
            if let Some(revision_watch) = &mut self.revision_watch {
                revision_watch.state = WatchState::Open(op);
            }
        }
    }

    /// Waits up to `limit` for the clients, and queues what has happened to the run's operations.
    fn turn(&mut self, limit: Duration) {
        self.open_watch_if_due();
        self.sockets.turn(&mut self.clients, limit);
        while let Some(event) = self.clients.events.pop_front() {
            match event {
                ClientEvent::Completed(op, outcome) => self.completed(op, outcome),
                ClientEvent::Watched(op, message) if is_own(op) => self.note_revisions(&message),
                ClientEvent::Watched(op, mut message) => {
                    fields::visit_message(&mut message, &mut |field| self.namespace.inward(field));
                    self.waiting.push_back(WorldEvent::Watched { op, message });
                }
                ClientEvent::Saved(..) => unreachable!("no snapshot is asked for"),
            }
        }
    }

    /// Handles the end of an operation. The outcome of one of the run's is translated and queued.
    /// That of one of the world's own is kept in `answers`, unless it ends the watch.
    fn completed(&mut self, op: OpId, mut outcome: Outcome) {
        let now = self.now();
        let is_login = self.logging_in.take_if(|login| *login == op).is_some();
        match &mut outcome {
            Outcome::Ok(reply) if is_login => self.take_token(reply),
            Outcome::Ok(reply) if !is_own(op) => {
                if let Body::LeaseGrant { id, .. } = reply.body {
                    self.leases.insert(id);
                }
                fields::visit_reply(reply, &mut |field| self.namespace.inward(field));
            }
            // A token expires, and a member forgets simple ones when it restarts.
            Outcome::Fail(error) if error.contains("auth token") && self.logging_in.is_none() => {
                if let Some(login) = self.login_call() {
                    self.logging_in = Some(self.send(&login));
                }
            }
            _ => {}
        }
        if let Some(revision_watch) = &mut self.revision_watch
            && revision_watch.state == WatchState::Open(op)
        {
            revision_watch.state = WatchState::Due(now.after(PAUSE));
        } else if is_own(op) {
            self.answers.insert(op, outcome);
        } else {
            self.waiting.push_back(WorldEvent::Completed { op, outcome });
        }
    }

    /// Notes the revisions in a message of the world's own watch.
    fn note_revisions(&mut self, message: &WatchMessage) {
        let Some(revision_watch) = &mut self.revision_watch else { return };
        revision_watch.revisions.extend(message.events.iter().map(|event| event.kv.mod_revision));
        if let Some(last) = revision_watch.revisions.last() {
            revision_watch.next = revision_watch.next.max(last + 1);
        }
        revision_watch.is_compacted |= message.compact_revision > 0;
    }

    /// Notes that a write is about to be sent, so that the end of the run cleans up.
    fn mark_dirty(&mut self) {
        if !self.is_dirty {
            self.is_dirty = true;
            // Name the prefix before the first write, because a killed run cannot clean up.
            eprintln!("writing below {}", self.namespace.prefix);
        }
    }

    /// Writes a last key, and waits until the watch has seen that write. A watch reports changes in
    /// order, so it has then seen all of the run's revisions.
    fn catch_up(&mut self) -> Result<(), String> {
        self.mark_dirty();
        let key = Blob::text(&format!("{}end", self.namespace.prefix));
        let last = self.call_with_retries(&Call::Put(Put::new(key, Blob::text("end"))), PATIENCE);
        let last = last.map_err(|error| {
            format!("the cluster did not accept a write at the end of the run: {error}")
        })?;
        let until = self.now().after(PATIENCE);
        while let Some(revision_watch) = self.revision_watch.as_mut() {
            if revision_watch.next > last.header.revision {
                // The history ends before the last write.
                revision_watch.revisions.remove(&last.header.revision);
                break;
            }
            if revision_watch.is_compacted {
                return Err(
                    "the cluster was compacted before detsim had watched its own writes".to_owned()
                );
            }
            if self.now() > until {
                return Err(
                    "the watch with which detsim follows its own writes did not catch up in time"
                        .to_owned(),
                );
            }
            self.turn(PAUSE);
        }
        Ok(())
    }

    /// Removes the run's keys and leases. If the keys have to be deleted one by one, the leases are
    /// left to expire.
    fn clean_up(&mut self) -> Result<(), String> {
        let (key, range_end) = self.namespace.all();
        let all = DeleteRange { key: key.clone(), range_end: range_end.clone(), prev_kv: false };
        if self.call_with_retries(&Call::DeleteRange(all), PATIENCE).is_ok() {
            // Errors are ignored, because revoking a lease that has expired fails.
            for id in std::mem::take(&mut self.leases) {
                let _ = self.call_with_retries(&Call::LeaseRevoke { id }, Duration::ZERO);
            }
            return Ok(());
        }
        // kine, which serves etcd's API from an SQL database, refuses that request. It deletes only
        // as Kubernetes does: one key, if it has not changed.
        let list = Call::Range(Range { key, range_end, ..Range::default() });
        let Body::Range(found) = self.call_with_retries(&list, Duration::ZERO)?.body else {
            unreachable!("the client decodes the response to a range as a range");
        };
        for kv in found.kvs {
            self.call_with_retries(&delete_if_unchanged(kv.key, kv.mod_revision), Duration::ZERO)?;
        }
        Ok(())
    }
}

impl World for ExternalWorld {
    fn name(&self) -> &'static str {
        NAME
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn now(&self) -> Time {
        self.sockets.now()
    }

    fn advance(&mut self, until: Time) -> WorldEvent {
        loop {
            if self.waiting.is_empty() {
                self.turn(until.since(self.now()).min(PAUSE));
            }
            match self.waiting.pop_front() {
                Some(event) => return event,
                None if until <= self.now() => return WorldEvent::Reached,
                None => {}
            }
        }
    }

    fn conclude(&mut self, history: &mut History) {
        // A successful write's response contains its revision. Only the watch reveals the revisions
        // of writes with unknown outcomes, and of keys that an expired lease deleted.
        let needs_watch =
            !self.leases.is_empty() || history.operations.iter().any(Operation::is_indefinite);
        let gap =
            if needs_watch && self.revision_watch.is_some() { self.catch_up().err() } else { None };
        let mut own = self.revision_watch.take().map(|watch| watch.revisions).unwrap_or_default();
        let writes = history.operations.iter().filter(|operation| is_change(operation));
        own.extend(writes.filter_map(|write| Some(write.reply()?.header.revision)));
        history.undecoded = std::mem::take(&mut self.clients.undecoded);
        history.undecoded.retain(|(op, _)| !is_own(*op));
        let prefix = self.namespace.prefix.clone();
        let revisions = renumber(history, &own);
        history.external = Some(External { prefix, revisions, gap, unanswered: Vec::new() });
    }
}

impl Hosts for ExternalWorld {
    fn members(&self) -> &[MemberName] {
        &self.names
    }

    fn releases(&self) -> Vec<Option<Release>> {
        vec![Release::parse(&self.version)]
    }

    fn add_member(&mut self, name: &MemberName) -> Result<MemberIndex, WorldError> {
        self.names.push(name.clone());
        Ok(MemberIndex(self.names.len() - 1))
    }

    /// Does nothing, because the members already run. [`refusal`] rejects a script whose `start`
    /// would wipe a member or change its flags.
    fn start(&mut self, _: MemberIndex, _: &Launch) -> Result<(), WorldError> {
        Ok(())
    }

    /// Reports every member as ready, without asking it. [`ExternalWorld::connect`] has checked
    /// only that some endpoint serves.
    fn status(&mut self, _: MemberIndex) -> MemberStatus {
        MemberStatus { running: true, ready: true, ..MemberStatus::default() }
    }

    /// Returns false, because this world cannot read the members' logs.
    fn log_contains(&mut self, _: MemberIndex, _: &str) -> bool {
        false
    }

    /// Removes the run's keys and leases, which are all that the run holds of this cluster.
    fn free_members(&mut self) {
        if !self.is_dirty {
            return;
        }
        self.is_dirty = false;
        // This also runs on drop, where nobody could receive an error, so it is printed.
        if let Err(error) = self.clean_up() {
            let prefix = &self.namespace.prefix;
            eprintln!(
                "the run's keys were not removed: {error}. Use `etcdctl del --prefix {prefix}`"
            );
        }
    }

    fn evidence(&mut self) -> Evidence {
        Evidence { servers: vec![format!("etcd {}", self.version)], ..Evidence::default() }
    }
}

impl Faults for ExternalWorld {
    fn inject(&mut self, fault: Fault) -> Result<(), WorldError> {
        Err(detsim_hosts::faults::refusal(self, &fault))
    }

    fn link_quality(&self) -> LinkQuality {
        LinkQuality::LAN
    }

    fn effect_counts(&self, _: FaultTarget) -> EffectCounts {
        EffectCounts::default()
    }
}

impl Clients for ExternalWorld {
    fn invoke(&mut self, op: OpId, member: MemberIndex, call: &Call, timeout: Duration) {
        let mut sent = call.clone();
        let is_confined = fields::visit_call(&mut sent, &mut |field| self.namespace.outward(field));
        if !is_confined {
            let what = format!("send {call:?}, which reaches beyond the run's keys");
            let outcome = Outcome::Fail("it was not sent".to_owned());
            self.waiting.push_back(WorldEvent::Completed { op, outcome });
            let error = WorldError::Unsupported { world: NAME, what };
            self.waiting.push_back(WorldEvent::Failed(error));
            return;
        }
        if !sent.is_read() {
            self.mark_dirty();
        }
        if let Call::LeaseGrant { id, .. } = sent
            && id != 0
        {
            self.leases.insert(id);
        }
        let endpoint = member.0 % self.cluster.endpoints.len();
        self.clients.invoke(&mut self.sockets, op, endpoint, &sent, timeout);
        self.sockets.flush(&mut self.clients);
    }

    fn close(&mut self, op: OpId) {
        self.clients.close_watch(&mut self.sockets, op);
    }

    fn log_in(&mut self, token: &str, scope: LoginScope) {
        self.clients.log_in(token, scope);
    }

    fn keep_response(&mut self, op: OpId, call: &Call, detail: Detail) {
        self.clients.keep_response(op, call, detail);
    }

    fn response(&self, op: OpId) -> RawResponse {
        self.clients.response(op)
    }
}

impl Drop for ExternalWorld {
    fn drop(&mut self) {
        self.free_members();
    }
}
