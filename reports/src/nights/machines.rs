//! Renders a nightly run in machine-readable formats: JSON, JUnit XML, and annotations for GitHub
//! Actions.

use super::news::own_problems;
use detsim_outcomes::nights::{failure_histories, test_title, verdict};

use super::Report;
use super::news::{Label, title};
use crate::annotations::github;
use crate::junit::CaseResult::{Failed, Passed, Skipped};
use crate::junit::{self, Case};

impl Report<'_> {
    /// Renders the nightly run's record, its verdict and the status of each failure as JSON. The
    /// record is complete, so it can replace a damaged one in the archive.
    pub fn json(&self) -> String {
        let failures = failure_histories(self.nights).into_iter().map(|history| {
            serde_json::json!({
                "signature": history.name,
                "state": history.status.describe(),
                "fails_the_night": history.is_red,
                "first_night": history.first,
                "last_night": history.last,
                "seeds": history.runs,
                "failure": history.failure,
            })
        });
        let seen = self
            .failures()
            .into_iter()
            .map(|history| format!("{}: {}", Label::of(&history).name(), title(&history)));
        let text = serde_json::json!({
            "night": self.tonight(),
            "verdict": verdict(self.nights),
            "failures": failures.collect::<Vec<_>>(),
            "changes": Vec::from_iter(seen.chain(self.other_news())),
            "warnings": self.warnings,
        });
        format!("{text:#}\n")
    }

    /// Renders JUnit XML with a test case for each scenario and for each of tonight's failures. A
    /// muted failure is a skipped case. At least one case fails if and only if the nightly run is
    /// red.
    pub fn junit(&self) -> String {
        let night = self.tonight();
        let failures = self.failures();
        let mut cases = Vec::new();
        for history in &failures {
            let message = history.failure.explanation.clone();
            let details = format!("{}\n{}", self.status(history), history.failure.command);
            let result =
                if history.is_red { Failed { message, details } } else { Skipped(details) };
            cases.push(Case { class: "failures", name: title(history), result });
        }
        for problem in own_problems(night) {
            let result = Failed { message: problem.to_owned(), details: String::new() };
            cases.push(Case { class: "failures", name: problem.to_owned(), result });
        }
        for (test, runs) in &night.tests {
            let result = match failures
                .iter()
                .find(|history| history.is_red && history.failure.test == *test)
            {
                Some(red) => {
                    Failed { message: title(red), details: red.failure.command.to_string() }
                }
                None if *runs == 0 => Skipped("no run was done".to_owned()),
                None => Passed,
            };
            cases.push(Case { class: "scenarios", name: test_title(test), result });
        }
        junit::suite("detsim nightly", &cases, &night.tally)
    }

    /// GitHub Actions annotations, one per line.
    pub fn annotations(&self) -> String {
        let mut text = String::new();
        for history in &self.failures() {
            let level = if history.is_red { "error" } else { "warning" };
            let title = format!("{} ({})", title(history), Label::of(history).name());
            let message = format!("{}\n{}", history.failure.explanation, history.failure.command);
            let lines = history.failure.lines.iter().map(|(file, line)| Some((&**file, *line)));
            let places = lines.chain(history.failure.lines.is_empty().then_some(None));
            text.extend(places.map(|place| github(level, &title, place, &message)));
        }
        text.extend(own_problems(self.tonight()).iter().map(|it| github("error", "", None, it)));
        text.extend(self.warnings.iter().map(|warning| github("warning", "", None, warning)));
        text
    }
}
