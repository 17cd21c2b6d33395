//! Tests that invalid extensions cannot be registered. docs/extending.md covers valid ones.

use detsim::language::value::Entry;
use detsim::run::nemesis::{EVERY, FOR};
use detsim::run::{Registry, RegistryError};

#[test]
fn names_are_unique_and_a_nemesis_has_a_schedule() {
    let nemesis = |name, parameters| {
        let entry = Entry { name, meaning: "", parameters, needs: &[] };
        Registry::BUILT_IN.with_nemesis(entry, |_, _, _, _| Vec::new()).err()
    };
    assert_eq!(nemesis("own", &[EVERY]), None);
    assert_eq!(nemesis("kill", &[EVERY]), Some(RegistryError::Taken("kill")));
    assert_eq!(nemesis("own", &[FOR]), Some(RegistryError::Unscheduled("own")));
    let unreadable = const { &[EVERY.with_default("often")] };
    assert_eq!(nemesis("own", unreadable), Some(RegistryError::Unscheduled("own")));
    for name in ["all", "watch"] {
        let taken = Registry::BUILT_IN.with_checker(name, |_, _, _| {}).err();
        assert_eq!(taken, Some(RegistryError::Taken(name)));
    }
}
