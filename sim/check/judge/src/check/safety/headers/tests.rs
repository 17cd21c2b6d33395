//! Handwritten headers and key-value pairs: consistent ones, and a violation of each rule.

use detsim_record::{Blob, FaultEvent, FaultKind, KeyValue, NemesisEvent, OpId, Outcome, Range};

use super::*;
use crate::check::tests::script::{Script, begins, found_one, kv};

fn local(key: &str) -> Call {
    Call::Range(Range { key: Blob::text(key), serializable: true, ..Range::default() })
}

/// A serializable read on the second member.
fn old(script: &mut Script, at: u64, found: Option<KeyValue>, revision: i64) -> OpId {
    let op = script.invoke_at(1, at, local("a"));
    script.answer(op, at + 1, revision, found_one(found));
    op
}

/// `a` is put at revisions 2 and 3 by 21 us.
fn store() -> Script {
    let mut script = Script::new();
    script.put(10, 11, "a", "1", 2);
    script.put(20, 21, "a", "2", 3);
    script
}

fn corrupt(script: &mut Script, op: OpId, corrupt: impl FnOnce(&mut Header)) {
    match &mut script.history.operations[op.0 as usize].outcome {
        Some(Outcome::Ok(reply)) => corrupt(&mut reply.header),
        _ => panic!("the operation was not answered"),
    }
}

fn rules(script: &Script) -> Vec<String> {
    check(&script.history)
        .findings
        .into_iter()
        .map(|finding| finding.rule.name().to_owned())
        .collect()
}

fn fits(script: &Script) {
    assert_eq!(rules(script), Vec::<String>::new());
}

#[test]
fn the_revision_may_decrease_only_across_a_restart() {
    let mut script = store();
    old(&mut script, 30, Some(kv("a", "2", 2, 3, 2)), 3);
    old(&mut script, 40, Some(kv("a", "1", 2, 2, 1)), 2);
    assert_eq!(rules(&script), ["revision-went-back"]);
    script.nemesis_event(35, 1, &[begins(0, FaultKind::Partition, 1)]);
    assert_eq!(rules(&script), ["revision-went-back"]);
    script.nemesis_event(35, 1, &[FaultEvent::Ended(MemberIndex(1))]);
    fits(&script);
}

#[test]
fn a_process_keeps_its_term_and_a_member_its_identity() {
    let mut script = store();
    old(&mut script, 30, None, 3);
    let last = old(&mut script, 40, None, 3);
    fits(&script);
    let mut earlier = script.clone();
    corrupt(&mut earlier, last, |header| header.raft_term = 1);
    assert_eq!(rules(&earlier), ["term-went-back"]);
    corrupt(&mut script, last, |header| header.member_id = 9);
    assert_eq!(rules(&script), ["header-identity"]);
    script.nemesis_event(
        35,
        1,
        &[FaultEvent::Ended(MemberIndex(1)), FaultEvent::Started(MemberIndex(1))],
    );
    assert_eq!(rules(&script), ["header-identity"]);
    script.nemesis_event(
        36,
        1,
        &[FaultEvent::Wiped(MemberIndex(1)), FaultEvent::Started(MemberIndex(1))],
    );
    fits(&script);
}

#[test]
fn a_moved_member_keeps_its_id() {
    let mut script = store();
    let moved = old(&mut script, 30, None, 3);
    corrupt(&mut script, moved, |header| header.member_id = 1);
    let copied = FaultEvent::Copied { from: MemberIndex(0), to: MemberIndex(1) };
    let plain = NemesisEvent::plain(
        Time(25_000),
        vec![MemberIndex(1), MemberIndex(0)],
        "disk n2 copy-of n1",
    );
    script.history.nemesis_events.push(NemesisEvent { fault_events: vec![copied], ..plain });
    fits(&script);
    script.put(40, 41, "a", "3", 4);
    assert_eq!(rules(&script), ["shared-identity"]);
}

#[test]
fn no_two_members_share_an_id() {
    let mut script = store();
    let op = old(&mut script, 30, None, 3);
    corrupt(&mut script, op, |header| header.member_id = 1);
    assert_eq!(rules(&script), ["shared-identity"]);
    corrupt(&mut script, op, |header| header.cluster_id = 2);
    fits(&script);
}
