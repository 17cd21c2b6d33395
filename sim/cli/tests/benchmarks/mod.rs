//! A smoke test of `detsim bench process`. It checks the servers' responses, but not their speed.

use std::path::Path;

use super::{Workdir, skip, text};

#[test]
fn the_kubernetes_profile_runs_every_phase() {
    let detcd = Path::new(env!("CARGO_BIN_EXE_detsim")).with_file_name("detcd");
    if !detcd.is_file() {
        return skip("no detcd is built. `cargo build --bin detcd` gets one.");
    }
    let (workdir, server) = (Workdir::new("profile"), format!("detcd={}", detcd.display()));
    let size = ["--keys=1100", "--members=1", "--rounds=1", "--csv=figures.csv"];
    let command = ["bench", "process", "--profile=kubernetes", "--server", &server];
    let output = workdir.run(&[&command[..], &size].concat());
    assert!(output.status.success(), "{}", text(&output.stderr));
    let figures = std::fs::read_to_string(workdir.0.join("figures.csv")).unwrap();
    assert_eq!(figures.lines().count(), 1 + 11, "{figures}");
}
