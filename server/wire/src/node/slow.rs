//! The log of slow requests, with etcd's messages and fields: `request stats` for a unary gRPC
//! call, and `apply request took too long` for a read or a write that kept the store busy. Neither
//! shows a value or a password.
//!
//! Writes and read-only transactions are timed only if they run on a worker, because the others
//! have a small, bounded cost. A range is timed as a whole call, as in etcd.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use detcd::api::Request;
use detcd::config::Config;
use detcd::config::quote::span;
use detcd::member::work::{Job, Work, WorkId};
use detcd::proto::etcdserverpb as pb;
use detcd::proto::etcdserverpb::compare::TargetUnion;
use detcd::proto::etcdserverpb::request_op::Request as Op;
use detcd::report::LogLine;
use detcd::state::Command;
use detcd::time::{Monotonic, Now};
use jiff::Timestamp;
use prost::Message as _;

use crate::grpc::{AnswerSummary, UnaryCall};

/// A call that took longer than `--warning-unary-request-duration` or `--warning-apply-duration`.
#[derive(Debug)]
pub struct SlowCall {
    pub call: UnaryCall,
    pub ended_at: Monotonic,
    pub client: Option<SocketAddr>,
}

/// A job on a worker, with two fields of its log line.
#[derive(Debug)]
struct Working {
    began_at: Monotonic,
    prefix: &'static str,
    request: String,
}

/// Builds the log lines for slow requests.
#[derive(Debug)]
pub struct SlowLog {
    call_limit: Duration,
    apply_limit: Duration,
    working: BTreeMap<WorkId, Working>,
    /// How many `apply request took too long` lines were logged.
    pub applies: u64,
    /// Lines that are yet to be logged.
    pub lines: Vec<LogLine>,
}

impl SlowLog {
    pub fn new(config: &Config) -> SlowLog {
        SlowLog {
            call_limit: config.warning_unary_request_duration,
            apply_limit: config.warning_apply_duration,
            working: BTreeMap::new(),
            applies: 0,
            lines: Vec::new(),
        }
    }

    /// Logs a finished call under each limit that it exceeded.
    pub fn log_call(&mut self, SlowCall { call, ended_at, client }: SlowCall, now: Now) {
        let took = ended_at.since(call.began_at);
        let request = (call.method.decode)(call.request.clone()).expect("it was decoded before");
        if let Request::Range(request) = &request {
            let shown = |size: AnswerSummary| {
                format!("range_response_count:{} size:{}", size.pairs, size.bytes)
            };
            self.log_if_slow_apply(
                took,
                "read-only range ",
                range_text(request),
                call.answer.map(shown),
            );
        }
        if took <= self.call_limit {
            return;
        }
        let ago = now.monotonic.since(call.began_at).as_nanos() as i64;
        let began = Timestamp::from_nanosecond(now.wall.unix_nanos().saturating_sub(ago).into());
        let began = began.expect("64 bits of nanoseconds are within its range");
        let remote =
            client.map_or("No remote client info.".to_owned(), |address| address.to_string());
        let statistics = Statistics::of(&request, &call);
        let line = LogLine::warn("request stats")
            .with("start time", began.strftime("%Y-%m-%dT%H:%M:%S.%6fZ"))
            .with("time spent", span(took))
            .with("remote", remote)
            .with("response type", call.method.path)
            .with("request count", statistics.request_count)
            .with("request size", statistics.request_size)
            .with("response count", statistics.response_count)
            .with("response size", statistics.response_size);
        self.lines.push(line.with("request content", statistics.content));
    }

    /// Starts timing a job on a worker, if it executes a request.
    pub fn work_began(&mut self, work: &Work, now: Monotonic) {
        let (prefix, request) = match &work.job {
            Job::Txn(request) => ("read-only txn ", txn_text(request)),
            Job::Entry(fork) => ("", command_text(fork.command())),
            _ => return,
        };
        self.working.insert(work.id, Working { began_at: now, prefix, request });
    }

    /// Logs a job that `work_began` has timed, if it was slow.
    pub fn work_done(&mut self, id: WorkId, now: Monotonic) {
        if let Some(Working { began_at, prefix, request }) = self.working.remove(&id) {
            self.log_if_slow_apply(now.since(began_at), prefix, request, None);
        }
    }

    fn log_if_slow_apply(
        &mut self,
        took: Duration,
        prefix: &str,
        request: String,
        response: Option<String>,
    ) {
        if took > self.apply_limit {
            self.applies += 1;
            let line = LogLine::warn("apply request took too long")
                .with("took", span(took))
                .with("expected-duration", span(self.apply_limit))
                .with("prefix", prefix)
                .with("request", request);
            self.lines.push(line.with("response", response.unwrap_or_default()));
        }
    }
}

/// What a `request stats` line says about a request and its response. Sizes are in bytes.
struct Statistics {
    /// 1 for a put, the operations of the executed branch for a transaction, and otherwise 0.
    request_count: i64,
    /// The size of the request. For a transaction, only the executed branch counts.
    request_size: i64,
    /// The keys that a range has counted, or a deletion has deleted.
    response_count: i64,
    response_size: i64,
    /// The request as text.
    content: String,
}

impl Statistics {
    /// What etcd logs for requests other than range, put, delete and txn.
    const UNKNOWN: Statistics = Statistics {
        request_count: -1,
        request_size: -1,
        response_count: -1,
        response_size: -1,
        content: String::new(),
    };

    fn of(request: &Request, call: &UnaryCall) -> Statistics {
        // A call that failed reports an empty response.
        let AnswerSummary { bytes, count, has_succeeded, .. } = call.answer.unwrap_or_default();
        let (operations, size, content) = match request {
            Request::Range(request) => (0, call.request.len(), range_text(request)),
            Request::Put(request) => (1, call.request.len(), put_text(request)),
            Request::DeleteRange(request) => (0, call.request.len(), delete_text(request)),
            Request::Txn(request) => {
                let taken = if has_succeeded { &request.success } else { &request.failure };
                let taken = if call.answer.is_some() { &taken[..] } else { &[] };
                (taken.len(), taken.iter().map(pb::RequestOp::encoded_len).sum(), txn_text(request))
            }
            _ => return Statistics::UNKNOWN,
        };
        Statistics {
            request_count: operations as i64,
            request_size: size as i64,
            response_count: count,
            response_size: bytes as i64,
            content,
        }
    }
}

/// Protobuf's text format, which leaves out fields with default values.
#[derive(Default)]
struct Text(String);

impl Text {
    fn field<T: Default + PartialEq + ToString>(mut self, name: &str, value: T) -> Text {
        if value != T::default() {
            self.0 += &format!("{name}:{} ", value.to_string());
        }
        self
    }

    /// A field whose type is an enum. Its default is the variant with the number 0.
    fn variant(self, name: &str, number: i32, variant: &str) -> Text {
        if number == 0 { self } else { self.field(name, variant) }
    }

    fn bytes(self, name: &str, bytes: &[u8]) -> Text {
        let escaped = |byte: &u8| match byte {
            b'"' | b'\\' => format!("\\{}", char::from(*byte)),
            b' '..=b'~' => char::from(*byte).to_string(),
            _ => format!("\\{byte:03o}"),
        };
        let text: String = bytes.iter().take(KEY_BYTES_MAX).map(escaped).collect();
        self.field(name, if text.is_empty() { text } else { format!("\"{text}\"") })
    }

    fn keys(key: &[u8], range_end: &[u8]) -> Text {
        Text::default().bytes("key", key).bytes("range_end", range_end)
    }
}

/// Keys are truncated to this length in the log.
const KEY_BYTES_MAX: usize = 1_024;

/// Once a transaction's text has about this size, `...` stands for the rest of each list.
const TXN_BYTES_MAX: usize = 16 << 10;

fn range_text(request: &pb::RangeRequest) -> String {
    let text = Text::keys(&request.key, &request.range_end)
        .field("limit", request.limit)
        .field("revision", request.revision)
        .variant("sort_order", request.sort_order, request.sort_order().as_str_name())
        .variant("sort_target", request.sort_target, request.sort_target().as_str_name())
        .field("serializable", request.serializable)
        .field("keys_only", request.keys_only)
        .field("count_only", request.count_only)
        .field("min_mod_revision", request.min_mod_revision)
        .field("max_mod_revision", request.max_mod_revision)
        .field("min_create_revision", request.min_create_revision)
        .field("max_create_revision", request.max_create_revision);
    text.0
}

fn put_text(request: &pb::PutRequest) -> String {
    let text = Text::keys(&request.key, b"")
        .field("value_size", request.value.len())
        .field("lease", request.lease)
        .field("prev_kv", request.prev_kv)
        .field("ignore_value", request.ignore_value)
        .field("ignore_lease", request.ignore_lease);
    text.0
}

fn delete_text(request: &pb::DeleteRangeRequest) -> String {
    Text::keys(&request.key, &request.range_end).field("prev_kv", request.prev_kv).0
}

fn compare_text(compare: &pb::Compare) -> String {
    let operand = match &compare.target_union {
        Some(TargetUnion::Version(number)) => format!("version:{number} "),
        Some(TargetUnion::CreateRevision(number)) => format!("create_revision:{number} "),
        Some(TargetUnion::ModRevision(number)) => format!("mod_revision:{number} "),
        Some(TargetUnion::Lease(number)) => format!("lease:{number} "),
        Some(TargetUnion::Value(value)) => format!("value_size:{} ", value.len()),
        None => String::new(),
    };
    let text = Text::default()
        .variant("result", compare.result, compare.result().as_str_name())
        .variant("target", compare.target, compare.target().as_str_name())
        .bytes("key", &compare.key);
    Text(text.0 + &operand).bytes("range_end", &compare.range_end).0
}

fn txn_text(request: &pb::TxnRequest) -> String {
    let mut text = String::new();
    write_txn(request, &mut text);
    text
}

/// Appends a transaction. All levels of nesting share `text`, so that one size limit covers them.
fn write_txn(request: &pb::TxnRequest, text: &mut String) {
    let operation = |op: &pb::RequestOp, text: &mut String| match &op.request {
        Some(Op::RequestRange(request)) => {
            *text += &format!("request_range:<{}> ", range_text(request))
        }
        Some(Op::RequestPut(request)) => *text += &format!("request_put:<{}>", put_text(request)),
        Some(Op::RequestDeleteRange(request)) => {
            *text += &format!("request_delete_range:<{}> ", delete_text(request));
        }
        Some(Op::RequestTxn(request)) => {
            *text += "request_txn:<";
            write_txn(request, text);
            text.push('>');
        }
        None => {}
    };
    write_list("compare", &request.compare, |element, text| *text += &compare_text(element), text);
    write_list(" success", &request.success, operation, text);
    write_list(" failure", &request.failure, operation, text);
}

fn write_list<T>(name: &str, list: &[T], write: impl Fn(&T, &mut String), text: &mut String) {
    *text += &format!("{name}:<");
    for (at, element) in list.iter().enumerate() {
        if at > 0 {
            text.push(' ');
        }
        if text.len() > TXN_BYTES_MAX {
            *text += "...";
            break;
        }
        write(element, text);
    }
    text.push('>');
}

/// The text of a write that can run on a worker. It is empty for any other command.
fn command_text(command: &Command) -> String {
    match command {
        Command::DeleteRange(request) => format!("delete_range:<{}> ", delete_text(request)),
        Command::Txn(request) => format!("txn:<{}>", txn_text(request)),
        Command::LeaseRevoke(request) => format!("lease_revoke:<id:{:016x}>", request.id),
        _ => String::new(),
    }
}
