//! The JSON form of a run's record.
//!
//! Use this instead of `serde_json`, whose generic code is large, and would be compiled again in
//! each crate.

use std::io::{self, BufWriter, Write};

use detsim_record::{
    Build, Caveat, Certainty, Environment, Evidence, Finding, History, Internals, Label, Observed,
    Policy, Remark, RunRecord, Situation, Source, Verdict,
};
use serde::Deserialize;
use serde_json::{Value, from_value};

use super::deep::read_deep;
use super::{features, has_former_names, names, notes, script};

/// The JSON form of a record.
pub trait Json: Sized {
    /// Writes the record as JSON, without building that in memory first.
    fn write_json(&self, output: &mut dyn Write) -> io::Result<()>;

    /// The record as JSON.
    fn to_json(&self) -> String {
        let mut bytes = Vec::new();
        self.write_json(&mut bytes).expect("a record is plain data with text for keys");
        String::from_utf8(bytes).expect("JSON is UTF-8")
    }

    /// Reads what `to_json` wrote, also in an earlier format. The error names line and column.
    fn from_json(text: &str) -> serde_json::Result<Self>;
}

impl Json for RunRecord {
    fn write_json(&self, output: &mut dyn Write) -> io::Result<()> {
        let mut buffered = BufWriter::with_capacity(1 << 16, output);
        serde_json::to_writer(&mut buffered, self)?;
        buffered.flush()
    }

    fn from_json(text: &str) -> serde_json::Result<RunRecord> {
        let mut record = read_deep::<Stored>(text)?.into_record()?;
        upgrade(&mut record);
        Ok(record)
    }
}

/// Reads a history as it stands in a record. The error names line and column.
pub fn read_history(text: &str) -> serde_json::Result<History> {
    let mut history = read_deep(text)?;
    features::upgrade(&mut history);
    Ok(history)
}

/// A record of any format, with the fields of [`RunRecord`] and [`Observed`] side by side. A field
/// whose form has changed is a `Value`.
#[derive(Deserialize)]
struct Stored {
    recorded_by: Option<Build>,
    scenario: String,
    seed: u64,
    world: String,
    environment: Option<Environment>,
    #[serde(default)]
    binary: String,
    #[serde(default)]
    avoided: Vec<String>,
    #[serde(default)]
    is_shrunk: bool,
    #[serde(default)]
    situations: Vec<Situation>,
    #[serde(default)]
    unreached_apps: Vec<String>,
    trace_hash: Option<u64>,
    simulated_ns: u64,
    cpu_ns: u64,
    operations: u64,
    plan: String,
    source: Option<Source>,
    #[serde(default)]
    policy: Policy,
    #[serde(default)]
    execution: serde_json::Map<String, Value>,
    history: History,
    internals: Internals,
    #[serde(default)]
    evidence: Evidence,
    verdict: Verdict,
    signature: String,
    findings: Vec<Finding>,
    expected: Vec<Finding>,
    #[serde(default)]
    labels: Vec<Label>,
    #[serde(default)]
    is_vacuous: bool,
    reason: String,
    #[serde(default)]
    remarks: Vec<Remark>,
    #[serde(default)]
    warnings: Vec<String>,
    checked: Vec<String>,
    not_checked: Vec<Value>,
    checks: Vec<Value>,
    certainty: Option<Certainty>,
}

impl Stored {
    fn into_record(mut self) -> serde_json::Result<RunRecord> {
        notes::items(self.execution.get_mut("omissions")).for_each(notes::upgrade_omission);
        let of_checks = self.checks.iter_mut().map(|check| check.get_mut("not_checked"));
        let lists = of_checks.chain([self.execution.get_mut("limits")]);
        lists
            .flat_map(notes::items)
            .chain(&mut self.not_checked)
            .for_each(notes::upgrade_unchecked);
        Ok(RunRecord {
            observed: Observed {
                recorded_by: self.recorded_by,
                scenario: self.scenario,
                seed: self.seed,
                world: self.world,
                environment: self.environment,
                binary: self.binary,
                avoided: self.avoided,
                is_shrunk: self.is_shrunk,
                situations: self.situations,
                unreached_apps: self.unreached_apps,
                trace_hash: self.trace_hash,
                simulated_ns: self.simulated_ns,
                cpu_ns: self.cpu_ns,
                operations: self.operations,
                plan: self.plan,
                source: self.source,
                policy: self.policy,
                execution: from_value(self.execution.into())?,
                history: self.history,
                internals: self.internals,
                evidence: self.evidence,
            },
            verdict: self.verdict,
            signature: self.signature,
            findings: self.findings,
            expected: self.expected,
            labels: self.labels,
            is_vacuous: self.is_vacuous,
            reason: self.reason,
            remarks: self.remarks,
            warnings: self.warnings,
            checked: self.checked,
            not_checked: from_value(self.not_checked.into())?,
            checks: from_value(self.checks.into())?,
            certainty: self.certainty,
        })
    }
}

/// Gives a record's plan and policy today's names, so that it can be run and checked again. Its
/// findings keep the names under which they were reported.
fn upgrade(RunRecord { observed, is_vacuous, .. }: &mut RunRecord) {
    let Observed { recorded_by, plan, policy, history, .. } = observed;
    history.append_served();
    features::upgrade(history);
    if !has_former_names(recorded_by.as_ref()) {
        return;
    }
    let idle = script::idle_checker(plan, &policy.checkers).filter(|_| *is_vacuous);
    policy.caveat = idle.map(|name| Caveat::IdleChecker(name.to_owned()));
    policy.checkers = names::checkers(policy.checkers.iter().map(String::as_str));
    let tolerated = [&policy.expected[..], &policy.allowed[..]].concat();
    for name in &mut policy.expected {
        *name = names::expected(name, &tolerated);
    }
    for name in &mut policy.allowed {
        *name = names::allowed(name);
    }
    *plan = script::upgrade(plan, recorded_by.as_ref());
}
