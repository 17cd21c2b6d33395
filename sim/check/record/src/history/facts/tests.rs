//! Tests of the facts, on short histories in milliseconds.

use super::*;
use crate::samples::{RecordBuilder, ms};
use crate::{Call, FaultEvent, Outcome, Put, RaftRole, Range, Txn, TxnOp};

const N1: MemberIndex = MemberIndex(0);
const N2: MemberIndex = MemberIndex(1);

fn started() -> RecordBuilder {
    let mut history = RecordBuilder::new(2);
    history.starts(0, &[0, 1], "start all");
    history
}

#[test]
fn facts_follow_the_events_and_are_not_saved() {
    let mut history = started();
    assert_eq!(history.run.history.facts().processes.running(Time::NEVER), [N1, N2].into());
    history.stops(10, &[0], "kill n1");
    assert_eq!(history.run.history.facts().processes.running(Time::NEVER), [N2].into());
    let log = &history.run.history.nemesis_events;
    assert_eq!(serde_json::to_value(log).unwrap(), serde_json::to_value(&log.events).unwrap());
}

#[test]
fn a_restart_within_one_instant_separates_two_processes() {
    let mut history = started();
    let requests = [(0, 1, 5), (0, 8, 12), (1, 8, 12), (0, 15, 16)];
    for (member, invoked, completed) in requests {
        let status = history.invoke(0, member, invoked, Call::Status);
        history.unknown(status, completed);
    }
    history.stops(10, &[0], "kill n1");
    // An event about the whole cluster restarts only the member that it names.
    history.fault_events(10, &[], "heal", vec![FaultEvent::Started(N1)]);
    history.stops(20, &[0], "kill n1");
    let history = history.run.observed.history;
    let processes = &history.facts().processes;
    let serving = Vec::from_iter(history.operations.iter().map(|op| processes.serving(op)));
    assert_eq!(serving, [Some(ms(0)), None, Some(ms(0)), Some(ms(10))]);
    assert!(!processes.is_down(N1, ms(10), ms(11)));
    assert!(!processes.is_down(N1, ms(19), ms(30)));
    assert!(processes.is_down(N1, ms(20), ms(30)));
}

#[test]
fn a_run_is_undisturbed_once_its_faults_are_over_and_the_hosts_that_matter_run() {
    let mut history = started();
    history.begins(10, (0, FaultKind::Pause), &[0], "pause n1");
    history.ends(20, &[0], "resume n1");
    history.stops(30, &[1], "kill n2");
    history.starts(40, &[1], "start n2");
    let facts = history.run.history.facts();
    let since = [5, 15, 25, 35, 45].map(|at| facts.undisturbed_since(ms(at), |_| true));
    assert_eq!(since, [Some(ms(0)), None, Some(ms(20)), None, Some(ms(40))]);
    assert_eq!(facts.undisturbed_since(ms(35), |host| host == N1), Some(ms(20)));
    assert_eq!(Vec::from_iter(facts.disturbances()), [10, 20, 30].map(ms));
}

#[test]
fn a_leadership_ends_when_its_member_steps_down_or_dies() {
    let mut history = started();
    history.raft(10, 0, RaftRole::Leader, 2, 1);
    history.raft(15, 0, RaftRole::Leader, 2, 1);
    history.raft(20, 1, RaftRole::Leader, 3, 2);
    history.raft(25, 0, RaftRole::Follower, 3, 2);
    history.stops(30, &[1], "kill n2");
    let all = history.run.history.facts().leaderships(history.run.raft_states());
    let shown = Vec::from_iter(all.iter().map(|led| (led.member, led.from, led.until)));
    assert_eq!(shown, [(N1, ms(10), ms(25)), (N2, ms(20), ms(30))]);
}

#[test]
fn a_nested_read_is_proposed_but_is_no_write() {
    let txn = |op| Txn { failure: vec![op], ..Txn::default() };
    let classes = |txn| {
        let call = Call::Txn(Box::new(txn));
        [call.is_linearizable_read(), call.is_mutation(), call.is_write(), call.may_put()]
    };
    let read = txn(TxnOp::Range(Range::default()));
    assert_eq!(classes(read.clone()), [true, false, false, false]);
    assert_eq!(classes(txn(TxnOp::Txn(read))), [false, true, false, false]);
    assert_eq!(classes(txn(TxnOp::DeleteRange(Default::default()))), [false, true, true, false]);
    let put = txn(TxnOp::Put(Put::default()));
    assert_eq!(classes(txn(TxnOp::Txn(put))), [false, true, true, true]);
}

#[test]
fn an_outage_that_never_ends_shows_beside_a_longer_one() {
    let mut history = started();
    let summary = |history: &RecordBuilder| {
        let all = outages(&history.run.history.operations, &(ms(0)..ms(9_000)));
        OutageSummary::of(all.into_iter()).map(|all| (all.longest.lasts.as_millis(), all.has_open))
    };
    let slow = history.put(0, 0, "k", "v");
    history.wrote(slow, 3_000, 2);
    for (at, expected) in [(4_000, (3_000, false)), (4_500, (3_000, true))] {
        let refused = history.put(0, at, "k", "v");
        history.end(refused, at + 1, Outcome::Fail(String::new()));
        assert_eq!(summary(&history), Some(expected));
    }
}
