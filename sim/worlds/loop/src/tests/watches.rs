//! Tests of watches against detcd members, on dedicated and shared streams.

use std::collections::BTreeSet;
use std::time::Duration;

use detsim_hosts::host_of;
use detsim_language::fault::Fault;
use detsim_language::fault::{End, NetworkFault};
use detsim_record::{Blob, Call, OpId, Outcome, Put, Watch, WatchMessage};
use detsim_world::{Clients, Faults, Hosts, WorldEvent};

use super::{N1, on_both_wires, run};
use crate::{LoopWorld, Options, Wire, guest};

fn serving() -> LoopWorld {
    let mut world = LoopWorld::cluster(Options::new(1), 1);
    run(&mut world, 5_000);
    world
}

fn invoke(world: &mut LoopWorld, op: u32, call: &Call) {
    world.invoke(OpId(op), N1, call, Duration::from_secs(5));
}

fn shared(key: &str) -> Watch {
    Watch { key: Blob::text(key), stream: 1, ..Watch::default() }
}

fn put(world: &mut LoopWorld, op: u32, key: &str) -> Vec<WorldEvent> {
    let put = Put { key: Blob::text(key), value: Blob::text("v"), ..Put::default() };
    invoke(world, op, &Call::Put(put));
    run(world, 100)
}

/// The watch messages received, in order.
fn taken(events: &[WorldEvent]) -> Vec<(u32, &WatchMessage)> {
    let mut taken = Vec::new();
    for event in events {
        if let WorldEvent::Watched { op: OpId(op), message } = event {
            taken.push((*op, message));
        }
    }
    taken
}

/// The completed operations other than puts, whose IDs start at 10.
fn ended(events: &[WorldEvent]) -> Vec<(u32, &Outcome)> {
    let mut ended = Vec::new();
    for event in events {
        if let WorldEvent::Completed { op: OpId(op), outcome } = event
            && *op < 10
        {
            ended.push((*op, outcome));
        }
    }
    ended
}

#[test]
fn watches_that_share_a_stream_get_what_each_asked_for() {
    let mut world = serving();
    for (op, key) in [(1, "a"), (2, "b"), (3, "a")] {
        invoke(&mut world, op, &Call::Watch(shared(key)));
    }
    let events = run(&mut world, 100);
    let created: Vec<u32> = taken(&events).iter().map(|(op, _)| *op).collect();
    assert_eq!(created, [1, 2, 3]);
    assert!(taken(&events).iter().all(|(_, message)| message.created));
    let reported = |events: &[WorldEvent]| -> BTreeSet<u32> {
        taken(events).iter().filter(|(_, it)| it.events.len() == 1).map(|(op, _)| *op).collect()
    };
    assert_eq!(reported(&put(&mut world, 11, "a")), BTreeSet::from([1, 3]));
    assert_eq!(reported(&put(&mut world, 12, "b")), BTreeSet::from([2]));
    // Close the watch that opened the stream: the others continue, and new ones can join.
    world.close(OpId(1));
    invoke(&mut world, 4, &Call::Watch(shared("b")));
    let events = run(&mut world, 100);
    assert!(matches!(ended(&events)[..], [(1, Outcome::Ok(_))]), "{events:?}");
    assert_eq!(reported(&put(&mut world, 13, "a")), BTreeSet::from([3]));
    assert_eq!(reported(&put(&mut world, 14, "b")), BTreeSet::from([2, 4]));
}

#[test]
fn progress_responses_reach_all_watches_on_a_shared_stream() {
    let mut world = serving();
    invoke(&mut world, 1, &Call::Watch(shared("a")));
    invoke(&mut world, 2, &Call::Watch(Watch { request_progress_ms: 200, ..shared("b") }));
    let alone = Watch { key: Blob::text("c"), ..Watch::default() };
    invoke(&mut world, 3, &Call::Watch(alone));
    let events = run(&mut world, 500);
    let mut heard: Vec<u32> =
        taken(&events).iter().filter(|(_, it)| it.progress).map(|(op, _)| *op).collect();
    heard.dedup();
    assert!(heard.starts_with(&[1, 2]) && !heard.contains(&3), "{heard:?}");
}

/// How many watchers the member has.
fn watchers(world: &mut LoopWorld) -> u64 {
    let now = guest::now(&world.shared.testbed.kernel, host_of(N1)).monotonic;
    let member = world.detcd(N1).and_then(|it| it.member()).expect("it runs");
    member.stats(now).expect("it serves").watchers
}

fn half_open(world: &mut LoopWorld, from: End, to: End) {
    world
        .inject(Fault::Network(NetworkFault::HalfOpen { from, to }))
        .expect("there is such a member");
}

#[test]
fn a_member_detects_a_half_open_watch_stream_when_it_sends() {
    let mut world = serving();
    invoke(&mut world, 1, &Call::Watch(shared("a")));
    invoke(&mut world, 2, &Call::Watch(shared("b")));
    run(&mut world, 100);
    half_open(&mut world, End::Member(N1), End::Clients);
    let events = run(&mut world, 100);
    let lost = Outcome::Fail("connection lost".to_owned());
    assert_eq!(ended(&events), [(1, &lost), (2, &lost)]);
    assert_eq!(watchers(&mut world), 2);
    put(&mut world, 11, "a");
    assert_eq!(watchers(&mut world), 0);
}

#[test]
fn a_client_detects_a_half_open_watch_stream_when_it_sends() {
    for is_power_lost in [false, true] {
        let mut world = serving();
        let asking = Watch { request_progress_ms: 200, stream: 0, ..shared("a") };
        invoke(&mut world, 1, &Call::Watch(shared("a")));
        invoke(&mut world, 2, &Call::Watch(asking));
        run(&mut world, 100);
        if is_power_lost {
            world.inject(Fault::PowerLoss(vec![N1])).expect("there is such a member");
            let launch = world.founder(N1, 1);
            world.start(N1, &launch).expect("it does not run");
        } else {
            half_open(&mut world, End::Clients, End::Member(N1));
        }
        let events = run(&mut world, 5_000);
        let lost = Outcome::Fail("connection lost".to_owned());
        assert_eq!(ended(&events), [(2, &lost)]);
        assert_eq!(watchers(&mut world), 0);
        assert!(taken(&put(&mut world, 11, "a")).is_empty());
        // The client has not noticed, and adds another watch to the same stream.
        invoke(&mut world, 3, &Call::Watch(shared("a")));
        assert_eq!(ended(&run(&mut world, 100)), [(1, &lost), (3, &lost)]);
    }
}

#[test]
fn a_refused_watch_ends_alone_and_a_lost_connection_ends_all() {
    let mut world = serving();
    invoke(&mut world, 1, &Call::Watch(shared("a")));
    invoke(&mut world, 2, &Call::Watch(Watch { start_revision: -1, ..shared("a") }));
    let events = run(&mut world, 100);
    assert!(matches!(ended(&events)[..], [(2, Outcome::Ok(_))]), "{events:?}");
    let cancelled = |(op, it): &(u32, &WatchMessage)| *op == 2 && it.canceled;
    assert!(taken(&events).iter().any(cancelled), "{events:?}");
    invoke(&mut world, 3, &Call::Watch(shared("a")));
    run(&mut world, 100);
    world.inject(Fault::Kill(N1)).expect("it runs");
    let events = run(&mut world, 100);
    let lost =
        |(_, outcome): &(u32, &Outcome)| *outcome == &Outcome::Fail("connection lost".into());
    assert_eq!(ended(&events).len(), 2);
    assert!(ended(&events).iter().all(lost), "{events:?}");
    // A new watch does not join the broken stream.
    let launch = world.founder(N1, 1);
    world.start(N1, &launch).expect("it does not run");
    run(&mut world, 5_000);
    invoke(&mut world, 4, &Call::Watch(shared("a")));
    assert_eq!(taken(&run(&mut world, 100)).len(), 1);
}

#[test]
fn the_rejection_of_a_closed_watch_is_not_attributed_to_another() {
    for wire in [Wire::Messages, Wire::Bytes] {
        let mut world = LoopWorld::cluster(Options { wire, ..Options::new(1) }, 1);
        run(&mut world, 5_000);
        // Start with a valid watch: a stream on which all are rejected would prove nothing.
        invoke(&mut world, 1, &Call::Watch(shared("a")));
        run(&mut world, 100);
        invoke(&mut world, 2, &Call::Watch(Watch { start_revision: -1, ..shared("a") }));
        world.close(OpId(2));
        invoke(&mut world, 3, &Call::Watch(shared("a")));
        let events = run(&mut world, 100);
        let [(3, message)] = taken(&events)[..] else { panic!("{wire:?}: {events:?}") };
        assert!(message.created && !message.canceled, "{wire:?}: {message:?}");
    }
}

#[test]
fn an_event_for_several_watchers_reaches_each() {
    on_both_wires(1, |world| {
        for op in 1..=3 {
            invoke(world, op, &Call::Watch(Watch { stream: op % 2, ..shared("a") }));
        }
        run(world, 100);
        let events = put(world, 11, "a");
        let mut reached: Vec<_> =
            taken(&events).iter().map(|(op, it)| (*op, it.events.len())).collect();
        reached.sort_unstable();
        assert_eq!(reached, [(1, 1), (2, 1), (3, 1)]);
    });
}

#[test]
fn a_slow_client_takes_watch_messages_at_its_pace() {
    on_both_wires(1, |world| {
        invoke(world, 1, &Call::Watch(Watch { drain_bytes_per_s: 1_000, ..shared("a") }));
        run(world, 1_000);
        let put =
            Put { key: Blob::text("a"), value: Blob::text(&"v".repeat(1_000)), ..Put::default() };
        (11..14).for_each(|op| invoke(world, op, &Call::Put(put.clone())));
        let mut count =
            |ms| taken(&run(world, ms)).iter().map(|it| it.1.events.len()).sum::<usize>();
        assert_eq!([count(900), count(3_000)], [0, 3]);
    });
}

#[test]
fn a_stopping_member_waits_for_its_watchers_until_the_request_timeout() {
    on_both_wires(1, |world| {
        invoke(world, 1, &Call::Watch(shared("a")));
        run(world, 100);
        world.inject(Fault::Stop(N1)).expect("it runs");
        assert_eq!(run(world, 6_900), []);
        let events = put(world, 11, "a");
        let refused = Outcome::Fail("connection refused".to_owned());
        assert_eq!(events[0], WorldEvent::Completed { op: OpId(11), outcome: refused });
        run(world, 100);
        assert_eq!(world.status(N1).exit.map(|exit| exit.code), Some(143));
    });
}
