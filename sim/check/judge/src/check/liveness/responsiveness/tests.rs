//! Tests that hanging requests are reported, except under the conditions that excuse them.

use std::time::Duration;

use detsim_record::samples::indices;
use detsim_record::{
    Blob, Body, Call, DeleteRange, Fault, FaultEvent, FaultKind, MemberIndex, NemesisEvent, OpId,
    ProcessExit, RaftEvent, RaftFact, RaftRole, RaftState, Ready, Time, Txn, TxnOp,
};

use super::*;
use crate::check::tests::script::{Script, get, put, us};

fn check(history: &History, internals: Option<&Internals>) -> CheckReport {
    super::check(history, internals, &Health::of(history, internals, &[]))
}

/// An election timeout is 100 ms here: a leader counts as working a second after its election, and
/// requests are answered within 2.3 s. All times are in milliseconds.
pub(crate) fn led() -> Script {
    let mut script = Script::new();
    script.history.settings.election_timeout_ms = 100;
    let started = MemberIndex::below(3).map(FaultEvent::Started).collect();
    change(&mut script, 0, started);
    for member in 0..3 {
        let event = RaftEvent::Configured { index: 3, voters: vec![1, 2, 3], learners: Vec::new() };
        script.internals.facts.push(RaftFact {
            at: ms(1),
            cluster: 1,
            member: MemberIndex(member),
            identity: member as u64 + 1,
            incarnation: 0,
            event,
        });
        follow(&mut script, 2, member, 1);
        script.internals.ready.push(Ready { at: ms(3), member: MemberIndex(member) });
    }
    script.history.ended = ms(60_000);
    script
}

fn ms(at: u64) -> Time {
    us(at * 1_000)
}

/// A request to the second member that fails `after` milliseconds later.
fn fails(script: &mut Script, at: u64, call: Call, after: u64) -> OpId {
    let op = script.invoke_at(1, at * 1_000, call);
    script.fail(op, (at + after) * 1_000, "context deadline exceeded");
    script.history.ended = ms(60_000);
    op
}

fn change(script: &mut Script, at: u64, fault_events: Vec<FaultEvent>) {
    let what = "something happens".to_owned();
    script.history.nemesis_events.push(NemesisEvent {
        at: ms(at),
        members: Vec::new(),
        what,
        fault_events,
    });
}

/// Records a member's leader in term 2, which may be the member itself.
fn follow(script: &mut Script, at: u64, member: usize, leader: u64) {
    let identity = member as u64 + 1;
    let role = if identity == leader { RaftRole::Leader } else { RaftRole::Follower };
    script.internals.raft.push(RaftState {
        at: ms(at),
        cluster: 1,
        member: MemberIndex(member),
        identity,
        incarnation: 0,
        term: 2,
        vote: leader,
        role,
        leader,
        commit: 3,
        last_index: 3,
    });
}

fn fault(kind: FaultKind, members: &[usize], links: &[(LinkEnd, LinkEnd)]) -> Fault {
    Fault { id: 0, kind, members: indices(members), links: links.to_vec(), rate_ppm: None }
}

type LinkEnd = Option<MemberIndex>;

fn rules(script: &Script) -> Vec<String> {
    let report = check(&script.history, Some(&script.internals));
    report.findings.into_iter().map(|finding| finding.rule.name().to_owned()).collect()
}

/// Whether an unanswered read on the second member is reported.
fn hangs(script: &mut Script) -> bool {
    script.invoke_at(1, 20_000_000, get("a"));
    script.history.ended = ms(60_000);
    rules(script) == ["hangs"]
}

#[test]
fn an_unanswered_request_is_reported() {
    assert!(hangs(&mut led()));
    let mut script = led();
    fails(&mut script, 20_000, get("a"), 2_200);
    let late = fails(&mut script, 30_000, get("a"), 2_400);
    let report = check(&script.history, Some(&script.internals));
    assert_eq!(report.findings.len(), 1, "{report:?}");
    assert_eq!(report.findings[0].operations, [late]);
}

#[test]
fn reads_and_deletes_must_work_over_quota() {
    let mut script = led();
    let txn = |success| Call::Txn(Box::new(Txn { success, ..Txn::default() }));
    let Call::Put(written) = put("a", "1") else { unreachable!() };
    let calls = [
        put("a", "1"),
        txn(vec![TxnOp::Put(written)]),
        txn(vec![TxnOp::DeleteRange(DeleteRange { key: Blob::text("a"), ..Default::default() })]),
        get("a"),
    ];
    for (at, call) in (20..).zip(calls) {
        let op = script.invoke(at * 1_000_000, call);
        script.fail(op, at * 1_000_000 + 1, "etcdserver: mvcc: database space exceeded");
    }
    assert_eq!(rules(&script), ["false-refusal", "false-refusal"]);
}

#[test]
fn an_early_client_timeout_is_not_a_hang() {
    let mut script = led();
    fails(&mut script, 20_000, get("a"), 1_000);
    assert_eq!(rules(&script), Vec::<String>::new());
}

#[test]
fn deadlines_start_once_the_leader_settles_and_allow_for_lost_proposals() {
    let mut script = led();
    fails(&mut script, 500, get("a"), 2_700);
    fails(&mut script, 500, put("a", "1"), 7_700);
    assert_eq!(rules(&script), Vec::<String>::new());
    fails(&mut script, 500, put("a", "1"), 7_900);
    assert_eq!(rules(&script), ["hangs"], "but they do not wait for ever");
    fails(&mut script, 500, get("a"), 2_900);
    assert_eq!(rules(&script), ["hangs", "hangs"]);
}

#[test]
fn a_member_that_is_not_ready_need_not_answer() {
    let mut script = led();
    script.internals.ready.clear();
    assert!(!hangs(&mut script));
}

#[test]
fn only_faults_on_the_request_path_excuse_a_hang() {
    let cut = |one: LinkEnd, other: LinkEnd| fault(FaultKind::Partition, &[], &[(one, other)]);
    let of = |member: usize| fault(FaultKind::Disk, &[member], &[]);
    for (fault, is_found) in [
        (of(2), true),
        (of(0), false),
        (of(1), false),
        (cut(Some(MemberIndex(2)), Some(MemberIndex(0))), true),
        (cut(Some(MemberIndex(0)), Some(MemberIndex(1))), false),
        (cut(None, Some(MemberIndex(1))), false),
        (cut(None, Some(MemberIndex(2))), true),
    ] {
        let mut script = led();
        change(&mut script, 15_000, vec![FaultEvent::Begins(fault.clone())]);
        assert_eq!(hangs(&mut script), is_found, "{fault:?}");
        let mut script = led();
        change(&mut script, 15_000, vec![FaultEvent::Begins(fault)]);
        let ends = FaultEvent::ends(0, Default::default());
        change(&mut script, 16_000, vec![ends]);
        assert!(hangs(&mut script), "it is over");
    }
}

/// TCP retransmits with exponential backoff.
#[test]
fn a_cut_lingers_for_as_long_again_as_it_lasted() {
    for (lasted, after, is_found) in
        [(8_000, 2_000, false), (8_000, 10_000, true), (500, 2_000, true)]
    {
        let mut script = led();
        let cut = fault(FaultKind::Partition, &[], &[(None, Some(MemberIndex(1)))]);
        change(&mut script, 15_000 - lasted, vec![FaultEvent::Begins(cut)]);
        let ends = FaultEvent::ends(0, Default::default());
        change(&mut script, 15_000, vec![ends]);
        fails(&mut script, 15_000 + after, get("a"), 2_400);
        assert_eq!(!rules(&script).is_empty(), is_found, "{after} ms after a cut of {lasted} ms");
    }
}

#[test]
fn a_slow_disk_lingers_until_its_pending_operations_finish() {
    for (felt, is_found) in [(None, true), (Some(17_000), true), (Some(59_000), false)] {
        let mut script = led();
        let slow = fault(FaultKind::Disk, &[1], &[]);
        change(&mut script, 14_000, vec![FaultEvent::Begins(slow)]);
        let felt_until = felt.map(|at| Time::ZERO.after(Duration::from_millis(at)));
        let ends = FaultEvent::Ends { fault: 0, felt_until, effect: Default::default() };
        change(&mut script, 15_000, vec![ends]);
        assert_eq!(hangs(&mut script), is_found, "{felt:?}");
    }
}

#[test]
fn a_leader_without_a_majority_does_not_work() {
    let mut script = led();
    change(&mut script, 15_000, vec![FaultEvent::Ended(MemberIndex(2))]);
    assert!(hangs(&mut script));
    let mut script = led();
    change(&mut script, 15_000, vec![FaultEvent::Ended(MemberIndex(2))]);
    follow(&mut script, 16_000, 0, 0);
    assert!(!hangs(&mut script));
}

#[test]
fn a_reset_restarts_the_wait_only_of_members_that_need_the_link() {
    for (peer, is_found) in [(1, false), (2, true)] {
        let mut script = led();
        let reset =
            fault(FaultKind::Connection, &[], &[(Some(MemberIndex(peer)), Some(MemberIndex(0)))]);
        for at in (21_000..60_000).step_by(2_000) {
            let happens = FaultEvent::Happens { fault: reset.clone(), effect: Default::default() };
            change(&mut script, at, vec![happens]);
        }
        assert_eq!(hangs(&mut script), is_found, "{peer}");
    }
}

#[test]
fn maintenance_and_faults_that_delay_nothing_excuse_no_hang() {
    let mut script = led();
    for at in (21_000..58_000).step_by(2_000) {
        fails(&mut script, at, Call::Defragment, 1);
    }
    for (id, kind) in (0..).zip([FaultKind::Clock, FaultKind::DiskError, FaultKind::Damage]) {
        change(
            &mut script,
            15_000,
            vec![FaultEvent::Begins(Fault { id, ..fault(kind, &[1], &[]) })],
        );
    }
    assert!(hangs(&mut script));
}

#[test]
fn only_a_large_request_is_too_large() {
    for (bytes, expected) in [(2, 1), (1_000, 0)] {
        let mut script = led();
        script.history.settings.max_request_bytes = 1_024;
        let op = script.invoke(20, put("a", &"x".repeat(bytes)));
        script.fail(op, 21, TOO_LARGE);
        assert_eq!(rules(&script), vec!["false-refusal"; expected]);
    }
}

#[test]
fn a_half_open_client_connection_excuses_a_hang() {
    let lost = |links: (LinkEnd, LinkEnd)| {
        let fault = fault(FaultKind::HalfOpen, &[], &[links]);
        let mut script = led();
        change(
            &mut script,
            20_100,
            vec![FaultEvent::Happens { fault, effect: Default::default() }],
        );
        fails(&mut script, 20_000, get("a"), 5_000);
        rules(&script).is_empty()
    };
    assert!(
        lost((None, Some(MemberIndex(1))))
            && !lost((None, Some(MemberIndex(2))))
            && !lost((Some(MemberIndex(1)), Some(MemberIndex(2))))
    );
}

#[test]
fn a_leader_with_a_majority_of_the_enlarged_cluster_must_add_members() {
    let add = || Call::MemberAdd { peer_urls: Vec::new(), is_learner: false };
    for (member, at, down, is_found) in [
        (0, 20_000, None, true),
        (0, 3_000, None, false),
        (1, 20_000, None, false),
        // Two of the four future voters are not a majority.
        (0, 20_000, Some(2), false),
    ] {
        let mut script = led();
        if let Some(down) = down {
            change(&mut script, 100, vec![FaultEvent::Ended(MemberIndex(down))]);
        }
        let op = script.invoke_at(member, at * 1_000, add());
        script.fail(op, at * 1_000 + 10, "etcdserver: unhealthy cluster");
        script.history.ended = ms(60_000);
        let expected: &[&str] = if is_found { &["cannot-grow"] } else { &[] };
        assert_eq!(rules(&script), expected, "through {member} at {at}, {down:?} is down");
    }
}

#[test]
fn only_a_recent_change_of_peer_urls_excuses_a_refused_member_add() {
    for (url, at, is_answered, is_found) in [
        ("b", 49_000, true, false),
        ("a", 49_000, true, true),
        ("a", 49_000, false, false),
        ("b", 20_000, true, true),
    ] {
        let mut script = led();
        for (url, at) in [("a", 10_000), (url, at)] {
            let update = Call::MemberUpdate { id: 2, peer_urls: vec![url.to_owned()] };
            let op = script.invoke_at(0, at * 1_000, update);
            if is_answered {
                let body = Body::Members { added: None, members: Vec::new() };
                script.answer(op, at * 1_000 + 10, 1, body);
            } else {
                script.unknown(op, at * 1_000 + 10);
            }
        }
        let add = Call::MemberAdd { peer_urls: Vec::new(), is_learner: false };
        let op = script.invoke_at(0, 50_000_000, add);
        script.fail(op, 50_000_010, "etcdserver: unhealthy cluster");
        script.history.ended = ms(60_000);
        assert_eq!(!rules(&script).is_empty(), is_found, "{url} at {at}");
    }
}

#[test]
fn a_recently_restarted_voter_does_not_count_for_member_add() {
    for (at, is_found) in [(20_000, false), (26_000, true)] {
        let mut script = led();
        change(&mut script, 100, vec![FaultEvent::Ended(MemberIndex(2))]);
        change(&mut script, 17_000, vec![FaultEvent::Started(MemberIndex(2))]);
        script.internals.ready.push(Ready { at: ms(17_100), member: MemberIndex(2) });
        follow(&mut script, 17_100, 2, 1);
        let add = Call::MemberAdd { peer_urls: Vec::new(), is_learner: false };
        let op = script.invoke_at(0, at * 1_000, add);
        script.fail(op, at * 1_000 + 10, "etcdserver: unhealthy cluster");
        script.history.ended = ms(60_000);
        assert_eq!(!rules(&script).is_empty(), is_found, "at {at}");
    }
}

/// A member's process ends by itself.
fn exit(script: &mut Script, at: u64, member: usize) {
    let member = MemberIndex(member);
    change(script, at, vec![FaultEvent::Ended(member)]);
    let exit = ProcessExit { at: ms(at), member, requested: true, ..ProcessExit::default() };
    script.history.exits.push(exit);
}

#[test]
fn a_leader_that_is_killed_while_it_stops_owes_no_transfer() {
    let mut script = led();
    let fault = fault(FaultKind::Stop, &[0], &[]);
    change(&mut script, 20_000, vec![FaultEvent::Happens { fault, effect: Default::default() }]);
    change(&mut script, 20_018, vec![FaultEvent::Ended(MemberIndex(0))]);
    assert_eq!(rules(&script), Vec::<String>::new());
}

#[test]
fn a_stopping_leader_transfers_leadership_before_it_exits() {
    for (member, successor, down, is_found) in [
        (0, None, None, true),
        (0, Some(21_000), None, false),
        (0, Some(29_000), None, true),
        (1, None, None, false),
        // The leader picks its longest-connected voter, which may be the one that is down.
        (0, None, Some(2), false),
    ] {
        let mut script = led();
        if let Some(down) = down {
            change(&mut script, 15_000, vec![FaultEvent::Ended(MemberIndex(down))]);
        }
        let fault = fault(FaultKind::Stop, &[member], &[]);
        let requested = FaultEvent::Happens { fault, effect: Default::default() };
        change(&mut script, 20_000, vec![requested]);
        if let Some(at) = successor {
            follow(&mut script, at, 1, 2);
            script.internals.raft.last_mut().unwrap().term = 3;
        }
        exit(&mut script, 27_000, member);
        let expected: &[&str] = if is_found { &["no-successor"] } else { &[] };
        assert_eq!(rules(&script), expected, "{member} stops, {successor:?}, {down:?} is down");
    }
}

#[test]
fn no_transfer_is_required_while_followers_restart() {
    let mut script = led();
    let fault = fault(FaultKind::Stop, &[0], &[]);
    change(&mut script, 20_000, vec![FaultEvent::Happens { fault, effect: Default::default() }]);
    for follower in [1, 2] {
        follow(&mut script, 20_000, follower, 1);
        change(&mut script, 20_000, vec![FaultEvent::Ended(MemberIndex(follower))]);
        change(&mut script, 20_000, vec![FaultEvent::Started(MemberIndex(follower))]);
        follow(&mut script, 20_100, follower, 1);
    }
    exit(&mut script, 27_000, 0);
    assert_eq!(rules(&script), Vec::<String>::new());
}

#[test]
fn a_leader_that_is_stopped_with_others_may_hand_over_to_one_of_them() {
    for (stopped, is_found) in [(&[0][..], true), (&[0, 2], false)] {
        let mut script = led();
        let requested = FaultEvent::Happens {
            fault: fault(FaultKind::Stop, stopped, &[]),
            effect: Default::default(),
        };
        change(&mut script, 20_000, vec![requested]);
        exit(&mut script, 27_000, 0);
        assert_eq!(!rules(&script).is_empty(), is_found, "{stopped:?}");
    }
}

#[test]
fn a_recently_reconnected_voter_does_not_count_for_member_add() {
    let (members, clients) =
        ((Some(MemberIndex(0)), Some(MemberIndex(1))), (Some(MemberIndex(0)), None));
    for (link, at, is_found) in
        [(members, 20_000, false), (members, 30_000, true), (clients, 20_000, true)]
    {
        let mut script = led();
        let fault = fault(FaultKind::Connection, &[], &[link]);
        change(
            &mut script,
            17_000,
            vec![FaultEvent::Happens { fault, effect: Default::default() }],
        );
        let add = Call::MemberAdd { peer_urls: Vec::new(), is_learner: false };
        let op = script.invoke_at(0, at * 1_000, add);
        script.fail(op, at * 1_000 + 10, "etcdserver: unhealthy cluster");
        script.history.ended = ms(60_000);
        assert_eq!(!rules(&script).is_empty(), is_found, "{link:?} at {at}");
    }
}
