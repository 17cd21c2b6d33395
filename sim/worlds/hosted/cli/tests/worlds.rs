//! Tests detsim's commands with `--world turmoil` and `--world madsim`.

use std::path::Path;
use std::process::Command;

const WIPED: &str =
    "cluster n1\nstart all\nput a 1\nput b 2\nkill n1\nstart n1 wipe\nget a\ncheck all";

/// A failure is found, has a report, is shrunk, and replays in the world that its plan names.
fn a_failure_is_followed_up(program: &str, world: &str) {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(world);
    let _ = std::fs::remove_dir_all(&directory);
    std::fs::create_dir_all(&directory).expect("the target directory is writable");
    std::fs::write(directory.join("wiped.scenario"), WIPED).expect("so is its new directory");
    let detsim = |line: &str| {
        let output = Command::new(program).args(line.split(' ')).current_dir(&directory).output();
        String::from_utf8_lossy(&output.expect("it was built").stdout).into_owned()
    };
    let run = format!("run wiped.scenario --seed 1 --world {world}");
    let found = detsim(&format!("{run} --shrink 0s --out out"));
    assert!(found.contains("safety linearizability/lost-write"), "{found}");
    let [html_report, plan] =
        ["html", "plan"].map(|kind| detsim(&format!("replay out/wiped-1.{kind}")));
    let trace = |story: &str| story.split_once(", trace ").map(|(_, rest)| rest[..16].to_owned());
    assert!(
        trace(&html_report).is_some() && trace(&html_report) == trace(&plan),
        "{html_report}{plan}"
    );
    assert!(plan.contains(&format!("in the {world} world")), "{plan}");
    let shrunk = detsim("shrink out/wiped-1.plan --out small.scenario");
    let small = std::fs::read_to_string(directory.join("small.scenario")).expect(&shrunk);
    assert_eq!(small.matches("\nput ").count(), 1, "{small}");
    let twice = detsim(&format!("{run} --check-determinism --json"));
    assert!(twice.contains(r#""deterministic":true"#), "{twice}");
}

#[test]
fn on_turmoil() {
    a_failure_is_followed_up(env!("CARGO_BIN_EXE_detsim-turmoil"), "turmoil");
}

#[test]
#[cfg(feature = "madsim")]
fn on_madsim() {
    a_failure_is_followed_up(env!("CARGO_BIN_EXE_detsim-madsim"), "madsim");
}
