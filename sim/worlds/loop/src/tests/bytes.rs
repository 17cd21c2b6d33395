//! Tests of clients and members with `wire=bytes`.

use std::time::Duration;

use detsim_language::fault::Fault;
use detsim_language::fault::{End, LinkQuality, NetworkFault};
use detsim_record::{Body, Call, OpId, Outcome};
use detsim_world::{Clients, Faults, WorldEvent};

use super::{N1, ask, get, put, run};
use crate::{LoopWorld, Options, Wire};

/// Larger than a frame and than the flow control window.
const LARGE: usize = 300_000;

fn serving() -> LoopWorld {
    let mut world = LoopWorld::cluster(Options { wire: Wire::Bytes, ..Options::new(1) }, 3);
    run(&mut world, 5_000);
    world
}

fn invoke(world: &mut LoopWorld, op: u32, call: &Call) {
    world.invoke(OpId(op), N1, call, Duration::from_secs(5));
}

fn value(outcome: Outcome) -> usize {
    let Outcome::Ok(reply) = outcome else { panic!("{outcome:?}") };
    let Body::Range(range) = reply.body else { panic!("{:?}", reply.body) };
    range.kvs[0].value.0.len()
}

#[test]
fn requests_answers_and_refusals_survive_their_encoding() {
    let mut world = serving();
    assert!(matches!(ask(&mut world, 0, N1, &put("k", &"v".repeat(LARGE))), Outcome::Ok(_)));
    assert_eq!(value(ask(&mut world, 1, N1, &get("k"))), LARGE);
    let refused = Outcome::Fail("etcdserver: key is not provided".to_owned());
    assert_eq!(ask(&mut world, 2, N1, &put("", "v")), refused);
}

#[test]
fn a_response_cut_off_mid_frame_is_lost() {
    let mut world = serving();
    ask(&mut world, 0, N1, &put("k", &"v".repeat(LARGE)));
    let from = End::Member(N1);
    let to = End::Clients;
    let quality = LinkQuality { bandwidth: 500_000, ..LinkQuality::LAN };
    let narrow = NetworkFault::Quality { from, to, quality };
    world.inject(Fault::Network(narrow)).expect("there is such a member");
    invoke(&mut world, 1, &get("k"));
    assert!(run(&mut world, 200).is_empty(), "it takes more than half a second");
    world.inject(Fault::Network(NetworkFault::Reset { from, to })).expect("there is such a member");
    let lost = Outcome::Fail("connection lost".to_owned());
    let events = run(&mut world, 100);
    assert_eq!(events, [WorldEvent::Completed { op: OpId(1), outcome: lost }]);
    world.inject(Fault::Network(NetworkFault::HealAll)).expect("always possible");
    assert_eq!(value(ask(&mut world, 2, N1, &get("k"))), LARGE);
}

#[test]
fn a_client_window_above_the_limit_of_http2_is_cut_to_it() {
    let options = Options { wire: Wire::Bytes, client_window_bytes: 3 << 30, ..Options::new(1) };
    let mut world = LoopWorld::cluster(options, 3);
    run(&mut world, 5_000);
    assert!(matches!(ask(&mut world, 0, N1, &put("k", "v")), Outcome::Ok(_)));
}
