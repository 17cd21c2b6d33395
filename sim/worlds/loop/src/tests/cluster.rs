//! Tests elections, writes, restarts and power losses in the loop world.

use std::time::Duration;

use detsim_language::fault::Fault;
use detsim_language::fault::{DiskFault, End, MessageClass, NetworkFault};
use detsim_record::{Body, Command, MemberIndex, MemberName, OpId, Outcome, RaftEvent};
use detsim_world::{Clients, Faults, Hosts, Simulation, WorldError, WorldEvent};

use super::{N1, N2, N3, ask, get, leader, next, put, run};
use crate::{LoopWorld, Options, Wire};

fn start_all(world: &mut LoopWorld, of: usize) {
    for member in MemberIndex::below(of) {
        let launch = world.founder(member, of);
        world.start(member, &launch).expect("it does not run");
    }
}

fn cluster_with(options: Options, of: usize) -> LoopWorld {
    let mut world = LoopWorld::cluster(options, of);
    let events = run(&mut world, 5_000);
    assert_eq!(events, []);
    for member in MemberIndex::below(of) {
        let status = world.status(member);
        assert!(status.ready, "{member}: {status:?}");
    }
    world
}

fn cluster(seed: u64, of: usize) -> LoopWorld {
    cluster_with(Options::new(seed), of)
}

#[test]
fn a_member_logs_whether_its_data_directory_was_initialized() {
    let mut world = cluster(1, 1);
    assert!(world.log_contains(N1, "Initialize and start etcd server"));
    assert!(!world.log_contains(N1, "already been initialized"));
    world.inject(Fault::Kill(N1)).expect("it runs");
    let launch = world.founder(N1, 1);
    world.start(N1, &launch).expect("it does not run");
    run(&mut world, 3_000);
    assert!(world.log_contains(N1, "server has already been initialized"));
}

#[test]
fn the_trace_includes_disk_operations() {
    let mut world = cluster(1, 1);
    world.keep_trace();
    let before = world.trace().len();
    assert!(matches!(ask(&mut world, 1, N1, &put("k", "v")), Outcome::Ok(_)));
    let lines = world.trace();
    let of_disk: Vec<&String> = lines[before..].iter().filter(|it| it.contains(" disk ")).collect();
    assert!(of_disk.iter().any(|line| line.contains("disk write")), "{of_disk:?}");
    assert!(of_disk.iter().any(|line| line.contains("disk sync")), "{of_disk:?}");
}

fn value(outcome: &Outcome) -> Option<String> {
    match outcome {
        Outcome::Ok(reply) => match &reply.body {
            Body::Range(range) => {
                range.kvs.first().map(|kv| String::from_utf8_lossy(&kv.value.0).into_owned())
            }
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

#[test]
fn three_members_elect_a_leader_and_serve_writes_everywhere() {
    let mut world = cluster(1, 3);
    for member in 0..3 {
        let written = ask(
            &mut world,
            member * 2,
            MemberIndex(member as usize),
            &put("k", &member.to_string()),
        );
        assert!(matches!(written, Outcome::Ok(_)), "{written:?}");
        let read = ask(&mut world, member * 2 + 1, next(MemberIndex(member as usize)), &get("k"));
        assert_eq!(value(&read), Some(member.to_string()));
    }
    run(&mut world, 500);
    let internals = world.internals();
    let indices: Vec<u64> = internals.committed.iter().map(|entry| entry.index).collect();
    assert_eq!(indices, (1..=indices.len() as u64).collect::<Vec<_>>());
    let owed: Vec<_> = internals
        .committed
        .iter()
        .filter(|entry| matches!(entry.command, Command::Client(_)))
        .map(|entry| entry.op)
        .collect();
    assert_eq!(owed, [Some(OpId(0)), Some(OpId(2)), Some(OpId(4))]);
    assert_eq!(internals.samples.len(), 3);
    assert_eq!(internals.samples[0].keys, internals.samples[2].keys);
    assert_eq!(internals.samples[0].keys.len(), 1);
    assert!(!internals.votes.is_empty());
}

#[test]
fn log_growth_is_coalesced_into_one_raft_state() {
    let mut world = cluster(1, 3);
    world.internals();
    for op in 0..20 {
        ask(&mut world, op, N1, &put("k", "v"));
    }
    run(&mut world, 500);
    let grown = world.internals().raft;
    assert_eq!(grown.len(), 3, "{grown:?}");
    let last_index = grown.iter().map(|state| state.last_index).min();
    ask(&mut world, 20, N1, &put("k", "v"));
    world.inject(Fault::Kill(N2)).expect("it runs");
    let states = world.internals().raft;
    let ended: Vec<_> = states.iter().filter(|state| state.member == N2).collect();
    assert_eq!(ended.len(), 1, "{states:?}");
    assert_eq!(Some(ended[0].last_index), last_index.map(|index| index + 1), "{last_index:?}");
}

#[test]
fn an_acknowledged_write_survives_a_power_loss_of_all() {
    for seed in 0..8 {
        let mut world = cluster(seed, 3);
        let written = ask(&mut world, 0, N1, &put("k", "kept"));
        assert!(matches!(written, Outcome::Ok(_)), "{written:?}");
        world.inject(Fault::PowerLoss(vec![N1, N2, N3])).expect("there are such members");
        run(&mut world, 1_000);
        start_all(&mut world, 3);
        run(&mut world, 5_000);
        assert_eq!(value(&ask(&mut world, 1, N2, &get("k"))), Some("kept".to_owned()));
    }
}

#[test]
fn another_member_leads_when_the_leader_is_killed_and_cut_off() {
    let mut world = cluster(3, 3);
    let first = leader(&mut world);
    world.inject(Fault::Kill(first)).expect("it runs");
    run(&mut world, 5_000);
    let survivor = next(first);
    let second = world.status(survivor).leader.expect("there is a leader again");
    assert_ne!(second, first);
    assert!(matches!(ask(&mut world, 0, survivor, &put("k", "v")), Outcome::Ok(_)));
    let again = world.founder(first, 3);
    world.start(first, &again).expect("it does not run");
    run(&mut world, 3_000);
    for other in MemberIndex::below(3).filter(|other| *other != second) {
        for (from, to) in [(second, other), (other, second)] {
            let from = End::Member(from);
            let to = End::Member(to);
            let cut = NetworkFault::Cut { from, to, class: MessageClass::All };
            world.inject(Fault::Network(cut)).expect("there are such members");
        }
    }
    run(&mut world, 5_000);
    assert_ne!(world.status(first).leader, Some(second));
    let stale = ask(&mut world, 1, second, &put("k", "minority"));
    assert!(matches!(stale, Outcome::Unknown(_)), "{stale:?}");
    world.inject(Fault::Network(NetworkFault::HealAll)).expect("always possible");
    run(&mut world, 5_000);
    assert_eq!(world.status(N1).revision, world.status(N2).revision);
    assert_eq!(world.status(N2).revision, world.status(N3).revision);
}

#[test]
fn a_leader_whose_disk_hangs_is_replaced_and_comes_back() {
    let mut world = cluster(4, 3);
    let first = leader(&mut world);
    let survivor = next(first);
    world.inject(Fault::Disk(first, DiskFault::Hang)).expect("there is such a member");
    let _ = ask(&mut world, 0, survivor, &put("k", "a"));
    run(&mut world, 6_000);
    assert!(world.status(survivor).leader.is_some_and(|leader| leader != first));
    assert!(matches!(ask(&mut world, 1, survivor, &put("k", "b")), Outcome::Ok(_)));
    world.inject(Fault::Disk(first, DiskFault::Recover)).expect("there is such a member");
    run(&mut world, 5_000);
    assert_eq!(world.status(first).revision, world.status(survivor).revision);
}

#[test]
fn a_disk_error_exits_with_etcds_message() {
    let mut world = cluster(5, 3);
    let follower = next(leader(&mut world));
    world.inject(Fault::Disk(follower, DiskFault::SyncError)).expect("there is such a member");
    world.invoke(OpId(0), follower, &put("k", "v"), Duration::from_secs(5));
    let exit = run(&mut world, 5_000).into_iter().find_map(|event| match event {
        WorldEvent::Exited { member, exit } => Some((member, exit.code)),
        _ => None,
    });
    assert_eq!(exit, Some((follower, 1)));
    assert!(world.log_contains(follower, "failed to save Raft hard state and entries"));
}

#[test]
fn a_stopping_leader_transfers_leadership_before_it_exits() {
    let mut world = cluster(6, 3);
    let first = leader(&mut world);
    world.inject(Fault::Stop(first)).expect("it runs");
    run(&mut world, 1_000);
    assert_eq!(world.status(first).exit.map(|exit| exit.code), Some(143));
    let survivor = next(first);
    assert!(world.status(survivor).leader.is_some_and(|leader| leader != first));
}

#[test]
fn a_graceful_stop_commits_all_applied_entries_to_the_database() {
    let options = Options::new(1);
    let mut world = cluster_with(options, 1);
    // The last log index and the consistent index that the next process finds.
    let mut found = |op, end: fn(&mut LoopWorld) -> Result<(), WorldError>| {
        assert!(matches!(ask(&mut world, op, N1, &put("k", "v")), Outcome::Ok(_)));
        end(&mut world).expect("it runs");
        run(&mut world, 1_000);
        let launch = world.founder(N1, 1);
        world.start(N1, &launch).expect("it does not run");
        run(&mut world, 3_000);
        let facts = world.internals().facts.into_iter().rev();
        let mut found = facts.filter_map(|fact| match fact.event {
            RaftEvent::Found { last, consistent, .. } => Some((last, consistent)),
            _ => None,
        });
        found.next().expect("it starts from a database")
    };
    let (last, consistent) = found(1, |world| world.inject(Fault::Stop(N1)));
    assert_eq!(last, consistent);
    let (last, consistent) = found(2, |world| world.inject(Fault::Kill(N1)));
    assert!(consistent < last, "what waits for others is lost with the process");
}

#[test]
fn a_slow_member_exits_even_if_a_disk_job_completed_while_it_was_busy() {
    let mut world = cluster(1, 1);
    world.inject(Fault::Processor(N1, Duration::from_millis(50))).expect("there is such a member");
    world.invoke(OpId(1), N1, &put("k", "v"), Duration::from_secs(5));
    run(&mut world, 5);
    world.inject(Fault::Stop(N1)).expect("it runs");
    run(&mut world, 1_000);
    assert_eq!(world.status(N1).exit.map(|exit| exit.code), Some(143));
}

#[test]
fn joining_a_nonexistent_cluster_fails_with_etcds_message() {
    let mut world = LoopWorld::new(Options::new(1));
    world.add_member(&MemberName("n1".to_owned())).expect("a new name");
    let mut existing = world.founder(N1, 3);
    existing.flags.push(("initial-cluster-state".to_owned(), "existing".to_owned()));
    world.start(N1, &existing).expect("it does not run");
    let events = run(&mut world, 2_000);
    assert!(matches!(&events[..], [WorldEvent::Exited { exit, .. }] if exit.code == 1));
    assert!(world.log_contains(N1, "cannot fetch cluster info from peer urls"));
}

#[test]
fn a_stopping_leader_without_a_successor_is_not_ready() {
    let mut world = cluster(1, 3);
    run(&mut world, 2_000);
    let leader = MemberIndex::below(3)
        .find(|member| world.status(*member).leader == Some(*member))
        .expect("one leads");
    for follower in MemberIndex::below(3).filter(|member| *member != leader) {
        world.inject(Fault::Kill(follower)).expect("it runs");
    }
    world.inject(Fault::Stop(leader)).expect("it runs");
    run(&mut world, 100);
    let status = world.status(leader);
    assert!(status.running && !status.ready, "{status:?}");
}

#[test]
fn equal_seeds_give_equal_runs_on_both_wires() {
    let trace = |seed, wire| {
        let mut world = cluster_with(Options { wire, ..Options::new(seed) }, 3);
        for op in 0..20 {
            ask(&mut world, op, MemberIndex(op as usize % 3), &put("k", &op.to_string()));
        }
        world.inject(Fault::PowerLoss(vec![N2])).expect("there is such a member");
        run(&mut world, 2_000);
        world.trace_hash()
    };
    for wire in [Wire::Messages, Wire::Bytes] {
        let first = trace(9, wire);
        assert_eq!(first, trace(9, wire));
        assert_ne!(first, trace(10, wire));
    }
}

#[test]
fn bad_flags_and_addresses_in_use_fail_startup() {
    let mut world = cluster(1, 1);
    let second = world.add_member(&MemberName("n2".to_owned())).expect("a new name");
    let mut launch = world.founder(N1, 1);
    let mut exit_of = |launch: &_| {
        world.start(second, launch).expect("it does not run");
        match &run(&mut world, 10)[..] {
            [WorldEvent::Exited { exit, .. }] => (exit.code, exit.reason.clone()),
            other => panic!("{other:?}"),
        }
    };
    let taken = "listen tcp 10.0.0.1:2380: bind: address already in use".to_owned();
    assert_eq!(exit_of(&launch), (1, taken));
    launch.flags.push(("no-such-flag".to_owned(), String::new()));
    assert_eq!(exit_of(&launch).0, 2);
}
