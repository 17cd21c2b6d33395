//! Renders one run for a terminal: the failure in one sentence, its evidence, the story of events,
//! and the checks.

use super::{Rule, Story, cited, rules};
use crate::summary::CONSEQUENCES_MAX;
use crate::tally::precautions;
use detsim_outcomes::run_summary::{defect_lines, tested, why_not_failed};
use detsim_record::diagnosis::{self, Diagnosis};
use detsim_record::names::Names;
use detsim_record::words::{self, seconds};
use detsim_record::{Clock, Finding, Operation, RunRecord};

/// The level of detail of the terminal output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Only as much as fits on one screen.
    Brief,
    /// In addition, every consequence with its explanation, all evidence, and every check.
    Verbose,
}

impl Detail {
    /// The limit `brief` for a brief report, and no limit for a verbose one.
    fn limit(self, brief: usize) -> usize {
        if self == Detail::Brief { brief } else { usize::MAX }
    }
}

// A brief report shows only this much of a finding's evidence.
const EVIDENCE_LINES_MAX: usize = 1;
const EVIDENCE_CHARS_MAX: usize = 200;
const OPERATIONS_MAX: usize = 2;

/// Renders a run for the terminal.
pub fn render(run: &RunRecord, detail: Detail) -> String {
    let detsim_record::Observed { scenario: name, seed, world, .. } = &run.observed;
    let verdict = run.verdict.name();
    let servers = tested(run).join(" and ");
    let servers = if servers.is_empty() { servers } else { format!(" with {servers}") };
    let mut text = format!("{name} with seed {seed} in the {world} world{servers}: {verdict}\n");
    if !run.reason.is_empty() {
        text += &format!("{}\n", run.reason);
    }
    text += &findings(run, detail);
    text.extend(defect_lines(run).into_iter().map(|line| line + "\n"));
    text += &crate::shrinking::suspects_text(&run.evidence.suspects, "");
    let story = Story::of(run);
    let objects = super::objects::text(run, &story);
    if objects.is_empty() {
        text += &format!("\nwhat happened\n{}", story.text());
        text += &format!(" {:>9} s  the end\n", seconds(run.history.ended.0, 3));
    }
    text += &format!("{objects}\n");
    text += &checks(run, detail);
    let hash = run.trace_hash.map_or_else(String::new, |hash| format!(", trace {hash:016x}"));
    text += &format!("{verdict} with {}{hash}\n", words::counted(run.operations, "operations"));
    text
}

/// Renders the failure in one sentence, the primary finding with its evidence, and its
/// consequences. If the run has only expected findings, it renders those. The result is empty if
/// there are no findings.
pub fn findings(run: &RunRecord, detail: Detail) -> String {
    let Some(diagnosis) = Diagnosis::of(run).or_else(|| Diagnosis::expected(run)) else {
        return String::new();
    };
    let headline = diagnosis.headline();
    let Diagnosis { finding, signature, evidence, consequences, also, .. } = diagnosis;
    let label = if run.findings.is_empty() { "expected" } else { "found" };
    let why = why_not_failed(run).map_or_else(String::new, |why| format!("{why}\n"));
    let mut text = format!("{why}{headline}\n\n{label} {signature}{}\n", when(run, finding));
    let names = Names::of(run);
    let evidence = evidence.lines().take(detail.limit(EVIDENCE_LINES_MAX)).map(str::to_owned);
    let shown = detail.limit(OPERATIONS_MAX);
    let operations = cited(run, &finding.operations).take(shown);
    let operations = operations
        .map(|operation| names.replace_ids(&describe_operation(run, operation)).into_owned());
    for line in evidence.chain(operations) {
        text += &format!("  {}\n", words::cut(&line, detail.limit(EVIDENCE_CHARS_MAX)));
    }
    if finding.operations.len() > shown {
        let more = words::counted(finding.operations.len() - shown, "more operations");
        text += &format!("  and {more}\n");
    }
    text.extend(also.iter().map(|other| format!("{label} {other}\n")));
    if detail == Detail::Verbose {
        // The first rule is that of the finding above.
        text.extend(rules(run)[1..].iter().map(|rule| describe_rule(run, rule, &names)));
    } else if !consequences.is_empty() {
        text += &format!(
            "consequences: {}\n",
            diagnosis::list_consequences(&consequences, CONSEQUENCES_MAX)
        );
    }
    text
}

/// Explains the first violation of a rule that is not the primary one.
fn describe_rule(run: &RunRecord, rule: &Rule<'_>, names: &Names) -> String {
    let (_, first) = rule.found[0];
    let label = if rule.is_expected {
        "expected"
    } else if rule.is_consequence {
        "consequence"
    } else {
        "also"
    };
    let explanation = names.replace_ids(&first.explanation);
    format!("{label} {}{}\n  {explanation}\n", first.signature(), when(run, first))
}

/// Says when and how often a rule was violated, as in ` 11 times, first at 10.460 s`.
fn when(run: &RunRecord, finding: &Finding) -> String {
    let at = words::moment(run, finding.at);
    match run.count(finding) {
        1 => format!(" at {at}"),
        count => format!(" {count} times, first at {at}"),
    }
}

/// Says what was checked, what was accepted or avoided, and the run's remarks.
fn checks(run: &RunRecord, detail: Detail) -> String {
    let mut text = String::new();
    if detail == Detail::Verbose {
        let exempted =
            run.obligations().into_iter().filter(|(_, counts)| !counts.exempted.is_empty());
        let exempted: Vec<String> =
            exempted.map(|(rule, counts)| format!("{rule}: {counts}")).collect();
        let all = [
            ("checked", &run.checked),
            ("obligations", &exempted),
            ("waived", &run.waivers()),
            ("not checked", &detsim_record::words::texts(&run.not_checked)),
        ];
        for (label, lines) in all {
            for line in lines {
                text += &format!("{label:<12} {line}\n");
            }
        }
    } else if !run.checks.is_empty() {
        text += &format!(
            "{} made {} and skipped {}; --verbose lists them\n",
            words::counted(run.checks.len(), "checkers"),
            words::counted(run.checked.len(), "checks"),
            run.not_checked.len()
        );
    }
    text.extend(
        precautions(&run.policy.accepted, &run.avoided).into_iter().map(|line| line + "\n"),
    );
    text.extend(crate::notes::remark_lines(run).into_iter().map(|line| line + "\n"));
    text
}

/// Describes one operation of a finding's evidence.
fn describe_operation(run: &RunRecord, operation: &Operation) -> String {
    let member = run.target(operation).map_or_else(String::new, |name| format!(" at {name}"));
    let invoked = match run.clock() {
        Clock::Nanoseconds => format!("{} s", seconds(operation.invoked.0, 6)),
        Clock::Logical => words::moment(run, operation.invoked),
    };
    format!(
        "{} client {}{member}: {} from {invoked}: {}",
        run.operation_name(operation.id),
        run.history.client_name(operation.client),
        words::call(&operation.call),
        words::outcome(operation)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::samples::stale_read;

    #[test]
    fn findings_come_before_the_story() {
        let mut run = stale_read();
        run.findings.push(run.findings[0].clone());
        let text = render(&run, Detail::Verbose);
        let position =
            |what: &str| text.find(what).unwrap_or_else(|| panic!("no {what} in {text}"));
        assert!(
            position("found linearizability/stale-read 2 times, first at 6.004 s")
                < position("  #4 client 3 at n1: get x from 6.000000 s: 1 @2 · rev 2")
        );
        assert!(position("#4 client 3") < position("what happened"));
        assert!(position("what happened") < position("!    6.004 s"));
        assert!(position("the end") < position("not checked"));
        assert_eq!(text.matches("saw revision 2").count(), 1, "{text}");
        let brief = render(&run, Detail::Brief);
        assert!(brief.lines().nth(1).unwrap().starts_with("2 linearizable reads"), "{brief}");
        assert!(brief.contains("1 checker made 1 check and skipped 1;"), "{brief}");
        assert!(!brief.contains("not checked"), "{brief}");
    }
}
