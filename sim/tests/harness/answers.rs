//! Each answer fits, is wrong, or is unknown for a named cause. These tests edit one answer of a
//! run that has passed, and judge it again with its raft log and without.

use std::time::Duration;

use detsim::run::Registry;
use detsim_record::{
    App, Blob, Body, Call, External, History, Internals, Operation, Outcome, Reply, RunRecord,
    Unknown, Verdict,
};

use crate::exemptions::simulate;

fn passing(lines: &str) -> RunRecord {
    let run = simulate(&format!("cluster n1\nstart n1\n{lines}\ncheck all\n"), 1);
    assert_eq!(run.verdict, Verdict::Passed, "{}{:?}", run.reason, run.findings);
    run
}

/// The judgements with the raft log, and without it.
fn judged(run: &RunRecord, edit: impl Fn(&mut History)) -> [RunRecord; 2] {
    [run.internals.clone(), Internals::default()].map(|internals| {
        let mut run = RunRecord { internals, ..run.clone() };
        edit(&mut run.history);
        Registry::BUILT_IN.judge(run)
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
fn last(history: &mut History) -> &mut Operation {
    let is_own = |it: &&mut Operation| {
        !format!("{:?}", it.call).contains("detsim-probe") && it.call != Call::LeaseLeases
    };
    history.operations.iter_mut().rfind(is_own).expect("the script has one")
}

fn reply(history: &mut History) -> &mut Reply {
    let Some(Outcome::Ok(reply)) = &mut last(history).outcome else { panic!("it has failed") };
    reply
}

fn fails(text: &str) -> impl Fn(&mut History) {
    move |history| last(history).outcome = Some(Outcome::Fail(format!("etcdserver: {text}")))
}

fn spoil_value(history: &mut History) {
    let Body::Range(range) = &mut reply(history).body else { panic!("it is no read") };
    range.kvs[0].value = Blob::text("never written");
}

#[test]
fn an_error_that_asserts_something_must_be_true() {
    let (future, compacted) = (
        "mvcc: required revision is a future revision",
        "mvcc: required revision has been compacted",
    );
    is_found("put k a\nput k b\nget k rev=2 serializable", "wrong-refusal", fails(future));
    is_found("put k a\ncompact\nget k serializable", "wrong-refusal", fails(compacted));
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
    is_found("put k a\nstatus", "wrong-field", |it| {
        if let Body::Status { leader, .. } = &mut reply(it).body {
            *leader = 12_345
        }
    });
    is_found("put k a", "wrong-field", |it| reply(it).header.cluster_id = 0);
    is_found("put k a\nalarm-list", "wrong-field", |it| reply(it).header.revision = 3);
    let renews = |it: &mut History| reply(it).body = Body::LeaseKeepAlive { id: 7, ttl_s: 60 };
    is_found("lease-keep-alive 7; expect any", "wrong-field", renews);
    is_found(
        "lease-grant 7 ttl=60s\nlease-revoke 7\nwait 2s\nlease-keep-alive 7; expect any",
        "resurrected",
        renews,
    );
}

const WATCHES: &str = "watch k as=w\nput k a\nwait 3s\nwatch-cancel w";

#[test]
fn a_healthy_member_neither_cancels_a_watch_nor_leaves_it_waiting() {
    is_found(WATCHES, "undelivered", |it| it.watched.truncate(1));
    is_found(WATCHES, "undelivered", |it| it.watched.clear());
    is_found(WATCHES, "undelivered", |it| {
        it.watched[1].at = it.watched[1].at.after(Duration::from_millis(2_500))
    });
    is_found(WATCHES, "cancel-reason", |it| {
        let message = &mut it.watched[1].message;
        (message.events, message.canceled) = (Vec::new(), true);
    });
}

#[test]
fn a_healthy_member_expires_leases() {
    is_found(
        "lease-grant 7 ttl=2s\nwait 8s\nlease-time-to-live 7; expect any",
        "expired-late",
        |it| {
            reply(it).body =
                Body::LeaseTimeToLive { id: 7, ttl_s: 1, granted_ttl_s: 2, keys: Vec::new() };
        },
    );
}

#[test]
fn an_external_cluster_gets_remarks_for_errors_and_is_undecided_without_events() {
    let [_, run] = judged(&passing("get k"), |it| {
        it.external = Some(External::default());
        fails("made up")(it)
    });
    assert_eq!(run.verdict, Verdict::Passed);
    assert!(
        run.remarks[0].starts_with("1 request failed for no known reason"),
        "{:?}",
        run.remarks
    );
    let [_, run] = judged(&passing(WATCHES), |it| {
        it.external = Some(External::default());
        it.watched.truncate(1)
    });
    assert!(run.reason.contains("--accept no-answers"), "{}", run.reason);
    assert!(run.remarks[0].starts_with("1 watch stayed silent"), "{:?}", run.remarks);
}

const RESTORES: &str = "lease-grant 7 ttl=2s\nput e v lease=7\nput k a\nsave b\nput k b\nstop n1\n\
    restore n1 wipe from=b bump-revision=100 mark-compacted\nstart n1\nwait 6s\nget k";

#[test]
fn a_restored_cluster_is_held_to_its_snapshot_and_that_to_its_source() {
    is_found(RESTORES, "wrong-reply", spoil_value);
    is_found(RESTORES, "wrong-snapshot", |it| {
        it.restored[0].content.as_mut().unwrap().changes[0].kv.value = Blob::text("w")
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
fn only_declared_keys_hold_lists() {
    let run = passing(
        "txn if mod p = 0 then put p \"[80]\"\ntxn if mod p = 2 then put p \"[443]\"\nget p",
    );
    assert_eq!(
        judged(&run, |it| it.lists.push("p".to_owned()))[0].signature,
        "set-full/lost-element"
    );
}

#[test]
fn a_workload_makes_its_requests_or_says_that_it_did_not() {
    let run = passing("expect n1 ready\nworkload register clients=200 rate=10/s\nrun 10s");
    assert!(run.operations > 80 && run.remarks.is_empty(), "{}", run.operations);
    let run = passing("expect n1 ready\nworkload register clients=1 rate=100000/s\nrun 100ms");
    assert!(run.remarks[0].contains("of 10000 requests"), "{:?}", run.remarks);
}

#[test]
fn the_guide_has_every_cause_of_unknown_answers() {
    for cause in Unknown::ALL {
        let row = format!("| `{}` | {} |", cause.name(), cause.meaning());
        assert!(include_str!("../../judge/README.md").contains(&row), "{row}");
    }
}

#[test]
fn a_timeout_long_before_the_deadline_is_not_the_clients() {
    is_found("put k a\nwait 1s\nget k", "not-serving", |it| {
        last(it).outcome = Some(Outcome::Fail("context deadline exceeded".to_owned()))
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
    let [run, _] = judged(&run, |it| {
        last(it).outcome = Some(Outcome::Fail("context deadline exceeded".to_owned()))
    });
    assert_eq!(run.signature, "answers/false-error");
}

#[test]
fn a_member_without_a_quorum_may_time_out_before_its_client() {
    let text = "option client-timeout=20s\ncluster n1 n2\nstart all\nput k a\ncut n1 | n2\nwait 3s\n\
        put k b via=n1; expect any\ncheck all\n";
    let times_out = |it: &mut History| {
        last(it).outcome = Some(Outcome::Unknown("context deadline exceeded".to_owned()))
    };
    assert_eq!(judged(&simulate(text, 1), times_out).map(|it| it.verdict), [Verdict::Passed; 2]);
}
