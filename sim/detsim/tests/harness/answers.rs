//! Tests that the checkers catch a wrong response. Each test edits one response of a run that has
//! passed, and checks the run again, both with its Raft log and without.
//!
//! Long because each kind of response has its own short test, and they share the helpers here.

use std::time::Duration;

use detsim::run::Registry;
use detsim_record::{
    App, Blob, Body, Call, External, History, Internals, Operation, Outcome, Release, Reply,
    RunRecord, Time, Unknown, Verdict,
};

use crate::exemptions::simulate;

pub fn passing(lines: &str) -> RunRecord {
    let run = simulate(&format!("cluster n1\nstart n1\n{lines}\ncheck all\n"), 1);
    assert_eq!(run.verdict, Verdict::Passed, "{}{:?}", run.reason, run.findings);
    run
}

/// Edits the history and checks it twice: with the Raft log, and without it.
pub fn judged(run: &RunRecord, edit: impl Fn(&mut History)) -> [RunRecord; 2] {
    [run.internals.clone(), Internals::default()].map(|internals| {
        let mut run = detsim_record::Observed { internals, ..run.observed.clone() };
        edit(&mut run.history);
        detsim::run::judge(&Registry::BUILT_IN, run)
    })
}

#[track_caller]
fn is_found(lines: &str, rule: &str, edit: impl Fn(&mut History)) {
    let run = passing(lines);
    for run in judged(&run, |_| {}) {
        assert_eq!(run.verdict, Verdict::Passed, "{}{:?}", run.reason, run.findings);
    }
    for run in judged(&run, &edit) {
        assert!(run.findings.iter().any(|it| it.is_named(rule)), "{lines}: {:?}", run.findings);
    }
}

/// The script's last request.
pub fn last(history: &mut History) -> &mut Operation {
    let is_own = |operation: &&mut Operation| {
        !format!("{:?}", operation.call).contains("detsim-probe")
            && operation.call != Call::LeaseLeases
    };
    history.operations.iter_mut().rfind(is_own).expect("the script has one")
}

pub fn reply(history: &mut History) -> &mut Reply {
    let Some(Outcome::Ok(reply)) = &mut last(history).outcome else { panic!("it has failed") };
    reply
}

pub fn fails(text: &str) -> impl Fn(&mut History) {
    move |history| last(history).outcome = Some(Outcome::Fail(format!("etcdserver: {text}")))
}

pub fn spoil_value(history: &mut History) {
    let Body::Range(range) = &mut reply(history).body else { panic!("it is no read") };
    range.kvs[0].value = Blob::text("never written");
}

#[test]
fn an_error_that_asserts_something_must_be_true() {
    let future = "mvcc: required revision is a future revision";
    let compacted = "mvcc: required revision has been compacted";
    is_found("put k a\nput k b\nget k rev=2 serializable", "wrong-local-read", fails(future));
    is_found("put k a\ncompact\nget k serializable", "wrong-local-read", fails(compacted));
    let streamed = passing("put k a\nput k b\ncompact\nget k rev=3 streamed");
    finds(&streamed, "false-error", fails(compacted));
    for text in [
        future,
        compacted,
        "permission denied",
        "invalid auth token",
        "rpc not supported for learner",
        "member not found",
    ] {
        is_found("put k a\nhash rev=2", "false-error", fails(text));
    }
    is_found("get k", "false-error", fails("corrupt cluster"));
}

#[test]
fn any_other_error_needs_a_cause_that_has_not_ended() {
    for text in ["made up", "no leader", "request timed out"] {
        is_found("put k a\nwait 1s\nget k", "not-serving", fails(text));
        is_found(
            "put k a\npause n1\nwait 1s\nresume n1\nput k b\nwait 11s\nget k\nwait 2s\npause n1",
            "not-serving",
            fails(text),
        );
    }
}

#[test]
fn a_field_must_fit_its_member() {
    is_found("put k a\nstatus", "wrong-field", |history| {
        if let Body::Status { leader, .. } = &mut reply(history).body {
            *leader = 12_345
        }
    });
    is_found("put k a", "wrong-field", |it| reply(it).header.cluster_id = 0);
    is_found("put k a\nalarm-list", "wrong-field", |it| reply(it).header.revision = 3);
    let renews =
        |history: &mut History| reply(history).body = Body::LeaseKeepAlive { id: 7, ttl_s: 60 };
    is_found("lease-keep-alive 7; expect any", "wrong-field", renews);
    is_found(
        "lease-grant 7 ttl=60s\nlease-revoke 7\nwait 2s\nlease-keep-alive 7; expect any",
        "resurrected",
        renews,
    );
}

pub const WATCHES: &str = "watch k as=w\nput k a\nwait 3s\nwatch-cancel w";

#[test]
fn a_healthy_member_neither_cancels_a_watch_nor_leaves_it_waiting() {
    is_found(WATCHES, "undelivered", |it| it.watched.truncate(1));
    is_found(WATCHES, "undelivered", |it| it.watched.clear());
    is_found(WATCHES, "undelivered", |history| {
        history.watched[1].at = history.watched[1].at.after(Duration::from_millis(2_500))
    });
    is_found(WATCHES, "cancel-reason", |history| {
        let message = &mut history.watched[1].message;
        (message.events, message.canceled) = (Vec::new(), true);
    });
}

#[test]
fn a_healthy_member_expires_leases() {
    is_found(
        "lease-grant 7 ttl=2s\nwait 8s\nlease-time-to-live 7; expect any",
        "expired-late",
        |history| {
            reply(history).body =
                Body::LeaseTimeToLive { id: 7, ttl_s: 1, granted_ttl_s: 2, keys: Vec::new() };
        },
    );
}

#[test]
fn an_external_cluster_gets_remarks_for_errors_and_is_undecided_without_events() {
    let [_, run] = judged(&passing("get k"), |history| {
        history.external = Some(External::default());
        fails("made up")(history)
    });
    assert_eq!(run.verdict, Verdict::Passed);
    assert!(
        matches!(run.remarks[0], detsim_record::Remark::UnexplainedErrors { count: 1, .. }),
        "{:?}",
        run.remarks
    );
    let [_, run] = judged(&passing(WATCHES), |history| {
        history.external = Some(External::default());
        history.watched.truncate(1)
    });
    assert!(run.reason.contains("--accept no-answers"), "{}", run.reason);
    assert!(matches!(run.remarks[0], detsim_record::Remark::SilentWatches { count: 1, .. }));
}

const RESTORES: &str = "lease-grant 7 ttl=2s\nput e v lease=7\nput k a\nsave b\nput k b\nstop n1\n\
    restore n1 wipe from=b bump-revision=100 mark-compacted\nstart n1\nwait 6s\nget k";

#[test]
fn a_restored_cluster_is_held_to_its_snapshot_and_that_to_its_source() {
    is_found(RESTORES, "wrong-reply", |history| {
        if let Body::Range(range) = &mut reply(history).body {
            range.kvs[0].version += 1;
        }
    });
    is_found(RESTORES, "wrong-snapshot", |history| {
        history.restored[0].content.as_mut().unwrap().changes[0].kv.value = Blob::text("w")
    });
    let [_, run] = judged(&passing(RESTORES), |it| it.restored[0].content = None);
    assert!(run.reason.contains("--accept unknown-snapshot"), "{}", run.reason);
}

#[test]
fn unknown_answers_are_undecided_unless_accepted_and_hide_no_earlier_ones() {
    let mut run = passing("put k a\nget k");
    let unread_since = last(&mut run.history).completed.after(Duration::from_nanos(1));
    run.history.apps.push(App {
        unread: Some("it uses TLS".to_owned()),
        unread_since,
        ..App::default()
    });
    assert_eq!(judged(&run, |_| {}).map(|it| it.verdict), [Verdict::Undecided; 2]);
    run.policy.accepted.push(Unknown::UndecodedCalls.name().to_owned());
    assert_eq!(
        judged(&run, |_| {}).map(|it| (it.verdict, it.remarks.len())),
        [(Verdict::Passed, 1); 2]
    );
    assert_eq!(judged(&run, spoil_value).map(|it| it.verdict), [Verdict::Safety; 2]);
}

#[test]
fn a_server_that_serves_with_an_unread_setting_leaves_the_run_undecided() {
    let mut run = passing("put k a\nget k");
    run.history.processes[0].unread.push("max-txn-ops=many".to_owned());
    for run in judged(&run, |_| {}) {
        assert_eq!(run.verdict, Verdict::Undecided);
        assert!(run.reason.contains("cannot read `max-txn-ops=many`"), "{}", run.reason);
        assert!(run.not_checked.iter().any(|it| it.reason == detsim_record::Reason::NotRead));
    }
    assert_eq!(judged(&run, spoil_value).map(|it| it.verdict), [Verdict::Safety; 2]);
    run.policy.accepted.push(Unknown::UnreadSetting.name().to_owned());
    assert_eq!(judged(&run, |_| {}).map(|it| it.verdict), [Verdict::Passed; 2]);
}

#[test]
fn a_run_that_cannot_be_repeated_fails_but_a_violation_comes_first() {
    let mut run = passing("put k a\nget k");
    run.execution.nondeterminism = Some("the hashes differ".to_owned());
    for run in judged(&run, |_| {}) {
        assert_eq!((run.verdict, &*run.signature), (Verdict::Harness, "determinism/trace-hash"));
    }
    for run in judged(&run, spoil_value) {
        assert_eq!(run.verdict, Verdict::Safety);
        assert!(run.findings.iter().any(|it| it.is_named("determinism/trace-hash")));
    }
}

#[test]
fn a_workload_makes_its_requests_or_says_that_it_did_not() {
    let run = passing("expect n1 ready\nworkload register clients=200 rate=10/s\nrun 10s");
    assert!(run.operations > 80 && run.remarks.is_empty(), "{}", run.operations);
    for (lines, said) in [
        (
            "expect n1 ready\nworkload register clients=1 rate=100000/s\nrun 100ms",
            "of 10000 requests",
        ),
        (
            "disk n1 sync-latency=200ms usual\nworkload register clients=1 rate=100/s\nrun 5s",
            "of 500 requests",
        ),
    ] {
        let run = simulate(&format!("cluster n1\nstart n1\n{lines}\n"), 1);
        assert!(run.verdict == Verdict::Undecided && run.reason.contains(said), "{}", run.reason);
    }
}

#[test]
fn the_guide_has_every_cause_of_unknown_answers() {
    for cause in Unknown::ALL {
        let row = format!("| `{}` | {} |", cause.name(), cause.meaning());
        assert!(include_str!("../../../check/judge/README.md").contains(&row), "{row}");
    }
}

#[test]
fn a_timeout_long_before_the_deadline_is_not_the_clients() {
    is_found("put k a\nwait 1s\nget k", "not-serving", |history| {
        last(history).outcome = Some(Outcome::Fail("context deadline exceeded".to_owned()))
    });
}

#[test]
fn a_healthy_majority_must_elect_a_leader_while_a_member_is_down() {
    let text = "cluster n1 n2 n3\nstart all\nput k a\nwait 1s\nkill leader\nwait 40s\nget k via=leader\nwait 1s\npause leader\ncheck recovery\n";
    let mut run = simulate(text, 1);
    let killed = run.history.facts().processes.downtimes[0].from;
    run.internals.raft.retain(|it| it.at <= killed);
    assert_eq!(judged(&run, fails("no leader"))[0].signature, "recovery/not-serving");
}

#[test]
fn neither_an_open_watch_nor_a_slight_drift_excuses_an_error() {
    let lines = "watch k as=w\nclock n1 drift=+10ppm\nput k a\nwait 1s\nget k\nwait 1s";
    is_found(lines, "not-serving", fails("connection lost"));
    is_found(lines, "not-serving", fails("request timed out"));
}

#[test]
fn an_observer_is_told_of_a_leader() {
    let run = passing("lease-grant 7 ttl=60s\ncampaign e v lease=7\nget k\nobserve e timeout=3s");
    let [run, _] = judged(&run, |history| {
        last(history).outcome = Some(Outcome::Fail("context deadline exceeded".to_owned()))
    });
    assert_eq!(run.signature, "answers/false-error");
}

#[test]
fn a_member_without_a_quorum_may_time_out_before_its_client() {
    let text = "option client-timeout=20s\ncluster n1 n2\nstart all\nput k a\npartition n1 | n2\nwait 3s\n\
        put k b via=n1; expect any\ncheck all\n";
    let times_out = |history: &mut History| {
        last(history).outcome = Some(Outcome::Unknown("context deadline exceeded".to_owned()))
    };
    assert_eq!(judged(&simulate(text, 1), times_out).map(|it| it.verdict), [Verdict::Passed; 2]);
}

fn time_out(operation: &mut Operation, after: Duration) {
    operation.completed = operation.invoked.after(after);
    operation.outcome = Some(Outcome::Unknown("context deadline exceeded".to_owned()));
}

#[test]
fn a_contender_waits_only_until_its_turn() {
    let leases = "lease-grant 7 ttl=60s\nlease-grant 8 ttl=60s";
    for call in ["lock l", "campaign l v"] {
        let lines = format!("{leases}\n{call} lease=7\nget l/ prefix\n{call} lease=8; expect any");
        let waits = |seconds| {
            move |history: &mut History| {
                time_out(&mut history.operations[2], Duration::from_secs(seconds))
            }
        };
        is_found(&lines, "false-error", waits(4));
        is_found(&lines, "not-serving", waits(0));
    }
}

#[test]
fn a_member_may_refuse_only_the_streams_beyond_its_limit() {
    let limited = |limit: u32| {
        let text = format!(
            "cluster n1 max-concurrent-streams={limit}\nstart n1\nput k a\n\
            watch k as=w\nwait 1s\nget k; expect any\nwatch-cancel w\ncheck recovery\n"
        );
        let refused = Outcome::Fail("connection refused".to_owned());
        judged(&simulate(&text, 1), |it| last(it).outcome = Some(refused.clone()))[0]
            .signature
            .clone()
    };
    assert_eq!([limited(1), limited(2)], ["", "recovery/not-serving"]);
}

#[test]
fn a_run_that_outgrows_its_memory_is_undecided() {
    let text = "cluster n1\nstart n1\nput k a\npause n1\n\
        repeat 400\nput k x size=1MB via=n1 timeout=1ms; expect any\nend\ncheck all\n";
    let run = simulate(text, 1);
    assert_eq!(run.verdict, Verdict::Undecided);
    assert!(run.reason.contains("4 GB of memory"), "{}", run.reason);
}

#[test]
fn a_live_lease_is_renewed_counts_down_and_has_its_keys() {
    let lease = "get k\nlease-grant 7 ttl=60s\nput k v lease=7\nwait 10s";
    is_found(&format!("{lease}\nlease-keep-alive 7\nwait 5s"), "not-serving", |history| {
        time_out(last(history), Duration::from_secs(4))
    });
    let asks = format!("{lease}\nlease-time-to-live 7 keys");
    let forgets = |ttl_s| {
        move |history: &mut History| {
            reply(history).body =
                Body::LeaseTimeToLive { id: 7, ttl_s, granted_ttl_s: 60, keys: Vec::new() }
        }
    };
    is_found(&asks, "wrong-ttl", forgets(60));
    assert_eq!(judged(&passing(&asks), forgets(49)).map(|it| it.verdict), [Verdict::Safety; 2]);
}

/// Requires that a run of three members passes, and that the edit makes it violate safety, both
/// with the Raft log and without.
#[track_caller]
fn three_are_wrong(lines: &str, edit: impl Fn(&mut History)) {
    let run = simulate(&format!("cluster n1 n2 n3\nstart all\nput k a\n{lines}\ncheck all\n"), 1);
    assert_eq!(judged(&run, |_| {}).map(|it| it.verdict), [Verdict::Passed; 2], "{}", run.reason);
    assert_eq!(judged(&run, edit).map(|it| it.verdict), [Verdict::Safety; 2]);
}

#[test]
fn members_and_alarms_are_held_to_the_history() {
    three_are_wrong("wait 15s\nstatus via=leader\nstatus via=follower", |history| {
        if let Reply { header, body: Body::Status { leader, .. } } = reply(history) {
            *leader = header.member_id
        }
    });
    three_are_wrong("member-list", |history| {
        if let Body::Members { members, .. } = &mut reply(history).body {
            members.pop();
        }
    });
    three_are_wrong("wait 25s\nstatus", |history| {
        last(history).call = Call::MemberRemove { id: reply(history).header.member_id };
        fails("unhealthy cluster")(history)
    });
    three_are_wrong("alarm-raise nospace n1\nalarm-disarm nospace n1\nalarm-list", |history| {
        let raise = history
            .operations
            .iter()
            .find(|operation| matches!(operation.call, Call::AlarmRaise(_)));
        reply(history).body = raise.and_then(Operation::reply).unwrap().body.clone()
    });
    let raised_again =
        "alarm-raise nospace n1\nalarm-disarm nospace n1\nalarm-raise nospace n1\nalarm-list";
    three_are_wrong(raised_again, |history| reply(history).body = Body::Alarms(Vec::new()));
}

#[test]
fn slow_usual_hardware_explains_only_the_delays_that_it_can_cause() {
    let narrow = "expect n1 ready\nlink n1 | clients bandwidth=100KB usual";
    let run = passing(&format!("{narrow}\nwatch k as=w\nput k x size=300KB timeout=20s\nwait 8s"));
    assert_eq!(judged(&run, |it| it.hardware.bandwidth = None)[0].signature, "watch/undelivered");
    is_found(&format!("{narrow}\n{WATCHES}"), "undelivered", |it| it.watched.truncate(1));
    passing("put k a\ndisk n1 sync-latency=3s usual\nput k b timeout=2s; expect unknown");
}

#[test]
fn etcd_may_refuse_a_valid_token_only_on_a_follower_right_after_the_login_or_in_a_shutdown() {
    let verdict = |lines: &str, release: &str| {
        let text = format!(
            "cluster n1 n2 n3 bcrypt-cost=4\nstart all\nuser add root password=r\n\
            user grant root root\nauth enable\nwait 15s\nlogin root password=r via=leader\n\
            {lines}\ncheck answers\n"
        );
        let [run, _] = judged(&simulate(&text, 1), |history| {
            history
                .processes
                .iter_mut()
                .for_each(|process| process.release = Release::parse(release));
            fails("invalid auth token")(history)
        });
        run.verdict
    };
    assert_eq!(verdict("get k via=follower", "3.7.5"), Verdict::Passed);
    assert_eq!(verdict("get k via=follower", ""), Verdict::Safety);
    assert_eq!(verdict("get k via=leader", "3.7.5"), Verdict::Safety);
    // A request that goes through the log shows that the follower has applied the login.
    assert_eq!(
        verdict(
            "user list via=n1\nuser list via=n2\nuser list via=n3\nget k via=follower",
            "3.7.5"
        ),
        Verdict::Safety
    );
    // etcd discards its tokens when it shuts down, but it cannot foresee a kill.
    assert_eq!(verdict("get k via=leader\nstop leader", "3.7.5"), Verdict::Passed);
    assert_eq!(verdict("get k via=leader\nkill leader", "3.7.5"), Verdict::Safety);
    assert_eq!(verdict("wait 2s\nget k via=follower", "3.7.5"), Verdict::Safety);
}

#[test]
fn a_busy_harness_explains_a_late_event_only_while_it_is_busy() {
    let run = passing(WATCHES);
    let verdict = |busy_ms| {
        let [run, _] = judged(&run, |history| {
            let sent = history.watched[1].at;
            history.watched[1].at = sent.after(Duration::from_millis(2_500));
            history.harness_busy =
                vec![(Time::ZERO, last(history).invoked.after(Duration::from_millis(busy_ms)))];
        });
        run.verdict
    };
    assert_eq!([verdict(0), verdict(1_000)], [Verdict::Liveness, Verdict::Passed]);
}

#[test]
fn only_a_recorded_tcp_timeout_explains_a_watch_that_stays_silent_after_a_cut() {
    let lines = "cluster n1 heartbeat-interval=1000 election-timeout=5000\nstart n1\n\
        lease-grant 1 ttl=20s timeout=1m\nput k v lease=1\nat 0s watch k for=3000s\nrun 1s\n\
        partition n1 | clients\nwait 1000s\nheal\nwait 1100s\nput k w\nwait 1000s\ncheck all\n";
    let run = simulate(lines, 1);
    assert_eq!(run.verdict, Verdict::Passed, "{:?}", run.findings);
    let [run, _] = judged(&run, |history| history.tcp_timeouts.clear());
    assert_eq!(run.verdict, Verdict::Liveness);
}

#[test]
fn a_stream_is_refused_as_compacted_only_if_a_compaction_may_have_overtaken_it() {
    is_found("put k v\nput k w\ncompact\nget k prefix", "answers/false-error", |history| {
        let Call::Range(range) = &mut last(history).call else { panic!("it is no read") };
        range.streamed = true;
        fails("mvcc: required revision has been compacted")(history);
    });
}

#[test]
fn a_forced_cluster_may_lose_only_what_its_wal_does_not_record_as_committed() {
    let lines = "cluster n1 n2 n3\nstart all\nput a 1\nput b 1\nput b 2\nmove-leader n1\nwait 1s\n\
                 kill n3\nput a 2 via=n1\nkill n1 n2\nstart n3 force-new-cluster=true\n\
                 get a timeout=20s\ncheck all\n";
    assert_eq!(simulate(lines, 1).verdict, Verdict::Safety);
    let run = simulate(&format!("option forced-loss\n{lines}"), 1);
    assert_eq!(run.verdict, Verdict::Passed, "{}{:?}", run.reason, run.findings);
    let [run, _] = judged(&run, |history| reply(history).body = Body::Range(Default::default()));
    assert_eq!(run.verdict, Verdict::Safety);
}

#[test]
fn a_restart_is_followed_by_an_audit_of_the_past() {
    let lines = "option audit\ncluster n1\nstart all\nput a 1\nput b 1\ndelete b\ncompact\n\
                 put c 1\nrestart n1\nwait 5s\ncheck all\n";
    let run = simulate(lines, 1);
    assert_eq!(run.verdict, Verdict::Passed, "{}{:?}", run.reason, run.findings);
    assert!(run.history.operations.iter().any(|it| it.call == Call::HashKv { revision: 4 }));
    let [run, _] = judged(&run, |history| {
        for message in history.watched.iter_mut().map(|it| &mut it.message) {
            message.events = message.events.iter().filter(|it| !it.is_delete).cloned().collect();
        }
    });
    assert_eq!(run.verdict, Verdict::Safety);
}

/// Requires a finding after an edit of a run's history, with its internals.
#[track_caller]
pub fn finds(run: &RunRecord, rule: &str, edit: impl Fn(&mut History)) {
    let [run, _] = judged(run, edit);
    assert!(run.findings.iter().any(|it| it.is_named(rule)), "{:?}", run.findings);
}

fn spoil_peer_url(history: &mut History) {
    let list = history.operations.iter_mut().find(|it| matches!(it.call, Call::MemberList { .. }));
    let Some(Outcome::Ok(Reply { body: Body::Members { members, .. }, .. })) =
        &mut list.expect("the script has one").outcome
    else {
        panic!("it has failed")
    };
    members[0].peer_urls = vec!["http://elsewhere:2380".to_owned()];
}

#[test]
fn a_forced_cluster_keeps_its_earlier_log_and_all_its_roles() {
    let lines = "option forced-loss\ncluster n1 n2 n3 strict-reconfig-check=false\nstart all\n\
                 move-leader n1\nmember n4\nmember-add n4 learner\nmember-list\nput a 1\nput a 2\n\
                 wait 1s\nkill n3\nput a 3 via=n1\nkill n1 n2\nstart n3 force-new-cluster=true\n\
                 get a timeout=20s\ncheck all\n";
    let run = simulate(lines, 1);
    assert_eq!(run.verdict, Verdict::Passed, "{}{:?}", run.reason, run.findings);
    assert!(run.internals.discarded.is_some());
    finds(&run, "membership", spoil_peer_url);
    finds(&run, "answers/wrong-field", |history| reply(history).header.raft_term += 1);
    finds(&run, "answers/false-error", fails("rpc not supported for learner"));
}

#[test]
fn a_restored_member_has_a_peer_url_that_the_restore_was_given() {
    let run = passing("put a 1\nsave s\nkill n1\nrestore n1 wipe from=s\nstart n1\nmember-list");
    finds(&run, "membership", spoil_peer_url);
}

#[test]
fn a_member_that_serves_again_knows_its_leader() {
    let run = passing("put a 1\npower-loss n1\nstart n1\nget a\nstatus");
    finds(&run, "answers/wrong-field", |history| {
        let Body::Status { leader, .. } = &mut reply(history).body else { panic!("no status") };
        *leader = 0;
    });
}

#[test]
fn a_narrow_usual_link_excuses_a_hang_only_while_it_is_busy() {
    let lines = "put k x size=512KB\nlink n1 | clients bandwidth=20KB usual\nget k timeout=120s";
    let run = passing(&format!("{lines}\nwait 120s\nput a b\nwait 60s"));
    // The backlog is long gone when the small write is sent.
    let [late, _] = judged(&run, |history| {
        let put = last(history);
        put.completed = put.completed.after(Duration::from_secs(20));
    });
    assert!(late.findings.iter().any(|it| it.is_named("hangs")), "{:?}", late.findings);
}

#[test]
fn a_restore_takes_its_founders_in_any_order_and_with_several_urls() {
    let one = "n1=${n1.peer}";
    let two = "n2=${n2.peer},n2=http://10.0.0.2:2390";
    let run = simulate(
        &format!(
            "cluster n1 n2\nstart all\nput k v\nsave s\nkill all\n\
             restore n1 wipe from=s token=b initial-cluster={one},{two}\n\
             restore n2 wipe from=s token=b initial-cluster={two},{one} \
             initial-advertise-peer-urls=${{n2.peer}},http://10.0.0.2:2390\n\
             start all\nput a 1 via=n1\nmember-list via=n2\ncheck all\n"
        ),
        1,
    );
    assert_eq!(run.verdict, Verdict::Passed, "{}{:?}", run.reason, run.findings);
    assert_eq!(Vec::from_iter(run.history.restored.iter().map(|it| it.founders)), [2]);
}

#[test]
fn a_restore_without_a_token_has_the_default_token() {
    let lines = "cluster n1 n2\nstart all\nput k v\nsave s\nkill all\n\
                 restore n1 wipe from=s initial-cluster=n1=${n1.peer},n2=${n2.peer}\n\
                 restore n2 wipe from=s initial-cluster=n1=${n1.peer},n2=${n2.peer} \
                 token=etcd-cluster\n";
    assert_eq!(simulate(lines, 1).history.restored.len(), 1);
}

#[test]
fn a_forced_member_may_lead_a_term_that_it_has_missed() {
    // Votes get through, but the new leader commits nothing that the forced member could discard.
    let lines = "cluster n1 n2 n3\nstart all\nmove-leader n1\nput a 1\nwait 1s\n\
                 partition n2 | n3 class=appends\n\
                 kill n1\nwait 3s\nkill n2 n3\n\
                 start n1 force-new-cluster=true\nget a timeout=20s\ncheck all\n";
    let run = simulate(lines, 1);
    assert_eq!(run.verdict, Verdict::Passed, "{}{:?}", run.reason, run.findings);
    let led = run.history.facts().leaderships(&run.internals.raft);
    assert!(!led.is_sorted_by(|a, b| a.term < b.term) && run.internals.discarded.is_none());

    // If the member has missed no term, the checks of the log still apply.
    let is_exempt = |run: &RunRecord| {
        run.obligations().values().any(|it| it.exempted.contains_key("forced-new-cluster"))
    };
    assert!(is_exempt(&run) && !is_exempt(&simulate(&lines.replace("wait 3s\n", ""), 1)));
}

#[test]
fn a_forced_start_excuses_no_write_of_the_cluster_before_a_restore() {
    let puts = "put a 1\n".repeat(12);
    for token in ["first", "second"] {
        let lines = format!(
            "option forced-loss\ncluster n1 token=first\nstart n1\n{puts}save s\nkill n1\n\
             restore n1 wipe from=s token={token}\nstart n1\nput b 1\nkill n1\n\
             start n1 force-new-cluster=true\nget a\ncheck all\n"
        );
        let run = simulate(&lines, 1);
        assert_eq!(run.verdict, Verdict::Passed, "{}{:?}", run.reason, run.findings);
    }
}

#[test]
fn a_key_must_not_vanish_before_its_renewed_lease_ends() {
    // The keep-alive is answered after the entry of the expiry was written.
    let text = "cluster n1 n2 n3\nstart all\nexpect all ready\nmove-leader n1\n\
                lease-grant 7 ttl=3s via=n1\nput a v lease=7 via=n1\nwait 2900ms\n\
                disk n2 n3 sync-latency=800ms\nwait 900ms\n\
                lease-keep-alive 7 via=n1 timeout=3s; expect any\nwait 1s\nheal\n\
                get a via=n1; expect none\ncheck all\n";
    let run = simulate(text, 1);
    assert_eq!(run.verdict, Verdict::Passed, "{:?}", run.findings);
    let promise = |history: &mut History| {
        let mut operations = history.operations.iter_mut();
        let renewal = operations.find(|it| it.call == Call::LeaseKeepAlive { id: 7 }).unwrap();
        let Some(Outcome::Ok(reply)) = &mut renewal.outcome else { panic!("it has no answer") };
        reply.body = Body::LeaseKeepAlive { id: 7, ttl_s: 3 };
    };
    for run in judged(&run, promise) {
        assert_eq!(run.signature, "leases/expired-early", "{:?}", run.findings);
    }
}

#[test]
fn a_real_follower_may_name_the_leader_of_its_term_without_having_logged_it() {
    let text =
        "cluster n1 n2 n3\nstart all\nmove-leader n1\nget k via=n2\nstatus via=n2\ncheck answers\n";
    let mut run = simulate(text, 1);
    run.internals.is_inferred = true;
    run.internals.raft.iter_mut().filter(|state| state.member.0 == 1).for_each(|it| it.leader = 0);
    let verdict = |named: usize| {
        let edit = |history: &mut History| {
            let Body::Status { leader, .. } = &mut reply(history).body else {
                panic!("it is no status")
            };
            *leader = run.internals.identities[named];
        };
        judged(&run, edit)[0].verdict
    };
    assert_eq!([0, 2].map(verdict), [Verdict::Passed, Verdict::Safety]);
}

#[test]
fn an_expected_count_covers_every_kind_of_list() {
    let lists = [
        ("user add alice password=a", "user list"),
        ("role add readers", "role list"),
        ("role add readers\nrole grant readers read k", "role get readers"),
        ("lease-grant 7 ttl=60s\nput k v lease=7", "lease-time-to-live 7 keys"),
    ];
    for (adding, listing) in lists {
        passing(&format!("{adding}\n{listing}; expect count=1"));
        let run = simulate(&format!("cluster n1\nstart n1\n{adding}\n{listing}; expect none\n"), 1);
        assert_eq!(run.verdict, Verdict::Unmet, "{listing}");
        assert!(run.findings[0].explanation.contains(" count=1 "), "{:?}", run.findings);
    }
}

#[test]
fn a_login_needs_neither_a_token_nor_a_permission() {
    let lines = "user add root password=a\nuser grant root root\nauth enable\n\
                 login root password=a\nwait 1s\nlogin root password=a";
    for text in ["permission denied", "invalid auth token", "user name is empty"] {
        is_found(lines, "answers/false-error", fails(text));
    }
}

#[test]
fn the_first_addition_of_a_member_cannot_repeat_a_removed_id() {
    is_found("get k", "answers/false-error", |history| {
        let peer_urls = vec!["http://10.0.0.9:2380".to_owned()];
        last(history).call = Call::MemberAdd { peer_urls, is_learner: true };
        fails("member not found")(history);
    });
}

#[test]
fn no_login_is_refused_after_authentication_was_disabled() {
    let lines = "user add root password=a\nuser grant root root\nauth enable\n\
                 login root password=a\nauth disable\nrestart n1\nexpect n1 ready\nget k\n\
                 member-update n1 urls=${n1.peer}";
    for text in ["invalid auth token", "user name is empty"] {
        is_found(lines, "authorization/denied", fails(text));
    }
}

#[test]
fn a_member_that_was_never_removed_is_found() {
    let lines = "member-update n1 urls=${n1.peer}\nmember-update n1 urls=${n1.peer}";
    is_found(lines, "answers/false-error", fails("member not found"));
}

#[test]
fn the_raft_index_of_a_members_snapshots_does_not_fall() {
    is_found("put k a\nsave monday\nsave tuesday", "answers/wrong-field", |history| {
        let Body::Snapshot { index, .. } = &mut reply(history).body else { panic!() };
        *index -= 1;
    });
}

#[test]
fn a_member_has_reached_the_revision_that_it_has_compacted() {
    let lines = "put k a\nput k b\ncompact\nwatch k rev=2 for=1s; expect error \"compacted\"";
    is_found(lines, "answers/wrong-field", |history| reply(history).header.revision = 1);
    // A watch on a shared stream may have been closed before that message.
    for run in judged(&passing(lines), |history| {
        reply(history).header.revision = 1;
        let Call::Watch(watch) = &mut last(history).call else { panic!() };
        watch.stream = 1;
    }) {
        assert_eq!(run.verdict, Verdict::Passed, "{:?}", run.findings);
    }
}

#[test]
fn a_snapshot_has_a_raft_index() {
    is_found("save monday", "answers/wrong-field", |history| {
        let Body::Snapshot { index, .. } = &mut reply(history).body else { panic!() };
        *index = 0;
    });
}

#[test]
fn a_gap_is_listed_only_in_the_runs_to_which_it_applies() {
    for (line, words) in [
        ("save monday", "the sizes of snapshots"),
        ("txn then put k b", "the headers inside transactions"),
        ("lease-grant 7 ttl=60s", "the fields that the record omits"),
    ] {
        let lists = |lines| passing(lines).not_checked.iter().any(|it| it.text.contains(words));
        assert!(lists(line) && !lists("put k a\nget k"), "{line}");
    }
}

#[test]
fn a_member_list_that_arrives_late_does_not_undo_an_addition() {
    let lines = "cluster n1 n2 n3 strict-reconfig-check=false\nmember n4\nstart n1 n2 n3\n\
                 move-leader n1\nget a via=n2\nlink n2 -> clients latency=900ms\n\
                 at 0s member-list via=n2\nat 100ms member-add n4 via=n1\n\
                 at 300ms start n4 wipe state=existing\nat 1200ms member-list via=n1\n\
                 at 2s kill n4\nrun 3s\nheal\nconverge\ncheck all\n";
    let run = simulate(lines, 1);
    assert_eq!(run.verdict, Verdict::Passed, "{}{:?}", run.reason, run.findings);
    assert_eq!(run.history.facts().processes.starts(detsim_record::MemberIndex(3)).count(), 2);
}

#[test]
fn a_leader_may_refuse_to_grow_until_it_has_dropped_the_streams_of_a_power_loss() {
    let lines = "cluster n1 n2 election-timeout=500\nmember n3\nstart n1 n2\nmove-leader n1\nwait 6s\n\
                 power-loss n2\nstart n2\nwait 8s\nmember-add n3 via=n1; expect fail \"unhealthy\"\n\
                 wait 4s\nmember-add n3 learner via=n1\nput a 1 via=n1\ncheck all\n";
    let run = simulate(lines, 1);
    assert_eq!(run.verdict, Verdict::Passed, "{}{:?}", run.reason, run.findings);
}
