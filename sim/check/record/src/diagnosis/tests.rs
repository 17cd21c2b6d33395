//! Tests of precedence and sentences, on hand-written records.

use super::*;
use crate::samples::{RecordBuilder, ms, stale_read};
use crate::{
    Body, Call, CheckReport, FaultEvent, FaultKind, MemberIndex, OpId, RaftRole, RaftState,
    Restored, Severity,
};

fn finding(signature: &str, at: u64, operations: &[OpId]) -> Finding {
    let (checker, rule) = signature.split_once('/').unwrap();
    Finding {
        detail: None,
        rule: crate::RuleId::named(checker, rule),
        severity: Severity::Safety,
        explanation: "the details".to_owned(),
        operations: operations.to_vec(),
        members: vec![MemberIndex(0)],
        at: ms(at),
    }
}

fn ranked(mut run: RunRecord, findings: Vec<Finding>) -> RunRecord {
    run.findings = findings;
    rank(&mut run);
    run
}

fn sentence(run: &RunRecord) -> String {
    Diagnosis::of(run).unwrap().headline()
}

/// Three writes are acknowledged, some disks are wiped, and the next write gets revision 2.
fn after_wiping(members: &[usize]) -> RunRecord {
    let mut history = RecordBuilder::new(3);
    history.starts(0, &[0, 1, 2], "start n1 n2 n3");
    let write = |history: &mut RecordBuilder, at: u64, revision: i64| {
        let put = history.put(0, at, "k", "v");
        history.wrote(put, at + 10, revision);
        put
    };
    let before = [2, 3, 4].map(|revision| write(&mut history, revision as u64 * 100, revision));
    history.stops(1_000, &[0, 1, 2], "kill all");
    for member in members {
        let fault_events = vec![
            FaultEvent::Wiped(MemberIndex(*member)),
            FaultEvent::Started(MemberIndex(*member)),
        ];
        history.fault_events(1_100, &[*member], "start wipe", fault_events);
    }
    let after = write(&mut history, 2_000, 2);
    let lost = finding("linearizability/lost-write", 2_010, &[before[2], after]);
    ranked(history.run, vec![finding("raft/log-matching", 1_500, &[]), lost])
}

#[test]
fn writes_that_are_lost_with_a_majority_of_disks_are_primary_and_counted() {
    let run = after_wiping(&[0, 1]);
    assert_eq!(run.signature, "linearizability/lost-write");
    assert_eq!(
        sentence(&run),
        "3 acknowledged writes were lost: the revision fell from 4 to 2. The disks of n1 and \
         n2 had been wiped."
    );
    assert_eq!(Diagnosis::of(&run).unwrap().consequences, [("raft/log-matching".to_owned(), 1)]);
}

#[test]
fn one_wiped_disk_of_three_excuses_no_broken_invariant() {
    let run = after_wiping(&[0]);
    assert_eq!(run.signature, "raft/log-matching");
    assert_eq!(
        sentence(&run),
        "An acknowledged write was lost: the log of n1 broke Raft's log matching property. \
         The disk of n1 had been wiped."
    );
}

#[test]
fn a_restore_loses_the_writes_after_its_snapshot() {
    let mut history = RecordBuilder::new(1);
    history.starts(0, &[0], "start n1");
    let saved = history.invoke(0, 0, 250, Call::Snapshot { into: "monday".to_owned() });
    let body = Body::Snapshot { size_bytes: 1, version: String::new(), revision: 2, index: 5 };
    history.answer(saved, 260, 2, body);
    let puts = [(200, 2), (300, 3), (400, 4), (500, 5), (2_000, 3), (2_100, 4)].map(|(at, to)| {
        let put = history.put(0, at, "k", "v");
        history.wrote(put, at + 10, to);
        put
    });
    history.fault_events(
        1_000,
        &[0],
        "restore n1",
        vec![FaultEvent::Wiped(MemberIndex(0)), FaultEvent::Restored(MemberIndex(0))],
    );
    let entered = vec![(MemberIndex(0), ms(1_000))];
    history.run.history.restored.push(Restored { saved, entered, ..Restored::default() });
    let fell = finding("restores/revision-decreased", 2_110, &[puts[3], puts[5]]);
    assert_eq!(
        sentence(&ranked(history.run, vec![fell])),
        "3 acknowledged writes were lost: the revision fell from 5 to 4. n1 had been restored \
         from a snapshot."
    );
}

#[test]
fn the_primary_finding_does_not_depend_on_which_symptom_came_first() {
    for [one, other] in [[100, 200], [200, 100]] {
        let crash = Finding { severity: Severity::Crash, ..finding("process/panic", 50, &[]) };
        let findings = vec![
            crash,
            finding("watch/reliable", one, &[]),
            finding("raft/commit-quorum", 300, &[]),
            finding("raft/commit-quorum", other, &[]),
        ];
        let run = ranked(stale_read(), findings);
        assert_eq!(run.signature, "raft/commit-quorum");
        assert_eq!(run.primary().unwrap().at, ms(other));
        let consequences = Diagnosis::of(&run).unwrap().consequences;
        assert_eq!(list_consequences(&consequences, 1), "watch/reliable and 1 more");
    }
}

#[test]
fn counts_include_the_findings_that_were_not_kept() {
    let mut run = stale_read();
    let mut report = CheckReport { checker: "linearizability".to_owned(), ..Default::default() };
    for at in (6_004..6_016).rev() {
        report.add(Finding { at: ms(at), ..run.findings[0].clone() });
    }
    report.append(report.clone());
    run.checks = vec![report.clone()];
    let run = ranked(run, report.findings);
    assert_eq!((run.findings.len(), run.findings[0].at), (10, ms(6_004)));
    let text = sentence(&run);
    assert!(text.starts_with("24 linearizable reads returned stale data: the revision"), "{text}");
}

fn facts_at(run: &RunRecord, finding: Finding) -> Vec<String> {
    facts::of(run, &finding, &Names::of(run))
}

#[test]
fn a_fault_that_nobody_has_tested_is_not_named() {
    let mut history = RecordBuilder::new(3);
    history.starts(0, &[0, 1, 2], "start n1 n2 n3");
    history.begins(1_000, (0, FaultKind::Pause), &[1], "pause n2");
    history.stops(2_000, &[2], "kill n3");
    let wipe = |member| {
        vec![FaultEvent::Wiped(MemberIndex(member)), FaultEvent::Started(MemberIndex(member))]
    };
    history.fault_events(3_000, &[2], "start n3 wipe", wipe(2));
    history.stops(4_000, &[0], "kill n1");
    history.fault_events(4_100, &[0], "start n1 wipe", wipe(0));
    let facts = |at| facts_at(&history.run, finding("watch/reliable", at, &[])).join(" ");
    // The finding concerns n1, so the one wiped disk of n3 does not bear on it.
    assert_eq!(
        [500, 2_500, 3_500, 4_500].map(facts),
        ["There had been no fault.", "", "", "The disks of n1 and n3 had been wiped."]
    );
}

#[test]
fn an_error_is_quoted_only_until_its_member_acknowledges_a_write() {
    let mut history = RecordBuilder::new(2);
    history.starts(0, &[0, 1], "start n1 n2");
    for (member, at) in [(1, 1_000), (0, 2_000)] {
        let put = history.put(member, at, "k", "v");
        history.wrote(put, at + 10, 2 + at as i64);
    }
    let (level, message) = (crate::LogLevel::Error, "no version".to_owned());
    let lines = vec![crate::LogEvent { at: ms(100), level, message, fields: Vec::new() }];
    history.run.evidence.logs = vec![crate::MemberLog { lines, ..Default::default() }];
    let is_quoted = |at| {
        let stuck = Finding { severity: Severity::Liveness, ..finding("liveness/write", at, &[]) };
        facts_at(&history.run, stuck).join(" ").contains("no version")
    };
    assert_eq!([50, 500, 1_500, 2_500].map(is_quoted), [false, true, true, false]);
}

#[test]
fn the_headline_begins_with_the_earliest_wrong_event() {
    let findings = vec![finding("watch/reliable", 100, &[]), finding("raft/vote-once", 200, &[])];
    let run = ranked(stale_read(), findings);
    let Diagnosis { signature, sentence, facts, .. } = Diagnosis::of(&run).unwrap();
    assert_eq!(signature, "raft/vote-once");
    assert!(sentence.starts_with("A watcher missed an event"), "{sentence}");
    assert_eq!(facts[0], "Later: Acknowledged writes are at risk: n1 voted twice in one term.");
}

#[test]
fn a_learner_that_leads_is_named_until_it_may_be_promoted() {
    let mut history = RecordBuilder::new(2);
    history.starts(0, &[0, 1], "start n1 n2");
    let add =
        history.invoke(0, 0, 100, Call::MemberAdd { peer_urls: Vec::new(), is_learner: true });
    history.answer(add, 110, 1, Body::Members { added: Some(7), members: Vec::new() });
    history.run.internals.raft.push(RaftState {
        at: ms(200),
        cluster: 1,
        member: MemberIndex(1),
        identity: 7,
        incarnation: 0,
        term: 3,
        vote: 7,
        role: RaftRole::Leader,
        leader: 7,
        commit: 0,
        last_index: 0,
    });
    history.invoke(0, 0, 400, Call::MemberPromote { id: 7 });
    let is_named = |at| {
        let facts = facts_at(&history.run, finding("watch/reliable", at, &[]));
        facts.contains(&"The leader, n2, was a learner.".to_owned())
    };
    assert_eq!([150, 300, 500].map(is_named), [false, true, false]);
}

#[test]
fn every_template_makes_one_sentence_with_or_without_evidence() {
    for rule in Rule::all() {
        let name = rule.to_string();
        for operations in [&[][..], &[OpId(2), OpId(4)]] {
            let finding = finding(&name, 6_004, operations);
            assert_eq!(finding.known_rule(), Some(rule), "two rules are called {name}");
            let text = sentence(&ranked(stale_read(), vec![finding]));
            assert!(text.ends_with('.') && !text.contains(['{', '[', '#', '|', '\n']), "{text}");
            assert!(text.starts_with("n1") || text.starts_with(char::is_uppercase), "{text}");
        }
    }
}

#[test]
fn a_rule_of_two_checkers_is_named_after_the_first() {
    let both =
        vec![finding("app/wrong-reply", 1, &[]), finding("linearizability/wrong-reply", 2, &[])];
    assert_eq!(ranked(stale_read(), both).signature, "linearizability/wrong-reply");
}

#[test]
fn an_escape_sequence_that_sets_no_colour_takes_no_text_with_it() {
    assert_eq!(super::without_escapes("\x1b[2Ksome \x1b[1;31mtext\x1b[0m"), "some text");
}
