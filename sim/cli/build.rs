//! Sets the linker options of the binary, and passes it the commit from which it is built.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // A position-independent executable is relocated page by page at each start, which costs a
    // tenth of the time to check a short history.
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux") {
        println!("cargo::rustc-link-arg-bin=detsim=-no-pie");
    }
    if let Some(commit) = git(&["rev-parse", "--short=12", "HEAD"]) {
        println!("cargo::rustc-env=DETSIM_COMMIT={commit}");
        // A packed branch has no file of its own, so also watch the log of `HEAD`, which grows with
        // each commit.
        let branch = git(&["symbolic-ref", "HEAD"]);
        for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
            let path = git(&["rev-parse", "--git-path", name]);
            // Cargo would treat a missing file as changed, and rebuild every time.
            if let Some(path) = path.filter(|path| Path::new(path).exists()) {
                println!("cargo::rerun-if-changed={path}");
            }
        }
    }
}

/// Runs git in detsim's own repository, and returns its output. `None` if these sources are only a
/// copy inside another repository.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--git-dir=../../.git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
