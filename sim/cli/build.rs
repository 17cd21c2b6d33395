//! Sets how the binary is linked.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // A position-independent executable is relocated page by page at each start, which costs a
    // tenth of the time to check a short history.
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux") {
        println!("cargo::rustc-link-arg-bin=detsim=-no-pie");
    }
}
