//! Tests that the replay command of a run repeats that run, with its verdict and its trace hash,
//! whichever command has printed it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::rehearsals::detcd;
use super::{Workdir, has_sandbox, text};

const PUT: &str = "cluster n1\nstart all\nput k v\n";

/// Each scenario's name, and what follows [`PUT`] if it has no `cluster` line of its own.
const SCENARIOS: [(&str, &str); 12] = [
    ("passed", "check all"),
    ("remark", "put m v\nworkload mixed\nrun 1s"),
    ("omission", "heal"),
    ("vacuous", "cluster n1\nstart all\ncheck watch"),
    ("skipped", "needs real-processes\ncluster n1\nstart all\nput k v\ncheck all"),
    ("sometimes", "needs {real-processes|internals}\ncluster n1\nstart all\nput k v\ncheck all"),
    ("undecided", "option until=1ms\ncluster n1\nstart all\nput k v\ncheck all"),
    ("harness", "cluster n1 n2 size=1\nstart all\nat 1s alarm-raise nospace n2\nrun 2s"),
    ("unmet", "get k; expect value=w\ncheck all"),
    ("liveness", "cluster n1 max-request-bytes=1\nstart all\nconverge\ncheck all"),
    ("crash", "cluster n1 n2 n3\nstart all\nput k v\nkill n1\nstart n1 wipe\nwait 3s\ncheck all"),
    ("safety", "kill n1\nstart n1 wipe\nget k\ncheck all"),
];
const VERDICTS: &str = "crash harness liveness passed safety skipped undecided unmet";
const POLICIES: [&str; 4] =
    ["", "--fail-on remarks", "--fail-on caveats", "--accept untested=ci/skipped.scenario"];

/// What a command has said of a run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Said {
    command: String,
    verdict: String,
    trace_hash: Option<String>,
}

impl Said {
    fn of(run: &Value) -> Option<Said> {
        let field = |name: &str| run[name].as_str().map(str::to_owned);
        let number = run["trace_hash"].as_u64().map(|hash| format!("{hash:016x}"));
        let trace_hash = field("trace_hash").or(number);
        Some(Said { command: field("command")?, verdict: field("verdict")?, trace_hash })
    }

    /// The failures in a summary for people. Each has its verdict, and then its indented command.
    fn all_printed(summary: &str) -> Vec<Said> {
        let mut all = Vec::new();
        let mut verdict = "";
        for line in summary.lines() {
            if !line.starts_with(' ') {
                verdict = line.split(' ').next().unwrap();
            } else if line.contains("detsim replay ") {
                let [command, verdict] = [line.trim(), verdict].map(str::to_owned);
                all.push(Said { command, verdict, trace_hash: None });
            }
        }
        all
    }

    /// Everything in some JSON values that has a command and a verdict.
    fn all_in(json: &str) -> Vec<Said> {
        let values = serde_json::Deserializer::from_str(json).into_iter();
        let mut open: Vec<Value> = values.map(Result::unwrap).collect();
        let mut all = Vec::new();
        while let Some(value) = open.pop() {
            all.extend(Said::of(&value));
            match value {
                Value::Array(items) => open.extend(items),
                Value::Object(fields) => open.extend(fields.into_values()),
                _ => {}
            }
        }
        all
    }
}

/// A directory with the scenarios, and the results of the replay commands that have been tried.
struct Team {
    workdir: Workdir,
    replayed: BTreeMap<String, Said>,
}

impl Team {
    fn new(name: &str) -> Team {
        let workdir = Workdir::new(name);
        std::fs::create_dir(workdir.0.join("ci")).unwrap();
        for (name, lines) in SCENARIOS {
            let start = if lines.contains("cluster ") { "" } else { PUT };
            workdir.write(&format!("ci/{name}.scenario"), &format!("{start}{lines}\n"));
        }
        Team { workdir, replayed: BTreeMap::new() }
    }

    /// The exit code and the standard output of a command line without its program.
    fn run(&self, line: &str) -> (i32, String) {
        let words = shlex::split(line).unwrap();
        let output = self.workdir.run(&Vec::from_iter(words.iter().map(String::as_str)));
        let code = output.status.code().unwrap();
        assert_ne!(code, 2, "{line}: {}", text(&output.stderr));
        (code, text(&output.stdout))
    }

    fn said(&self, line: &str) -> Vec<Said> {
        Said::all_in(&self.run(&format!("{line} --json")).1)
    }

    /// Runs a printed command, which must do a single run and exit with the code of its verdict.
    fn replay(&mut self, command: &str) -> Said {
        if !self.replayed.contains_key(command) {
            let (code, printed) =
                self.run(&format!("{} --json", command.split_once(' ').unwrap().1));
            let [said] = &Said::all_in(&printed)[..] else { panic!("{command}: {printed}") };
            let verdict: detsim_record::Verdict =
                serde_json::from_value(said.verdict.clone().into()).unwrap();
            assert_eq!(code, i32::from(verdict.exit_code()), "{command}");
            self.replayed.insert(command.to_owned(), said.clone());
        }
        self.replayed[command].clone()
    }

    /// Replays each run, and returns the distinct verdicts.
    #[track_caller]
    fn assert_repeated(&mut self, source: &str, runs: &[Said]) -> String {
        for run in runs {
            let again = self.replay(&run.command);
            let expected = (&run.verdict, &run.trace_hash);
            assert_eq!((&again.verdict, &again.trace_hash), expected, "{source}: {}", run.command);
        }
        let verdicts = BTreeSet::from_iter(runs.iter().map(|run| &*run.verdict));
        Vec::from_iter(verdicts).join(" ")
    }

    #[track_caller]
    fn assert_lines_repeated(&mut self, line: &str) -> String {
        self.assert_repeated(line, &self.said(line))
    }

    /// Replays the commands that a report prints. Each must give the verdict and the trace hash of
    /// one of the HTML reports in `out`.
    #[track_caller]
    fn assert_reports_repeated(&mut self, line: &str, out: &str) -> String {
        let (_, printed) = self.run(&format!("{line} --out {out} --junit {out}.xml"));
        let printed = printed + &self.workdir.read(&format!("{out}.xml"));
        let files = std::fs::read_dir(self.workdir.0.join(out)).unwrap();
        let pages =
            Vec::from_iter(files.filter_map(|it| std::fs::read_to_string(it.unwrap().path()).ok()));
        let mut verdicts = BTreeSet::new();
        for (_, rest) in printed.split(['\n', '<']).filter_map(|it| it.split_once("detsim replay "))
        {
            let Said { verdict, trace_hash, .. } = self.replay(&format!("detsim replay {rest}"));
            let marks = [format!("<title>{verdict} "), trace_hash.unwrap()];
            let is_shown = |page: &String| marks.iter().all(|mark| page.contains(mark));
            assert!(pages.iter().any(is_shown), "{line}: no report has {marks:?} of {rest}");
            verdicts.insert(verdict);
        }
        Vec::from_iter(verdicts).join(" ")
    }
}

#[test]
fn run_sweep_and_replay_print_commands_that_repeat_each_run() {
    let mut team = Team::new("replays-runs");
    for policy in POLICIES {
        for command in ["run", "sweep"] {
            let line = format!("{command} ci --seeds 1..4 --shrink 0s {policy}");
            let verdicts = team.assert_lines_repeated(&line);
            let expected = if policy.ends_with("caveats") {
                &VERDICTS.replace("skipped ", "")
            } else {
                VERDICTS
            };
            assert_eq!(verdicts, expected, "{line}");
        }
    }
    let replays = Vec::from_iter(team.replayed.values().cloned());
    assert_eq!(team.assert_repeated("replay", &replays), VERDICTS);
    for options in ["--faults 1s", "--faults 1s --fail-on caveats", "--faults 1s --accept none"] {
        assert_ne!(team.assert_lines_repeated(&format!("sweep --seeds 1..2 {options}")), "");
    }
}

#[test]
fn nightly_and_merge_print_commands_that_repeat_each_failure() {
    let mut team = Team::new("replays-nights");
    let runs = "ci --seeds 1..4 --shrink 0s";
    team.run(&format!("sweep {runs} --out sweep"));
    let logged = Said::all_in(&team.workdir.read("sweep/sweep.jsonl"));
    let run_of = |it: &Said| Vec::from_iter(it.command.split(' ').skip(1).take(4)).join(" ");
    for (number, policy) in POLICIES.iter().enumerate() {
        let night = team.said(&format!("nightly {runs} {policy} --archive a{number}"));
        for shard in [1, 2] {
            let place = format!("--archive b{number} --out s{number}-{shard}");
            team.run(&format!("nightly {runs} {policy} --shard {shard}/2 {place}"));
        }
        let shards = team.said(&format!("merge s{number}-1 s{number}-2 --archive b{number}"));
        let sweep = Said::all_printed(&team.run(&format!("merge sweep {policy}")).1);
        for (source, mut failures) in [("nightly", night), ("shards", shards), ("sweep", sweep)] {
            // These reports show no hashes, so those of the same runs in a sweep's log are taken.
            for failure in &mut failures {
                let run = logged
                    .iter()
                    .find(|run| run_of(run) == run_of(failure))
                    .expect(&failure.command);
                failure.trace_hash.clone_from(&run.trace_hash);
            }
            let verdicts = team.assert_repeated(source, &failures);
            assert_eq!(verdicts, "crash harness liveness safety undecided unmet", "{source}");
        }
    }
}

#[test]
fn enumerate_and_check_print_commands_that_repeat_each_run() {
    let mut team = Team::new("replays-points");
    let load = "workload register clients=1 rate=5/s\nrun 1s\nconverge\n";
    let idle = "put k v via=n2\ncheck watch\n";
    for (lines, policy, expected) in [
        (load, "", "passed"),
        (idle, "--fail-on remarks", "passed"),
        ("put k v via=n1\n", "", "unmet"),
    ] {
        let name = format!("{expected}{}", policy.len());
        team.workdir.write(&name, &format!("cluster n1 n2 n3\nstart all\n{lines}check all\n"));
        let line = format!("enumerate ./{name} --members n1 --at 1 {policy}");
        assert_eq!(team.assert_lines_repeated(&line), expected, "{line}");
    }
    let runs = team.said("run ci --seed 1 --shrink 0s --out out");
    for name in ["undecided", "harness", "unmet", "liveness", "crash", "safety"] {
        let checked = team.said(&format!("check out/{name}-1.json"));
        assert_eq!(team.assert_repeated("check", &checked), name);
        assert!(
            runs.iter().any(|run| run.verdict == name && run.trace_hash == checked[0].trace_hash)
        );
    }
}

#[test]
fn bench_and_rehearse_print_commands_that_repeat_each_failure() {
    let mut team = Team::new("replays-reports");
    team.workdir.write("load", "cluster n1\nstart all\nworkload register\nrun 2s\nput r0 v\n");
    let line = "bench load ci/unmet.scenario ci/safety.scenario --seeds 1..2";
    assert_eq!(team.assert_reports_repeated(line, "plain"), "safety unmet");
    let line = "bench load --seeds 1..1 --fail-on remarks";
    assert_eq!(team.assert_reports_repeated(line, "strict"), "undecided");
    if has_sandbox() {
        let unit = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../tests/fixtures/deployments/hard-way/etcd.service"
        );
        let line = format!(
            "rehearse {unit} --server {} --only second-cluster --seeds 1..1 --no-patch",
            detcd()
        );
        assert!(team.assert_reports_repeated(&line, "rehearsed").contains("safety"));
    }
}

#[test]
fn a_run_with_an_accepted_bug_of_etcd_is_repeated_as_accepted() {
    let Some(etcd) = scripts::peers::compared() else { return };
    let mut team = Team::new("replays-accepted");
    let known = include_str!("../../../../scenarios/etcd/leases/two-leases-hold-one-lock.scenario");
    team.workdir.write("it", &known.replace("option reproduce=", "# "));
    for command in ["run", "sweep"] {
        for (policy, expected) in [
            ("", "safety"),
            ("--accept unfixed", "accepted"),
            ("--accept unfixed --fail-on caveats", "undecided"),
        ] {
            let server = format!("--server etcd={}", etcd.display());
            let line = format!("{command} it --seeds 1..1 --shrink 0s {server} {policy}");
            assert_eq!(team.assert_lines_repeated(&line), expected, "{line}");
        }
    }
}
