//! Tests of the resource checker: a member within all limits, and one that exceeds each limit.

use detsim_record::{Body, FileStats, Txn, TxnOp, TxnOpReply, TxnReply};

use super::*;
use crate::check::tests::script::{Script, get, put, us};

/// A member that has applied and persisted `applied` entries, and keeps fifty of them.
fn measurements(at: u64, applied: u64) -> ResourceSample {
    let log = LogStats {
        base: applied.saturating_sub(50),
        last: applied + 2,
        applied,
        covered: applied,
        catchup_entries: 50,
        is_cut_early: true,
        ..LogStats::default()
    };
    ResourceSample {
        at: us(at),
        cluster: 1,
        log,
        streams: (2, 2),
        watchers: (5, 4),
        queued_answers: 1,
        taken_behind: BEHIND_MAX,
        appends_in_flight: INFLIGHT_MAX,
        requests: (3, 3),
        leases: (7, 7),
        longest_wait_ms: 7_000,
        wait_limit_ms: 7_000,
        database_bytes: 99,
        quota_bytes: Some(100),
        ..ResourceSample::default()
    }
}

fn rules(history: &History, measured: Vec<ResourceSample>) -> Vec<String> {
    let internals = Internals { measured, ..Internals::default() };
    let report = check(history, Some(&internals), &Health::of(history, None, &[]));
    report.findings.into_iter().map(|finding| finding.rule.name().to_owned()).collect()
}

fn logs(measured: impl IntoIterator<Item = (u64, LogStats)>) -> Vec<String> {
    let at = |(at, log)| ResourceSample { log, ..measurements(at, 0) };
    rules(&Script::new().history, measured.into_iter().map(at).collect())
}

#[test]
fn a_member_within_its_bounds_passes() {
    let measured =
        vec![measurements(1, 0), measurements(2, 400), measurements(3, 450), measurements(4, 900)];
    assert_eq!(rules(&Script::new().history, measured), [""; 0]);
}

#[test]
fn an_uncompacted_log_is_reported() {
    let kept = |applied| LogStats { base: 0, ..measurements(1, applied).log };
    assert_eq!(logs([(1, kept(200)), (2, kept(301))]), ["log-kept"]);
    assert_eq!(logs([(1, kept(200)), (2, kept(300))]), [""; 0], "it is looked at every hundred");
    assert_eq!(logs([(1, kept(50)), (2, kept(301))]), [""; 0], "fifty are kept");
    let uncovered = LogStats { covered: 50, ..kept(200) };
    assert_eq!(logs([(1, uncovered), (2, kept(301))]), [""; 0], "what no database has is kept");
}

#[test]
fn a_log_is_retained_only_while_a_peer_needs_it() {
    let kept = |applied| LogStats { base: 0, ..measurements(1, applied).log };
    let held = |applied| LogStats { is_held: true, holds: 1, ..kept(applied) };
    let after = |applied| LogStats { holds: 1, ..kept(applied) };
    assert_eq!(logs([(1, kept(200)), (2, held(500)), (3, held(900))]), [""; 0]);
    assert_eq!(logs([(1, kept(200)), (2, after(500))]), [""; 0], "it was held in between");
    assert_eq!(logs([(1, held(200)), (2, after(500)), (3, after(601))]), ["log-kept"]);
}

#[test]
fn a_log_compacted_at_snapshots_is_checked_against_them() {
    let late = |applied, snapshot, base| LogStats {
        base,
        snapshot,
        is_cut_early: false,
        ..measurements(1, applied).log
    };
    assert_eq!(logs([(1, late(200, 0, 0)), (2, late(999, 0, 0))]), [""; 0]);
    assert_eq!(logs([(1, late(200, 0, 0)), (2, late(999, 800, 749))]), ["log-kept"]);
    assert_eq!(logs([(1, late(200, 0, 0)), (2, late(999, 800, 750))]), [""; 0]);
}

#[test]
fn a_snapshot_that_was_saved_late_restarts_the_count_of_a_hundred_entries() {
    let at = |applied, snapshot, base| LogStats { base, snapshot, ..measurements(1, applied).log };
    assert_eq!(logs([(1, at(800, 550, 600)), (2, at(910, 650, 600))]), [""; 0]);
    assert_eq!(logs([(1, at(800, 550, 600)), (2, at(910, 550, 600))]), ["log-kept"]);
    assert_eq!(logs([(1, at(800, 550, 599)), (2, at(910, 650, 599))]), ["log-kept"]);
}

#[test]
fn samples_of_different_processes_are_not_compared() {
    let kept = |applied| LogStats { base: 0, ..measurements(1, applied).log };
    let first = ResourceSample { log: kept(200), ..measurements(1, 0) };
    let second = ResourceSample { log: kept(301), incarnation: 1, ..measurements(2, 0) };
    assert_eq!(rules(&Script::new().history, vec![first, second]), [""; 0]);
}

#[test]
fn leaks_and_exceeded_limits_are_reported() {
    type Change = fn(&mut ResourceSample);
    let changes: [(Change, &str); 8] = [
        (|it| it.streams = (3, 2), "state-kept"),
        (|it| it.watchers = (6, 4), "state-kept"),
        (|it| it.without_room = 1, "flow-control"),
        (|it| it.taken_behind = BEHIND_MAX + 1, "flow-control"),
        (|it| it.longest_wait_ms = 8_001, "state-kept"),
        (|it| it.appends_in_flight = INFLIGHT_MAX + 1, "flow-control"),
        (|it| it.requests = (4, 3), "state-kept"),
        (|it| it.leases = (7, 8), "state-kept"),
    ];
    for (change, rule) in changes {
        let mut measured = measurements(1, 0);
        change(&mut measured);
        assert_eq!(rules(&Script::new().history, vec![measured]), [rule]);
    }
}

/// A sample after `requested` purge requests and `done` purges; `left` counts snapshots and
/// segments.
fn kept(at: u64, (requested, done): (u64, u64), left: (u64, u64), snapshot: u64) -> ResourceSample {
    let files = FileStats {
        requested,
        done,
        snapshots: left.0,
        segments: left.1,
        second_begins: 100,
        ..FileStats::default()
    };
    let mut measured = measurements(at, 0);
    measured.log = LogStats { snapshot, base: snapshot, ..LogStats::default() };
    ResourceSample { clock_ms: at, files, files_max: (5, 3), ..measured }
}

fn files(measured: impl IntoIterator<Item = ResourceSample>) -> Vec<String> {
    rules(&Script::new().history, measured.into_iter().collect())
}

#[test]
fn a_purge_leaves_at_most_max_snapshots() {
    assert_eq!(files([kept(1, (1, 1), (5, 0), 0)]), [""; 0]);
    assert_eq!(files([kept(1, (1, 1), (6, 0), 0)]), ["files-kept"]);
    let all = ResourceSample { files_max: (0, 3), ..kept(1, (1, 1), (6, 0), 0) };
    assert_eq!(files([all]), [""; 0], "zero keeps all");
    let mut received = kept(1, (1, 1), (0, 0), 0);
    received.files.received = 6;
    assert_eq!(files([received]), ["files-kept"]);
}

#[test]
fn a_purge_removes_excess_segments_freed_by_an_earlier_snapshot() {
    let history = |known, later, left| {
        [kept(1, (1, 1), (0, 0), known), kept(2, (2, 1), (0, 0), later), kept(3, (2, 2), left, 300)]
    };
    assert_eq!(files(history(100, 300, (0, 4))), ["files-kept"]);
    assert_eq!(files(history(100, 300, (0, 3))), [""; 0], "as many are to be kept");
    assert_eq!(files(history(99, 300, (0, 4))), [""; 0], "the snapshot came after the purge");
    assert_eq!(
        files([kept(3, (1, 1), (0, 4), 300)]),
        [""; 0],
        "nobody saw what the first one knew"
    );
}

#[test]
fn a_late_purge_is_reported() {
    let at = |at, requested| kept(at, (requested, 1), (0, 0), 0);
    assert_eq!(files([at(500, 1), at(31_500, 1), at(31_501, 2)]), [""; 0]);
    assert_eq!(files([at(500, 1), at(31_501, 1)]), ["files-kept"]);
    assert_eq!(files([at(500, 1), at(31_000, 2), at(61_900, 2)]), [""; 0]);
}

#[test]
fn a_put_that_is_acknowledged_above_the_quota_is_found() {
    let full = |at| ResourceSample { database_bytes: 100, ..measurements(at, 0) };
    let measured = || vec![measurements(1, 0), full(10), full(30)];
    let mut early = Script::new();
    early.ok(5, 20, put("k", "v"), 2, Body::Put { prev_kv: None });
    early.ok(12, 20, get("k"), 2, crate::check::tests::script::found_one(None));
    let refused = early.invoke(12, put("k", "v"));
    early.fail(refused, 14, "etcdserver: mvcc: database space exceeded");
    assert_eq!(rules(&early.history, measured()), [""; 0]);
    let mut late = early.clone();
    late.ok(12, 20, put("k", "v"), 3, Body::Put { prev_kv: None });
    assert_eq!(rules(&late.history, measured()), ["quota-exceeded"]);
    let mut nested = early.clone();
    let Call::Put(inner) = put("k", "v") else { unreachable!() };
    let inner = Txn { success: vec![TxnOp::Put(inner)], ..Txn::default() };
    let txn = Txn { success: vec![TxnOp::Txn(inner)], ..Txn::default() };
    let reply = |response| TxnReply { succeeded: true, responses: vec![response] };
    let done = reply(TxnOpReply::Put { revision: 3, prev_kv: None });
    nested.ok(12, 20, Call::Txn(Box::new(txn)), 3, Body::Txn(reply(TxnOpReply::Txn(done))));
    assert_eq!(rules(&nested.history, measured()), ["quota-exceeded"]);
    late.ok(15, 16, Call::Defragment, 0, Body::Defragment);
    assert_eq!(rules(&late.history, measured()), [""; 0], "it may have been smaller meanwhile");
}

#[test]
fn nothing_is_checked_without_internals() {
    let history = History::default();
    let report = check(&history, None, &Health::of(&history, None, &[]));
    assert_eq!(
        detsim_record::words::texts(&report.not_checked),
        ["resources: this world records no internal state"]
    );
}
