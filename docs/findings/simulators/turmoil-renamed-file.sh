#!/usr/bin/env bash
# turmoil 0.7.2, feature unstable-fs: what is appended to a renamed file is gone, synced or not.
#
# Expected: the simulated file system replaces `std::fs` and keeps what `sync_all` made durable.
# The same code runs here on the real one.
# Instead: a file that was written, synced and renamed takes no more data until its folder has been
# synced. Appending succeeds, `sync_all` succeeds, and the next read has only the old content.
# There is no crash in this run.
# Why it matters: logs are begun under a temporary name and renamed, etcd's too. A store that does
# so loses acknowledged entries in this simulation, and the report blames the store.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

rust_program 'turmoil = { version = "=0.7.2", features = ["unstable-fs"] }' <<'END'
use std::io::Write;
use std::path::Path;

macro_rules! begin_log {
    ($name:ident, $($fs:ident)::+) => {
        fn $name(folder: &Path) -> std::io::Result<()> {
            use $($fs)::+::{read_to_string, rename, File, OpenOptions};
            let (temporary, log) = (folder.join("log.tmp"), folder.join("log"));
            let mut file = File::create(&temporary)?;
            file.write_all(b"header")?;
            file.sync_all()?;
            rename(&temporary, &log)?;

            let mut file = OpenOptions::new().append(true).open(&log)?;
            file.write_all(b" entry")?;
            println!("{}: appended, reads {:?}", stringify!($name), read_to_string(&log)?);
            file.sync_all()?;
            println!("{}: synced, reads {:?}", stringify!($name), read_to_string(&log)?);
            Ok(())
        }
    };
}

begin_log!(real, std::fs);
begin_log!(simulated, turmoil::fs::shim::std::fs);

fn main() -> turmoil::Result {
    let folder = std::env::args().nth(1).expect("a folder");
    real(Path::new(&folder))?;
    let mut sim = turmoil::Builder::new().rng_seed(7).build();
    sim.client("store", async { Ok(simulated(Path::new("/"))?) });
    sim.run()
}
END

shows "$program" "$work" <<'END'
real: appended, reads "header entry"
real: synced, reads "header entry"
simulated: appended, reads "header"
simulated: synced, reads "header"
END
