//! Works around the known defects of a world's servers, except those that the script reproduces.

use detsim_record::{
    Call, FaultEvent, Finding, History, OpId, Operation, Severity, Time, lasting_faults,
};

use super::runner::Runner;
use super::{Options, matches};
use crate::workload::mixed::avoid::Avoid;
use crate::world::{Bypass, KnownDefect, Trigger};

impl Runner<'_> {
    /// The known defects that this run works around.
    pub(super) fn bypassed_defects(&self) -> Vec<KnownDefect> {
        let mut defects = self.world.known_defects();
        defects.retain(|defect| !self.options.reproduces(defect.name));
        defects
    }

    /// Allows the findings that a known defect explains. One defect can look like another, so
    /// nothing is allowed that a defect which the script reproduces may explain too.
    pub(super) fn allow_known(&mut self, findings: &[Finding]) {
        let defects = self.world.known_defects();
        let explained =
            |defect: &KnownDefect| explained(defect, findings, &self.history, self.founders);
        let (wanted, bypassed): (Vec<_>, Vec<_>) =
            defects.iter().partition(|it| self.options.reproduces(it.name));
        let wanted: Vec<String> = wanted.into_iter().flat_map(explained).collect();
        for defect in bypassed {
            let mut allowed = explained(defect);
            allowed.retain(|signature| !wanted.contains(signature));
            let note = format!("known and found: {}", defect.what);
            if !allowed.is_empty() && !self.not_checked.contains(&note) {
                self.not_checked.push(note);
                let option = format!("option reproduce={}", defect.name);
                self.omissions
                    .leave_out(&option, "would fail it: this looks like that known defect");
            }
            self.allowed.extend(allowed);
        }
        let is_absent =
            |name: &&str| *name != Options::ALL && defects.iter().all(|it| it.name != *name);
        for name in self.options.reproduced().filter(is_absent) {
            self.not_checked.push(format!("`{name}`: it is no known defect of these servers"));
        }
    }
}

/// The signatures of the findings that a defect may have caused.
fn explained(
    defect: &KnownDefect,
    findings: &[Finding],
    history: &History,
    founders: usize,
) -> Vec<String> {
    if let Bypass::Avoid(word) = defect.bypass {
        return provoked(word, findings, history);
    }
    let (Bypass::Allow(symptoms) | Bypass::Corrupt(symptoms)) = defect.bypass else {
        return Vec::new();
    };
    let next = |after, trigger: &Trigger| {
        moments(*trigger, history, founders).into_iter().filter(|at| *at >= after).min()
    };
    let Some(triggered) = symptoms.after.iter().try_fold(Time::ZERO, next) else {
        return Vec::new();
    };
    // Findings are allowed by their signature, so it takes all of them.
    let is_later = |finding: &&Finding| {
        findings.iter().all(|it| it.at >= triggered || it.signature() != finding.signature())
    };
    let is_symptom = |finding: &Finding| symptoms.findings.iter().any(|it| matches(finding, it));
    let later = findings.iter().filter(is_later);
    let is_corrupt = matches!(defect.bypass, Bypass::Corrupt(_)) && later.clone().any(is_symptom);
    let follows =
        |finding: &Finding| !matches!(finding.severity, Severity::Crash | Severity::Harness);
    later.filter(|it| is_symptom(it) || is_corrupt && follows(it)).map(Finding::signature).collect()
}

/// Workloads avoid what `word` names, and applications cannot. Returns the signatures whose
/// findings all cite such a request of an application.
fn provoked(word: &str, findings: &[Finding], history: &History) -> Vec<String> {
    let avoid = Avoid::of(&[word.to_owned()]);
    let provokes = |op: &OpId| {
        let Operation { client, call, .. } = &history.operations[op.0 as usize];
        history.app_of(*client).is_some()
            && match call {
                Call::Watch(watch) => word == "previous" && watch.prev_kv,
                call => avoid.sanitize(call.clone()) != *call,
            }
    };
    let is_provoked = |finding: &&Finding| {
        let is_symptom = word != "previous" || finding.rule == "prev-kv";
        is_symptom && finding.operations.iter().any(provokes)
    };
    let (provoked, others): (Vec<_>, Vec<_>) = findings.iter().partition(is_provoked);
    let signatures = provoked.into_iter().map(Finding::signature);
    signatures.filter(|signature| others.iter().all(|it| it.signature() != *signature)).collect()
}

/// When a trigger occurred.
fn moments(trigger: Trigger, history: &History, founders: usize) -> Vec<Time> {
    let calls = |is_meant: fn(&Call) -> bool| -> Vec<Time> {
        history.operations.iter().filter(|it| is_meant(&it.call)).map(|it| it.invoked).collect()
    };
    let removals = || calls(|call| matches!(call, Call::MemberRemove { .. }));
    match trigger {
        Trigger::Fault(kinds) => {
            let faults = lasting_faults(&history.nemesis_events).into_iter();
            faults.filter(|it| kinds.contains(&it.fault.kind)).map(|it| it.from).collect()
        }
        Trigger::LoneExit if removals().len() + 1 < founders => Vec::new(),
        Trigger::Exit | Trigger::LoneExit => {
            let is_end = |event: &FaultEvent| matches!(event, FaultEvent::Ended(_));
            let events = history.nemesis_events.iter();
            events.filter(|it| it.fault_events.iter().any(is_end)).map(|it| it.at).collect()
        }
        Trigger::Compaction => calls(|call| matches!(call, Call::Compact { .. })),
        Trigger::Defragmentation => calls(|call| matches!(call, Call::Defragment)),
    }
}
