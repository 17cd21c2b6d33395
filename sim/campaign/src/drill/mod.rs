//! `detsim drill`: destroys a cluster and restores it from the user's snapshot, under load and
//! faults, both with and without a revision bump.

mod file;
mod memory;

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use detsim_record::diagnosis;
use detsim_record::words::counted;
use detsim_record::{Finding, Imported, RunRecord, Time, Verdict};
use detsim_reports::drill::{Conclusion, Content, Failure, Flaw, Report, Restores};
use detsim_results::command;
use detsim_results::run_summary::RunSummary;
use detsim_results::tally::Tally;

use self::file::Integrity;
use crate::campaign::simulate;
use crate::demands::{DemandArgs, Demands};
use crate::folder::Folder;
use crate::interrupt::Interrupt;
use crate::library::{Loaded, fill, read, shown};
use crate::progress::{self, Goal};
use crate::seeds::{self, Seeds};
use crate::{Usage, output, pool};
use detsim::language::value::quoted_if_needed;

/// The exit code for a backup that is not usable.
const BAD_BACKUP: u8 = 8;
/// Where the database is, from a data directory and from the folders in it.
const DATABASE: [&str; 3] = ["member/snap/db", "snap/db", "db"];

/// Findings caused by revisions going backwards, which a revision bump prevents: clients of the old
/// cluster see older revisions, and their caches keep data that no longer exists.
const OF_THE_PAST: [&str; 2] = ["restores/", "informers/"];

/// The command line.
#[derive(Args, Debug)]
pub struct Drill {
    /// A snapshot that `etcdctl snapshot save` wrote, a copy of a member's `member/snap/db`, or its
    /// data directory. It is only read.
    pub backup: PathBuf,
    /// Number of members in the new cluster.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=7))]
    pub members: u64,
    /// The seeds to run. Each seed injects different faults.
    #[arg(long, value_name = "A..B", default_value = "1..10", value_parser = seeds::ending)]
    pub seeds: Seeds,
    /// Number of parallel runs. Default: one per core, as far as the available memory allows.
    #[arg(long, short)]
    pub jobs: Option<usize>,
    /// Report a run as undecided (exit code 6) if it has a remark in its report.
    #[arg(long)]
    pub strict: bool,
    /// Write the report to this folder, which must be empty. Default: a new folder in
    /// `detsim-out/drill` (`reports/out/drill` inside detsim's repository).
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
}

impl Drill {
    /// The default drill of a backup.
    pub fn new(backup: &Path) -> Drill {
        crate::defaults(&["--".as_ref(), backup.as_os_str()])
    }
}

/// The result of a drill.
pub struct Drilled {
    /// What it has found.
    pub report: Report,
    /// 0 if the backup is usable, 8 if it is not, or that of the worst run.
    pub exit_code: u8,
}

/// How the cluster is restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RestoreMode {
    AsSaved,
    Bumped,
}

impl RestoreMode {
    const ALL: [RestoreMode; 2] = [RestoreMode::AsSaved, RestoreMode::Bumped];

    const fn name(self) -> &'static str {
        match self {
            RestoreMode::AsSaved => "as-saved",
            RestoreMode::Bumped => "bumped",
        }
    }

    const fn flags(self) -> &'static str {
        match self {
            RestoreMode::AsSaved => "",
            RestoreMode::Bumped => " bump-revision=1000000000 mark-compacted",
        }
    }

    const fn describe(self) -> &'static str {
        match self {
            RestoreMode::AsSaved => "restored as it was saved",
            RestoreMode::Bumped => "restored with --bump-revision 1000000000 --mark-compacted",
        }
    }

    /// Whether a finding counts against the snapshot, rather than against stale client state.
    fn counts(self, finding: &Finding) -> bool {
        let signature = finding.signature();
        self == RestoreMode::Bumped || !OF_THE_PAST.iter().any(|it| signature.starts_with(it))
    }
}

/// Runs the drill and reports whether the backup can be relied on.
///
/// # Errors
///
/// If the backup cannot be opened, or the reports cannot be written. A damaged backup is a result.
pub fn drill(command: &Drill) -> Result<Drilled, Usage> {
    let named = shown(&command.backup);
    let folder = Folder::open(command.out.as_deref(), "drill")?;
    let backup = Backup::open(&command.backup, &folder);
    let (report, code) = match backup.map_err(|error| Usage(format!("{named}: {error}")))? {
        Ok(backup) => restore(command, backup, &folder)?,
        Err(flaw) => {
            let (content, warnings, restores) = Default::default();
            let conclusion = Conclusion::NotUsable(flaw);
            (
                Report { file: named, content, warnings, restores, tally: None, conclusion },
                BAD_BACKUP,
            )
        }
    };
    print!("{}", report.text(&shown(folder.path())));
    let page = folder.put("index.html", report.page());
    let page = page.map(|page| println!("{}", shown(&page))).map_err(|error| error.to_string());
    Ok(Drilled { report, exit_code: output::with_write_error(code, page.err().as_deref()) })
}

/// A backup that can be read.
struct Backup {
    /// The file that the runs read.
    path: PathBuf,
    /// Without its changes.
    held: Imported,
    integrity: Integrity,
    content: Content,
    warnings: Vec<String>,
}

impl Backup {
    /// Reads a file or a data directory. What would not be the same when the runs read it, a pipe
    /// or a running member's database, is copied to `folder`.
    fn open(named: &Path, folder: &Folder) -> io::Result<Result<Backup, Flaw>> {
        let (mut path, mut warnings) = (named.to_owned(), Vec::new());
        if named.is_dir() {
            std::fs::read_dir(named)?;
            let found = DATABASE.iter().map(|it| named.join(it)).find(|it| it.is_file());
            let Some(database) = found else {
                return Ok(Err(file::foreign(format!("a directory without {}", DATABASE[0]))));
            };
            warnings.push(format!("the drill tests only the database file {}", shown(&database)));
            path = database;
        }
        let mut opened = File::open(&path)?;
        // bbolt holds the lock for as long as its member runs.
        let is_in_use = matches!(opened.try_lock_shared(), Err(TryLockError::WouldBlock));
        let mut bytes = Vec::new();
        opened.read_to_end(&mut bytes)?;
        let bytes = Bytes::from(bytes);
        let (mut held, integrity) = match file::examine(&bytes) {
            Ok(examined) => examined,
            Err(flaw) if is_in_use => {
                let advice = "A member is writing to it: use `etcdctl snapshot save`.".to_owned();
                return Ok(Err(Flaw { advice, ..flaw }));
            }
            Err(flaw) => return Ok(Err(flaw)),
        };
        if is_in_use || !opened.metadata()?.is_file() {
            path = folder.path().join("backup.db");
            let mut options = OpenOptions::new();
            options.write(true).create_new(true).mode(0o600).open(&path)?.write_all(&bytes)?;
            let what =
                if is_in_use { "a running member has the file open" } else { "it is a pipe" };
            warnings.push(format!("{what}, so the drill uses a copy: {}", shown(&path)));
        }
        let content = Content::of(&held, bytes.len() as u64);
        held.changes = Default::default();
        warnings.extend(risks(&held, integrity, &content));
        Ok(Ok(Backup { path: path.canonicalize()?, held, integrity, content, warnings }))
    }
}

/// What may surprise somebody who restores a sound backup.
fn risks(held: &Imported, integrity: Integrity, content: &Content) -> Vec<String> {
    let risks = [
        (
            integrity == Integrity::Unhashed,
            "this is a member's database, not a snapshot. It has no hash, so a changed value would \
             go unnoticed, and it lacks the last writes, which were only in the WAL. Restoring it \
             needs --skip-hash-check",
        ),
        (
            !held.alarms.is_empty(),
            "the backup has an active alarm: restored clusters refuse writes until `etcdctl alarm \
             disarm`, which the drill runs",
        ),
        (
            held.is_guarded,
            "the backup has authentication enabled: the drill's clients present a certificate for \
             `root`",
        ),
        (content.live_keys == 0, "the backup has no keys: was it taken from the right cluster?"),
    ];
    risks.into_iter().filter(|(applies, _)| *applies).map(|(_, risk)| risk.to_owned()).collect()
}

/// The number of parallel runs: as asked, or as many as there are cores and memory for.
fn jobs(command: &Drill, content: &Content) -> usize {
    // Measured: disks and members share the file's bytes, but each member has its own index, and
    // the checkers keep a model of each cluster.
    let per_change = (300 * command.members).max(1_600) + 400;
    let needed = 80_000_000 + content.size_bytes * 3 / 2 + content.changes * per_change;
    let selected = pool::threads(command.jobs);
    let Some(available) = memory::available(Path::new("/")) else { return selected };
    let fitting = (available / needed) as usize;
    let jobs = if command.jobs.is_some() { selected } else { selected.min(fitting).max(1) };
    if fitting < selected {
        let (needed, available) = (needed / 1_000_000, available / 1_000_000);
        let risk = if fitting < jobs { ", which may run out of memory" } else { "" };
        eprintln!(
            "a run needs about {needed} MB, and {available} MB are available: running {jobs} at a \
             time{risk}"
        );
    }
    jobs
}

/// Restores clusters from a backup. Returns the report and the exit code.
fn restore(command: &Drill, backup: Backup, folder: &Folder) -> Result<(Report, u8), Usage> {
    let unwritten = |error| Usage(format!("cannot write to {}: {error}", shown(folder.path())));
    let file = shown(&command.backup);
    println!("{file}: {}", backup.content);
    backup.warnings.iter().for_each(|warning| println!("warning: {warning}"));
    let mut scenarios = Vec::new();
    for mode in RestoreMode::ALL {
        let text = scenario(&backup, command.members, mode);
        let path = folder.put(&format!("{}.scenario", mode.name()), &text).map_err(unwritten)?;
        scenarios.push((mode, Loaded::new(&shown(&path), read(mode.name(), &text)?)));
    }
    let interrupt = Interrupt::catch()?;
    let all = command.seeds.iter().flat_map(|seed| scenarios.iter().map(move |it| (seed, it)));
    let count = command.seeds.count().map(|seeds| seeds * RestoreMode::ALL.len() as u64);
    let goal = Goal { runs: count, time: None, least: 0 };
    let demands =
        Demands::new(&DemandArgs { strict: command.strict, ..DemandArgs::default() }, [])?;
    let work = |(seed, (mode, scenario)): (u64, &(RestoreMode, Loaded))| {
        Run::of(*mode, simulate(scenario, seed), command.seeds.first, &demands, folder)
    };
    let (pool, mut runs) = ((jobs(command, &backup.content), None), Vec::new());
    progress::follow(pool, goal, &interrupt, all, work, &mut |run, progress| {
        progress.done(run.as_ref().is_ok_and(|run| run.summary.has_failed()));
        runs.push(run);
    });
    let runs = runs.into_iter().collect::<io::Result<Vec<Run>>>().map_err(unwritten)?;
    let (conclusion, code) = conclude(&runs, &interrupt);
    let restores = RestoreMode::ALL.map(|mode| tally(mode, &runs)).to_vec();
    let tally = Some(Tally::of(runs.iter().map(|run| &run.summary)));
    let Backup { content, warnings, .. } = backup;
    Ok((Report { file, content: Some(content), warnings, restores, tally, conclusion }, code))
}

/// Whether the runs prove the backup usable, and the exit code.
fn conclude(runs: &[Run], interrupt: &Interrupt) -> (Conclusion, u8) {
    let failures: Vec<&RunSummary> = runs.iter().filter_map(Run::failure).collect();
    let Some(worst) = failures.iter().max_by_key(|failure| failure.verdict) else {
        let unproved = Conclusion::Unproved("the drill was interrupted".to_owned());
        let conclusion = if interrupt.is_requested() { unproved } else { Conclusion::Usable };
        return (conclusion, interrupt.code(0));
    };
    if worst.verdict > Verdict::Harness && !runs.iter().any(|run| run.has_served) {
        let flaw = file::damaged(format!("no restored member served: {}", worst.explanation));
        return (Conclusion::NotUsable(flaw), BAD_BACKUP);
    }
    let why = format!("{} of {} failed", failures.len(), counted(runs.len(), "runs"));
    (Conclusion::Unproved(why), worst.verdict.exit_code())
}

/// The drill's scenario: a cluster restored from the snapshot is destroyed with its later writes
/// and restored again, while clients keep their state.
fn scenario(backup: &Backup, members: u64, mode: RestoreMode) -> String {
    let (file, held) = (backup.path.to_string_lossy(), &backup.held);
    let skip = if backup.integrity == Integrity::Unhashed { " skip-hash-check" } else { "" };
    let names: Vec<String> = (1..=members).map(|number| format!("n{number}")).collect();
    // Members reject a database with a newer cluster version. 3.4 is no valid `compat-version`.
    let version = held.cluster_version.as_ref().filter(|version| *version != "3.4");
    let version = version.map_or_else(String::new, |it| format!(" compat-version={it}"));
    let values = [
        ("how", vec![mode.describe().to_owned()]),
        ("names", vec![names.join(" ")]),
        ("version", vec![version]),
        ("skip", vec![skip.to_owned()]),
        ("bump", vec![mode.flags().to_owned()]),
        ("if-alarm", Vec::from_iter((!held.alarms.is_empty()).then(String::new))),
        ("file", vec![quoted_if_needed(&file)]),
    ];
    fill(include_str!("drill.scenario.in"), &values)
}

/// What is kept of a run. Its record holds the whole backup, so it is neither kept nor written.
struct Run {
    mode: RestoreMode,
    has_served: bool,
    serves_after_ns: Option<u64>,
    /// The signatures of its findings that do not count against the backup.
    of_old_clients: BTreeSet<String>,
    summary: RunSummary,
    page: Option<String>,
}

impl Run {
    fn failure(&self) -> Option<&RunSummary> {
        Some(&self.summary).filter(|run| run.has_failed())
    }

    /// Writes the run's page if it failed, or has the `first` seed.
    fn of(
        mode: RestoreMode,
        mut record: RunRecord,
        first: u64,
        demands: &Demands,
        folder: &Folder,
    ) -> io::Result<Run> {
        let past = record.findings.iter().filter(|finding| !mode.counts(finding));
        let of_old_clients: BTreeSet<String> = past.map(Finding::signature).collect();
        if let Some(worst) = record.findings.iter().find(|finding| mode.counts(finding)) {
            record.verdict = worst.severity.into();
            record.findings.retain(|finding| mode.counts(finding));
            diagnosis::rank(&mut record);
        }
        let is_excused = record.findings.first().is_some_and(|finding| !mode.counts(finding));
        let mut summary = RunSummary::of(&record);
        if is_excused {
            summary.verdict = Verdict::Passed;
        }
        demands.enforce(std::slice::from_mut(&mut summary), |_| Some(String::new()));
        let seed = record.seed.to_string();
        let is_shown = summary.has_failed() || record.seed == first;
        let page = is_shown.then(|| format!("{}-{seed}.html", mode.name()));
        if let Some(file) = &page {
            let program = output::program();
            let replay = [&*program, "replay", &record.scenario, "--seed", &seed];
            folder.put_run(file, &record, &command::line(replay))?;
        }
        Ok(Run {
            mode,
            has_served: !record.internals.ready.is_empty(),
            serves_after_ns: serves_after(&record),
            of_old_clients,
            summary,
            page,
        })
    }
}

/// The results of one restore mode.
fn tally(mode: RestoreMode, runs: &[Run]) -> Restores {
    let mut tally = Restores { how: mode.describe(), ..Restores::default() };
    for run in runs.iter().filter(|run| run.mode == mode) {
        tally.runs += 1;
        tally.serves_after_ns.extend(run.serves_after_ns);
        tally.example = tally.example.or_else(|| run.page.clone());
        for signature in &run.of_old_clients {
            *tally.of_old_clients.entry(signature.clone()).or_default() += 1;
        }
        if let (Some(failure), Some(page)) = (run.failure(), run.page.clone()) {
            let first = Failure { runs: 0, explanation: failure.explanation.clone(), page };
            tally.failures.entry(failure.failure().to_owned()).or_insert(first).runs += 1;
            tally.failed += 1;
        }
    }
    tally
}

/// The time from the second restore until all members were serving.
fn serves_after(run: &RunRecord) -> Option<u64> {
    let entered = &run.history.restored.get(1)?.entered;
    let begun = entered.iter().map(|(_, at)| *at).max()?;
    let served = entered.iter().map(|(member, _)| {
        let ready = run.internals.ready.iter();
        ready.filter(|it| it.member == *member && it.at >= begun).map(|it| it.at).min()
    });
    let served: Option<Vec<Time>> = served.collect();
    served?.into_iter().max().map(|at| at.since(begun).as_nanos() as u64)
}
