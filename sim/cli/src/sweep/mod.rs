//! `detsim sweep`: swarm testing. Each seed draws its own configuration, and its result is logged
//! as it finishes. Failed runs are saved with record, page, plan and generated scenario. A sweep
//! stops when its seeds or budget run out or it is interrupted, and can be resumed.

mod state;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use clap::Args;
use detsim_reports::Markup;
use detsim_reports::obligations::Counts;
use detsim_reports::outline::{Outline, json_line};
use detsim_reports::record::{Finding, RunRecord, Severity, Verdict};
use detsim_reports::summary;
use detsim_reports::sweep::swarm::{
    self as report, CoverageGoal, CoverageGoals, SeedResult, labels,
};

use self::state::{Head, State};
use super::campaign::simulate;
use super::determinism::fresh;
use super::folder::{self, Folder, write_junit};
use super::interrupt::Interrupt;
use super::library::{Loaded, shown};
use super::output::{ColourArgs, with_write_error};
use super::progress::{self, Goal, rough_duration};
use super::seeds::Seeds;
use super::shard::Shard;
use super::shrink::AutoShrinkArgs;
use super::{Usage, pool, time};
use detsim::check::Checker;
use detsim::language::Script;
use detsim::language::value::{Kind, Value, show_duration, show_percent};
use detsim::seed::{Draw, Streams};
use detsim::swarm::explorer::{Explorer, Trial};
use detsim::swarm::{self, FAULTS, goals, requests};

/// The name of all generated scenarios; the seed identifies each.
pub const NAME: &str = "swarm";
/// The sweep's own files. All others in its folder belong to failed runs.
pub const OWN_FILES: [&str; 3] = [state::NAME, "sweep.json", "index.html"];
/// The default budget for an unbounded seed range.
const BUDGET: Duration = Duration::from_secs(60);

/// How to sweep.
#[derive(Args, Clone, Debug)]
pub struct Sweep {
    /// An inclusive or open range of seeds: `1..500`, `1000..`.
    #[arg(long, value_name = "A..B")]
    seeds: Option<Seeds>,
    /// Run one shard of the seeds, for one of several machines: `3/8`. `auto` reads it from a Slurm
    /// array, `auto/8` also from an indexed Kubernetes job. `detsim merge` joins the shards.
    #[arg(long, value_name = "I/N", default_value_t = Shard::ALL, hide_default_value = true)]
    shard: Shard,
    /// Time budget: `10m`, `90s`, `8h`. Default: one minute, unless the seed range has an end.
    #[arg(long, value_name = "TIME", value_parser = time)]
    budget: Option<Duration>,
    /// Number of parallel runs. Default: all cores.
    #[arg(long, short)]
    jobs: Option<usize>,
    /// Simulated time with faults in each run, unless the run's subject overrides it.
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "60s")]
    faults: Duration,
    /// Run this share of the seeds a second time in a fresh process, and compare the traces.
    #[arg(
        long,
        value_name = "SHARE",
        value_parser = share,
        num_args = 0..=1,
        require_equals = true,
        default_value = "0%",
        default_missing_value = "1%"
    )]
    check_determinism: u32,
    /// Spend this share of the CPU time on branches: short reruns in which a member crashes during
    /// a rare job of its disk.
    #[arg(long, value_name = "SHARE", value_parser = branch_share, default_value = "0%")]
    branches: u32,
    /// Resume the latest sweep, or the one in `--out`, skipping finished seeds.
    #[arg(long)]
    resume: bool,
    /// Print this seed's generated scenario without running it.
    #[arg(long, value_name = "SEED", conflicts_with_all = ["seeds", "budget", "resume", "json"])]
    show: Option<u64>,
    /// Print each seed's generated scenario when it finishes.
    #[arg(long, conflicts_with = "json")]
    print: bool,
    #[command(flatten)]
    afterwards: AutoShrinkArgs,
    #[command(flatten)]
    pub report: Report,
}

/// Output options of a sweep.
#[derive(Args, Clone, Debug)]
pub struct Report {
    /// Print JSON instead of the table: one object per run, then one for the sweep.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    look: ColourArgs,
    /// The output folder, which must be empty. Default: a new one below `reports/out/sweep`
    /// in the project, and `detsim-out/sweep` elsewhere.
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Write the verdicts to this file as JUnit XML.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
}

impl Sweep {
    /// A sweep of the seeds from `first` on, within a budget; 1% are checked for determinism.
    pub fn from(
        first: u64,
        budget: Duration,
        branches: u32,
        jobs: Option<usize>,
        out: Option<PathBuf>,
    ) -> Sweep {
        #[derive(clap::Parser)]
        struct Defaults {
            #[command(flatten)]
            sweep: Sweep,
        }
        let defaults =
            <Defaults as clap::Parser>::parse_from(["sweep", "--check-determinism"]).sweep;
        let seeds = Some(Seeds { first, last: None });
        let report = Report { out, ..defaults.report };
        Sweep { seeds, budget: Some(budget), branches, jobs, report, ..defaults }
    }
}

fn share(text: &str) -> Result<u32, String> {
    match Kind::Percent.read(text) {
        Some(Value::Percent(rate)) => Ok(rate),
        _ => Err(format!("expected a share like `1%`, found `{text}`")),
    }
}

/// Parses the value of `--branches`.
pub fn branch_share(text: &str) -> Result<u32, String> {
    match share(text)? {
        share @ ..10_000 => Ok(share),
        _ => Err("fresh seeds need some of the time: expected less than 100%".to_owned()),
    }
}

/// The title of a sweep's page.
pub const TITLE: &str = "detsim sweep";

/// Runs a sweep and reports the results.
pub fn sweep(command: &Sweep) -> Result<u8, Usage> {
    if let Some(seed) = command.show {
        print!("{}", swarm::draw(seed, command.faults).script);
        return Ok(0);
    }
    let (recorder, interrupt) = execute(command)?;
    let worst = report::worst(&recorder.runs);
    let code = recorder.conclude(&command.report, (TITLE, &Markup::default()), worst.exit_code());
    if interrupt.is_requested() {
        eprintln!("interrupted: not all seeds were run; continue with `--resume`");
    }
    Ok(interrupt.code(code))
}

/// Runs the seeds and shrinks the failures.
pub fn execute(command: &Sweep) -> Result<(SweepRecorder, Interrupt), Usage> {
    if let Some(seeds) = command.seeds.filter(|seeds| command.shard.count(*seeds) == Some(0)) {
        return Err(Usage(format!("shard {} of the seeds {seeds} is empty", command.shard)));
    }
    let head = Head::new(
        show_duration(command.faults),
        show_percent(command.check_determinism),
        command.shard,
    );
    let (folder, (state, runs)) = match command.resume {
        true => {
            let folder = Folder::resume(command.report.out.as_deref(), "sweep")?;
            let (state, mut runs) = State::resume(folder.path(), &head)?;
            runs.iter_mut().for_each(SeedResult::forget_details);
            (folder, (state, runs))
        }
        false => {
            let folder = Folder::open(command.report.out.as_deref(), "sweep")?;
            let begun = State::begin(&folder, &head)?;
            (folder, (begun, Vec::new()))
        }
    };
    let interrupt = Interrupt::catch()?;
    let mut recorder = SweepRecorder { state, folder, runs, write_error: None, gaps: Vec::new() };
    recorder.run(command, &interrupt);
    let is_finished = !interrupt.is_requested();
    let runs = recorder.runs.iter_mut().map(|run| &mut run.outline).collect();
    command.afterwards.shrink(runs, &recorder.folder, pool::threads(command.jobs), &interrupt);
    // Log shrunk runs again, so that `detsim merge` sees their results.
    let mut small = recorder.runs.iter().filter(|run| run.outline.small.is_some());
    let kept = small.try_for_each(|run| recorder.state.add(run));
    if let Err(error) =
        kept.and_then(|()| if is_finished { recorder.state.finish() } else { Ok(()) })
    {
        recorder.write_error = Some(format!("{}: {error}", shown(recorder.state.path())));
    }
    Ok((recorder, interrupt))
}

/// Runs one seed or branch, and tells the explorer. Of 10,000 seeds, `check_per_10k` run twice.
fn sweep_one(
    trial: Trial,
    explorer: &Mutex<Explorer<impl Iterator<Item = u64>>>,
    check_per_10k: u32,
    program: &str,
) -> (SeedResult, RunRecord) {
    let Trial { seed, branch, .. } = trial;
    let script = trial.drawn.script.to_string();
    let scenario = loaded(trial.drawn.script.clone());
    let mut record = simulate(&scenario, seed);
    let repeated = Streams::new(seed).stream("check-determinism").chance_per_10k(check_per_10k);
    if repeated {
        compare(&mut record, &scenario);
    }
    let mut outline = Outline { branch, ..Outline::of(&record) };
    outline.command = match branch {
        0 => format!("{program} replay {NAME} --seed {seed}"),
        // A branch replays from its scenario's file, which is written if it fails.
        _ => String::new(),
    };
    pool::lock(explorer).observe(&trial, &record);
    let (mut goals, mut requests, mut obligations) = (Vec::new(), Vec::new(), Counts::default());
    // Branches are many, and only those that fail count in any statistic.
    if branch == 0 || outline.has_failed() {
        goals = goals::reached(&record).into_iter().map(|(name, _)| name).collect();
        requests = requests::reached(&record);
        obligations = Counts::of(&record);
    }
    let (features, goals, requests) =
        (labels(&trial.drawn.features), labels(&goals), labels(&requests));
    (SeedResult { outline, features, goals, requests, obligations, repeated, script }, record)
}

/// A drawn scenario.
pub fn loaded(script: Script) -> Loaded {
    Loaded::new(NAME, script)
}

/// Repeats a run in a fresh process. A different trace is a harness error.
fn compare(record: &mut RunRecord, scenario: &Loaded) {
    let here = record.trace_hash.map(|hash| format!("{hash:016x}")).unwrap_or_default();
    let explanation = match again(scenario, &here) {
        Ok(there) if there == here => return,
        Ok(there) => format!("the same run had trace {here} here and {there} in a fresh process"),
        Err(what) => format!("the run could not be repeated in a fresh process: {what}"),
    };
    add_determinism_finding(record, explanation);
}

/// Records a failed determinism check. More severe findings keep the verdict and the signature.
fn add_determinism_finding(record: &mut RunRecord, explanation: String) {
    let finding = Finding {
        checker: "determinism".to_owned(),
        rule: "trace-hash".to_owned(),
        severity: Severity::Harness,
        explanation,
        operations: Vec::new(),
        members: Vec::new(),
        at: detsim_reports::record::Time(record.simulated_ns),
    };
    record.findings.push(finding);
    detsim_reports::diagnosis::rank(record);
}

/// The trace hash of a run in a fresh process.
fn again(scenario: &Loaded, trace: &str) -> Result<String, String> {
    // Branches of one seed may be repeated at the same time.
    let name = format!("detsim-{}-{trace}.scenario", std::process::id());
    let file = std::env::temp_dir().join(name);
    let run = || {
        std::fs::write(&file, scenario.script.to_string())?;
        fresh(&std::env::current_exe()?).arg("replay").arg(&file).arg("--json").output()
    };
    let output = run();
    let _ = std::fs::remove_file(&file);
    let output = output.map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(&output.stdout);
    let line: Option<serde_json::Value> =
        text.lines().last().and_then(|it| serde_json::from_str(it).ok());
    let hash = line.as_ref().and_then(|line| line.get("trace_hash")?.as_str());
    let stderr = || String::from_utf8_lossy(&output.stderr).trim().to_owned();
    hash.map(str::to_owned).ok_or_else(stderr)
}

/// Records a sweep's results.
pub struct SweepRecorder {
    state: State,
    /// The output folder.
    pub folder: Folder,
    /// The finished seeds.
    pub runs: Vec<SeedResult>,
    write_error: Option<String>,
    /// Missing or unfinished shards of a merge.
    gaps: Vec<String>,
}

impl SweepRecorder {
    /// Merges compatible sweeps into `folder`, counting each seed once.
    pub fn merged(folders: &[PathBuf], folder: Folder) -> Result<SweepRecorder, Usage> {
        let (state, runs, gaps) = State::merge(folders, &folder)?;
        Ok(SweepRecorder { state, folder, runs, write_error: None, gaps })
    }

    /// The gaps of a merge, as a run with a harness error.
    fn gap(&self) -> Option<Outline> {
        (!self.gaps.is_empty()).then(|| Outline {
            verdict: Verdict::Harness,
            explanation: format!("incomplete sweep: {}", self.gaps.join(", ")),
            command: String::new(),
            ..Outline::of(&RunRecord::of("merge", 0))
        })
    }

    fn run(&mut self, command: &Sweep, interrupt: &Interrupt) {
        let seeds = command.seeds.unwrap_or(Seeds { first: 1, last: None });
        let budget = match (command.budget, seeds.last) {
            (None, None) => Some(BUDGET),
            (budget, _) => budget,
        };
        let done: BTreeSet<u64> = self.runs.iter().map(|run| run.outline.seed).collect();
        let shard = command.shard;
        let before = done.range(seeds.first..=seeds.last.unwrap_or(u64::MAX)).count() as u64;
        let left = seeds.iter().filter(|seed| shard.has(*seed) && !done.contains(seed));
        let runs = shard.count(seeds).map(|all| all.saturating_sub(before));
        // The number of branches is not known in advance.
        let goal = Goal { runs: runs.filter(|_| command.branches == 0), time: budget, least: 0 };
        let threads = pool::threads(command.jobs);
        let time =
            budget.map_or_else(String::new, |budget| format!(" for {}", rough_duration(budget)));
        let folder = shown(self.folder.path());
        let part = if shard == Shard::ALL { String::new() } else { format!(", shard {shard}") };
        eprintln!("seeds {seeds}{part}{time}, {threads} at a time; reports in {folder}");
        let program = super::output::program();
        let explorer = Mutex::new(Explorer::new(left, command.faults, command.branches));
        let left = std::iter::from_fn(|| pool::lock(&explorer).next());
        let work = |trial| {
            let (swept, record) = sweep_one(trial, &explorer, command.check_determinism, &program);
            let wanted = swept.outline.has_failed() || command.report.json;
            (swept, wanted.then(|| Box::new(record)))
        };
        let pool = (threads, pool::deadline(budget));
        progress::follow(pool, goal, interrupt, left, work, &mut |(swept, record), progress| {
            progress.done(swept.outline.has_failed());
            progress.suspend(|| self.finished(swept, record.as_deref(), command));
        });
        self.runs.sort_by_key(SeedResult::key);
    }

    /// Records a finished seed.
    fn finished(&mut self, mut swept: SeedResult, record: Option<&RunRecord>, command: &Sweep) {
        if let (true, Some(record)) = (swept.outline.has_failed(), record)
            && let Err(error) = self.keep(&mut swept, record, command.faults)
        {
            self.write_error = Some(format!("{}: {error}", shown(self.folder.path())));
        }
        if let Err(error) = self.state.add(&swept) {
            self.write_error = Some(format!("{}: {error}", shown(self.state.path())));
        }
        if command.print {
            println!("{}", swept.script);
        }
        if let (true, Some(record)) = (command.report.json, record) {
            println!("{}", json_line(record, &swept.outline.command));
        }
        swept.forget_details();
        self.runs.push(swept);
    }

    /// Saves a failed run and its generated scenario.
    fn keep(
        &mut self,
        swept: &mut SeedResult,
        record: &RunRecord,
        faults: Duration,
    ) -> std::io::Result<()> {
        let name = self.folder.name(record);
        let file = self.folder.put(&format!("{name}.scenario"), &swept.script)?;
        if faults != FAULTS || swept.outline.branch > 0 {
            // The seed alone reproduces only its own scenario, with the default `--faults`.
            let (program, file) = (super::output::program(), shown(&file));
            swept.outline.command = detsim_reports::command::line([&*program, "replay", &file]);
        }
        self.folder.keep(&name, record, &mut swept.outline)
    }

    /// Prints the summary and writes the page, with `title` and the extra sections `last`. Returns
    /// `code`, or a harness error instead of success if reports or shards are missing.
    pub fn conclude(mut self, command: &Report, (title, last): (&str, &Markup), code: u8) -> u8 {
        let goals =
            goals::GOALS.iter().map(|it| CoverageGoal { name: it.name, meaning: it.meaning });
        let rules = Checker::ALL.iter().flat_map(|checker| {
            checker.rules().map(move |rule| format!("{}/{rule}", checker.name()))
        });
        let (goals, rules) = (goals.collect(), rules.collect());
        let coverage = CoverageGoals { goals, asked: requests::table(), rules };
        let outlines: Vec<Outline> = self.runs.iter().map(|run| run.outline.clone()).collect();
        let page = self.folder.path().join("index.html");
        let json = report::json(&self.runs, &coverage);
        let (mut title, mut code, mut cases) = (title.to_owned(), code, outlines.clone());
        if let Some(gap) = self.gap() {
            eprintln!("{}", gap.explanation);
            title = format!("{title}, {}", gap.explanation);
            code = if code == 0 { gap.verdict.exit_code() } else { code };
            cases.push(gap);
        }
        let written = folder::write(&page, report::page(&title, &self.runs, &coverage, last))
            .and_then(|()| folder::write(&self.folder.path().join("sweep.json"), &json))
            .and_then(|()| command.junit.as_ref().map_or(Ok(()), |it| write_junit(it, &cases)));
        if let Err(error) = written {
            self.write_error = Some(format!("{}: {error}", shown(self.folder.path())));
        }
        let code = with_write_error(code, self.write_error.as_deref());
        if command.json {
            println!("{json}");
            return code;
        }
        print!("{}", summary::table(&outlines, command.look.colours()));
        print!("{}", report::summary(&self.runs, &coverage));
        let failures = summary::failures(&outlines, &shown(self.folder.path()));
        match failures.is_empty() {
            true => println!("\n{}", shown(&page)),
            false => println!("\n{failures}\n{}", shown(&page)),
        }
        let groups = summary::groups(&outlines);
        if let Some(first) = groups.first().and_then(|group| group.runs.first()) {
            println!("{}", first.command);
        }
        code
    }
}
