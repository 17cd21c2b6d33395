//! Renders results as JUnit XML for CI servers, with one suite per scenario and world, and one test
//! case per seed. Violations, crashes, failed expectations and undecided runs are JUnit failures.
//! Problems of the test harness itself are JUnit errors.

use std::fmt::Write;

use detsim_record::Verdict;
use detsim_record::diagnosis;
use detsim_record::words::seconds;
use detsim_results::run_summary::RunSummary;
use detsim_results::tally::Tally;

use crate::summary::by_scenario_and_world;

/// Renders all runs as one XML document. The `time` attributes hold CPU time.
pub fn xml(runs: &[RunSummary]) -> String {
    let mut text = String::from("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n");
    let all: Vec<&RunSummary> = runs.iter().collect();
    let _ = writeln!(text, "<testsuites name=\"detsim\" {}>", counts(&all));
    for ((scenario, world), runs) in &by_scenario_and_world(runs) {
        let name = attribute(scenario);
        let _ = writeln!(text, "  <testsuite name=\"{name}\" {}>", counts(runs));
        let tally = Tally::of(runs.iter().copied());
        text.push_str(&properties(Some(world), &tally));
        for run in runs {
            case(&mut text, run);
        }
        text.push_str(&output(&tally));
        text.push_str("  </testsuite>\n");
    }
    text.push_str("</testsuites>\n");
    text
}

/// Renders the exact counts of verdicts as properties. JUnit's own counts are coarser: they include
/// accepted runs among the passed ones, and undecided runs among the failed ones.
fn properties(world: Option<&str>, tally: &Tally) -> String {
    let mut all = Vec::from_iter(world.map(|name| ("world", name.to_owned())));
    all.extend(tally.servers.iter().map(|server| ("server", server.clone())));
    all.extend(tally.counts().map(|(name, count)| (name, count.to_string())));
    let mut text = String::from("    <properties>\n");
    for (name, value) in all {
        let _ = writeln!(text, "      <property name=\"{name}\" value=\"{}\"/>", attribute(&value));
    }
    text + "    </properties>\n"
}

/// Renders the tally as readable text in the suite's `system-out` element.
fn output(tally: &Tally) -> String {
    format!("    <system-out>{}</system-out>\n", content(&tally.lines().join("\n")))
}

/// The result of a `Case`.
#[derive(Clone, Debug)]
pub enum CaseResult {
    /// The test case passed.
    Passed,
    /// The test case was skipped, for this reason.
    Skipped(String),
    /// The test case failed.
    Failed {
        /// The failure in one sentence.
        message: String,
        /// Further lines, such as the replay command.
        details: String,
    },
}

/// A test case that does not correspond to a single run.
#[derive(Clone, Debug)]
pub struct Case {
    /// The `classname` attribute, by which CI servers group test cases.
    pub class: &'static str,
    /// The case's name.
    pub name: String,
    /// Whether the case passed, failed or was skipped.
    pub state: CaseResult,
}

/// Renders an XML document that has a single suite with these cases.
pub fn suite(name: &str, cases: &[Case], tally: &Tally) -> String {
    let count = |predicate: fn(&CaseResult) -> bool| {
        cases.iter().filter(|case| predicate(&case.state)).count()
    };
    let counts = format!(
        "name=\"{}\" tests=\"{}\" failures=\"{}\" errors=\"0\" skipped=\"{}\"",
        attribute(name),
        cases.len(),
        count(|state| matches!(state, CaseResult::Failed { .. })),
        count(|state| matches!(state, CaseResult::Skipped(_)))
    );
    let mut text = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites {counts}>\n  <testsuite {counts}>\n"
    );
    text.push_str(&properties(None, tally));
    for Case { class, name, state } in cases {
        let class = attribute(class);
        let name = attribute(name);
        let _ = write!(text, "    <testcase classname=\"{class}\" name=\"{name}\"");
        let _ = match state {
            CaseResult::Passed => writeln!(text, "/>"),
            CaseResult::Skipped(why) => {
                writeln!(text, "><skipped message=\"{}\"/></testcase>", attribute(why))
            }
            CaseResult::Failed { message, details } => writeln!(
                text,
                "><failure type=\"{name}\" message=\"{}\">{}</failure></testcase>",
                attribute(message),
                content(details)
            ),
        };
    }
    text.push_str(&output(tally));
    text.push_str("  </testsuite>\n</testsuites>\n");
    text
}

fn counts(runs: &[&RunSummary]) -> String {
    let count = |name| runs.iter().filter(|run| element(run.verdict) == Some(name)).count();
    let [failures, errors, skipped] = ["failure", "error", "skipped"].map(count);
    let time = seconds(runs.iter().map(|run| run.cpu_ns).sum(), 3);
    format!(
        "tests=\"{}\" failures=\"{failures}\" errors=\"{errors}\" skipped=\"{skipped}\" \
         time=\"{time}\"",
        runs.len()
    )
}

/// The JUnit element for a verdict; `None` for a pass.
const fn element(verdict: Verdict) -> Option<&'static str> {
    match verdict {
        Verdict::Passed | Verdict::Accepted => None,
        Verdict::Skipped => Some("skipped"),
        Verdict::Undecided
        | Verdict::Unmet
        | Verdict::Liveness
        | Verdict::Crash
        | Verdict::Safety => Some("failure"),
        Verdict::Harness => Some("error"),
    }
}

fn case(text: &mut String, run: &RunSummary) {
    let class = attribute(&run.scenario);
    let time = seconds(run.cpu_ns, 3);
    let _ = write!(
        text,
        "    <testcase classname=\"{class}\" name=\"seed {}\" time=\"{time}\"",
        run.seed
    );
    let message = attribute(&run.explanation);
    match element(run.verdict) {
        None => text.push_str("/>\n"),
        Some("skipped") => {
            let _ = writeln!(text, "><skipped message=\"{message}\"/></testcase>");
        }
        Some(element) => {
            let kind = attribute(run.failure());
            let mut lines = vec![run.explanation.clone()];
            lines.extend(run.also.iter().map(|other| format!("also {other}")));
            if !run.consequences.is_empty() {
                lines.push(format!(
                    "consequences: {}",
                    diagnosis::list(&run.consequences, usize::MAX)
                ));
            }
            lines.push(run.command.clone());
            lines.extend(run.html_report.clone());
            let _ = writeln!(
                text,
                ">\n      <{element} type=\"{kind}\" message=\"{message}\">{}</{element}>\n    \
                 </testcase>",
                content(&lines.join("\n"))
            );
        }
    }
}

/// Escapes element content. XML cannot hold most control characters, so they become code points.
fn content(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\n' | '\t' => escaped.push(character),
            _ if character.is_control() || matches!(character, '\u{fffe}' | '\u{ffff}') => {
                let _ = write!(escaped, "\\u{{{:x}}}", u32::from(character));
            }
            _ => escaped.push(character),
        }
    }
    escaped
}

/// Escapes an attribute value, where XML would normalize newlines and tabs to spaces.
fn attribute(text: &str) -> String {
    content(text).replace('\n', "&#10;").replace('\t', "&#9;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::samples::{healthy, stale_read};

    #[test]
    fn each_seed_is_a_case_of_its_scenario() {
        let skipped = RunSummary {
            verdict: Verdict::Skipped,
            explanation: "not for this world".to_owned(),
            ..RunSummary::of(&healthy())
        };
        let runs = [RunSummary::of(&healthy()), skipped, RunSummary::of(&stale_read())];
        let text = xml(&runs);
        assert!(text.contains(
            "<testsuites name=\"detsim\" tests=\"3\" failures=\"1\" errors=\"0\" skipped=\"1\""
        ));
        assert!(text.contains(
            "<testsuite name=\"operations/quiet\" tests=\"2\" failures=\"0\" errors=\"0\" \
             skipped=\"1\""
        ));
        assert!(text.contains("<skipped message=\"not for this world\"/>"));
        assert!(text.contains("<failure type=\"linearizability/stale-read\" message=\""));
        assert!(text.contains("detsim replay partition/leader-isolated --seed 7"));
        assert_eq!(text.matches("<testcase ").count(), 3);
    }

    #[test]
    fn hostile_text_stays_text() {
        let hostile = RunSummary {
            scenario: "a\"b<c".to_owned(),
            explanation: "x\u{0}\n]]></failure>&\u{1b}".to_owned(),
            verdict: Verdict::Harness,
            ..RunSummary::of(&healthy())
        };
        let text = xml(&[hostile]);
        assert!(text.contains("a&quot;b&lt;c"));
        assert!(text.contains("x\\u{0}&#10;]]&gt;&lt;/failure&gt;&amp;\\u{1b}\""));
        assert_eq!(text.matches("<error ").count(), 1);
        assert_eq!(text.matches("</error>").count(), 1);
    }
}
