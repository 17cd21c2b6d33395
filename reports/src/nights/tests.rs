//! Tests of failure statuses, verdicts and reports, on handwritten nightly results.

use detsim_record::Verdict;
use detsim_results::nights::*;

use super::*;

/// Nights of 1000 generated runs each, given as failures with their numbers of failed runs.
fn nights(failed: &[&[(&str, u64)]]) -> Vec<Night> {
    let failure = |runs| Failure {
        test: GENERATED.to_owned(),
        verdict: Verdict::Safety,
        runs,
        seed: 7,
        explanation: "a write was <lost>".to_owned(),
        needs: "3 members".to_owned(),
        command: "detsim replay swarm --seed 7".to_owned(),
        page: None,
        bundle: None,
        plan: String::new(),
    };
    let night = |(number, failed): (u64, &&[(&str, u64)])| Night {
        number,
        first_seed: number * 1_000 - 999,
        next_seed: number * 1_000 + 1,
        seeds: 1_000,
        tests: [(GENERATED.to_owned(), 1_000)].into(),
        failures: failed.iter().map(|(it, runs)| ((*it).to_owned(), failure(*runs))).collect(),
        ..Night::default()
    };
    (1..).zip(failed).map(night).collect()
}

fn acknowledge(night: &mut Night, failure: &str) {
    night.acknowledged = [(failure.to_owned(), "known".to_owned())].into();
}

fn report(nights: &[Night]) -> Report<'_> {
    Report { nights, shard: None, file: "known.txt", warnings: Vec::new(), goals: &[], code: None }
}

/// `X` for each red night, `.` for each green one.
fn verdicts(nights: &[Night]) -> String {
    let mark = |count| if verdict(&nights[..count]) == Verdict::Passed { '.' } else { 'X' };
    (1..=nights.len()).map(mark).collect()
}

fn states(nights: &[Night]) -> Vec<(&str, FailureStatus)> {
    failure_histories(nights).iter().map(|it| (it.name, it.state)).collect()
}

#[test]
fn a_failure_is_red_until_its_last_occurrence_is_acknowledged() {
    let bug: &[(&str, u64)] = &[("bug", 10)];
    let mut nights = nights(&[&[], bug, bug, &[], &[], &[], bug, bug, bug]);
    assert_eq!(verdicts(&nights), ".XXXXXXXX");
    acknowledge(&mut nights[4], "bug");
    acknowledge(&mut nights[7], "bug");
    acknowledge(&mut nights[8], "another");
    assert_eq!(verdicts(&nights), ".XXX..X.X");
    assert_eq!(states(&nights[..7]), [("bug", FailureStatus::Back)]);
}

#[test]
fn a_failure_is_new_once_and_resolved_by_the_rule_of_three() {
    let nights = nights(&[
        &[("often", 10), ("once", 1), ("seldom", 1)],
        &[("often", 10)],
        &[("often", 10)],
        &[("seldom", 1), ("new", 1)],
    ]);
    let silent = FailureStatus::Silent(2_000);
    assert_eq!(
        states(&nights[..2]),
        [("often", FailureStatus::Ongoing), ("once", silent), ("seldom", silent)]
    );
    // A rate of 10 in 1000 is resolved after 300 clean runs; 1 in 1000 after 3000.
    let resolved = FailureStatus::Resolved;
    assert_eq!(
        states(&nights),
        [
            ("new", FailureStatus::New),
            ("seldom", FailureStatus::Rare),
            ("often", resolved),
            ("once", resolved)
        ]
    );
    assert_eq!(
        changes::changes(&nights),
        ["New: new", "Seen again: seldom", "Resolved: often", "Resolved: once"]
    );
}

#[test]
fn runs_of_other_tests_resolve_nothing() {
    let mut nights = nights(&[&[("bug", 500)], &[]]);
    nights[1].tests = [("other.scenario".to_owned(), 1_000)].into();
    assert_eq!(states(&nights), [("bug", FailureStatus::Untested)]);
    assert_eq!(changes::changes(&nights), ["Newly run: other.scenario", "No longer run: swarm"]);
}

#[test]
fn a_blind_or_incomplete_night_is_red_in_every_report() {
    let mut nights = nights(&[&[]]);
    (nights[0].is_blind, nights[0].gaps) = (true, vec!["shard 2/2 is missing".to_owned()]);
    let report = report(&nights);
    for text in [report.heading(), report.junit(), report.annotations()] {
        assert!(text.contains(BLIND) && text.contains("shard 2/2 is missing"), "{text}");
    }
    assert_eq!(verdict(&nights), Verdict::Harness);
}

#[test]
fn ci_reports_tell_red_from_acknowledged_failures() {
    let mut nights = nights(&[&[("old", 500)], &[("old", 500), ("new", 1)]]);
    acknowledge(&mut nights[1], "old");
    nights[1].coverage.goals = [("split-vote".to_owned(), 3)].into();
    let report = report(&nights);
    assert_eq!(
        report.annotations(),
        "::error title=new (new)::a write was <lost>%0Adetsim replay swarm --seed 7\n\
         ::warning title=old (ongoing)::a write was <lost>%0Adetsim replay swarm --seed 7\n"
    );
    let xml = report.junit();
    assert!(xml.contains("tests=\"5\" failures=\"1\" errors=\"0\" skipped=\"1\""), "{xml}");
    let json: serde_json::Value = serde_json::from_str(&report.json()).unwrap();
    assert_eq!(json["verdict"], "safety");
    assert_eq!(json["failures"][0]["fails_the_night"], true);
}

#[test]
fn markdown_and_page_begin_with_verdict_trend_and_changes() {
    let nights = nights(&[&[], &[("new", 4)]]);
    let assert_order = |text: String, parts: &[&str]| {
        let positions: Vec<_> = parts.iter().map(|part| text.find(part)).collect();
        assert!(positions[0].is_some() && positions.is_sorted(), "{positions:?} in {text}");
    };
    let verdict = "Night 2: red, 1 failure is not acknowledged";
    let rest =
        ["What changed", "New: new", "new  # first seen in night 2", "<summary>Coverage goals"];
    let markdown = report(&nights).text(Format::Markdown);
    assert_order(markdown, &[&[verdict, "bar [0, 4]", "🟩🟥"], &rest[..]].concat());
    let page = report(&nights).page("runs.html");
    assert!(page.contains("a write was &lt;lost&gt;"));
    assert_order(page, &[&[verdict, "<svg"], &rest[..]].concat());
}
