#!/usr/bin/env bash
# turmoil 0.7.2: a partition in one direction ends by itself where messages also get lost at random.
#
# Expected: what `partition_oneway` has cut stays cut until it is repaired, as it does with
# `partition`. A `fail_rate` can only make fewer messages arrive.
# Instead: the first random failure of the link overwrites the partition, and the random repair that
# follows opens both directions.
# Why it matters: a leader that can send but not hear is a classic test of consensus. Together with
# a little loss that test runs on a nearly healthy network, and passes.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

rust_program 'turmoil = { version = "=0.7.2", features = ["unstable-fs"] }' <<'END'
use std::{cell::Cell, rc::Rc};
use turmoil::net::UdpSocket;

fn arriving(both_ways: bool, fail_rate: f64) -> u32 {
    let mut sim = turmoil::Builder::new().rng_seed(7).fail_rate(fail_rate).build();
    let arrived = Rc::new(Cell::new(0));
    let count = arrived.clone();
    sim.client("leader", async move {
        let socket = UdpSocket::bind("0.0.0.0:2380").await?;
        loop {
            socket.recv_from(&mut [0; 8]).await?;
            count.set(count.get() + 1);
        }
    });
    sim.client("follower", async {
        let socket = UdpSocket::bind("0.0.0.0:2380").await?;
        for _ in 0..1000 {
            socket.send_to(b"answer", "leader:2380").await?;
        }
        Ok(())
    });
    if both_ways {
        sim.partition("follower", "leader");
    } else {
        sim.partition_oneway("follower", "leader");
    }
    for _ in 0..500 {
        sim.step().unwrap();
    }
    arrived.get()
}

fn main() {
    println!("cut one way, no loss: messages arrive: {}", arriving(false, 0.0) > 0);
    println!("cut both ways, 1% loss: messages arrive: {}", arriving(true, 0.01) > 0);
    println!("cut one way, 1% loss: messages arrive: {}", arriving(false, 0.01) > 0);
}
END

shows "$program" <<'END'
cut one way, no loss: messages arrive: false
cut both ways, 1% loss: messages arrive: false
cut one way, 1% loss: messages arrive: true
END
