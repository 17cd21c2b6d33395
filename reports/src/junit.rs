//! Renders results as JUnit XML for CI servers, with one suite per scenario and world, and one test
//! case per seed. Violations, crashes, failed expectations and undecided runs are JUnit failures.
//! Problems of the test harness itself are JUnit errors.
//!
//! Reports whose test cases are not single runs, such as the steps of a rehearsal, use [`suite`].

use detsim_outcomes::run_summary::RunSummary;
use detsim_outcomes::tally::Tally;
use detsim_record::Verdict;
use detsim_record::diagnosis;
use detsim_record::words::seconds;

use crate::summary::by_scenario_and_world;

const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";
/// The ending of the opening tag of a test case that passed. Such an element is empty.
const SELF_CLOSING: &str = "/>";

/// The child element that marks a test case that did not pass.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Element {
    Failure,
    Error,
    Skipped,
}

/// Renders all runs as one XML document. The `time` attributes hold CPU time.
pub fn xml(runs: &[RunSummary]) -> String {
    let all: Vec<&RunSummary> = runs.iter().collect();
    let mut text = format!("{DECLARATION}<testsuites name=\"detsim\" {}>\n", counts(&all));
    for ((scenario, world), runs) in &by_scenario_and_world(runs) {
        let name = attribute(scenario);
        text += &format!("  <testsuite name=\"{name}\" {}>\n", counts(runs));
        let tally = Tally::of(runs.iter().copied());
        text += &properties(Some(world), &tally);
        for run in runs {
            text += &case(run);
        }
        text += &system_out(&tally);
        text += "  </testsuite>\n";
    }
    text + "</testsuites>\n"
}

/// Renders the exact counts of verdicts as properties. JUnit's own counts are coarser: they include
/// accepted runs among the passed ones, and undecided runs among the failed ones.
fn properties(world: Option<&str>, tally: &Tally) -> String {
    let mut all = Vec::from_iter(world.map(|name| ("world", name.to_owned())));
    all.extend(tally.servers.iter().map(|server| ("server", server.clone())));
    all.extend(tally.counts().map(|(name, count)| (name, count.to_string())));
    let mut text = String::from("    <properties>\n");
    for (name, value) in all {
        text += &format!("      <property name=\"{name}\" value=\"{}\"/>\n", attribute(&value));
    }
    text + "    </properties>\n"
}

/// Renders the tally as readable text in the suite's `system-out` element.
fn system_out(tally: &Tally) -> String {
    format!("    <system-out>{}</system-out>\n", content(&crate::tally::lines(tally).join("\n")))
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
    pub result: CaseResult,
}

/// Renders an XML document that has a single suite with these cases.
pub fn suite(name: &str, cases: &[Case], tally: &Tally) -> String {
    let count = |predicate: fn(&CaseResult) -> bool| {
        cases.iter().filter(|case| predicate(&case.result)).count()
    };
    let counts = format!(
        "name=\"{}\" tests=\"{}\" failures=\"{}\" errors=\"0\" skipped=\"{}\"",
        attribute(name),
        cases.len(),
        count(|result| matches!(result, CaseResult::Failed { .. })),
        count(|result| matches!(result, CaseResult::Skipped(_)))
    );
    let mut text = format!("{DECLARATION}<testsuites {counts}>\n  <testsuite {counts}>\n");
    text += &properties(None, tally);
    for Case { class, name, result } in cases {
        let class = attribute(class);
        let name = attribute(name);
        let ending = match result {
            CaseResult::Passed => SELF_CLOSING.to_owned(),
            CaseResult::Skipped(why) => skipped_ending(why),
            CaseResult::Failed { message, details } => format!(
                "><failure type=\"{name}\" message=\"{}\">{}</failure></testcase>",
                attribute(message),
                content(details)
            ),
        };
        text += &format!("    <testcase classname=\"{class}\" name=\"{name}\"{ending}\n");
    }
    text + &system_out(tally) + "  </testsuite>\n</testsuites>\n"
}

/// The attributes that count the test cases of a suite, or of all suites.
fn counts(runs: &[&RunSummary]) -> String {
    let count = |wanted| runs.iter().filter(|run| element(run.verdict) == Some(wanted)).count();
    let [failures, errors, skipped] =
        [Element::Failure, Element::Error, Element::Skipped].map(count);
    let time = seconds(runs.iter().map(|run| run.cpu_ns).sum(), 3);
    format!(
        "tests=\"{}\" failures=\"{failures}\" errors=\"{errors}\" skipped=\"{skipped}\" \
         time=\"{time}\"",
        runs.len()
    )
}

/// The JUnit element for a verdict; `None` for a pass.
const fn element(verdict: Verdict) -> Option<Element> {
    match verdict {
        Verdict::Passed | Verdict::Accepted => None,
        Verdict::Skipped => Some(Element::Skipped),
        Verdict::Undecided
        | Verdict::Unmet
        | Verdict::Liveness
        | Verdict::Crash
        | Verdict::Safety => Some(Element::Failure),
        Verdict::Harness => Some(Element::Error),
    }
}

/// The ending of the opening tag of a test case that was skipped, with the rest of the element.
fn skipped_ending(why: &str) -> String {
    format!("><skipped message=\"{}\"/></testcase>", attribute(why))
}

/// Renders one run as a test case.
fn case(run: &RunSummary) -> String {
    let failed_ending = |tag: &str| {
        format!(
            ">\n      <{tag} type=\"{}\" message=\"{}\">{}</{tag}>\n    </testcase>",
            attribute(run.failure()),
            attribute(&run.explanation),
            content(&details(run))
        )
    };
    let ending = match element(run.verdict) {
        None => SELF_CLOSING.to_owned(),
        Some(Element::Skipped) => skipped_ending(&run.explanation),
        Some(Element::Failure) => failed_ending("failure"),
        Some(Element::Error) => failed_ending("error"),
    };
    format!(
        "    <testcase classname=\"{}\" name=\"seed {}\" time=\"{}\"{ending}\n",
        attribute(&run.scenario),
        run.seed,
        seconds(run.cpu_ns, 3)
    )
}

/// Explains a failed run, and says how to replay it and where its report is.
fn details(run: &RunSummary) -> String {
    let mut lines = vec![run.explanation.clone()];
    lines.extend(run.also.iter().map(|other| format!("also {other}")));
    if !run.consequences.is_empty() {
        lines.push(format!(
            "consequences: {}",
            diagnosis::list_consequences(&run.consequences, usize::MAX)
        ));
    }
    lines.push(run.command.to_string());
    lines.extend(run.html_report.clone());
    lines.join("\n")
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
                escaped += &format!("\\u{{{:x}}}", u32::from(character));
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
