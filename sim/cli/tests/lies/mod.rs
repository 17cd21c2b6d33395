//! Measures the judge: falsifies one answer at a time in the records of green runs, and counts how
//! many of the illegal histories fail.

mod falsify;
mod legal;
mod score;

use detsim_campaign::Context;
use detsim_campaign::job::run_in;
use detsim_campaign::library::{Library, Loaded};
use detsim_campaign::worlds::Choice;
use detsim_record::{Body, RunRecord};

use self::score::Score;

/// Scenarios for the replies and the calm times that few generated ones have.
const SCENARIOS: [&str; 1] = ["operations/every-answer"];

/// The kinds of replies, as the type's own deserializer lists them.
fn kinds_of_replies() -> Vec<String> {
    let error = serde_json::from_str::<Body>("\"?\"").unwrap_err().to_string();
    let names = error.split('`').skip(3).step_by(2);
    names.filter(|it| *it != "Foreign").map(str::to_owned).collect()
}

fn measure(context: &Context, seeds: u64) {
    let choice = Choice::new(context).unwrap();
    let swarm = choice.swarm().unwrap();
    let generated = (1..=seeds)
        .map(|seed| (Loaded::generated(swarm.draw(seed).script, context.registry), seed));
    let fixed = SCENARIOS.map(|name| (Library::embedded(context.registry).one(name).unwrap(), 1));
    let mut runs: Vec<RunRecord> =
        generated.chain(fixed).map(|(it, seed)| run_in(&choice, &it, seed)).collect();
    // Each lie costs a whole judgement, so the short records get most of them.
    runs.sort_by_key(|it| it.history.operations.len() + it.history.watched.len());
    let mut score = Score::default();
    for run in runs.iter().filter(|it| it.expected.is_empty()) {
        assert!(run.verdict.is_green(), "seed {} fails without any lie: {}", run.seed, run.reason);
        score.add(run, |it| detsim::run::judge(&context.registry, it).verdict);
    }
    for (kind, (caught, all)) in &score.kinds {
        println!("{caught:>5} of {all:>4}  {kind}");
    }
    for (reason, count) in &score.legal {
        println!("legal, {count} times: {reason}");
    }
    for survivor in &score.survivors {
        println!(
            "survives: {survivor}: {}",
            legal::survival(survivor).unwrap_or("NO KNOWN REASON")
        );
    }
    let (caught, all) = score.total();
    println!("{caught} of {all} illegal histories fail in the {} world", choice.kind().name);
    let others = [
        "WatchEvents",
        "WatchCanceled",
        "WatchProgress",
        "false error",
        "failure",
        "cancellation",
        "omission",
    ];
    for kind in kinds_of_replies().iter().map(String::as_str).chain(others) {
        assert!(score.kinds.contains_key(kind), "no run has a {kind} to falsify");
    }
    for (kind, (caught, all)) in &score.kinds {
        assert!(caught * 10 >= all * 9, "{kind}: {caught} of {all}");
    }
    assert!(caught * 100 >= all * 98);
    assert!(score.survivors.iter().all(|it| legal::survival(it).is_some()));
}

#[test]
#[ignore = "a measurement: .ci/full lies"]
fn lies_of_detcd_are_caught() {
    measure(&Context::default(), 60);
}

#[test]
#[ignore = "a measurement: .ci/full lies"]
fn lies_of_etcd_are_caught() {
    let server = vec![format!("etcd={}", scripts::peers::of_release("etcd", "3.7").display())];
    measure(&Context { server, ..Context::default() }, 30);
}
