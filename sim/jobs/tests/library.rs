//! Calls each job as a library, without a command line.

use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use detsim::Json;
use detsim::run::Registry;
use detsim_jobs::bench::{self, ClusterOptions, OutageOptions, Setup};
use detsim_jobs::merge::{self, Merged};
use detsim_jobs::nightly::{self, ArchiveOptions};
use detsim_jobs::replay::{self, Source};
use detsim_jobs::{
    Context, Criteria, Monitor, Seeds, bisect, check, enumerate, rehearse, run, shrink, sweep,
};
use detsim_process::Scratch;
use detsim_record::Verdict;

const GOOD: &str = "cluster n1\nstart all\nput k v\nget k; expect value=v\ncheck all\n";
const BAD: &str = "cluster n1\nstart all\nput other 1\nput k v\nget k; expect value=w\ncheck all\n";

/// A temporary directory for the files of one test.
struct Files(Scratch);

impl Files {
    fn new() -> Files {
        Files(Scratch::create().expect("temporary directories can be made"))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Writes a file, and returns the name by which jobs find it.
    fn write(&self, name: &str, text: &str) -> String {
        std::fs::write(self.path(name), text).expect("the directory is ours");
        self.path(name).display().to_string()
    }

    /// A context whose reports go to the directory with this name.
    fn context(&self, out: &str) -> Context {
        Context { out: Some(self.path(out)), ..Context::default() }
    }
}

fn short_sweep() -> sweep::Options {
    sweep::Options { faults: Some(Duration::from_secs(1)), ..sweep::Options::default() }
}

fn one_run(scenario: String) -> run::Options {
    run::Options { scenarios: vec![scenario], seeds: Some(Seeds::one(1)), ..Default::default() }
}

#[test]
fn two_registries_serve_one_process() {
    let files = Files::new();
    let options = one_run(files.write("own", &GOOD.replace("check all", "check own")));
    let registry = Registry::BUILT_IN.with_checker("own", |_, _, report| report.undecided = true);
    let context = Context { registry: registry.unwrap(), ..files.context("own-out") };
    assert_eq!(run::run(&context, &options).unwrap().runs[0].verdict, Verdict::Undecided);
    let refusal = run::run(&files.context("plain-out"), &options).unwrap_err();
    assert!(refusal.0.contains("found `own`"), "{refusal}");
}

#[test]
fn a_monitor_hears_of_a_failure_at_once() {
    #[derive(Debug)]
    struct Notes(Mutex<String>);
    impl Monitor for Notes {
        fn note(&self, text: &str) {
            self.0.lock().unwrap().push_str(text);
        }
    }
    static NOTES: Notes = Notes(Mutex::new(String::new()));
    let files = Files::new();
    let context = Context { monitor: &NOTES, ..files.context("out") };
    let done = run::run(&context, &one_run(files.write("bad", BAD))).unwrap();
    assert_eq!(done.conclusion.exit_code, Verdict::Unmet.exit_code());
    assert!(NOTES.0.lock().unwrap().starts_with("unmet expect/answer in "), "{NOTES:?}");
}

#[test]
fn a_sweep_returns_its_runs() {
    let files = Files::new();
    let context = files.context("out");
    let options = sweep::Options { seeds: Some(Seeds::up_to(2)), ..short_sweep() };
    let swept = sweep::sweep(&context, &options).unwrap();
    assert_eq!(swept.conclusion.exit_code, 0);
    assert_eq!(Vec::from_iter(swept.results.runs.iter().map(|run| run.seed)), [1, 2]);
    assert!(files.path("out/index.html").is_file());
}

#[test]
fn the_shards_of_a_night_are_merged_and_the_next_night_takes_fresh_seeds() {
    let files = Files::new();
    let archive = ArchiveOptions { directory: files.path("archive"), keep_runs: None };
    let scenarios = vec![files.write("good", GOOD)];
    let night = |out: &str, shard: &str, seeds| {
        let shard = shard.parse().ok();
        let scenarios = scenarios.clone();
        let options = nightly::Options {
            sweep: sweep::Options { scenarios, shard, seeds, ..short_sweep() },
            count: 2.try_into().ok(),
            id: None,
            archive: archive.clone(),
            with_files: false,
        };
        nightly::nightly(&files.context(out), &options).unwrap()
    };
    let range = "11..14".parse().ok();
    let shards = [("a", "1/2"), ("b", "2/2")].map(|(out, shard)| night(out, shard, range));
    let shards = shards.map(|shard| shard.conclusion.directory);
    let Merged::Night(first) = merge::merge(&files.context("all"), &shards, &archive).unwrap()
    else {
        panic!("the shards are those of a night");
    };
    assert_eq!((first.nights[0].first_seed, first.nights[0].seeds), (11, 4));
    let second = night("next", "", None);
    assert_eq!((second.nights[1].first_seed, second.nights[1].seeds), (15, 2));
    assert_eq!(second.conclusion.exit_code, 0);
}

#[test]
fn a_failure_is_replayed_explained_compared_and_shrunk() {
    let files = Files::new();
    let name = files.write("bad", BAD);
    let source = Source { name: name.clone(), seed: Some(1), ..Source::default() };
    let context = Context::default();
    let replayed = replay::replay(&context, &source, &replay::Options::default()).unwrap();
    assert_eq!(replayed.outcome.record().signature, "expect/answer");

    let explained = replay::explain(&files.context("report"), &source, None, None).unwrap();
    assert_eq!(explained.record.trace_hash, replayed.outcome.record().trace_hash);
    assert!(explained.file.starts_with(files.path("report")) && explained.file.is_file());

    let difference = replay::diff(&context, &source, None, &["value=w".to_owned()]).unwrap();
    assert_eq!(difference.records.map(|run| run.verdict), [Verdict::Unmet, Verdict::Passed]);

    let budget = Duration::from_secs(600);
    let options = shrink::Options {
        source: Source { name, ..Source::default() },
        budget,
        ..shrink::Options::default()
    };
    let shrunk = shrink::shrink(&files.context("small"), &options).unwrap();
    assert!(shrunk.text.contains("value=w") && !shrunk.is_unfinished, "{}", shrunk.text);
}

/// Two of three members lose their disks, under workloads and other faults.
const WIPED: &str = "cluster n1 n2 n3\nstart all\nexpect all ready\nworkload mixed\n\
                     workload register\nnemesis pause every=100ms..300ms for=50ms\nrun 2s\n\
                     kill all\nstart n1 n2 wipe\nrun 3s\ncheck all\n";

#[test]
fn a_failure_under_workloads_becomes_a_few_requests() {
    let files = Files::new();
    let run = files.write("wiped", WIPED);
    let options = shrink::Options {
        source: Source { name: run, seed: Some(1), ..Source::default() },
        budget: Duration::from_secs(600),
        ..Default::default()
    };
    let text = shrink::shrink(&files.context("small"), &options).unwrap().text;
    assert!(text.contains("\n# Needs 3 members, ") && text.contains("8 of 8"), "{text}");
    assert!(!text.contains("workload") && !text.contains("pause"), "{text}");
    assert!(text.lines().filter(|line| !line.starts_with('#')).count() < 10, "{text}");
}

#[test]
fn a_bug_report_has_a_script_only_if_that_can_take_each_step() {
    let files = Files::new();
    let export = |text: &str, directory| {
        let source = Source { name: files.write("it", text), seed: Some(1), ..Source::default() };
        replay::export(&Context::default(), &source, &files.path(directory))
    };
    let wiped = "cluster n1\nstart n1\nput k v\nkill n1\nstart n1 wipe\nget k\ncheck all\n";
    let exported = export(wiped, "bug").unwrap();
    assert!(exported.reproduction.contains("was not tried") && !exported.is_sensitive);
    let [issue, script] = &exported.files[..] else { panic!("{exported:?}") };
    let issue = std::fs::read_to_string(issue).unwrap();
    assert!(issue.contains("sends `` put k = v `` to n1") && issue.contains("wiped"), "{issue}");
    assert!(!issue.contains(&*files.path("").to_string_lossy()), "{issue}");
    let script = std::fs::read_to_string(script).unwrap();
    assert!(script.contains("\nrm -rf n1/*\n") && !script.contains("10.0.0."), "{script}");
    assert!(export(wiped, "bug").unwrap_err().0.contains("already contains files"));
    assert!(export(GOOD, "good").unwrap_err().0.contains("no failure"));

    for (step, other, reason) in [
        ("kill", "power-loss", "`power-loss n1` has no equivalent"),
        ("wipe", "wipe log-outputs=/tmp/log", "may name a file or an address"),
    ] {
        let exported = export(&wiped.replace(step, other), step).unwrap();
        assert!(exported.reproduction.contains(reason), "{exported:?}");
    }
    // etcd refuses these flags on purpose, but the scenario does not expect the member to exit.
    let exits =
        export("cluster n1\nstart n1 state=existing\nwait 3s\ncheck all\n", "exit").unwrap();
    assert!(exits.is_sensitive && exits.files.len() == 1, "{exits:?}");
}

#[test]
fn a_recorded_run_is_checked_by_the_criteria_of_the_context() {
    let files = Files::new();
    let name = "bootstrap/token-collision-peer-hidden".to_owned();
    let source = Source { name, seed: Some(1), ..Source::default() };
    let replayed = replay::replay(&Context::default(), &source, &Default::default()).unwrap();
    let record = files.write("run.json", &replayed.outcome.record().to_json());
    let options = check::Options { files: vec![record.into()], initial: None };
    assert_eq!(check::check(&files.context("plain"), &options).unwrap().exit_code, 0);
    let criteria = Criteria::new(&[], &["findings".to_owned()], None).unwrap();
    let checked = check::check(&Context { criteria, ..files.context("strict") }, &options).unwrap();
    assert_eq!(checked.cases[0].verdict, Verdict::Safety);
}

#[test]
fn a_bisection_says_why_it_cannot_test_a_build() {
    let files = Files::new();
    let scenario = files.write("good", GOOD);
    let options = bisect::Options { scenario, finding: None, seeds: Seeds::up_to(3) };
    let tested = bisect::test_build(&Context::default(), &options, "./unbuilt", 5_000).unwrap();
    assert_eq!((tested.fails, tested.runs), (None, 0));
    assert!(tested.text.starts_with("unknown"), "{}", tested.text);
}

#[test]
fn a_load_and_its_outages_are_measured() {
    let files = Files::new();
    let load = bench::Load::read(&["50/s", "watchers=0"].map(str::to_owned)).unwrap();
    let cluster = ClusterOptions { zones: vec![("a".to_owned(), 1)], ..ClusterOptions::default() };
    let seeds = Some(Seeds::one(1));
    let time = Some(Duration::from_secs(2));
    let setup =
        Setup { load: Some(load.clone()), cluster: cluster.clone(), time, ..Setup::default() };
    let options = bench::Options { setup, seeds, ..bench::Options::default() };
    let measured = bench::bench(&files.context("load"), &options).unwrap();
    let served = measured.report.subjects[0].requests_of("all").unwrap().served;
    assert!((70..130).contains(&served), "{served} requests in two seconds");

    let options = OutageOptions { load, cluster, seeds, ..OutageOptions::default() };
    let measured = bench::outages(&files.context("outages"), &options).unwrap();
    assert_eq!(measured.report.outages.faults[0].description, "the leader is restarted");
    assert_eq!(measured.conclusion.exit_code, 0);
}

#[test]
fn crash_points_are_enumerated() {
    let files = Files::new();
    let options = enumerate::Options {
        scenario: "crash/first-start".to_owned(),
        seed: 1,
        members: vec!["n1".to_owned()],
        ending: enumerate::CrashKind::ALL.to_vec(),
        at: enumerate::Operations::Only(3),
        budget: None,
        restart: Duration::from_millis(200),
    };
    let done = enumerate::enumerate(&files.context("out"), &options).unwrap();
    assert_eq!((done.points, done.runs.len(), done.conclusion.exit_code), (3, 3, 0));
}

/// The steps need a server binary, so the tests of the command line run those.
#[test]
fn a_rehearsal_reads_a_configuration_and_refuses_a_damaged_backup() {
    let files = Files::new();
    let unit = "[Service]\nExecStart=/usr/bin/etcd --name db1 --snapshot-count 777\n";
    let options = rehearse::Options {
        files: vec![files.write("etcd.service", unit).into()],
        backup: Some(files.write("snapshot.db", &"not a database\n".repeat(1_000)).into()),
        ..rehearse::Options::default()
    };
    let (cluster, _) = rehearse::understand(&files.context("out"), &options).unwrap();
    assert!(cluster.text().contains("db1"), "{}", cluster.text());
    let rehearsed = rehearse::rehearse(&files.context("out"), &options).unwrap();
    assert_eq!(rehearsed.conclusion.exit_code, 8);
    assert!(rehearsed.report.rows[0].seen[0].starts_with("The backup is not usable"));
}
