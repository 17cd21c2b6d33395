//! Tests of the conditions that `Consensus` adds to raft's own.

use rand_chacha::rand_core::SeedableRng;

use super::*;
use crate::member::io::{Output, Outputs};
use crate::storage::log::LogReceipt;

fn now() -> Monotonic {
    Monotonic::from_nanos(0)
}

/// Member 1, which has just elected itself and has written nothing yet. Member 2 is a learner.
fn elected() -> Consensus {
    let members = raftpb::ConfState { voters: vec![1], learners: vec![2], ..Default::default() };
    let origin = Origin {
        hard_state: HardState::default(),
        snapshot: &SnapshotMark { index: 0, term: 0, conf_state: None },
        conf_state: members,
        entries: Vec::new(),
        next_number: 1,
    };
    let entropy = ChaCha8Rng::seed_from_u64(1);
    let mut consensus =
        Consensus::new(&Config::default(), MemberId(1), origin, entropy, now()).unwrap();
    consensus.node.campaign().unwrap();
    assert!(consensus.is_leader());
    consensus
}

fn change(kind: raftpb::ConfChangeType, member: u64) -> raftpb::ConfChange {
    raftpb::ConfChange { r#type: Some(kind as i32), node_id: Some(member), ..Default::default() }
}

#[test]
fn a_leader_sends_nothing_until_its_term_is_durable() {
    let mut leader = elected();
    let mut out = Outputs::new();
    leader.pump(now(), &mut out);
    let mut later = Outputs::new();
    for output in out.drain() {
        assert!(!matches!(output, Output::Send { .. }), "{output:?}");
        if let Output::Log(staged) = output {
            let receipt = LogReceipt::for_test(staged.number());
            leader.durable(staged.release(receipt), now(), &mut later);
        }
    }
    assert!(later.drain().any(|it| matches!(it, Output::Send { to: MemberId(2), .. })));
}

#[test]
fn responses_count_only_within_the_log_of_a_leader_that_is_a_member() {
    let mut leader = elected();
    let last = leader.view().last_index;
    assert!(leader.counts_response(last) && !leader.counts_response(last + 1));
    leader.apply_conf_change(&change(raftpb::ConfChangeType::ConfChangeAddNode, 2)).unwrap();
    assert!(!leader.is_removed_leader());
    leader.apply_conf_change(&change(raftpb::ConfChangeType::ConfChangeRemoveNode, 1)).unwrap();
    assert!(leader.is_removed_leader() && !leader.counts_response(last));
}

#[test]
fn a_change_that_raft_refuses_is_an_error_and_has_no_effect() {
    let mut leader = elected();
    let before = leader.conf_state();
    let removal = change(raftpb::ConfChangeType::ConfChangeRemoveNode, 1);
    assert!(leader.apply_conf_change(&removal).is_err());
    assert_eq!(leader.conf_state(), before);
}

/// raft-rs drops a proposed change that its parser refuses. So the bytes of a change that is in the
/// log, although no parser accepts them, have not been through that parser.
#[test]
fn no_proposed_change_reaches_the_parser_of_raft() {
    let unfinished_number = Bytes::from_static(&[0x08, 0x80]);
    let entry = |entry_type| Entry { entry_type, data: unfinished_number.clone(), ..Entry::new() };
    for kind in [EntryType::EntryConfChange, EntryType::EntryConfChangeV2] {
        for entries in [vec![entry(kind)], vec![entry(EntryType::EntryNormal), entry(kind)]] {
            let count = entries.len() as u64;
            let proposal = eraftpb::Message {
                msg_type: MessageType::MsgPropose,
                from: 2,
                entries: entries.into(),
                ..Default::default()
            };
            let mut leader = elected();
            let before = leader.view().last_index;
            assert!(leader.node.raft.step(proposal.clone()).is_err(), "the parser refuses it");
            assert!(leader.step(RaftMessage(Box::new(proposal))).is_ok());
            assert_eq!(leader.view().last_index, before + count, "{kind:?}");
            let appended = leader.node.raft.raft_log.unstable_entries().last().unwrap();
            assert_eq!((appended.entry_type, &appended.data), (kind, &unfinished_number));
        }
    }
    let mut leader = elected();
    assert!(leader.propose([(EntryKind::ConfChange, unfinished_number)]).is_ok());
}
