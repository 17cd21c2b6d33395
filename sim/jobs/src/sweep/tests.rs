//! Tests of sweeps, with runs of a few simulated seconds.

use std::hash::Hasher;
use std::path::PathBuf;

use detsim_outcomes::groups::groups;
use detsim_outcomes::sweep::SeedResult;

use crate::engine::{Choice, binary};
use detsim::trace::TraceHasher;

use super::*;

/// The result of a seed with a short fault phase.
pub fn swept(seed: u64) -> SeedResult {
    let scratch = detsim_process::Scratch::create().unwrap();
    let context = &Context { out: Some(scratch.join("out")), ..Context::default() };
    let options = &short();
    let suite = &Suite::new(context, options).expect("it names nothing");
    let campaign = &Campaign::open(context, "sweep", suite.policy.clone()).unwrap();
    Sweep { context, options, suite, campaign, left_out: 0..0 }
        .perform(&Task::Generated(seed), None)
}

fn short() -> Options {
    Options { faults: Some(Duration::from_secs(1)), ..Options::default() }
}

fn directory(name: &str) -> PathBuf {
    let process = std::process::id();
    std::env::temp_dir().join(format!("detsim-sweep-command-{process}-{name}"))
}

#[test]
fn an_endless_range_gives_the_script_of_the_first_seed_of_the_shard() {
    let texts = |options: Options| {
        let context = Context::default();
        Vec::from_iter(scripts(&context, &options).unwrap().map(|script| script.to_string()))
    };
    let of_shard = texts(Options { shard: Some("4/8".parse().unwrap()), ..short() });
    assert_eq!(of_shard.len(), 1);
    assert_eq!(of_shard, texts(Options { seeds: Some(Seeds::one(3)), ..short() }));
}

/// It samples the generator, the loop world and, through its pinned plans, the sandbox.
#[test]
fn the_simulation_version_rises_when_seeds_give_other_runs() {
    let mut hasher = TraceHasher::default();
    let swarm = Choice::default().swarm().unwrap();
    for seed in 1..=200 {
        hasher.write(swarm.draw(seed).script.to_string().as_bytes());
    }
    for seed in 1..=8 {
        hasher.write_u64(swept(seed).summary.trace_hash.unwrap());
    }
    hasher.write(include_bytes!("../../../../tests/fixtures/sandbox/hashes.txt"));
    let hash = hasher.finish();
    let version = binary::build().simulation;
    assert!(
        binary::SIMULATIONS.ends_with(&format!("{version} {hash:016x}\n")),
        "Seeds give other runs than before. If that is intended, say so in CHANGELOG.md, and add \
         the line `{} {hash:016x}` to sim/jobs/simulation-versions.txt.",
        version + 1
    );
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn a_resumed_sweep_matches_an_uninterrupted_one() {
    let sweep_into = |out: &PathBuf, last: u64, options: &Options| {
        let context = Context { out: Some(out.clone()), threads: Some(1), ..Context::default() };
        let swept =
            sweep(&context, &Options { seeds: Some(Seeds::up_to(last)), ..options.clone() });
        swept.map(|swept| swept.conclusion.exit_code).map_err(|Usage(why)| why)
    };
    let resuming = Options { resume: true, ..short() };
    let lines = |out: &PathBuf| {
        let text = std::fs::read_to_string(out.join("sweep.jsonl")).expect("it is there");
        let text = text.strip_suffix("{\"finished\":true}\n").expect("it came to its end");
        let lines = text.lines().skip(1).map(|line| {
            let mut swept: SeedResult = serde_json::from_str(line).expect("a whole line");
            swept.summary.cpu_ns = 0;
            swept
        });
        lines.collect::<Vec<SeedResult>>()
    };
    let parts = directory("parts");
    let whole = directory("whole");
    let first = sweep_into(&parts, 2, &short()).unwrap();
    let kept = lines(&parts);
    let both = sweep_into(&parts, 4, &resuming).unwrap();
    let resumed = lines(&parts);
    assert_eq!(resumed[..2], kept);
    assert_eq!(sweep_into(&whole, 4, &short()).unwrap(), both);
    assert!(first == 0 || both > 0);
    let comparable = |swept: &SeedResult| RunSummary {
        html_report: None,
        command: Default::default(),
        ..swept.summary.clone()
    };
    let at_once: Vec<RunSummary> = lines(&whole).iter().map(comparable).collect();
    assert_eq!(resumed.iter().map(comparable).collect::<Vec<RunSummary>>(), at_once);
    let refused =
        sweep_into(&parts, 4, &Options { repeated_per_10k: 100, ..resuming }).unwrap_err();
    assert!(refused.contains("--check-determinism 0%, not 1%."), "{refused}");
    for directory in [parts, whole] {
        std::fs::remove_dir_all(directory).unwrap();
    }
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn runs_are_grouped_by_signature_with_the_shortest_first() {
    let swept = |seed, operations, signature: &str| {
        let mut swept = swept(seed);
        swept.summary.verdict = Verdict::Safety;
        signature.clone_into(&mut swept.summary.signature);
        swept.summary.operations = operations;
        swept.summary
    };
    let runs =
        [swept(1, 900, "watch/reliable"), swept(2, 90, "watch/reliable"), swept(3, 9, "raft/two")];
    let groups = groups(&runs);
    let found: Vec<(&str, Vec<u64>)> = groups
        .iter()
        .map(|group| (group.name, group.runs.iter().map(|run| run.seed).collect()))
        .collect();
    assert_eq!(found, [("watch/reliable", vec![2, 1]), ("raft/two", vec![3])]);
    assert!(groups[0].runs[0].command.to_string().ends_with(" replay swarm --seed 2 --faults 1s"));
}
