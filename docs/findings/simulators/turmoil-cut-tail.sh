#!/usr/bin/env bash
# turmoil 0.7.2: what was cut off a file is read again once the file is made longer.
#
# Expected: a file that is shortened and then lengthened has zeros behind the cut, in the file
# system of the feature unstable-fs as in the real one.
# Instead: until the next sync a read finds the old bytes there. There is no crash in this run.
# Why it matters: this is how a preallocated log is cleared behind its last good record, etcd's too.
# In the simulation the records that were thrown away are still there.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

rust_program 'turmoil = { version = "=0.7.2", features = ["unstable-fs"] }' <<'END'
use std::io::Write;
use std::path::Path;

macro_rules! clear_tail {
    ($name:ident, $($fs:ident)::+) => {
        fn $name(folder: &Path) -> std::io::Result<()> {
            use $($fs)::+::{read_to_string, File};
            let log = folder.join("wal");
            let mut file = File::create(&log)?;
            file.write_all(b"good torn")?;
            file.sync_all()?;
            file.set_len(5)?;
            file.set_len(9)?;
            println!("{}: cleared, reads {:?}", stringify!($name), read_to_string(&log)?);
            file.sync_all()?;
            println!("{}: synced, reads {:?}", stringify!($name), read_to_string(&log)?);
            Ok(())
        }
    };
}

clear_tail!(real, std::fs);
clear_tail!(simulated, turmoil::fs::shim::std::fs);

fn main() -> turmoil::Result {
    let folder = std::env::args().nth(1).expect("a folder");
    real(Path::new(&folder))?;
    let mut sim = turmoil::Builder::new().rng_seed(7).build();
    sim.client("store", async { Ok(simulated(Path::new("/"))?) });
    sim.run()
}
END

shows "$program" "$work" <<'END'
real: cleared, reads "good \0\0\0\0"
real: synced, reads "good \0\0\0\0"
simulated: cleared, reads "good torn"
simulated: synced, reads "good \0\0\0\0"
END
