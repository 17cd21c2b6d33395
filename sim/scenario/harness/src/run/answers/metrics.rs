//! Evaluates expectations on a member's metrics, which are in the Prometheus text format.

use detsim_language::response::Comparison;
use detsim_record::split_series;

/// The name and the labels of a series, or of a selector.
struct Series<'a> {
    name: &'a str,
    labels: Vec<(&'a str, &'a str)>,
}

impl<'a> Series<'a> {
    /// Parses `name` or `name{label=value,...}`. The scenario's parser has validated a selector. In
    /// a server's series, a label's value is cut at its first comma.
    fn parse(text: &'a str) -> Series<'a> {
        let (name, labels) = split_series(text);
        let labels = labels.filter_map(|label| label.split_once('='));
        let labels = labels.map(|(label, value)| (label, value.trim_matches('"'))).collect();
        Series { name, labels }
    }
}

/// The values of the series that match a selector's name and labels, or `None` if no series has
/// that name. A label that no series of that name has is an error, so that a misspelt label cannot
/// pass.
fn select(selector: &str, page: &str) -> Result<Option<Vec<f64>>, String> {
    if !page.starts_with("# ") {
        return Err("a response that is not in the Prometheus text format".to_owned());
    }
    let wanted = Series::parse(selector);
    let samples = page.lines().filter(|line| line.starts_with(wanted.name)).filter_map(|line| {
        let (series, value) = line.rsplit_once(' ')?;
        Some((Series::parse(series), value.parse::<f64>().ok()?))
    });
    let mut named = Vec::from_iter(samples.filter(|(series, _)| series.name == wanted.name));
    if named.is_empty() {
        return Ok(None);
    }
    let exists =
        |label| named.iter().flat_map(|(series, _)| &series.labels).any(|(name, _)| *name == label);
    if let Some((label, _)) = wanted.labels.iter().find(|(label, _)| !exists(*label)) {
        return Err(format!("no label {label} in {}", wanted.name));
    }
    named.retain(|(series, _)| wanted.labels.iter().all(|label| series.labels.contains(label)));
    Ok(Some(named.iter().map(|(_, value)| *value).collect()))
}

/// Whether a metric exists, but has no series with the labels of this selector.
pub fn has_no_series(selector: &str, page: &str) -> bool {
    select(selector, page).is_ok_and(|values| values.is_some_and(|values| values.is_empty()))
}

/// Compares the sum of the selected series with a number or with another sum. A server creates a
/// labelled counter only when it first counts, so a label value that no series has gives the sum 0.
pub fn compare(comparison: &Comparison, page: &str) -> Result<(), String> {
    let Comparison { subject, relation, operand } = comparison;
    let sum = |selector: &str| -> Result<f64, String> {
        let values = select(selector, page)?;
        let values = values.ok_or_else(|| format!("no metric {}", Series::parse(selector).name))?;
        // `sum` would give -0 for no values, which a message would show with its sign.
        Ok(values.iter().fold(0.0, |sum, value| sum + value))
    };
    let value = sum(subject)?;
    let number = operand.parse::<f64>();
    let other = number.clone().or_else(|_| sum(operand))?;
    match (value.partial_cmp(&other), number) {
        (Some(ordering), _) if relation.admits(ordering) => Ok(()),
        (_, Ok(_)) => Err(format!("{subject} = {value}")),
        (_, Err(_)) => Err(format!("{subject} = {value} and {operand} = {other}")),
    }
}

/// Requires that no series matches a selector.
pub fn absent(selector: &str, page: &str) -> Result<(), String> {
    // A histogram has no series under its own name, so its `_count` series is looked up too.
    let (name, labels) = selector.split_at(selector.find('{').unwrap_or(selector.len()));
    let count =
        |selector: &str| Ok::<_, String>(select(selector, page)?.map_or(0, |values| values.len()));
    match count(selector)? + count(&format!("{name}_count{labels}"))? {
        0 => Ok(()),
        count => Err(format!("{count} such series")),
    }
}

#[cfg(test)]
mod tests {
    use detsim_language::response::Relation::{self, *};

    use super::*;

    const PAGE: &str = "# TYPE calls counter\ncalls{code=\"OK\",method=\"Put\"} 4\n\
                        calls{code=\"OK\",method=\"Txn\"} 1\ncalls_seconds_sum 2.5e-01\n\
                        calls_seconds_count 5\n";

    fn check(subject: &str, relation: Relation, operand: &str) -> Result<(), String> {
        let subject = subject.to_owned();
        let operand = operand.to_owned();
        compare(&Comparison { subject, relation, operand }, PAGE)
    }

    #[test]
    fn sums_are_compared_with_numbers_and_with_each_other() {
        assert_eq!(check("calls{code=OK}", Equal, "5"), Ok(()));
        assert_eq!(check("calls_seconds_sum", Less, "0.3"), Ok(()));
        let found = "calls{method=Txn} = 1 and calls{method=Put} = 4";
        assert_eq!(check("calls{method=Txn}", AtLeast, "calls{method=Put}").unwrap_err(), found);
    }

    #[test]
    fn what_was_never_counted_is_zero_but_a_misspelt_name_is_not() {
        assert_eq!(check("calls{code=Unavailable}", Equal, "0"), Ok(()));
        assert_eq!(check("call", Equal, "0").unwrap_err(), "no metric call");
        assert_eq!(check("calls{cod=OK}", Equal, "0").unwrap_err(), "no label cod in calls");
        assert_eq!(absent("calls{code=Unavailable}", PAGE), Ok(()));
        assert_eq!(absent("calls", PAGE).unwrap_err(), "2 such series");
        assert_eq!(absent("calls_seconds", PAGE).unwrap_err(), "1 such series");
        assert!(absent("calls", "ok").is_err());
    }
}
