//! Tests of the replica checker, with equal and with diverged members.

use detsim_record::{
    Alarm, AlarmEntry, Call, Command, Committed, MemberEntry, MemberIndex, MemberName, OpId, Time,
};

use super::*;
use crate::check::tests::script::{Script, kv, put};

fn check(history: &History, internals: Option<&Internals>) -> CheckReport {
    super::check(history, internals, None, &Health::of(history, internals, &[]))
}

fn members() -> History {
    let members = ["n1", "n2"].map(|name| MemberName(name.to_owned())).to_vec();
    History { members, ..History::default() }
}

fn applied(member: usize, incarnation: u32, index: u64, digest: u64) -> Applied {
    Applied {
        at: Time(index),
        cluster: 1,
        member: MemberIndex(member),
        incarnation,
        index,
        term: 2,
        revision: 1,
        digest,
    }
}

fn rules(applied: Vec<Applied>) -> Vec<(String, String)> {
    let committed = vec![Committed {
        at: Time(2),
        cluster: 1,
        generation: 0,
        index: 2,
        term: 2,
        command: Command::TermStart,
        op: None,
        caller: None,
    }];
    let internals = Internals { committed, applied, ..Internals::default() };
    let report = check(&members(), Some(&internals));
    report
        .findings
        .into_iter()
        .map(|finding| (finding.rule.name().to_owned(), finding.explanation))
        .collect()
}

#[test]
fn equal_digests_pass_across_members_and_restarts() {
    let same = [(0, 0), (1, 0), (1, 1)].iter();
    let all = same.flat_map(|&(member, inc)| (1..4).map(move |i| applied(member, inc, i, i)));
    assert_eq!(rules(all.collect()), []);
}

#[test]
fn the_first_differing_index_is_named_once_for_each_incarnation() {
    let found = rules(vec![
        applied(0, 0, 1, 10),
        applied(1, 0, 1, 10),
        applied(0, 0, 2, 20),
        applied(1, 0, 2, 21),
        applied(0, 0, 3, 30),
        applied(1, 0, 3, 31),
    ]);
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].0, "replica-divergence");
    assert_eq!(
        found[0].1,
        "n2 differs from n1 since entry 2 (a term begins) at 0.000 s, in a part of the state that \
         was not recorded"
    );
}

#[test]
fn replaying_to_another_state_is_divergence() {
    let found = rules(vec![applied(0, 0, 2, 20), applied(0, 1, 2, 22)]);
    assert_eq!(found.len(), 1);
}

#[test]
fn a_corrupt_alarm_without_divergence_is_reported() {
    let raised = |alarm, op, digest| {
        let entry = Committed {
            at: Time(2),
            cluster: 1,
            generation: 0,
            index: 2,
            term: 2,
            command: Command::Client(Call::AlarmRaise(AlarmEntry { member: 7, alarm })),
            op,
            caller: None,
        };
        let applied = vec![applied(0, 0, 2, 20), applied(1, 0, 2, digest)];
        let internals = Internals { committed: vec![entry], applied, ..Internals::default() };
        let report = check(&members(), Some(&internals));
        report
            .findings
            .into_iter()
            .map(|finding| finding.rule.name().to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(raised(Alarm::Corrupt, None, 20), ["false-alarm"]);
    assert_eq!(raised(Alarm::Corrupt, None, 21), ["replica-divergence"]);
    assert_eq!(raised(Alarm::Corrupt, Some(OpId(0)), 20), [""; 0], "an operator may say so");
    assert_eq!(raised(Alarm::NoSpace, None, 20), [""; 0]);
}

/// Two puts of `a`, applied by `n1`.
fn replayed() -> Script {
    let mut script = Script::new();
    for value in ["1", "2"] {
        let op = script.invoke(10, put("a", value));
        script.log(11, op);
    }
    script.internals.applied = vec![
        Applied { revision: 2, ..applied(0, 0, 1, 1) },
        Applied { revision: 3, ..applied(0, 0, 2, 2) },
    ];
    script.internals.samples = vec![Sample {
        cluster: 1,
        generation: 0,
        member: MemberIndex(0),
        index: 2,
        revision: 3,
        compact_revision: -1,
        keys: vec![kv("a", "2", 2, 3, 2)].into(),
        ..Sample::default()
    }];
    script
}

fn broken(corrupt: impl FnOnce(&mut Internals)) -> Vec<(String, String)> {
    let mut script = replayed();
    corrupt(&mut script.internals);
    let report = check(&script.history, Some(&script.internals));
    report
        .findings
        .into_iter()
        .map(|finding| (finding.rule.name().to_owned(), finding.explanation))
        .collect()
}

#[test]
fn members_agree_with_the_model() {
    assert_eq!(broken(|_| {}), []);
    for (corrupt, expected) in [
        (
            (|run| run.applied[1].revision = 4) as fn(&mut Internals),
            "after entry 2, n1 is at revision 4, but the log implies 3",
        ),
        (
            |run| run.samples[0].keys[0].version = 1,
            "after entry 2, n1 differs from the state that the log implies, in its keys: \
             \"a\"=\"2\" created 2 modified 3 version 1 instead of \"a\"=\"2\" created 2 \
             modified 3 version 2",
        ),
        (
            |run| run.samples[0].keys.clear(),
            "after entry 2, n1 differs from the state that the log implies, in its keys: \
             \"a\"=\"2\" created 2 modified 3 version 2 is missing",
        ),
        (
            |run| run.samples[0].leases.push((7, 10)),
            "after entry 2, n1 differs from the state that the log implies, in its leases: lease \
             7 of 10 s should not be there",
        ),
        (
            |run| run.samples[0].compact_revision = 2,
            "after entry 2, n1 differs from the state that the log implies, in its compact \
             revision: 2 instead of -1",
        ),
    ] {
        assert_eq!(broken(corrupt), [("model-divergence".to_owned(), expected.to_owned())]);
    }
}

/// The explanation given when `n2` diverges from `n1` after a restart.
fn restarted(corrupt: impl FnOnce(&mut Sample)) -> String {
    let found = broken(|run| {
        let again = |applied: &Applied| Applied {
            member: MemberIndex(1),
            incarnation: 1,
            digest: 9,
            ..*applied
        };
        run.applied.push(Applied { at: Time(3_000_000_000), ..again(&run.applied[1]) });
        let mut sample = Sample { member: MemberIndex(1), ..run.samples[0].clone() };
        corrupt(&mut sample);
        run.samples.push(sample);
    });
    assert_eq!(found[0].0, "replica-divergence");
    found[0].1.clone()
}

#[test]
fn a_divergence_names_its_start_its_part_and_its_first_row() {
    let since = "n2 differs from n1 since its restart at 3.000 s (entry 2), in ";
    for (corrupt, part) in [
        (
            (|it| it.keys.clear()) as fn(&mut Sample),
            "its keys: \"a\"=\"2\" created 2 modified 3 version 2 is missing",
        ),
        (|it| it.leases.push((7, 10)), "its leases: lease 7 of 10 s should not be there"),
        (
            |it| it.members.push(MemberEntry { id: 0xab, name: "n3".into(), ..Default::default() }),
            "its members: voter ab \"n3\" at  should not be there",
        ),
        (
            |it| it.alarms.push(AlarmEntry { member: 0xab, alarm: Alarm::NoSpace }),
            "its alarms: NOSPACE of ab should not be there",
        ),
        (|_| {}, "the history of its keys; the current values are equal"),
    ] {
        assert_eq!(restarted(corrupt), format!("{since}{part}"));
    }
}

#[test]
fn an_unacknowledged_entry_that_members_refuse_alike_has_no_effect() {
    let found = broken(|run| {
        run.applied[1].revision = 2;
        run.samples[0].revision = 2;
        run.samples[0].keys = vec![kv("a", "1", 2, 2, 1)].into();
    });
    assert_eq!(found, []);
}

#[test]
fn equal_hash_requests_get_equal_replies() {
    let mut script = Script::new();
    let ask = |script: &mut Script, member, hash, compact_revision| {
        let op = script.invoke_at(member, 10, Call::HashKv { revision: 5 });
        let body = Body::HashKv { hash, compact_revision, hash_revision: 5 };
        script.answer(op, 20, 9, body);
    };
    ask(&mut script, 0, 77, 3);
    ask(&mut script, 1, 77, 3);
    ask(&mut script, 2, 78, 4);
    assert_eq!(check(&script.history, None).findings, []);
    ask(&mut script, 2, 78, 3);
    let findings = check(&script.history, None).findings;
    assert_eq!(findings.len(), 1);
    assert_eq!(
        findings[0].explanation,
        "at revision 5 with compact revision 3, the hash of n3 is 78, but the hash of n1 is 77"
    );
}

#[test]
fn hashes_are_compared_at_the_requested_revision_if_the_reply_has_none() {
    let mut script = Script::new();
    let ask = |script: &mut Script, member, revision, hash| {
        let op = script.invoke_at(member, 10, Call::HashKv { revision });
        script.answer(op, 20, 9, Body::HashKv { hash, compact_revision: 3, hash_revision: 0 });
    };
    ask(&mut script, 0, 0, 77);
    ask(&mut script, 1, 0, 78);
    ask(&mut script, 0, 5, 77);
    ask(&mut script, 1, 6, 78);
    assert_eq!(check(&script.history, None).findings, []);
    ask(&mut script, 2, 5, 78);
    assert_eq!(check(&script.history, None).findings.len(), 1);
}
