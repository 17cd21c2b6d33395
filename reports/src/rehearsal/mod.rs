//! Reports a rehearsal as text, HTML, JSON and JUnit: the decisions, the worst first, and then what
//! clients saw in each step, before the patch and after it.

mod backup;
mod cluster;
mod html;
mod text;

use std::time::Duration;

use detsim_record::words::{counted, seconds};
use detsim_record::{Located, Outage, OutageSummary};
use detsim_results::tally::Tally;
use serde::Serialize;
use serde_json::{Map, json};

pub use self::backup::{Content, Flaw};
pub use self::cluster::{Cluster, KnownSetting, MemberSettings};
use crate::junit::{self, Case, CaseResult};

/// All that a rehearsal found.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// What was rehearsed: the files that the user named.
    pub subject: String,
    /// Facts about the rehearsal, such as its servers, each with its name.
    pub facts: Vec<(&'static str, String)>,
    /// The steps, in order.
    pub rows: Vec<Row>,
    /// The same with the advised changes; none if those were not rehearsed.
    pub after: Vec<Row>,
    /// The cluster as detsim read it from your files.
    pub cluster: Cluster,
    /// How the change that the user has named went, if there is one.
    pub rollout: Option<Rollout>,
    /// What the rehearsal could not see.
    pub unseen: Vec<Unseen>,
    /// What to do, the most urgent first.
    pub decisions: Vec<Decision>,
    /// The advised changes, if they were rehearsed.
    pub patch: Option<Patch>,
    /// What else is worth knowing or running, in sentences.
    pub notes: Vec<String>,
    /// How the simulated cluster differs from the user's, in sentences.
    pub changes: Vec<String>,
    /// All files that were read.
    pub read: Vec<String>,
    /// What the backup holds, if one was given and can be read.
    pub backup: Option<Content>,
    /// All runs.
    pub tally: Tally,
}

/// One thing to do. All its texts are sentences, with code between backticks.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Decision {
    /// What it is.
    pub title: String,
    /// The worst that it makes of a step.
    pub outcome: Outcome,
    /// Without it, acknowledged writes were lost.
    pub loses_data: bool,
    /// Why it is needed.
    pub reasons: Vec<Located>,
    /// The steps that show it.
    pub steps: Vec<&'static str>,
    /// Its changes that are in the patch.
    pub patched: Vec<Located>,
    /// Those that are not.
    pub by_hand: Vec<Located>,
    /// What an operator must do besides.
    pub procedure: Vec<Located>,
    /// It showed only after other changes were made.
    pub follows_patch: bool,
    /// It did not show in the last rehearsal with the changes.
    pub is_fixed: bool,
}

impl Decision {
    fn label(&self) -> &'static str {
        if self.loses_data { "data loss" } else { self.outcome.words().0 }
    }

    /// Its lines below the title, each with a word for its kind.
    fn lines(&self) -> Vec<(&'static str, Located)> {
        let kinds = [
            ("why", &self.reasons),
            ("patch", &self.patched),
            ("by hand", &self.by_hand),
            ("note", &self.procedure),
        ];
        let mut all = Vec::from_iter(
            kinds.iter().flat_map(|(kind, lines)| lines.iter().map(|line| (*kind, line.clone()))),
        );
        if self.follows_patch {
            all.push((
                "note",
                "This problem appeared only after the other changes were applied.".into(),
            ));
        }
        all
    }

    /// Its title, with what a rehearsal of it has shown.
    fn heading(&self) -> String {
        let result = match (self.is_fixed, self.patched.is_empty()) {
            (true, _) => " Rehearsed: that fixes it.",
            (false, false) => " Rehearsed: that alone does not fix it.",
            (false, true) => "",
        };
        format!("{}{result}", self.title)
    }
}

/// How a change of a running cluster has gone.
#[derive(Clone, Debug, Serialize)]
pub struct Rollout {
    /// The rest of a sentence about the change: `is safe. The longest outage took 1.2 s.`
    pub verdict: String,
    /// Its run has passed, and it makes no step fail.
    pub is_safe: bool,
    /// What an operator does, in order. It is empty if that has failed.
    pub steps: Vec<String>,
}

/// Something that matters to a real cluster, and that the rehearsal has not checked.
#[derive(Clone, Debug, Serialize)]
pub struct Unseen {
    /// What it is, in sentences that may begin with a place in a file.
    pub what: String,
    /// How the operator can check it, in sentences.
    pub check: String,
}

/// The advised changes to the user's files.
#[derive(Clone, Debug, Serialize)]
pub struct Patch {
    /// The unified diff, relative to the report.
    pub file: &'static str,
    /// The command that applies it; `None` if all changes must be made by hand.
    pub command: Option<String>,
    /// Some members were derived, so it lacks their files.
    pub is_partial: bool,
    /// How a running cluster got it; `None` if the unchanged files start none.
    pub rollout: Option<Rollout>,
}

impl Patch {
    /// What an operator does with it, in order.
    fn sentences(&self) -> Vec<String> {
        let (verdict, steps) = match &self.rollout {
            Some(rollout) => (&*rollout.verdict, &rollout.steps[..]),
            None => ("was not rehearsed, because no cluster starts from your files.", &[][..]),
        };
        let mut all = vec![format!("Making these changes on a running cluster {verdict}")];
        if self.rollout.is_some() && steps.is_empty() {
            return all;
        }
        let others = if self.is_partial {
            " Make the same changes in the other members' files."
        } else {
            ""
        };
        all.extend(
            self.command.iter().map(|command| format!("Apply the patch with `{command}`.{others}")),
        );
        all.extend(steps.iter().cloned());
        all
    }
}

/// The longest time in which clients were not served.
#[derive(Clone, Copy, Debug)]
pub struct Downtime {
    /// Its length.
    pub lasts: Duration,
    /// They were served again in the end.
    pub has_ended: bool,
}

impl Downtime {
    /// That of some outages.
    pub fn of(outages: OutageSummary) -> Downtime {
        Downtime { lasts: outages.longest.lasts, has_ended: !outages.has_open }
    }

    /// Its length, or that it never ended.
    pub fn words(self) -> String {
        match self.lasts.as_nanos() as u64 {
            _ if !self.has_ended => "never ended".to_owned(),
            nanos @ ..1_000_000_000 => format!("{} ms", nanos / 1_000_000),
            nanos => format!("{} s", seconds(nanos, 1)),
        }
    }

    /// Its share of a limit; infinite if it never ended.
    fn share(self, limit: Duration) -> f64 {
        if self.has_ended { self.lasts.div_duration_f64(limit) } else { f64::INFINITY }
    }
}

/// How a step ended, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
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

    /// Its word, and its class on a report.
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
    /// What an operator can learn from it although it has passed, in sentences.
    pub note: Option<String>,
    /// The outages of the cluster.
    pub outage: Option<Downtime>,
    /// The longest that they may be; `None` in a step that takes the cluster down.
    pub limit: Option<Duration>,
    /// The outages of each class of request, by the name of the class.
    pub outages: Vec<(&'static str, Downtime)>,
    /// What was lost; `None` if nothing can be said.
    pub lost: Option<Lost>,
    /// Its worst run, if it has one.
    pub run: Option<Replay>,
    /// It has failed for a mistake in the files that its run does not show.
    pub is_found_by_reading: bool,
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
    #[serde(rename = "page")]
    pub html_report: String,
    pub command: String,
}

impl Row {
    /// What clients saw. That includes the outage of each class of request, if any had one.
    fn sentences(&self) -> Vec<String> {
        let mut sentences = self.seen.clone();
        if self.outages.iter().any(|(_, summary)| summary.lasts >= Outage::NOTABLE) {
            let shown =
                self.outages.iter().map(|(class, outage)| format!("{class} {}", outage.words()));
            sentences.push(format!("Longest outages: {}.", Vec::from_iter(shown).join(", ")));
        }
        let lost = self.lost.filter(|lost| *lost != Lost::Nothing);
        sentences.extend(lost.map(|lost| format!("Lost: {}.", lost.words())));
        sentences.extend(self.note.clone());
        sentences
    }
}

impl Report {
    /// The number of steps with each outcome: `steps: 1 failed, 9 passed`.
    pub fn verdict(&self) -> String {
        format!("steps: {}", count(&self.rows))
    }

    /// The worst outcome among the steps.
    fn worst(&self) -> Outcome {
        self.rows.iter().map(|row| row.outcome).max().unwrap_or_default()
    }

    /// The overall result in one or two sentences. Every format of the report begins with it.
    pub fn answer(&self) -> String {
        let worst = self.worst();
        let losses = self.decisions.iter().filter(|decision| decision.loses_data).count();
        let risk = if losses > 0 { " The cluster can lose acknowledged writes." } else { "" };
        match &self.rollout {
            Some(rollout) => format!("The change {}", rollout.verdict),
            None if worst >= Outcome::Warning => {
                format!("detsim has found {}.{risk}", counted(self.decisions.len(), "problems"))
            }
            None if worst == Outcome::Allowed => {
                "The only steps that failed are those that you allowed to fail.".to_owned()
            }
            None if self.unseen.is_empty() => "Nothing needs to change.".to_owned(),
            None => "No step has failed, but detsim could not see everything.".to_owned(),
        }
    }

    /// Says that some advice is untested, if it is.
    fn caution(&self) -> Option<&'static str> {
        let is_untested = |decision: &Decision| {
            !decision.is_fixed
                && decision.patched.is_empty()
                && decision.outcome != Outcome::Undecided
        };
        self.decisions.iter().any(is_untested).then_some(
            "Advice that is not marked as rehearsed is untested. Try it in a copy, with `--to`.",
        )
    }

    /// The same with the advised changes, if they were rehearsed.
    fn verdict_after(&self) -> Option<String> {
        (!self.after.is_empty()).then(|| format!("with the changes: {}", count(&self.after)))
    }

    /// Each step, with its repetition after the changes.
    fn pairs(&self) -> Vec<(Row, Option<&Row>)> {
        if self.after.is_empty() {
            return self.rows.iter().map(|row| (row.clone(), None)).collect();
        }
        let before = |after: &Row| {
            let skipped = Row { name: after.name, story: after.story.clone(), ..Row::default() };
            self.rows.iter().find(|row| row.name == after.name).cloned().unwrap_or(skipped)
        };
        self.after.iter().map(|after| (before(after), Some(after))).collect()
    }

    /// What reading and running have found for a step, in sentences.
    fn findings(&self, row: &Row) -> Vec<String> {
        let own = self
            .decisions
            .iter()
            .filter(|decision| decision.steps.contains(&row.name) && !decision.follows_patch);
        own.map(|decision| decision.title.clone()).chain(row.sentences()).collect()
    }

    /// One JSON object. Paths are relative to the report's directory.
    pub fn json(&self) -> String {
        let outage = |Downtime { lasts, has_ended }| {
            let nanos = lasts.as_nanos() as u64;
            json!({"ns": nanos, "has_ended": has_ended})
        };
        let step = |row: &Row| {
            let outages = row.outages.iter().map(|(class, summary)| (*class, outage(*summary)));
            json!({
                "step": row.name,
                "outcome": row.outcome.words().0,
                "seen": row.seen,
                "note": row.note,
                "outage": row.outage.map(outage),
                "outages": serde_json::Value::from_iter(outages),
                "lost": row.lost.map(Lost::words),
                "run": row.run,
            })
        };
        let facts = self.facts.iter().map(|(name, value)| ((*name).to_owned(), json!(value)));
        let all = json!({
            "subject": self.subject,
            "answer": self.answer(),
            "rollout": self.rollout,
            "unseen": self.unseen,
            "facts": Map::from_iter(facts),
            "steps": Vec::from_iter(self.rows.iter().map(step)),
            "cluster": self.cluster,
            "decisions": self.decisions,
            "notes": self.notes,
            "patch": self.patch,
            "steps_after_changes": Vec::from_iter(self.after.iter().map(step)),
            "changes": self.changes,
            "read": self.read,
            "tally": self.tally,
        });
        format!("{all:#}\n")
    }

    /// A test case for each step. A warning fails only if `is_strict`.
    pub fn junit(&self, is_strict: bool) -> String {
        let case = |row: &'_ Row| {
            let mut lines = self.findings(row);
            lines.extend(row.run.iter().map(|run| run.command.clone()));
            let message = lines.first().cloned().unwrap_or_default();
            let details = lines.join("\n");
            let state = match row.outcome {
                Outcome::Passed => CaseResult::Passed,
                Outcome::Warning if !is_strict => CaseResult::Passed,
                Outcome::Skipped => CaseResult::Skipped(message),
                Outcome::Allowed => CaseResult::Skipped(format!("allowed: {message}")),
                _ => CaseResult::Failed { message, details },
            };
            Case { class: "rehearsal", name: row.name.to_owned(), state }
        };
        junit::suite(&self.subject, &self.rows.iter().map(case).collect::<Vec<_>>(), &self.tally)
    }
}

fn count(rows: &[Row]) -> String {
    let counts = Outcome::ALL.iter().filter_map(|outcome| {
        let count = rows.iter().filter(|row| row.outcome == *outcome).count();
        let word = if *outcome == Outcome::Warning { "with a warning" } else { outcome.words().0 };
        (count > 0).then(|| format!("{count} {word}"))
    });
    Vec::from_iter(counts).join(", ")
}
