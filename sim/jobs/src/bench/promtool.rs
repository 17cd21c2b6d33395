//! Evaluates etcd's alerts with Prometheus' own `promtool`, where that is installed.

use std::process::Command;
use std::{env, fs};

use detsim::measure::alerts::{self, Fired, Series};
use detsim_process::Scratch;

/// Returns the alerts that fire according to `promtool`, or `None` if it is missing or fails.
///
/// The reason for a failure is dropped, because the tool is only a second opinion: the caller then
/// evaluates the alerts itself, and the report says who evaluated them.
pub(super) fn fired(series: &Series) -> Option<Vec<Fired>> {
    let paths = env::var_os("PATH")?;
    let program = env::split_paths(&paths)
        .map(|directory| directory.join("promtool"))
        .find(|path| path.is_file())?;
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
