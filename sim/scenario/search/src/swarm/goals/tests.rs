//! Tests on small hand-written records that each coverage goal is reached by its condition, and not
//! by a near miss.

use std::collections::BTreeSet;

use detsim_record::{
    Applied, Blob, ClientId, Committed, FaultEvent, Header, History, MemberIndex, MemberName,
    NemesisEvent, OpId, Operation, Put, RaftRole, RaftState, Reply, TxnReply, VoteSent, Watch,
};

use super::*;

fn ms(at: u64) -> Time {
    Time(at * 1_000_000)
}

fn run() -> RunRecord {
    let members = (1..=3).map(|number| MemberName(format!("n{number}"))).collect();
    let history = History { members, ..History::default() };
    detsim_record::samples::passed(detsim_record::Observed { history, ..Default::default() })
}

fn nemesis_event(run: &mut RunRecord, at: u64, fault_event: FaultEvent) {
    let event = NemesisEvent::plain(ms(at), vec![MemberIndex(0)], "for a reader");
    run.history.nemesis_events.push(NemesisEvent { fault_events: vec![fault_event], ..event });
}

fn raft(run: &mut RunRecord, at: u64, member: usize, (term, role): (u64, RaftRole), last: u64) {
    run.internals.raft.push(RaftState {
        at: ms(at),
        cluster: 1,
        member: MemberIndex(member),
        identity: member as u64 + 1,
        incarnation: 0,
        term,
        vote: 0,
        role,
        leader: 0,
        commit: 0,
        last_index: last,
    });
}

fn operation(run: &mut RunRecord, times: (u64, u64), call: Call, outcome: Outcome) -> OpId {
    let id = OpId(run.history.operations.len() as u32);
    run.history.operations.push(Operation {
        id,
        client: ClientId(0),
        member: MemberIndex(0),
        invoked: ms(times.0),
        call,
        completed: ms(times.1),
        outcome: Some(outcome),
        login: None,
        sequence: Default::default(),
    });
    id
}

fn put() -> Call {
    Call::Put(Put { key: Blob::text("k"), ..Put::default() })
}

fn committed(run: &mut RunRecord, at: u64, command: Command, op: Option<OpId>) {
    let index = run.internals.committed.len() as u64 + 1;
    let at = ms(at);
    run.internals.committed.push(Committed {
        at,
        cluster: 1,
        generation: 0,
        index,
        term: 2,
        command,
        op,
        caller: None,
    });
}

fn has(run: &RunRecord, goal: &str) -> bool {
    assert!(GOALS.iter().any(|it| it.name == goal), "there is no goal {goal}");
    reached(run).iter().any(|(name, _)| *name == goal)
}

#[test]
fn names_are_unique_and_a_run_without_events_reaches_nothing() {
    let names: BTreeSet<&str> = GOALS.iter().map(|goal| goal.name).collect();
    assert_eq!(names.len(), GOALS.len());
    assert_eq!(reached(&run()), []);
}

#[test]
fn a_replaced_leader_is_stale_until_it_steps_down() {
    let mut run = run();
    raft(&mut run, 10, 0, (2, RaftRole::Leader), 1);
    raft(&mut run, 100, 1, (3, RaftRole::Leader), 1);
    raft(&mut run, 200, 0, (3, RaftRole::Follower), 1);
    assert!(has(&run, "two-leaders"));
    operation(&mut run, (50, 60), put(), Outcome::Unknown(String::new()));
    operation(&mut run, (250, 260), put(), Outcome::Unknown(String::new()));
    assert!(!has(&run, "stale-leader-asked"));
    operation(&mut run, (150, 160), put(), Outcome::Unknown(String::new()));
    assert!(has(&run, "stale-leader-wrote"));
}

#[test]
fn a_killed_leader_does_not_count_as_a_second_leader() {
    let mut run = run();
    raft(&mut run, 10, 0, (2, RaftRole::Leader), 1);
    nemesis_event(&mut run, 50, FaultEvent::Ended(MemberIndex(0)));
    raft(&mut run, 100, 1, (3, RaftRole::Leader), 1);
    assert!(!has(&run, "two-leaders"));
}

#[test]
fn a_vote_is_split_when_nobody_won_the_term() {
    let mut run = run();
    let vote = |candidate| VoteSent {
        at: ms(1),
        cluster: 1,
        member: MemberIndex(0),
        identity: 1,
        term: 4,
        candidate,
        durable: None,
    };
    run.internals.votes = vec![vote(1), vote(2)];
    assert!(has(&run, "split-vote"));
    raft(&mut run, 10, 0, (4, RaftRole::Leader), 1);
    assert!(!has(&run, "split-vote"));
}

#[test]
fn writes_of_unknown_outcome_are_told_apart_by_the_log() {
    let mut run = run();
    let op = operation(&mut run, (10, 20), put(), Outcome::Unknown(String::new()));
    assert!(has(&run, "unknown-lost") && !has(&run, "unknown-applied"));
    committed(&mut run, 30, Command::Client(put()), Some(op));
    assert!(!has(&run, "unknown-lost") && has(&run, "unknown-applied"));
    assert!(has(&run, "applied-after-timeout"));
}

#[test]
fn a_transaction_takes_its_else_branch() {
    let mut run = run();
    let answered = |succeeded| {
        let body = Body::Txn(TxnReply { succeeded, responses: Vec::new() });
        Outcome::Ok(Reply { header: Header::default(), body })
    };
    let txn = || Call::Txn(Box::default());
    operation(&mut run, (1, 2), txn(), answered(true));
    assert!(!has(&run, "txn-else") && !has(&run, "txn-then"));
    operation(&mut run, (3, 4), txn(), answered(false));
    assert!(has(&run, "txn-else"));
}

#[test]
fn a_lease_expires_while_its_owner_cannot_renew_it() {
    let mut run = run();
    committed(&mut run, 50, Command::LeaseExpired { id: 7 }, None);
    let renew = |id| Call::LeaseKeepAlive { id };
    operation(&mut run, (10, 20), renew(8), Outcome::Fail(String::new()));
    operation(&mut run, (60, 70), renew(7), Outcome::Fail(String::new()));
    assert!(has(&run, "lease-expired") && !has(&run, "lease-expired-unrenewed"));
    run.history.operations[1].invoked = ms(11);
    assert!(has(&run, "lease-expired-unrenewed"));
}

#[test]
fn only_a_watch_reaches_the_leaderless_goal() {
    let mut run = run();
    let no_leader = || Outcome::Fail("etcdserver: no leader".to_owned());
    operation(&mut run, (1, 2), put(), no_leader());
    operation(&mut run, (1, 2), Call::Watch(Watch::default()), Outcome::Fail(String::new()));
    assert!(!has(&run, "watch-leaderless"));
    operation(&mut run, (1, 2), Call::Watch(Watch::default()), no_leader());
    assert!(has(&run, "watch-leaderless"));
}

#[test]
fn a_large_value_counts_once_it_is_written() {
    let mut run = run();
    let put = |bytes| {
        let value = Blob(vec![0; bytes].into());
        Call::Put(Put { key: Blob::text("k"), value, ..Put::default() })
    };
    let done = || {
        let body = Body::Put { prev_kv: None };
        Outcome::Ok(Reply { header: Header::default(), body })
    };
    operation(&mut run, (1, 2), put(1 << 20), done());
    operation(&mut run, (1, 2), put(2 << 20), Outcome::Fail(String::new()));
    assert!(!has(&run, "large-value"));
    operation(&mut run, (1, 2), put(2 << 20), done());
    assert!(has(&run, "large-value"));
}

#[test]
fn a_goal_has_the_moment_at_which_it_was_first_reached() {
    let mut run = run();
    committed(&mut run, 10, Command::Client(put()), None);
    committed(&mut run, 20, Command::LeaseExpired { id: 1 }, None);
    committed(&mut run, 30, Command::LeaseExpired { id: 2 }, None);
    assert_eq!(reached(&run), [("lease-expired", ms(20))]);
}

#[test]
fn a_refused_compaction_is_not_a_read() {
    for (goal, refusal) in
        [("read-compacted", Refusal::Compacted), ("read-future", Refusal::FutureRevision)]
    {
        let mut run = run();
        let refused = || Outcome::Fail(refusal.text().to_owned());
        operation(&mut run, (1, 2), Call::Compact { revision: 5, physical: false }, refused());
        assert!(!has(&run, goal));
        operation(&mut run, (3, 4), Call::Range(Default::default()), refused());
        assert!(has(&run, goal));
    }
}

#[test]
fn the_leader_of_another_cluster_deposes_nobody() {
    let mut run = run();
    raft(&mut run, 10, 1, (9, RaftRole::Leader), 1);
    raft(&mut run, 100, 0, (2, RaftRole::Leader), 1);
    run.internals.raft[1].cluster = 2;
    operation(&mut run, (150, 160), put(), Outcome::Unknown(String::new()));
    assert!(!has(&run, "two-leaders") && !has(&run, "stale-leader-asked"));
}

#[test]
fn an_expiry_takes_keys_only_in_its_own_cluster() {
    let mut run = run();
    committed(&mut run, 10, Command::Client(put()), None);
    committed(&mut run, 20, Command::LeaseExpired { id: 7 }, None);
    let applied = |cluster, index: u64| Applied {
        at: ms(30),
        cluster,
        member: MemberIndex(0),
        incarnation: 0,
        index,
        term: 2,
        revision: index as i64,
        digest: 0,
    };
    run.internals.applied = vec![applied(2, 1), applied(2, 2)];
    assert!(!has(&run, "lease-expiry-takes-keys"));
    run.internals.applied = vec![applied(1, 1), applied(1, 2)];
    assert!(has(&run, "lease-expiry-takes-keys"));
}
