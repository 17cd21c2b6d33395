//! The `control-plane` workload: the requests that a Kubernetes cluster of some size sends to etcd, as
//! an open loop. Its figures are from `tests/benches/kubernetes/measured.json`.
//!
//! Each request is drawn independently, so the steps of one pod do not follow each other. The objects
//! are the first keys of a `preload`, which all have the same size.

use std::time::Duration;

use detsim_kernel::seed::Draw;
use detsim_language::value::ValueType::{self, Count, Rate};
use detsim_language::value::{Entry, Settings};
use detsim_record::{
    Blob, Body, Call, Compare, DeleteRange, Operation, Operator, Outcome, Put, Range, Target, Time,
    TxnOp,
};
use detsim_world::preloaded_key;

use super::generator::ValueGenerator;
use super::{Clients, ROUND, Workload, parameter};

/// The workload's name and parameters.
pub const ENTRY: Entry = Entry {
    name: detsim_world::options::CONTROL_PLANE,
    needs: &[],
    meaning: "the requests of a Kubernetes cluster of some size, for benchmarks",
    parameters: &[
        parameter("nodes", Count, "100", "number of nodes"),
        parameter("pods", Count, "3000", "number of pods"),
        parameter("pod-life", ValueType::Duration, "4h", "mean time until a pod is replaced"),
        parameter("api-servers", Count, "3", "number of API servers"),
        parameter(
            "objects",
            Count,
            "",
            "uses only so many of the objects, for a smaller `preload`",
        ),
        parameter(
            "rate",
            Rate,
            "",
            "requests per second, in place of the rate that the size gives",
        ),
    ],
};

/// The prefix of the Lease objects.
pub const LEASES: &str = "/registry/leases/";
/// The mean size of the objects that API servers cache, such as pods and Deployments.
pub const OBJECT_BYTES: u64 = 4_300;
/// The number of an API server's watches.
pub const WATCHES: u64 = 56;

const NODE_BYTES: u64 = 7_465;
const LEASE_BYTES: u64 = 520;
const EVENT_BYTES: u64 = 680;
/// The mean size of a write to a pod, or to its Deployment, ReplicaSet or endpoints.
const UPDATE_BYTES: u64 = 3_870;
/// How many such writes the replacement of one pod takes, and how many events it has.
const UPDATES: u64 = 21;
const EVENTS: u64 = 6;
const EVENT_TTL: Duration = Duration::from_secs(3_660);
const COMPACTION_INTERVAL: Duration = Duration::from_secs(300);
/// The first compaction comes this early, so that a short run has one.
const FIRST_COMPACTION: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
enum Request {
    RenewLease,
    ReportNode,
    Update,
    Delete,
    Get,
    RecordEvent,
    /// An API server asks for the current revision, with a key that does not exist.
    GetRevision,
    /// An API server announces itself under a new lease of etcd.
    Grant,
}

/// The size of a Kubernetes cluster, and how fast it changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// The number of nodes.
    pub nodes: u64,
    /// The number of pods.
    pub pods: u64,
    /// The mean time until a pod is replaced.
    pub pod_life: Duration,
    /// The number of API servers.
    pub api_servers: u64,
}

impl Cluster {
    /// The cluster that some settings describe. Those that they lack have their defaults.
    pub fn of(settings: &Settings) -> Cluster {
        let settings = settings.with_defaults(ENTRY.parameters);
        let number = |name| settings.number(name).expect("it has a default");
        Cluster {
            nodes: number("nodes").max(1),
            pods: number("pods"),
            pod_life: settings.duration("pod-life").expect("it has a default"),
            api_servers: number("api-servers"),
        }
    }

    /// How many pods are replaced in a time.
    fn replacements(&self, time: Duration) -> u64 {
        self.pods.saturating_mul(time.as_secs()) / self.pod_life.as_secs().max(1)
    }

    /// How many requests of each kind the cluster sends in ten hours.
    fn mix(&self) -> [(u64, Request); 8] {
        const PERIOD_S: u64 = 36_000;
        let replaced = self.replacements(Duration::from_secs(PERIOD_S));
        let every = |seconds: u64, senders: u64| senders * PERIOD_S / seconds;
        // The scheduler and the controller manager each renew a Lease every two seconds.
        let renewals = every(10, self.nodes + 2 * self.api_servers) + every(2, 2);
        [
            (renewals, Request::RenewLease),
            (every(300, self.nodes), Request::ReportNode),
            (UPDATES * replaced, Request::Update),
            (replaced, Request::Delete),
            (915 * replaced / 100, Request::Get),
            (EVENTS * replaced, Request::RecordEvent),
            (every(10, 13 * self.api_servers), Request::GetRevision),
            (every(10, self.api_servers), Request::Grant),
        ]
    }

    /// The requests per second.
    pub fn rate(&self) -> u64 {
        self.mix().iter().map(|(count, _)| count).sum::<u64>().div_ceil(36_000)
    }

    /// The number of objects of [`OBJECT_BYTES`] that have as many bytes as those of the cluster. Ten
    /// pods have a Deployment and a Service, which make six more.
    pub fn objects(&self) -> u64 {
        self.pods * 16 / 10 + (self.nodes * NODE_BYTES).div_ceil(OBJECT_BYTES)
    }

    /// The size of the database just before a compaction. It has the objects, an hour of events and
    /// the revisions of two compaction intervals.
    pub fn database_bytes(&self) -> u64 {
        /// A key and a revision take this much besides the value.
        const ROW: u64 = 120;
        let history = 2 * COMPACTION_INTERVAL;
        let rows = [
            (self.objects(), OBJECT_BYTES),
            (EVENTS * self.replacements(EVENT_TTL), EVENT_BYTES),
            (UPDATES * self.replacements(history), UPDATE_BYTES),
            (self.nodes * history.as_secs() / 10, LEASE_BYTES),
            (self.nodes * history.as_secs() / 300, NODE_BYTES),
        ];
        // Pages are about four fifths full.
        rows.iter().map(|(count, bytes)| count * (bytes + ROW)).sum::<u64>() * 5 / 4
    }
}

/// The state of the `control-plane` workload.
pub struct Requests {
    cluster: Cluster,
    rate: u64,
    objects: u64,
    values: ValueGenerator,
    /// The number of requests so far, by which they are sent to the members in turn.
    sent: usize,
    /// The objects that were deleted, and that the next updates create again.
    deleted: Vec<Blob>,
    /// The lease of the events; 0 until it is granted.
    lease: i64,
    /// When the next compaction is due, and its revision once a response has shown one.
    compaction: (Time, Option<i64>),
}

/// A write under a comparison, as an API server sends it. This one always holds.
fn guarded(key: Blob, write: TxnOp) -> Call {
    let holds =
        Compare { operator: Operator::Greater, ..Compare::equal(key.clone(), Target::Mod(-1)) };
    Call::txn(vec![holds], vec![write], vec![TxnOp::Range(Range::get(key))])
}

impl Requests {
    /// Creates the workload. `settings` must include the defaults.
    pub fn new(settings: &Settings) -> Requests {
        let cluster = Cluster::of(settings);
        Requests {
            cluster,
            rate: settings.number("rate").unwrap_or(cluster.rate()),
            objects: settings.number("objects").unwrap_or(cluster.objects()).max(1),
            values: ValueGenerator::new("k8s", settings.number(ROUND).unwrap_or(0) as usize),
            sent: 0,
            deleted: Vec::new(),
            lease: 0,
            compaction: (Time::NEVER, None),
        }
    }

    fn put(&mut self, key: Blob, bytes: u64, lease: i64) -> Call {
        let put = Put { lease, ..Put::new(key.clone(), self.values.value(bytes as usize)) };
        guarded(key, TxnOp::Put(put))
    }

    fn call(&mut self, request: Request, lot: u64) -> Call {
        let object = Blob::text(&preloaded_key(lot % self.objects));
        match request {
            Request::RenewLease => {
                let key = format!("{LEASES}kube-node-lease/node-{}", lot % self.cluster.nodes);
                self.put(Blob::text(&key), LEASE_BYTES, 0)
            }
            Request::ReportNode => self.put(object, NODE_BYTES, 0),
            Request::Update => {
                let key = self.deleted.pop().unwrap_or(object);
                self.put(key, UPDATE_BYTES, 0)
            }
            Request::Delete => {
                self.deleted.push(object.clone());
                guarded(object.clone(), TxnOp::DeleteRange(DeleteRange::key(object)))
            }
            Request::Get => Call::Range(Range::get(object)),
            Request::RecordEvent => {
                let key = format!("/registry/events/default/pod-{lot:x}");
                self.put(Blob::text(&key), EVENT_BYTES, self.lease)
            }
            Request::GetRevision => Call::Range(Range::get(Blob::text("/registry/health"))),
            Request::Grant => Call::LeaseGrant { id: 0, ttl_s: 15 },
        }
    }
}

impl Workload for Requests {
    fn slots(&self) -> usize {
        1
    }

    fn rates(&self) -> Option<(u64, u64)> {
        Some((self.rate, self.rate))
    }

    fn begin(&mut self, clients: &mut dyn Clients) {
        self.compaction.0 = clients.now().after(FIRST_COMPACTION);
    }

    fn woken(&mut self, slot: usize, clients: &mut dyn Clients) {
        let (now, stream) = (clients.now(), clients.stream(slot));
        let (request, lot) = (*stream.weigh(&self.cluster.mix()), stream.below(u64::MAX));
        let call = match self.compaction {
            _ if self.sent == 0 => Call::LeaseGrant { id: 0, ttl_s: EVENT_TTL.as_secs() as i64 },
            (due, Some(revision)) if due <= now => {
                self.compaction = (now.after(COMPACTION_INTERVAL), None);
                Call::Compact { revision, physical: false }
            }
            _ => self.call(request, lot),
        };
        self.sent += 1;
        clients.invoke(slot, clients.member(self.sent), call);
    }

    fn completed(&mut self, _: usize, _: &Operation, outcome: &Outcome, _: &mut dyn Clients) {
        let Outcome::Ok(reply) = outcome else { return };
        self.compaction.1.get_or_insert(reply.header.revision);
        if let Body::LeaseGrant { id, ttl_s } = reply.body
            && ttl_s == EVENT_TTL.as_secs() as i64
        {
            self.lease = id;
        }
    }
}
