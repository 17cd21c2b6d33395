//! Golden test of each rule's messages: `fixture.txt` is a tree of violations, and `expected.txt`
//! has the findings. `DETCD_BLESS=1` regenerates the latter.

use std::path::Path;

use super::*;

/// Parses a fixture into a tree: `=== path` starts a file, and `repeat N text` expands to N lines.
/// A path may list several files as `a/{b,c}`.
fn tree(fixture: &str) -> Tree {
    let mut tree = Tree::default();
    for file in fixture.split("=== ").skip(1) {
        let (path, text) = file.split_once('\n').unwrap();
        let mut content = String::new();
        for line in text.lines() {
            match line.strip_prefix("repeat ").and_then(|rest| rest.split_once(' ')) {
                Some((times, line)) => {
                    content.push_str(&format!("{line}\n").repeat(times.parse().unwrap()));
                }
                None => content.push_str(&format!("{}\n", line.replace('·', " "))),
            }
        }
        let (directory, names) = path.split_once('{').unwrap_or(("", path));
        for name in names.trim_end_matches('}').split(',') {
            tree.add(&format!("{directory}{name}"), content.clone().into_bytes());
        }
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
    let tidy = "=== server/core/src/lib.rs\n//! A library.\n\n/// One.\npub fn one() -> u8 {\n    1\n}\n\
                === README.md\n# Title\n\n```\n# no title\n```\n";
    assert_eq!(check(&tree(tidy)), []);
}

#[test]
fn a_link_must_stay_in_the_repository() {
    let findings = check(&tree("=== README.md\n# Title\n\n[itself](../README.md)\n"));
    assert_eq!(Vec::from_iter(findings.iter().map(|finding| finding.rule)), ["link"]);
}

#[test]
fn the_list_of_findings_may_link_to_a_script_elsewhere() {
    let list = "=== docs/findings/README.md\n# Title\n\n[a](https://example.com/a.sh)\n";
    assert_eq!(check(&tree(list)), []);
}

#[test]
fn a_comment_is_not_a_dependency() {
    assert_eq!(check(&tree("=== Cargo.toml\n[workspace.dependencies]\n# Why a = b.\n")), []);
}

#[test]
fn a_dependency_in_a_table_of_its_own_needs_a_reason() {
    let manifest = "=== Cargo.toml\n[workspace.dependencies.slow]\nversion = \"1\"\n";
    let findings = check(&tree(manifest));
    assert_eq!(Vec::from_iter(findings.iter().map(|finding| finding.rule)), ["dependency"]);
}

#[test]
fn a_carriage_return_is_a_trailing_blank() {
    let mut tree = Tree::default();
    tree.add("README.md", b"# Title\r\n".to_vec());
    assert_eq!(Vec::from_iter(check(&tree).iter().map(|finding| finding.rule)), ["blanks"]);
}

#[test]
fn a_carriage_return_in_a_literal_does_not_make_a_line_too_wide() {
    let mut tree = Tree::default();
    tree.add("tests/a.rs", b"//! A.\r\nconst A: &str = \"a\r\nb\r\nc\";\r\n".to_vec());
    assert!(check(&tree).iter().all(|finding| finding.rule != "width"));
}
