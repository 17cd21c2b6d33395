//! Reports a rehearsal as text, HTML, JSON and JUnit: a row for each step, with what clients saw,
//! for how long, what was lost, and what to change.

mod backup;

use std::fmt::Write;

use detsim_record::{Outage, OutageSummary};
use maud::{Markup, html};
use serde::Serialize;
use serde_json::{Map, json};

pub use self::backup::{Content, Flaw};
use crate::junit::{self, Case, CaseResult};
use crate::render::html::{address, document, measurements};
use detsim_record::words::{counted, seconds};
use detsim_results::tally::Tally;

const STYLE: &str = concat!(
    include_str!("../render/page.css"),
    include_str!("../sweep/sweep.css"),
    include_str!("rehearsal.css")
);

/// All that a rehearsal found.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// What was rehearsed: the files that the user named.
    pub subject: String,
    /// Facts about the rehearsal, such as its servers, each with its name.
    pub facts: Vec<(&'static str, String)>,
    /// The steps, in order.
    pub rows: Vec<Row>,
    /// How the simulated cluster differs from the user's, in sentences.
    pub changes: Vec<String>,
    /// All files that were read.
    pub read: Vec<String>,
    /// What the backup holds, if one was given and can be read.
    pub backup: Option<Content>,
    /// All runs.
    pub tally: Tally,
}

/// How a step ended, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// It does not apply to this cluster, or an earlier step failed.
    #[default]
    Skipped,
    /// Nothing went wrong.
    Passed,
    /// It failed, and the user has allowed that.
    Allowed,
    /// Nothing went wrong, but the user should look at it.
    Warning,
    /// Its run could not be completed or judged.
    Undecided,
    /// Data was lost, or the cluster did not do what the step requires.
    Failed,
}

impl Outcome {
    const ALL: [Outcome; 6] = {
        use Outcome::*;
        [Failed, Undecided, Warning, Allowed, Passed, Skipped]
    };

    /// Its word, and its class on a page.
    const fn words(self) -> (&'static str, &'static str) {
        match self {
            Outcome::Skipped => ("skipped", "rest"),
            Outcome::Passed => ("passed", "passed"),
            Outcome::Allowed => ("allowed", "accepted"),
            Outcome::Warning => ("warning", "undecided"),
            Outcome::Undecided => ("undecided", "undecided"),
            Outcome::Failed => ("failed", "safety"),
        }
    }
}

/// One step.
#[derive(Clone, Debug, Default)]
pub struct Row {
    /// Its name on the command line: `power-loss`.
    pub name: &'static str,
    /// What is done in it, as a sentence.
    pub story: String,
    /// How it ended.
    pub outcome: Outcome,
    /// What happened and what clients saw, in sentences; or why it was skipped.
    pub seen: Vec<String>,
    /// The outages of the cluster.
    pub outage: Option<OutageSummary>,
    /// The outages of each class of request, by the name of the class.
    pub outages: Vec<(&'static str, OutageSummary)>,
    /// What was lost; `None` if nothing can be said.
    pub lost: Option<Lost>,
    /// What to change, in sentences.
    pub advice: Vec<String>,
    /// Its run, and then the run with the advised change, if there are such.
    pub runs: Vec<Replay>,
}

/// The writes that a step has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lost {
    /// None.
    Nothing,
    /// Those between a backup and its restore, of which clients made this many.
    SinceBackup(usize),
    /// Some that should have been kept.
    Acknowledged,
}

impl Lost {
    fn words(self) -> String {
        match self {
            Lost::Nothing => "nothing".to_owned(),
            Lost::SinceBackup(0) => "all writes since the backup".to_owned(),
            Lost::SinceBackup(count) => {
                format!("the {} since the backup", counted(count, "writes"))
            }
            Lost::Acknowledged => "acknowledged writes".to_owned(),
        }
    }
}

/// The files of a run, relative to the report, and the command that replays it.
#[derive(Clone, Debug, Serialize)]
#[allow(missing_docs)]
pub struct Replay {
    pub scenario: String,
    pub page: String,
    pub command: String,
}

fn show_outage(OutageSummary { longest, has_open }: OutageSummary) -> String {
    let length = match longest.lasts.as_nanos() as u64 {
        nanos @ ..1_000_000_000 => format!("{} ms", nanos / 1_000_000),
        nanos => format!("{} s", seconds(nanos, 1)),
    };
    if longest.is_open() {
        format!("over {length} (never ended)")
    } else if has_open {
        format!("{length} (a later one never ended)")
    } else {
        length
    }
}

impl Row {
    fn outage(&self) -> Option<String> {
        self.outage.map(show_outage)
    }

    /// What clients saw. That includes the outage of each class of request, if any had one.
    fn sentences(&self) -> Vec<String> {
        let mut sentences = self.seen.clone();
        if self.outages.iter().any(|(_, summary)| summary.longest.lasts >= Outage::NOTABLE) {
            let shown = self
                .outages
                .iter()
                .map(|(class, outage)| format!("{class} {}", show_outage(*outage)));
            sentences.push(format!("Longest outages: {}.", Vec::from_iter(shown).join(", ")));
        }
        sentences
    }

    /// Its lines below the first one in a terminal.
    fn details(&self) -> Vec<String> {
        let lost = self.lost.filter(|lost| *lost != Lost::Nothing);
        let lost = lost.map(|lost| format!("lost: {}", lost.words()));
        let advice = self.advice.iter().map(|it| format!("advice: {it}"));
        let command = self
            .runs
            .first()
            .filter(|_| self.outcome > Outcome::Warning)
            .map(|it| it.command.clone());
        self.sentences().into_iter().chain(lost).chain(advice).chain(command).collect()
    }

    fn markup(&self) -> Markup {
        let (word, class) = self.outcome.words();
        html! { tr {
            td {
                p { strong { (self.name) } " " span.(class) { (word) } }
                p.rest { (self.story) }
                @for (run, label) in self.runs.iter().zip(["", "with the change: "]) { p.links {
                    (label) a href=(address(&run.page)) { "timeline" } ", "
                    a href=(address(&run.scenario)) title=(run.command) { "scenario" }
                } }
            }
            td { @for sentence in self.sentences() { p { (sentence) } } }
            td { (self.outage().unwrap_or_default()) }
            td { (self.lost.map(Lost::words).unwrap_or_default()) }
            td { @for sentence in &self.advice { p { (sentence) } } }
        } }
    }
}

impl Report {
    /// The number of steps with each outcome: `1 failed, 9 passed`.
    pub fn verdict(&self) -> String {
        let counts = Outcome::ALL.iter().filter_map(|outcome| {
            let count = self.rows.iter().filter(|row| row.outcome == *outcome).count();
            let word =
                if *outcome == Outcome::Warning { "with a warning" } else { outcome.words().0 };
            (count > 0).then(|| format!("{count} {word}"))
        });
        format!("steps: {}", counts.collect::<Vec<String>>().join(", "))
    }

    /// What a terminal shows after the runs.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for row in &self.rows {
            let outage = row.outage().map(|it| format!("longest outage: {it}")).unwrap_or_default();
            let first = format!("{:<9} {:<15} {outage}", row.outcome.words().0, row.name);
            let _ = writeln!(text, "{}", first.trim_end());
            text.extend(row.details().iter().map(|line| format!("    {line}\n")));
        }
        text.push('\n');
        text.extend(self.changes.iter().map(|change| format!("changed: {change}\n")));
        let remarks = self.tally.remarks.iter().map(|it| format!("remark: {it}"));
        text.extend(self.tally.server_lines().into_iter().chain(remarks).map(|line| line + "\n"));
        text + &self.verdict() + "\n"
    }

    /// One JSON object. Paths are relative to the report's folder.
    pub fn json(&self) -> String {
        let outage = |OutageSummary { longest, has_open }| {
            let nanos = longest.lasts.as_nanos() as u64;
            json!({"ns": nanos, "has_ended": !has_open})
        };
        let step = |row: &Row| {
            let outages = row.outages.iter().map(|(class, summary)| (*class, outage(*summary)));
            json!({
                "step": row.name,
                "outcome": row.outcome.words().0,
                "seen": row.seen,
                "outage": row.outage.map(outage),
                "outages": serde_json::Value::from_iter(outages),
                "lost": row.lost.map(Lost::words),
                "advice": row.advice,
                "runs": row.runs,
            })
        };
        let facts = self.facts.iter().map(|(name, value)| ((*name).to_owned(), json!(value)));
        let all = json!({
            "subject": self.subject,
            "facts": Map::from_iter(facts),
            "steps": Vec::from_iter(self.rows.iter().map(step)),
            "changes": self.changes,
            "read": self.read,
            "tally": self.tally,
        });
        format!("{all:#}\n")
    }

    /// A test case for each step. A warning fails only if `is_strict`.
    pub fn junit(&self, is_strict: bool) -> String {
        let case = |row: &'_ Row| {
            let (message, details) =
                (row.details().first().cloned().unwrap_or_default(), row.details().join("\n"));
            let state = match row.outcome {
                Outcome::Passed => CaseResult::Passed,
                Outcome::Warning if !is_strict => CaseResult::Passed,
                Outcome::Skipped => CaseResult::Skipped(message),
                Outcome::Allowed => CaseResult::Skipped(format!("allowed: {message}")),
                _ => CaseResult::Failed { message, details },
            };
            Case { class: "rehearsal", name: row.name, state }
        };
        junit::suite(&self.subject, &self.rows.iter().map(case).collect::<Vec<_>>(), &self.tally)
    }

    /// The self-contained page.
    pub fn page(&self) -> String {
        let title = format!("Rehearsal of {}", self.subject);
        let worst = self.rows.iter().map(|row| row.outcome).max().unwrap_or_default();
        let list = |heading, lines: &[String]| {
            html! { @if !lines.is_empty() {
                section { h2 { (heading) } ul { @for line in lines { li { (line) } } } }
            } }
        };
        let body = html! {
            header {
                h1 { (title) }
                p.verdict.(worst.words().1) { (self.verdict()) }
                (measurements(&self.facts))
            }
            main {
                section.scrolls { table.steps {
                    tr {
                        th { "step" } th { "what clients saw" } th { "longest outage" }
                        th { "what was lost" } th { "what to change" }
                    }
                    @for row in &self.rows { (row.markup()) }
                } }
                (list("How the simulated cluster differs from yours", &self.changes))
                (crate::summary::tally_section(&self.tally))
                @if let Some(backup) = &self.backup { (backup.section()) }
                (list("Files that were read", &self.read))
            }
        };
        document(&title, STYLE, &body)
    }
}
