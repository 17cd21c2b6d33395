//! Groups a run's findings by the violated rule, so that reports need not repeat similar ones.

use detsim_record::{Finding, RunRecord};

/// One rule's findings with their indices in the record.
#[derive(Clone, Debug)]
pub struct Rule<'a> {
    /// Whether the scenario expects this violation.
    pub is_expected: bool,
    /// The findings that were kept, in the record's order. Never empty.
    pub found: Vec<(usize, &'a Finding)>,
    /// The total number of findings, including those that the record did not keep.
    pub count: u64,
}

/// Groups the findings by rule. The primary finding's rule comes first, then its consequences, and
/// then the expected findings.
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
                rules.push(Rule { is_expected, found: vec![(index, finding)], count });
            }
        }
    }
    rules
}
