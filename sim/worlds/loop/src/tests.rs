//! Tests of the loop world with members of detcd. The kernel has its own, with a toy guest.

mod bytes;
mod cluster;
mod peers;
mod requests;
mod watches;

use std::time::Duration;

use detsim_language::fault::Fault;
use detsim_language::fault::{End, MessageClass, NetworkFault};
use detsim_record::{Blob, Call, MemberIndex, OpId, Outcome, Put, Range};
use detsim_world::{Clients, Faults, Hosts, World, WorldEvent};

use super::{LoopWorld, Options, Wire};

/// Advances time by `ms` milliseconds and returns the events.
fn run(world: &mut LoopWorld, ms: u64) -> Vec<WorldEvent> {
    let until = world.now().after(Duration::from_millis(ms));
    std::iter::from_fn(|| Some(world.advance(until)).filter(|it| *it != WorldEvent::Reached))
        .collect()
}

const N1: MemberIndex = MemberIndex(0);
const N2: MemberIndex = MemberIndex(1);
const N3: MemberIndex = MemberIndex(2);

/// The member after this one in a cluster of three.
fn next(member: MemberIndex) -> MemberIndex {
    MemberIndex((member.0 + 1) % 3)
}

/// Runs a test on a cluster that serves, with typed messages and with bytes.
fn on_both_wires(members: usize, test: impl Fn(&mut LoopWorld)) {
    for wire in [Wire::Messages, Wire::Bytes] {
        println!("{wire:?}");
        let mut world = LoopWorld::cluster(Options { wire, ..Options::new(1) }, members);
        assert_eq!(run(&mut world, 5_000), []);
        test(&mut world);
    }
}

fn put(key: &str, value: &str) -> Call {
    Call::Put(Put { key: Blob::text(key), value: Blob::text(value), ..Put::default() })
}

fn get(key: &str) -> Call {
    Call::Range(Range { key: Blob::text(key), ..Range::default() })
}

/// Invokes an operation and waits for its outcome, for at most five seconds.
fn ask(world: &mut LoopWorld, op: u32, member: MemberIndex, call: &Call) -> Outcome {
    world.invoke(OpId(op), member, call, Duration::from_secs(5));
    outcome(world, op)
}

fn outcome(world: &mut LoopWorld, op: u32) -> Outcome {
    loop {
        match world.advance(world.now().after(Duration::from_secs(10))) {
            WorldEvent::Completed { op: OpId(ended), outcome } if ended == op => return outcome,
            WorldEvent::Reached => panic!("operation {op} does not end"),
            _ => {}
        }
    }
}

fn leader(world: &mut LoopWorld) -> MemberIndex {
    world.status(N1).leader.expect("there is a leader")
}

fn cut(world: &mut LoopWorld, from: End, to: End, class: MessageClass) {
    world
        .inject(Fault::Network(NetworkFault::Cut { from, to, class }))
        .expect("there are such members");
}
