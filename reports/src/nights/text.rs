//! Renders a nightly run as text for a terminal, or as Markdown for the summary of a CI job.

use detsim_measure::benchmark::Unit;
use detsim_outcomes::nights::test_title;
use detsim_record::words::counted;

use super::Report;
use super::news::{Label, explanation, title};
use super::trends::{Colour, largest_finite};
use crate::cells;
use crate::markdown;
use crate::measured::show;
use crate::render::table::Table;
use crate::render::tally::{LIMITS, TallyLines};
use crate::sweep::code;
use crate::tally::HEADING;

/// The maximum number of nightly runs in a sparkline.
const SPARKLINE_NIGHTS_MAX: usize = 30;

/// The output format of a textual report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Plain text for a terminal.
    Plain,
    /// GitHub Flavored Markdown.
    Markdown,
}

impl Format {
    /// Escapes a sentence for this format. The parts between backticks are code, and stay as they
    /// are.
    fn prose(self, text: &str) -> String {
        match self {
            Format::Plain => text.to_owned(),
            Format::Markdown => markdown::prose(text),
        }
    }

    fn heading(self, level: usize, text: &str) -> String {
        match self {
            Format::Plain => format!("\n{text}\n"),
            Format::Markdown => format!("\n{} {}\n\n", "#".repeat(level), self.prose(text)),
        }
    }

    fn items(self, items: &[String]) -> String {
        let bullet = if self == Format::Markdown { "* " } else { "  " };
        items.iter().map(|item| format!("{bullet}{}\n", self.prose(item))).collect()
    }

    fn list(self, heading: &str, items: &[String]) -> String {
        if items.is_empty() { String::new() } else { self.heading(2, heading) + &self.items(items) }
    }

    fn code(self, lines: &[String]) -> String {
        match self {
            Format::Plain => self.items(lines),
            Format::Markdown => format!("\n{}\n", markdown::block(&lines.join("\n"))),
        }
    }
}

impl Report<'_> {
    /// Renders the report. The plain format omits the notes that need no action, and all coverage
    /// except that of a patch.
    pub fn text(&self, format: Format) -> String {
        let night = self.tonight();
        let mut text = format.heading(1, &self.heading()).trim_start().to_owned();
        let (red, muted): (Vec<_>, Vec<_>) =
            self.failures().into_iter().partition(|history| history.is_red);
        for history in &red {
            let mut heading = format!("{} failure: {}", Label::of(history).name(), title(history));
            // Every label is a word in lowercase ASCII.
            heading[..1].make_ascii_uppercase();
            text += &format.list(&heading, &[explanation(history), self.status(history)]);
            text += &format.code(&[history.failure.command.to_string()]);
        }
        if let Some(remedy) = self.remedy() {
            text += &format!(
                "\n{}\n{}",
                format.prose(&remedy.instructions),
                format.code(&remedy.lines)
            );
        }
        let muted = muted.iter().map(|history| {
            format!("{}: {} {}", title(history), explanation(history), self.status(history))
        });
        text += &format.list("Muted failures", &Vec::from_iter(muted));
        text += &format.list("What else has changed", &self.other_news());
        text += &format.list("Warnings", &self.all_warnings());
        if self.nights.len() > 1 || !night.measured.is_empty() {
            let trends = self.trends(format);
            text += "\n";
            text += &if format == Format::Plain { trends.text() } else { trends.markdown() };
        }
        text + &self.appendix(format)
    }

    /// Says what was tested and what was covered.
    fn appendix(&self, format: Format) -> String {
        let night = self.tonight();
        let TallyLines { mut tested, limits } = TallyLines::of(&night.tally, &night.limits);
        let figures =
            self.run_figures().into_iter().map(|(name, value)| format!("{name}: {value}"));
        tested.insert(0, Vec::from_iter(figures).join(", "));
        if format == Format::Plain && !limits.is_empty() {
            let notes = counted(limits.len(), "notes");
            tested.push(format!("the report has {notes} under \"{LIMITS}\""));
        }
        let mut text = format.list(HEADING, &tested);
        let mut coverage = vec![self.coverage()];
        if let Some(line_coverage) = self.code {
            let summary = code::summary(line_coverage);
            // A user who passes a patch wants to know which of its lines ran, so both formats show
            // that.
            if line_coverage.changed.is_some() {
                text += &format.code(&Vec::from_iter(summary.lines().map(str::to_owned)));
            } else {
                coverage.push(summary);
            }
        }
        for (title, items) in [(LIMITS, limits), ("Coverage", coverage)] {
            if format == Format::Markdown && !items.is_empty() {
                let items = format.items(&items);
                text += &format!("\n<details><summary>{title}</summary>\n\n{items}\n</details>\n");
            }
        }
        text
    }

    /// A table of sparklines for the verdicts, the number of failures, and each measured latency.
    fn trends(&self, format: Format) -> Table {
        let skipped = self.recent().len().saturating_sub(SPARKLINE_NIGHTS_MAX);
        let nights = &self.recent()[skipped..];
        let tonight = self.tonight();
        let range = format!("nights {}..{}", nights[0].number, tonight.number);
        let mut table = Table::new(["trend", &range]).numbers(["tonight"]);
        let [green, red] = if format == Format::Markdown { ['🟩', '🟥'] } else { ['.', 'X'] };
        let colours = &self.colours()[skipped..];
        let marks: String = colours
            .iter()
            .map(|colour| if *colour == Colour::Green { green } else { red })
            .collect();
        table.row(cells!["verdict", marks, Colour::of(self.nights).name()]);
        let failed = sparkline(&self.failure_counts()[skipped..]);
        table.row(cells!["failures", failed, tonight.failures.len() as u64]);
        for test in tonight.measured.keys() {
            table.heading(test_title(test));
            for series in self.series(test).iter().filter(|series| series.figure.unit == Unit::Time)
            {
                let medians = &series.medians[skipped..];
                let last = medians[medians.len() - 1].map(|median| show(Unit::Time, median));
                table.row(cells![
                    format!("  {}", series.figure.name),
                    sparkline(medians),
                    last.unwrap_or_default()
                ]);
            }
        }
        table
    }
}

/// Draws a bar for each value, and a space for each missing one. Only zero gets the lowest bar.
fn sparkline(values: &[Option<f64>]) -> String {
    const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let most = largest_finite(values, 1.0);
    // `most` maps to the last bar, at index 7. So does an infinite value, through `min`.
    let bar = |value: f64| BARS[(7.0 * value / most).ceil().min(7.0) as usize];
    values.iter().map(|value| value.map_or(' ', bar)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_after_an_unmatched_backtick_is_escaped() {
        assert_eq!(Format::Markdown.prose("`<a>` and ` <b>"), r"\`\<a>\` and \` \<b>");
    }
}
