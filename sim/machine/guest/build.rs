//! Compiles the guest kernel. It cannot be one of Cargo's targets: it has no standard library,
//! never unwinds, is linked at a fixed address, and is optimized in every profile.

use std::env;
use std::path::PathBuf;
use std::process::Command;

const OPTIONS: [&str; 9] = [
    "overflow-checks=on",
    "panic=abort",
    "codegen-units=1",
    "relocation-model=static",
    "strip=debuginfo",
    "link-arg=-nostartfiles",
    "link-arg=-nostdlib",
    "link-arg=-static",
    "link-arg=-Tkernel/layout.ld",
];

fn main() {
    println!("cargo::rerun-if-changed=kernel");
    println!("cargo::rerun-if-changed=src");
    let variable = |name: &str| env::var(name).expect("Cargo sets it");
    let image = PathBuf::from(variable("OUT_DIR")).join("detsim-guest");
    if variable("CARGO_CFG_TARGET_ARCH") != "x86_64" || variable("CARGO_CFG_TARGET_OS") != "linux" {
        // The guest kernel runs only on x86-64 Linux. An empty image lets the crate build anywhere.
        return std::fs::write(image, []).expect("the output directory is writable");
    }
    // Under `cargo clippy`, the wrapper is clippy's driver, so the guest kernel is linted too.
    let wrapper = env::var("RUSTC_WORKSPACE_WRAPPER").unwrap_or_default();
    let mut programs = [wrapper, variable("RUSTC")].into_iter().filter(|path| !path.is_empty());
    let mut rustc = Command::new(programs.next().expect("Cargo names rustc"));
    rustc.args(programs).args([
        "kernel/main.rs",
        "--edition=2024",
        "--target",
        &variable("TARGET"),
    ]);
    // Full optimization takes twice as long, and runs spend little of their time in this code.
    let optimization = match variable("PROFILE").as_str() {
        "release" => ["opt-level=3", "lto=fat"],
        _ => ["opt-level=1", "lto=off"],
    };
    for option in OPTIONS.into_iter().chain(optimization) {
        rustc.args(["-C", option]);
    }
    rustc.arg("-o").arg(image);
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        rustc.arg(format!("-Clinker={linker}"));
    }
    assert!(rustc.status().expect("rustc runs").success(), "the guest kernel does not compile");
}
