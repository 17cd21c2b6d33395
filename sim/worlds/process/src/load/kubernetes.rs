//! The load of a Kubernetes API server, in phases that build on each other: objects of 2 to 8 KB
//! are created and updated by transactions while each kind is watched, then they are read and
//! listed, and the database is saved, compacted and defragmented. Objects and watch events are
//! counted, so that a server cannot be fast by leaving some out.
//!
//! Here an *Event* is a Kubernetes object of the kind `events`, and an *event* is etcd's report of
//! a change to a watcher.

use std::collections::BTreeMap;
use std::io;
use std::time::Instant;

use bytes::Bytes;
use detcd::proto::etcdserverpb as pb;
use detcd::proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use detcd::proto::etcdserverpb::request_op::Request;
use detcd_wire::grpc::{ChannelEvent, framed};
use detsim_servers::tls::Tls;
use prost::Message;

use super::caller::Caller;
use super::{CallId, STRIDE, send_and_receive};

/// Object number n has the kind `KINDS[n % 6]`, so half of all objects are pods. Only the Event
/// objects have a lease.
const KINDS: [&str; 6] = ["pods", "pods", "pods", "secrets", "configmaps", "events"];
/// The ID of the lease that all Event objects share.
const LEASE: i64 = 1;
/// The range of the sizes of values, in bytes.
const VALUE_MIN: usize = 2_048;
const VALUE_MAX: usize = 8_192;

/// The number of connections over which calls and watches are spread. Results are comparable only
/// between runs with the same values of this constant and of `CLIENTS`.
const CONNECTIONS: usize = 4;
/// The number of calls that are under way at a time while objects are written or read one by one.
const CLIENTS: usize = 32;
/// The number of objects that Kubernetes' clients request in one page of a list.
const PAGE: i64 = 500;
/// Lists and counts are repeated, since CPU time is counted in hundredths of a second.
const LISTS: u64 = 4;
const COUNTS: u64 = 500;

const RANGE: &str = "/etcdserverpb.KV/Range";

/// A part of the load, which is measured by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Creates each object.
    Create,
    /// Updates each object, and half of them twice.
    Update,
    /// Reads each object.
    Get,
    /// Lists the pods, which are half of the objects, in pages at one revision.
    ListPages,
    /// Lists the pods with `RangeStream`.
    ListStream,
    /// Lists the pods in one response.
    ListWhole,
    /// Counts the pods.
    Count,
    /// Watches the pods from the first revision until the current one.
    CatchUp,
    /// Saves a snapshot.
    Save,
    /// Compacts all history, and waits for its removal.
    Compact,
    /// Defragments the first member.
    Defragment,
}

impl Phase {
    /// All phases in their order, with their names.
    pub const ALL: [(Phase, &str); 11] = [
        (Phase::Create, "create"),
        (Phase::Update, "update"),
        (Phase::Get, "get"),
        (Phase::ListPages, "list, in pages"),
        (Phase::ListStream, "list, streamed"),
        (Phase::ListWhole, "list, whole"),
        (Phase::Count, "count"),
        (Phase::CatchUp, "watch all history"),
        (Phase::Save, "save a snapshot"),
        (Phase::Compact, "compact"),
        (Phase::Defragment, "defragment"),
    ];

    /// How many calls are under way at a time.
    pub fn clients(self) -> usize {
        if matches!(self, Phase::Create | Phase::Update | Phase::Get) { CLIENTS } else { 1 }
    }
}

/// The clients of an API server, and what they know.
pub struct ApiServer {
    callers: Vec<Caller>,
    /// Pseudo-random bytes, of which each value is a slice.
    noise: Bytes,
    /// Each object's last revision; 0 before it is created.
    revisions: Vec<i64>,
    /// How many events each open watch has had.
    watches: BTreeMap<CallId, u64>,
    /// How many writes have been made, and how many of them to pods.
    writes: u64,
    pod_writes: u64,
}

fn kind_of(number: usize) -> &'static str {
    KINDS[number % KINDS.len()]
}

/// The key of an object. Objects are spread over 100 namespaces, and their names are scattered.
fn key(number: usize) -> Bytes {
    let kind = kind_of(number);
    let namespace = number / KINDS.len() % 100;
    let name = (number as u64 * STRIDE) as u32;
    format!("/registry/{kind}/namespace-{namespace:03}/object-{name:08x}-{number}").into()
}

/// The key and the range end of a kind's objects. In ASCII, `0` is the character after `/`.
fn prefix(kind: &str) -> (Bytes, Bytes) {
    (format!("/registry/{kind}/").into(), format!("/registry/{kind}0").into())
}

/// The request that lists all pods.
fn pods() -> pb::RangeRequest {
    let (key, range_end) = prefix("pods");
    pb::RangeRequest { key, range_end, ..Default::default() }
}

fn check_count(what: &str, found: u64, expected: u64) -> io::Result<()> {
    if found == expected {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "the server's response is wrong: {found} {what}, but expected {expected}"
    )))
}

/// Runs `step` this many times. Returns how long each repetition took, in nanoseconds.
fn timed(repetitions: u64, mut step: impl FnMut() -> io::Result<()>) -> io::Result<Vec<u64>> {
    let mut latencies = Vec::new();
    for _ in 0..repetitions {
        let began = Instant::now();
        step()?;
        latencies.push(began.elapsed().as_nanos() as u64);
    }
    Ok(latencies)
}

impl ApiServer {
    /// Connects round-robin to the members of an empty cluster, for a load of `objects` objects.
    ///
    /// # Errors
    ///
    /// If a member does not accept a connection, or grants no lease.
    pub fn connect(
        addresses: &[String],
        objects: usize,
        tls: Option<&Tls>,
    ) -> io::Result<ApiServer> {
        // A megabyte that does not compress: the middle bits of a cubic hash of each position.
        let noise =
            (0..1_u64 << 20).map(|at| (at.wrapping_pow(3).wrapping_mul(STRIDE) >> 29) as u8);
        let mut server = ApiServer {
            callers: Caller::connect_all(addresses, CONNECTIONS, tls)?,
            noise: noise.collect(),
            revisions: vec![0; objects],
            watches: BTreeMap::new(),
            writes: 0,
            pod_writes: 0,
        };
        // The lease lasts a day, so that no Event object expires during the load.
        let grant = pb::LeaseGrantRequest { id: LEASE, ttl: 24 * 3_600 };
        server.call::<pb::LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", &grant)?;
        Ok(server)
    }

    /// Runs a phase. Returns how long each write, read or repetition took, in nanoseconds. The
    /// phases must run in the order of [`Phase::ALL`].
    ///
    /// # Errors
    ///
    /// If a call fails, an answer is wrong, or a connection is lost.
    pub fn run(&mut self, phase: Phase) -> io::Result<Vec<u64>> {
        let objects = self.revisions.len();
        match phase {
            Phase::Create => self.write(objects),
            Phase::Update => Ok([self.write(objects)?, self.write(objects / 2)?].concat()),
            Phase::Get => self.get(),
            Phase::ListPages => timed(LISTS, || self.list_pages()),
            Phase::ListStream => timed(LISTS, || self.list_stream()),
            Phase::ListWhole => timed(LISTS, || {
                let list: pb::RangeResponse = self.call(RANGE, &pods())?;
                self.check_pods(list.kvs.len())
            }),
            Phase::Count => timed(COUNTS, || {
                let request = pb::RangeRequest { count_only: true, ..pods() };
                let response: pb::RangeResponse = self.call(RANGE, &request)?;
                self.check_pods(response.count as usize)
            }),
            Phase::CatchUp => timed(1, || {
                // Revision 1 is that of the empty cluster, so the watch replays every write.
                self.watch("pods", 1);
                self.await_events(self.pod_writes)
            }),
            Phase::Save => timed(1, || {
                let method = "/etcdserverpb.Maintenance/Snapshot";
                let last: pb::SnapshotResponse = self.call(method, &pb::SnapshotRequest {})?;
                check_count("bytes of the snapshot are left", last.remaining_bytes, 0)
            }),
            Phase::Compact => timed(1, || {
                let request = pb::CompactionRequest { revision: self.revision(), physical: true };
                self.call::<pb::CompactionResponse>("/etcdserverpb.KV/Compact", &request).map(drop)
            }),
            Phase::Defragment => timed(1, || {
                let method = "/etcdserverpb.Maintenance/Defragment";
                self.call::<pb::DefragmentResponse>(method, &pb::DefragmentRequest {}).map(drop)
            }),
        }
    }

    /// Fails unless `found` is the number of pods.
    fn check_pods(&self, found: usize) -> io::Result<()> {
        let pods = (0..self.revisions.len()).filter(|number| kind_of(*number) == "pods");
        check_count("pods", found as u64, pods.count() as u64)
    }

    /// The cluster's current revision. An empty cluster is at revision 1.
    fn revision(&self) -> i64 {
        self.revisions.iter().copied().fold(1, i64::max)
    }

    fn list_stream(&mut self) -> io::Result<()> {
        let mut found = 0;
        self.stream("/etcdserverpb.KV/RangeStream", &pods(), |chunk: pb::RangeStreamResponse| {
            found += chunk.range_response.map_or(0, |range| range.kvs.len());
        })?;
        self.check_pods(found)
    }

    /// Lists the pods page by page, at the revision of the first page.
    fn list_pages(&mut self) -> io::Result<()> {
        let mut request = pb::RangeRequest { limit: PAGE, ..pods() };
        let mut found = 0;
        loop {
            let page: pb::RangeResponse = self.call(RANGE, &request)?;
            found += page.kvs.len();
            let Some(last) = page.kvs.last().filter(|_| page.more) else {
                return self.check_pods(found);
            };
            // Appending a zero byte gives the smallest key after the last one.
            request.key = [&last.key[..], b"\0"].concat().into();
            if request.revision == 0 {
                request.revision = page.header.map_or(0, |header| header.revision);
            }
        }
    }

    /// Writes the first `count` objects, and waits until the watchers have seen it.
    fn write(&mut self, count: usize) -> io::Result<Vec<u64>> {
        let next = self.revision() + 1;
        // `KINDS` repeats "pods" in adjacent entries, and each kind gets only one watch.
        let mut kinds = KINDS.to_vec();
        kinds.dedup();
        for kind in kinds {
            self.watch(kind, next);
        }
        let on_response = |server: &mut ApiServer, number: usize, answer: pb::TxnResponse| {
            server.revisions[number] = answer.header.map_or(0, |header| header.revision);
            server.pod_writes += u64::from(kind_of(number) == "pods");
            check_count("writes succeeded", answer.succeeded.into(), 1)
        };
        let latencies = self.call_concurrently(
            "/etcdserverpb.KV/Txn",
            count,
            ApiServer::conditional_put,
            on_response,
        )?;
        self.writes += count as u64;
        self.await_events(count as u64)?;
        Ok(latencies)
    }

    /// The transaction that puts an object if it is unchanged. As in Kubernetes, a failed update
    /// reads the object instead, and a failed creation does nothing.
    fn conditional_put(&self, number: usize) -> pb::TxnRequest {
        // `writes` differs between passes, so an update changes the object's value.
        let seed = number + self.writes as usize;
        // The primes scatter the value's position in `noise`, and its size.
        let at = seed * 7_919 % (self.noise.len() - VALUE_MAX);
        let bytes = VALUE_MIN + seed * 104_729 % (VALUE_MAX - VALUE_MIN);
        let key = key(number);
        let revision = self.revisions[number];
        let lease = if kind_of(number) == "events" { LEASE } else { 0 };
        let value = self.noise.slice(at..at + bytes);
        let put = pb::PutRequest { key: key.clone(), value, lease, ..Default::default() };
        let get = pb::RangeRequest { key: key.clone(), ..Default::default() };
        let target = CompareTarget::Mod.into();
        let target_union = Some(TargetUnion::ModRevision(revision));
        let op = |request| pb::RequestOp { request: Some(request) };
        pb::TxnRequest {
            compare: vec![pb::Compare { key, target, target_union, ..Default::default() }],
            success: vec![op(Request::RequestPut(put))],
            failure: if revision == 0 { Vec::new() } else { vec![op(Request::RequestRange(get))] },
        }
    }

    fn get(&mut self) -> io::Result<Vec<u64>> {
        let request =
            |_: &ApiServer, number| pb::RangeRequest { key: key(number), ..Default::default() };
        let on_response = |_: &mut ApiServer, _, response: pb::RangeResponse| {
            check_count("objects", response.kvs.len() as u64, 1)
        };
        self.call_concurrently(RANGE, self.revisions.len(), request, on_response)
    }

    /// Opens a watch of a kind. The watches are spread over the connections.
    fn watch(&mut self, kind: &str, start_revision: i64) {
        let (key, range_end) = prefix(kind);
        let create = pb::WatchCreateRequest {
            key,
            range_end,
            start_revision,
            prev_kv: true,
            ..Default::default()
        };
        let index = self.watches.len() % CONNECTIONS;
        let stream = self.callers[index].watch(create);
        self.watches.insert((index, stream), 0);
    }

    /// Waits until the watches have received `count` events in total, and ends them.
    fn await_events(&mut self, count: u64) -> io::Result<()> {
        while self.watches.values().sum::<u64>() < count {
            self.exchange()?;
        }
        let watches = std::mem::take(&mut self.watches);
        for &(index, stream) in watches.keys() {
            self.callers[index].cancel(stream);
        }
        check_count("events", watches.values().sum(), count)
    }

    /// Makes `count` unary calls, `CLIENTS` at a time. `request` builds the call with each number,
    /// and `on_response` handles its response. Returns their latencies.
    fn call_concurrently<Q: Message, A: Message + Default>(
        &mut self,
        method: &'static str,
        count: usize,
        request: impl Fn(&ApiServer, usize) -> Q,
        on_response: impl Fn(&mut ApiServer, usize, A) -> io::Result<()>,
    ) -> io::Result<Vec<u64>> {
        let mut numbers = 0..count;
        let mut waiting = BTreeMap::new();
        let mut latencies = Vec::new();
        while latencies.len() < count {
            for number in numbers.by_ref().take(CLIENTS - waiting.len()) {
                let index = number % CONNECTIONS;
                let message = framed(&request(self, number));
                let stream = self.callers[index].call(method, &message);
                waiting.insert((index, stream), (number, Instant::now()));
            }
            for (index, event) in self.exchange()? {
                // Only responses matter here, because `exchange` has failed if any call has.
                let ChannelEvent::Message { stream, message, .. } = event else { continue };
                // A message for no waiting call is a late one of a cancelled watch.
                let Some((number, began)) = waiting.remove(&(index, stream)) else { continue };
                latencies.push(began.elapsed().as_nanos() as u64);
                on_response(self, number, A::decode(message)?)?;
            }
        }
        Ok(latencies)
    }

    /// Makes a call at the first member, and returns its last response. Fails if it has none.
    fn call<A: Message + Default>(
        &mut self,
        method: &'static str,
        request: &impl Message,
    ) -> io::Result<A> {
        let mut last = None;
        self.stream(method, request, |response| last = Some(response))?;
        last.ok_or_else(|| io::Error::other(format!("{method} has ended without a response")))
    }

    /// Makes a call at the first member, and gives each of its responses to `on_response`.
    fn stream<A: Message + Default>(
        &mut self,
        method: &'static str,
        request: &impl Message,
        mut on_response: impl FnMut(A),
    ) -> io::Result<()> {
        let own = (0, self.callers[0].call(method, &framed(request)));
        loop {
            for (index, event) in self.exchange()? {
                match event {
                    ChannelEvent::Message { stream, message, .. } if (index, stream) == own => {
                        on_response(A::decode(message)?);
                    }
                    ChannelEvent::Ended { stream, .. } if (index, stream) == own => return Ok(()),
                    _ => {}
                }
            }
        }
    }

    /// Sends what is pending, and waits for input. Counts the events of watches, and returns the
    /// other input, each with the index of its connection.
    fn exchange(&mut self) -> io::Result<Vec<(usize, ChannelEvent)>> {
        let mut others = Vec::new();
        for (index, event) in send_and_receive(&mut self.callers, None)? {
            if let ChannelEvent::Message { stream, message, .. } = &event
                && let Some(seen) = self.watches.get_mut(&(index, *stream))
            {
                *seen += pb::WatchResponse::decode(message.clone())?.events.len() as u64;
            } else {
                others.push((index, event));
            }
        }
        Ok(others)
    }
}
