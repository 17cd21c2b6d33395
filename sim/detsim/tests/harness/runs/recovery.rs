//! Tests that `heal` and `converge` raise no false alarm on a correct cluster that recovers slowly.

use detsim::Json;
use detsim::capability::{Capabilities, Capability};
use detsim::loop_world;
use detsim::run::{Setup, run};
use detsim::world::Exit;
use detsim_record::{MemberIndex, Time, Verdict};

use super::{FakeWorld, run_in, script};

/// A fake world that claims to run real servers.
fn real() -> FakeWorld {
    let mut world = FakeWorld::new(1);
    world.capabilities = Capabilities::of(Capability::ALL);
    world
}

#[test]
fn a_member_that_exits_over_a_disk_error_only_after_healing_is_started_again() {
    let starts = |ending: &str| {
        let mut world = FakeWorld::new(1);
        let reason = "write db: input/output error".to_owned();
        world.dies = Some((MemberIndex(0), Exit { code: 1, reason }));
        let text = format!("cluster n1\nstart n1\ndisk n1 write-error\n{ending}\nwait 7ms\n");
        let events = run_in(&text, 1, &mut world).observed.history.nemesis_events;
        events.iter().filter(|it| it.what == "start n1").count()
    };
    assert_eq!(starts("heal"), 2);
    assert_eq!(starts("disk n1 recover"), 1);
    assert_eq!(starts("heal\ndisk n1 write-error"), 1);
}

#[test]
fn a_real_member_that_seems_to_lag_is_asked_before_it_is_blamed() {
    let signature = |behind| {
        let mut world = real();
        world.lags = Some((MemberIndex(1), behind));
        run_in("cluster n1 n2 n3\nstart all\nconverge\n", 1, &mut world).signature
    };
    assert_eq!([signature(0), signature(1)], ["", "converge/stuck"]);
}

#[test]
fn members_of_etcd_that_join_together_have_time_to_wait_for_each_other() {
    let recovery_ms = |joining: &[&str], is_etcd: bool| {
        let mut world = real();
        world.unready = vec![MemberIndex(3), MemberIndex(4)];
        if is_etcd {
            world.capabilities.deny(Capability::Detcd, "it is a test");
        }
        let each = |verb| joining.iter().map(|name| format!("{verb} {name}\n")).collect::<String>();
        let hosts = each("member");
        let added = each("member-add") + &each("start");
        let text = format!("cluster n1 n2 n3\n{hosts}start n1 n2 n3\n{added}heal\n");
        run_in(&text, 1, &mut world).history.recovery_within(Time::NEVER).as_millis()
    };
    assert_eq!(recovery_ms(&["n4", "n5"], true), recovery_ms(&["n4", "n5"], false) + 16_000);
    assert_eq!(recovery_ms(&["n4"], true), recovery_ms(&["n4"], false));
}

#[test]
fn a_later_heal_does_not_shorten_the_time_that_a_joining_member_had() {
    let script = &script(
        "option recovery=13s\ncluster n1 n2 n3 strict-reconfig-check=false\nmember n4\n\
         start n1 n2 n3\nexpect n1 n2 n3 ready\nmember-add n4\nkill n3\ndisk n3 lose-log\n\
         start n4 state=existing\nheal\nconverge\npartition n1 | rest\nheal\nconverge\ncheck all\n",
    );
    let record = run(&Setup { scenario: "test", script, seed: 1 }, &mut loop_world(script, 1));
    assert_eq!(record.verdict, Verdict::Passed, "{:?}", record.findings);
    assert_eq!(record.history.recovery_within(Time::NEVER).as_secs(), 29);
}

#[test]
fn a_member_that_joins_later_excuses_no_earlier_recovery() {
    let script = &script(
        "cluster n1 n2 n3 strict-reconfig-check=false\nmember n4\nstart n1 n2 n3\n\
         expect n1 n2 n3 ready\nworkload register rate=5/s\npause n3\nwait 1s\nheal\nconverge\n\
         member-add n4\nkill n3\ndisk n3 lose-log\nstart n4 state=existing\nheal\nconverge\n\
         check all\n",
    );
    let record = run(&Setup { scenario: "test", script, seed: 1 }, &mut loop_world(script, 1));
    assert_eq!(record.verdict, Verdict::Passed, "{:?}", record.findings);
    assert_eq!(record.history.recovery_within(Time::NEVER).as_secs(), 26);
    assert!(!record.to_json().contains("ms to recover"));
}

#[test]
fn a_member_that_was_removed_before_it_knew_a_peer_need_not_agree_on_the_leader() {
    let script = &script(
        "cluster n1 n2 n3 strict-reconfig-check=false\nmember n4\nstart n1 n2 n3\n\
         expect n1 n2 n3 ready\nmember-add n4\nkill-at n4 after=sync count=4\nstart n4\nwait 2s\n\
         member-remove n4\nwait 1s\nstart n4\nheal\nconverge\nexpect n4 running\n",
    );
    let record = run(&Setup { scenario: "test", script, seed: 1 }, &mut loop_world(script, 1));
    assert_eq!(record.findings, []);
    assert!(record.reason.starts_with("`converge` has left out n4"), "{}", record.reason);
}
