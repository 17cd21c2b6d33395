//! Tests of the recovery checker, on clusters that do and do not recover.

use detsim_record::{
    Alarm, AlarmEntry, Applied, Blob, Body, Call, Command, Committed, ConcurrencyCall, Operation,
    Severity,
};
use detsim_spec::outcomes::NO_SPACE;

use super::*;
use crate::check::liveness::responsiveness;
use crate::check::tests::script::{Script, get, put, us};

fn check(history: &History, internals: Option<&Internals>) -> CheckReport {
    super::check(history, internals, &Health::of(history, internals, &[]))
}

/// A history whose faults are healed at 1 ms. Recovery is due at 2 ms, and the run ends at 4 ms.
fn healed() -> Script {
    let mut script = Script::new();
    script.history.settings.recovery_within_ms = 1;
    script.history.healed = Some(us(1_000));
    script.history.survivors = vec![MemberIndex(0), MemberIndex(1)];
    script.history.ended = us(4_000);
    script
}

fn report(script: &Script) -> CheckReport {
    check(&script.history, Some(&script.internals))
}

fn rules(script: &Script) -> Vec<String> {
    let findings = report(script).findings;
    assert!(findings.iter().all(|finding| finding.severity == Severity::Liveness));
    findings.into_iter().map(|finding| finding.rule.name().to_owned()).collect()
}

fn state(at: u64, member: usize, term: u64, role: RaftRole) -> RaftState {
    RaftState {
        at: us(at),
        cluster: 1,
        member: MemberIndex(member),
        identity: 1,
        incarnation: 0,
        term,
        vote: 0,
        role,
        leader: 0,
        commit: 0,
        last_index: 0,
    }
}

fn led() -> Script {
    let mut script = healed();
    script.internals.raft = vec![state(10, 0, 2, RaftRole::Leader)];
    script
}

#[test]
fn recovery_is_not_checked_without_healing_or_enough_time() {
    let mut script = healed();
    script.history.healed = None;
    assert!(report(&script).not_checked[0].text.starts_with("recovery: the run did not end with"));
    let mut script = healed();
    script.history.ended = us(1_500);
    assert!(report(&script).not_checked[0].text.starts_with("recovery: the run ended 0 ms after"));
}

#[test]
fn a_period_that_ends_early_says_what_it_left_unchecked() {
    let mut script = led();
    script.history.ended = us(1_500);
    let members = script.history.survivors.clone();
    script.history.waits =
        vec![Wait { what: Awaited::Service, members, from: us(1_100), until: us(1_400) }];
    assert_eq!(rules(&script), Vec::<String>::new());
    let skipped = report(&script).not_checked;
    assert_eq!(skipped.iter().filter(|line| line.text.contains("catches up")).count(), 2);
    assert_eq!(
        detsim_record::words::texts(&check(&script.history, None).not_checked),
        [NO_INTERNALS]
    );
}

#[test]
fn operations_through_survivors_succeed_once_recovery_is_due() {
    let mut script = led();
    for (member, invoked, is_bad) in
        [(0, 1_500, false), (2, 2_500, false), (0, 2_500, true), (1, 2_600, false)]
    {
        let op = script.invoke_at(member, invoked, get("a"));
        if member == 1 {
            script.answer(op, invoked + 1, 1, crate::check::tests::script::found_one(None));
        } else {
            script.fail(op, invoked + 1, "etcdserver: request timed out");
        }
        let expected: &[&str] = if is_bad || member == 1 { &["not-serving"] } else { &[] };
        assert_eq!(rules(&script), expected, "member {member} at {invoked}");
    }
}

#[test]
fn recovery_is_checked_in_every_quiet_period() {
    let mut script = led();
    (script.history.healed, script.history.ended) = (Some(us(6_000)), us(9_000));
    let op = script.invoke(2_500, get("a"));
    script.fail(op, 3_000, "etcdserver: request timed out");
    assert!(rules(&script).is_empty(), "no quiet period was recorded then");
    let period =
        QuietPeriod { healed: us(1_000), until: us(4_000), survivors: vec![MemberIndex(0)] };
    script.history.quiet_periods = vec![period.clone()];
    assert_eq!(rules(&script), ["not-serving"]);
    assert_eq!(report(&script).obligations["no-leader"].checked, 2);
    script.internals.raft.push(state(11, 1, 2, RaftRole::Leader));
    script.history.quiet_periods = vec![QuietPeriod { survivors: vec![MemberIndex(1)], ..period }];
    assert!(rules(&script).is_empty(), "the member owed nothing then");
}

#[test]
fn a_quota_error_is_excused_only_if_puts_may_have_filled_the_database() {
    let rules_of = |value: usize, quota: u64| {
        let mut script = led();
        script.history.settings.quota_bytes = quota;
        script.put(10, 20, "a", &"x".repeat(value), 2);
        for member in [0, 1] {
            let op = script.invoke_at(member, 2_500, put("a", &"x".repeat(2_000)));
            script.fail(op, 2_501, NO_SPACE);
        }
        let exempted = report(&script).obligations["not-serving"].exempted.get("quota").copied();
        (rules(&script).len(), exempted.unwrap_or(0))
    };
    assert_eq!(rules_of(8_000, 10_000), (0, 2));
    assert_eq!(rules_of(3_000, 10_000), (2, 0), "what is refused fills nothing");
    assert_eq!(rules_of(3_000, 9_000), (0, 2), "but it must fit");
    assert_eq!(rules_of(8_000, 2 << 30), (2, 0));
}

#[test]
fn a_put_that_does_not_fit_excuses_quota_errors_only_until_its_alarm_is_disarmed() {
    let findings = |is_disarmed: bool| {
        let mut script = led();
        script.history.settings.quota_bytes = 10_000;
        let large = script.invoke_at(0, 10, put("a", &"x".repeat(20_000)));
        script.fail(large, 20, NO_SPACE);
        if is_disarmed {
            let full = AlarmEntry { member: 1, alarm: Alarm::NoSpace };
            script.ok(90, 91, Call::AlarmList, 1, Body::Alarms(vec![full]));
            script.ok(92, 93, Call::AlarmDisarm(full), 1, Body::Alarms(vec![full]));
        }
        for member in [0, 1] {
            let op = script.invoke_at(member, 2_500, put("a", "z"));
            script.fail(op, 2_501, NO_SPACE);
        }
        rules(&script).len()
    };
    assert_eq!((findings(false), findings(true)), (0, 2));
}

#[test]
fn reclaimed_space_does_not_excuse_a_quota_error() {
    let findings = |change: &dyn Fn(&mut Script)| {
        let mut script = led();
        script.history.settings.quota_bytes = 10_000;
        script.put(10, 20, "a", &"x".repeat(8_000), 2);
        script.put(30, 40, "a", "y", 3);
        let compact = Call::Compact { revision: 3, physical: true };
        script.ok(50, 60, compact, 3, Body::Compact);
        for member in 0..3 {
            let op = script.invoke_at(member, 70, Call::Defragment);
            script.answer(op, 80, 3, Body::Defragment);
        }
        let full = AlarmEntry { member: 1, alarm: Alarm::NoSpace };
        script.ok(90, 91, Call::AlarmList, 3, Body::Alarms(vec![full]));
        script.ok(92, 93, Call::AlarmDisarm(full), 3, Body::Alarms(vec![full]));
        for member in [0, 1] {
            let op = script.invoke_at(member, 2_500, put("a", "z"));
            script.fail(op, 2_501, NO_SPACE);
        }
        change(&mut script);
        rules(&script).len()
    };
    assert_eq!(findings(&|_| {}), 2);
    let without = |gone: &dyn Fn(&Operation) -> bool| {
        findings(&|script| {
            let index = script.history.operations.iter().position(gone).expect("it is there");
            script.history.operations[index].outcome = None;
            script.history.operations[index].invoked = us(3_900);
        })
    };
    assert_eq!(without(&|it| matches!(it.call, Call::Compact { .. })), 0);
    assert_eq!(without(&|it| it.call == Call::Defragment && it.member == MemberIndex(2)), 0);
    assert_eq!(without(&|it| matches!(it.call, Call::AlarmDisarm(_))), 0);
    // A snapshot replaced the member's file with the sender's.
    let applied = |at: u64, index: u64| Applied {
        at: us(at),
        cluster: 1,
        member: MemberIndex(2),
        incarnation: 0,
        index,
        term: 2,
        revision: 3,
        digest: 0,
    };
    let installed = |script: &mut Script| {
        script.internals.applied = vec![applied(50, 3), applied(75, 9)];
    };
    assert_eq!(findings(&installed), 0);
    // Later writes count.
    let written = |script: &mut Script| {
        script.put(100, 110, "b", &"x".repeat(8_000), 4);
    };
    assert_eq!(findings(&written), 0);
}

#[test]
fn a_timeout_is_a_failure_if_the_client_has_waited_as_long_as_the_call_may_take() {
    let compact = |physical| Call::Compact { revision: 3, physical };
    for (call, waited_ms, expected) in [
        (compact(false), 1, 0),
        (compact(false), 500, 1),
        (compact(true), 500, 0),
        (compact(true), 5_000, 1),
        (Call::Status, 500, 1),
    ] {
        let mut script = led();
        (script.history.settings.recovery_within_ms, script.history.ended) =
            (10_000, us(20_000_000));
        let op = script.invoke(11_000_000, call.clone());
        script.unknown(op, 11_000_000 + waited_ms * 1_000);
        assert_eq!(rules(&script), vec!["not-serving"; expected], "{call:?} for {waited_ms} ms");
    }
}

#[test]
fn there_must_be_a_leader() {
    assert_eq!(rules(&led()), Vec::<String>::new());
    let mut script = led();
    script.internals.raft.push(state(1_900, 0, 3, RaftRole::Candidate));
    assert_eq!(rules(&script), ["no-leader"]);
    script.internals.raft.push(state(3_900, 1, 4, RaftRole::Leader));
    assert_eq!(rules(&script), Vec::<String>::new());
}

#[test]
fn the_leader_need_not_be_a_survivor() {
    let mut script = led();
    script.internals.raft = vec![RaftState { leader: 7, ..state(10, 0, 2, RaftRole::Follower) }];
    assert_eq!(rules(&script), Vec::<String>::new());
    script.internals.raft.push(state(1_900, 0, 2, RaftRole::Follower));
    assert_eq!(rules(&script), ["no-leader"]);
}

#[test]
fn an_election_storm_is_reported() {
    let mut script = led();
    for term in 3..=6 {
        script.internals.raft.push(state(2_000 + term, 1, term, RaftRole::Candidate));
    }
    assert_eq!(rules(&script), ["election-storm"]);
}

#[test]
fn survivors_catch_up() {
    let mut script = led();
    script.entry(2_500, Command::TermStart, None);
    let applied = |member| Applied {
        at: us(2_500),
        cluster: 1,
        member,
        incarnation: 0,
        index: 1,
        term: 2,
        revision: 1,
        digest: 0,
    };
    script.internals.applied = vec![applied(MemberIndex(0))];
    assert_eq!(rules(&script), ["lagging"]);
    script.internals.applied.push(applied(MemberIndex(1)));
    assert_eq!(rules(&script), Vec::<String>::new());
    let late = Committed { at: us(3_500), index: 2, ..script.internals.committed[0].clone() };
    script.internals.committed.push(late);
    assert_eq!(rules(&script), Vec::<String>::new());
}

#[test]
fn only_a_compaction_beyond_its_first_revision_ends_an_observer() {
    const ENDED: &str = "the stream ended without an answer";
    for (revision, at, text, is_found) in [
        (6, 1_100, ENDED, false),
        (5, 1_100, ENDED, true),
        (6, 1_300, ENDED, true),
        (6, 1_100, "etcdserver: no leader", true),
    ] {
        for is_automatic in [false, true] {
            let mut script = responsiveness::tests::led();
            script.internals.is_inferred = true;
            script.put(1, 2, "a", "1", 5);
            let observe = ConcurrencyCall::Observe { name: Blob::default() };
            let op = script.invoke(10_000_000, Call::Concurrency(Box::new(observe)));
            let (compact, at) = (Call::Compact { revision, physical: false }, at * 10_000);
            if is_automatic {
                script.entry(at, Command::Client(compact), None);
            } else {
                script.ok(at, at + 1, compact, 6, Body::Compact);
            }
            script.fail(op, 12_000_000, text);
            assert_eq!(!rules(&script).is_empty(), is_found, "{text} with {revision} at {at}");
        }
    }
}
