//! Groups a run's findings by the violated rule, so that reports need not repeat similar ones.

use detsim_record::{Finding, RunRecord};

/// One rule's findings with their indices in the record.
#[derive(Clone, Debug)]
pub struct Rule<'a> {
    /// Whether the scenario expects this violation.
    pub is_expected: bool,
    /// Whether the violation counts as a consequence of the primary finding. It is false for the
    /// primary finding itself, for an independent failure, and for an expected violation.
    pub is_consequence: bool,
    /// The findings that were kept, in the record's order. Never empty.
    pub found: Vec<(usize, &'a Finding)>,
    /// The total number of findings, including those that the record did not keep.
    pub count: u64,
}

/// Groups the findings by rule. The primary finding's rule comes first. It is followed by the
/// independent failures, then by its consequences, and then by the expected findings.
pub fn rules(run: &RunRecord) -> Vec<Rule<'_>> {
    let mut rules: Vec<Rule<'_>> = Vec::new();
    for (index, finding) in run.findings.iter().chain(&run.expected).enumerate() {
        let is_expected = index >= run.findings.len();
        let is_alike = |rule: &&mut Rule<'_>| {
            let (_, first) = rule.found[0];
            rule.is_expected == is_expected && first.signature() == finding.signature()
        };
        match rules.iter_mut().find(is_alike) {
            // Each failed assertion is a failure of its own.
            Some(rule) if !finding.is_assertion() => rule.found.push((index, finding)),
            _ => {
                let count = run.count(finding);
                let is_consequence =
                    index > 0 && !is_expected && !is_independent(finding, &run.findings[0]);
                let found = vec![(index, finding)];
                rules.push(Rule { is_expected, is_consequence, found, count });
            }
        }
    }
    rules.sort_by_key(|rule| (rule.is_expected, rule.is_consequence));
    rules
}

/// Whether a finding is a failure of its own beside the primary one. These are the findings that a
/// `Diagnosis` lists in `also`.
fn is_independent(finding: &Finding, primary: &Finding) -> bool {
    finding.is_assertion() || (finding.is_expectation() && primary.is_expectation())
}
