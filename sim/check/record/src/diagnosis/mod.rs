//! Summarizes a failed run. One bug usually violates many rules, so `rank` picks one finding as the
//! primary one. A `Diagnosis` gives it the name and the one-sentence description that reports use.

mod facts;
mod loss;
mod sentence;
mod signature;
#[cfg(test)]
mod tests;
mod waivers;

use std::cmp::Reverse;
use std::collections::BTreeSet;

pub use self::loss::is_change;
pub use self::signature::signature;
use crate::names::Names;
use crate::{Finding, Rule, RunRecord, Time, Verdict, words};

/// A run's failure, as reports show it. Members are named, not given by ID.
#[derive(Clone, Debug, PartialEq)]
pub struct Diagnosis<'a> {
    /// The primary finding.
    pub finding: &'a Finding,
    /// The failure's name: `checker/rule`, for some rules with more in parentheses.
    pub signature: String,
    /// The earliest wrong event, as one sentence on one line. It names no cause.
    pub sentence: String,
    /// A sentence on the primary finding if that came later, and one on each recorded fact that
    /// may bear on the failure.
    pub facts: Vec<String>,
    /// The checker's explanation; empty if the sentence already has all of it.
    pub evidence: String,
    /// The other violated rules with their numbers of findings, in order of precedence.
    pub consequences: Vec<(String, u64)>,
    /// The signatures of independent failures: applications' other assertions and, if the primary
    /// finding is a failed expectation, the other failed expectations.
    pub also: Vec<String>,
}

impl<'a> Diagnosis<'a> {
    /// The diagnosis of a run's unexpected findings; `None` if it has none.
    pub fn of(run: &'a RunRecord) -> Option<Diagnosis<'a>> {
        Diagnosis::among(run, &run.findings)
    }

    /// The diagnosis of the findings that the scenario expects or allows; `None` if it has none.
    pub fn expected(run: &'a RunRecord) -> Option<Diagnosis<'a>> {
        Diagnosis::among(run, &run.expected)
    }

    fn among(run: &'a RunRecord, findings: &'a [Finding]) -> Option<Diagnosis<'a>> {
        let (finding, others) = findings.split_first()?;
        let mut consequences: Vec<(String, u64)> = Vec::new();
        let mut also = Vec::new();
        let mut seen = BTreeSet::from([finding.signature()]);
        for other in others {
            let is_new = seen.insert(other.signature());
            let both_are_expectations = finding.is_expectation() && other.is_expectation();
            if other.is_assertion() || (is_new && both_are_expectations) {
                also.push(signature(run, other));
            } else if is_new {
                consequences.push((other.signature(), run.count(other)));
            }
        }
        let names = Names::of(run);
        let first = earliest(run, finding, others);
        let describe =
            |one: &Finding| names.replace_ids(&sentence::of(run, one, findings)).into_owned();
        let sentence = describe(first);
        let mut facts =
            Vec::from_iter((first != finding).then(|| format!("Later: {}", describe(finding))));
        facts.extend(facts::of(run, finding, &names));
        let evidence = names.replace_ids(&finding.explanation).into_owned();
        let evidence = if sentence.contains(&evidence) { String::new() } else { evidence };
        let signature = signature(run, finding);
        Some(Diagnosis { finding, signature, sentence, facts, evidence, consequences, also })
    }

    /// The sentence and the facts, on one line.
    pub fn headline(&self) -> String {
        self.facts.iter().fold(self.sentence.clone(), |text, fact| text + " " + fact)
    }
}

/// The earliest finding that is as severe as the primary one, which may be only its effect on a
/// healthy member. Independent failures do not count. Nor does anything before writes were lost
/// with a majority's disks, because Raft promises nothing then.
fn earliest<'a>(run: &RunRecord, primary: &'a Finding, others: &'a [Finding]) -> &'a Finding {
    let is_independent = |finding: &Finding| finding.is_expectation() || finding.is_assertion();
    if is_independent(primary) || loss::lost_writes(&run.history, primary).is_some() {
        return primary;
    }
    let earlier = others.iter().filter(|other| {
        other.severity == primary.severity
            && other.at < primary.at
            && other.rule != primary.rule
            && !is_independent(other)
    });
    earlier.min_by_key(|other| other.at).unwrap_or(primary)
}

/// Puts a run's primary finding first, and likewise among the expected ones. Sets the signature,
/// and raises the verdict to that of the findings. Call it after any change to the findings.
///
/// The primary finding has the worst severity. Among those, a loss of acknowledged writes with the
/// disks of a majority comes first, because Raft promises nothing from then on. Otherwise the rule
/// that comes first in `rules/table.rs` wins, with its earliest finding. Failed expectations keep
/// the script's order.
pub fn rank(run: &mut RunRecord) {
    for findings in [&mut run.findings, &mut run.expected] {
        findings.sort_by_cached_key(|finding| {
            let rule = finding.known_rule();
            let precedence = rule.map_or(usize::MAX, Rule::precedence);
            // A rule of two checkers must give one bug the same signature in every run.
            let is_second_checker = rule.is_some_and(|rule| {
                rule.entry().checkers[1..].contains(&finding.rule.checker_name())
            });
            let is_loss = loss::lost_writes(&run.observed.history, finding).is_some();
            (
                Reverse(Verdict::from(finding.severity)),
                Reverse(is_loss),
                precedence,
                is_second_checker,
                if finding.is_expectation() { Time::ZERO } else { finding.at },
            )
        });
    }
    run.signature = run.primary().map(Finding::signature).unwrap_or_default();
    if let Some(primary) = run.primary() {
        run.verdict = run.verdict.max(primary.severity.into());
    }
}

/// If a finding is about an application, the last lines that it had printed by then, each after its
/// name.
pub fn last_output(run: &RunRecord, finding: &Finding) -> Vec<String> {
    const LINES_MAX: usize = 3;
    const CHARS_MAX: usize = 200;
    let Some(&host) = finding.members.first() else { return Vec::new() };
    if run.history.app_on(host).is_none() || host.0 >= run.evidence.logs.len() {
        return Vec::new();
    }
    let lines = &run.evidence.logs[host].lines;
    let earlier = &lines[..lines.partition_point(|line| line.at <= finding.at)];
    let name = &run.history.members[host].0;
    let last = earlier[earlier.len().saturating_sub(LINES_MAX)..].iter();
    last.map(|line| format!("{name}| {}", words::cut(&without_escapes(&line.message), CHARS_MAX)))
        .collect()
}

/// Removes ANSI escape sequences, which would change the user's terminal. A sequence ends with its
/// first letter.
fn without_escapes(text: &str) -> String {
    let mut parts = text.split('\x1b');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        plain += part.split_once(char::is_alphabetic).map_or(part, |(_, rest)| rest);
    }
    plain
}

/// Consequences on one line, naming at most `capacity`: `log/lost-write ×2, watch/reliable and 3
/// more`.
pub fn list_consequences(consequences: &[(String, u64)], capacity: usize) -> String {
    let shown = consequences.iter().take(capacity).map(|(name, count)| match count {
        1 => name.clone(),
        count => format!("{name} ×{count}"),
    });
    let mut parts = Vec::from_iter(shown);
    if consequences.len() > capacity {
        parts.push(format!("{} more", consequences.len() - capacity));
    }
    words::and(parts)
}
