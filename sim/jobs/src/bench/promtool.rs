//! Evaluates etcd's alerts with Prometheus' own `promtool`, where that is installed.

use std::process::Command;
use std::{env, fs};

use detsim::measure::alerts::{self, Fired, Series};
use detsim_process::Scratch;

/// Returns the alerts that fire, and whether `promtool` evaluated them. If it is missing or fails,
/// detsim evaluates the alerts itself.
pub(super) fn fired(series: &Series) -> (Vec<Fired>, bool) {
    by_promtool(series).map_or_else(|| (alerts::evaluate(series), false), |fired| (fired, true))
}

fn by_promtool(series: &Series) -> Option<Vec<Fired>> {
    let paths = env::var_os("PATH")?;
    let program = env::split_paths(&paths).map(|it| it.join("promtool")).find(|it| it.is_file())?;
    let directory = Scratch::create().ok()?;
    fs::write(directory.join(alerts::RULES_FILE), alerts::promtool_rules()).ok()?;
    fs::write(directory.join("test.yml"), alerts::promtool_test(series)).ok()?;
    let output = Command::new(program)
        .args(["test", "rules", "test.yml"])
        .current_dir(&directory)
        .output()
        .ok()?;
    let printed = [output.stdout, output.stderr].concat();
    alerts::read_promtool(series, &String::from_utf8_lossy(&printed))
}
