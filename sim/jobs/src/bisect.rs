//! Finds the release or commit of etcd that introduced a failure, or fixed it.
//!
//! A failure may appear only with some seeds. One failed run therefore proves that a build has the
//! bug, but a build passes only after so many runs that the failure would very likely have
//! appeared.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::criteria::FINDINGS;
use crate::engine::{About, Case, Choice, Context, Goal, Loaded, Seeds, Usage, header};
use detsim_record::Observed;
use detsim_record::words::counted;
use detsim_record::{Finding, Release, RunRecord, Verdict};
use serde::Serialize;

/// The highest accepted probability that a build with the failure passes all of its runs.
const RISK: f64 = 0.01;
/// The failure rate is estimated from this many failed runs, if the seeds suffice.
const FAILURES: u64 = 6;
/// No minor version of etcd has had this many patch releases, so such a range is a typing error.
const PATCH_LIMIT: u32 = 100;

/// What to look for.
#[derive(Clone, Debug)]
pub struct Options {
    /// A scenario's name or file, or a plan.
    pub scenario: String,
    /// The failure, as `CHECKER/RULE`. `None` means the failure that best distinguishes the first
    /// build from the last, or any failure if there is only one build.
    pub finding: Option<String>,
    /// The seeds that each build may be given. A plan's own seed comes first, and counts as one.
    pub seeds: Seeds,
}

/// What the runs of one build have shown.
#[derive(Debug, Serialize)]
pub struct Tested {
    /// The build's release, or the path of its binary.
    pub build: String,
    /// Whether the build has the failure, or `None` if that is unknown.
    pub fails: Option<bool>,
    /// The number of runs.
    pub runs: u64,
    /// The number of runs that passed.
    pub passed: u64,
    /// For each finding, the seeds of the runs that had it. Accepted findings are included.
    pub findings: BTreeMap<String, BTreeSet<u64>>,
    /// The result in a few words, for the terminal.
    #[serde(skip)]
    pub text: String,
}

/// The result of [`bisect`].
#[derive(Debug, Serialize)]
pub struct Change {
    /// The failure that was looked for.
    pub finding: String,
    /// True if the change introduces the failure, and false if it fixes the failure.
    pub fails: bool,
    /// The first build after the change. If some builds could not be tested, this lists all
    /// candidates.
    pub first_is_among: Vec<String>,
}

/// The runs of one build so far.
#[derive(Default)]
struct Build {
    name: String,
    /// `None` if the build is unavailable.
    choice: Option<Choice>,
    runs: u64,
    passed: u64,
    /// For each finding, the seeds of the runs that had it. Accepted findings are included.
    findings: BTreeMap<String, BTreeSet<u64>>,
    /// The findings that were the primary finding of a failed run.
    primary: BTreeSet<String>,
    /// Why the first unsuccessful run did not pass, or why the build is unavailable.
    obstacle: Option<String>,
    /// The requests that the workloads left out to avoid known bugs of this build.
    avoided: BTreeSet<String>,
}

impl Build {
    fn add(&mut self, record: &RunRecord) {
        self.runs += 1;
        let found = record.findings.iter().chain(record.labels.iter().map(|label| &label.finding));
        for signature in found.map(Finding::signature) {
            self.findings.entry(signature).or_default().insert(record.seed);
        }
        self.avoided.extend(record.avoided.iter().cloned());
        let RunRecord { observed: Observed { seed, .. }, verdict, signature, reason, .. } = record;
        let why = match verdict {
            Verdict::Passed | Verdict::Accepted if !record.is_vacuous => {
                self.passed += 1;
                return;
            }
            Verdict::Passed | Verdict::Accepted => "checked nothing".to_owned(),
            Verdict::Skipped | Verdict::Undecided => format!("was {}: {reason}", verdict.name()),
            Verdict::Harness => format!("could not run: {signature}"),
            _ => {
                self.primary.extend(record.primary().map(Finding::signature));
                format!("failed with {signature}")
            }
        };
        self.obstacle.get_or_insert(format!("seed {seed} {why}"));
    }

    /// The seeds whose runs had this finding. With `None`, the seeds whose runs had any failure.
    fn failing_seeds(&self, finding: Option<&str>) -> BTreeSet<u64> {
        let is_meant =
            |name: &String| finding.map_or(self.primary.contains(name), |meant| meant == name);
        self.findings
            .iter()
            .filter(|(name, _)| is_meant(name))
            .flat_map(|(_, seeds)| seeds)
            .copied()
            .collect()
    }
}

/// A finding that may distinguish the first build from the last. The greatest is the best, so the
/// fields are in the order of their importance.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// Whether one of the two builds has never had the finding.
    is_one_sided: bool,
    /// The number of runs that had the finding, in the build that had it more often.
    failed: u64,
    finding: String,
}

impl Candidate {
    fn of(finding: &str, ends: &[Build; 2]) -> Candidate {
        let [one, other] = ends.each_ref().map(|end| end.failing_seeds(Some(finding)).len() as u64);
        let is_one_sided = one.min(other) == 0;
        Candidate { is_one_sided, failed: one.max(other), finding: finding.to_owned() }
    }
}

/// Runs the scenario on builds of etcd.
struct Tester<'a> {
    options: &'a Options,
    scenario: Loaded,
    /// Selects the sandbox. Its servers are the scenario's second and further ones, because the
    /// build under test becomes the first.
    context: Context,
}

impl<'a> Tester<'a> {
    /// Loads the scenario. Fails on a mistake that would give every build the same wrong result.
    fn new(context: &Context, options: &'a Options) -> Result<Tester<'a>, Usage> {
        let scenario = context.library().one(&options.scenario)?;
        if scenario.expects_finding() && !context.criteria.fails_on(FINDINGS) {
            return Err(
                "remove `expect finding` or add `--fail-on findings`, so that a build with \
                the bug fails",
            )
            .about(&scenario.name);
        }
        if let Some(name) = &options.finding {
            // The parser of scenarios knows all rules. A name without `/` is not that of one rule.
            let is_rule =
                context.registry.parse("", &format!("cluster n1\nallow finding {name}")).is_ok();
            if !is_rule || !name.contains('/') {
                return Err(Usage(format!(
                    "--finding: there is no rule `{name}`; `detsim list checkers` lists the rules"
                )));
            }
        }
        let header = header::read(&scenario.story).about(&scenario.name)?.unwrap_or_default();
        let others = header.servers.iter().skip(1);
        let context = Context {
            world: Some(detsim_sandbox::NAME.to_owned()),
            server: others.map(|server| format!("{}={}", server.name, server.version)).collect(),
            tls: header.has_tls,
            ..context.clone()
        };
        Ok(Tester { options, scenario, context })
    }

    /// Downloads or compiles a build. If that fails, the build has no world, and says why.
    fn obtain(&self, name: &str) -> Build {
        let mut context = self.context.clone();
        context.server.insert(0, format!("etcd={name}"));
        let choice = Choice::new(&context);
        // The user has not written `--server`, so the message must not name that option.
        let obstacle = choice.as_ref().err().map(|error| error.0.replacen("--server: ", "", 1));
        Build { name: name.to_owned(), choice: choice.ok(), obstacle, ..Build::default() }
    }

    /// Runs a build's next seeds, one on each thread. Returns false if the build has no seeds left,
    /// or is unavailable.
    fn run_more(&self, build: &mut Build) -> bool {
        let Some(choice) = &build.choice else { return false };
        let workers = self.context.workers();
        // A plan's own seed is the likeliest to fail.
        let planned = self.scenario.planned_seed();
        let given = self.options.seeds;
        let all = planned.into_iter().chain(given.iter().filter(|seed| Some(*seed) != planned));
        let all = all.take(given.count().map_or(usize::MAX, |count| count as usize));
        let seeds = Vec::from_iter(all.skip(build.runs as usize).take(workers.threads));
        if seeds.is_empty() {
            return false;
        }
        let mut pool = workers.begin(Goal::default());
        pool.progress.status = Some(format!("testing {}", build.name));
        let run = |seed| Case { scenario: &self.scenario, seed, choice }.run();
        for record in pool.map(seeds.into_iter(), run, |_| false) {
            build.add(&record);
        }
        true
    }

    /// Runs a build until it fails, or until `needed` runs have passed. A run that is skipped or
    /// fails for another reason proves nothing. If more than `needed / 2` runs do that, the result
    /// is unknown.
    fn test(&self, build: &mut Build, finding: Option<&str>, needed: u64) -> Tested {
        while build.failing_seeds(finding).is_empty()
            && build.passed < needed
            && build.runs - build.passed <= needed / 2
        {
            let has_run = self.run_more(build);
            if !has_run {
                break;
            }
        }
        let failed = build.failing_seeds(finding);
        let runs = counted(build.runs as usize, "runs");
        let (fails, text) = if let Some(seed) = failed.first() {
            (Some(true), format!("fails    {} of {runs}, first with seed {seed}", failed.len()))
        } else if build.passed >= needed {
            let why = build.obstacle.as_ref().map(|why| format!("; {why}")).unwrap_or_default();
            (Some(false), format!("passes   {} of {runs}{why}", build.passed))
        } else if let Some(why) = &build.obstacle {
            (None, format!("unknown  {why}"))
        } else {
            (None, format!("unknown  {runs} passed, but {needed} are needed: give more --seeds"))
        };
        let Build { runs, passed, .. } = *build;
        let findings = build.findings.clone();
        Tested { build: build.name.clone(), fails, runs, passed, findings, text }
    }

    /// Runs the first and the last build until the best [`Candidate`] has appeared [`FAILURES`]
    /// times, or the seeds end. Returns that finding, and how many runs must pass to rule it out.
    /// Both builds may have the finding, which the caller learns when it tests them.
    fn calibrate(&self, ends: &mut [Build; 2]) -> Result<(String, u64), Usage> {
        loop {
            let mut has_more = true;
            for end in &mut *ends {
                has_more &= self.run_more(end);
            }
            let candidates: Vec<&String> = match &self.options.finding {
                Some(finding) => vec![finding],
                None => ends.iter().flat_map(|end| &end.primary).collect(),
            };
            let best = candidates.into_iter().map(|finding| Candidate::of(finding, ends)).max();
            if let Some(Candidate { failed: failed @ 1.., finding, .. }) = best
                && (failed >= FAILURES || !has_more)
            {
                // Both builds have run the same seeds, so either one gives the number of runs.
                return Ok((finding, runs_needed(failed, ends[0].runs)));
            }
            if !has_more {
                break;
            }
        }
        let [first, last] = &*ends;
        let mut why = format!(
            "neither {} nor {} shows the failure in {} runs",
            first.name, last.name, first.runs
        );
        for Build { name, obstacle, .. } in &*ends {
            why.extend(obstacle.iter().map(|obstacle| format!("\n{name}: {obstacle}")));
        }
        Err(Usage(why))
    }
}

/// Searches `builds`, oldest first, for the one at which the failure begins or ends. Each is a
/// release, a range like `3.5.0..3.5.16`, or the path of a binary. `on_build` gets each result at
/// once, because the next build may take minutes to compile.
///
/// Returns `None` if the first and the last build do not have opposite results.
///
/// # Errors
///
/// If the scenario cannot be read, a range is malformed, there are fewer than two builds, the first
/// or last build is unavailable, neither fails, or `on_build` fails.
pub fn bisect(
    context: &Context,
    options: &Options,
    builds: &[String],
    mut on_build: impl FnMut(&Tested) -> Result<(), Usage>,
) -> Result<Option<Change>, Usage> {
    let names = builds.iter().map(|range| expand(range)).collect::<Result<Vec<_>, _>>()?.concat();
    let tester = Tester::new(context, options)?;
    let [first, .., last] = &names[..] else {
        return Err(Usage(
            "name at least two builds, as in `3.5.0..3.5.16`, or test one with --failure-rate"
                .to_owned(),
        ));
    };
    let mut ends = [first, last].map(|name| tester.obtain(name));
    // No run has been made yet, so an obstacle means that the build is unavailable.
    if let Some(why) = ends.iter().find_map(|build| build.obstacle.clone()) {
        return Err(Usage(why));
    }
    let (finding, needed) = tester.calibrate(&mut ends)?;
    context.monitor.announce(&format!(
        "Looking for {finding}. At its failure rate, a build must pass {needed} runs to count \
         as passing."
    ));
    let mut avoided = BTreeMap::new();
    let mut test_and_report = |build: &mut Build| {
        let tested = tester.test(build, Some(&finding), needed);
        avoided.insert(build.name.clone(), std::mem::take(&mut build.avoided));
        on_build(&tested).map(|()| tested.fails)
    };
    let old = test_and_report(&mut ends[0])?;
    let new = test_and_report(&mut ends[1])?;
    let new_fails = match (old, new) {
        (Some(old), Some(new)) if old != new => new,
        _ => return Ok(None),
    };
    let is_new = |at: usize| {
        let fails = test_and_report(&mut tester.obtain(&names[at]))?;
        Ok(fails.map(|fails| fails == new_fails))
    };
    let (before, after) = search(names.len(), is_new)?;
    let [passing, failing] =
        if new_fails { [before, after] } else { [after, before] }.map(|at| &names[at]);
    // If only the passing build's workloads left out some requests, it may still have the bug.
    for what in avoided[passing].difference(&avoided[failing]) {
        context
            .monitor
            .announce(&format!("{passing} may pass only because of a workaround: {what}"));
    }
    Ok(Some(Change {
        finding,
        fails: new_fails,
        first_is_among: names[before + 1..=after].to_vec(),
    }))
}

/// Tests one build for a failure that appears with `per_10k` of 10,000 seeds on a build with the
/// bug.
///
/// # Errors
///
/// If the scenario cannot be read or expects its finding, the finding is no rule, or the rate is 0.
/// A build that is unavailable gives an unknown result, and not an error.
pub fn test_build(
    context: &Context,
    options: &Options,
    build: &str,
    per_10k: u32,
) -> Result<Tested, Usage> {
    if per_10k == 0 {
        return Err(Usage("--failure-rate must be above 0%".to_owned()));
    }
    // A build with the bug passes `n` runs with a probability of `(1 - rate) ^ n`. This is the
    // least `n` that brings it down to `RISK`. At a rate of 100%, one run is still needed.
    let needed = RISK.log(1.0 - f64::from(per_10k) / 10_000.0).ceil().max(1.0) as u64;
    let tester = Tester::new(context, options)?;
    Ok(tester.test(&mut tester.obtain(build), options.finding.as_deref(), needed))
}

/// The builds that an argument names.
fn expand(argument: &str) -> Result<Vec<String>, Usage> {
    let (first, last) = match argument.split_once("..") {
        // A path may contain `..` too.
        Some(range) if !argument.contains('/') => range,
        _ => return Ok(vec![argument.to_owned()]),
    };
    let release = |text: &str| Release::parse(text).filter(|release| release.to_string() == text);
    match (release(first), release(last)) {
        (Some(first), Some(last))
            if first.minor == last.minor
                && first.patch < last.patch
                && last.patch < PATCH_LIMIT =>
        {
            Ok((first.patch..=last.patch)
                .map(|patch| Release { patch, ..first }.to_string())
                .collect())
        }
        _ => Err(Usage(format!(
            "expected a rising range of patch releases of one minor version, like \
             `3.5.0..3.5.16`; found `{argument}`"
        ))),
    }
}

/// How many runs in a row must pass to rule out a failure that appeared in `failed` of `runs`. The
/// failure rate is only an estimate, so the probability of each pass follows Laplace's rule of
/// succession.
fn runs_needed(failed: u64, runs: u64) -> u64 {
    let mut risk = 1.0;
    let mut passed = 0;
    while risk > RISK {
        // After `s` passes in `n` runs, the next run passes with a probability of
        // `(s + 1) / (n + 2)`. Both counts include the passes that this loop has assumed.
        risk *= (runs - failed + passed + 1) as f64 / (runs + passed + 2) as f64;
        passed += 1;
    }
    passed
}

/// Does a binary search among `count` builds, of which the first is before the change and the last
/// is after it. `is_new` returns `None` for a build that cannot be tested. Returns the indices of
/// the last build that is known to be before the change, and of the first that is known to be after
/// it.
fn search(
    count: usize,
    mut is_new: impl FnMut(usize) -> Result<Option<bool>, Usage>,
) -> Result<(usize, usize), Usage> {
    let mut old = 0;
    let mut new = count - 1;
    let mut untested = Vec::from_iter(1..count - 1);
    while !untested.is_empty() {
        let middle = untested.remove(untested.len() / 2);
        match is_new(middle)? {
            Some(true) => new = middle,
            Some(false) => old = middle,
            None => {}
        }
        untested.retain(|at| (old..new).contains(at));
    }
    Ok((old, new))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_never_takes_an_unknown_build_for_old_or_new() {
        for (change, unknown) in (1..8).flat_map(|change| (0..64).map(move |it| (change, it << 1)))
        {
            let is_known = |at: &usize| unknown >> at & 1 == 0;
            let found = search(8, |at| Ok(is_known(&at).then_some(at >= change)));
            assert_eq!(found.ok(), (0..change).rfind(is_known).zip((change..8).find(is_known)));
        }
    }

    #[test]
    fn a_rarer_failure_needs_more_runs() {
        assert_eq!(runs_needed(6, 6), 3);
        // A rate that is known to be 10% needs 44.
        assert!((45..70).contains(&runs_needed(6, 60)));
    }

    #[test]
    fn a_range_is_of_one_minor_version() {
        assert_eq!(expand("3.5.9..3.5.11").unwrap(), ["3.5.9", "3.5.10", "3.5.11"]);
        assert_eq!(expand("../etcd").unwrap(), ["../etcd"]);
        assert!(
            ["3.5.0..3.6.1", "3.5.2..3.5.1", "3.5..3.5.4"].iter().all(|it| expand(it).is_err())
        );
    }
}
