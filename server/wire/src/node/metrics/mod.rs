//! Metrics in the Prometheus text format, under etcd's names (contract-api.md, section 8.5).

mod background;
mod page;
mod requests;
mod transfers;

use std::time::Duration;

use detcd::api::Code;
use detcd::config::{CompatVersion, Config};
use detcd::driver::disk::{DatabaseDone, LogDone};
use detcd::id::MemberId;
use detcd::member::Member;
use detcd::member::io::{Input, Output, Role, StreamItem};
use detcd::planted::Defect;
use detcd::report::LogLine;
use detcd::storage::database::{DatabaseAnswer, DatabaseTask, DatabaseTaskId};
use detcd::time::{Monotonic, Now};
use litemap::LiteMap;

pub use self::page::{Histogram, Page};
pub use self::transfers::Transfers;

use self::background::Background;
use self::page::Kind;
use self::requests::Requests;
use crate::grpc::{CallLog, Handled, method_paths};
use crate::tally::{Check, CheckResult, MessageCounts, Tally};

/// Metrics that are updated as events occur.
#[derive(Debug, Default)]
pub struct Metrics {
    /// Started calls, by method.
    started: LiteMap<&'static str, u64>,
    /// Finished calls, by method and code.
    calls: LiteMap<Handled, u64>,
    /// Call latency by method, if calls are timed.
    handling: LiteMap<&'static str, Histogram>,
    /// Time to write and sync the log.
    wal_fsync: Histogram,
    /// Time to commit the database.
    commit: Histogram,
    /// The current leader, or 0 for none.
    leader: u64,
    leader_changes: u64,
    /// Requests that were logged as slow to apply.
    pub slow_applies: u64,
    /// The sum of the connections' counters.
    messages: Tally,
    /// Events sent to watchers.
    events: u64,
    checks: LiteMap<CheckResult, u64>,
    /// Whether each check passed when it last ran.
    last_checks: LiteMap<Check, bool>,
    /// Defragmentations that are queued or running.
    defrags: Vec<DatabaseTaskId>,
    /// Time to defragment the database.
    defrag: Histogram,
    /// Time to hash the database.
    hash: Histogram,
    /// Time to save a snapshot.
    snapshot_save: Histogram,
    requests: Requests,
    background: Background,
    /// Lines about counted failures that are yet to be logged.
    pub warnings: Vec<LogLine>,
}

/// Traffic counters for one peer.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// Messages that were lost, and connections that broke.
    pub sent_failures: u64,
}

/// Counters of the peer transport.
#[derive(Debug, Default)]
pub struct PeerCounts {
    pub traffic: LiteMap<MemberId, Traffic>,
    /// Posted messages that could not be decoded, by sender.
    pub undecodable: LiteMap<MemberId, u64>,
    pub sent_snapshots: Transfers,
    pub received_snapshots: Transfers,
}

impl PeerCounts {
    /// Counts bytes of raft messages from a peer, streamed or posted.
    pub fn received(&mut self, from: MemberId, bytes: usize) {
        self.traffic.entry(from).or_default().received_bytes += bytes as u64;
    }

    /// Counts bytes sent to a peer.
    pub fn sent(&mut self, to: MemberId, bytes: usize) {
        self.traffic.entry(to).or_default().sent_bytes += bytes as u64;
    }

    fn write(&self, page: &mut Page) {
        write_traffic(page, &self.traffic);
        self.sent_snapshots.write(page, "send", "To");
        self.received_snapshots.write(page, "receive", "From");
        let name = "etcd_network_peer_received_failures_total";
        let rows = self.undecodable.iter().map(|(peer, count)| ([peer], *count));
        page.table(
            name,
            Kind::Counter,
            "Posted messages that could not be decoded.",
            ["From"],
            rows,
        );
    }
}

/// The name of a status code in Go, which spells two of them differently.
fn go_name(code: Code) -> String {
    match code {
        Code::Ok => "OK".to_owned(),
        Code::Cancelled => "Canceled".to_owned(),
        other => format!("{other:?}"),
    }
}

impl Metrics {
    /// Initializes series to zero, or a rate would miss the first call. As in etcd, the lock and
    /// election services, whose paths begin with `/v3`, are left out.
    pub fn new(config: &Config) -> Metrics {
        let mut metrics = Metrics {
            defrag: Histogram::new(Duration::from_millis(100), 13),
            hash: Histogram::new(Duration::from_millis(10), 15),
            requests: Requests::new(config),
            background: Background::new(config),
            ..Metrics::default()
        };
        for path in method_paths(config.compat).filter(|path| !path.starts_with("/v3")) {
            metrics.started.insert(path, 0);
            // Looking the entry up creates it.
            metrics.messages.entry(path);
            for code in Code::ALL {
                metrics.calls.insert(Handled { path, code }, 0);
            }
            metrics.handling.insert(path, Histogram::of_calls());
        }
        metrics
    }

    /// Drains a connection's counters into the totals.
    pub(super) fn collect(&mut self, tally: Option<&mut Tally>) {
        let Some(tally) = tally else { return };
        self.take_checks(tally);
        self.requests.collect(tally);
        self.messages.add(&std::mem::take(tally));
    }

    /// Drains a connection's health check results.
    pub(super) fn take_checks(&mut self, tally: &mut Tally) {
        self.warnings.append(&mut tally.warnings);
        for result in tally.checks.drain(..) {
            *self.checks.entry(result).or_default() += 1;
            if let Some(check) = result.check {
                self.last_checks.insert(check, result.has_passed);
            }
        }
    }

    /// Counts an input of the member.
    pub fn on_input(&mut self, input: &Input, now: Monotonic) {
        self.requests.on_input(input, now);
        self.background.on_input(input, now);
    }

    /// Counts an output of the member.
    pub fn on_output(&mut self, output: &Output, now: Now) {
        self.requests.on_output(output, now.monotonic);
        self.background.on_output(output, now, &mut self.warnings);
        match output {
            Output::StreamItem { item, .. } => self.events += event_count(item),
            Output::Broadcast(all) => {
                self.events += (all.response.events.len() * all.recipients.len()) as u64;
            }
            Output::DatabaseTask { id, task: DatabaseTask::Defragment } => self.defrags.push(*id),
            _ => {}
        }
    }

    /// Records the duration of a log job.
    pub fn log_done(&mut self, done: &LogDone, took: Duration) {
        match done {
            LogDone::Written { .. } => self.wal_fsync.add(took),
            LogDone::Saved(_) => self.snapshot_save.add(took),
            LogDone::Purged => {}
        }
    }

    /// Records the duration of a database job.
    pub fn database_done(&mut self, done: &DatabaseDone, took: Duration) {
        match done {
            DatabaseDone::Committed(_) => self.commit.add(took),
            DatabaseDone::Installed => self.background.installed(),
            DatabaseDone::Answered(id, answer) => {
                self.defrags.retain(|other| other != id);
                match answer {
                    DatabaseAnswer::Defragmented(_) => self.defrag.add(took),
                    DatabaseAnswer::Hash(_) => self.hash.add(took),
                    DatabaseAnswer::Failed(_) => {}
                }
            }
            _ => {}
        }
    }

    /// Counts started and finished calls.
    pub fn count_calls(&mut self, CallLog { started, handled }: CallLog) {
        // Consecutive calls mostly share a method, so look up each counter once per run.
        for run in started.chunk_by(PartialEq::eq) {
            *self.started.entry(run[0]).or_default() += run.len() as u64;
        }
        for run in handled.chunk_by(PartialEq::eq) {
            *self.calls.entry(run[0]).or_default() += run.len() as u64;
        }
    }

    /// Records the latency of a call.
    pub fn record_latency(&mut self, path: &'static str, latency: Duration) {
        self.handling.entry(path).or_insert_with(Histogram::of_calls).add(latency);
    }

    /// Records the current leader (0 for none) and counts leader changes. As in etcd, finding
    /// the same leader again after a time without one counts as a change.
    pub fn set_leader(&mut self, leader: u64) {
        if leader != 0 && leader != self.leader {
            self.leader_changes += 1;
        }
        self.leader = leader;
    }

    /// Renders all metrics, including per-peer ones, except the process metrics.
    pub fn text(
        &self,
        member: &Member,
        config: &Config,
        peers: &PeerCounts,
        round_trips: &LiteMap<MemberId, Histogram>,
        now: Monotonic,
    ) -> String {
        let mut page = Page::default();
        self.write_server(&mut page, member, config, now);
        let mut all = MessageCounts::default();
        for (_, counts) in &self.messages.methods {
            all.add(counts);
        }
        let name = "etcd_network_client_grpc_received_bytes_total";
        page.counter(name, "Bytes of gRPC requests.", all.received_bytes);
        let name = "etcd_network_client_grpc_sent_bytes_total";
        page.counter(name, "Bytes of gRPC responses.", all.sent_bytes);
        self.write_calls(&mut page);
        self.write_storage(&mut page, member);
        self.write_health(&mut page);
        self.requests.write(&mut page);
        self.background.write(&mut page);
        write_cluster(&mut page, member, config);
        if config.flags.text("metrics") == "extensive" {
            let name = "grpc_server_handling_seconds";
            page.family(name, Kind::Histogram, "Time from a call's headers to its end.");
            for (path, histogram) in &self.handling {
                page.distribution(name, &method_labels(path), histogram);
            }
        }
        peers.write(&mut page);
        let name = "etcd_network_peer_round_trip_time_seconds";
        page.family(name, Kind::Histogram, "Time that probes of a peer took.");
        for (peer, histogram) in round_trips {
            page.distribution(name, &[("To", &peer.to_string())], histogram);
        }
        page.text
    }

    fn write_server(&self, page: &mut Page, member: &Member, config: &Config, now: Monotonic) {
        // A member that has not joined its cluster has none of these values.
        let Some(view) = member.raft_view() else { return };
        let stats = member.stats(now).unwrap_or_default();
        let is_leader = view.role == Role::Leader;
        // The planted defect keeps reporting a leader once there has been one.
        let has_leader = view.leader.0 != 0
            || config.planted.is(Defect::MetricsStaleLeader) && self.leader_changes > 0;
        let is_learner =
            member.members().iter().any(|info| info.is_learner && Some(info.id) == member.id());
        for (name, help, value) in [
            ("etcd_server_has_leader", "1 while a leader is known.", u64::from(has_leader)),
            ("etcd_server_is_leader", "1 while this member leads.", u64::from(is_leader)),
            ("etcd_server_is_learner", "1 while this member is a learner.", u64::from(is_learner)),
            ("etcd_server_proposals_committed_total", "The commit index.", view.commit),
            ("etcd_server_proposals_applied_total", "The applied index.", member.applied()),
            ("etcd_server_proposals_pending", "Proposals that await a result.", stats.proposals),
            ("etcd_mvcc_db_total_size_in_bytes", "The database's size.", stats.database_bytes),
            (
                "etcd_mvcc_db_total_size_in_use_in_bytes",
                "Bytes of pages that are not free.",
                stats.database_used_bytes,
            ),
            ("etcd_debugging_mvcc_watch_stream_total", "Open watch streams.", stats.streams),
            ("etcd_debugging_mvcc_watcher_total", "Watchers of all streams.", stats.watchers),
            (
                "etcd_debugging_mvcc_current_revision",
                "The newest revision.",
                member.revision().unwrap_or(0) as u64,
            ),
        ] {
            page.gauge(name, help, value);
        }
        let name = "etcd_server_quota_backend_bytes";
        page.gauge(name, "The size at which writes stop.", config.quota_or_default());
        let name = "etcd_server_leader_changes_seen_total";
        page.counter(name, "New leaders learned of.", self.leader_changes);
        let name = "etcd_server_slow_apply_total";
        page.counter(name, "Requests logged as slow to apply.", self.slow_applies);
        page.family(
            "etcd_server_version",
            Kind::Gauge,
            "1, with this server's version as a label.",
        );
        page.line("etcd_server_version", &[("server_version", config.compat.server_version())], 1);
        let id = member.id().map(|id| id.to_string()).unwrap_or_default();
        page.family("etcd_server_id", Kind::Gauge, "1, with this member's ID as a label.");
        page.line("etcd_server_id", &[("server_id", &id)], 1);
    }

    fn write_storage(&self, page: &mut Page, member: &Member) {
        for (name, help, value) in member.counters() {
            page.counter(name, help, value);
        }
        for (name, help, value) in member.gauges() {
            page.gauge(name, help, value);
        }
        let name = "etcd_debugging_mvcc_compact_revision";
        page.gauge(name, "The last compaction's revision.", member.compact_revision());
        let name = "etcd_debugging_mvcc_events_total";
        page.counter(name, "Events sent to watchers.", self.events);
        let is_busy = u8::from(!self.defrags.is_empty());
        page.gauge("etcd_disk_defrag_inflight", "1 while defragmenting.", is_busy);
        for (name, help, histogram) in [
            (
                "etcd_disk_wal_fsync_duration_seconds",
                "Time to write and sync the log.",
                &self.wal_fsync,
            ),
            (
                "etcd_disk_backend_commit_duration_seconds",
                "Time to commit the database.",
                &self.commit,
            ),
            (
                "etcd_debugging_snap_save_total_duration_seconds",
                "Time to save a snapshot.",
                &self.snapshot_save,
            ),
            ("etcd_disk_backend_defrag_duration_seconds", "Time to defragment.", &self.defrag),
            ("etcd_mvcc_hash_duration_seconds", "Time to hash the database.", &self.hash),
            ("etcd_snap_fsync_duration_seconds", "Time to save a snapshot.", &self.snapshot_save),
        ] {
            page.timed(name, help, histogram);
        }
    }

    fn write_health(&self, page: &mut Page) {
        for (name, help, has_passed) in [
            ("etcd_server_health_success", "Requests for /health that passed.", true),
            ("etcd_server_health_failures", "Requests for /health that failed.", false),
        ] {
            let count = self.checks.get(&CheckResult { check: None, has_passed }).unwrap_or(&0);
            page.counter(name, help, count);
        }
        let rows = self
            .last_checks
            .iter()
            .map(|(check, &has_passed)| ([check.name, check.endpoint], u64::from(has_passed)));
        let help = "1 if the check passed when it last ran.";
        page.table("etcd_server_healthcheck", Kind::Gauge, help, ["name", "type"], rows);
        let rows = self.checks.iter().filter_map(|(result, &count)| {
            let Check { endpoint, name } = result.check?;
            Some(([name, if result.has_passed { "success" } else { "error" }, endpoint], count))
        });
        let help = "Checks run, by result.";
        let labels = ["name", "status", "type"];
        page.table("etcd_server_healthchecks_total", Kind::Counter, help, labels, rows);
    }

    fn write_calls(&self, page: &mut Page) {
        let received = self.messages.by_path(|counts| counts.received);
        let sent = self.messages.by_path(|counts| counts.sent);
        for (name, help, counts) in [
            ("grpc_server_msg_received_total", "Messages from clients.", received),
            ("grpc_server_msg_sent_total", "Messages to clients.", sent),
        ] {
            page.family(name, Kind::Counter, help);
            for (path, count) in counts {
                page.line(name, &method_labels(path), count);
            }
        }
        let failures = self.messages.by_path(|counts| counts.receive_failures);
        let rows = [
            ("/etcdserverpb.Lease/LeaseKeepAlive", "lease-keepalive"),
            ("/etcdserverpb.Watch/Watch", "watch"),
        ];
        let rows = rows.into_iter().filter_map(|(path, api)| {
            Some(([api, "receive"], *failures.get(path).filter(|count| **count > 0)?))
        });
        let name = "etcd_network_server_stream_failures_total";
        page.table(name, Kind::Counter, "Streams ended by a bad message.", ["API", "Type"], rows);
        let name = "grpc_server_started_total";
        page.family(name, Kind::Counter, "Calls begun, by method.");
        for (path, count) in &self.started {
            page.line(name, &method_labels(path), count);
        }
        let name = "grpc_server_handled_total";
        page.family(name, Kind::Counter, "Calls ended, by method and status.");
        for (Handled { path, code }, count) in &self.calls {
            let code = go_name(*code);
            let labels = [&[("grpc_code", &*code)], &method_labels(path)[..]].concat();
            page.line(name, &labels, count);
        }
    }
}

fn event_count(item: &StreamItem) -> u64 {
    if let StreamItem::Watch(response) = item { response.events.len() as u64 } else { 0 }
}

fn write_cluster(page: &mut Page, member: &Member, config: &Config) {
    let Some(own) = member.id() else { return };
    let rows = member.cluster_version().map(|version| ([version.short()], 1));
    page.table(
        "etcd_cluster_version",
        Kind::Gauge,
        "The agreed version.",
        ["cluster_version"],
        rows,
    );
    let rows = config.feature_gates().map(|(name, stage, is_on)| ([name, stage], u64::from(is_on)));
    page.table(
        "etcd_server_feature_enabled",
        Kind::Gauge,
        "1 if it is on.",
        ["name", "stage"],
        rows,
    );
    let rows =
        member.alarms().into_iter().filter(|_| config.compat >= CompatVersion::V3_6).map(|alarm| {
            ([alarm.alarm().as_str_name().to_owned(), MemberId(alarm.member_id).to_string()], 1)
        });
    let labels = ["alarm_type", "server_id"];
    page.table("etcd_debugging_server_alarms", Kind::Gauge, "Active alarms.", labels, rows);
    let peers = member.peer_activity();
    let labels = ["Local", "Remote"];
    let rows = peers.iter().map(|peer| ([own, peer.id], u64::from(peer.is_active)));
    page.table("etcd_network_active_peers", Kind::Gauge, "1 while connected.", labels, rows);
    let rows = peers.iter().map(|peer| ([own, peer.id], peer.disconnects));
    page.table("etcd_network_disconnected_peers_total", Kind::Counter, "Times lost.", labels, rows);
    if config.compat >= CompatVersion::V3_6 {
        let rows = member.members().into_iter().map(|info| ([own, info.id], 1));
        page.table("etcd_network_known_peers", Kind::Gauge, "The cluster's members.", labels, rows);
    }
}

fn write_traffic(page: &mut Page, peers: &LiteMap<MemberId, Traffic>) {
    let mut family = |name, help, label, count: fn(&Traffic) -> u64| {
        page.family(name, Kind::Counter, help);
        for (peer, traffic) in peers {
            page.line(name, &[(label, &peer.to_string())], count(traffic));
        }
    };
    family("etcd_network_peer_sent_bytes_total", "Bytes to a peer.", "To", |counts| {
        counts.sent_bytes
    });
    let help = "Messages to a peer that were lost, and broken connections.";
    family("etcd_network_peer_sent_failures_total", help, "To", |counts| counts.sent_failures);
    let help = "Bytes from a peer.";
    family("etcd_network_peer_received_bytes_total", help, "From", |counts| counts.received_bytes);
}

fn method_labels(path: &str) -> [(&'static str, &str); 3] {
    let (service, method) =
        path.trim_start_matches('/').split_once('/').expect("a path names a service and a method");
    let kind = match method {
        "Watch" if service == "grpc.health.v1.Health" => "server_stream",
        "Watch" | "LeaseKeepAlive" => "bidi_stream",
        "Snapshot" | "Observe" | "RangeStream" => "server_stream",
        _ => "unary",
    };
    [("grpc_method", method), ("grpc_service", service), ("grpc_type", kind)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_labeled_by_method_and_code() {
        let mut metrics = Metrics::default();
        let mut page = Page::default();
        let call = Handled { path: "/etcdserverpb.Watch/Watch", code: Code::Unavailable };
        metrics.count_calls(CallLog { started: Vec::new(), handled: vec![call] });
        metrics.write_calls(&mut page);
        let line = concat!(
            r#"grpc_server_handled_total{grpc_code="Unavailable",grpc_method="Watch","#,
            r#"grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"} 1"#
        );
        assert!(page.text.contains(line), "{}", page.text);
    }
}
