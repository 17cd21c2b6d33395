//! Tests the production peer transport on the kernel's TCP, and the faults of raft message classes.

use bytes::Bytes;
use detcd_wire::node::UNREADABLE;
use detsim_hosts::CLIENTS;
use detsim_language::fault::Fault;
use detsim_language::fault::{
    CrashPoint, CrashTrigger, EffectCounts, End, FaultEffect, FaultTarget, LinkQuality,
    MessageClass, NetworkFault, Side,
};
use detsim_record::Outcome;
use detsim_world::{Faults, Hosts, WorldEvent};

use super::{N1, N2, ask, cut, leader, next, on_both_wires, put, run};
use crate::{LoopWorld, Wire};

const LOST: &str = "lost TCP streaming connection";

fn count(world: &LoopWorld, (from, to): (End, End), effect: FaultEffect) -> u64 {
    world.effect_counts(FaultTarget::Link(from, to)).since(&EffectCounts::default(), effect)
}

#[test]
fn idle_streams_stay_open_and_silent_ones_time_out() {
    on_both_wires(3, |world| {
        run(world, 30_000);
        assert!(!world.log_contains(N1, LOST));
        world.inject(Fault::PowerLoss(vec![N2])).expect("there is such a member");
        run(world, 3_000);
        assert!(!world.log_contains(N1, LOST), "a power loss is noticed only by silence");
        run(world, 2_100);
        assert!(world.log_contains(N1, LOST));
    });
}

#[test]
fn a_cut_of_a_class_loses_only_that_class() {
    on_both_wires(3, |world| {
        let leader = leader(world);
        let follower = next(leader);
        let link = (End::Member(leader), End::Member(follower));
        cut(world, link.0, link.1, MessageClass::Appends);
        assert!(matches!(ask(world, 1, leader, &put("k", "v")), Outcome::Ok(_)));
        run(world, 10_000);
        let status = world.status(follower);
        assert_eq!((status.revision, status.leader), (1, Some(leader)));
        assert!(count(world, link, FaultEffect::MessageLost) > 0);
        world.inject(Fault::Network(NetworkFault::HealAll)).expect("always possible");
        run(world, 500);
        assert_eq!(world.status(follower).revision, 2);
    });
}

#[test]
fn only_typed_raft_messages_are_duplicated_and_no_proposal_is() {
    on_both_wires(3, |world| {
        let leader = leader(world);
        let follower = next(leader);
        let from = End::Member(follower);
        let to = End::Member(leader);
        let quality = LinkQuality { duplicate_per_10k: 10_000, ..LinkQuality::LAN };
        world
            .inject(Fault::Network(NetworkFault::Quality { from, to, quality }))
            .expect("they exist");
        assert!(matches!(ask(world, 1, follower, &put("k", "v")), Outcome::Ok(_)));
        run(world, 500);
        assert_eq!(world.status(leader).revision, 2);
        let is_typed = world.shared.options.wire == Wire::Messages;
        assert_eq!(count(world, (from, to), FaultEffect::MessageDoubled) > 0, is_typed);
    });
}

#[test]
fn a_process_is_killed_before_or_after_a_message_of_a_class() {
    // The entry survives only if it has left the leader.
    for (side, revision) in [(Side::Before, 1), (Side::After, 2)] {
        on_both_wires(3, |world| {
            let leader = leader(world);
            let occasion = CrashTrigger::Send(MessageClass::Appends);
            let count = if side == Side::After { 2 } else { 1 };
            let crash_point =
                CrashPoint { side, occasion, count, power: false, names_only: false, back: None };
            world.inject(Fault::CrashPoint(leader, Some(crash_point))).expect("it runs");
            assert!(matches!(ask(world, 1, leader, &put("k", "v")), Outcome::Unknown(_)));
            assert_eq!(world.status(leader).exit.map(|exit| exit.code), Some(137));
            run(world, 5_000);
            assert_eq!(world.status(next(leader)).revision, revision, "{side:?}");
            world.start(leader, &world.founder(leader, 3)).expect("it does not run");
            assert_eq!(run(world, 3_000), [], "it happens once");
        });
    }
}

#[test]
fn a_member_that_cannot_read_what_a_peer_writes_ends_as_in_a_panic() {
    on_both_wires(1, |world| {
        let kernel = &mut world.shared.testbed.kernel;
        let socket = kernel.connect(CLIENTS, "10.0.0.1:2380".to_owned(), 0);
        kernel.next(kernel.now()).expect("it is writable");
        kernel.write(socket, Bytes::from_static(b"nonsense\r\n\r\n"));
        kernel.close(socket);
        let ended = run(world, 10);
        let [WorldEvent::Exited { member: N1, exit }] = &ended[..] else { panic!("{ended:?}") };
        assert!(exit.code == 101 && exit.reason.contains(UNREADABLE), "{exit:?}");
    });
}
