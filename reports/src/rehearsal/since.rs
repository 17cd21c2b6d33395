//! What a change of the user's files has caused, and the sentences that all formats share.

use std::collections::BTreeMap;
use std::fmt;

use detsim_outcomes::nights::Postponed;
use detsim_record::Verdict;
use detsim_record::words::{and, counted, cut};
use serde::Serialize;

use super::{Outcome, Replay};

/// The most characters of a changed line that are quoted.
const QUOTED_MAX: usize = 120;
/// The most lines that a heading names.
const NAMED_MAX: usize = 3;

/// The comparison of the user's files with those of an earlier commit.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Since {
    /// That commit.
    pub revision: String,
    /// The commit that the user has named, if its files create no cluster.
    pub broken: Option<String>,
    /// Why the versions were not compared by runs.
    pub shortcut: Option<Shortcut>,
    /// What the change has broken.
    pub causes: Vec<Cause>,
    /// The failures that are not shown to be new or old, and the scenarios without a verdict.
    pub undecided: Vec<Effect>,
    /// The failures that other seeds did not repeat.
    pub rare: Vec<Effect>,
    /// The failures of scenarios that the old files have too.
    pub old: Vec<Effect>,
    /// The number of runs of each scenario.
    pub runs: BTreeMap<String, u64>,
    /// The work that did not fit into the budget.
    pub postponed: Vec<Postponed>,
}

/// Why two versions were not compared by runs.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Shortcut {
    /// Both give the same runs.
    NoEffect,
    /// The change undoes one that fails.
    Undoes {
        /// The commit to whose files it returns.
        to: String,
    },
    /// No earlier version creates a cluster.
    NoOldCluster,
}

/// Some changed lines, and the failures that are gone if they are undone.
#[derive(Clone, Debug, Serialize)]
pub struct Cause {
    /// The lines.
    pub lines: Vec<ChangedLine>,
    /// Whether each line is needed. Otherwise the budget has ended first.
    pub is_narrowed: bool,
    /// The failures.
    pub effects: Vec<Effect>,
}

/// A part of a change.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ChangedLine {
    /// The file, as the user names it.
    pub file: String,
    /// The file's path below the top of its repository.
    pub in_repository: String,
    /// The number in the new file. A removed line has that of the next one.
    pub line: usize,
    /// What has happened to it.
    pub edit: Edit,
    /// Its text, unless that may hold a secret.
    pub text: Option<String>,
}

/// What has happened to a line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the names say it")]
pub enum Edit {
    #[default]
    Changed,
    Added,
    Removed,
    /// The file is new, or is not compared by lines.
    WholeFile,
    FileGone,
    /// It is no line, but the release of `--to`.
    Release,
}

/// One failure of the new files.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Effect {
    /// The step or the scenario that has failed.
    pub name: String,
    /// What has happened, in sentences.
    pub what: String,
    /// The verdict of its run.
    pub verdict: Verdict,
    /// Whether acknowledged writes were lost.
    pub loses_data: bool,
    /// Its run, unless reading the files has shown it.
    pub run: Option<Replay>,
    /// How many fresh seeds fail with the new files and with the old ones, and of how many.
    pub rates: Option<[u64; 3]>,
}

impl ChangedLine {
    fn place(&self) -> String {
        match self.edit {
            Edit::Release => "the new release".to_owned(),
            Edit::WholeFile | Edit::FileGone => self.file.clone(),
            _ => format!("{}:{}", self.file, self.line),
        }
    }

    /// The file in its repository and the line, if the part has them.
    pub fn annotated(&self) -> Option<(&str, usize)> {
        (self.edit != Edit::Release).then_some((&self.in_repository, self.line))
    }
}

/// Formats the part like a line of a diff: `etcd.service:7: + Restart=no`.
impl fmt::Display for ChangedLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if matches!(self.edit, Edit::Removed | Edit::FileGone) { '-' } else { '+' };
        let text = match (&self.text, self.edit) {
            (Some(text), _) => cut(text, QUOTED_MAX),
            (None, Edit::WholeFile | Edit::FileGone) => "(the whole file)".to_owned(),
            (None, _) => "(not shown, because it may hold a secret)".to_owned(),
        };
        write!(f, "{}: {sign} {text}", self.place())
    }
}

impl Effect {
    pub(super) fn sentence(&self) -> String {
        let rates = self.rates.map(|[new, old, seeds]| {
            format!(" {new} of {seeds} other seeds fail, and {old} with the old files.")
        });
        format!("{}: {}{}", self.name, self.what, rates.unwrap_or_default())
    }
}

impl Cause {
    /// The worst verdict of its failures.
    pub fn verdict(&self) -> Verdict {
        self.effects.iter().map(|effect| effect.verdict).fold(Verdict::Unmet, Verdict::max)
    }

    /// The failure that shows it best: a loss of data, or else one with a run.
    pub fn example(&self) -> &Effect {
        let rank = |it: &&Effect| (it.loses_data, it.run.is_some(), it.verdict);
        self.effects.iter().rev().max_by_key(rank).expect("a cause has a failure")
    }

    /// Says which lines do what: `etcd.service:7 loses acknowledged writes.`
    pub fn heading(&self) -> String {
        let mut places = Vec::from_iter(self.lines.iter().map(ChangedLine::place));
        if places.len() > NAMED_MAX {
            let more = places.split_off(NAMED_MAX).len();
            places.push(counted(more, "more lines"));
        }
        let mut names = Vec::from_iter(self.effects.iter().map(|effect| effect.name.clone()));
        names.sort();
        names.dedup();
        let result = if self.example().loses_data {
            "loses acknowledged writes".to_owned()
        } else if names.len() > NAMED_MAX {
            format!("fails {} and {} more", self.example().name, names.len() - 1)
        } else {
            format!("fails {}", and(names))
        };
        format!("The change of {} {result}.", and(places))
    }

    /// The first failure that reading has shown, the example, and the names of all others.
    pub fn sentences(&self) -> Vec<String> {
        let example = self.example();
        let read = self.effects.iter().filter(|it| it.run.is_none() && !std::ptr::eq(*it, example));
        let shown = Vec::from_iter(read.take(1).chain([example]));
        let mut sentences = Vec::from_iter(shown.iter().map(|effect| effect.sentence()));
        let others = self.effects.iter().filter(|it| shown.iter().all(|own| own.name != it.name));
        let mut others = Vec::from_iter(others.map(|effect| effect.name.clone()));
        let mut named = std::collections::BTreeSet::new();
        others.retain(|name| named.insert(name.clone()));
        sentences.extend((!others.is_empty()).then(|| format!("It also fails {}.", and(others))));
        let lines = if self.lines.len() == 1 { "this line" } else { "these lines" };
        let fewer = if self.is_narrowed { "" } else { " The budget left no time to try fewer." };
        sentences.push(format!("With {lines} undone, that is gone.{fewer}"));
        sentences
    }
}

impl Since {
    /// The worst verdict among the failures that count.
    pub fn verdict(&self) -> Verdict {
        let undecided = self.undecided.iter().map(|_| Verdict::Undecided);
        self.causes.iter().map(Cause::verdict).chain(undecided).fold(Verdict::Passed, Verdict::max)
    }

    pub(super) fn outcome(&self) -> Outcome {
        match self.verdict() {
            Verdict::Passed if matches!(self.shortcut, Some(Shortcut::Undoes { .. })) => {
                Outcome::Warning
            }
            Verdict::Passed => Outcome::Passed,
            Verdict::Undecided => Outcome::Undecided,
            _ => Outcome::Failed,
        }
    }

    /// The overall result, given the worst outcome of all. `None` if nothing was compared.
    pub(super) fn answer(&self, worst: Outcome) -> Option<String> {
        let change = format!("The change since {}", self.revision);
        Some(match (&self.shortcut, worst) {
            (Some(Shortcut::NoOldCluster), _) => return None,
            (Some(Shortcut::NoEffect), _) => {
                format!("{change} has no effect on what detsim tests.")
            }
            (Some(Shortcut::Undoes { to }), _) => format!(
                "{change} returns to the files of {to}, and undoes a change that fails. If that one has reached \
                 your cluster, rehearse the way back with `--to`."
            ),
            (None, Outcome::Failed) => format!("{change} is not safe."),
            (None, Outcome::Undecided) => format!("{change} is not shown to be safe."),
            (None, Outcome::Warning) => format!("{change} has broken nothing, but has a warning."),
            (None, _) => format!("{change} has broken nothing."),
        })
    }

    /// Everything besides the causes, in sentences.
    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::from_iter(self.broken.iter().map(|commit| {
            format!(
                "The files of {commit} create no cluster, so an earlier version stands for them."
            )
        }));
        if matches!(self.shortcut, Some(Shortcut::NoOldCluster)) {
            notes.push(format!(
                "In no version up to {} do these files exist and create a cluster, so every problem counts.",
                self.revision
            ));
        }
        for (label, effects) in [
            ("Undecided", &self.undecided),
            ("Too rare to be compared with the old files", &self.rare),
            ("The old files fail too", &self.old),
        ] {
            notes.extend(effects.iter().map(|effect| {
                let replay = effect.run.as_ref().map(|run| format!(" `{}`", run.command));
                format!("{label}: {}{}", effect.sentence(), replay.unwrap_or_default())
            }));
        }
        let runs =
            self.runs.iter().map(|(name, runs)| format!("{} of {name}", counted(runs, "runs")));
        notes.extend(
            (!self.runs.is_empty())
                .then(|| format!("After the steps came {}.", and(runs.collect()))),
        );
        let waiting = self.postponed.iter().map(crate::notes::postponed);
        notes.extend(waiting.map(|work| format!("The budget left no time for {work}.")));
        if self.verdict() == Verdict::Undecided && !self.postponed.is_empty() {
            notes.push("A larger `--budget` may decide the result.".to_owned());
        }
        notes
    }
}
