#!/usr/bin/env bash
# madsim 0.2.34: what was never synced survives every simulated power failure.
#
# Expected: `FsSim::power_fail` is documented to lose all data that has not reached the disk, and
# nodes that are killed go through it. A file keeps what `sync_all` made durable.
# Instead: nothing is lost. The file has all that was ever written, with or without `sync_all`.
# Why it matters: a store that forgets to sync passes all its tests in the simulator, crashes
# included, and loses acknowledged writes in the first real power failure.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

RUSTFLAGS='--cfg madsim' rust_program 'madsim = "=0.2.34"' <<'END'
use madsim::fs::{read, File, FsSim};
use madsim::plugin::simulator;
use madsim::runtime::{Handle, Runtime};

async fn write() -> std::io::Result<()> {
    let log = File::create("log").await?;
    log.write_all_at(b"synced", 0).await?;
    log.sync_all().await?;
    log.write_all_at(b", not synced", 6).await
}

fn main() {
    Runtime::with_seed_and_config(7, Default::default()).block_on(async {
        let cluster = Handle::current();
        let node = cluster.create_node().build();
        node.spawn(write()).await.unwrap().unwrap();
        cluster.kill(node.id());
        simulator::<FsSim>().power_fail(node.id());
        cluster.restart(node.id());
        let node = cluster.get_node(node.id()).unwrap();
        let left = node.spawn(read("log")).await.unwrap().unwrap();
        println!("after a power failure: {}", String::from_utf8_lossy(&left));
    });
}
END

shows "$program" <<'END'
after a power failure: synced, not synced
END
