//! Runs a fuzz target from `server/wire/examples/fuzz` under libFuzzer. `FUZZ_TARGET` selects the
//! target. Its valid sample messages are first written to the corpus directory, `FUZZ_CORPUS`.
#![no_main]

#[path = "../../wire/examples/fuzz/targets/mod.rs"]
mod targets;

use std::sync::LazyLock;
use std::{env, fs};

static TARGET: LazyLock<&targets::Target> = LazyLock::new(|| {
    let name = env::var("FUZZ_TARGET").expect("FUZZ_TARGET is set");
    targets::find(&name).expect("FUZZ_TARGET names a target")
});

libfuzzer_sys::fuzz_target!(
    init: {
        let corpus = env::var("FUZZ_CORPUS").expect("FUZZ_CORPUS is set");
        for (number, seed) in (TARGET.seeds)().into_iter().enumerate() {
            fs::write(format!("{corpus}/valid-{number}"), seed).expect("the corpus is writable");
        }
    },
    |bytes: &[u8]| (TARGET.check)(bytes)
);
