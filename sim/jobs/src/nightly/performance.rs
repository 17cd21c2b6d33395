//! Tracks performance across nightly runs. Each nightly run measures every measured scenario with
//! the same seeds, so a simulation gives the same figures until something changes. The figures are
//! compared with those of an earlier nightly run, the baseline, as `detsim bench --baseline` does.

use std::collections::BTreeSet;

use crate::engine::workers::Workers;
use crate::engine::{Case, Choice, Context, Goal, Loaded, Usage, binary, budget, interrupt};
use detsim::measure::benchmark::{COMPARED, Change, Run, Subject, Unit, compare};
use detsim::run::Options;
use detsim::run::measure::measurement;
use detsim_outcomes::nights::{
    Failure, Figures, Measured, Night, Postponed, REGRESSION, Warning, failure_histories,
    failure_name, muted_night, verdict,
};
use detsim_record::words::and;
use detsim_record::{RunRecord, Verdict};
use detsim_reports::measured::bench::Report;
use detsim_reports::nights::{describe_change, subject};

use super::{retries, tally};
use crate::bench::{COMPARISON_SEEDS as SEEDS, inputs, variant};
use crate::sweep::{Sweep, SweepRecorder};

/// The fraction by which a median may be worse than the baseline's. `detsim bench` has the same
/// default.
const TOLERANCE: f64 = 0.05;
/// The first words of the statements that configure members.
const CONFIGURING: [&str; 4] = ["cluster", "member", "flags", "file"];
/// A message quotes at most this many removed parts of a script, and as many added ones.
const QUOTED_PARTS_MAX: usize = 3;

/// Measures each scenario that asks for it, and adds the figures and any failed runs to `night`.
pub fn measure(sweep: &Sweep<'_>, earlier: &[Night], recorder: &SweepRecorder, night: &mut Night) {
    let Sweep { context, suite, .. } = *sweep;
    for scenario in &suite.scenarios {
        if scenario.is_profile() || !Options::of(&scenario.script, 0).is_measured() {
            continue;
        }
        let choice = suite.choice.of(&scenario.name);
        let (address, benchmark) = (scenario.address(), benchmark(scenario, choice));
        let scenario = match &benchmark {
            Ok(scenario) => scenario,
            Err(why) => {
                let (scenario, why) = (scenario.name.clone(), why.to_string());
                night.remarks.push(Warning::NotMeasured { scenario, why });
                continue;
            }
        };
        let (runs, failed) = run_seeds(context, choice, scenario);
        if let Some(record) = failed {
            let case = suite.case(scenario, record.seed);
            night.failures.extend(tally::add_failed_run(sweep, recorder, &case, record));
        }
        if budget::is_spent() {
            sweep.campaign.postpone(Postponed::Measurement { scenario: scenario.name.clone() });
            let name = failure_name(REGRESSION, &suite.choice.test_name(&scenario.name));
            let known = failure_histories(earlier).into_iter().find(|known| known.name == name);
            known
                .iter()
                .filter(|it| it.status.is_seen())
                .for_each(|it| retries::postpone(sweep, it, night));
            continue;
        }
        if runs.is_empty() || interrupt::is_requested() {
            continue;
        }
        let words = ["bench", &address, "--seeds", &format!("1..{SEEDS}")];
        let text = scenario.text();
        let measured = Measured {
            scenario: scenario.name.clone(),
            runs,
            simulation: choice.is_deterministic().then(|| binary::build().simulation),
            binary: binaries(choice),
            script: text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect(),
            command: context.command(&words, &choice.arguments_for(scenario)),
            baseline: 0,
        };
        night.measured.insert(suite.choice.test_name(&scenario.name), measured);
    }
}

/// A scenario with the user's hardware and the defaults of `detsim bench`, so that the two give the
/// same figures.
fn benchmark(scenario: &Loaded, choice: &Choice) -> Result<Loaded, Usage> {
    let plain = variant::benchmark(scenario, "")?;
    let has_bandwidth = inputs::disk(&choice.amend(&plain.script)).bandwidth.is_some();
    if has_bandwidth { Ok(plain) } else { variant::with_usual_disk(&plain, choice) }
}

/// Whether a test is slower tonight than its baseline.
pub fn has_regressed(earlier: &[Night], night: &Night, test: &str) -> bool {
    let baseline = since_baseline(earlier, night, test).first().map(|it| &it.measured[test]);
    baseline.is_some_and(|then| is_slower(&night.measured[test], then))
}

/// Measures a scenario, and says whether it is slower than the baseline of a test. `None` if that
/// cannot be told.
pub fn is_slower_than_baseline(
    (context, choice): (&Context, &Choice),
    scenario: &Loaded,
    (earlier, night, test): (&[Night], &Night, &str),
) -> Option<bool> {
    let (runs, _) = run_seeds(context, choice, &benchmark(scenario, choice).ok()?);
    let then = &since_baseline(earlier, night, test).first()?.measured[test];
    let is_complete = !budget::is_spent() && !interrupt::is_requested();
    is_complete.then(|| is_slower(&Measured { runs, ..then.clone() }, then))
}

fn is_slower(now: &Measured, then: &Measured) -> bool {
    compare(&subject(then).runs, &subject(now).runs).iter().any(|it| it.is_regression(TOLERANCE))
}

/// Runs a scenario with each seed. Returns the figures of the runs that have any, and the first
/// failed run.
fn run_seeds(
    context: &Context,
    choice: &Choice,
    scenario: &Loaded,
) -> (Vec<Figures>, Option<RunRecord>) {
    let work = |seed| {
        let record = Case { scenario, seed, choice }.run();
        let mut figures = Run::of(seed, &measurement(&record.history)).figures;
        figures.retain(|key, _| COMPARED.iter().any(|figure| figure.key == key));
        (figures, (record.verdict > Verdict::Undecided).then_some(record))
    };
    if !budget::is_spent() {
        context.monitor.note(&format!("measuring {} with the seeds 1..{SEEDS}", scenario.name));
    }
    // Runs in real time would slow each other down.
    let threads = if choice.is_deterministic() { context.threads } else { Some(1) };
    let goal = Goal { runs: Some(SEEDS), ..Goal::default() };
    let mut pool = Workers::new(threads, context.monitor).begin(goal);
    let results = pool.map(1..=SEEDS, work, |(_, failed)| failed.is_some());
    let (mut figures, failed): (Vec<_>, Vec<_>) = results.into_iter().unzip();
    figures.retain(|of_seed| !of_seed.is_empty());
    (figures, failed.into_iter().flatten().next())
}

/// Names the servers, each with the beginning of its checksum. The loop world's server is part of
/// detsim, so it is named by detsim's digest.
fn binaries(choice: &Choice) -> String {
    if choice.servers().is_empty() {
        return format!("detsim ({})", binary::digest());
    }
    let names = choice.servers().iter().map(|server| {
        let sha256 = server.sha256().expect("it was computed when the world was chosen");
        format!("{} ({sha256:.12})", server.version)
    });
    and(names.collect())
}

/// Compares the current figures with their baselines, and adds a failure for each regression. The
/// baseline of a regression is saved with the report, because the command that reproduces the
/// regression needs it. For any other measured test, an earlier regression counts as refuted.
///
/// Only a green nightly run becomes a baseline. A red one may be fast because it is wrong.
pub fn judge(earlier: &[Night], night: &mut Night, recorder: &SweepRecorder) {
    let mut may_be_baseline = Vec::new();
    for (number, (test, mut now)) in (1..).zip(night.measured.clone()) {
        let name = failure_name(REGRESSION, &test);
        let nights = since_baseline(earlier, night, &test);
        let changes = match nights.first().map(|baseline| &baseline.measured[&test]) {
            // The speed of real processes varies from day to day, so their figures are compared
            // only if the binary or the script has changed.
            Some(then) if now.simulation.is_some() || !differences(then, &now).is_empty() => {
                compare(&subject(then).runs, &subject(&now).runs)
            }
            _ => Vec::new(),
        };
        let worse = Vec::from_iter(changes.iter().filter(|change| change.is_regression(TOLERANCE)));
        let is_gain =
            |change: &Change| change.is_better() && (change.ratio() - 1.0).abs() > TOLERANCE;
        // Keep the old baseline unless the figures have improved. An improvement becomes the new
        // baseline, so that losing it again counts as a regression.
        if nights.is_empty() || (worse.is_empty() && changes.iter().any(is_gain)) {
            may_be_baseline.push(test.clone());
        }
        now.baseline = nights.first().map_or(0, |old| old.number);
        if worse.is_empty() {
            night.refuted.insert(name);
        } else {
            let mut failure = regression(&test, &nights, night, &worse);
            let file = format!("baseline-{number}.json");
            recorder.directory.put_or_defer(&file, baseline_json(&nights[0].measured[&test], &now));
            let path = recorder.directory.shown_file(&file);
            failure.command = failure.command.with(["--baseline", &path]);
            night.failures.insert(name, failure);
        }
        night.measured.insert(test, now);
    }
    night.total();
    if verdict(&[earlier, std::slice::from_ref(night)].concat()).is_green() {
        for test in may_be_baseline {
            night.measured.entry(test).and_modify(|measured| measured.baseline = night.number);
        }
    }
}

/// The figures of `then` as a file for `detsim bench --baseline`. That command finds them by the
/// scenario's name, so they get its current one.
fn baseline_json(then: &Measured, now: &Measured) -> String {
    let baseline = Subject {
        scenario: now.scenario.clone(),
        server: then.binary.clone(),
        // The archive does not keep the world. Reports show this as "in the same world".
        world: "same".to_owned(),
        ..subject(then)
    };
    Report { subjects: vec![baseline], ..Report::default() }.json()
}

/// The earlier nightly runs that have measured a test, beginning with its baseline. The list is
/// empty if the test has no baseline.
fn since_baseline<'a>(earlier: &'a [Night], night: &Night, test: &str) -> Vec<&'a Night> {
    let has_measured = |other: &&Night| other.measured.get(test).is_some_and(|it| it.baseline > 0);
    // Another simulation version gives other figures for the same server.
    let simulation = night.measured[test].simulation;
    let last = earlier.iter().rfind(has_measured);
    let Some(last) = last.filter(|last| last.measured[test].simulation == simulation) else {
        return Vec::new();
    };
    // If the user has removed the baseline from the archive, the next nightly run takes its place.
    let numbers = earlier.iter().map(|other| other.number).zip(0..);
    let named = numbers.filter(|(number, _)| *number >= last.measured[test].baseline).min();
    let mut baseline = named.map_or(0, |(_, index)| index);
    // A user who mutes a regression accepts the figures of the report that showed it, so those
    // become the baseline.
    let name = failure_name(REGRESSION, test);
    if last.failures.contains_key(&name) {
        let nights = [earlier, std::slice::from_ref(night)].concat();
        baseline = baseline.max(muted_night(&nights, &name).unwrap_or(0));
    }
    earlier[baseline..].iter().filter(has_measured).collect()
}

/// Creates the failure for the figures that are `worse` than their baseline. `nights` are the
/// earlier nightly runs that have measured the test, of which the first is the baseline.
fn regression(test: &str, nights: &[&Night], tonight: &Night, worse: &[&Change]) -> Failure {
    let name = failure_name(REGRESSION, test);
    let baseline = nights[0].number;
    // The regression began with the measurement after the last one that did not show it. The
    // baseline counts as good, even if it showed a regression that the user has since accepted.
    let last_good =
        nights.iter().rposition(|night| !night.failures.contains_key(&name)).unwrap_or(0);
    let first_bad = nights.get(last_good + 1).copied().unwrap_or(tonight);
    let mut causes = differences(&nights[last_good].measured[test], &first_bad.measured[test]);
    if causes.is_empty() {
        causes.push("something changed that detsim does not record, such as an application".into());
    }
    let explanation = format!(
        "Performance is worse than in nightly run {baseline}: {}. It first became worse in \
         nightly run {}, when {}.",
        and(worse.iter().map(|change| describe_change(change)).collect()),
        first_bad.number,
        causes.join("; ")
    );
    let mut failure =
        Failure::new(test, Verdict::Unmet, explanation, tonight.measured[test].command.clone());
    failure.is_regression = true;
    for Change { figure, estimates, .. } in worse {
        // A greater badness is worse, so a rate counts negatively. Two decimals are kept.
        let sign = if figure.unit == Unit::Rate { -1.0 } else { 1.0 };
        // The second estimate is tonight's.
        let badness = (sign * estimates[1].median * 100.0) as i64;
        failure.expectations.insert(format!("{} against night {baseline}", figure.name), badness);
    }
    failure
}

/// Splits a line into its settings, such as `iops=500`, and one more item with all other words.
fn parts(line: &str) -> Vec<String> {
    let (settings, rest): (Vec<_>, Vec<_>) =
        line.split_whitespace().partition(|word| word.contains('='));
    settings
        .into_iter()
        .map(str::to_owned)
        .chain((!rest.is_empty()).then(|| rest.join(" ")))
        .collect()
}

/// Describes how the binary, the configuration and the scenario changed between two measurements,
/// with one clause for each.
fn differences(then: &Measured, now: &Measured) -> Vec<String> {
    let mut clauses = Vec::new();
    if then.binary != now.binary {
        clauses.push(format!("the binary changed from {} to {}", then.binary, now.binary));
    }
    let configures = |line: &&String| CONFIGURING.contains(&line.split(' ').next().unwrap_or(""));
    let (old_configuration, old_rest) = then.script.iter().partition(configures);
    let (new_configuration, new_rest) = now.script.iter().partition(configures);
    clauses.extend(difference("configuration", old_configuration, new_configuration));
    clauses.extend(difference("scenario", old_rest, new_rest));
    clauses
}

/// A clause on how the lines of `what` have changed, or `None` if they have not.
fn difference(what: &str, old: Vec<&String>, new: Vec<&String>) -> Option<String> {
    let [old, new] =
        [old, new].map(|lines| Vec::from_iter(lines.iter().flat_map(|line| parts(line))));
    if old == new {
        return None;
    }
    let mut details = Vec::new();
    for (verb, own, other) in [("had", &old, &new), ("now has", &new, &old)] {
        let only = BTreeSet::from_iter(own.iter().filter(|part| !other.contains(part)));
        if !only.is_empty() {
            let quoted = only.iter().take(QUOTED_PARTS_MAX).map(|part| format!("`{part}`"));
            details.push(format!("it {verb} {}", and(quoted.collect())));
        }
    }
    Some(if details.is_empty() {
        format!("the {what} changed")
    } else {
        format!("the {what} changed ({})", details.join(", and "))
    })
}
