//! Checks that every server flag is covered by a checker rule or a scenario.

use detsim::language::flags::FLAGS;
use detsim::language::promises::*;

#[test]
fn every_flag_names_its_check() {
    for (flag, ..) in FLAGS {
        assert!(check_of(flag).is_some(), "what holds a member to {flag}?");
    }
    assert_eq!(PROMISES.iter().flat_map(|it| it.0.split(' ')).count(), FLAGS.len());
}
