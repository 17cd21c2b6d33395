//! Tests of which events a run's summary mentions, and in which order, on handwritten records.

use super::*;
use detsim_record::samples::{RecordBuilder, healthy, ms, stale_read};
use detsim_record::{FaultEvent, FaultKind, RaftRole, Severity};

fn rendered(run: &RunRecord) -> Vec<String> {
    let line = |event: &Event| format!("{} {}", event.from / 1_000_000, event.describe());
    Story::of(run).lines.iter().map(line).collect()
}

#[test]
fn a_story_lists_faults_elections_and_the_first_finding_in_time_order() {
    let lines = rendered(&stale_read());
    assert!(lines.len() <= LINES_MAX, "{lines:#?}");
    let position = |what: &str| {
        let at = lines.iter().position(|line| line.contains(what));
        at.unwrap_or_else(|| panic!("no {what} in {lines:#?}"))
    };
    assert!(position("3000 partition n1 | n2 n3, for 6.000 s") < position("n2 leads in term 3"));
    assert!(position("n2 leads in term 3; n1 still does") < position("linearizability/stale-read"));
    assert!(position("linearizability/stale-read") < position("kill n3"));
}

#[test]
fn a_kill_is_told_even_if_the_member_starts_at_once() {
    let mut history = RecordBuilder::new(1);
    history.starts(0, &[0], "start n1");
    history.fault_events(1_000, &[0], "kill n1", vec![FaultEvent::Ended(MemberIndex(0))]);
    history.starts(1_000, &[0], "start n1");
    history.nemesis_event(2_000, &[], "heal");
    let lines = rendered(&history.run);
    assert!(lines.iter().any(|line| line.starts_with("1000 kill n1")), "{lines:#?}");
}

#[test]
fn only_a_restore_that_succeeds_is_told_as_done() {
    let mut history = RecordBuilder::new(2);
    let saved = history.put(0, 100, "k", "v");
    let restores = [0, 1].map(|host| FaultEvent::Restored(MemberIndex(host)));
    history.fault_events(1_000, &[0, 1], "restore n1 n2", restores.to_vec());
    let entered = vec![(MemberIndex(1), ms(1_200))];
    let restored = detsim_record::Restored { saved, entered, ..Default::default() };
    history.run.history.restored.push(restored);
    let told = events::disk_changes(&history.run).into_iter().map(|event| event.text);
    assert_eq!(
        Vec::from_iter(told),
        ["a restore of n1 is tried", "the disk of n2 is restored from a snapshot"]
    );
}

#[test]
fn events_relevant_to_the_first_finding_are_selected() {
    let mut run = stale_read();
    let mut history = RecordBuilder::new(3);
    history.starts(0, &[0, 1, 2], "start n1 n2 n3");
    for fault in 0..40 {
        let at = 100 + u64::from(fault) * 1_000;
        history.begins(at, (fault, FaultKind::Pause), &[2], &format!("pause n3 again {fault}"));
        history.ends(at + 500, &[fault], "resume n3");
    }
    history.fault_events(
        20_000,
        &[1],
        "start n2 wipe",
        vec![FaultEvent::Wiped(MemberIndex(1)), FaultEvent::Started(MemberIndex(1))],
    );
    history.begins(41_000, (50, FaultKind::Partition), &[0, 1, 2], "partition n1 | n2 n3");
    history.nemesis_event(60_000, &[], "heal");
    run.findings[0].at = ms(42_000);
    run.findings[0].operations.clear();
    run.history = history.run.observed.history;
    run.internals = history.run.observed.internals;
    let story = Story::of(&run);
    let lines: Vec<&str> = story.lines.iter().map(|event| event.text.as_str()).collect();
    assert_eq!(lines.len(), LINES_MAX);
    assert!(lines.contains(&"the disk of n2 is wiped"), "{lines:#?}");
    assert!(lines.contains(&"partition n1 | n2 n3"), "{lines:#?}");
    assert!(lines.contains(&"pause n3 again 39"), "{lines:#?}");
    assert!(!lines.contains(&"pause n3 again 1"), "{lines:#?}");
    assert_eq!(story.left_out, 43 - (LINES_MAX - 1));
}

#[test]
fn an_early_finding_is_shown_with_the_events_before_it() {
    let mut run = stale_read();
    run.findings[0].severity = Severity::Liveness;
    run.findings[0].at = ms(500);
    run.findings[0].operations.clear();
    let lines = rendered(&run);
    assert!(lines[0].contains("n1 n2 n3 start"), "{lines:#?}");
    assert!(lines[1].contains("linearizability/stale-read"), "{lines:#?}");
}

#[test]
fn a_story_reports_availability_changes() {
    let mut history = RecordBuilder::new(1);
    history.starts(0, &[0], "start n1");
    history.raft(100, 0, RaftRole::Leader, 2, 1);
    let put = history.put(0, 1_000, "k", "v");
    history.wrote(put, 1_010, 2);
    let lost = history.put(0, 4_000, "k", "w");
    history.unknown(lost, 9_000);
    assert_eq!(
        rendered(&history.run),
        [
            "0 n1 starts",
            "100 n1 leads in term 2",
            "1010 n1 serves clients",
            "4000 clients of n1 get no answers, to the end"
        ]
    );
}

#[test]
fn a_kill_of_several_names_those_that_stay_down() {
    let mut history = RecordBuilder::new(3);
    history.starts(0, &[0, 1, 2], "start n1 n2 n3");
    history.stops(1_000, &[0, 1, 2], "kill n1 n2 n3");
    history.starts(2_000, &[0, 2], "start n1 n3");
    history.nemesis_event(3_000, &[], "heal");
    let lines = rendered(&history.run);
    assert!(lines.iter().any(|it| it.starts_with("1000 kill n1 n2 n3; n2 down")), "{lines:#?}");
}

#[test]
fn a_healthy_run_has_a_short_story() {
    let story = Story::of(&healthy());
    assert_eq!(story.text(), "     0.000 s  n1 starts\n     1.010 s  n1 serves clients\n");
    assert_eq!(story.left_out, 0);
}
