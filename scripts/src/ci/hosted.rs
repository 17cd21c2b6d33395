//! The stages of the full CI pipeline that test on turmoil and madsim. They share a separate build.

use std::path::Path;
use std::process::Command;

use super::stage::Stages;

/// A short scenario with crashes and connections that break, for 200 seeds in two processes each.
const REPEATED: &str = "crash/write-load";

/// Adds the tests of the libraries, the examples and their speed, and the scenarios in both worlds.
pub fn add(root: &Path, stages: &mut Stages) {
    let cargo = |line: &str| {
        let mut cargo = Command::new(root.join("sim/worlds/hosted/cargo.sh"));
        cargo.args(line.split(' '));
        cargo
    };
    stages.command("hosted lint", &mut cargo("clippy --quiet --all-targets -- -D warnings"));
    stages.command("hosted tests", &mut cargo("test --no-fail-fast"));
    for world in ["turmoil", "madsim"] {
        let detsim = |line: &str| {
            let program = root.join(format!("target/hosted/release/detsim-{world}"));
            let mut detsim = Command::new(program);
            detsim.current_dir(root).args(line.split(' ')).args(["--world", world]);
            detsim
        };
        stages.command(world, &mut detsim("run --seed 1"));
        let twice = format!("run {REPEATED} --seeds 1..200 --check-determinism");
        stages.command(&format!("{world} twice"), &mut detsim(&twice));
        stages.command(&format!("{world} sweep"), &mut detsim("sweep --seeds 1..10"));
    }
}
