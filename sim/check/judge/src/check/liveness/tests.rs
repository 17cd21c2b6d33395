//! Tests the excuses that only real servers and real time need. Each excuse must be counted, be
//! necessary, and end at its bound. `scenarios/exemptions` does the same for the other excuses.

use detsim_record::{
    AuthCall, Blob, Body, Call, CheckReport, ConcurrencyCall, Event, Exemption, FaultEvent,
    FaultKind, MemberIndex, Outcome, RaftState, Ready, Release, ServerProcess, Watch, WatchMessage,
};
use detsim_spec::errors::{CONNECTION_LOST, STREAM_ENDED};
use detsim_spec::outcomes::TIMED_OUT;

use super::responsiveness::tests::led;
use crate::check::tests::script::{Script, begins, ends, get, kv, put, us};
use crate::check::{self, Checker, Selection};

/// A second, in the microseconds of a script.
const S: u64 = 1_000_000;

/// `happens` adds the cause at a time that is `inside` the excuse's bound, or `outside` it.
fn check(exemption: Exemption, inside: u64, outside: u64, happens: impl Fn(&mut Script, u64)) {
    let judge = |at, withheld| {
        let mut script = led();
        happens(&mut script, at);
        let checkers = [Checker::Recovery, Checker::Responsiveness, Checker::Watch];
        check::all(
            &script.history,
            Some(&script.internals),
            &Selection::of(&checkers).without(withheld),
        )
    };
    let passes = |reports: &[CheckReport]| reports.iter().all(|report| report.findings.is_empty());
    let excused = judge(inside, Vec::new());
    assert!(passes(&excused), "{excused:?}");
    assert!(
        excused.iter().flat_map(|report| &report.waived).any(|it| it.exemption == exemption.name())
    );
    let mut unchecked = excused.iter().flat_map(|report| &report.not_checked);
    assert!(unchecked.any(|it| it.text.contains(exemption.name())), "it is not listed");
    assert!(!passes(&judge(inside, vec![exemption])), "it is not needed");
    assert!(!passes(&judge(outside, Vec::new())), "it goes beyond its bound");
}

#[test]
fn a_busy_harness_excuses_the_timeouts_that_it_overlaps() {
    check(Exemption::BusyHarness, 31 * S, 33 * S, |script, at| {
        let read = script.invoke(30 * S, get("a"));
        script.fail(read, 32 * S, TIMED_OUT);
        script.history.harness_busy.push((us(at), us(at + 1)));
    });
}

#[test]
fn a_stalled_leader_excuses_forwarded_lease_requests_until_it_serves_again() {
    check(Exemption::SlowProcessor, 35 * S, 30 * S + 10, |script, at| {
        let release = Release::parse("3.7.5");
        let etcd = ServerProcess { member: MemberIndex(1), release, ..Default::default() };
        script.history.processes.push(etcd);
        script.nemesis_event(29 * S, 0, &[begins(1, FaultKind::Stall, 0)]);
        script.nemesis_event(30 * S, 0, &[ends(1)]);
        let write = script.invoke_at(1, 30 * S + 1, put("a", "1"));
        script.answer(write, 30 * S + 2, 2, Body::Put { prev_kv: None });
        let asked = script.invoke_at(1, 30 * S + 20, Call::LeaseTimeToLive { id: 7, keys: false });
        script.fail(asked, 33 * S, TIMED_OUT);
        script.put(at, at + 1, "a", "2", 3);
    });
}

#[test]
fn a_snapshot_excuses_a_proposal_that_it_overtakes_within_a_round() {
    check(Exemption::OvertakenProposal, 31 * S, 36 * S, |script, at| {
        let write = script.invoke(30 * S, put("a", "1"));
        script.end(write, 37 * S, Outcome::Unknown("etcdserver: request timed out".to_owned()));
        script.internals.installs.push((MemberIndex(0), us(at)));
    });
}

#[test]
fn a_burst_of_proposals_may_be_dropped_only_just_after_a_start() {
    let burst = |script: &mut Script, at, count, member| {
        let started = us(30 * S);
        let process = ServerProcess { member: MemberIndex(member), started, ..Default::default() };
        script.history.processes.push(process);
        for _ in 0..count {
            let write = script.invoke_at(member, at, put("a", "1"));
            script.answer(write, at + 1, 2, Body::Put { prev_kv: None });
        }
        let lost = script.invoke_at(member, at + 2, put("a", "2"));
        script.end(lost, 37 * S, Outcome::Unknown("etcdserver: request timed out".to_owned()));
    };
    let (starting, soon) = (Exemption::Starting, 30 * S + S / 10);
    check(starting, soon, 31 * S, |script, at| burst(script, at, 32, 1));
    check(starting, 32, 8, |script, count| burst(script, soon, count, 1));
    // Member 0 leads, and so forwards nothing.
    check(starting, 1, 0, |script, member| burst(script, soon, 32, member as usize));
}

#[test]
fn two_batches_of_watchers_may_wait_for_twice_fourteen_rounds() {
    check(Exemption::WatcherLimit, 32 * S + S / 2, 33 * S, |script, at| {
        script.history.settings.watchers_per_sync = 1;
        for _ in 0..2 {
            let watch = script.invoke(30 * S, Call::Watch(Watch::default()));
            script.watched(
                watch,
                at,
                WatchMessage { created: true, revision: 1, ..WatchMessage::default() },
            );
        }
    });
}

#[test]
fn a_pause_delays_a_watch_from_a_past_revision_for_its_length_again() {
    check(Exemption::Paused, 44 * S, 48 * S, |script, at| {
        let release = Release::parse("3.7.5");
        script.history.processes.push(ServerProcess { release, ..Default::default() });
        script.nemesis_event(20 * S, 0, &[begins(1, FaultKind::Pause, 0)]);
        script.nemesis_event(32 * S, 0, &[ends(1)]);
        let watch = Call::Watch(Watch { start_revision: 1, ..Watch::default() });
        let watch = script.invoke(40 * S, watch);
        let created = WatchMessage { created: true, revision: 1, ..WatchMessage::default() };
        script.watched(watch, at, created);
    });
}

#[test]
fn a_compaction_excuses_the_end_of_an_observer_that_it_precedes() {
    check(Exemption::CompactedObserver, 31 * S, 33 * S, |script, at| {
        let observe = ConcurrencyCall::Observe { name: Blob::default() };
        let observer = script.invoke(30 * S, Call::Concurrency(Box::new(observe)));
        script.ok(at, at + 1, Call::Compact { revision: 6, physical: false }, 6, Body::Compact);
        script.fail(observer, 32 * S, STREAM_ENDED);
    });
}

#[test]
fn only_an_observer_that_may_lack_permissions_is_ended_without_an_error() {
    for (user, is_enabled, token_ttl_s, passes) in [
        ("anna", true, 300, true),
        ("root", true, 300, false),
        ("root", true, 2, true),
        ("boss", true, 300, false),
        ("anna", false, 300, false),
    ] {
        let mut script = led();
        script.history.settings.auth_token_ttl_s = token_ttl_s;
        let mut calls = vec![AuthCall::RoleAdd { role: "root".to_owned() }];
        for (user, is_root) in [("root", true), ("boss", true), ("anna", false)] {
            let [user, role, password] = [user, "root", "secret"].map(str::to_owned);
            calls.push(AuthCall::UserAdd { user: user.clone(), password });
            calls.extend(is_root.then_some(AuthCall::UserGrant { user, role }));
        }
        calls.extend(is_enabled.then_some(AuthCall::Enable));
        for (at, call) in (28 * S..).step_by(2).zip(calls) {
            script.ok(at, at + 1, Call::Auth(Box::new(call)), 1, Body::Auth);
        }
        let login = Call::Authenticate { user: user.to_owned(), password: "secret".to_owned() };
        script.ok(29 * S, 29 * S + 1, login, 1, Body::Authenticated { token: "t.1".to_owned() });
        let observe = ConcurrencyCall::Observe { name: Blob::default() };
        let observer = script.invoke(30 * S, Call::Concurrency(Box::new(observe)));
        script.fail(observer, 32 * S, STREAM_ENDED);
        let selection = Selection::of(&[Checker::Recovery]);
        let reports = check::all(&script.history, Some(&script.internals), &selection);
        assert_eq!(reports.iter().all(|report| report.findings.is_empty()), passes, "{user}");
    }
}

#[test]
fn a_dead_connection_excuses_the_later_requests_that_break_off_with_it() {
    check(Exemption::DeadConnection, 40 * S, 40 * S + 1, |script, at| {
        let watch = Call::Watch(Watch { key: Blob::text("a"), ..Watch::default() });
        let open = script.invoke(30 * S, watch);
        script.watched(
            open,
            30 * S + 1,
            WatchMessage { created: true, revision: 1, ..Default::default() },
        );
        script.history.tcp_timeouts.push((us(31 * S), MemberIndex(0)));
        script.fail(open, 40 * S, CONNECTION_LOST);
        let later = script.invoke(40 * S - 10, get("a"));
        script.fail(later, at, CONNECTION_LOST);
    });
}

#[test]
fn a_watch_that_is_sent_to_a_stopped_member_waits_for_the_next_attempt_to_connect() {
    let member = MemberIndex(1);
    let is_found = |confirmed| {
        let mut script = led();
        script.nemesis_event(10 * S, 1, &[FaultEvent::Ended(member)]);
        script.nemesis_event(20 * S, 1, &[FaultEvent::Started(member)]);
        let following =
            RaftState { at: us(20 * S + 1), incarnation: 1, ..script.internals.raft[1] };
        script.internals.raft.push(following);
        script.internals.ready.push(Ready { at: following.at, member });
        let watch = script.invoke_at(1, 19 * S, Call::Watch(Watch::default()));
        script.watched(
            watch,
            confirmed,
            WatchMessage { created: true, revision: 1, ..Default::default() },
        );
        let report =
            check::all(&script.history, Some(&script.internals), &Selection::of(&[Checker::Watch]))
                .remove(0);
        report.findings.iter().any(|finding| finding.rule.name() == "undelivered")
    };
    assert_eq!([30 * S, 50 * S].map(is_found), [false, true]);
}

#[test]
fn a_later_watch_does_not_show_that_a_shared_stream_was_alive() {
    check(Exemption::DeadConnection, 31 * S, 29 * S, |script, at| {
        let watch = || Call::Watch(Watch { key: Blob::text("a"), stream: 1, ..Watch::default() });
        let created = || WatchMessage { created: true, revision: 1, ..Default::default() };
        script.history.tcp_timeouts.push((us(at), MemberIndex(0)));
        let earlier = script.invoke(30 * S, watch());
        script.watched(earlier, 30 * S + 1, created());
        script.invoke(40 * S, watch());
        let later = script.invoke(41 * S, watch());
        script.watched(later, 41 * S + 1, created());
    });
}

#[test]
fn the_last_fragment_of_a_response_is_due_like_an_event() {
    let is_found = |fragment| {
        let mut script = led();
        let watch = Watch { key: Blob::text("a"), fragment: true, ..Watch::default() };
        let watch = script.invoke(30 * S, Call::Watch(watch));
        let created = WatchMessage { created: true, revision: 1, ..Default::default() };
        script.watched(watch, 30 * S + 1, created);
        script.put(31 * S, 31 * S + 1, "a", "1", 2);
        let event = Event { is_delete: false, kv: kv("a", "1", 2, 2, 1), prev_kv: None };
        let events = vec![event];
        let message = WatchMessage { revision: 2, events, fragment, ..Default::default() };
        script.watched(watch, 31 * S + 2, message);
        script.history.ended = us(50 * S);
        let selection = Selection::of(&[Checker::Watch]);
        !check::all(&script.history, Some(&script.internals), &selection)[0].findings.is_empty()
    };
    assert_eq!([false, true].map(is_found), [false, true]);
}
