//! Tests of failure statuses, verdicts and reports, on handwritten nightly results.

use detsim_outcomes::nights::*;
use detsim_outcomes::tally::GENERATED;
use detsim_record::Verdict;

use super::*;

const BUG: &[(&str, u64)] = &[("bug", 10)];

/// Builds nightly runs of 1000 generated runs each, from their failures and numbers of failed runs.
fn nights(failed: &[&[(&str, u64)]]) -> Vec<Night> {
    let explanation = "a write of `k` was <lost>";
    let command = "detsim replay swarm --seed 7";
    let failure = |runs| Failure {
        runs,
        ..Failure::new(
            GENERATED,
            Verdict::Safety,
            explanation.to_owned(),
            command.to_owned().try_into().unwrap(),
        )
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

fn mute(nights: &mut [Night], failure: &str, reason: &str) {
    for night in nights {
        night.muted = [(failure.to_owned(), reason.to_owned())].into();
    }
}

fn report(nights: &[Night]) -> Report<'_> {
    Report { nights, shard: None, file: "muted.txt", warnings: Vec::new(), code: None }
}

/// Returns `X` for each red nightly run, and `.` for each green one.
fn verdicts(nights: &[Night]) -> String {
    let mark = |count| if verdict(&nights[..count]) == Verdict::Passed { '.' } else { 'X' };
    (1..=nights.len()).map(mark).collect()
}

fn states(nights: &[Night]) -> Vec<(&str, FailureStatus)> {
    failure_histories(nights).iter().map(|it| (it.name, it.status)).collect()
}

#[test]
fn a_night_is_red_only_if_a_failure_occurs_in_it_that_is_not_muted() {
    let mut nights = nights(&[&[], BUG, BUG, BUG, BUG, &[]]);
    assert_eq!(verdicts(&nights), ".XXXX.");
    mute(&mut nights[2..4], "bug", "known");
    mute(&mut nights[4..], "another", "known");
    assert_eq!(verdicts(&nights), ".X..X.");
}

#[test]
fn a_mute_ends_when_its_failure_is_resolved_and_a_new_line_mutes_the_return() {
    let mut nights = nights(&[BUG, BUG, &[], BUG, BUG, BUG]);
    mute(&mut nights[1..], "bug", "known");
    assert_eq!(verdicts(&nights), "X..XXX");
    assert_eq!(states(&nights[..4]), [("bug", FailureStatus::Back)]);
    mute(&mut nights[5..], "bug", "it is back");
    assert_eq!(verdicts(&nights), "X..XX.");
    // A mute does not cover the failure's return, even if it was added after the fix.
    nights.iter_mut().take(3).for_each(|night| night.muted.clear());
    assert_eq!(verdicts(&nights), "XX.XX.");
}

#[test]
fn a_line_that_is_older_than_its_failure_mutes_nothing() {
    let mut nights = nights(&[&[], BUG, BUG]);
    mute(&mut nights, "bug", "left over");
    assert_eq!(verdicts(&nights), ".XX");
    assert_eq!(verdicts(&nights[1..]), "..", "a new archive has to trust the line");
}

#[test]
fn a_mute_lasts_while_a_rare_failure_is_not_resolved() {
    let rare: &[(&str, u64)] = &[("bug", 1)];
    let mut nights = nights(&[rare, &[], &[], rare]);
    mute(&mut nights[1..], "bug", "known");
    assert_eq!(verdicts(&nights), "X...");
    nights[2].refuted.insert("bug".to_owned());
    assert_eq!(verdicts(&nights), "X..X");
}

#[test]
fn a_mute_covers_neither_a_much_worse_value_nor_another_expectation() {
    let muted_from = |index: usize, values: [&[(&str, i64)]; 4]| {
        let mut nights = nights(&[BUG; 4]);
        mute(&mut nights[index..], "bug", "seen in night 1: ours");
        for (night, values) in nights.iter_mut().zip(values) {
            let values = values.iter().map(|(statement, value)| ((*statement).to_owned(), *value));
            night.failures.get_mut("bug").unwrap().expectations = values.collect();
        }
        verdicts(&nights)
    };
    let with = |values: [&[(&str, i64)]; 4]| muted_from(1, values);
    let p99 = |value| [("expect p99", value)];
    let late = muted_from(2, [&p99(23), &p99(790), &p99(790), &p99(23)]);
    assert_eq!(late, "XXX.", "the line is about the night that it names");
    assert_eq!(with([&p99(30), &p99(40), &p99(50), &p99(25)]), "X.X.", "it must not creep");
    assert_eq!(with([&p99(-100), &p99(-60), &p99(-40), &p99(-200)]), "X.X.", "a throughput");
    assert_eq!(with([&p99(30), &[("expect p50", 1)], &p99(30), &p99(i64::MAX)]), "XX.X");
    assert_eq!(with([&[], &p99(30), &p99(30), &p99(952)]), "X..X", "an older archive");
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
    assert!(report(&nights[..2]).other_news()[0].starts_with("Not seen since nightly run 1: once"));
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
        report(&nights).other_news(),
        ["Resolved: often in generated scenarios", "Resolved: once in generated scenarios"]
    );
}

#[test]
fn neither_other_tests_nor_an_incomplete_night_resolve_a_failure() {
    let mut nights = nights(&[&[("bug", 500)], &[]]);
    nights[1].gaps.push(Gap::Interrupted);
    assert_eq!(states(&nights), [("bug", FailureStatus::Silent(6))]);
    nights[1].tests = [("other.scenario".to_owned(), 1_000)].into();
    assert_eq!(
        report(&nights).other_news(),
        [
            "Not run: bug in generated scenarios",
            "Newly run: other.scenario",
            "No longer run: generated scenarios"
        ]
    );
}

#[test]
fn a_blind_or_incomplete_night_is_red_in_every_report() {
    let mut nights = nights(&[&[]]);
    (nights[0].is_blind, nights[0].gaps) = (true, vec![Gap::MissingShard("2/2".to_owned())]);
    let report = report(&nights);
    for text in [report.heading(), report.junit(), report.annotations(), report.html("")] {
        assert!(
            text.contains(super::news::BLIND) && text.contains("shard 2/2 is missing"),
            "{text}"
        );
    }
    assert_eq!(verdict(&nights), Verdict::Harness);
}

#[test]
fn ci_reports_tell_red_from_muted_failures() {
    let mut nights = nights(&[&[("old", 500)], &[("old", 500), ("new", 1)]]);
    mute(&mut nights[1..], "old", "known");
    nights[1].coverage.goals = [("split-vote".to_owned(), 3)].into();
    let report = report(&nights);
    let annotations = report.annotations();
    let titles = Vec::from_iter(annotations.lines().filter_map(|it| it.split("::").nth(1)));
    let expected = [
        "error title=new in generated scenarios (new)",
        "warning title=old in generated scenarios (muted)",
    ];
    assert_eq!(titles, expected);
    let xml = report.junit();
    assert!(xml.contains("tests=\"3\" failures=\"2\" errors=\"0\" skipped=\"1\""), "{xml}");
    let json: serde_json::Value = serde_json::from_str(&report.json()).unwrap();
    assert_eq!(json["verdict"], "safety");
    assert_eq!(json["failures"][0]["fails_the_night"], true);
}

#[test]
fn every_report_begins_with_the_failure_and_what_to_do_and_then_shows_trends() {
    let nights = nights(&[&[], &[("bug", 4)]]);
    let report = report(&nights);
    let html_report = report.html("runs.html");
    let body = html_report.split_once("<body>").unwrap().1.to_owned();
    assert!(body.contains("<code>k</code> was &lt;lost&gt;") && !body.contains('`'), "{body}");
    let texts = [Format::Plain, Format::Markdown].map(|format| report.text(format));
    for text in texts.into_iter().chain([body]) {
        let parts =
            ["1 new failure", "a write of", "detsim replay", "bug  # seen in night 2", "rend"];
        let positions = Vec::from_iter(parts.iter().map(|part| text.find(part)));
        assert!(positions[0].is_some() && positions.is_sorted(), "{positions:?} in {text}");
    }
}

#[test]
fn a_title_names_its_test_once_even_if_the_name_of_the_failure_escapes_it() {
    for test in ["plain.scenario", "my  #1.scenario"] {
        let mut nights = nights(&[&[]]);
        let failure = Failure::new(test, Verdict::Safety, String::new(), Default::default());
        nights[0].failures.insert(failure_name("bug", test), failure);
        let text = report(&nights).text(Format::Plain);
        assert!(text.contains(&format!("New failure: bug in {test}\n")), "{text}");
    }
}

#[test]
fn a_trend_says_so_if_its_figure_was_not_measured_tonight() {
    let mut nights = nights(&[&[], &[]]);
    for (night, key) in nights.iter_mut().zip(["get.p99_ns", "write.p99_ns"]) {
        let runs = vec![Figures::from([(key.to_owned(), Some(1e6))])];
        night.measured.insert("load".to_owned(), Measured { runs, ..Measured::default() });
    }
    let html_report = report(&nights).html("runs.html");
    assert!(html_report.contains("get p99: <b>not measured</b> tonight"));
    assert!(html_report.contains("write p99: <b>1ms</b> tonight"));
}
