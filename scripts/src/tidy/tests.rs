//! Golden test of each rule's messages: `fixture.txt` is a tree of violations, and `expected.txt`
//! has the findings. `DETCD_BLESS=1` regenerates the latter.

use std::path::Path;

use super::*;

/// Parses a fixture into a tree: `=== path` starts a file.
fn tree(fixture: &str) -> Tree {
    let mut tree = Tree::default();
    for file in fixture.split("=== ").skip(1) {
        let (path, text) = file.split_once('\n').unwrap();
        tree.add(path, text.into());
    }
    tree
}

#[test]
fn every_rule_says_what_to_do_instead() {
    let findings = check(&tree(include_str!("fixture.txt")));
    let given: String = findings.iter().map(|finding| format!("{finding}\n")).collect();
    if std::env::var_os("DETCD_BLESS").is_some() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tidy/expected.txt");
        std::fs::write(path, &given).unwrap();
    }
    assert_eq!(given, include_str!("expected.txt"));
}

#[test]
fn a_job_selects_its_own_ignored_tests() {
    assert_eq!(
        ignored::filters(&tree(include_str!("fixture.txt")), "runs,missing"),
        ["first", "third"]
    );
}

#[test]
fn cargos_option_does_not_select_the_ignored_tests_of_a_job() {
    let fixture = include_str!("fixture.txt");
    let with_option = fixture.replace("\"ignored runs\"", "\"tests -- --ignored runs\"");
    assert!(check(&tree(&with_option)).len() > check(&tree(fixture)).len());
}

#[test]
fn a_tidy_tree_has_no_findings() {
    let tidy = "=== server/core/src/lib.rs\npub fn one() -> u8 {\n    1\n}\n";
    assert_eq!(check(&tree(tidy)), []);
}
