//! Tests that every checker is needed. For each one, this file has a falsified record that no other
//! checker catches. A new checker does not compile without such a record.

use std::collections::BTreeSet;
use std::time::Duration;

use detsim::run::{Registry, judge};
use detsim_record::{
    App, Assertion, AssertionKind, Blob, Body, Checker, Claim, Command, MemberIndex, Outcome,
    ProcessExit, RunRecord, Time, TimedClaim,
};

use crate::answers::{fails, last, passing, reply, spoil_value};

/// Changes a field in the answer to the scenario's last request.
macro_rules! edit {
    ($body:pat => $change:expr) => {
        |run| match &mut reply(&mut run.history).body {
            $body => $change,
            other => panic!("the last answer is {other:?}"),
        }
    };
}

/// The statements of a run that passes, and a change to its record that only this checker notices.
fn wrong_record(checker: Checker) -> (&'static str, fn(&mut RunRecord)) {
    match checker {
        Checker::Linearizability => ("put k a\nget k", |run| spoil_value(&mut run.history)),
        Checker::Reads => ("put k a\nget k serializable", |run| spoil_value(&mut run.history)),
        Checker::Log => ("put k a", |run| {
            for entry in &mut run.internals.committed {
                if let Command::Attributes { name, .. } = &mut entry.command {
                    name.push('0');
                }
            }
        }),
        Checker::Watch => ("watch k as=w\nwait 1s\nput k a", |run| {
            run.history.watched[1].message.events[0].kv.value = Blob::text("b");
        }),
        Checker::Leases => (
            "lease-grant 7 ttl=60s\nlease-time-to-live 7",
            edit!(Body::LeaseTimeToLive { ttl_s, .. } => *ttl_s = 20),
        ),
        Checker::Headers => ("put k a\nput k b\nget k serializable", |run| {
            let older = reply(&mut passing("put k a\nget k serializable").history).clone();
            *reply(&mut run.history) = older;
        }),
        Checker::Answers => ("put k a\nhash", |run| fails("member not found")(&mut run.history)),
        Checker::Authorization => {
            ("role add r\nrole list", edit!(Body::Names(names) => names.clear()))
        }
        Checker::Replicas => ("put k a", |run| run.internals.samples[0].leases.push((7, 60))),
        Checker::Recovery => ("put k a\nwait 20s\nget k", |run| {
            last(&mut run.history).outcome = Some(Outcome::Fail("connection lost".to_owned()));
        }),
        Checker::Responsiveness => ("wait 20s\nget k\nwait 60s", |run| {
            let read = last(&mut run.history);
            read.completed = read.completed.after(Duration::from_secs(50));
        }),
        Checker::Raft => ("put k a", |run| {
            let state = run.internals.raft.last_mut().expect("n1 has started");
            state.commit = state.last_index + 1;
        }),
        Checker::Membership => (
            "put k a\nmember-list",
            edit!(Body::Members { members, .. } => members[0].peer_urls[0].push('0')),
        ),
        Checker::Resources => ("wait 5s", |run| {
            run.internals.measured.last_mut().expect("n1 was measured").without_room = 1;
        }),
        Checker::Flags => ("put k a", |run| run.internals.flags[0].max_request_bytes = 1),
        Checker::Restores => (
            "put k a\nsave b\nkill n1\nrestore n1 wipe from=b token=other\nstart n1\nget k",
            |run| {
                let content = run.history.restored[0].content.as_mut().expect("it is recorded");
                content.changes = Vec::new().into();
            },
        ),
        Checker::Monitoring => ("put k a\nput k b\nhttp /metrics", |run| {
            let older = reply(&mut passing("put k a\nhttp /metrics").history).clone();
            *reply(&mut run.history) = older;
        }),
        Checker::Process => ("put k a", add_panic),
        Checker::App => ("put k a", add_failed_assertion),
    }
}

fn add_panic(run: &mut RunRecord) {
    run.observed.history.exits.push(ProcessExit {
        at: run.observed.history.ended,
        member: MemberIndex(0),
        code: 2,
        reason: "index out of range".to_owned(),
        panicked: true,
        ..ProcessExit::default()
    });
}

fn add_failed_assertion(run: &mut RunRecord) {
    let claim = Claim::Assertion(Box::new(Assertion {
        kind: AssertionKind::Always,
        message: "the balance is not negative".to_owned(),
        holds: Some(false),
        location: String::new(),
        details: String::new(),
    }));
    let claims = vec![TimedClaim { earliest: Time::ZERO, latest: Time::ZERO, claim }];
    run.observed.history.apps.push(App { claims, ..App::default() });
}

#[test]
fn each_checker_catches_a_wrong_record_that_no_other_does() {
    let mut problems = Vec::new();
    for &checker in Checker::ALL {
        let (statements, falsify) = wrong_record(checker);
        let mut run = passing(statements);
        falsify(&mut run);
        let findings = judge(&Registry::BUILT_IN, run.observed).findings;
        let catchers =
            BTreeSet::from_iter(findings.iter().map(|finding| finding.rule.checker_name()));
        if catchers != BTreeSet::from([checker.name()]) {
            problems.push(format!("the record for {checker:?} has the findings {findings:?}"));
        }
    }
    assert!(problems.is_empty(), "{problems:#?}");
}
