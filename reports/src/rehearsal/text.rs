//! A rehearsal in a terminal.

use detsim_record::Outage;

use super::{Outcome, Report, Row};

/// The characters of a bar that stand for the limit.
const BAR: usize = 20;

impl Row {
    /// Its outcome and its outage.
    fn line(&self, after: Option<&Row>) -> String {
        let bar = self.outage.zip(self.limit).map(|(outage, limit)| {
            let length = (outage.share(limit).min(1.0) * BAR as f64).round() as usize;
            format!(
                "{:.<BAR$}{}",
                "#".repeat(length),
                if outage.share(limit) > 1.0 { '>' } else { '|' }
            )
        });
        let outage = |row: &Row| row.outage.map(|outage| outage.words()).unwrap_or_default();
        let after =
            after.filter(|after| self.outcome > Outcome::Passed || after.outcome != self.outcome);
        let after = after.map(|after| {
            // Where outages do not count, a member may be meant to stay down.
            let outage = after.limit.map(|_| outage(after)).unwrap_or_default();
            format!("with the changes: {} {outage}", after.outcome.words().0)
        });
        let word = self.outcome.words().0;
        let bar = bar.unwrap_or_default();
        let after = after.unwrap_or_default();
        format!("{word:<9} {:<15} {bar:<21} {:<11} {after}", self.name, outage(self))
            .trim_end()
            .to_owned()
    }

    /// Whether its name says it all.
    fn is_quiet(&self) -> bool {
        self.outcome <= Outcome::Passed
            && self.outage.is_none_or(|outage| outage.lasts < 5 * Outage::NOTABLE)
    }
}

impl Report {
    /// What a terminal shows after the runs.
    pub fn text(&self) -> String {
        let mut lines =
            Vec::from_iter(self.is_sound().then(|| "Nothing needs to change.".to_owned()));
        for (number, decision) in (1..).zip(&self.decisions) {
            lines.push(format!("{number}. [{}] {}", decision.label(), decision.title));
            lines
                .extend(decision.lines().iter().map(|(kind, line)| format!("     {kind}: {line}")));
        }
        lines.extend(self.patch.iter().map(|patch| patch.sentence()).chain(self.notes.clone()));
        lines.push(String::new());
        let limit = self.rows.iter().filter(|row| !row.is_quiet()).find_map(|row| row.limit);
        lines.extend(limit.map(|limit| format!("{:<25} longest outage, of at most {limit:?}", "")));
        for (row, after) in self.pairs().filter(|(row, after)| {
            !row.is_quiet() || after.is_some_and(|it| it.outcome > Outcome::Passed)
        }) {
            lines.push(row.line(after));
            let run = row.run.iter().filter(|_| row.outcome == Outcome::Failed);
            lines.extend(run.map(|run| {
                if row.is_found_by_reading {
                    "    This was found by reading the files. The run does not show it.".to_owned()
                } else {
                    format!("    {}", run.command)
                }
            }));
            let is_down = row.outcome == Outcome::Passed
                && row.outage.is_some_and(|outage| !outage.has_ended);
            lines.extend(row.seen.last().filter(|_| is_down).map(|why| format!("    {why}")));
        }
        for outcome in [Outcome::Passed, Outcome::Skipped] {
            let names = Vec::from_iter(
                self.rows
                    .iter()
                    .filter(|row| row.is_quiet() && row.outcome == outcome)
                    .map(|row| row.name),
            );
            lines.extend(
                (!names.is_empty())
                    .then(|| format!("{:<9} {}", outcome.words().0, names.join(", "))),
            );
        }
        lines.push(String::new());
        lines.extend(self.changes.iter().map(|change| format!("changed: {change}")));
        lines.extend(self.tally.server_lines());
        lines.extend(self.tally.remarks.iter().map(|remark| format!("remark: {remark}")));
        lines.extend([self.verdict()].into_iter().chain(self.verdict_after()));
        lines.join("\n") + "\n"
    }
}
