//! Measures the checkers: falsifies one response at a time in the records of passing runs, and
//! counts how many of the illegal histories they reject.

mod falsify;
mod forms;
mod legal;
mod score;

use detsim::run::{Registry, judge};
use detsim_jobs::engine::Case;
use detsim_jobs::engine::Context;
use detsim_jobs::engine::library::{Library, Loaded};
use detsim_jobs::engine::worlds::Choice;
use detsim_record::{AuthCall, Body, Call, ConcurrencyCall, RunRecord};
use serde_json::{Value, from_value};

use self::score::Score;

/// A scenario with the responses and the fault-free periods that few generated scenarios have.
const EVERY_ANSWER: &str = "operations/every-answer";

/// How many illegal histories the checkers may miss in the sweeps of detcd and etcd together.
const MISSED_MAX: usize = 10;

/// The variants of an enum that detsim's own clients use, as the type's deserializer lists them.
fn variants<T: std::fmt::Debug>(read: fn(Value) -> serde_json::Result<T>) -> Vec<String> {
    let error = read(Value::from("?")).unwrap_err().to_string();
    let names = error.split('`').skip(3).step_by(2);
    names.filter(|name| *name != "Foreign").map(str::to_owned).collect()
}

/// Runs a scenario, which must pass. Falsifying a run that fails anyway would prove nothing.
fn green_run(choice: &Choice, scenario: &Loaded, seed: u64) -> RunRecord {
    let run = judge(&scenario.registry, Case { scenario, seed, choice }.run().observed);
    let RunRecord {
        observed: detsim_record::Observed { scenario, .. },
        verdict,
        reason,
        findings,
        ..
    } = &run;
    assert!(verdict.is_green(), "{scenario} with seed {seed} is {verdict:?}: {reason}{findings:?}");
    run
}

fn publish(score: &Score, of_what: &str) {
    for (kind, (caught, all)) in &score.kinds {
        println!("{caught:>5} of {all:>5}  {kind}");
    }
    for (reason, count) in &score.legal {
        println!("legal, {count} times: {reason}");
    }
    for survivor in &score.survivors {
        let reason = legal::survival(survivor).unwrap_or("NO KNOWN REASON");
        println!("survives: {survivor}: {reason}");
    }
    let (caught, all) = score.total();
    println!("{caught} of {all} illegal histories fail in {of_what}");
}

/// Asserts that the checkers miss few falsified responses, each for a known reason.
fn assert_few_are_missed(score: &Score) {
    let (caught, all) = score.total();
    for (kind, (caught, all)) in &score.kinds {
        assert!(caught * 10 >= all * 9, "{kind}: {caught} of {all}");
    }
    assert!(caught * 100 >= all * 98);
    assert!(score.survivors.iter().all(|survivor| legal::survival(survivor).is_some()));
}

/// Falsifies a sample of the responses in some seeds of a sweep. The seeds begin at
/// `DETSIM_FIRST_SEED`, or at 1.
fn measure_sweep(context: &Context, seeds: u64) -> Score {
    let first = std::env::var("DETSIM_FIRST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let choice = Choice::new(context).unwrap();
    let swarm = choice.swarm().unwrap();
    let generated = (first..first + seeds)
        .map(|seed| (Loaded::generated(swarm.combine(seed, seed).script, context.registry), seed));
    let fixed = (Library::embedded(context.registry).one(EVERY_ANSWER).unwrap(), 1);
    let scenarios = generated.chain([fixed]);
    let mut runs =
        Vec::from_iter(scenarios.map(|(scenario, seed)| green_run(&choice, &scenario, seed)));
    // Each falsification needs a check of the whole record, so the short records get most of them.
    runs.sort_by_key(|run| run.history.operations.len() + run.history.watched.len());
    let mut score = Score::default();
    runs.iter().for_each(|run| score.add_sample(run, &context.registry));
    publish(&score, &format!("a sweep of the {} world", choice.kind().name));
    score
}

fn assert_every_kind_is_falsified(score: &Score) {
    let others = [
        "WatchEvents",
        "WatchCanceled",
        "WatchProgress",
        "false error",
        "failure",
        "cancellation",
        "omission",
    ];
    for kind in variants::<Body>(from_value).iter().map(String::as_str).chain(others) {
        assert!(score.kinds.contains_key(kind), "no run has a {kind} to falsify");
    }
}

/// Falsifies the response to every form of request.
fn measure_forms(context: Context) {
    let registry = Registry::BUILT_IN.with_workload(forms::FORMS, forms::build).unwrap();
    let choice = Choice::new(&Context { registry, ..context }).unwrap();
    let texts = forms::scenarios().into_iter().enumerate();
    let parts = texts.map(|(at, text)| Loaded::read(&format!("forms-{at}"), &text, registry));
    let scenarios = parts.chain([Library::embedded(registry).one(EVERY_ANSWER)]);
    let runs = Vec::from_iter(scenarios.map(|scenario| green_run(&choice, &scenario.unwrap(), 1)));
    let mut score = Score::default();
    runs.iter().for_each(|run| score.add_all(run, &registry));
    publish(&score, &format!("every form of request, in the {} world", choice.kind().name));
    assert_few_are_missed(&score);
    let kinds = [
        variants::<Call>(from_value),
        variants::<AuthCall>(from_value),
        variants::<ConcurrencyCall>(from_value),
    ];
    let mut missing = kinds.concat();
    missing.retain(|kind| !score.requests.contains(kind));
    assert_eq!(missing, ["Auth", "Concurrency"], "only their variants are counted");
}

fn etcd() -> Context {
    let server = vec![format!("etcd={}", scripts::peers::of_release("etcd", "3.7").display())];
    Context { server, ..Context::default() }
}

#[test]
#[ignore = "a measurement: .ci/full lies"]
fn lies_in_sweeps_of_detcd_and_etcd_are_caught() {
    let scores = [measure_sweep(&Context::default(), 60), measure_sweep(&etcd(), 30)];
    scores.iter().for_each(assert_few_are_missed);
    scores.iter().for_each(assert_every_kind_is_falsified);
    let missed: usize = scores.iter().map(|score| score.survivors.len()).sum();
    assert!(missed <= MISSED_MAX, "the checkers have missed {missed} illegal histories");
}

#[test]
#[ignore = "a measurement: .ci/full lies"]
fn lies_of_detcd_about_every_form_of_request_are_caught() {
    measure_forms(Context::default());
}

#[test]
#[ignore = "a measurement: .ci/full lies"]
fn lies_of_etcd_about_every_form_of_request_are_caught() {
    measure_forms(etcd());
}
