//! Renders the rehearsal of a change for a pull request: as Markdown, as annotations for GitHub, and
//! as a code quality report for GitLab.

use detsim_record::Located;
use serde_json::{Value, json};

use super::{Cause, Outcome, Report};
use crate::annotations::github;
use crate::markdown;

/// A remark on a line.
struct Annotation<'a> {
    is_error: bool,
    title: String,
    place: Option<(&'a str, usize)>,
    message: String,
}

impl Report {
    pub(super) fn causes(&self) -> &[Cause] {
        self.since.as_ref().map_or(&[], |since| &since.causes)
    }

    /// Renders the summary of a CI job.
    pub fn markdown(&self) -> String {
        let item = |sentence: &String| format!("* {}\n", markdown::prose(sentence));
        let mut text = format!("# {}\n", markdown::prose(&self.answer()));
        for cause in self.causes() {
            let lines = Vec::from_iter(cause.lines.iter().map(ToString::to_string)).join("\n");
            text += &format!(
                "\n## {}\n\n{}\n\n",
                markdown::text(&cause.heading()),
                markdown::block(&lines)
            );
            text.extend(cause.sentences().iter().map(item));
            text.extend(
                cause
                    .example()
                    .run
                    .iter()
                    .map(|run| format!("\n{}\n", markdown::block(&run.command))),
            );
        }
        if !self.decisions.is_empty() {
            text += "\n## Advice\n\n";
        }
        for decision in &self.decisions {
            let why = decision.reasons.first().map(|why| format!(" {why}")).unwrap_or_default();
            text += &item(&format!("({}) {}{why}", decision.label(), decision.heading()));
        }
        let mut notes = Vec::from_iter(self.since.iter().flat_map(|since| since.notes()));
        notes.extend(self.unseen.iter().map(|it| format!("Not seen: {} {}", it.what, it.check)));
        notes.extend((!self.rows.is_empty()).then(|| self.outcome_counts()));
        if !notes.is_empty() {
            text += "\n## What was tested\n\n";
            text.extend(notes.iter().map(item));
        }
        text
    }

    /// One annotation for each line of a cause, and one for each other piece of advice.
    fn annotated(&self) -> Vec<Annotation<'_>> {
        let mut all = Vec::new();
        for cause in self.causes() {
            let replay = cause.example().run.iter().map(|run| run.command.clone());
            let message = Vec::from_iter(cause.sentences().into_iter().chain(replay)).join("\n");
            all.extend(cause.lines.iter().map(|line| Annotation {
                is_error: true,
                title: cause.heading(),
                place: line.annotated(),
                message: message.clone(),
            }));
        }
        let is_new = |outcome| outcome < Outcome::Failed || self.causes().is_empty();
        for decision in
            self.decisions.iter().filter(|it| self.since.is_some() && is_new(it.outcome))
        {
            let why = decision.reasons.first();
            let place =
                why.filter(|why| why.line > 0).map(|Located { file, line, .. }| (&**file, *line));
            let message = why.map(|why| why.text.clone()).unwrap_or_default();
            let is_error = decision.outcome >= Outcome::Undecided;
            all.push(Annotation { is_error, title: decision.title.clone(), place, message });
        }
        all
    }

    /// GitHub Actions annotations, one per line. There are none unless a change was judged.
    pub fn annotations(&self) -> String {
        let line = |Annotation { is_error, title, place, message }| {
            github(if is_error { "error" } else { "warning" }, &title, place, &message)
        };
        self.annotated().into_iter().map(line).collect()
    }

    /// The annotations that have a place, in the format of GitLab's `artifacts:reports:codequality`.
    pub fn code_quality(&self) -> String {
        let issue = |Annotation { is_error, title, place, message }| {
            let (path, line) = place?;
            Some(json!({
                "description": format!("{title} {}", message.replace('\n', " ")),
                "check_name": "detsim",
                "fingerprint": format!("{path}:{line}: {title}"),
                "severity": if is_error { "blocker" } else { "minor" },
                "location": {"path": path, "lines": {"begin": line}},
            }))
        };
        format!("{:#}\n", Value::from_iter(self.annotated().into_iter().filter_map(issue)))
    }
}
