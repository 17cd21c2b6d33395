//! Checks a process's request counters. A scraped value must include the requests that completed
//! before the scrape, and cannot include more than clients had sent by its end.

use detsim_record::{Body, Call, History, MemberIndex, Operation, Rule, Time, Watched};
use detsim_spec::requests::put_bytes;

use super::Scrape;
use crate::check::report::Report;

/// A selector for some series, and the amount that a successful operation adds to their sum.
struct Tally {
    selector: &'static str,
    adds: fn(&Operation) -> usize,
    /// Whether only this member's recorded operations add to the sum, so that it has an upper bound
    /// too.
    is_exact: bool,
}

const fn exactly(selector: &'static str, adds: fn(&Operation) -> usize) -> Tally {
    Tally { selector, adds, is_exact: true }
}

const fn at_least(selector: &'static str, adds: fn(&Operation) -> usize) -> Tally {
    Tally { selector, adds, is_exact: false }
}

/// A function that counts 1 for an operation whose call matches the pattern.
macro_rules! calls {
    ($pattern:pat $(if $guard:expr)?) => {
        |it| usize::from(matches!(&it.call, $pattern $(if $guard)?))
    };
}

const PUTS: fn(&Operation) -> usize = calls!(Call::Put(_));
const TXNS: fn(&Operation) -> usize = calls!(Call::Txn(_));
const DELETES: fn(&Operation) -> usize = calls!(Call::DeleteRange(_));
const RANGES: fn(&Operation) -> usize = calls!(Call::Range(range) if !range.streamed);

const TALLIES: [Tally; 23] = [
    exactly("grpc_server_started_total{grpc_method=Put}", PUTS),
    exactly("grpc_server_started_total{grpc_method=Txn}", TXNS),
    exactly("grpc_server_started_total{grpc_method=DeleteRange}", DELETES),
    exactly("grpc_server_started_total{grpc_method=Range}", RANGES),
    exactly("grpc_server_handled_total{grpc_method=Put,grpc_code=OK}", PUTS),
    exactly("grpc_server_handled_total{grpc_method=Txn,grpc_code=OK}", TXNS),
    exactly("grpc_server_handled_total{grpc_method=DeleteRange,grpc_code=OK}", DELETES),
    exactly("grpc_server_handled_total{grpc_method=Range,grpc_code=OK}", RANGES),
    exactly("grpc_server_msg_received_total{grpc_method=Put,grpc_type=unary}", PUTS),
    exactly("grpc_server_msg_sent_total{grpc_method=Range,grpc_type=unary}", RANGES),
    exactly(
        "grpc_server_started_total{grpc_service=etcdserverpb.KV,grpc_method=Compact}",
        calls!(Call::Compact { .. }),
    ),
    exactly("etcd_server_health_success", calls!(Call::Http { path } if has_path(path, "/health"))),
    at_least(
        "etcd_server_healthchecks_total{type=livez,status=success}",
        calls!(Call::Http { path } if has_path(path, "/livez")),
    ),
    at_least(
        "grpc_server_started_total{grpc_method=LeaseKeepAlive,grpc_type=bidi_stream}",
        calls!(Call::LeaseKeepAlive { .. }),
    ),
    at_least("etcd_server_client_requests_total{type=unary}", |it| PUTS(it) + RANGES(it)),
    at_least("etcd_mvcc_put_total", PUTS),
    at_least("etcd_mvcc_range_total", RANGES),
    at_least("etcd_mvcc_delete_total", |operation| {
        usize::from(matches!(operation.body(), Some(Body::DeleteRange { deleted: 1.., .. })))
    }),
    at_least("etcd_debugging_mvcc_total_put_size_in_bytes", written_bytes),
    at_least("etcd_network_client_grpc_received_bytes_total", written_bytes),
    at_least("etcd_network_client_grpc_sent_bytes_total", read_bytes),
    at_least("etcd_debugging_lease_granted_total", calls!(Call::LeaseGrant { .. })),
    at_least("etcd_debugging_lease_revoked_total", calls!(Call::LeaseRevoke { .. })),
];

const APPLIED: &str = "etcd_server_proposals_applied_total";
const EVENTS: &str = "etcd_debugging_mvcc_events_total";

fn has_path(target: &str, path: &str) -> bool {
    target.split('?').next() == Some(path)
}

fn written_bytes(operation: &Operation) -> usize {
    let Call::Put(put) = &operation.call else { return 0 };
    put_bytes(put)
}

fn read_bytes(operation: &Operation) -> usize {
    let Some(Body::Range(range)) = operation.body() else { return 0 };
    range.kvs.iter().map(|kv| kv.key.0.len() + kv.value.0.len()).sum()
}

/// The values that the sum of some series may have in one scrape.
struct Bounds {
    selector: &'static str,
    least: usize,
    /// `None` if there is no upper bound.
    most: Option<usize>,
}

/// What the operations on one member add to each of `TALLIES`.
pub(super) struct Tallies<'a> {
    added: Vec<(&'a Operation, [usize; TALLIES.len()])>,
    /// Each response to a watch on the member, with that watch.
    responses: Vec<(&'a Operation, &'a Watched)>,
}

impl<'a> Tallies<'a> {
    pub fn of(history: &'a History, member: MemberIndex) -> Tallies<'a> {
        let own = history.sent_to(member);
        let responses = history.watched.iter().map(|it| (history.operation(it.op), it));
        Tallies {
            added: own.map(|it| (it, TALLIES.each_ref().map(|tally| (tally.adds)(it)))).collect(),
            responses: responses.filter(|(watch, _)| watch.member == member).collect(),
        }
    }

    /// Checks a scrape of a process that started at `began`. Releases add and drop series whose
    /// names begin with `etcd_`, so those series are required only if `has_all_series`. A required
    /// series that is missing counts as 0. Reports only the first sum that is out of bounds.
    pub fn check(
        &self,
        (scrape, metrics): Scrape<'_>,
        began: Time,
        has_all_series: bool,
        report: &mut Report,
    ) {
        report.count(&[Rule::CallsMiscounted], 1);
        let mut bounds = TALLIES.map(|Tally { selector, is_exact, .. }| Bounds {
            selector,
            least: 0,
            most: is_exact.then_some(0),
        });
        let mut puts = Vec::new();
        for (operation, adds) in &self.added {
            if operation.completed < began || scrape.precedes(operation) {
                continue;
            }
            let is_certain = operation.invoked >= began
                && operation.precedes(scrape)
                && operation.has_succeeded();
            if is_certain && PUTS(operation) > 0 {
                puts.push(*operation);
            }
            for (Bounds { least, most, .. }, amount) in bounds.iter_mut().zip(adds) {
                if is_certain {
                    *least += amount;
                }
                if let Some(most) = most {
                    *most += amount;
                }
            }
        }
        let seen = self
            .responses
            .iter()
            .filter(|(watch, response)| watch.invoked >= began && response.at < scrape.invoked);
        let least = seen.map(|(_, response)| response.message.events.len()).sum();
        let events = Bounds { selector: EVENTS, least, most: None };
        // etcd responds while it applies a batch of entries, and sets this gauge after the batch. A
        // put is certain to be counted once a put that began after it has completed.
        let last = puts.iter().max_by_key(|put| put.invoked);
        let least = last.map_or(0, |last| puts.iter().filter(|put| put.precedes(last)).count());
        let applied = Bounds { selector: APPLIED, least, most: None };
        for Bounds { selector, least, most } in bounds.into_iter().chain([events, applied]) {
            let counted = match metrics.sum(selector) {
                Some(sum) => sum,
                None if has_all_series || selector.starts_with("grpc_") => 0,
                None => continue,
            };
            let text = if counted < least as i64 {
                format!("clients had already seen at least {least}")
            } else if let Some(most) = most
                && counted > most as i64
            {
                format!("clients had requested only {most}")
            } else {
                continue;
            };
            let text = format!("{selector} is {counted}, but {text}");
            return report.find_in(Rule::CallsMiscounted, &[scrape], text);
        }
    }
}
