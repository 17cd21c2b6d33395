//! `detsim bisect`: finds the release or commit of etcd that introduced a failure, or fixed it.
//!
//! A failure may need several seeds. So one failed run proves that a build has it, but a build
//! passes only after so many runs that the failure would very likely have shown.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use detsim_campaign::job::run_in;
use detsim_campaign::library::{Library, Loaded, read};
use detsim_campaign::progress::Goal;
use detsim_campaign::worlds::{Choice, WorldOptions};
use detsim_campaign::{Usage, header};
use detsim_record::words::counted;
use detsim_record::{Finding, Release, RunRecord, Verdict};
use detsim_results::run_summary::RunSummary;
use serde_json::json;

use crate::args::{AcceptArgs, FormatArgs, WorkerArgs, share};
use crate::output::{junit, own_case};

/// The highest accepted probability that a build with the failure passes all of its runs.
const RISK: f64 = 0.01;
/// The failure rate is estimated from this many failed runs, if the seeds suffice.
const FAILURES: u64 = 6;
/// The exit code at which `git bisect run` skips a commit.
const GIT_SKIP: u8 = 125;
/// The exit code at which it stops.
pub const GIT_ABORT: u8 = 128;

/// The command line.
#[derive(Args, Debug)]
pub struct Bisect {
    /// A scenario's name or file, or a plan.
    scenario: String,
    /// The builds of etcd, oldest first: ranges of patch releases (`3.5.0..3.5.16`), single
    /// releases, or paths of binaries. The first and the last must differ in whether they fail.
    #[arg(required_unless_present = "git", conflicts_with = "git")]
    builds: Vec<String>,
    /// Test only this binary, as the command of `git bisect run`. The exit code is 0 if it passes,
    /// 1 if it fails, and 125 if that is unknown.
    #[arg(long, value_name = "BINARY", requires = "failure_rate")]
    git: Option<String>,
    /// With --git: the share of seeds that fail on a build with the bug, such as `20%`.
    #[arg(long, value_name = "SHARE", value_parser = share, requires = "git")]
    failure_rate: Option<u32>,
    /// With --git: exchange the exit codes 0 and 1, to find the commit that fixed the bug.
    #[arg(long, requires = "git")]
    find_fix: bool,
    /// The failure to look for, as `detsim run` names it. Default: the one that best tells the
    /// first build from the last, and with --git any failure.
    #[arg(long, value_name = "CHECKER/RULE")]
    finding: Option<String>,
    /// Run at most this many seeds on each build.
    #[arg(long, value_name = "COUNT", default_value = "200")]
    max_seeds: std::num::NonZeroU64,
    #[command(flatten)]
    workers: WorkerArgs,
    #[command(flatten)]
    format: FormatArgs,
    #[command(flatten)]
    defects: AcceptArgs,
}

/// The runs of one build so far.
#[derive(Default)]
struct Build {
    name: String,
    /// `None` if the build is unavailable.
    choice: Option<Choice>,
    runs: u64,
    passed: u64,
    /// The seeds of the runs that had each finding, even if it was accepted.
    findings: BTreeMap<String, BTreeSet<u64>>,
    /// The findings that have named a failed run.
    primary: BTreeSet<String>,
    /// Why a run did not pass, or why none was possible.
    obstacle: Option<String>,
    /// What its runs have avoided because of known defects.
    avoided: BTreeSet<String>,
}

impl Build {
    fn add(&mut self, record: &RunRecord) {
        self.runs += 1;
        let found = record.findings.iter().chain(record.labels.iter().map(|it| &it.finding));
        for signature in found.map(Finding::signature) {
            self.findings.entry(signature).or_default().insert(record.seed);
        }
        self.avoided.extend(record.avoided.iter().cloned());
        let RunRecord { seed, verdict, signature, reason, .. } = record;
        let why = match verdict {
            Verdict::Passed | Verdict::Accepted if !record.is_vacuous => return self.passed += 1,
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

    /// The seeds that had a finding, or any failure.
    fn failed(&self, finding: Option<&str>) -> BTreeSet<u64> {
        let is_meant = |name: &String| finding.map_or(self.primary.contains(name), |it| it == name);
        self.findings
            .iter()
            .filter(|(name, _)| is_meant(name))
            .flat_map(|(_, it)| it)
            .copied()
            .collect()
    }
}

struct Tester<'a> {
    command: &'a Bisect,
    scenario: Loaded,
    /// The sandbox, with the scenario's own servers after the first.
    world: WorldOptions,
    /// A test case for each build that has been decided.
    cases: RefCell<Vec<RunSummary>>,
}

impl Tester<'_> {
    /// Refuses whatever would give every build the same wrong result.
    fn new(command: &Bisect) -> Result<Tester<'_>, Usage> {
        let scenario = Library::find().one(&command.scenario)?;
        let wrong = |what: &str| Usage(format!("{}: {what}", scenario.name));
        if scenario.expects_finding() {
            return Err(wrong("remove `expect finding`, so that a build with the bug fails"));
        }
        if let Some(name) = &command.finding {
            let is_rule = read("", &format!("cluster n1\nallow finding {name}")).is_ok();
            if !is_rule || !name.contains('/') {
                let hint = "`detsim list checkers` lists them";
                return Err(Usage(format!("--finding: there is no rule `{name}`; {hint}")));
            }
        }
        let own = header::read(&scenario.story).map_err(|it| wrong(&it))?.unwrap_or_default();
        let others = own.servers.iter().skip(1);
        let world = WorldOptions {
            world: Some(detsim_sandbox::NAME.to_owned()),
            server: others.map(|it| format!("{}={}", it.name, it.version)).collect(),
            tls: own.has_tls,
            hash_memory: false,
            accepted: command.defects.accepted()?,
        };
        Ok(Tester { command, scenario, world, cases: RefCell::default() })
    }

    fn obtain(&self, name: &str) -> Build {
        let mut options = self.world.clone();
        options.server.insert(0, format!("etcd={name}"));
        let choice = Choice::new(&options);
        let obstacle = choice.as_ref().err().map(|it| it.0.replacen("--server: ", "", 1));
        Build { name: name.to_owned(), choice: choice.ok(), obstacle, ..Build::default() }
    }

    /// Runs a build's next seeds, one on each thread. Returns false if it has none left.
    fn run_more(&self, build: &mut Build) -> bool {
        let workers = self.command.workers.get();
        let threads = workers.threads;
        let seeds = build.runs + 1..=self.command.max_seeds.get().min(build.runs + threads as u64);
        let Some(choice) = build.choice.clone().filter(|_| !seeds.is_empty()) else {
            return false;
        };
        let mut pool = workers.begin(Goal::default());
        pool.progress.status = Some(format!("testing {}", build.name));
        // A plan's own seed is the likeliest to fail.
        let first = detsim::run::planned_seed(&self.scenario.script).unwrap_or(1);
        let scenario = &self.scenario;
        let run = |nth: u64| run_in(&choice, scenario, first.wrapping_add(nth - 1));
        let mut records = Vec::new();
        pool.run(seeds, run, |record, progress| {
            progress.count(false);
            records.push(record);
        });
        records.sort_by_key(|it| it.seed);
        records.iter().for_each(|it| build.add(it));
        true
    }

    /// Prints and returns whether a build fails; `None` if that is unknown. It passes with `needed`
    /// passed runs. A run that is skipped or fails otherwise proves nothing, so at most a
    /// third of the runs may be such.
    fn fails(
        &self,
        build: &mut Build,
        finding: Option<&str>,
        needed: u64,
    ) -> Result<Option<bool>, Usage> {
        let is_open = |it: &Build| it.passed < needed && it.runs - it.passed <= needed / 2;
        while build.failed(finding).is_empty() && is_open(build) && self.run_more(build) {}
        let failed = build.failed(finding);
        let runs = counted(build.runs as usize, "runs");
        let (fails, text) = match (failed.first(), &build.obstacle) {
            (Some(seed), _) => {
                (Some(true), format!("fails    {} of {runs}, first with seed {seed}", failed.len()))
            }
            (_, why) if build.passed >= needed => {
                let why = String::from_iter(why.iter().map(|it| format!("; {it}")));
                (Some(false), format!("passes   {} of {runs}{why}", build.passed))
            }
            (_, Some(why)) => (None, format!("unknown  {why}")),
            _ => (None, format!("unknown  {runs} passed, but {needed} must: raise --max-seeds")),
        };
        self.report(build, fails, text)?;
        Ok(fails)
    }

    /// Reports a build at once, in all formats. The next one may take minutes to compile.
    fn report(&self, build: &Build, fails: Option<bool>, text: String) -> Result<(), Usage> {
        let format = &self.command.format;
        let Build { name, runs, passed, findings, .. } = build;
        format.say(&format!("{name:<8} {text}"));
        if format.json {
            let line = json!({
                "build": name, "fails": fails, "runs": runs, "passed": passed, "findings": findings
            });
            println!("{line}");
        }
        let verdict = match fails {
            Some(true) => Verdict::Unmet,
            Some(false) => Verdict::Passed,
            None => Verdict::Undecided,
        };
        self.cases.borrow_mut().push(own_case(name, verdict, text));
        let cases = self.cases.borrow();
        let is_open = self.command.git.is_none() && !cases.iter().any(RunSummary::has_failed);
        let why = "No build has shown the failure so far.".to_owned();
        let open = is_open.then(|| own_case("bisect", Verdict::Undecided, why));
        format.write_junit(|| junit(&cases, open.as_slice()))
    }

    /// Runs the first and the last build until a finding tells them apart. Returns that finding and
    /// the number of passed runs that rules it out.
    fn calibrate(&self, ends: &mut [Build; 2]) -> Result<(String, u64), Usage> {
        loop {
            let has_more = self.run_more(&mut ends[0]) & self.run_more(&mut ends[1]);
            let candidates: Vec<&String> = match &self.command.finding {
                Some(finding) => vec![finding],
                None => ends.iter().flat_map(|it| &it.primary).collect(),
            };
            let counts =
                |finding: &str| ends.each_ref().map(|it| it.failed(Some(finding)).len() as u64);
            let ranked = candidates.into_iter().map(|it| (counts(it), it));
            match ranked.map(|([one, other], it)| (one.min(other) == 0, one.max(other), it)).max() {
                Some((_, failed @ 1.., finding)) if failed >= FAILURES || !has_more => {
                    return Ok((finding.clone(), runs_needed(failed, ends[0].runs)));
                }
                _ if has_more => {}
                _ => {
                    let why = ends
                        .iter()
                        .flat_map(|it| Some(format!("\n{}: {}", it.name, it.obstacle.as_ref()?)));
                    let why = String::from_iter(why);
                    let [first, last] = &ends;
                    let (first, last, runs) = (&first.name, &last.name, first.runs);
                    return Err(Usage(format!(
                        "neither {first} nor {last} shows the failure in {runs} runs{why}"
                    )));
                }
            }
        }
    }

    fn of_builds(&self, names: &[String]) -> Result<u8, Usage> {
        let [first, .., last] = names else {
            return Err(Usage("name at least two builds, as in `3.5.0..3.5.16`".to_owned()));
        };
        let mut ends = [first, last].map(|name| self.obtain(name));
        if let Some(why) = ends.iter().find_map(|it| it.obstacle.clone()) {
            return Err(Usage(why));
        }
        let format = &self.command.format;
        let (finding, needed) = self.calibrate(&mut ends)?;
        format.say(&format!(
            "Looking for {finding}. At its failure rate, a build must pass {needed} runs."
        ));
        let mut avoided = BTreeMap::new();
        let mut fails = |build: &mut Build| {
            let fails = self.fails(build, Some(&finding), needed);
            avoided.insert(build.name.clone(), std::mem::take(&mut build.avoided));
            fails
        };
        let old = fails(&mut ends[0])?;
        let new = fails(&mut ends[1])?;
        let Some((_, new)) = old.zip(new).filter(|(old, new)| old != new) else {
            format.say(&format!(
                "To bisect, one of {first} and {last} must fail, and the other must pass."
            ));
            return Ok(Verdict::Undecided.exit_code());
        };
        let is_new = |at: usize| Ok(fails(&mut self.obtain(&names[at]))?.map(|it| it == new));
        let (before, after) = search(names.len(), is_new)?;
        let (verb, passing, failing) =
            if new { ("fails", before, after) } else { ("passes", after, before) };
        for what in avoided[&names[passing]].difference(&avoided[&names[failing]]) {
            format
                .say(&format!("{} may pass only because of a workaround: {what}", names[passing]));
        }
        if format.json {
            let first = &names[before + 1..=after];
            println!("{}", json!({"finding": finding, "fails": new, "first_is_among": first}));
        }
        if let several @ [_, _, ..] = &names[before + 1..=after] {
            format.say(&format!("The first that {verb} is one of {}.", several.join(", ")));
            return Ok(Verdict::Undecided.exit_code());
        }
        format.say(&format!("{} is the first that {verb}.", names[after]));
        Ok(0)
    }

    fn for_git(&self, binary: &str, per_10k: u32) -> Result<u8, Usage> {
        if per_10k == 0 {
            return Err(Usage("--failure-rate must be above 0%".to_owned()));
        }
        let needed = RISK.log(1.0 - f64::from(per_10k) / 10_000.0).ceil().max(1.0) as u64;
        let fails =
            self.fails(&mut self.obtain(binary), self.command.finding.as_deref(), needed)?;
        Ok(fails.map_or(GIT_SKIP, |fails| u8::from(fails != self.command.find_fix)))
    }
}

/// Bisects, and prints each build's result. The exit code is 6 if no single build can be named.
///
/// # Errors
///
/// If the scenario cannot be read, the first or last build is unavailable, or neither fails.
pub fn bisect(command: &Bisect) -> Result<u8, Usage> {
    let tester = Tester::new(command);
    let Some((binary, rate)) = command.git.as_ref().zip(command.failure_rate) else {
        let names: Vec<_> = command.builds.iter().map(|it| expand(it)).collect::<Result<_, _>>()?;
        return tester?.of_builds(&names.concat());
    };
    // git would take the usual exit code of an error for a bad commit.
    let code = tester.and_then(|it| it.for_git(binary, rate));
    Ok(code.inspect_err(|error| eprintln!("{error}")).unwrap_or(GIT_ABORT))
}

/// The builds that an argument names.
fn expand(argument: &str) -> Result<Vec<String>, Usage> {
    let Some((first, last)) = argument.split_once("..").filter(|_| !argument.contains('/')) else {
        return Ok(vec![argument.to_owned()]);
    };
    let release = |text: &str| Release::parse(text).filter(|it| it.to_string() == text);
    match release(first).zip(release(last)) {
        Some((first, last))
            if first.minor == last.minor && first.patch < last.patch && last.patch < 100 =>
        {
            Ok((first.patch..=last.patch)
                .map(|patch| Release { patch, ..first }.to_string())
                .collect())
        }
        _ => Err(Usage(format!(
            "expected rising patches of one minor version like `3.5.0..3.5.16`, found `{argument}`"
        ))),
    }
}

/// How many runs in a row must pass to rule out a failure that showed in `failed` of `runs`. The
/// rate is only an estimate, so each run's odds follow Laplace's rule of succession.
fn runs_needed(failed: u64, runs: u64) -> u64 {
    let mut risk = 1.0;
    let mut passed = 0;
    while risk > RISK {
        risk *= (runs - failed + passed + 1) as f64 / (runs + passed + 2) as f64;
        passed += 1;
    }
    passed
}

/// A binary search among `count` builds, of which the first is old and the last is new. Returns the
/// last that is known to be old, and the first that is known to be new.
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
        untested.retain(|it| (old..new).contains(it));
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
