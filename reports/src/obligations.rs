//! Reports how many cases ("obligations") each checker rule checked in a run or a sweep, how many
//! it exempted, and why. A rule that checked no case has not passed: it is untested.

use maud::{Html, html};

use crate::cells;
use crate::render::html::grouped;
use crate::render::table::{Cell, Table};
use detsim_outcomes::sweep::obligations::Totals;
use detsim_record::Obligations;

/// A terminal line that says how many rules checked at least one case. It is empty if there are no
/// rules.
pub(crate) fn summary(totals: &Totals) -> String {
    match totals.by_rule().len() {
        0 => String::new(),
        rules => {
            format!("{} of {rules} rules checked something\n", rules - totals.untested().len())
        }
    }
}

/// Renders the sums as a section of a sweep's HTML report.
pub(crate) fn of_totals(totals: &Totals) -> Html {
    section(totals.by_rule().iter().map(|(rule, counts)| (rule.as_str(), counts)))
}

/// Renders a collapsed table with a row for each rule. Rules that checked nothing come first.
pub(crate) fn section<'a>(rules: impl Iterator<Item = (&'a str, &'a Obligations)>) -> Html {
    let mut rules: Vec<_> = rules.collect();
    if rules.is_empty() {
        return Html::default();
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
    use detsim_outcomes::sweep::obligations::Counts;
    use detsim_record::samples::healthy;
    use detsim_record::{CheckReport, RunRecord};

    fn run(checked: u64, exempted: u64) -> Counts {
        let exempted = [("partition".to_owned(), exempted)].into();
        let obligations = [("hangs".to_owned(), Obligations { checked, exempted })].into();
        let check =
            CheckReport { checker: "responsiveness".to_owned(), obligations, ..Default::default() };
        Counts::of(&RunRecord { checks: vec![check], ..healthy() })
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
        assert_eq!(summary(&totals), "1 of 3 rules checked something\n");
        assert!(
            of_totals(&totals).into_string().contains("never\"><td class=\"name\">watch/unique<")
        );
        // A rule whose obligations were all exempted has checked nothing either.
        assert_eq!(sum(&[run(0, 9)]).untested(), ["responsiveness/hangs"]);
    }
}
