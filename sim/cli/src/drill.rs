//! `detsim drill`: destroys a cluster and restores it from the user's snapshot, under load and
//! faults, both with and without a revision bump.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use detcd::backup::{BackupError, verify};
use detsim_reports::outline::Outline;
use detsim_reports::record::{Finding, Imported, RunRecord, Time, Verdict};

use super::campaign::simulate;
use super::folder::Folder;
use super::interrupt::Interrupt;
use super::library::{Loaded, read, shown};
use super::progress::{self, Goal};
use super::seeds::{self, Seeds};
use super::{Usage, pool};
use detsim::language::value::quoted_if_needed;
use detsim::world::backup;

/// Findings caused by revisions going backwards, which a revision bump prevents: clients of the old
/// cluster see older revisions, and their caches keep data that no longer exists.
const OF_THE_PAST: [&str; 2] = ["restores/", "informers/"];

/// The command line.
#[derive(Args, Debug)]
pub struct Drill {
    /// A snapshot that `etcdctl snapshot save` wrote.
    backup: PathBuf,
    /// Number of members in the new cluster.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=7))]
    members: u64,
    /// Seeds; each injects different faults.
    #[arg(long, value_name = "A..B", default_value = "1..10", value_parser = seeds::ending)]
    seeds: Seeds,
    /// Number of parallel runs. Default: one per core. Each keeps several copies of the snapshot in
    /// memory.
    #[arg(long, short)]
    jobs: Option<usize>,
    /// Where scenarios and pages go: an empty folder. Default: a new one under `reports/out/drill`
    /// in the project, and `detsim-out/drill` elsewhere.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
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
            RestoreMode::Bumped => "raised",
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
            RestoreMode::Bumped => "restored with `--bump-revision 1000000000 --mark-compacted`",
        }
    }

    /// Whether a finding counts against the snapshot, rather than against stale client state.
    fn counts(self, finding: &Finding) -> bool {
        let signature = finding.signature();
        self == RestoreMode::Bumped || !OF_THE_PAST.iter().any(|it| signature.starts_with(it))
    }
}

/// Rejects a snapshot whose trailing hash is missing or wrong.
fn refuse_damaged(snapshot: &[u8]) -> Result<(), String> {
    let why = match verify(snapshot) {
        Ok(()) => return Ok(()),
        Err(BackupError::HashMissing) => {
            "a copy of a database, not a snapshot: it has no trailing hash, so its integrity \
             cannot be verified"
        }
        Err(BackupError::HashMismatch { .. }) => {
            "damaged: its content does not match its trailing hash. Do not rely on it"
        }
        Err(error) => return Err(error.to_string()),
    };
    Err(why.to_owned())
}

/// Runs the drill and reports whether the snapshot can be relied on.
pub fn drill(command: &Drill) -> Result<u8, Usage> {
    let file = std::fs::canonicalize(&command.backup)
        .map_err(|error| Usage(format!("{}: {error}", shown(&command.backup))))?;
    let fail = |what: String| Usage(format!("{}: {what}", shown(&command.backup)));
    let bytes = std::fs::read(&file).map_err(|error| fail(error.to_string()))?;
    let kilobytes = bytes.len().div_ceil(1_000);
    refuse_damaged(&bytes).map_err(fail)?;
    let held = backup::import(bytes).map_err(fail)?;
    println!(
        "{}: {kilobytes} kB, revision {}, {} key changes since its last compaction, {} leases",
        shown(&command.backup),
        held.revision,
        held.changes.len(),
        held.leases.len()
    );
    if !held.alarms.is_empty() {
        println!(
            "it has an active alarm: restored clusters refuse writes until `etcdctl alarm \
             disarm`, which the drill runs"
        );
    }
    if held.is_guarded {
        println!(
            "it has authentication enabled: clients present a certificate for the user `root`"
        );
    }
    let mut folder = Folder::open(command.out.as_deref(), "drill")?;
    let path = file.to_string_lossy();
    let mut scenarios = Vec::new();
    for mode in RestoreMode::ALL {
        let text = scenario(&path, command.members, mode, &held);
        let kept = folder.put(&format!("{}.scenario", mode.name()), &text);
        kept.map_err(|error| fail(format!("cannot write the scenario: {error}")))?;
        scenarios.push((mode, Loaded::new(mode.name(), read(mode.name(), &text)?)));
    }
    drop(held);
    let interrupt = Interrupt::catch()?;
    let jobs = command.seeds.iter().flat_map(|seed| scenarios.iter().map(move |it| (seed, it)));
    let runs = command.seeds.count().map(|seeds| seeds * RestoreMode::ALL.len() as u64);
    let goal = Goal { runs, time: None, least: 0 };
    let mut found: BTreeMap<&str, Tally> = BTreeMap::new();
    let work =
        |(seed, (mode, scenario)): (u64, &(RestoreMode, Loaded))| (*mode, simulate(scenario, seed));
    let threads = pool::threads(command.jobs);
    let mut write_error = None;
    progress::follow((threads, None), goal, &interrupt, jobs, work, &mut |done, progress| {
        let (mode, record) = done;
        let tally = found.entry(mode.name()).or_insert_with(Tally::new);
        if let Err(error) = tally.add(mode, &record, &mut folder) {
            write_error = Some(error.to_string());
        }
        progress.done(record.findings.iter().any(|finding| mode.counts(finding)));
    });
    let mut worst = Verdict::Skipped;
    for mode in RestoreMode::ALL {
        let tally = found.remove(mode.name()).unwrap_or_else(Tally::new);
        worst = worst.max(tally.verdict);
        print!("{}", tally.describe(mode));
    }
    println!("\n{}", shown(folder.path()));
    if let Some(write_error) = write_error {
        return Err(fail(write_error));
    }
    Ok(interrupt.code(worst.exit_code()))
}

/// The drill's scenario: a cluster restored from the snapshot is destroyed with its later writes
/// and restored again, while clients keep their state.
fn scenario(file: &str, members: u64, mode: RestoreMode, held: &Imported) -> String {
    let names: Vec<String> = (1..=members).map(|number| format!("n{number}")).collect();
    let (names, file, flags) = (names.join(" "), quoted_if_needed(file), mode.flags());
    let disarm = if held.alarms.is_empty() { "" } else { "alarm-disarm\n" };
    // Members reject a database with a newer cluster version. 3.4 is no valid `compat-version`.
    let version = held.cluster_version.as_ref().filter(|version| *version != "3.4");
    let version = version.map_or_else(String::new, |it| format!(" compat-version={it}"));
    format!(
        "# A cluster is lost 10 s after it began from a snapshot, and begins from it once more,\n\
         # {}. Clients go on with what they knew.\n\
         option database=pages recovery=60s\n\
         cluster {names} token=before{version}\n\
         backup yours file={file}\n\
         restore {names} from=yours\n\
         start all\n\
         expect all ready within=60s\n{disarm}\
         workload kubernetes prefix=/detsim-drill/\n\
         workload register\n\
         run 10s\n\
         kill all\n\
         restore {names} wipe from=yours token=after{flags}\n\
         start all\n\
         expect all ready within=60s\n{disarm}\
         nemesis kill every=2s..6s for=500ms..3s\n\
         nemesis partition every=2s..6s for=500ms..3s\n\
         nemesis power-loss every=5s..10s for=500ms..3s\n\
         run 20s\n\
         heal\n\
         converge\n\
         check all\n",
        mode.describe().replace('`', "")
    )
}

/// The results for one restore mode.
struct Tally {
    runs: u64,
    /// How long members took to serve after they were restored for the second time.
    serves_after: Vec<u64>,
    /// The worst verdict that counts against the snapshot.
    verdict: Verdict,
    /// By signature: the count, and the first finding's explanation and page.
    of_the_backup: BTreeMap<String, (u64, String, String)>,
    of_the_past: BTreeMap<String, u64>,
}

impl Tally {
    fn new() -> Tally {
        Tally {
            runs: 0,
            serves_after: Vec::new(),
            verdict: Verdict::Passed,
            of_the_backup: BTreeMap::new(),
            of_the_past: BTreeMap::new(),
        }
    }

    fn add(
        &mut self,
        mode: RestoreMode,
        run: &RunRecord,
        folder: &mut Folder,
    ) -> std::io::Result<()> {
        self.runs += 1;
        self.serves_after.extend(serves_after(run));
        let (counted, past): (Vec<_>, Vec<_>) =
            run.findings.iter().partition(|finding| mode.counts(finding));
        let verdicts = counted.iter().map(|finding| Verdict::from(finding.severity));
        let undecided = (!run.reason.is_empty()).then_some(run.verdict);
        let verdict = verdicts.chain(undecided.filter(|_| run.findings.is_empty())).max();
        self.verdict = self.verdict.max(verdict.unwrap_or(Verdict::Passed));
        for finding in past {
            *self.of_the_past.entry(finding.signature()).or_default() += 1;
        }
        let mut page = String::new();
        if verdict.is_some() {
            let name = folder.name(run);
            let mut outline = Outline::of(run);
            folder.keep(&name, run, &mut outline)?;
            page = outline.page.unwrap_or_default();
        }
        for finding in counted {
            let first = || (0, finding.explanation.clone(), page.clone());
            self.of_the_backup.entry(finding.signature()).or_insert_with(first).0 += 1;
        }
        Ok(())
    }

    fn describe(mut self, mode: RestoreMode) -> String {
        let mut text =
            format!("\n{}: {} runs, {}\n", mode.describe(), self.runs, self.verdict.name());
        self.serves_after.sort_unstable();
        if let (Some(last), Some(middle)) =
            (self.serves_after.last(), self.serves_after.get(self.serves_after.len() / 2))
        {
            let ms = |nanos: &u64| nanos / 1_000_000;
            text.push_str(&format!(
                "  time from the restore until all members served: median {} ms, max {} ms, on \
                 simulated disks\n",
                ms(middle),
                ms(last)
            ));
        }
        for (signature, (many, what, page)) in &self.of_the_backup {
            let what = what.lines().next().unwrap_or_default();
            text.push_str(&format!("  found {signature} {many} times: {what}\n    {page}\n"));
        }
        if !self.of_the_past.is_empty() {
            text.push_str(
                "  clients and caches of the old cluster are misled, which a revision bump \
                 prevents:\n",
            );
        }
        for (signature, many) in &self.of_the_past {
            text.push_str(&format!("    {signature}, {many} times\n"));
        }
        text
    }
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
