//! For each known bug that sweeps accept: a wrong response that the bug explains, and similar
//! responses that must still fail.
//!
//! Long because each known bug has its own test here.

use detsim_record::{
    AuthCall, Blob, Body, Call, Command, ConcurrencyCall, Contender, Event, ExitCause, FaultEvent,
    FaultKind, KeyValue, MemberEntry, MemberIndex, MembershipChange, Metrics, OpId, ProcessExit,
    Put, RaftRole, RaftState, Range, RangeReply, Time, Txn, TxnOp, Verdict, WalSync, Watch,
    WatchMessage,
};
use detsim_spec::model::Refusal;

use super::{S, judged, needs_the_bug_on_the_first_member};
use crate::check::tests::script::{Script, begins, ends, follower, found_one, kv, put, us};
use crate::check::white_box::raft::tests::elected_with;
use crate::defects::{DEFECTS, SIGNS};

/// Requires that the first script shows this known bug, and that the bug explains none of the other
/// scripts.
#[track_caller]
fn only_first<const N: usize>(
    defect: &str,
    (version, checker): (&str, &str),
    scripts: [Script; N],
) {
    for (position, script) in scripts.into_iter().enumerate() {
        let run = judged(script, (version, checker, "unfixed"));
        let is_right = match position {
            0 => {
                run.verdict == Verdict::Accepted && run.labels.iter().all(|it| it.defect == defect)
            }
            _ => run.verdict > Verdict::Undecided,
        };
        assert!(
            is_right,
            "script {position} is {:?}: {:?} {:?}",
            run.verdict, run.findings, run.labels
        );
    }
}

#[test]
fn every_defect_that_sweeps_accept_is_tested() {
    // `requeued-lock` is tested with the queue of a lock. `snapshot-rename` is labelled only where
    // a scenario reproduces it, and is then never accepted.
    let elsewhere = ["requeued-lock", "snapshot-rename"];
    let unfixed = DEFECTS.iter().filter(|it| it.releases.iter().any(|it| it.fixed.is_none()));
    for name in unfixed.filter(|it| SIGNS.iter().any(|sign| sign.0 == it.name)).map(|it| it.name) {
        assert!(
            elsewhere.contains(&name)
                || include_str!("neighbours.rs").contains(&format!("{name:?},"))
                || include_str!("traces.rs").contains(&format!("{name:?}")),
            "{name}"
        );
    }
}

fn leads(at: u64, member: usize, term: u64) -> RaftState {
    RaftState {
        member: MemberIndex(member),
        identity: member as u64 + 1,
        term,
        role: RaftRole::Leader,
        ..follower(at, 1)
    }
}

fn with_lease(ttl_s: i64) -> Script {
    let mut script = Script::new();
    script.ok(1, 2, Call::LeaseGrant { id: 7, ttl_s }, 1, Body::LeaseGrant { id: 7, ttl_s });
    script
}

#[test]
fn a_leader_revokes_when_it_wakes_up_and_since_its_guard_not_after_a_hang() {
    let script = |kind, member, resumed, lost: u64| {
        let mut script = with_lease(5);
        script.nemesis_event(S, member, &[begins(0, kind, member)]);
        script.nemesis_event(resumed, member, &[ends(0)]);
        for (at, ttl_s) in [(lost - 3 * S, 5), (lost, 0)] {
            script.ok(
                at,
                at + 1,
                Call::LeaseKeepAlive { id: 7 },
                1,
                Body::LeaseKeepAlive { id: 7, ttl_s },
            );
        }
        script.internals.raft = vec![leads(0, 1, 1), leads(3 * S, 0, 2)];
        script
    };
    let (paused, hung) = (
        |member, resumed, lost| script(FaultKind::Pause, member, resumed, lost),
        || script(FaultKind::Hang, 1, 6 * S, 7 * S),
    );
    let scripts = [
        paused(1, 6 * S, 7 * S),
        paused(2, 6 * S, 7 * S),
        paused(1, 2 * S, 7 * S),
        paused(1, 3 * S + 1, 7 * S),
        paused(1, 6 * S, 20 * S),
        hung(),
    ];
    only_first("15247", ("3.7.5", "leases"), scripts);
    only_first("15247", ("3.5.12", "leases"), [hung()]);
}

#[test]
fn only_a_stalled_leader_with_two_changes_of_voters_explains_too_small_a_quorum() {
    let script = |stalled: usize, term: u64| {
        let mut script = elected_with(1, true, [0, 1]);
        let log = &mut script.internals.committed;
        let change = Some(MembershipChange::Remove(99));
        log[4].command = Command::ConfChange { what: String::new(), change };
        [log[3].term, log[4].term] = [term, 3];
        script.nemesis_event(0, stalled, &[begins(1, FaultKind::Stall, stalled)]);
        script
    };
    only_first("stale-voters", ("3.7.5", "raft"), [script(0, 3), script(1, 3), script(0, 2)]);
}

#[test]
fn only_a_restart_with_an_overwritten_tail_explains_a_leader_without_committed_entries() {
    let script = |tail: u64, restarted: u64| {
        let mut script = elected_with(1, true, [0, 0]);
        let syncs = &mut script.internals.syncs;
        syncs[0].last = (2, 4);
        syncs[1..].iter_mut().for_each(|sync| sync.commit = 5);
        syncs.insert(
            0,
            WalSync { at: Time(0), vote: (1, 0), last: (1, tail), commit: 3, ..syncs[1] },
        );
        script.nemesis_event(restarted, 1, &[FaultEvent::Started(MemberIndex(1))]);
        script
    };
    only_first("22442", ("3.7.5", "raft"), [script(9, 0), script(3, 0), script(9, 1)]);
}

#[test]
fn only_its_own_concurrent_checkpoint_shortens_a_renewal() {
    let script = |id, saved, expired: u64| {
        let mut script = with_lease(9);
        script.log(1, OpId(0));
        script.entry(saved, Command::LeaseCheckpoints(vec![(id, 4)]), None);
        script.entry(expired, Command::LeaseExpired { id: 7 }, None);
        for (at, ttl_s) in [(5 * S + 10, 9), (expired + 1, 0)] {
            let body = Body::LeaseKeepAlive { id: 7, ttl_s };
            script.ok(at, at + 10, Call::LeaseKeepAlive { id: 7 }, 1, body);
        }
        script
    };
    let (before, during) = (5 * S + 5, 5 * S + 15);
    let scripts = [
        script(7, during, 10 * S),
        script(8, during, 10 * S),
        script(7, before, 10 * S),
        script(7, during, 8 * S),
    ];
    only_first("checkpointed-renewal", ("3.7.5", "leases"), scripts);
}

#[test]
fn only_a_transfer_that_the_leader_began_keeps_an_old_checkpoint() {
    let script = |leader, is_refused| {
        let mut script = with_lease(9);
        script.log(1, OpId(0));
        script.internals.raft = vec![leads(0, leader, 1)];
        script.entry(5 * S, Command::LeaseCheckpoints(vec![(7, 4)]), None);
        script.entry(10 * S, Command::LeaseExpired { id: 7 }, None);
        let transfer = script.invoke(5 * S + 1, Call::MoveLeader { target: 3 });
        match is_refused {
            true => script.fail(transfer, 5 * S + 2, "etcdserver: bad leader transferee"),
            false => script.unknown(transfer, 5 * S + 2),
        }
        let renewed = Body::LeaseKeepAlive { id: 7, ttl_s: 9 };
        script.ok(5 * S + 10, 5 * S + 20, Call::LeaseKeepAlive { id: 7 }, 1, renewed);
        script
    };
    needs_the_bug_on_the_first_member(script(0, false), "leases", "checkpointed-renewal");
    let scripts = [script(0, false), script(0, true), script(1, false)];
    only_first("checkpointed-renewal", ("3.7.5", "leases"), scripts);
}

#[test]
fn a_shortened_renewal_leaves_what_its_checkpoint_saved() {
    let script = |ttl_s| {
        let mut script = with_lease(9);
        script.log(1, OpId(0));
        script.entry(5 * S + 15, Command::LeaseCheckpoints(vec![(7, 4)]), None);
        let renewed = Body::LeaseKeepAlive { id: 7, ttl_s: 9 };
        script.ok(5 * S + 10, 5 * S + 20, Call::LeaseKeepAlive { id: 7 }, 1, renewed);
        let left = Body::LeaseTimeToLive { id: 7, ttl_s, granted_ttl_s: 9, keys: Vec::new() };
        script.ok(6 * S, 6 * S + 1, Call::LeaseTimeToLive { id: 7, keys: false }, 1, left);
        script
    };
    only_first("checkpointed-renewal", ("3.7.5", "leases"), [script(3), script(1)]);
}

#[test]
fn an_expiry_overtakes_only_a_renewal_that_is_still_waiting() {
    let script = |id, sent: u64, answered| {
        let mut script = with_lease(9);
        script.log(1, OpId(0));
        script.entry(sent + 5, Command::LeaseCheckpoints(vec![(id, 0)]), None);
        script.entry(11 * S, Command::LeaseExpired { id: 7 }, None);
        let renewed = Body::LeaseKeepAlive { id: 7, ttl_s: 9 };
        script.ok(sent, answered, Call::LeaseKeepAlive { id: 7 }, 1, renewed);
        script
    };
    let scripts = [
        script(7, 8 * S, 10 * S),
        script(8, 8 * S, 10 * S),
        script(7, 8 * S, 8 * S + 10),
        script(7, 10 * S + S / 2, 11 * S - 1),
    ];
    only_first("overtaken-renewal", ("3.7.5", "leases"), scripts);
    // Without a checkpoint of its lease, only a stall of the leader delays the renewal.
    let stalled = |member| {
        let mut script = script(8, 8 * S, 10 * S);
        script.nemesis_event(8 * S, member, &[begins(0, FaultKind::Stall, member)]);
        script.nemesis_event(10 * S, member, &[ends(0)]);
        script.internals.raft = vec![leads(0, 0, 1)];
        script
    };
    only_first("overtaken-renewal", ("3.7.5", "leases"), [stalled(0), stalled(1)]);
    // An empty entry that is applied late also delays the renewal, unless that entry begins a term.
    let dropped = |term| {
        let mut script = script(8, 8 * S, 10 * S);
        script.internals.committed[1].command = Command::TermStart;
        script.internals.committed[1..].iter_mut().for_each(|entry| entry.term = term);
        script
    };
    only_first("overtaken-renewal", ("3.7.5", "leases"), [dropped(2), dropped(3)]);
    // The lease had expired before this keep-alive was sent, however recent the election.
    let mut late = script(8, 10 * S + S / 2, 11 * S - 1);
    late.nemesis_event(8 * S, 0, &[begins(0, FaultKind::Stall, 0)]);
    late.nemesis_event(11 * S, 0, &[ends(0)]);
    late.internals.raft = vec![leads(0, 0, 1)];
    only_first("overtaken-renewal", ("3.7.5", "leases"), [stalled(0), late]);
}

#[test]
fn only_a_leader_that_has_just_begun_may_deny_a_lease() {
    let script = |restarted, asked, has_served: bool| {
        let mut script = with_lease(600);
        script.nemesis_event(restarted, 0, &[FaultEvent::Started(MemberIndex(0))]);
        if has_served {
            script.put(asked - 2, asked - 1, "k", "v", 2);
        }
        let gone = Body::LeaseTimeToLive { id: 7, ttl_s: -1, granted_ttl_s: 0, keys: Vec::new() };
        script.ok(asked, asked + 1, Call::LeaseTimeToLive { id: 7, keys: false }, 1, gone);
        script.internals.raft = vec![leads(0, 0, 2)];
        script
    };
    needs_the_bug_on_the_first_member(script(20 * S, 21 * S, false), "leases", "grant-unseen");
    only_first(
        "grant-unseen",
        ("3.7.5", "leases"),
        [
            script(20 * S, 21 * S, false),
            script(20 * S, 21 * S, true),
            script(20 * S, 40 * S, false),
            script(20 * S, 19 * S, false),
        ],
    );
}

#[test]
fn one_error_of_a_renewal_may_have_a_wrong_code() {
    let script = |call, text| {
        let mut script = Script::new();
        let op = script.invoke(1, call);
        script.fail(op, 2, &format!("rpc error: code = Unknown desc = {text}"));
        script
    };
    let (renewal, text) = (|| Call::LeaseKeepAlive { id: 7 }, "not a primary lessor");
    only_first(
        "21671",
        ("3.7.5", "headers"),
        [
            script(renewal(), text),
            script(put("k", "v"), text),
            script(renewal(), Refusal::LeaseNotFound.text()),
        ],
    );
}

#[test]
fn a_cancelled_renewal_is_miscounted_once() {
    let script = |unavailable| {
        let mut script = Script::new();
        script.ok(
            S,
            S + 1,
            Call::LeaseKeepAlive { id: 7 },
            1,
            Body::LeaseKeepAlive { id: 7, ttl_s: 9 },
        );
        let renewal = script.invoke(2 * S, Call::LeaseKeepAlive { id: 7 });
        script.unknown(renewal, 3 * S);
        let started = "grpc_server_started_total{grpc_method=LeaseKeepAlive,grpc_type=bidi_stream}";
        let series = "grpc_server_handled_total{grpc_code=Unavailable,grpc_method=LeaseKeepAlive}";
        let gauges =
            [("etcd_server_has_leader".to_owned(), 1), ("etcd_server_is_leader".to_owned(), 0)]
                .into();
        let metrics = Metrics {
            counters: [(series.to_owned(), unavailable), (started.to_owned(), 2)].into(),
            gauges,
            ..Metrics::default()
        };
        script.ok(
            4 * S,
            5 * S,
            Call::Http { path: "/metrics".to_owned() },
            0,
            Body::Metrics(Box::new(metrics)),
        );
        (script.internals.raft, script.internals.is_inferred) = (vec![follower(1, 2)], true);
        script
    };
    only_first("13632", ("3.6.18", "monitoring"), [script(2), script(3)]);
}

fn change(script: &mut Script, change: MembershipChange) {
    script.entry(0, Command::ConfChange { what: String::new(), change: Some(change) }, None);
}

#[test]
fn the_last_voter_misses_only_what_followed_the_removal_and_only_as_it_takes_over() {
    let script = |voters: &[u64], old_leader, removed, read_at| {
        let mut script = Script::new();
        for &member in voters {
            change(&mut script, MembershipChange::AddById { member, is_learner: false });
        }
        let write = script.put(1, 3, "k", "v", 2);
        script.log(2, write);
        script.invoke(removed, Call::MemberRemove { id: 2 });
        script.get(read_at, read_at + 1, "k", None, 1);
        script.internals.raft = vec![leads(0, old_leader, 1), leads(3 * S, 0, 2)];
        script
    };
    only_first(
        "last-voter",
        ("3.7.5", "linearizability"),
        [
            script(&[1], 1, 2, 3 * S),
            script(&[1], 1, 4, 3 * S),
            script(&[1, 2], 1, 2, 3 * S),
            script(&[1], 0, 2, 3 * S),
            script(&[1], 1, 2, 5 * S),
        ],
    );
}

#[test]
fn a_refused_update_explains_only_its_urls_and_only_after_a_restart() {
    let script = |restarted, url: &str, is_learner| {
        let mut script = Script::new();
        let entry = |url: &str| MemberEntry {
            id: 1,
            peer_urls: vec![url.to_owned()],
            ..MemberEntry::default()
        };
        change(&mut script, MembershipChange::Add(entry("old")));
        let update =
            script.invoke(1, Call::MemberUpdate { id: 1, peer_urls: vec!["new".to_owned()] });
        script.fail(update, 2, "refused");
        script.nemesis_event(3, restarted, &[FaultEvent::Started(MemberIndex(restarted))]);
        let members = vec![MemberEntry { is_learner, ..entry(url) }];
        script.ok(
            4,
            5,
            Call::MemberList { linearizable: true },
            0,
            Body::Members { added: None, members },
        );
        script
    };
    needs_the_bug_on_the_first_member(script(0, "new", false), "membership", "refused-update");
    only_first(
        "refused-update",
        ("3.7.5", "membership"),
        [
            script(0, "new", false),
            script(1, "new", false),
            script(0, "other", false),
            script(0, "new", true),
        ],
    );
}

#[test]
fn a_range_of_keys_only_lacks_nothing_but_leases() {
    let script = |keys_only, found: KeyValue| {
        let (mut script, key) = (with_lease(600), Blob::text("k"));
        script.ok(
            3,
            4,
            Call::Put(Put { key: key.clone(), lease: 7, ..Put::default() }),
            2,
            Body::Put { prev_kv: None },
        );
        script.ok(
            5,
            6,
            Call::Range(Range { key, keys_only, ..Range::default() }),
            2,
            found_one(Some(found)),
        );
        script
    };
    let pair = |version, lease| KeyValue { lease, ..kv("k", "", 2, 2, version) };
    only_first(
        "22209",
        ("3.7.5", "linearizability"),
        [
            script(true, pair(1, 0)),
            script(false, pair(1, 0)),
            script(true, pair(2, 0)),
            script(true, pair(1, 8)),
        ],
    );
}

#[test]
fn a_stream_mixes_only_revisions_that_were_written_meanwhile() {
    let script = |revision, written_at, value| {
        let mut script = Script::new();
        let mut kvs = Vec::from_iter((0..11).map(|number| {
            script.put(
                2 * number as u64,
                2 * number as u64 + 1,
                &format!("k{number:x}"),
                "a",
                number + 2,
            );
            kv(&format!("k{number:x}"), "a", number + 2, number + 2, 1)
        }));
        kvs[0].value = Blob::text(value);
        script.put(written_at, written_at + 5, "k0", "b", 13);
        let range = Range {
            key: Blob::text("k"),
            range_end: Blob::text("l"),
            revision,
            streamed: true,
            ..Range::default()
        };
        script.ok(
            50,
            60,
            Call::Range(range),
            13,
            Body::Range(RangeReply { kvs, more: false, count: 11 }),
        );
        script
    };
    only_first(
        "unpinned-stream",
        ("3.7.5", "linearizability"),
        [script(-1, 49, "a"), script(0, 49, "a"), script(-1, 30, "a"), script(-1, 49, "made up")],
    );
}

#[test]
fn peers_are_one_revision_ahead_for_a_refused_transaction() {
    let script = |refused_by, ahead| {
        let mut script = Script::new();
        let (key, revision) = (Blob::text("k"), 99);
        let success = vec![
            TxnOp::Put(Put { key: key.clone(), ..Put::default() }),
            TxnOp::Range(Range { key, revision, ..Range::default() }),
        ];
        let txn =
            script.invoke_at(refused_by, 1, Call::Txn(Box::new(Txn { success, ..Txn::default() })));
        script.fail(txn, 2, Refusal::FutureRevision.text());
        let read = script.invoke_at(1, 3, crate::check::tests::script::get("k"));
        script.answer(read, 4, ahead, found_one(Some(kv("k", "", ahead, ahead, 1))));
        script.get(5, 6, "k", None, 1);
        script
    };
    only_first("18667", ("3.6.18", "linearizability"), [script(0, 2), script(2, 2), script(0, 3)]);
}

/// A key is put at revision 2, and a watch of it is created at 10 µs.
fn watching(watch: Watch) -> (Script, OpId) {
    let mut script = Script::new();
    script.put(1, 2, "k", "a", 2);
    let op = script.invoke(3, Call::Watch(Watch { key: Blob::text("k"), ..watch }));
    script.watched(op, 10, WatchMessage { revision: 2, created: true, ..WatchMessage::default() });
    (script, op)
}

#[test]
fn only_writes_from_before_a_confirmation_lack_previous_values() {
    let script = |written, prev_kv| {
        let (mut script, op) = watching(Watch { prev_kv: true, ..Watch::default() });
        script.put(written, 20, "k", "b", 3);
        let events = vec![Event { is_delete: false, kv: kv("k", "b", 2, 3, 2), prev_kv }];
        script.watched(op, 21, WatchMessage { revision: 3, events, ..WatchMessage::default() });
        script
    };
    only_first(
        "previous",
        ("3.7.5", "watch"),
        [script(5, None), script(11, None), script(5, Some(kv("k", "c", 2, 2, 1)))],
    );
}

#[test]
fn progress_overtakes_only_the_first_events_on_a_stream_that_asks_for_it() {
    let script = |stream, request_progress_ms, revision| {
        let (mut script, op) =
            watching(Watch { start_revision: 2, stream, request_progress_ms, ..Watch::default() });
        script.put(11, 12, "k", "b", 3);
        script.watched(
            op,
            20,
            WatchMessage { revision, progress: true, ..WatchMessage::default() },
        );
        script
    };
    only_first(
        "overtaken-progress",
        ("3.7.5", "watch"),
        [script(1, 100, 2), script(0, 100, 2), script(1, 0, 2), script(1, 100, 3)],
    );
}

#[test]
fn a_quiet_watch_is_cancelled_as_its_own_member_installs_a_snapshot() {
    let script = |member, at, compact_revision| {
        let (mut script, op) = watching(Watch::default());
        script.ok(11, 12, Call::Compact { revision: 2, physical: false }, 2, Body::Compact);
        (script.internals.installs, script.internals.is_inferred) =
            (vec![(MemberIndex(member), us(S))], true);
        script.watched(
            op,
            at,
            WatchMessage { canceled: true, compact_revision, ..WatchMessage::default() },
        );
        script
    };
    only_first(
        "quiet-watch",
        ("3.7.5", "watch"),
        [script(0, S, 2), script(1, S, 2), script(0, 3 * S, 2), script(0, S, 1)],
    );
}

#[test]
fn only_a_negative_start_need_not_be_refused() {
    let script = |start_revision, end| {
        watching(Watch { start_revision, range_end: Blob::text(end), ..Watch::default() }).0
    };
    only_first("20707", ("3.4.40", "watch"), [script(-1, ""), script(0, "a")]);
}

#[test]
fn an_exit_needs_its_message_and_its_cause() {
    let exit = |reason: &str, causes: &[ExitCause], call, role| {
        let mut script = Script::new();
        script.invoke(1, call);
        let (reason, causes) = (reason.to_owned(), causes.to_vec());
        script.history.exits.push(ProcessExit {
            at: us(5),
            code: 2,
            reason,
            causes,
            stacks: vec![vec![
                "go.etcd.io/etcd/server/v3/etcdserver.verifySnapshotIndex".to_owned(),
            ]],
            ..ProcessExit::default()
        });
        script.internals.raft = vec![RaftState { role, ..follower(1, 1) }];
        script
    };
    let after = |reason, call| exit(reason, &[], call, RaftRole::Follower);
    let (lost, removal) =
        ("failed to find local ID in cluster members", || Call::MemberRemove { id: 1 });
    only_first(
        "removed",
        ("3.7.5", "process"),
        [after(lost, removal()), after(lost, Call::Status), after("index out of range", removal())],
    );
    let forced_at = |at| {
        let mut script = after(lost, Call::Status);
        let peer = MemberIndex(1);
        script.nemesis_event(at, peer.0, &[FaultEvent::Started(peer), FaultEvent::Forced(peer)]);
        script
    };
    only_first("removed", ("3.7.5", "process"), [forced_at(2), forced_at(9)]);
    let asserts = |own, role| {
        exit(
            &format!("consistent_index({own}) isn't equal to snapshot index (5)"),
            &[],
            Call::Status,
            role,
        )
    };
    only_first(
        "snapshot-assertion",
        ("3.7.5", "process"),
        [
            asserts(6, RaftRole::Leader),
            asserts(4, RaftRole::Leader),
            asserts(6, RaftRole::Follower),
        ],
    );
    let reads = |reason, causes| exit(reason, causes, Call::Status, RaftRole::Follower);
    only_first(
        "unread-meta",
        ("3.4.40", "process"),
        [
            reads("invalid database", &[ExitCause::IoError]),
            reads("invalid database", &[]),
            reads("out of range", &[ExitCause::IoError]),
        ],
    );
}

#[test]
fn only_a_call_that_waits_beside_a_revoked_token_may_be_refused_for_it() {
    let lock = |lease| {
        Call::Concurrency(Box::new(ConcurrencyCall::Lock(Contender {
            name: Blob::text("l"),
            lease,
        })))
    };
    let script = |user: &str, waited_until, call| {
        let mut script = Script::new();
        let login = |script: &mut Script, at| {
            let call = Call::Authenticate { user: "root".to_owned(), password: String::new() };
            script.ok(at, at + 1, call, 1, Body::Authenticated { token: "t".to_owned() });
        };
        script.nemesis_event(0, 0, &[FaultEvent::Started(MemberIndex(0))]);
        script.get(0, 1, "k", None, 1);
        script.ok(1, 2, Call::Auth(Box::new(AuthCall::Enable)), 1, Body::Auth);
        login(&mut script, 3);

        let first = script.invoke(5, lock(1));
        script.fail(first, waited_until, "context deadline exceeded");
        let change = AuthCall::UserPassword { user: user.to_owned(), password: String::new() };
        script.ok(7, 8, Call::Auth(Box::new(change)), 1, Body::Auth);
        login(&mut script, 9);
        let second = script.invoke(20, call);
        script.fail(second, 21, "etcdserver: invalid auth token");
        script
    };
    let scripts = [
        script("root", 30, lock(2)),
        script("other", 30, lock(2)),
        script("root", 15, lock(2)),
        script("root", 30, put("k", "v")),
    ];
    only_first("waiter-token", ("3.7.5", "answers"), scripts);
}

#[test]
fn only_a_compaction_is_told_again_and_only_among_many_watches() {
    let script = |watchers_per_sync, again: WatchMessage| {
        let mut script = Script::new();
        script.history.settings.watchers_per_sync = watchers_per_sync;
        script.put(1, 2, "k", "a", 2);
        script.put(3, 4, "k", "b", 3);
        script.ok(5, 6, Call::Compact { revision: 3, physical: false }, 3, Body::Compact);
        let watch =
            Call::Watch(Watch { key: Blob::text("k"), start_revision: 2, ..Watch::default() });
        script.invoke(7, watch.clone());
        let op = script.invoke(8, watch);
        script.watched(op, 9, WatchMessage { revision: 3, created: true, ..Default::default() });
        script.watched(op, 10, compacted());
        script.watched(op, 11, again);
        script
    };
    let event = Event { is_delete: false, kv: kv("k", "b", 2, 3, 2), prev_kv: None };
    let late_event = WatchMessage { revision: 3, events: vec![event], ..Default::default() };
    let scripts = [script(1, compacted()), script(512, compacted()), script(1, late_event)];
    only_first("21174", ("3.7.5", "watch"), scripts);
}

fn compacted() -> WatchMessage {
    WatchMessage { canceled: true, compact_revision: 3, ..Default::default() }
}

#[test]
fn only_a_recent_step_of_its_own_clock_explains_that_a_member_closes_a_connection() {
    let script = |member, stepped, keepalive_ms| {
        let mut script = Script::new();
        script.history.settings.keepalive_interval_ms = keepalive_ms;
        script.internals.raft = vec![leads(0, 0, 1)];
        script.put(S, S + 1, "a", "1", 2);
        script.nemesis_event(stepped, member, &[begins(0, FaultKind::Clock, member)]);
        script.nemesis_event(stepped + 1, member, &[ends(0)]);
        let read = script.invoke(60 * S, Call::Range(Range::get(Blob::text("a"))));
        script.fail(read, 60 * S + 1, detsim_spec::errors::CONNECTION_LOST);
        script.history.settings.recovery_within_ms = 1_000;
        (script.history.healed, script.history.ended) = (Some(us(stepped + 1)), us(61 * S));
        script.history.survivors = vec![MemberIndex(0)];
        script
    };
    let scripts = [
        script(0, 50 * S, Some(1_000)),
        script(1, 50 * S, Some(1_000)),
        script(0, 20 * S, Some(1_000)),
        script(0, 50 * S, Some(60_000)),
        script(0, 50 * S, None),
    ];
    only_first("keepalive-clock", ("3.7.5", "recovery"), scripts);
}

#[test]
fn only_a_wait_of_its_member_or_the_leader_at_that_time_explains_a_timeout() {
    let script = |member, logged, error| {
        let mut script = Script::new();
        script.internals.raft = vec![leads(0, 0, 1)];
        script.internals.read_index_waits = vec![(MemberIndex(member), us(logged))];
        script.put(S, S + 1, "a", "1", 2);
        let read = script.invoke(60 * S, Call::Range(Range::get(Blob::text("a"))));
        script.fail(read, 61 * S, error);
        script.history.settings.recovery_within_ms = 1_000;
        (script.history.healed, script.history.ended) = (Some(us(2 * S)), us(62 * S));
        script.history.survivors = vec![MemberIndex(0)];
        script
    };
    let late = "context deadline exceeded";
    let lost = script(0, 61 * S, detsim_spec::errors::CONNECTION_LOST);
    let scripts = [script(0, 61 * S, late), script(1, 61 * S, late), script(0, 59 * S, late), lost];
    only_first("late-read-index", ("3.7.5", "recovery"), scripts);
}

#[test]
fn a_probe_fails_for_its_login_only_while_users_change() {
    let probed = |changed_at, why: &str| {
        let mut script = crate::check::tests::led();
        let change = Call::Auth(Box::new(detsim_record::AuthCall::Enable));
        script.ok(changed_at, changed_at + 10, change, 1, Body::Auth);
        let probe = script.invoke(30_000_005, Call::Http { path: "/livez".to_owned() });
        script.fail(probe, 30_000_006, &format!("HTTP 503: [-]serializable_read failed: {why}"));
        script
    };
    let old = "auth: revision in header is old";
    let two = probed(30_000_000, &format!("{old}; [-]linearizable_read failed: no leader"));
    let scripts = [probed(30_000_000, old), probed(20_000_000, old), probed(30_000_000, "no"), two];
    only_first("stale-probe", ("3.7.5", "recovery"), scripts);
}
