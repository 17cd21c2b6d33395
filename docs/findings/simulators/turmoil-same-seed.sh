#!/usr/bin/env bash
# turmoil 0.7.2, feature unstable-fs: the same seed lists a folder in another order each time.
#
# Expected: turmoil "provides deterministic execution". With the same seed the same program does the
# same, or a failing run cannot be repeated.
# Instead: `read_dir` of the simulated file system collects names in a hash set of the standard
# library, whose order is new in each process and known to no seed.
# Why it matters: stores read their folder when they start, to find logs and snapshots. What depends
# on the order fails in one run and passes in the next, with the same seed.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

rust_program 'turmoil = { version = "=0.7.2", features = ["unstable-fs"] }' <<'END'
use turmoil::fs::shim::std::fs::{read_dir, write};

fn main() -> turmoil::Result {
    let mut sim = turmoil::Builder::new().rng_seed(7).build();
    sim.client("store", async {
        for number in 0..12 {
            write(format!("/{number}.wal"), b"")?;
        }
        for entry in read_dir("/")? {
            print!(" {}", entry?.file_name().to_string_lossy());
        }
        println!();
        Ok(())
    });
    sim.run()
}
END

first=$("$program")
second=$("$program")
printf 'seed 7:%s\nseed 7:%s\n' "$first" "$second"
if [ "$first" = "$second" ]; then
    echo "no longer as stated: both runs list the same order" >&2
    exit 1
fi
