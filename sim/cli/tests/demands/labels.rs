//! Tests of how each report format shows findings that match a known bug of etcd.

use detsim_jobs::engine::criteria::{CAVEATS, Criteria};
use detsim_jobs::engine::worlds::Choice;
use detsim_outcomes::nights::Night;
use detsim_outcomes::outcome::Outcome;
use detsim_outcomes::run_summary::RunSummary;
use detsim_outcomes::tally::Tally;
use detsim_record::samples::stale_read;
use detsim_record::{Label, RunRecord, Verdict};
use detsim_reports::json_line::json_line;
use detsim_reports::nights::{Format, Report};
use detsim_reports::summary::{self, Colours};
use detsim_reports::sweep::catalog::Catalog;
use detsim_reports::{Html, junit, run_report, story, sweep};

/// What every format must name: the server, the bug, the release with its fix, and the avoided
/// requests.
const FACTS: [&str; 4] = ["etcd 3.6.0", "20418", "3.6.9", "Odd ranges were left out"];

fn labelled(seed: u64, is_accepted: bool) -> RunRecord {
    let mut run = stale_read();
    (run.seed, run.avoided) = (seed, vec![FACTS[3].to_owned()]);
    run.evidence.servers = vec![FACTS[0].to_owned()];
    run.labels.push(Label {
        defect: FACTS[1].to_owned(),
        what: "reads are stale".to_owned(),
        fixed_in: Some(FACTS[2].to_owned()),
        is_accepted,
        finding: run.findings[0].clone(),
    });
    if is_accepted {
        (run.verdict, run.findings, run.signature) = (Verdict::Accepted, vec![], String::new());
    }
    run
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    let text = text.replace('\\', "");
    parts.iter().for_each(|part| assert!(text.contains(part), "no {part:?} in:\n{text}"));
}

#[test]
fn a_run_names_its_defect_and_the_release_with_the_fix() {
    for (run, word) in [(labelled(1, false), "failed because of"), (labelled(1, true), "accepted")]
    {
        assert_has(
            &{
                let outcome = Outcome::of(
                    run.clone(),
                    Default::default(),
                    &Default::default(),
                    detsim_reports::notes::missed,
                );
                json_line(outcome.summary(), &outcome.details())
            },
            &FACTS,
        );
        for text in [story::render(&run, story::Detail::Brief), run_report::html(&run, "", None)] {
            assert_has(&text, &FACTS);
            assert_has(&text, &[&format!("{word} known bug 20418")]);
            assert!(!text.contains("No checker found"));
        }
    }
}

#[test]
fn every_summary_counts_accepted_runs_by_defect() {
    let passed = RunRecord { verdict: Verdict::Passed, labels: Vec::new(), ..labelled(1, true) };
    let runs = [passed, labelled(5, true), labelled(3, true)].map(|it| RunSummary::of(&it));
    let nights = &[Night { number: 1, tally: Tally::of(&runs), ..Night::default() }];
    let night = Report { nights, shard: None, file: "", warnings: Vec::new(), code: None };
    for text in [
        summary::table(&runs, Colours::None),
        sweep::index("", &runs, &Catalog::default(), &Html::default()),
        junit::xml(&runs),
        night.text(Format::Markdown),
        night.html(""),
        night.junit(),
    ] {
        assert_has(&text, &FACTS);
        assert_has(&text, &["1 passed", "2 accepted", "(2 runs, first ", " with seed 3)"]);
    }
    let printed = night.text(Format::Plain);
    assert_has(&printed, &FACTS[..3]);
    assert_has(&printed, &["2 accepted", " with seed 3)", "1 note under \"What was left out\""]);
    assert_has(&night.json(), &[&FACTS[..], &["\"accepted\": 2", "\"seed\": 3"]].concat());
    for (strict, verdict) in [(false, Verdict::Accepted), (true, Verdict::Undecided)] {
        let fail_on = strict.then(|| CAVEATS.to_owned());
        let policy = Criteria::new(&[], fail_on.as_slice(), None).unwrap().policy([]).unwrap();
        assert_eq!(
            policy.fold(
                &mut runs.clone(),
                |run| Choice::default().test(&run.scenario),
                detsim_reports::notes::missed
            ),
            verdict
        );
    }
}

#[test]
fn a_known_defect_does_not_stand_for_a_new_failure_of_the_same_rule() {
    let runs = [labelled(1, false), stale_read()].map(|it| RunSummary::of(&it));
    assert_has(&summary::failures(&runs[..1], ""), &["known bug 20418", "etcd 3.6.9"]);
    assert!(!summary::failures(&runs, "").contains("20418"));
}
