//! The README's second command builds on its first: nothing that `detsim` needs is compiled again
//! for the tests. Cargo would do so, and all that depends on it, if a dev-dependency added a
//! feature to one of its libraries.

use std::collections::BTreeSet;
use std::process::Command;

/// The packages of a build, each as `name version|features`.
fn packages(arguments: &[&str]) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--frozen", "--prefix=none", "--format={p}|{f}"]).args(arguments);
    let output = cargo.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8(output.stdout).unwrap();
    lines.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn tests_add_no_feature_to_the_libraries_of_detsim() {
    let name = |package: &str| package.split('|').next().unwrap().to_owned();
    let of_detsim = packages(&["--package=detsim-cli", "--edges=normal,build"]);
    let of_detsim: BTreeSet<String> = of_detsim.iter().map(|it| name(it)).collect();
    assert!(of_detsim.iter().any(|it| it.starts_with("raft v")));
    let for_run = packages(&["--workspace", "--edges=normal,build"]);
    let for_test = packages(&["--workspace", "--edges=normal,build,dev"]);
    let again: Vec<_> =
        for_run.difference(&for_test).filter(|it| of_detsim.contains(&name(it))).collect();
    assert!(
        again.is_empty(),
        "a dev-dependency adds features to {again:?}: make it a dependency of the crate `tests` too"
    );
}
