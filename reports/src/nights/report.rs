//! Reports the latest nightly run as terminal text, as Markdown for a CI job, and as JSON. The text
//! and the Markdown begin with the verdict, the trend and the changes. The text of a green night
//! has only what its reader can act on, and says where the rest is.

use std::fmt::Write;

use super::changes::{changes, main_changes};
use crate::cells;
use crate::junit::{self, Case};
use crate::render::table::{Cell, Column, Table, markdown_text};
use crate::sweep::code;
use crate::sweep::swarm::CoverageGoal;
use detsim_record::Verdict;
use detsim_record::words::counted;
use detsim_record::words::seconds;
use detsim_results::code::CodeCoverage;
use detsim_results::nights::{
    FailureHistory, FailureStatus, GENERATED, INTERRUPTED, Night, failure_histories, verdict,
};
use detsim_results::tally::{HEADING, Tally, precautions};

/// The title of what a night has left out.
pub(super) const LIMITS: &str = "What was left out";
/// How many nights a trend shows.
const TREND_MAX: usize = 30;
/// Mermaid's settings: a flat chart with red bars.
const CHART: &str = concat!(
    r#"{"xyChart": {"width": 900, "height": 220}, "#,
    r##""themeVariables": {"xyChart": {"plotColorPalette": "#cf222e"}}}"##
);

/// The last of some nights.
#[derive(Clone, Debug)]
pub struct Report<'a> {
    /// All nights, oldest first; at least one.
    pub nights: &'a [Night],
    /// The shard, `3/8`, if the last night has only its runs so far.
    pub shard: Option<String>,
    /// The path of the file of acknowledgements.
    pub file: &'a str,
    /// What is wrong with that file: its typos and stale lines.
    pub warnings: Vec<String>,
    /// What the goals mean.
    pub goals: &'a [CoverageGoal<'a>],
    /// The line coverage of a real server, if tonight's runs have measured it.
    pub code: Option<&'a CodeCoverage>,
}

/// Who reads a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// A terminal.
    Plain,
    /// GitHub Flavored Markdown, with a Mermaid chart and folded tables.
    Markdown,
}

impl Format {
    fn text(self, text: &str) -> String {
        if self == Format::Markdown { markdown_text(text) } else { text.to_owned() }
    }

    fn heading(self, level: usize, text: &str) -> String {
        match self {
            Format::Plain => format!("\n{text}\n"),
            Format::Markdown => format!("\n{} {}\n\n", "#".repeat(level), self.text(text)),
        }
    }

    fn list(self, heading: &str, items: &[String]) -> String {
        let bullet = if self == Format::Markdown { "* " } else { "  " };
        let items: String = items.iter().map(|it| format!("{bullet}{}\n", self.text(it))).collect();
        if items.is_empty() { items } else { self.heading(2, heading) + &items }
    }

    fn code(self, lines: &[String]) -> String {
        let (gap, indent) = if self == Format::Markdown { ("\n", "    ") } else { ("", "  ") };
        gap.to_owned() + &lines.iter().map(|line| format!("{indent}{line}\n")).collect::<String>()
    }
}

impl<'a> Report<'a> {
    pub(super) fn tonight(&self) -> &'a Night {
        self.nights.last().expect("a report has a night")
    }

    /// The nights of the trend, each with its verdict at the time.
    pub(super) fn recent(&self) -> Vec<(&'a Night, Verdict)> {
        let indices = self.nights.len().saturating_sub(TREND_MAX)..self.nights.len();
        indices.map(|at| (&self.nights[at], verdict(&self.nights[..=at]))).collect()
    }

    /// The failures that are red, or not yet resolved.
    pub(super) fn open(&self) -> Vec<FailureHistory<'a>> {
        let mut all = failure_histories(self.nights);
        all.retain(|it| it.is_red || it.state < FailureStatus::Untested);
        all
    }

    /// The verdict in one line: `Night 3: red, 1 failure is not acknowledged`.
    pub fn heading(&self) -> String {
        let tonight = self.tonight();
        let open = self.open();
        let mut reasons: Vec<String> = match open.iter().filter(|it| it.is_red).count() {
            0 => Vec::new(),
            1 => vec!["1 failure is not acknowledged".to_owned()],
            count => vec![format!("{count} failures are not acknowledged")],
        };
        reasons.extend(tonight.harness_faults().map(str::to_owned));
        let colour = match tonight.failures.len() {
            _ if !reasons.is_empty() => format!("red, {}", reasons.join(", ")),
            0 => "green".to_owned(),
            count => format!("green, with {}", counted(count, "acknowledged failures")),
        };
        let shard = self.shard.as_ref().map(|it| format!(", shard {it}")).unwrap_or_default();
        format!("Night {}{shard}: {colour}", tonight.number)
    }

    /// How much was run, and by which build.
    pub(super) fn extent(&self) -> String {
        let night = self.tonight();
        let seeds = match night.seeds {
            0 => String::new(),
            _ => format!(" with seeds {}..{}", night.first_seed, night.next_seed.max(1) - 1),
        };
        let runs = counted(night.runs(), "runs");
        let cpu = seconds(night.cpu_ns, 0);
        format!("{runs}{seeds}, {cpu} s of CPU time, {}", night.build())
    }

    /// `ongoing since night 2, in 3 of 40 runs; acknowledged: see our ticket`.
    pub(super) fn status(&self, it: &FailureHistory<'_>) -> String {
        let tonight = self.tonight();
        let state = it.state.describe();
        let when = match it.state {
            FailureStatus::New | FailureStatus::Back => state,
            FailureStatus::Ongoing | FailureStatus::Rare => {
                format!("{state} since night {}", it.first)
            }
            _ => format!("last seen in night {}, {state}", it.last),
        };
        let runs = counted(tonight.runs_of(&it.failure.test), "runs");
        let often = match it.failure.runs {
            _ if !it.state.is_seen() => String::new(),
            0 => ", in the replay of an earlier run".to_owned(),
            failed if failed > tonight.runs_of(&it.failure.test) => {
                format!(", in {}", counted(failed, "runs"))
            }
            failed => format!(", in {failed} of {runs}"),
        };
        let acknowledged = match tonight.reason(it.name) {
            _ if it.is_red => "not acknowledged".to_owned(),
            None | Some("") => "acknowledged".to_owned(),
            Some(reason) => format!("acknowledged: {reason}"),
        };
        format!("{when}{often}; {acknowledged}")
    }

    /// How to acknowledge the red failures, and the lines to paste; `None` if there are none.
    pub(super) fn remedy(&self) -> Option<(String, Vec<String>)> {
        let red = self.open().into_iter().filter(|it| it.is_red);
        let line = |history: FailureHistory<'_>| {
            format!("{}  # first seen in night {}", history.name, history.first)
        };
        let lines: Vec<String> = red.map(line).collect();
        let these = if lines.len() == 1 { "this line" } else { "these lines" };
        let consequence = if self.tonight().gaps.iter().any(|gap| gap == INTERRUPTED) {
            "Later nights will not know of this one unless you finish it with the same command. \
             Then they stay"
        } else {
            "Nights stay"
        };
        let how =
            format!("{consequence} red until you add {these} to {} and commit it:", self.file);
        (!lines.is_empty()).then_some((how, lines))
    }

    pub(super) fn coverage(&self) -> String {
        let night = self.tonight();
        let goals = night.coverage.goals.len();
        let (occurred, outcomes) = night.coverage.outcomes;
        let reached = night.goals_reached();
        let found = match night.found_defect.as_str() {
            "" => String::new(),
            defect => format!("; the self-test found the planted defect {defect}"),
        };
        format!(
            "{reached} of {goals} coverage goals reached, {occurred} of {outcomes} request \
             outcomes{found}"
        )
    }

    /// The tables to fold, with their titles.
    pub(super) fn details(&self) -> [(&'static str, Table); 2] {
        let night = self.tonight();
        let text = Column::text;
        let number = Column::number;
        let mut tests = Table::new([text("scenario"), number("runs"), number("failed")]);
        for (test, runs) in &night.tests {
            let failures = night.failures.values().filter(|it| it.test == *test);
            tests.row(cells![test, *runs, failures.map(|it| it.runs).sum::<u64>()]);
        }
        let mut goals = Table::new([text("goal"), text("meaning"), number("runs")]);
        for goal in self.goals {
            let runs = night.coverage.goals.get(goal.name).copied().unwrap_or(0);
            let name = Cell::from(goal.name).class("name");
            goals.row_with_class((runs == 0).then_some("never"), cells![name, goal.meaning, runs]);
        }
        [("Scenarios", tests), ("Coverage goals: rare states to reach in some run", goals)]
    }

    /// Tonight's tally without what only detsim could change, and lines on all of that kind.
    pub(super) fn tally_and_limits(&self) -> (Tally, Vec<String>) {
        let mut tally = self.tonight().tally.clone();
        let mut limits = self.tonight().limits.clone();
        limits.extend(precautions([], &std::mem::take(&mut tally.avoided)));
        let generated = tally.remarks.extract_if(.., |it| it.scenario == GENERATED);
        limits.extend(generated.map(|it| format!("remark: {it}")));
        (tally, limits)
    }

    /// The night as a text.
    pub fn text(&self, format: Format) -> String {
        let mut text = format.heading(1, &self.heading()).trim_start().to_owned();
        let _ = writeln!(text, "{}", self.extent());
        let is_brief = format == Format::Plain && verdict(self.nights) == Verdict::Passed;
        let (tally, limits) = self.tally_and_limits();
        let mut tested = tally.lines();
        if !limits.is_empty() {
            let notes = counted(limits.len(), "notes");
            tested.push(format!("the report has {notes} under \"{LIMITS}\""));
        }
        text.push_str(&format.list(HEADING, &tested));
        if is_brief {
            text.push_str(&format.list("What changed", &main_changes(self.nights)));
        } else {
            text.push_str(&self.trend(format));
            text.push_str(&format.list("What changed", &changes(self.nights)));
        }
        for history in self.open() {
            text.push_str(&format.heading(2, history.name));
            let mut lines = vec![history.failure.explanation.clone(), self.status(&history)];
            lines.extend(
                (!history.failure.needs.is_empty())
                    .then(|| format!("needs {}", history.failure.needs)),
            );
            let bullet = if format == Format::Markdown { "" } else { "  " };
            let gap = if format == Format::Markdown { "\n\n" } else { "\n" };
            let lines: Vec<_> =
                lines.iter().map(|line| format!("{bullet}{}", format.text(line))).collect();
            let _ = writeln!(text, "{}", lines.join(gap));
            text.push_str(&format.code(std::slice::from_ref(&history.failure.command)));
        }
        text.push_str(&format.list("Warnings", &self.warnings));
        text.push_str(&format.list("Remarks", &self.tonight().remarks));
        if let Some((how, lines)) = self.remedy() {
            let _ = write!(text, "\n{}\n{}", format.text(&how), format.code(&lines));
        }
        if format == Format::Markdown {
            let _ = writeln!(text, "{}{}", format.heading(2, "Coverage"), self.coverage());
            if let Some(summary) = self.code.map(code::summary) {
                text.push_str(&format.code(&Vec::from_iter(summary.lines().map(str::to_owned))));
            }
            let limits: String =
                limits.iter().map(|it| format!("* {}\n", format.text(it))).collect();
            let limits = (!limits.is_empty()).then_some((LIMITS, limits));
            let tables = self.details().map(|(title, table)| (title, table.markdown()));
            for (title, body) in limits.into_iter().chain(tables) {
                let _ =
                    writeln!(text, "\n<details><summary>{title}</summary>\n\n{body}\n</details>");
            }
        } else {
            // Whoever gives a patch has asked which of its lines ran.
            text.extend(
                self.code.filter(|it| !is_brief || it.changed.is_some()).map(code::summary),
            );
        }
        text
    }

    /// Sparklines, which any viewer shows, and in Markdown a chart before them.
    fn trend(&self, format: Format) -> String {
        let recent = self.recent();
        let mut table = Table::new([
            Column::text("trend"),
            Column::text(format!("nights {}..{}", recent[0].0.number, self.tonight().number)),
            Column::number("tonight"),
        ]);
        let [green, red] = if format == Format::Markdown { ['🟩', '🟥'] } else { ['.', 'X'] };
        let is_green = |verdict: &Verdict| *verdict == Verdict::Passed;
        let marks: String =
            recent.iter().map(|(_, it)| if is_green(it) { green } else { red }).collect();
        let colour = if marks.ends_with(green) { "green" } else { "red" };
        table.row(cells!["verdict", marks, colour]);
        let series =
            |of: fn(&Night) -> u64| recent.iter().map(|(it, _)| of(it)).collect::<Vec<_>>();
        for (name, values) in [
            ("failed runs", series(Night::failed_runs)),
            ("runs", series(Night::runs)),
            ("goals reached", series(Night::goals_reached)),
        ] {
            table.row(cells![name, sparkline(&values), values[values.len() - 1]]);
        }
        if format == Format::Plain {
            return format!("\n{}", table.text());
        }
        let numbers = series(|night| night.number);
        let failed = series(Night::failed_runs);
        let numbers: Vec<String> = numbers.iter().map(u64::to_string).collect();
        format!(
            "\n```mermaid\n%%{{init: {CHART}}}%%\n\
             xychart-beta\n    x-axis \"night\" {numbers:?}\n    y-axis \"failed runs\" 0 --> {}\n    \
             bar {failed:?}\n```\n\n{}",
            failed.iter().fold(1, |most, it| most.max(*it)),
            table.markdown()
        )
    }

    /// JSON: the night's record, which can replace a damaged one in the archive, its verdict, and
    /// each failure's status.
    pub fn json(&self) -> String {
        let failures = failure_histories(self.nights).into_iter().map(|history| {
            serde_json::json!({
                "signature": history.name,
                "state": history.state.describe(),
                "fails_the_night": history.is_red,
                "first_night": history.first,
                "last_night": history.last,
                "seeds": history.runs,
                "failure": history.failure,
            })
        });
        let text = serde_json::json!({
            "night": self.tonight(),
            "verdict": verdict(self.nights),
            "failures": failures.collect::<Vec<_>>(),
            "changes": changes(self.nights),
            "warnings": self.warnings,
        });
        format!("{text:#}\n")
    }

    /// JUnit XML, with a failed case exactly if the night is red. There is a case for each failure,
    /// each test without one, the harness, the acknowledgements, and each goal of generated runs.
    pub fn junit(&self) -> String {
        use junit::CaseResult::{Failed, Passed, Skipped};
        let night = self.tonight();
        let open = self.open();
        let case = |class, name, state| Case { class, name, state };
        let mut cases = Vec::new();
        for history in &open {
            let details = format!("{}\n{}", self.status(history), history.failure.command);
            let failed = Failed { message: history.failure.explanation.clone(), details };
            let state = if history.is_red { failed } else { Skipped(self.status(history)) };
            cases.push(case("failures", history.name, state));
        }
        for (test, runs) in &night.tests {
            if !night.failures.values().any(|it| it.test == *test) {
                let state = if *runs > 0 { Passed } else { Skipped("no run was done".to_owned()) };
                cases.push(case("scenarios", test.as_str(), state));
            }
        }
        let message = night.harness_faults().collect::<Vec<_>>().join(", ");
        let state =
            if message.is_empty() { Passed } else { Failed { message, details: String::new() } };
        cases.push(case("night", "all shards ran and the harness works", state));
        let state =
            if self.warnings.is_empty() { Passed } else { Skipped(self.warnings.join("\n")) };
        cases.push(case("night", "acknowledgements are up to date", state));
        for (goal, runs) in night.coverage.goals.iter().filter(|_| night.runs_of(GENERATED) > 0) {
            let state = if *runs > 0 { Passed } else { Skipped("no run reached it".to_owned()) };
            cases.push(case("goals", goal.as_str(), state));
        }
        junit::suite("detsim nightly", &cases, &night.tally)
    }

    /// GitHub Actions annotations, one per line.
    pub fn annotations(&self) -> String {
        let escaped =
            |text: &str| text.replace('%', "%25").replace('\r', "%0D").replace('\n', "%0A");
        let mut text = String::new();
        for history in
            self.open().iter().filter(|history| history.is_red || history.state.is_seen())
        {
            let kind = if history.is_red { "error" } else { "warning" };
            let title = escaped(&format!("{} ({})", history.name, history.state.describe()));
            let title = title.replace(':', "%3A").replace(',', "%2C");
            let message =
                escaped(&format!("{}\n{}", history.failure.explanation, history.failure.command));
            let _ = writeln!(text, "::{kind} title={title}::{message}");
        }
        text.extend(
            self.tonight().harness_faults().map(|it| format!("::error::{}\n", escaped(it))),
        );
        text.extend(self.warnings.iter().map(|it| format!("::warning::{}\n", escaped(it))));
        text
    }
}

/// A bar for each value. Only zero gets the lowest.
fn sparkline(values: &[u64]) -> String {
    const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let most = values.iter().fold(1, |most, it| most.max(*it));
    values.iter().map(|value| BARS[(value * 7).div_ceil(most) as usize]).collect()
}
