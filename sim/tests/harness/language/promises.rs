//! Checks that every server flag is covered by a checker rule or a scenario.

use detsim::check::Checker;
use detsim::language::flags::FLAGS;
use detsim::language::promises::Check::*;
use detsim::language::promises::*;

#[test]
fn every_flag_names_its_check_and_that_exists() {
    let is_rule = |name: &&str| {
        let (checker, rule) = name.split_once('/').unwrap();
        checker.parse::<Checker>().is_ok_and(|it| it.rules().any(|known| known == rule))
    };
    for (flag, ..) in FLAGS {
        match check_of(flag).unwrap_or_else(|| panic!("what holds a member to {flag}?")) {
            Rules(rules) => assert!(rules.iter().all(is_rule), "{rules:?}"),
            Scenarios(_) | Process | Tuning => {}
        }
    }
    assert_eq!(PROMISES.iter().flat_map(|it| it.0.split(' ')).count(), FLAGS.len());
}
