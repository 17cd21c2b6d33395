//! Tests of the raft checker: a valid run, and a violation of each rule.

mod facts;

use detsim_record::{Command, Committed, MemberEntry, MemberName, VoteSent, WalSync};

use super::*;
use crate::check::tests::script::Script;

fn state(at: u64, member: usize, term: u64, role: RaftRole) -> RaftState {
    RaftState {
        at: Time(at),
        cluster: 1,
        member: MemberIndex(member),
        identity: member as u64 + 10,
        incarnation: 0,
        term,
        vote: 0,
        role,
        leader: if role == RaftRole::Leader { member as u64 + 10 } else { 0 },
        commit: 0,
        last_index: 5,
    }
}

fn applied(at: u64, member: usize, index: u64, term: u64) -> Applied {
    Applied {
        at: Time(at),
        cluster: 1,
        member: MemberIndex(member),
        incarnation: 0,
        index,
        term,
        revision: 1,
        digest: 0,
    }
}

fn committed(at: u64, index: u64, term: u64, command: Command) -> Committed {
    Committed {
        at: Time(at),
        cluster: 1,
        generation: 0,
        index,
        term,
        command,
        op: None,
        caller: None,
    }
}

fn vote(member: usize, term: u64, candidate: u64) -> VoteSent {
    let identity = member as u64 + 10;
    let durable = Some((term, candidate));
    VoteSent {
        at: Time(1),
        cluster: 1,
        member: MemberIndex(member),
        identity,
        term,
        candidate,
        durable,
    }
}

/// `n1` leads term 2, `n2` term 3; three entries are applied by both.
fn valid_run() -> Internals {
    Internals {
        raft: vec![
            state(10, 0, 2, RaftRole::Leader),
            RaftState { leader: 10, ..state(11, 1, 2, RaftRole::Follower) },
            RaftState { commit: 3, ..state(30, 1, 3, RaftRole::Leader) },
        ],
        votes: vec![vote(0, 2, 10), vote(1, 2, 10), vote(1, 3, 11)],
        applied: [0, 1]
            .into_iter()
            .flat_map(|member| (1..=3).map(move |index| applied(10 + index, member, index, 2)))
            .collect(),
        ..Internals::default()
    }
}

fn rules(internals: &Internals) -> Vec<String> {
    let members = ["n1", "n2"].map(|name| MemberName(name.to_owned())).to_vec();
    let history = History { members, ..History::default() };
    let report = check(&history, Some(internals));
    report.findings.into_iter().map(|finding| finding.rule.name().to_owned()).collect()
}

fn broken(corrupt: impl FnOnce(&mut Internals)) -> Vec<String> {
    let mut internals = valid_run();
    corrupt(&mut internals);
    rules(&internals)
}

#[test]
fn a_sound_run_passes() {
    assert_eq!(rules(&valid_run()), Vec::<String>::new());
}

#[test]
fn a_term_has_one_leader() {
    assert_eq!(broken(|run| run.raft[2].term = 2), ["election-safety"]);
    assert_eq!(broken(|run| run.raft[1].leader = 12), ["election-safety"]);
    let other_cluster = broken(|run| {
        run.raft[2].term = 2;
        run.raft[2].cluster = 2;
    });
    assert_eq!(other_cluster, Vec::<String>::new());
}

#[test]
fn a_member_votes_once_in_a_term() {
    assert_eq!(broken(|run| run.votes.push(vote(1, 2, 11))), ["vote-once"]);
    let changed = broken(|run| {
        run.raft.insert(2, RaftState { vote: 11, ..state(20, 1, 2, RaftRole::Follower) });
        run.raft.insert(3, RaftState { vote: 10, ..state(21, 1, 2, RaftRole::Follower) });
    });
    assert_eq!(changed, ["vote-once"]);
}

#[test]
fn terms_and_commits_never_go_back_within_a_process() {
    assert_eq!(
        broken(|run| run.raft.push(state(40, 1, 2, RaftRole::Follower))),
        ["term-monotone", "commit-monotone"]
    );
    let restarted = broken(|run| {
        run.raft.push(RaftState { incarnation: 1, ..state(40, 1, 2, RaftRole::Follower) });
    });
    assert_eq!(restarted, Vec::<String>::new());
    assert_eq!(broken(|run| run.raft[2].commit = 6), ["commit-beyond-log"]);
}

#[test]
fn an_index_holds_one_entry() {
    assert_eq!(broken(|run| run.applied[5].term = 3), ["log-matching"]);
    let falling = broken(|run| {
        run.applied[2].term = 1;
        run.applied[5].term = 1;
    });
    assert_eq!(falling, ["log-matching"]);
    let entry = committed(1, 2, 1, Command::TermStart);
    assert_eq!(broken(|run| run.committed.push(entry)), ["log-matching"]);
}

#[test]
fn entries_are_applied_once_in_order() {
    assert_eq!(broken(|run| run.applied.push(applied(20, 1, 3, 2))), ["applied-order"]);
}

#[test]
fn a_promoted_learner_has_a_non_empty_log() {
    let change = |index: u64, change| {
        committed(20, index, 2, Command::ConfChange { what: String::new(), change: Some(change) })
    };
    let add = |id, is_learner| {
        MembershipChange::Add(MemberEntry { id, is_learner, ..MemberEntry::default() })
    };
    let promoted = |run: &mut Internals, who: u64| {
        run.committed.push(change(1, add(who, true)));
        run.committed.push(change(2, MembershipChange::Promote(who)));
    };
    assert_eq!(broken(|run| promoted(run, 0xb)), Vec::<String>::new());
    assert_eq!(broken(|run| promoted(run, 0xc)), ["promoted-unready"]);
    let empty = broken(|run| {
        run.raft[1].last_index = 0;
        promoted(run, 0xb);
    });
    assert_eq!(empty, ["promoted-unready"]);
    assert_eq!(broken(|run| run.committed.push(change(1, add(0xc, false)))), Vec::<String>::new());
    let added_twice = || [change(1, add(0xc, true)), change(2, add(0xc, false))];
    assert_eq!(broken(|run| run.committed.extend(added_twice())), Vec::<String>::new());
}

/// The findings for three initial members and a fourth member, of which only the leader and a
/// `helper` sync. The leader always syncs in time. `late` has the delays of the helper's vote and
/// of its entry. The last membership change only updates a URL.
fn with_syncs_of(helper: usize, is_fourth_learner: bool, late: [u64; 2]) -> Vec<String> {
    let script = elected_with(helper, is_fourth_learner, late);
    check(&script.history, Some(&script.internals))
        .findings
        .into_iter()
        .map(|it| it.rule.name().to_owned())
        .collect()
}

pub(crate) fn elected_with(helper: usize, is_fourth_learner: bool, late: [u64; 2]) -> Script {
    let mut script = Script::new();
    let op = script.put(10, 20, "k", "v", 2);
    let put = &script.history.operations[0];
    let add = |index: u64| {
        let is_learner = index == 4 && is_fourth_learner;
        let entry = MemberEntry { id: 9 + index, is_learner, ..MemberEntry::default() };
        let change = Some(MembershipChange::Add(entry));
        committed(0, index, 1 + index / 4, Command::ConfChange { what: String::new(), change })
    };
    let mut log = Vec::from_iter((1..=4).map(add));
    let update = MembershipChange::Update { member: 11, peer_urls: vec!["http://new".to_owned()] };
    let change = Command::ConfChange { what: String::new(), change: Some(update) };
    log.push(committed(0, 5, 2, change));
    log.push(Committed { op: Some(op), ..committed(9, 6, 3, Command::Client(put.call.clone())) });
    let all = [
        (0, 1, (2, 5)),
        (helper, 5 + late[0], (2, 5)),
        (0, 9, (3, 6)),
        (helper, put.completed.0 + late[1], (3, 6)),
    ];
    let syncs = all.map(|(member, at, last)| WalSync {
        at: Time(at),
        cluster: 1,
        member: MemberIndex(member),
        vote: (3, 10),
        last,
        commit: 3,
    });
    script.internals = Internals {
        committed: log,
        raft: vec![state(4, helper, 3, RaftRole::Follower), state(5, 0, 3, RaftRole::Leader)],
        syncs: syncs.into(),
        is_inferred: true,
        ..Internals::default()
    };
    script
}

#[test]
fn a_later_term_in_a_real_wal_stands_for_a_vote() {
    let lacks_quorum_after = |followed, vote| {
        let mut script = elected_with(1, true, [0, 0]);
        script.internals.raft[0].term = followed;
        script.internals.syncs[1].vote = vote;
        let findings = check(&script.history, Some(&script.internals)).findings;
        findings.iter().any(|finding| finding.rule.name() == "election-quorum")
    };
    assert!(lacks_quorum_after(4, (4, 0)), "it has skipped the leader's term");
    let lacks_quorum = |vote| lacks_quorum_after(3, vote);
    assert_eq!([(3, 10), (4, 0)].map(lacks_quorum), [false; 2]);
    assert_eq!([(2, 10), (3, 0), (3, 11)].map(lacks_quorum), [true; 3]);
}

#[test]
fn a_real_leader_has_the_last_committed_entry_in_its_log_or_its_snapshot() {
    let violated = |last, commit| {
        let mut script = elected_with(1, true, [0, 0]);
        script.internals.syncs.iter_mut().for_each(|sync| sync.commit = 5);
        script.internals.syncs[0] = WalSync { last, commit, ..script.internals.syncs[0] };
        let findings = check(&script.history, Some(&script.internals)).findings;
        Vec::from_iter(findings.into_iter().map(|finding| finding.rule.name().to_owned()))
    };
    assert_eq!(violated((2, 5), 3), [""; 0]);
    assert!(!violated((1, 3), 5).contains(&"leader-completeness".to_owned()));
    assert_eq!(violated((2, 4), 3)[0], "leader-completeness");
    assert_eq!(violated((1, 9), 3)[0], "leader-completeness");
}

#[test]
fn real_servers_must_sync_on_a_quorum_before_they_lead_or_acknowledge() {
    assert_eq!(with_syncs_of(1, true, [0, 0]), [""; 0]);
    assert_eq!(with_syncs_of(1, true, [1, 0]), ["election-quorum"]);
    assert_eq!(with_syncs_of(1, true, [0, 1]), ["commit-quorum"]);
}

#[test]
fn a_voter_that_has_run_on_two_hosts_counts_once() {
    let mut script = elected_with(1, true, [0, 0]);
    script.internals.raft[0].identity = script.internals.raft[1].identity;
    let findings = check(&script.history, Some(&script.internals)).findings;
    assert!(findings.iter().any(|finding| finding.rule.name() == "commit-quorum"), "{findings:?}");
}

#[test]
fn the_syncs_of_a_learner_count_for_no_quorum() {
    assert_eq!(with_syncs_of(3, true, [0, 0]), ["election-quorum", "commit-quorum"]);
}

#[test]
fn a_real_leader_may_not_have_applied_the_last_change_of_voters() {
    assert_eq!(with_syncs_of(1, false, [0, 0]), [""; 0]);
}

#[test]
fn only_a_power_loss_can_take_back_the_last_hard_state() {
    use crate::check::tests::script::us;
    use detsim_record::FaultEvent::{Ended, PowerLost, Started};
    let member = MemberIndex(0);
    let violated = |crash: &[_]| {
        let mut script = Script::new();
        script.nemesis_event(10, 0, crash);
        script.nemesis_event(20, 0, &[Started(member)]);
        let syncs = [(5, 3), (30, 2)].map(|(at, term)| WalSync {
            at: us(at),
            cluster: 1,
            member,
            vote: (term, 10),
            last: (2, 9),
            commit: 7,
        });
        let internals = Internals { syncs: syncs.into(), is_inferred: true, ..Default::default() };
        let findings = check(&script.history, Some(&internals)).findings;
        Vec::from_iter(findings.into_iter().map(|finding| finding.rule.name().to_owned()))
    };
    assert_eq!(violated(&[Ended(member)]), ["term-monotone"]);
    assert_eq!(violated(&[Ended(member), PowerLost(member)]), [""; 0]);
}

#[test]
fn the_hard_state_in_a_wal_only_advances() {
    let history = Script::new().history;
    let violated = |vote, last, commit| {
        let member = MemberIndex(0);
        let first =
            WalSync { at: Time(1), cluster: 1, member, vote: (3, 10), last: (3, 9), commit: 7 };
        let syncs = vec![first, WalSync { at: Time(2), cluster: 1, member, vote, last, commit }];
        let internals = Internals { syncs, is_inferred: true, ..Internals::default() };
        Vec::from_iter(
            check(&history, Some(&internals))
                .findings
                .into_iter()
                .map(|it| it.rule.name().to_owned()),
        )
    };
    assert_eq!(violated((4, 0), (4, 8), 7), [""; 0]);
    assert_eq!(violated((2, 10), (3, 9), 7), ["term-monotone"]);
    assert_eq!(violated((3, 0), (3, 9), 7), ["vote-once"]);
    assert_eq!(violated((3, 11), (3, 9), 7), ["vote-once"]);
    assert_eq!(violated((3, 10), (3, 9), 6), ["commit-monotone"]);
    assert_eq!(violated((4, 0), (4, 6), 7), ["committed-replaced"]);
    assert_eq!(violated((3, 10), (3, 9), 10), ["commit-beyond-log"]);
}
