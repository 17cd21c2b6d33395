//! Evaluates etcd's alerts with Prometheus' own `promtool`, where that is installed.

use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{env, fs, process};

use detsim::measure::alerts::{self, Fired, Series};

/// The alerts that fire, and whether `promtool` has said so, and not detsim's own evaluation.
pub(super) fn fired(series: &Series) -> (Vec<Fired>, bool) {
    by_promtool(series).map_or_else(|| (alerts::evaluate(series), false), |fired| (fired, true))
}

fn by_promtool(series: &Series) -> Option<Vec<Fired>> {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let paths = env::var_os("PATH")?;
    let program = env::split_paths(&paths).map(|it| it.join("promtool")).find(|it| it.is_file())?;
    let name = format!("detsim-alerts-{}-{}", process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
    let directory = env::temp_dir().join(name);
    fs::create_dir(&directory).ok()?;
    let ran = fs::write(directory.join(alerts::RULES_FILE), alerts::promtool_rules())
        .and_then(|()| fs::write(directory.join("test.yml"), alerts::promtool_test(series)))
        .and_then(|()| {
            let mut command = Command::new(program);
            command.args(["test", "rules", "test.yml"]).current_dir(&directory).output()
        });
    let _ = fs::remove_dir_all(&directory);
    let printed = ran.map(|it| [it.stdout, it.stderr].concat()).ok()?;
    alerts::read_promtool(series, &String::from_utf8_lossy(&printed))
}
