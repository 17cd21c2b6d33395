//! Checks history files, from this or other tools.
//!
//! A file with no checkable operation, or with anything that is not understood, is undecided.

mod convert;

use std::path::{Path, PathBuf};

use crate::engine::bundle::Bundle;
use crate::engine::criteria::FIELD;
use crate::engine::{Choice, Context, Files, Keep, Store, USAGE, Usage, binary, shown};
use detsim::check::{self, Checker, Selection};
use detsim_foreign::import::{self, Assumptions, Convention, Dissent, Evidence, Imported, Part};
use detsim_foreign::objects::{self, End, Judgement};
use detsim_outcomes::command::Command;
use detsim_outcomes::outcome::Outcome;
use detsim_outcomes::policy::{UserPolicy, worst};
use detsim_outcomes::run_summary::RunSummary;
use detsim_outcomes::tally::Tally;
use detsim_record::words::counted;
use detsim_record::{
    CheckReport, Ending, Internals, Observed, Reason, RunRecord, Unchecked, Verdict,
};
use detsim_reports::story::{self, Detail};

use self::convert::{as_shown, finding, locate};

/// What to check.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// History files, records or bundles of runs, or reports of etcd's robustness tests.
    pub files: Vec<PathBuf>,
    /// The initial value of registers and strings, as the history writes it.
    pub initial: Option<String>,
}

/// The result of [`check()`].
#[derive(Debug)]
pub struct Checked {
    /// A test case for each file, or for each of its keys.
    pub cases: Vec<RunSummary>,
    /// The exit code of the worst verdict. An unreadable file does not stop the other checks. It
    /// gives the code of a usage error unless another file has a failure.
    pub exit_code: u8,
}

/// Checks every file, and announces what was checked and found in each.
///
/// # Errors
///
/// If the context's criteria are invalid, or the report of a violation cannot be written.
pub fn check(context: &Context, options: &Options) -> Result<Checked, Usage> {
    let policy = context.criteria.policy([])?;
    let mut results = Results { context, options, policy, directory: None, cases: Vec::new() };
    let assumptions = Assumptions {
        ignored_fields: context.criteria.accepted(FIELD).map(str::to_owned).collect(),
        initial: options.initial.clone(),
    };
    let mut are_all_read = true;
    for path in &options.files {
        match read(context, path, &assumptions) {
            Ok(imported) => results.judge(path, imported)?,
            Err(Usage(why)) => {
                context.monitor.note(&why);
                results.add_undecided(path, why);
                are_all_read = false;
            }
        }
    }
    let worst = worst(&results.cases);
    let exit_code =
        if are_all_read || worst > Verdict::Undecided { worst.exit_code() } else { USAGE };
    Ok(Checked { cases: results.cases, exit_code })
}

/// Reads a history file. From a bundle it reads only the record, and runs none of the programs.
fn read(context: &Context, path: &Path, assumptions: &Assumptions) -> Result<Imported, Usage> {
    if path.extension() != Some("bundle".as_ref()) {
        return import::read(path, assumptions).map_err(|error| Usage(error.to_string()));
    }
    let evidence = Evidence::Run(Box::new(Bundle::read(path, context.registry)?.record));
    Ok(Imported {
        format: "detsim",
        parts: vec![Part { of: String::new(), evidence }],
        not_understood: Vec::new(),
        conventions: Vec::new(),
    })
}

/// The results so far.
struct Results<'a> {
    context: &'a Context,
    options: &'a Options,
    policy: UserPolicy,
    /// The output directory, which is created only when a failure needs an HTML report.
    directory: Option<Store>,
    /// One test case for each part of each file, or for the file if nothing in it was checked.
    cases: Vec<RunSummary>,
}

impl Results<'_> {
    /// Checks one file and announces the result.
    fn judge(&mut self, path: &Path, imported: Imported) -> Result<(), Usage> {
        let context = self.context;
        let say = |line: String| context.monitor.announce(&line);
        let Imported { format, parts, not_understood, conventions } = imported;
        if !not_understood.is_empty() {
            let why = "nothing was checked: the unsupported input may affect the verdict";
            say(format!("{}: {format}", shown(path)));
            for line in &not_understood {
                say(format!("unsupported  {line}"));
            }
            say(format!("undecided    {why}\n{}", Verdict::Undecided.name()));
            self.add_undecided(path, format!("{why}: {}", not_understood.join("; ")));
            return Ok(());
        }
        let operations: usize = parts.iter().map(|part| part.evidence.operations()).sum();
        say(format!("{}: {format}, {}", shown(path), counted(operations, "operations")));
        let is_checkable = parts.iter().any(|part| part.evidence.is_checkable());
        let first_case = self.cases.len();
        // A file has several parts only if its keys are checked separately.
        let keys = parts.len();
        let mut failed = 0;
        for part in parts {
            let (record, note) = check_part(context, path, format, part, &conventions);
            let mut outcome = self.outcome(path, record);
            let verdict = outcome.summary().verdict;
            if keys == 1 || verdict != Verdict::Passed {
                result_lines(outcome.record()).into_iter().for_each(say);
            }
            if !verdict.is_green() {
                if let Some(note) = note {
                    say(format!("note         {note}"));
                }
                failed += 1;
                say(self.save_report(&mut outcome)?);
            }
            // A file with nothing to check must not get a passed test case.
            if is_checkable || !verdict.is_green() {
                self.add(outcome);
            }
        }
        if keys > 1 {
            say(format!("checked      {keys} keys: {} passed, {failed} did not", keys - failed));
        }
        if !is_checkable {
            let why = "no operation was checked";
            say(format!("undecided    {why}"));
            self.add_undecided(path, why.to_owned());
        }
        say(worst(&self.cases[first_case..]).name().to_owned());
        Ok(())
    }

    fn outcome(&self, path: &Path, mut record: RunRecord) -> Outcome {
        // The report names the build that has checked the history. Its digest takes time to compute.
        if !record.verdict.is_green() {
            binary::digest().clone_into(&mut record.binary);
        }
        let test = Choice::default().test(&record.scenario);
        let command = repeat_command(self.context, self.options, path);
        Outcome::of(record, command, &self.policy, detsim_reports::notes::missed)
            .alone(&self.policy, test)
    }

    fn add(&mut self, outcome: Outcome) {
        if self.context.monitor.wants_runs() {
            self.context.monitor.run_ended(outcome.summary(), &outcome.details());
        }
        self.cases.push(outcome.into_summary());
    }

    fn add_undecided(&mut self, path: &Path, reason: String) {
        let unchecked = Observed::of(&shown(path), 0).ended(Ending::Abandoned(reason));
        self.add(self.outcome(path, detsim::judge(unchecked, &[])));
    }

    /// Saves the HTML report of a failed check, and returns its path.
    fn save_report(&mut self, outcome: &mut Outcome) -> Result<String, Usage> {
        let store = match &mut self.directory {
            Some(directory) => directory,
            none => none.insert(self.context.open_directory("check")?),
        };
        let name = Some(report_name(outcome.record()));
        store.save(outcome, &Keep { name, ..Keep::always(Files::Report) })?;
        Ok(store.shown_file(outcome.summary().html_report.as_ref().expect("it was saved")))
    }
}

/// The lines that say what was checked and found.
fn result_lines(record: &RunRecord) -> Vec<String> {
    let mut lines = Vec::new();
    lines.extend(record.checked.iter().map(|line| format!("checked      {line}")));
    lines.extend(record.waivers().iter().map(|line| format!("waived       {line}")));
    lines.extend(record.not_checked.iter().map(|line| format!("not checked  {line}")));
    lines.extend(story::findings(record, Detail::Verbose).lines().map(str::to_owned));
    // Only detsim's own records say which server was tested.
    if record.source.is_none() {
        lines.extend(detsim_reports::tally::lines(&Tally::of([&RunSummary::of(record)])));
    }
    if record.verdict == Verdict::Undecided {
        lines.push(format!("undecided    {}: {}", record.scenario, record.reason));
    }
    lines
}

/// Checks one part of a history, and wraps the result in a run record. Also returns a note on why
/// another tool may disagree with a finding, if that is known.
fn check_part(
    context: &Context,
    path: &Path,
    format: &str,
    part: Part,
    conventions: &[Convention],
) -> (RunRecord, Option<String>) {
    let Part { of, evidence } = part;
    let mut undecided_reason = "a checker reached its search limit".to_owned();
    let mut note = None;
    let (history, internals, checks, source) = match evidence {
        Evidence::Run(mut run) => {
            context.criteria.amend(&mut run.policy);
            return (detsim::run::judge(&context.registry, run.observed), None);
        }
        Evidence::Recorded { history, internals, checkers, locations } => {
            let mut checks = check::all(&history, internals.as_deref(), &Selection::of(checkers));
            checks.extend(context.registry.check(&history, internals.as_deref()));
            let source = locate(&history, &mut checks, locations);
            (*history, internals, checks, source)
        }
        Evidence::Values(history) => {
            let mut report = check_linearizability(&history);
            if !report.findings.is_empty() {
                // The tool that wrote the file may read the same history by other conventions.
                match import::dissent(conventions, &history) {
                    Some(Dissent::Undecided(why)) => {
                        report.findings.clear();
                        report.undecided = true;
                        undecided_reason = why;
                    }
                    Some(Dissent::Note(why)) => note = Some(why),
                    None => {}
                }
            }
            let (history, source) = as_shown(&history, &mut report);
            (history, None, vec![report], source)
        }
    };
    let name = path.file_name().map_or_else(|| shown(path), |name| name.to_string_lossy().into());
    let name = if of.is_empty() { name } else { format!("{name} key {of}") };
    let observed = Observed {
        world: format.to_owned(),
        simulated_ns: history.ended.0,
        operations: history.operations.len() as u64,
        source: Some(source),
        history,
        internals: internals.map_or_else(Internals::default, |internals| *internals),
        ..Observed::of(&name, 0)
    };
    (detsim::judge_imported(observed, checks, undecided_reason), note)
}

/// Checks another database's history for linearizability.
fn check_linearizability(history: &objects::History) -> CheckReport {
    let judgement = objects::judge(history, objects::STEPS_MAX);
    let count = history.operations.iter().filter(|operation| operation.end == End::Done).count();
    let operations = counted(count, "operations");
    let mut report = CheckReport {
        checker: Checker::Linearizability.name().to_owned(),
        ..CheckReport::default()
    };
    match judgement {
        Judgement::Linearizable if count == 0 => {}
        Judgement::Linearizable => report.checked.push(format!("{operations} linearizable")),
        Judgement::Undecided => {
            report.undecided = true;
            report.not_checked.push(Unchecked::new(Reason::Undecidable, format!(
                "whether {count} operations are linearizable: {} search steps were not enough to \
                 decide",
                objects::STEPS_MAX
            )));
        }
        Judgement::NotLinearizable(violations) => {
            report.checked.push(format!("{operations} checked for linearizability"));
            for violation in violations {
                report.add(finding(violation));
            }
        }
    }
    report
}

/// The file name of a record's report, without its extension. Characters that are unsafe in a path
/// become `-`.
fn report_name(record: &RunRecord) -> String {
    let keep = |c: char| if c.is_alphanumeric() || c == '.' { c } else { '-' };
    record.scenario.chars().map(keep).collect()
}

/// The command that repeats the check of one file.
fn repeat_command(context: &Context, options: &Options, path: &Path) -> Command {
    let mut arguments = context.criteria.arguments();
    // Without the `=`, a negative value would be read as a flag.
    arguments.extend(options.initial.iter().map(|value| format!("--initial={value}")));
    context.command(&["check", &shown(path)], &arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_that_repeats_a_check_has_its_initial_value() {
        let options = Options { initial: Some("-1".to_owned()), ..Options::default() };
        let command = repeat_command(&Context::default(), &options, Path::new("history.edn"));
        assert!(command.to_string().contains("--initial=-1"), "{command}");
    }
}
