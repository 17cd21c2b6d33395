//! Tests which requests fail for certain under a fault, and which have an unknown outcome.

use std::time::Duration;

use detsim_hosts::host_of;
use detsim_language::fault::Fault;
use detsim_language::fault::{DiskFault, End, MessageClass, NetworkFault};
use detsim_record::{Call, MemberIndex, OpId, Outcome};
use detsim_world::World;
use detsim_world::{Clients, Faults, Hosts};

use super::{N1, ask, cut, get, on_both_wires, outcome, put, run};
use crate::{LoopWorld, guest};

/// Invokes a write, operation 1, that the member takes and cannot finish.
fn stall(world: &mut LoopWorld) {
    world.inject(Fault::Disk(N1, DiskFault::Hang)).expect("there is such a member");
    invoke(world, 1, &put("k", "v"));
    assert_eq!(run(world, 10), []);
    assert_eq!(requests(world), 1);
}

fn invoke(world: &mut LoopWorld, op: u32, call: &Call) {
    world.invoke(OpId(op), N1, call, Duration::from_secs(2));
}

/// How many requests the member works on.
fn requests(world: &LoopWorld) -> u64 {
    let now = guest::now(&world.shared.testbed.kernel, host_of(N1)).monotonic;
    let member = world.detcd(N1).and_then(|it| it.member()).expect("it runs");
    member.stats(now).expect("it serves").requests
}

fn fail(why: &str) -> Outcome {
    Outcome::Fail(why.to_owned())
}

fn unknown(why: &str) -> Outcome {
    Outcome::Unknown(why.to_owned())
}

#[test]
fn a_request_to_a_member_that_is_down_fails_for_certain() {
    on_both_wires(1, |world| {
        assert!(matches!(ask(world, 1, N1, &put("k", "v")), Outcome::Ok(_)));
        world.inject(Fault::Kill(N1)).expect("it runs");
        assert_eq!(ask(world, 2, N1, &put("k", "v")), fail("connection refused"));
    });
}

#[test]
fn a_member_that_never_serves_fails_its_clients_for_certain() {
    on_both_wires(3, |world| {
        MemberIndex::below(3)
            .for_each(|member| world.inject(Fault::Kill(member)).expect("it runs"));
        world.start(N1, &world.founder(N1, 3)).expect("it does not run");
        let why = "context deadline exceeded while waiting for connections to become ready";
        assert_eq!(ask(world, 1, N1, &put("k", "v")), fail(why));
        invoke(world, 2, &put("k", "v"));
        run(world, 100);
        world.inject(Fault::Kill(N1)).expect("it runs");
        assert_eq!(outcome(world, 2), fail("connection refused"));
    });
}

#[test]
fn an_unanswered_write_is_unknown_and_cancelled() {
    on_both_wires(1, |world| {
        stall(world);
        assert_eq!(outcome(world, 1), unknown("context deadline exceeded"));
        run(world, 10);
        assert_eq!(requests(world), 0);
    });
}

#[test]
fn a_write_in_a_killed_process_is_unknown_and_a_read_fails() {
    for (call, expected) in [(put("k", "v"), unknown as fn(_) -> _), (get("k"), fail)] {
        on_both_wires(1, |world| {
            ask(world, 1, N1, &get("k"));
            world.inject(Fault::Pause(N1)).expect("it runs");
            invoke(world, 2, &call);
            run(world, 10);
            world.inject(Fault::Kill(N1)).expect("it runs");
            assert_eq!(outcome(world, 2), expected("connection lost"));
        });
    }
}

#[test]
fn a_request_held_by_a_cut_arrives_though_its_client_gave_up() {
    on_both_wires(1, |world| {
        ask(world, 1, N1, &get("k"));
        cut(world, End::Clients, End::Member(N1), MessageClass::All);
        assert_eq!(ask(world, 2, N1, &put("k", "v")), unknown("context deadline exceeded"));
        assert!(matches!(ask(world, 3, N1, &put("k", "v")), Outcome::Fail(_)), "it cannot connect");
        world.inject(Fault::Network(NetworkFault::HealAll)).expect("always possible");
        let began = world.now();
        assert!(matches!(ask(world, 4, N1, &get("k")), Outcome::Ok(_)));
        assert!(world.now() < began.after(Duration::from_millis(10)), "it waits for no back-off");
        run(world, 10_000);
        assert_eq!(world.status(N1).revision, 2);
    });
}

#[test]
fn a_reset_loses_requests_at_both_ends() {
    on_both_wires(1, |world| {
        stall(world);
        world
            .inject(Fault::Network(NetworkFault::Reset { from: End::Clients, to: End::Member(N1) }))
            .expect("it exists");
        assert_eq!(outcome(world, 1), unknown("connection lost"));
        run(world, 10);
        assert_eq!(requests(world), 0);
    });
}

#[test]
fn a_write_on_a_half_open_connection_times_out_as_unknown() {
    on_both_wires(1, |world| {
        stall(world);
        world
            .inject(Fault::Network(NetworkFault::HalfOpen {
                from: End::Clients,
                to: End::Member(N1),
            }))
            .expect("it exists");
        assert_eq!(run(world, 1_900), []);
        assert_eq!(requests(world), 0);
        assert_eq!(outcome(world, 1), unknown("context deadline exceeded"));
    });
}

#[test]
fn a_stopping_member_answers_its_open_requests_first() {
    on_both_wires(1, |world| {
        stall(world);
        world.inject(Fault::Stop(N1)).expect("it runs");
        assert_eq!(run(world, 1_000), []);
        world.inject(Fault::Disk(N1, DiskFault::Recover)).expect("there is such a member");
        assert!(matches!(outcome(world, 1), Outcome::Ok(_)));
        run(world, 100);
        assert_eq!(world.status(N1).exit.map(|exit| exit.code), Some(143));
    });
}
