//! Tests that the first screen of a report shows its title and its finding.

use detsim::Json;
use detsim_outcomes::run_summary::RunSummary;
use detsim_record::{Label, Observed, Remark, RunRecord, Verdict};
use detsim_reports::sweep::catalog::Catalog;
use detsim_reports::{Html, run_report, sweep};

use super::Browser;

/// The number of seeds of each sweep.
const SEEDS: u64 = 6;
/// Two wiped members lose writes. On a real etcd, the workload avoids several known bugs.
const LOSS: &str = "cluster n1 n2 n3\nstart all\nworkload mixed\nrun 1s\nkill all\n\
    start n1 n2 wipe state=new\nrun 3s\ncheck all\n";

impl Browser {
    /// Adds the reports of a sweep of generated scenarios and of one that fails: the index, and
    /// that of each run. Returns the records of the failed runs.
    fn add_sweep(&mut self, name: &str, options: &str) -> Vec<RunRecord> {
        self.workdir.write("loss.scenario", LOSS);
        let line = format!("sweep swarm loss.scenario --seeds 1..{SEEDS} --shrink 5s {options}");
        self.add(name, &self.report_of(name, &line));
        let mut failed = Vec::new();
        for file in std::fs::read_dir(self.workdir.0.join(format!("out-{name}"))).unwrap() {
            let file = file.unwrap().path();
            let stem = file.file_stem().unwrap().to_str().unwrap();
            if stem.starts_with("loss-") && file.extension().is_some_and(|it| it == "html") {
                self.add(&format!("{name}-{stem}"), &std::fs::read_to_string(&file).unwrap());
                let record = std::fs::read_to_string(file.with_extension("json"));
                failed.extend(record.map(|json| RunRecord::from_json(&json).unwrap()));
            }
        }
        // A sweep writes no report of a run that has passed.
        for seed in 1..=SEEDS {
            let name = format!("{name}-swarm-{seed}");
            let line = format!("replay swarm --seed {seed} --explain {options}");
            self.add(&name, &self.report_of(&name, &line));
        }
        assert!(failed.iter().any(|run| run.verdict == Verdict::Safety), "`{line}` found nothing");
        failed
    }
}

#[test]
#[ignore = "needs Chromium: .ci/full html-reports"]
fn reports_of_a_sweep_show_their_finding() {
    let mut browser = Browser::new("sweep-reports");
    browser.add_sweep("detcd", "--world loop");
    browser.assert_no_defects();
}

#[test]
#[ignore = "needs Chromium and etcd: .ci/full html-reports"]
fn reports_of_a_sweep_of_etcd_show_their_finding() {
    let mut browser = Browser::new("etcd-reports");
    let etcd = scripts::peers::of_release("etcd", "3.7");
    let options = format!("--world sandbox --server etcd={}", etcd.display());
    let failed = browser.add_sweep("etcd", &options);
    assert!(failed.iter().any(|run| run.avoided.len() >= 2), "no run avoided several bugs");
    browser.assert_no_defects();
}

/// Returns the run with many more items in each list that its report begins with.
fn crowded(run: &RunRecord) -> RunRecord {
    let sentence = |number| format!("Note {number} {}.", "goes on and on ".repeat(12));
    let notes = Vec::from_iter((0..40).map(sentence));
    let label = |(number, what): (usize, &String)| Label {
        defect: (13_000 + number).to_string(),
        what: what[..60].to_owned(),
        fixed_in: None,
        is_accepted: true,
        finding: run.findings[0].clone(),
    };
    let mut run = RunRecord {
        labels: notes.iter().enumerate().map(label).collect(),
        remarks: notes.iter().map(|note| Remark::Text(note.clone())).collect(),
        ..run.clone()
    };
    run.avoided.clone_from(&notes);
    run.policy.accepted = run.labels.iter().map(|label| label.defect.clone()).collect();
    run
}

#[test]
#[ignore = "needs Chromium: .ci/full html-reports"]
fn nothing_long_or_numerous_displaces_the_finding() {
    let mut browser = Browser::new("crowded-reports");
    browser.workdir.check("run wipe.scenario --seed 1 --shrink 0s --out out", 1, &[]);
    let plain = RunRecord::from_json(&browser.workdir.read("out/wipe-1.json")).unwrap();
    let path = "a-directory/".repeat(100);
    let command = format!("detsim replay wipe.scenario {}", "--server etcd=3.7 ".repeat(100));
    let renamed = |scenario| RunRecord {
        observed: Observed { scenario, ..plain.observed.clone() },
        ..plain.clone()
    };
    let named = renamed(path.clone());
    let mut servers = plain.clone();
    servers.evidence.servers = (0..200).map(|patch| format!("etcd 3.7.{patch}")).collect();
    let undecided = RunRecord {
        verdict: Verdict::Undecided,
        findings: Vec::new(),
        reason: "Nothing was checked. ".repeat(200),
        ..crowded(&plain)
    };
    for (name, run, command) in [
        ("name", &named, "detsim"),
        ("word", &renamed("x".repeat(1_000)), "detsim"),
        ("command", &plain, &command),
        ("servers", &servers, "detsim"),
        ("notes", &crowded(&plain), "detsim"),
        ("undecided", &undecided, "detsim"),
    ] {
        browser.add(name, &run_report::html(run, command, None));
    }
    let verdicts = [Verdict::Passed, Verdict::Skipped, Verdict::Accepted, Verdict::Undecided];
    let failures = [Verdict::Harness, Verdict::Unmet, Verdict::Liveness, Verdict::Crash];
    let summary = |verdict| RunSummary { verdict, ..RunSummary::of(&servers) };
    let runs = Vec::from_iter(verdicts.into_iter().chain(failures).map(summary));
    browser.add("index", &sweep::index(&path, &runs, &Catalog::default(), &Html::default()));
    browser.assert_no_defects();
}
