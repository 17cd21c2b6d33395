//! Collects the statements that configure the checkers: `check`, `allow` and `expect finding`.

use detsim_language::Script;
use detsim_language::ast::{Expect, Statement};
use detsim_record::Policy;

use super::Options;

/// The policy of a script whose first `executed` steps have run. Its `check` and `allow` lines
/// apply even if the run stopped before them. An `expect finding` applies only if the run reached
/// it.
pub fn of(script: &Script, executed: usize, options: &Options) -> Policy {
    let mut policy = Policy {
        withheld: options.withheld().iter().map(|exemption| exemption.name().to_owned()).collect(),
        accepted: options.accepted().map(str::to_owned).collect(),
        reproduced: options.reproduced().map(str::to_owned).collect(),
        warned: options.warned(),
        is_lenient: options.is_lenient(),
        ..Policy::default()
    };
    for (position, step) in script.steps().iter().enumerate() {
        let is_reached = position < executed;
        match step.statement {
            Statement::Check { checkers } if checkers.is_empty() => {
                policy.checkers.push(Policy::ALL.to_owned());
            }
            Statement::Check { checkers } => policy.checkers.extend_from_slice(checkers),
            Statement::Allow(name) => policy.allowed.push(name.clone()),
            Statement::Expect(Expect::Finding(name)) if is_reached => {
                policy.expected.push(name.clone());
            }
            Statement::Expect(Expect::Checked(what)) if is_reached => {
                policy.expected_checks.push(what.clone());
            }
            _ => {}
        }
    }
    policy
}

/// Whether a statement only configures the checkers, and so applies even if the run stops before
/// it.
pub fn is_for_judge(statement: &Statement) -> bool {
    matches!(statement, Statement::Check { .. } | Statement::Allow(_))
}
