//! Reports how many cases ("obligations") each checker rule checked in a run or a sweep, how many
//! it exempted, and why. A rule that checked no case has not passed: it is untested.

use std::collections::BTreeMap;

use maud::{Markup, html};
use serde::{Deserialize, Serialize};

use crate::cells;
use crate::render::html::grouped;
use crate::render::table::{Cell, Table};
use detsim_record::{Obligations, RunRecord};

/// The counts of one run. The key `checker/rule` has the number of checked cases, and the key
/// `checker/rule exemption` has the number of cases that this exemption skipped. No name contains a
/// space. The counts are flat pairs because they are serialized in this form, as part of each
/// seed's result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts(Vec<(String, u64)>);

impl Counts {
    /// The counts of a run.
    pub fn of(run: &RunRecord) -> Counts {
        let mut counts = Vec::new();
        for (rule, obligations) in run.obligations() {
            for (exemption, count) in &obligations.exempted {
                counts.push((format!("{rule} {exemption}"), *count));
            }
            counts.push((rule, obligations.checked));
        }
        Counts(counts)
    }
}

/// The sums for each `checker/rule` of many runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals(BTreeMap<String, Obligations>);

impl Totals {
    /// Adds a run.
    pub fn add(&mut self, run: &Counts) {
        for (label, count) in &run.0 {
            match label.split_once(' ') {
                None => self.0.entry(label.clone()).or_default().checked += count,
                Some((rule, exemption)) => {
                    let exempted = &mut self.0.entry(rule.to_owned()).or_default().exempted;
                    *exempted.entry(exemption.to_owned()).or_default() += count;
                }
            }
        }
    }

    /// Returns these sums with an entry for each of `rules`, including rules that no run counted.
    pub fn with_rules(&self, rules: &[String]) -> Totals {
        let untested = rules.iter().map(|rule| (rule.clone(), Obligations::default()));
        Totals(untested.chain(self.0.clone()).collect())
    }

    /// The sums by `checker/rule`.
    pub fn by_rule(&self) -> &BTreeMap<String, Obligations> {
        &self.0
    }

    /// The rules that checked nothing.
    pub fn untested(&self) -> Vec<&str> {
        self.0
            .iter()
            .filter(|(_, counts)| counts.checked == 0)
            .map(|(rule, _)| rule.as_str())
            .collect()
    }

    /// A terminal line that says how many rules checked at least one case. It is empty if there are
    /// no rules.
    pub fn summary(&self) -> String {
        match self.0.len() {
            0 => String::new(),
            rules => {
                format!("{} of {rules} rules checked something\n", rules - self.untested().len())
            }
        }
    }

    /// Renders the sums as a section of a sweep's HTML report.
    pub fn section(&self) -> Markup {
        section(self.0.iter().map(|(rule, counts)| (rule.as_str(), counts)))
    }
}

/// Renders a collapsed table with a row for each rule. Rules that checked nothing come first.
pub(crate) fn section<'a>(rules: impl Iterator<Item = (&'a str, &'a Obligations)>) -> Markup {
    let mut rules: Vec<_> = rules.collect();
    if rules.is_empty() {
        return Markup::default();
    }
    rules.sort_by_key(|(_, counts)| (counts.checked > 0, counts.exempted.is_empty()));
    let checked = rules.iter().map(|(_, counts)| counts.checked).sum();
    let exempted = rules.iter().flat_map(|(_, counts)| counts.exempted.values()).sum();
    let untested = rules.iter().filter(|(_, counts)| counts.checked == 0).count();
    let mut table = Table::new(["rule"]).numbers(["checked"]).texts(["exempted"]);
    for (rule, counts) in &rules {
        let row = cells![Cell::from(*rule).class("name"), counts.checked, counts.exemptions()];
        table.row_with_class((counts.checked == 0).then_some("never"), row);
    }
    html! {
        section {
            h2 { "What each rule checked" }
            details.rules {
                summary {
                    (grouped(checked)) " checked and " (grouped(exempted)) " exempted by "
                    (rules.len()) @if rules.len() == 1 { " rule" } @else { " rules" }
                    @if untested > 0 { ", of which " (untested) " checked nothing" }
                }
                p { code { "detsim list exemptions" } " explains the exemptions." }
                (table)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::CheckReport;

    fn run(checked: u64, exempted: u64) -> Counts {
        let exempted = [("partition".to_owned(), exempted)].into();
        let obligations = [("hangs".to_owned(), Obligations { checked, exempted })].into();
        let check =
            CheckReport { checker: "responsiveness".to_owned(), obligations, ..Default::default() };
        Counts::of(&RunRecord { checks: vec![check], ..RunRecord::of("swarm", 1) })
    }

    fn sum(runs: &[Counts]) -> Totals {
        let mut totals = Totals::default();
        runs.iter().for_each(|run| totals.add(run));
        totals
    }

    #[test]
    fn a_sweep_sums_its_runs_and_names_the_rules_that_checked_nothing() {
        let rules =
            ["responsiveness/hangs", "watch/undelivered", "watch/unique"].map(str::to_owned);
        let totals = sum(&[run(3, 1), run(4, 2)]).with_rules(&rules);
        assert_eq!(
            totals.by_rule()["responsiveness/hangs"].to_string(),
            "7 checked; exempted: 3 partition"
        );
        assert_eq!(totals.summary(), "1 of 3 rules checked something\n");
        assert!(totals.section().0.contains("never\"><td class=\"name\">watch/unique<"));
        // A rule whose obligations were all exempted has checked nothing either.
        assert_eq!(sum(&[run(0, 9)]).untested(), ["responsiveness/hangs"]);
    }
}
