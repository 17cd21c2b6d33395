//! Words the tally of a command's runs.

use detsim_outcomes::tally::{Counted, GENERATED, Tally};
use detsim_record::words::counted;
use detsim_record::{Policy, Remark};

use crate::notes;

/// The heading of the tally in a report.
pub const HEADING: &str = "What was tested";

/// The whole tally as lines of text.
pub fn lines(tally: &Tally) -> Vec<String> {
    let counts = tally.counts().map(|(name, count)| format!("{count} {name}")).join(", ");
    let remarks = tally.remarks.iter().map(remark_line);
    std::iter::once(counts).chain(server_lines(tally)).chain(remarks).collect()
}

/// The tally as JSON, with its remarks in words.
pub fn json(tally: &Tally) -> serde_json::Value {
    let mut worded = tally.clone();
    for Counted { item, .. } in &mut worded.remarks {
        *item = Remark::Text(notes::remark(item));
    }
    serde_json::json!(worded)
}

/// Lines that name the servers, the known bugs that occurred, and what was accepted or avoided.
pub(crate) fn server_lines(tally: &Tally) -> Vec<String> {
    let servers = tally.servers.iter().map(|server| format!("server: {server}"));
    servers.chain(defect_lines(tally)).chain(precautions(&tally.accepts, &tally.avoided)).collect()
}

pub(crate) fn defect_lines(tally: &Tally) -> impl Iterator<Item = String> {
    tally.defects.iter().map(|defect| format!("{} {}", defect.item, occurrences(defect)))
}

pub(crate) fn remark_line(remark: &Counted<Remark>) -> String {
    format!("remark: {} {}", notes::remark(&remark.item), occurrences(remark))
}

fn occurrences<T>(Counted { runs, scenario, seed, .. }: &Counted<T>) -> String {
    // The seed alone identifies a generated scenario.
    let scenario = if scenario == GENERATED { String::new() } else { format!("{scenario} ") };
    format!("({}, first {scenario}with seed {seed})", counted(runs, "runs"))
}

/// Returns lines that list the known bugs that runs were told to accept, and the requests that they
/// avoided.
pub(crate) fn precautions<'a>(
    accepts: impl IntoIterator<Item = &'a String>,
    avoided: impl IntoIterator<Item = &'a String>,
) -> Vec<String> {
    let explained = accepts.into_iter().map(|name| match name.as_str() {
        Policy::UNFIXED => {
            "unfixed (the known bugs that no patch release of this minor version fixes)"
        }
        name => name,
    });
    let names = Vec::from_iter(explained).join(", ");
    let accepts = (!names.is_empty()).then(|| format!("accepting: {names}"));
    accepts
        .into_iter()
        .chain(avoided.into_iter().map(|request| format!("avoided: {request}")))
        .collect()
}
