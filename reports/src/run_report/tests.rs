//! Tests of reports rendered from hand-written records: structure, data and escaping.

use super::*;
use crate::story::{MemberState, MemberTimelines};
use detsim_record::samples::{RecordBuilder, healthy, ms, stale_read};
use detsim_record::{
    Blob, Effect, Fault, FaultEvent, FaultKind, Finding, MemberIndex, NemesisEvent, Release,
    ServerProcess, Severity,
};

fn html(run: &RunRecord) -> String {
    super::html(run, &detsim_outcomes::command::Command::replay(run).to_string(), None)
}

/// The data embedded for the report's script.
fn view(html_report: &str) -> serde_json::Value {
    let (_, rest) = html_report.split_once("id=\"run\">").unwrap();
    let (data, _) = rest.split_once("</script>").unwrap();
    serde_json::from_str(data).unwrap()
}

fn band_texts(run: &RunRecord) -> Vec<(String, Option<u64>, String)> {
    let timelines = MemberTimelines::of(run);
    let bands = crate::story::bands(run, &timelines);
    bands.into_iter().map(|it| (it.what, it.to.map(|to| to / 1_000_000), it.ended_by)).collect()
}

#[test]
fn a_violated_assertion_is_not_listed_as_a_consequence() {
    let mut run = stale_read();
    let primary = run.findings[0].clone();
    let finding = |checker: &str, rule: &str| Finding {
        rule: detsim_record::RuleId::named(checker, rule),
        ..primary.clone()
    };
    run.findings = vec![primary.clone(), finding("other", "rule"), finding("app", "always")];
    let text = html(&run);
    let (independent, consequences) = text.split_once("Its consequences:").unwrap();
    assert!(independent.contains("id=\"finding-2\""));
    assert!(consequences.contains("id=\"finding-1\""));
}

#[test]
fn a_report_is_self_contained() {
    let text = html(&stale_read());
    assert!(text.starts_with("<!DOCTYPE html>"));
    for outside in ["http://", "https://", "src=", "@import", "url(", "<link"] {
        assert!(!text.contains(outside), "{outside}");
    }
    assert!(text.contains("default-src 'none'"));
}

#[test]
fn a_report_links_all_evidence_and_shows_the_replay_command() {
    let run = stale_read();
    let text = html(&run);
    for op in &run.findings[0].operations {
        assert!(text.contains(&format!("href=\"#op-{0}\" data-op=\"{0}\">#{0}</a>", op.0)));
    }
    assert!(text.contains(">detsim replay partition/leader-isolated --seed 7<"));
    assert!(text.contains("put x = 2"));
    assert!(text.contains("1 @2 · rev 2"));
    assert!(text.contains("watch: the history holds no watch"));
    assert!(text.contains("cluster n1 n2 n3"));
    let data = view(&text);
    assert_eq!(data["findings"][0]["ops"], serde_json::json!([2, 4]));
    assert_eq!(data["findings"][0]["from"], 5_000_000_000_u64);
}

#[test]
fn a_report_contains_its_plan_and_binary_digest() {
    let plan = "cluster n1\nput k \"<b> & 'c' &lt;\"\n".to_owned();
    let mut run = healthy();
    (run.plan, run.binary) = (plan, "00c0ffee".to_owned());
    let text = html(&run);
    assert_eq!(plan_of(&text), Some(run.observed.plan));
    assert!(text.contains("<dt>binary</dt><dd>00c0ffee</dd>"));
    assert_eq!(plan_of("<!doctype html>"), None);
}

#[test]
fn findings_of_one_rule_share_a_box_that_links_all_operations_of_the_first() {
    let mut history = RecordBuilder::new(1);
    let ops: Vec<OpId> = (0..100).map(|at| history.put(0, at, "k", "v")).collect();
    let mut run = history.run;
    let found = |rule: &str, at: u64| Finding {
        operations: ops.clone(),
        rule: detsim_record::RuleId::named("linearizability", rule),
        at: ms(at),
        ..stale_read().findings[0].clone()
    };
    run.findings = (0..300).map(|at| found("late", 90 - at % 9)).collect();
    run.findings.insert(0, found("early", 10));
    let text = html(&run);
    assert_eq!(text.matches("data-op=\"99\">#99</a>").count(), 2);
    assert_eq!(text.matches("<details class=\"finding").count(), 2);
    assert_eq!(text.matches("\" open>").count(), 1);
    let position = |what: &str| text.find(what).unwrap_or_else(|| panic!("no {what}"));
    assert!(position("id=\"finding-0\" open>") < position("<b>× 300</b>"));
    assert!(position("and 249 more") < position("id=\"overview\""));
    assert!(text.len() < 400_000, "{}", text.len());
}

#[test]
fn the_report_begins_with_the_findings_and_the_story() {
    let text = html(&stale_read());
    let position = |what: &str| text.find(what).unwrap_or_else(|| panic!("no {what}"));
    assert!(position("<details class=\"finding") < position("What happened"));
    assert!(position("What happened") < position("<li class=\"fault\">"));
    assert!(position("<li class=\"fault\">") < position("<li class=\"found\">"));
    assert!(position("<li class=\"found\">") < position("id=\"timeline\""));
}

#[test]
fn the_timeline_shows_availability_and_replaced_disks() {
    let mut run = stale_read();
    run.history.nemesis_events[3].fault_events =
        vec![FaultEvent::Wiped(MemberIndex(2)), FaultEvent::Started(MemberIndex(2))];
    let data = view(&html(&run));
    assert_eq!(data["disks"], serde_json::json!([[8_000_000_000_u64, 2, "wiped"]]));
    assert_eq!(
        data["services"][0][0],
        serde_json::json!([2_020_000_000_u64, 6_100_000_000_u64, 1])
    );
    assert_eq!(data["services"][0][1][2], 0, "a request of that time is never answered");
}

#[test]
fn a_finding_shows_the_cluster_state_at_its_time() {
    let text = html(&stale_read());
    assert!(text.contains(
        "At that moment: n1 leads in term 2, n2 leads in term 3, n3 follows in term 3; \
         partition n1 | n2 n3 since 3.000 s."
    ));
}

#[test]
fn a_run_without_findings_says_so() {
    let text = html(&healthy());
    assert!(text.contains("No checker found a violation."));
    assert!(text.contains("class=\"verdict passed\""));
    let data = view(&text);
    assert_eq!(data["ops"]["outcome"], "oo");
    assert_eq!(data["ops"]["call"][0], "put k = v");
    assert_eq!(data["keys"][0]["rows"][0][7], serde_json::json!([1]));
}

#[test]
fn member_timelines_track_elections_and_restarts() {
    let timelines = MemberTimelines::of(&stale_read());
    let shown = |member: usize| -> Vec<(u64, MemberState, u64)> {
        timelines.0[member].iter().map(|it| (it.from / 1_000_000, it.state, it.term)).collect()
    };
    use MemberState::{Candidate, Down, Follower, Leader, Up};
    assert_eq!(
        shown(0),
        [
            (0, Up, 0),
            (10, Follower, 1),
            (1_000, Candidate, 2),
            (1_100, Leader, 2),
            (9_100, Follower, 3)
        ]
    );
    assert_eq!(
        shown(2),
        [
            (0, Up, 0),
            (10, Follower, 1),
            (1_110, Follower, 2),
            (4_240, Follower, 3),
            (7_000, Down, 0),
            (8_000, Up, 0),
            (8_050, Follower, 3)
        ]
    );
    assert_eq!(timelines.at(MemberIndex(1), ms(5_000).0).unwrap().leader, Some(MemberIndex(1)));
    assert!(timelines.0.iter().all(|timeline| timeline.last().unwrap().to == ms(12_000).0));
}

#[test]
fn faults_last_until_something_ends_them() {
    assert_eq!(
        band_texts(&stale_read()),
        [
            ("partition n1 | n2 n3".to_owned(), Some(9_000), "heal n1 | n2 n3".to_owned()),
            ("kill n3".to_owned(), Some(8_000), "started again".to_owned()),
        ]
    );
    let mut history = RecordBuilder::new(3);
    history.starts(0, &[0, 1, 2], "start n1 n2 n3");
    history.begins(10, (0, FaultKind::Disk), &[0], "disk n1 hang");
    history.begins(20, (1, FaultKind::Pause), &[1, 2], "pause n2 n3");
    history.nemesis_event(30, &[1], "resume n2");
    history.ends(40, &[1], "resume n3");
    history.begins(50, (2, FaultKind::Clock), &[0], "clock n1 freeze-wall");
    history.begins(60, (3, FaultKind::Processor), &[0], "processor n1 step=2ms");
    history.ends(100, &[0], "disk n1 recover");
    history.stops(110, &[1], "n2 exits code=0");
    history.ends(130, &[2, 99], "heal");
    let fault = Fault {
        id: 4,
        kind: FaultKind::Connection,
        members: vec![],
        links: vec![],
        rate_ppm: None,
    };
    let effect: Effect = [("connections reset".to_owned(), 2)].into();
    history.fault_events(140, &[], "reset n1 | n2", vec![FaultEvent::Happens { fault, effect }]);
    let ends: Vec<Option<u64>> = band_texts(&history.run).into_iter().map(|it| it.1).collect();
    let reset = Some(140);
    assert_eq!(
        ends,
        [Some(100), Some(40), Some(130), None, None, reset],
        "hang, pause, wall clock, slow processor, exit, reset"
    );
    let data = view(&html(&history.run));
    assert_eq!(data["bands"][5]["effect"], serde_json::json!(["2 connections reset"]));
    assert_eq!(data["bands"][3]["kind"], "process");
}

#[test]
fn a_finding_lists_every_active_fault() {
    let mut run = stale_read();
    let mut history = RecordBuilder::new(3);
    history.starts(0, &[0, 1, 2], "start n1 n2 n3");
    history.begins(10, (0, FaultKind::Clock), &[0], "clock n1 freeze-wall");
    history.begins(20, (1, FaultKind::Processor), &[1], "processor n2 step=2ms");
    history.begins(30, (2, FaultKind::Damage), &[2], "disk n3 rot-value");
    history.begins(40, (3, FaultKind::Disk), &[1], "disk n2 syncs-lie");
    history.ends(50, &[3], "disk n2 recover");
    run.history.nemesis_events = history.run.observed.history.nemesis_events;
    assert!(html(&run).contains(
        "clock n1 freeze-wall since 0.010 s, processor n2 step=2ms since 0.020 s, \
         disk n3 rot-value since 0.030 s."
    ));
}

#[test]
fn a_member_that_is_asked_to_restart_comes_back() {
    let mut history = RecordBuilder::new(1);
    history.starts(0, &[0], "start n1");
    let fault = Fault {
        id: 0,
        kind: FaultKind::Stop,
        members: vec![MemberIndex(0)],
        links: vec![],
        rate_ppm: None,
    };
    let fault_events = vec![FaultEvent::Happens { fault, effect: Effect::new() }];
    history.fault_events(10, &[0], "restart n1", fault_events);
    history.stops(20, &[0], "n1 exits code=0");
    history.starts(20, &[0], "start n1");
    history.nemesis_event(30, &[], "heal");
    let timelines = MemberTimelines::of(&history.run);
    assert!(timelines.0[0].iter().all(|it| it.state == MemberState::Up));
    let shutdown = ("restart n1: n1 shuts down".to_owned(), Some(20), "n1 exits code=0".to_owned());
    assert_eq!(band_texts(&history.run), [shutdown]);
}

#[test]
fn a_partly_healed_fault_goes_on_where_it_was_not_healed() {
    let cut = |links: &[(usize, usize)]| Fault {
        id: 0,
        kind: FaultKind::Partition,
        members: vec![],
        links: links.iter().map(|it| (Some(MemberIndex(it.0)), Some(MemberIndex(it.1)))).collect(),
        rate_ppm: None,
    };
    let mut history = RecordBuilder::new(3);
    history.fault_events(10, &[], "a", vec![FaultEvent::Begins(cut(&[(0, 1), (0, 2), (2, 0)]))]);
    history.fault_events(20, &[], "b", vec![FaultEvent::Narrows(cut(&[(0, 2), (2, 0)]))]);
    history.fault_events(30, &[], "c", vec![FaultEvent::Narrows(cut(&[(0, 2)]))]);
    history.ends(30, &[0], "d");
    history.fault_events(40, &[], "e", vec![FaultEvent::Forced(MemberIndex(0))]);
    let expected = [("a", 20, "b"), ("n1 | n3 remains of a", 30, "d"), ("e", 40, "")];
    let expected = expected.map(|(what, to, by)| (what.to_owned(), Some(to), by.to_owned()));
    assert_eq!(band_texts(&history.run), expected);
    assert_eq!(view(&html(&history.run))["bands"][1]["members"], serde_json::json!([0, 2]));
}

#[test]
fn a_change_of_version_is_in_the_story_and_on_the_members_lane() {
    let mut run = RecordBuilder::new(1).run;
    for (at, version) in [(0, "3.5.1"), (1, "3.5.1"), (2, "3.6.2")] {
        assert_eq!(view(&html(&run))["versions"], serde_json::json!([]));
        let started = ms(at);
        let release = Release::parse(version);
        run.history.processes.push(ServerProcess { started, release, ..Default::default() });
    }
    let tags = serde_json::json!([[0, 0, "etcd 3.5.1"], [2_000_000, 0, "etcd 3.6.2"]]);
    assert_eq!(view(&html(&run))["versions"], tags);
    assert!(html(&run).contains("n1 changes from etcd 3.5.1 to etcd 3.6.2"));
    for (at, minor) in [(3, "3.6"), (4, "3.7")] {
        let flags = vec![("compat-version".to_owned(), minor.to_owned())];
        run.history.processes.push(ServerProcess { started: ms(at), flags, ..Default::default() });
    }
    assert!(html(&run).contains("n1 changes from detcd as etcd 3.6 to detcd as etcd 3.7"));
}

#[test]
fn hostile_values_stay_text() {
    let evil = "</script><script>alert(1)</script>";
    let mut history = RecordBuilder::new(1);
    history.starts(0, &[0], &format!("start {evil}"));
    let put = history.put(0, 1, evil, "<!--<b>&\u{202e}");
    history.unknown(put, 5);
    let mut run = history.run;
    run.scenario = evil.to_owned();
    run.world = evil.to_owned();
    run.plan = evil.to_owned();
    run.reason = evil.to_owned();
    run.checked = vec![evil.to_owned()];
    run.history.members[0].0 = evil.to_owned();
    run.findings = vec![Finding {
        detail: None,
        rule: detsim_record::RuleId::named(evil, evil),
        severity: Severity::Safety,
        explanation: evil.to_owned(),
        operations: vec![put, detsim_record::OpId(99)],
        members: vec![MemberIndex(0), MemberIndex(77)],
        at: detsim_record::Time::NEVER,
    }];
    let text = html(&run);
    assert!(!text.contains(evil));
    assert_eq!(text.matches("</script>").count(), 2);
    assert_eq!(text.matches("<script").count(), 2);
    assert!(!text.contains('\u{202e}'));
    let data = view(&text);
    assert_eq!(data["members"][0], evil);
    assert!(data["ops"]["call"][0].as_str().unwrap().contains("</script>"));
}

#[test]
fn binary_and_long_values_are_shown() {
    let mut history = RecordBuilder::new(1);
    let put = history.put(0, 1, "k", &"x".repeat(100_000));
    history.wrote(put, 2, 2);
    let put = history.put(0, 3, "raw", "");
    run_put(&mut history, put, &[0xff, 0x00]);
    let text = html(&history.run);
    assert!(text.len() < 200_000, "{}", text.len());
    let data = view(&text);
    assert!(data["ops"]["call"][0].as_str().unwrap().ends_with("… (100000 bytes)"));
    assert_eq!(data["ops"]["call"][1], "put raw = \\xff00 (2 bytes)");
}

fn run_put(history: &mut RecordBuilder, op: detsim_record::OpId, bytes: &'static [u8]) {
    let operation = &mut history.run.history.operations[op.0 as usize];
    if let detsim_record::Call::Put(put) = &mut operation.call {
        put.value = Blob(bytes.into());
    }
}

#[test]
fn an_empty_record_has_a_report() {
    let mut run = RecordBuilder::new(0).run;
    let fault_events = vec![FaultEvent::Ended(MemberIndex(4)), FaultEvent::ends(3, Effect::new())];
    run.history.nemesis_events.push(NemesisEvent {
        fault_events,
        ..NemesisEvent::plain(ms(1), vec![MemberIndex(4)], "kill n5")
    });
    assert!(html(&run).contains("No checker found a violation."));
}

#[test]
fn watch_events_belong_to_the_cluster_that_their_member_was_in() {
    use detsim_record::{Event, KeyValue, Outcome, Restored, WatchMessage, Watched};
    let mut history = RecordBuilder::new(1);
    let ops = [100, 3000].map(|at| history.put(0, at, "k", "v"));
    history.wrote(ops[0], 101, 2);
    history.wrote(ops[1], 3001, 2);
    let mut history = history.run.observed.history;
    let entered = vec![(MemberIndex(0), ms(2000))];
    history.restored.push(Restored { saved: ops[0], founders: 1, entered, ..Restored::default() });
    for (operation, cluster) in history.operations.iter_mut().zip([7, 8]) {
        let Some(Outcome::Ok(reply)) = &mut operation.outcome else { panic!("no reply") };
        reply.header.cluster_id = cluster;
        let events = vec![Event { is_delete: false, kv: KeyValue::default(), prev_kv: None }];
        let message = WatchMessage { events, ..WatchMessage::default() };
        history.watched.push(Watched { op: operation.id, at: operation.completed, message });
    }
    let clusters: Vec<u64> = observed::observations(&history).iter().map(|it| it.cluster).collect();
    assert_eq!(clusters, [7, 8]);
}
