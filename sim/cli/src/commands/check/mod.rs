//! `detsim check`: checks history files, from this or other tools.
//!
//! A file with no checkable operation, or with anything that is not understood, is undecided.

mod convert;

use std::path::{Path, PathBuf};

use detsim_record::diagnosis;
use detsim_record::words::counted;
use detsim_record::{CheckReport, Finding, Internals, RunRecord, Verdict};
use detsim_reports::page;
use detsim_reports::story::{self, Detail};
use detsim_results::command;
use detsim_results::run_summary::RunSummary;
use detsim_results::tally::Tally;

use self::convert::{as_shown, finding, locate};
use crate::Check;
use detsim::check::{self, Checker, Selection};
use detsim::import::{self, Assumptions, Convention, Dissent, Evidence, Imported, Part};
use detsim::objects::{self, End, Judgement};
use detsim_campaign::demands::Gate;
use detsim_campaign::folder::Folder;
use detsim_campaign::library::registry;
use detsim_campaign::paths::shown;
use detsim_campaign::worlds::Choice;
use detsim_campaign::{USAGE, Usage, binary, output};

/// Checks every file and returns the worst verdict's exit code. An unreadable file does not stop
/// the other checks, but fails the command even if they pass.
pub(crate) fn check(command: &Check) -> Result<u8, Usage> {
    // Zeroing huge pages costs more than checking a short history. If this call fails, only that
    // time is lost.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    let mut worst = Verdict::Passed;
    let gate = Gate::plain(command.strict)?;
    let mut are_all_read = true;
    let mut pages = Pages { out: command.out.as_deref(), folder: None };
    let assumptions = Assumptions {
        ignored_fields: command.ignore_field.clone(),
        initial: command.initial.clone(),
    };
    for path in &command.files {
        match import::read(path, &assumptions) {
            Ok(imported) => worst = worst.max(judge(path, imported, &gate, &mut pages)?),
            Err(error) => {
                eprintln!("{error}");
                are_all_read = false;
            }
        }
    }
    Ok(if are_all_read || worst > Verdict::Undecided { worst.exit_code() } else { USAGE })
}

/// Writes the pages of failures. The folder is created on first use.
struct Pages<'a> {
    out: Option<&'a Path>,
    folder: Option<Folder>,
}

impl Pages<'_> {
    /// Writes a page and returns its path.
    fn add(&mut self, record: &RunRecord, again: &str) -> Result<PathBuf, Usage> {
        let folder = match &mut self.folder {
            Some(folder) => folder,
            none => none.insert(Folder::open(self.out, "check")?),
        };
        let name = format!("{}.html", folder.free(page_name(record)));
        folder
            .put(&name, page::page_with(record, again))
            .map_err(|error| Usage(format!("{}: {error}", shown(&folder.path().join(name)))))
    }
}

/// Checks one file and prints the result.
fn judge(
    path: &Path,
    imported: Imported,
    gate: &Gate,
    pages: &mut Pages<'_>,
) -> Result<Verdict, Usage> {
    let Imported { format, parts, not_understood, conventions } = imported;
    if !not_understood.is_empty() {
        println!("{}: {format}", shown(path));
        not_understood.iter().for_each(|line| println!("unsupported  {line}"));
        println!("undecided    nothing was checked: the unsupported input may affect the verdict");
        println!("{}", Verdict::Undecided.name());
        return Ok(Verdict::Undecided);
    }
    let operations: usize = parts.iter().map(|part| part.evidence.operations()).sum();
    println!("{}: {format}, {}", shown(path), counted(operations, "operations"));
    let is_judged = parts.iter().any(|part| part.evidence.is_judged());
    let open = (!is_judged).then_some("no operation was checked");
    let mut worst = if open.is_some() { Verdict::Undecided } else { Verdict::Passed };
    let (mut decided, mut failures) = (0, 0);
    let is_keyed = parts.len() > 1;
    for part in parts {
        let (mut record, note) = verdict(path, format, part, &conventions);
        gate.judge_one(&mut record, &Choice::default());
        worst = worst.max(record.verdict);
        match record.verdict {
            Verdict::Passed if is_keyed => {}
            Verdict::Passed | Verdict::Accepted => print_checks(&record),
            _ => {
                print_checks(&record);
                note.iter().for_each(|note| println!("note         {note}"));
                failures += 1;
                binary::digest().clone_into(&mut record.binary);
                let file = pages.add(&record, &again(path))?;
                println!("{}", shown(&file));
            }
        }
        decided += usize::from(record.verdict == Verdict::Passed);
    }
    if is_keyed {
        println!("checked      {} keys: {decided} passed, {failures} did not", decided + failures);
    }
    if let Some(why) = open {
        println!("undecided    {why}");
    }
    println!("{}", worst.name());
    Ok(worst)
}

fn print_checks(record: &RunRecord) {
    for line in &record.checked {
        println!("checked      {line}");
    }
    for line in &record.not_checked {
        println!("not checked  {line}");
    }
    print!("{}", story::findings(record, Detail::Verbose));
    // Only our own records know their server.
    if record.source.is_none() {
        println!("{}", Tally::of([&RunSummary::of(record)]).lines().join("\n"));
    }
    if record.verdict == Verdict::Undecided {
        println!("undecided    {}: {}", record.scenario, record.reason);
    }
}

/// Checks one part of a history and wraps the result in a run record. Also says why another tool
/// may disagree with a finding, if that is known.
fn verdict(
    path: &Path,
    format: &str,
    part: Part,
    conventions: &[Convention],
) -> (RunRecord, Option<String>) {
    let Part { of, evidence } = part;
    let (mut reason, mut note) = ("a checker reached its search limit".to_owned(), None);
    let (history, internals, checks, source) = match evidence {
        Evidence::Run(run) => return (registry().judge(*run), None),
        Evidence::Recorded { history, internals, checkers, locations } => {
            let mut checks = check::all(&history, internals.as_deref(), &Selection::of(checkers));
            checks.extend(registry().check(&history, internals.as_deref()));
            let source = locate(&history, &mut checks, locations);
            (*history, internals, checks, source)
        }
        Evidence::Values(history) => {
            let mut report = report(&history);
            let is_violated = !report.findings.is_empty();
            match is_violated.then(|| import::dissent(conventions, &history)).flatten() {
                Some(Dissent::Undecided(why)) => {
                    (report.findings, report.undecided, reason) = (Vec::new(), true, why);
                }
                Some(Dissent::Note(why)) => note = Some(why),
                None => {}
            }
            let (history, source) = as_shown(&history, &mut report);
            (history, None, vec![report], source)
        }
    };
    let findings: Vec<Finding> =
        checks.iter().flat_map(|report| report.findings.iter().cloned()).collect();
    let is_open = checks.iter().any(|report| report.undecided);
    let least = if is_open { Verdict::Undecided } else { Verdict::Passed };
    let gather = |lines: fn(&CheckReport) -> &Vec<String>| -> Vec<String> {
        let named = |report: &CheckReport| {
            lines(report).iter().map(|line| report.named(line)).collect::<Vec<_>>()
        };
        checks.iter().flat_map(named).collect()
    };
    let name = path.file_name().map_or_else(|| shown(path), |it| it.to_string_lossy().into());
    let name = if of.is_empty() { name } else { format!("{name} key {of}") };
    let mut record = RunRecord {
        world: format.to_owned(),
        verdict: least,
        findings,
        reason: if is_open { reason } else { String::new() },
        simulated_ns: history.ended.0,
        operations: history.operations.len() as u64,
        checked: gather(|report| &report.checked),
        not_checked: gather(|report| &report.not_checked),
        checks,
        source: Some(source),
        history,
        internals: internals.map_or_else(Internals::default, |internals| *internals),
        ..RunRecord::of(&name, 0)
    };
    diagnosis::rank(&mut record);
    (record, note)
}

/// Checks another database's history for linearizability.
fn report(history: &objects::History) -> CheckReport {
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
            report.not_checked.push(format!(
                "whether {count} operations are linearizable: {} search steps were not enough to \
                 decide",
                objects::STEPS_MAX
            ));
        }
        Judgement::NotLinearizable(violations) => {
            report.checked.push(format!("{operations} checked for linearizability"));
            violations.into_iter().for_each(|violation| report.add(finding(violation)));
        }
    }
    report
}

/// A file name with unsafe characters replaced.
fn page_name(record: &RunRecord) -> String {
    let keep = |c: char| if c.is_alphanumeric() || c == '.' { c } else { '-' };
    record.scenario.chars().map(keep).collect()
}

fn again(path: &Path) -> String {
    command::line([output::program().as_str(), "check", &shown(path)])
}
