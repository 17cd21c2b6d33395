//! Runs `tidy`, which checks invariants, as a test. Each message says how to fix the issue.

use std::path::Path;

use scripts::tidy::{self, Tree};

#[test]
fn the_repository_is_tidy() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let findings = tidy::check(&Tree::read(root).unwrap());
    let output: String = findings.iter().map(|finding| format!("{finding}\n")).collect();
    assert!(findings.is_empty(), "{} findings\n{output}", findings.len());
}
