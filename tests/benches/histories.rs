//! Times `detsim check` against Porcupine on Porcupine's test histories. Each file is checked in
//! turn by a separate process, and the whole process is timed.
//!
//!     cargo build --release --bin detsim
//!     cargo bench -p tests --bench histories -- --rounds 5 --detsim target/release/detsim
#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "what takes how long in processes is real time"
)]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|it| it != "--bench").collect();
    let value = |name: &str| {
        let index = arguments.iter().position(|it| it == name)?;
        arguments.get(index + 1).cloned()
    };
    let Some(detsim) = value("--detsim").map(PathBuf::from) else {
        return println!("nothing to measure without `--detsim PATH`");
    };
    let rounds: usize = value("--rounds").map_or(5, |it| it.parse().expect("--rounds"));
    let build = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/porcheck/build.sh");
    let porcheck = PathBuf::from(printed(Command::new(build)));
    let logs = PathBuf::from(printed(Command::new(&porcheck).arg("-logs")));
    let reports = std::env::temp_dir().join(format!("detsim-histories-{}", std::process::id()));
    let mut ours_all = Duration::ZERO;
    let mut theirs_all = Duration::ZERO;
    let mut slowest = 0.0_f64;
    for path in ["jepsen", "kv"].iter().flat_map(|kind| files(&logs.join(kind))) {
        let mut ours = Duration::MAX;
        let mut theirs = Duration::MAX;
        for _ in 0..rounds {
            let check = ["check", "--out"].map(Path::new);
            ours = ours.min(took(Command::new(&detsim).args(check).arg(&reports).arg(&path)));
            theirs = theirs.min(took(Command::new(&porcheck).arg(&path)));
        }
        let ratio = ours.as_secs_f64() / theirs.as_secs_f64();
        let name = path.file_name().expect("it is a file").to_string_lossy();
        println!("{name:14} {:9.3} ms {:9.3} ms  x{ratio:.2}", ms(ours), ms(theirs));
        (ours_all, theirs_all) = (ours_all + ours, theirs_all + theirs);
        slowest = slowest.max(ratio);
    }
    let _ = fs::remove_dir_all(reports);
    println!(
        "all            {:9.3} ms {:9.3} ms  at most x{slowest:.2}",
        ms(ours_all),
        ms(theirs_all)
    );
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("Go's module cache has the histories");
    let mut files: Vec<PathBuf> = entries.map(|it| it.expect("it is readable").path()).collect();
    files.retain(|path| fs::metadata(path).is_ok_and(|it| it.len() > 0));
    files.sort();
    files
}

fn took(command: &mut Command) -> Duration {
    let start = Instant::now();
    let status = command.stdout(Stdio::null()).status().expect("it starts");
    let time = start.elapsed();
    assert!(status.code().is_some_and(|code| code < 2), "{command:?}: {status}");
    time
}

fn printed(mut command: impl std::borrow::BorrowMut<Command>) -> String {
    let output = command.borrow_mut().output().expect("it starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("a path in UTF-8").trim_end().to_owned()
}
