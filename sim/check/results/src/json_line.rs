//! Writes a run as one line of JSON, and reads such a line back as a summary.

use std::collections::BTreeMap;

use detsim_record::diagnosis::Diagnosis;
use detsim_record::{Obligations, RunRecord, Verdict};
use serde::Serialize;

use crate::run_summary::{DefectMet, RunSummary};

/// A run as one line of JSON.
#[derive(Serialize)]
struct Line<'a> {
    scenario: &'a str,
    seed: u64,
    world: &'a str,
    servers: Vec<String>,
    verdict: Verdict,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_vacuous: bool,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    accepts: &'a [String],
    #[serde(skip_serializing_if = "Vec::is_empty")]
    defects: Vec<DefectMet>,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    avoided: &'a [String],
    signature: String,
    /// Why the run was skipped or is undecided.
    #[serde(skip_serializing_if = "str::is_empty")]
    reason: &'a str,
    /// The failure in one sentence.
    #[serde(skip_serializing_if = "Option::is_none")]
    sentence: Option<String>,
    /// The signatures of the failures that do not follow from the primary one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    also: Vec<String>,
    trace_hash: Option<String>,
    simulated_s: f64,
    cpu_s: f64,
    operations: u64,
    checked: &'a [String],
    /// By `checker/rule`.
    obligations: BTreeMap<String, &'a Obligations>,
    not_checked: &'a [String],
    /// Parts of the scenario that never took effect, though the run passed.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    remarks: &'a [String],
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    warnings: &'a [String],
    /// The replay command, for failed runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    command: Option<&'a str>,
}

/// A run as one line of JSON, with what was and was not checked, and the replay command if it
/// failed. The trace hash is a hex string because a JSON number would lose precision.
pub fn json_line(run: &RunRecord, command: &str) -> String {
    let summary = RunSummary::of(run);
    let line = Line {
        scenario: &run.scenario,
        seed: run.seed,
        world: &run.world,
        servers: summary.tested(),
        is_vacuous: run.is_vacuous,
        accepts: &run.policy.accepted,
        defects: summary.defects,
        avoided: &run.avoided,
        verdict: run.verdict,
        signature: summary.signature,
        reason: &run.reason,
        sentence: Diagnosis::of(run).map(|found| found.sentence),
        also: summary.also,
        trace_hash: run.trace_hash.map(|hash| format!("{hash:016x}")),
        simulated_s: run.simulated_ns as f64 / 1e9,
        cpu_s: run.cpu_ns as f64 / 1e9,
        operations: run.operations,
        checked: &run.checked,
        obligations: run.obligations(),
        not_checked: &run.not_checked,
        remarks: &run.remarks,
        warnings: &run.warnings,
        command: (run.verdict > Verdict::Accepted).then_some(command),
    };
    serde_json::to_string(&line).expect("a line is plain data")
}

/// Parses a line that [`json_line`] wrote, which is how detsim learns the result of a run in a
/// child process. Returns `None` if the line is not such a result.
///
/// The times, and the fields that the line lacks, are those of an empty run. So `command` is
/// meaningful only if the run has failed. Unlike in [`RunSummary::of`], `servers` also names a
/// simulated server.
pub fn parse(line: &str) -> Option<RunSummary> {
    let serde_json::Value::Object(fields) = serde_json::from_str(line).ok()? else {
        return None;
    };
    if !fields.contains_key("verdict") {
        return None;
    }
    // A line has only some of the fields, so start from an empty summary.
    let mut all = serde_json::to_value(RunSummary::of(&RunRecord::default())).ok()?;
    for (name, value) in fields {
        match name.as_str() {
            "trace_hash" => {
                all[name] = value.as_str().and_then(|hex| u64::from_str_radix(hex, 16).ok()).into();
            }
            // A summary has one field for both. As in `RunSummary::of`, the sentence prevails,
            // because it is visited after the reason.
            "reason" | "sentence" => all["explanation"] = value,
            _ => all[name] = value,
        }
    }
    serde_json::from_value(all).ok()
}

#[cfg(test)]
mod tests {
    use detsim_record::samples::stale_read;

    use super::*;

    #[test]
    fn a_json_line_has_the_verdict_and_statistics() {
        let run = stale_read();
        let line: serde_json::Value =
            serde_json::from_str(&json_line(&run, "detsim replay it")).unwrap();
        assert_eq!(line["verdict"], "safety");
        assert_eq!(line["signature"], "linearizability/stale-read");
        assert_eq!(line["trace_hash"], "00000000deadbeef");
        assert_eq!(line["simulated_s"], 12.0);
        assert_eq!(line["not_checked"].as_array().unwrap().len(), 1);
        assert_eq!(line["command"], "detsim replay it");
        assert!(!json_line(&run, "").contains('\n'));
        let passed = RunRecord { verdict: Verdict::Passed, ..run };
        assert!(!json_line(&passed, "detsim replay it").contains("command"));
    }

    #[test]
    fn a_line_is_read_back_with_its_verdict_hash_and_sentence() {
        let run = RunRecord { reason: "a reason".to_owned(), ..stale_read() };
        let read = parse(&json_line(&run, "detsim replay it")).unwrap();
        assert_eq!((read.verdict, read.trace_hash), (run.verdict, run.trace_hash));
        assert_eq!(read.explanation, Diagnosis::of(&run).unwrap().sentence);
        assert_eq!(parse("{}"), None);
    }
}
