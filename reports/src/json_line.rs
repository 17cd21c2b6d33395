//! Renders a run as one line of JSON.

use std::collections::BTreeMap;

use detsim_outcomes::command::Command;
use detsim_outcomes::outcome::Details;
use detsim_outcomes::run_summary::{DefectMet, RunSummary};
use detsim_record::{Obligations, Reason, Verdict};
use serde::Serialize;

/// A run as one line of JSON.
#[derive(Serialize)]
struct Line<'a> {
    scenario: &'a str,
    seed: u64,
    world: &'a str,
    servers: Vec<String>,
    verdict: Verdict,
    /// The verdict of the judge, if the user's policy has changed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    overruled: Option<Verdict>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_vacuous: bool,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    accepts: &'a [String],
    #[serde(skip_serializing_if = "<[DefectMet]>::is_empty")]
    defects: &'a [DefectMet],
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    avoided: &'a [String],
    signature: &'a str,
    /// Why the run was skipped or is undecided.
    #[serde(skip_serializing_if = "str::is_empty")]
    reason: &'a str,
    /// The failure in one sentence.
    #[serde(skip_serializing_if = "Option::is_none")]
    sentence: Option<&'a str>,
    /// The signatures of the failures that do not follow from the primary one.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    also: &'a [String],
    trace_hash: Option<String>,
    simulated_s: f64,
    cpu_s: f64,
    operations: u64,
    checked: &'a [String],
    /// By `checker/rule`.
    obligations: &'a BTreeMap<String, Obligations>,
    not_checked: Vec<&'a str>,
    /// The reason for each item of `not_checked`.
    not_checked_reasons: Vec<Reason>,
    /// Parts of the scenario that never took effect, though the run passed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    remarks: Vec<String>,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    warnings: &'a [String],
    /// The replay command.
    command: &'a Command,
}

/// A run as one line of JSON, with what was and was not checked, and its replay command. The
/// trace hash is a hex string because a JSON number would lose precision.
pub fn json_line(run: &RunSummary, details: &Details) -> String {
    let has_finding = details.sentence.is_some();
    let line = Line {
        scenario: &run.scenario,
        seed: run.seed,
        world: &run.world,
        servers: run.tested(),
        is_vacuous: run.is_vacuous,
        accepts: &run.accepts,
        defects: &run.defects,
        avoided: &run.avoided,
        verdict: run.verdict,
        overruled: run.overruled,
        signature: if has_finding { &run.signature } else { "" },
        reason: if has_finding { "" } else { &run.explanation },
        sentence: details.sentence.as_deref(),
        also: &run.also,
        trace_hash: run.trace_hash.map(|hash| format!("{hash:016x}")),
        simulated_s: run.simulated_ns as f64 / 1e9,
        cpu_s: run.cpu_ns as f64 / 1e9,
        operations: run.operations,
        checked: &details.checked,
        obligations: &details.obligations,
        not_checked: details.not_checked.iter().map(|unchecked| &*unchecked.text).collect(),
        not_checked_reasons: details.not_checked.iter().map(|unchecked| unchecked.reason).collect(),
        remarks: run.remarks.iter().map(crate::notes::remark).collect(),
        warnings: &run.warnings,
        command: &run.command,
    };
    serde_json::to_string(&line).expect("a line is plain data")
}

#[cfg(test)]
mod tests {
    use detsim_outcomes::outcome::Outcome;
    use detsim_outcomes::policy::UserPolicy;
    use detsim_record::RunRecord;
    use detsim_record::samples::{healthy, stale_read};

    use super::*;

    fn line(record: RunRecord) -> String {
        let replay = Command::new(["detsim", "replay", "it"]);
        let outcome = Outcome::of(record, replay, &UserPolicy::default(), crate::notes::missed);
        json_line(outcome.summary(), &outcome.details())
    }

    #[test]
    fn a_json_line_has_the_verdict_and_statistics() {
        assert!(!line(stale_read()).contains('\n'));
        assert!(line(healthy()).contains("\"command\":\"detsim replay it\""));
        let line: serde_json::Value = serde_json::from_str(&line(stale_read())).unwrap();
        assert_eq!(line["verdict"], "safety");
        assert_eq!(line["signature"], "linearizability/stale-read");
        assert_eq!(line["trace_hash"], "00000000deadbeef");
        assert_eq!(line["simulated_s"], 12.0);
        assert_eq!(line["not_checked"].as_array().unwrap().len(), 1);
        assert_eq!(line["not_checked_reasons"][0], "not-reached");
        assert_eq!(line["command"], "detsim replay it");
    }
}
