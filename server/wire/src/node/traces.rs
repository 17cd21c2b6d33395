//! OpenTelemetry tracing: one span for each sampled gRPC call. Names and attributes match those
//! observed from etcd 3.6.17.

use std::time::Duration;

use bytes::Bytes;
use detcd::api::Code;
use detcd::config::Config;
use detcd::config::flags::Tracing;
use detcd::time::{Monotonic, Now};
use prost::{Message, Oneof};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::clients::EndedCall;
use crate::grpc::{Handled, framed};

/// A batch is due after this delay, or once it has `BATCH` spans, and the node's next step exports
/// it. These limits and the next are the defaults of OpenTelemetry's batch span processor.
const EXPORT_DELAY: Duration = Duration::from_secs(5);
const BATCH: usize = 512;

/// The maximum number of buffered spans. Further ones are dropped.
const SPANS_MAX: usize = 2_048;

/// The RNG stream for trace and span ids, distinct from the member's streams.
const RNG_STREAM: u64 = u64::from_be_bytes(*b"detcd/ot");

/// The instrumentation scope that collectors expect.
const SCOPE: &str = "go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc";

/// A sampled call, with the ids of its trace and its span.
#[derive(Debug)]
struct SampledCall {
    call: EndedCall,
    trace: [u8; 16],
    span: [u8; 8],
}

/// Collects spans.
#[derive(Debug)]
pub struct Traces {
    /// Calls sampled per million, among those without a parent span.
    rate: u64,
    /// The attributes of the resource, which is this process.
    resource_attributes: Vec<(&'static str, String)>,
    /// Generates trace and span ids. `reseed` is called before the first call is served.
    ids: ChaCha8Rng,
    calls: Vec<SampledCall>,
}

impl Traces {
    /// Reads the flags. Returns `None` if tracing is disabled.
    pub fn of(config: &Config) -> Option<Traces> {
        let Tracing { service, instance, rate, .. } = Tracing::of(&config.flags)?;
        let resource_attributes = [("service.instance.id", instance), ("service.name", service)]
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(key, value)| (key, value.to_owned()))
            .collect();
        Some(Traces {
            // The check of the flags has refused a negative rate.
            rate: rate.unsigned_abs(),
            resource_attributes,
            ids: ChaCha8Rng::from_seed([0; 32]),
            calls: Vec::new(),
        })
    }

    /// Seeds the id generator. `seed` must be unique to this process.
    pub fn reseed(&mut self, seed: [u8; 32]) {
        self.ids = ChaCha8Rng::from_seed(seed);
        self.ids.set_stream(RNG_STREAM);
    }

    /// Records a finished call if it is sampled.
    pub fn add(&mut self, call: EndedCall) {
        let mut trace = [0; 16];
        let mut span = [0; 8];
        self.ids.fill_bytes(&mut trace);
        self.ids.fill_bytes(&mut span);
        let is_sampled = match call.traced.parent {
            Some(parent) => parent.is_sampled,
            None => self.samples(trace),
        };
        if !is_sampled || self.calls.len() == SPANS_MAX {
            return;
        }
        let trace = call.traced.parent.map_or(trace, |parent| parent.trace);
        self.calls.push(SampledCall { call, trace, span });
    }

    /// Samples by trace id, so that all processes decide alike, as in OpenTelemetry's SDKs.
    fn samples(&self, trace: [u8; 16]) -> bool {
        // The upper 63 bits of the id's last eight bytes, as a fraction of 2^63, must be below the
        // rate.
        let random = u128::from_be_bytes(trace) as u64 >> 1;
        u128::from(random) * 1_000_000 < u128::from(self.rate) << 63
    }

    /// When the next batch is due.
    pub fn due(&self) -> Monotonic {
        match self.calls.first() {
            None => Monotonic::NEVER,
            Some(_) if self.calls.len() >= BATCH => Monotonic::ZERO,
            Some(first) => first.call.ended_at.after(EXPORT_DELAY),
        }
    }

    /// Takes all buffered spans as a length-prefixed gRPC message, if a batch is due. They can be
    /// more than `BATCH`.
    pub fn take_due(&mut self, now: Now) -> Option<Bytes> {
        if now.monotonic < self.due() {
            return None;
        }
        let unix_nanos = |at: Monotonic| {
            (now.wall.unix_nanos() as u64).saturating_sub(now.monotonic.since(at).as_nanos() as u64)
        };
        let calls = std::mem::take(&mut self.calls);
        let spans = calls.iter().map(|call| span(call, unix_nanos)).collect();
        let resource_attributes = self
            .resource_attributes
            .iter()
            .map(|(key, value)| Attribute::text(key, value))
            .collect();
        let scope = Some(Scope { name: SCOPE.to_owned() });
        let of_scope = vec![ScopeSpans { scope, spans }];
        let resource = Some(Resource { attributes: resource_attributes });
        Some(framed(&Export { spans: vec![ResourceSpans { resource, spans: of_scope }] }))
    }
}

fn span(sampled: &SampledCall, unix_nanos: impl Fn(Monotonic) -> u64) -> Span {
    let SampledCall { call, trace, span } = sampled;
    let Handled { path, code } = call.handled;
    let name = path.trim_start_matches('/');
    let (service, method) = name.split_once('/').expect("a path names a service and a method");
    let is_failure = matches!(
        code,
        Code::Unknown
            | Code::DeadlineExceeded
            | Code::Unimplemented
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss
    );
    let mut attributes = vec![
        Attribute::text("rpc.service", service),
        Attribute::text("rpc.method", method),
        Attribute::text("rpc.system", "grpc"),
        Attribute::number("rpc.grpc.status_code", code as i64),
    ];
    // Unlike etcd 3.6, detcd also gives the address for a failed call, where it is most useful.
    if let Some(client) = call.client {
        attributes.push(Attribute::text("net.sock.peer.addr", &client.ip().to_string()));
        attributes.push(Attribute::number("net.sock.peer.port", client.port().into()));
    }
    Span {
        trace: trace.to_vec(),
        span: span.to_vec(),
        parent: call.traced.parent.map_or_else(Vec::new, |parent| parent.span.to_vec()),
        name: name.to_owned(),
        kind: SERVER,
        began_unix_ns: unix_nanos(call.traced.began_at),
        ended_unix_ns: unix_nanos(call.ended_at),
        attributes,
        status: Some(Status { code: if is_failure { FAILED } else { 0 } }),
        flags: SAMPLED_REMOTE,
    }
}

/// `SPAN_KIND_SERVER`.
const SERVER: i32 = 2;
/// `STATUS_CODE_ERROR`.
const FAILED: i32 = 2;
/// The span flags `sampled` (0x1), `has_is_remote` (0x100) and `is_remote` (0x200). A span
/// without a parent gets the same flags, although `is_remote` then describes nothing.
const SAMPLED_REMOTE: u32 = 0x301;

/// `opentelemetry.proto.collector.trace.v1.ExportTraceServiceRequest`. The types below are the
/// subset of `opentelemetry.proto` that it needs.
#[derive(Clone, PartialEq, Message)]
struct Export {
    #[prost(message, repeated, tag = "1")]
    spans: Vec<ResourceSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    spans: Vec<ScopeSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<Attribute>,
}

#[derive(Clone, PartialEq, Message)]
struct ScopeSpans {
    #[prost(message, optional, tag = "1")]
    scope: Option<Scope>,
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Span>,
}

#[derive(Clone, PartialEq, Message)]
struct Scope {
    #[prost(string, tag = "1")]
    name: String,
}

#[derive(Clone, PartialEq, Message)]
struct Span {
    #[prost(bytes = "vec", tag = "1")]
    trace: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    span: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    parent: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(fixed64, tag = "7")]
    began_unix_ns: u64,
    #[prost(fixed64, tag = "8")]
    ended_unix_ns: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<Attribute>,
    #[prost(message, optional, tag = "15")]
    status: Option<Status>,
    #[prost(fixed32, tag = "16")]
    flags: u32,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Status {
    #[prost(int32, tag = "3")]
    code: i32,
}

#[derive(Clone, PartialEq, Message)]
struct Attribute {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

impl Attribute {
    fn new(key: &str, value: Value) -> Attribute {
        Attribute { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }) }
    }

    fn text(key: &str, value: &str) -> Attribute {
        Attribute::new(key, Value::Text(value.to_owned()))
    }

    fn number(key: &str, value: i64) -> Attribute {
        Attribute::new(key, Value::Number(value))
    }
}

#[derive(Clone, PartialEq, Message)]
struct AnyValue {
    #[prost(oneof = "Value", tags = "1, 3")]
    value: Option<Value>,
}

#[derive(Clone, PartialEq, Oneof)]
enum Value {
    #[prost(string, tag = "1")]
    Text(String),
    #[prost(int64, tag = "3")]
    Number(i64),
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use detcd::config::flags::parse;
    use detcd::time::{Monotonic, Wall};

    use super::*;
    use crate::grpc::{Parent, Traced};

    const PUT: Handled = Handled { path: "/etcdserverpb.KV/Put", code: Code::Unavailable };
    const SECOND_NS: u64 = 1_000_000_000;

    fn call(parent: Option<Parent>, began: u64, ended: u64) -> EndedCall {
        let began_at = Monotonic::from_nanos(began);
        let ended_at = Monotonic::from_nanos(ended);
        let client = Some(SocketAddr::from(([10, 0, 0, 7], 5_000)));
        EndedCall { handled: PUT, traced: Traced { parent, began_at }, ended_at, client }
    }

    fn traces(rate: &str) -> Traces {
        let flag = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let flags = [
            flag("enable-distributed-tracing", "true"),
            flag("distributed-tracing-sampling-rate", rate),
        ];
        Traces::of(&parse(&flags).unwrap()).expect("it is on")
    }

    fn now(ns: u64) -> Now {
        let wall = Wall::from_unix_nanos((ns + 100 * SECOND_NS) as i64);
        Now { monotonic: Monotonic::from_nanos(ns), wall }
    }

    #[test]
    fn a_span_is_exported_after_the_batch_delay() {
        let mut traces = traces("0");
        let parent = |is_sampled| Some(Parent { trace: [1; 16], span: [2; 8], is_sampled });
        for parent in [parent(true), parent(false), None] {
            traces.add(call(parent, SECOND_NS, 2 * SECOND_NS));
        }
        assert_eq!(traces.take_due(now(6 * SECOND_NS)), None);
        let exported = traces.take_due(now(7 * SECOND_NS)).expect("it is time");
        let exported = Export::decode(&exported[5..]).unwrap();
        let [span] = &exported.spans[0].spans[0].spans[..] else {
            panic!("one was wanted: {exported:?}")
        };
        assert_eq!((&*span.name, span.status), ("etcdserverpb.KV/Put", Some(Status { code: 2 })));
        assert_eq!((&span.trace[..], &span.parent[..]), (&[1; 16][..], &[2; 8][..]));
        assert_eq!(span.began_unix_ns, 101 * SECOND_NS);
        assert_eq!(span.ended_unix_ns, 102 * SECOND_NS);
        let names = span.attributes.iter().map(|attribute| &*attribute.key).collect::<Vec<_>>();
        assert_eq!(names[4..], ["net.sock.peer.addr", "net.sock.peer.port"]);
        assert_eq!(traces.due(), Monotonic::NEVER);
    }

    #[test]
    fn sampling_follows_the_flag_and_the_buffer_is_bounded() {
        for (rate, low, high) in [("0", 0, 0), ("250000", 200, 300), ("1000000", 1_000, 1_000)] {
            let mut traces = traces(rate);
            (0..1_000).for_each(|at| traces.add(call(None, at, at)));
            assert!((low..=high).contains(&traces.calls.len()), "{rate}: {}", traces.calls.len());
        }
        let mut traces = traces("1000000");
        (0..5_000).for_each(|at| traces.add(call(None, at, at)));
        assert_eq!((traces.calls.len(), traces.due()), (SPANS_MAX, Monotonic::ZERO));
    }
}
