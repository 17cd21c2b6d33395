//! Summarizes many runs for a terminal: a table with one row per scenario and world, and the
//! failures grouped by signature. The other reports of many runs use the same groups and totals.

use std::collections::{BTreeMap, BTreeSet};

use crate::cells;
use crate::render::table::{Cell, Table};
use detsim_outcomes::groups::{Group, groups};
use detsim_outcomes::run_summary::RunSummary;
use detsim_outcomes::tally::{Counted, Tally, remarks};
use detsim_record::Verdict;
use detsim_record::diagnosis;
use detsim_record::words::{counted, seconds};

/// How many reasons for skipped or undecided runs a row of a table shows.
pub(crate) const REASONS_MAX: usize = 3;
/// How many consequences of a failure a brief report names.
pub(crate) const CONSEQUENCES_MAX: usize = 3;

/// Whether the terminal shows colours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colours {
    /// No colours.
    None,
    /// ANSI sequences.
    Ansi,
}

/// Groups runs by their scenario and world, and keeps their order within each group.
pub(crate) fn by_scenario_and_world(
    runs: &[RunSummary],
) -> BTreeMap<(&str, &str), Vec<&RunSummary>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for run in runs {
        groups.entry((&*run.scenario, &*run.world)).or_default().push(run);
    }
    groups
}

/// Sums over a group of runs.
#[derive(Default)]
pub(crate) struct Totals {
    pub runs: u64,
    /// The number of runs with each verdict.
    pub by_verdict: BTreeMap<Verdict, u64>,
    pub operations: u64,
    pub simulated_ns: u64,
    pub cpu_ns: u64,
}

impl Totals {
    pub fn of<'a>(runs: impl IntoIterator<Item = &'a RunSummary>) -> Totals {
        let mut totals = Totals::default();
        for run in runs {
            totals.runs += 1;
            *totals.by_verdict.entry(run.verdict).or_default() += 1;
            totals.operations += run.operations;
            totals.simulated_ns += run.simulated_ns;
            totals.cpu_ns += run.cpu_ns;
        }
        totals
    }

    /// The worst verdict, or `Skipped` if there are no runs.
    pub fn worst(&self) -> Verdict {
        self.by_verdict.last_key_value().map_or(Verdict::Skipped, |(verdict, _)| *verdict)
    }

    /// Describes the verdicts, the worst first: `2 safety, 98 passed`, or `passed` if all are
    /// equal.
    pub fn verdicts(&self) -> String {
        let shown = self.by_verdict.iter().rev().map(|(verdict, count)| {
            if *count == self.runs {
                verdict.name().to_owned()
            } else {
                format!("{count} {}", verdict.name())
            }
        });
        Vec::from_iter(shown).join(", ")
    }

    /// The cells of a row of the terminal's table, which begins with these three labels.
    fn cells(&self, [scenario, world, seeds]: [&str; 3], colours: Colours) -> [Cell; 8] {
        let colour = (colours == Colours::Ansi).then(|| colour(self.worst()));
        cells![
            scenario,
            world,
            seeds,
            self.runs,
            Cell::from(self.verdicts()).colour(colour),
            self.operations,
            seconds(self.simulated_ns, 1),
            seconds(self.cpu_ns, 2),
        ]
    }
}

/// Describes the seeds of some runs: `1..5`, or `3 in 1..5` if there are gaps.
fn seeds(runs: &[&RunSummary]) -> String {
    let seeds = BTreeSet::from_iter(runs.iter().map(|run| run.seed));
    let (Some(first), Some(last)) = (seeds.first(), seeds.last()) else { return String::new() };
    match seeds.len() as u64 {
        1 => first.to_string(),
        count if last - first == count - 1 => format!("{first}..{last}"),
        count => format!("{count} in {first}..{last}"),
    }
}

/// The label for the durations of these runs: `simulated`, or `elapsed` if any ran in real time.
pub(crate) fn clock<'a>(runs: impl IntoIterator<Item = &'a RunSummary>) -> &'static str {
    // A run whose world could not be created has no trace hash, but it did not run in real time
    // either.
    let is_simulated = |run: &RunSummary| run.trace_hash.is_some() || run.simulated_ns == 0;
    if runs.into_iter().all(is_simulated) { "simulated" } else { "elapsed" }
}

/// With more scenarios than this, a table has one row per directory instead of one per scenario.
pub const ROWS_MAX: usize = 40;

/// If there are more than [`ROWS_MAX`] scenarios, renames each run after its scenario's directory,
/// so that those runs share a table row. A remark then names its scenario, and a skipped run loses
/// its explanation. Otherwise, the runs are returned unchanged.
pub fn by_directory(runs: &[RunSummary]) -> Vec<RunSummary> {
    let scenarios = BTreeSet::from_iter(runs.iter().map(|run| run.scenario.as_str()));
    if scenarios.len() <= ROWS_MAX {
        return runs.to_vec();
    }
    let directory =
        |scenario: &str| scenario.rsplit_once('/').map(|(parent, _)| format!("{parent}/"));
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for directory in scenarios.iter().filter_map(|scenario| directory(scenario)) {
        *counts.entry(directory).or_default() += 1;
    }
    let row = |run: &RunSummary| {
        let mut row = run.clone();
        for remark in &mut row.remarks {
            let text = format!("in {}, {}", run.scenario, crate::notes::remark(remark));
            *remark = detsim_record::Remark::Text(text);
        }
        if let Some(parent) = directory(&run.scenario) {
            row.scenario = format!("{parent} ({})", counts[&parent]);
        }
        if run.verdict == Verdict::Skipped {
            // The command prints the reasons for skipping once, instead of below each row.
            row.explanation.clear();
        }
        row
    };
    runs.iter().map(row).collect()
}

/// Renders a table with a row for each scenario and world, and a row of totals.
pub fn table(runs: &[RunSummary], colours: Colours) -> String {
    renamed_table(runs, &Tally::of(runs), colours)
}

/// Like [`table`], but with a row for each directory if there are many scenarios. If a scenario was
/// skipped, all rows are kept, because its row shows the reason.
pub fn short_table(runs: &[RunSummary], colours: Colours) -> String {
    if runs.iter().any(RunSummary::was_skipped) {
        return table(runs, colours);
    }
    renamed_table(&by_directory(runs), &Tally::of(runs), colours)
}

/// Like [`table`], for runs that [`by_directory`] has renamed. `tally` must come from the original
/// runs, so that its notes name the real scenarios.
pub fn renamed_table(runs: &[RunSummary], tally: &Tally, colours: Colours) -> String {
    let mut table = Table::new(["scenario", "world", "seeds"])
        .numbers(["runs"])
        .texts(["verdict"])
        .numbers(["operations", &format!("{} s", clock(runs)), "cpu s"]);
    for ((scenario, world), group) in by_scenario_and_world(runs) {
        let totals = Totals::of(group.iter().copied());
        table.row(totals.cells([scenario, world, &seeds(&group)], colours));
        add_row_notes(&mut table, group);
    }
    table.row(Totals::of(runs).cells(["all", "", ""], colours));
    for line in crate::tally::server_lines(tally) {
        table.note(line);
    }
    let goals = detsim_outcomes::run_summary::app_goals(runs);
    if !goals.is_empty() {
        let never = Vec::from_iter(goals.iter().filter(|(_, runs)| **runs == 0));
        let reached = goals.len() - never.len();
        let all = goals.len();
        table.note(format!("{reached} of {all} coverage goals of the applications reached"));
        for (goal, _) in never {
            table.note(format!("never: {goal}"));
        }
    }
    table.text()
}

/// Adds the notes below the row of these runs: why some were skipped or undecided, and the remarks
/// of those that passed.
fn add_row_notes(table: &mut Table, mut runs: Vec<&RunSummary>) {
    // The explanation of a run without findings says why it was skipped or undecided.
    let explained =
        runs.iter().filter(|run| run.signature.is_empty() && !run.explanation.is_empty());
    let reasons = BTreeSet::from_iter(explained.map(|run| &run.explanation));
    for reason in reasons.into_iter().take(REASONS_MAX) {
        table.note(reason);
    }
    let all = runs.len() as u64;
    runs.retain(|run| run.verdict.is_green());
    for Counted { item, runs: count, seed, .. } in remarks(&runs) {
        let item = crate::notes::remark(&item);
        table.note(if count == all {
            format!("passed, but {item}")
        } else {
            format!("passed, but {item} ({count} of {all} runs, first seed {seed})")
        });
    }
}

/// The ANSI code of a verdict's colour: faint, green, cyan, yellow, red or magenta.
const fn colour(verdict: Verdict) -> u8 {
    match verdict {
        Verdict::Skipped => 2,
        Verdict::Passed => 32,
        Verdict::Accepted => 36,
        Verdict::Undecided => 33,
        Verdict::Unmet | Verdict::Liveness | Verdict::Crash | Verdict::Safety => 31,
        Verdict::Harness => 35,
    }
}

/// Lists the failures by signature. For each, it shows the number of runs, and the explanation,
/// HTML report (within `directory`) and replay command of the first of [`Group::runs`].
pub fn failures(runs: &[RunSummary], directory: &str) -> String {
    groups(runs).iter().map(|group| describe_failure(group, directory)).collect()
}

/// Describes one group for [`failures`], with its first run as the example.
fn describe_failure(group: &Group<'_>, directory: &str) -> String {
    let first = group.runs[0];
    let scenarios: BTreeSet<&str> = group.runs.iter().map(|run| run.scenario.as_str()).collect();
    let count = counted(group.runs.len(), "runs");
    let scope = match scenarios.len() {
        1 => first.scenario.clone(),
        count => format!("{count} scenarios"),
    };
    let name = format!("{} {}", group.verdict.name(), first.signature);
    let mut text = format!("{} in {count} of {scope}\n", name.trim_end());
    if !first.explanation.is_empty() {
        text += &format!("  {}\n", first.headline());
    }
    text.extend(first.last_output.iter().map(|line| format!("    {line}\n")));
    // A run is overruled if it misses a criterion of the command, such as `--fail-on remarks`. Such
    // runs are grouped by that criterion, but each scenario misses it for its own reason.
    let mut listed = BTreeSet::from([&first.scenario]);
    for run in group.runs.iter().filter(|run| run.overruled.is_some()) {
        if listed.insert(&run.scenario) {
            text += &format!("  {}: {}\n", run.scenario, run.explanation);
        }
    }
    let consequences = first.confirmed().map_or(&first.consequences, |small| &small.consequences);
    if !consequences.is_empty() {
        text += &format!(
            "  consequences: {}\n",
            diagnosis::list_consequences(consequences, CONSEQUENCES_MAX)
        );
    }
    // Each further failure is named once, with the first run that had it.
    let mut named = BTreeSet::new();
    for run in &group.runs {
        for other in &run.also {
            if named.insert(other) {
                text += &format!("  also {other}, in {} with seed {}\n", run.scenario, run.seed);
            }
        }
    }
    text + &files_and_command(first, directory)
}

/// Lists the files of a failed run within `directory`, and the command that replays it.
fn files_and_command(run: &RunSummary, directory: &str) -> String {
    let mut text = String::new();
    if let Some(html_report) =
        run.confirmed().map(|small| &small.html_report).or(run.html_report.as_ref())
    {
        text += &format!("  {directory}/{html_report}\n");
    }
    text.extend(evidence(run, directory).map(|line| format!("  {line}\n")));
    if let Some(small) = &run.small {
        let file = format!("{directory}/{}", small.scenario);
        text += &format!("  {} {}: {file}\n", small.verb(), small.needs);
        text += &format!("  {}\n", crate::shrinking::confirmation(&small.confirmation));
        text += &crate::shrinking::suspects_text(&small.suspects, "  ");
        if small.is_unfinished {
            let command = detsim_outcomes::command::line(["detsim", "shrink", &file]);
            text += &format!("  shrinking is unfinished; to continue: {command}\n");
        }
    }
    text + &format!("  {}\n", run.command)
}

/// Says where the logs of a run's real servers were saved within `directory`. Returns `None` if the
/// run has no such logs or no HTML report.
pub fn evidence(run: &RunSummary, directory: &str) -> Option<String> {
    let html_report = run.html_report.as_ref().filter(|_| run.has_server_logs)?;
    let servers = run.servers.join(" and ");
    let files = detsim_record::members_directory(html_report);
    // A deterministic run keeps no data directories, because a replay recreates them.
    let what = if run.trace_hash.is_some() { "logs" } else { "logs and data directories" };
    Some(format!("{what} of {servers}: {directory}/{files}"))
}

/// The introduction to the list of runs that were repeated to illustrate a warning.
pub const WARNINGS: &str = "For each kind of warning, one run is shown as an example. To fail a \
    sweep for them, add `--fail-on warnings`.";

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::RunRecord;
    use detsim_record::samples::{healthy, stale_read};

    fn run(scenario: &str, seed: u64, of: &RunRecord) -> RunSummary {
        RunSummary { scenario: scenario.to_owned(), seed, ..RunSummary::of(of) }
    }

    fn runs() -> Vec<RunSummary> {
        let mut runs: Vec<RunSummary> =
            (1..=3).map(|seed| run("quiet", seed, &healthy())).collect();
        runs[2].verdict = Verdict::Undecided;
        runs[2].explanation = "a checker reached its search limit".to_owned();
        runs.push(RunSummary { operations: 900, ..run("cut", 8, &stale_read()) });
        runs.push(run("cut", 7, &stale_read()));
        runs
    }

    #[test]
    fn a_table_is_aligned_and_ends_with_totals() {
        let text = table(&runs(), Colours::None);
        let expected = "\
scenario  world  seeds  runs  verdict                          operations  simulated s  cpu s
cut       loop   7..8      2  safety                                  906         24.0   0.50
quiet     loop   1..3      3  1 undecided, 2 passed                     6         30.0   0.00
  a checker reached its search limit
all                        5  2 safety, 1 undecided, 2 passed         912         54.0   0.50
";
        let version = env!("CARGO_PKG_VERSION");
        assert_eq!(text, format!("{expected}  server: detcd {version} as etcd 3.7 (simulated)\n"));
    }

    #[test]
    fn the_time_of_real_processes_is_not_called_simulated() {
        let real = RunSummary {
            world: "process".to_owned(),
            trace_hash: None,
            ..run("quiet", 1, &healthy())
        };
        assert!(table(&[real], Colours::None).contains("  elapsed s  "));
    }

    #[test]
    fn a_remark_of_some_runs_is_shown_with_a_seed() {
        let mut runs: Vec<RunSummary> =
            (1..=2).map(|seed| run("quiet", seed, &healthy())).collect();
        let remark = |text: &str| detsim_record::Remark::Text(text.to_owned());
        runs[0].remarks = vec![remark("it was late"), remark("nobody judged it")];
        runs[1].remarks = vec![remark("nobody judged it")];
        let text = table(&runs, Colours::None);
        assert_eq!(text.lines().nth(2), Some("  passed, but nobody judged it"));
        assert!(text.contains("it was late (1 of 2 runs, first seed 1)"), "{text}");
    }

    #[test]
    fn colours_are_only_used_when_asked_for() {
        assert!(!table(&runs(), Colours::None).contains('\u{1b}'));
        let text = table(&runs(), Colours::Ansi);
        assert!(text.contains("\u{1b}[31msafety"), "{text}");
    }

    #[test]
    fn failures_are_grouped_and_the_shortest_is_shown() {
        let mut runs = runs();
        runs[4].html_report = Some("cut-7.html".to_owned());
        let text = failures(&runs, "out");
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "safety linearizability/stale-read in 2 runs of cut");
        assert_eq!(
            lines[2..4],
            ["  out/cut-7.html", "  detsim replay partition/leader-isolated --seed 7"]
        );
        assert_eq!(lines[4], "undecided in 1 run of quiet");
    }
}
