//! Tests that every nemesis injects its fault, has an effect, and heals it, in simulation.

use std::collections::BTreeSet;

use detsim::capability::{Capabilities, Capability};
use detsim::language::parse;
use detsim::loop_world;
use detsim::run::nemesis::KINDS;
use detsim::run::{Setup, VOCABULARY, run};
use detsim::swarm::{LONG, SHORT, Swarm};
use detsim_record::{Effect, FaultEvent, NemesisEvent, RunRecord, Verdict};

/// Runs one nemesis over a small load.
fn under(nemesis: &str, seed: u64) -> RunRecord {
    let text = format!(
        "option wal-segment=64KB\ncluster n1 n2 n3\nmember n4\nstart all\nexpect all ready\n\
         wait 6s\nworkload register clients=3 rate=60/s\nnemesis {nemesis}\nrun 12s\nheal\n\
         converge within=20s\ncheck linearizability log replicas raft\n"
    );
    let script = parse("test", &text, VOCABULARY).unwrap_or_else(|errors| panic!("{}", errors[0]));
    let mut world = loop_world(&script, seed);
    let setup = Setup { scenario: "test", script: &script, seed };
    let record = run(&setup, &mut world);
    let why = format!("{nemesis}: {:?} {}\n{}", record.findings, record.reason, record.plan);
    assert_eq!(record.verdict, Verdict::Passed, "{why}");
    assert!(record.history.healed.is_some(), "{why}");
    record
}

/// For each nemesis: its statement, the nemesis event that begins its fault, a later nemesis event,
/// and its expected effect. The effect is empty if the nemesis events already show it, as for an
/// exit.
const FAULTS: &[(&str, &str, &str, &str)] = &[
    ("partition shape=leader every=1s for=2s", "partition n", "heal n", "messages held"),
    ("one-way every=1s for=2s", "partition n", "heal n", "messages held"),
    ("flapping every=1s for=2s", "partition n", "heal n", "messages held"),
    ("messages every=1s for=2s", "partition n", "heal n", "messages lost"),
    ("slow-link every=1s for=2s", "link n", "link n", "messages slowed"),
    ("lossy every=1s for=2s", "link n", "link n", "messages sent again"),
    ("slow-link clients=100% every=1s for=2s", "| clients", "| clients", "messages slowed"),
    ("lossy clients=100% every=1s for=2s", "| clients", "| clients", "messages sent again"),
    ("heavy-tail clients=100% every=1s for=2s", "| clients", "| clients", "messages slowed"),
    ("narrow clients=100% every=1s for=2s", "| clients", "| clients", "messages slowed"),
    ("heavy-tail every=1s for=2s", "link n", "link n", "messages slowed"),
    ("narrow every=1s for=2s", "link n", "link n", "messages slowed"),
    ("reset every=1s", "reset n", "reset n", "connections broken"),
    ("half-open every=1s", "half-open n", "half-open n", "connections broken"),
    (WITHOUT_CLIENTS, "-> clients", "-> clients", "connections broken"),
    (WITHOUT_MEMBER, "half-open clients", "half-open clients", "connections broken"),
    ("clients every=1s for=1s", "partition ", "heal ", "messages held"),
    ("kill every=1s for=1s", "kill n", "start n", ""),
    ("kill-at at=sync every=1s for=1s", "kill-at n", "start n", ""),
    ("power-loss every=1s for=1s", "power-loss n", "start n", ""),
    ("power-loss busy=100% every=1s for=1s", "disk n", "start n", "disk operations slowed"),
    ("pause every=1s for=1s", "pause n", "resume n", "events held"),
    ("slow-processor every=1s for=1s", "processor n", "step=0s", "steps slowed"),
    ("restart every=2s", "restart n", "start n", ""),
    ("reconfigure every=2s for=2s", "restart n", "heartbeat-interval=100", ""),
    ("reconfigure flags=pre-vote every=2s for=2s", "pre-vote=false", "pre-vote=true", ""),
    ("reconfigure flags=snapshot-count every=2s for=2s", "snapshot-count=1", "count=10000", ""),
    ("hang every=1s for=1s", "disk n", "recover", "operations hung"),
    ("slow-disk every=1s for=1s", "disk n", "recover", "disk operations slowed"),
    ("narrow-disk every=1s for=1s", "disk n", "recover", "disk operations slowed"),
    ("full every=1s for=1s", "disk n", "start n", "operations refused"),
    ("read-only every=1s for=1s", "disk n", "start n", "operations refused"),
    ("lost-files every=1s for=1s", "kill n", "lose-", "damages"),
    ("damaged-files every=1s for=1s what=meta,zeroed-database", "disk n", "start n", "damages"),
    ("sync-error every=1s for=1s", "disk n", "start n", "operations failed"),
    ("write-error every=1s for=1s", "disk n", "start n", "operations failed"),
    ("read-error every=1s for=1s", "kill n", "start n", "operations failed"),
    ("rot every=1s for=1s", "disk n", "start n", "damages"),
    ("lies about=syncs,names every=1s for=1s", "disk n", "power-loss n", "syncs faked"),
    ("lies about=lost-write every=1s for=1s", "disk n", "power-loss n", "writes lost"),
    ("roll-back every=1s for=1s", "disk n", "roll-back", "damages"),
    ("clock every=1s for=1s", "clock n", "clock n", "microseconds of wall clock error"),
    ("drift every=1s for=1s", "clock n", "drift=+0ppm", "microseconds of wall clock error"),
    ("strobe every=1s for=1s", "clock n", "clock n", "microseconds of wall clock error"),
    ("freeze every=1s for=1s", "clock n", "drift=+0ppm", "microseconds of wall clock error"),
    ("left-behind at=write count=1 every=1s for=2s", "partition n", "kill n", "messages held"),
    ("catch-up then=quorum power=0% every=1s for=2s", "partition n", "kill n", "messages held"),
    ("quorum-shift power=100% every=1s for=2s", "partition n", "power-loss n", "messages held"),
    ("membership change=replace every=1s for=2s", "member-remove n", "start n", ""),
    ("defragment every=1s", "defragment via=n", "succeeds", ""),
    ("move-leader every=1s", "move-leader n", "succeeds", ""),
    ("calls every=1s", "", "succeeds", ""),
];

/// Half-open connections that the member does not notice, and ones that the clients do not.
const WITHOUT_CLIENTS: &str = "half-open clients=100% direction=out every=1s";
const WITHOUT_MEMBER: &str = "half-open clients=100% direction=in every=1s";

/// The first nemesis event at or after index `from` whose text contains `what`.
fn find<'r>(record: &'r RunRecord, what: &str, from: usize) -> Option<(usize, &'r NemesisEvent)> {
    let nemesis_events = record.history.nemesis_events.iter().enumerate().skip(from);
    let mut nemesis_events =
        nemesis_events.filter(|(_, it)| !it.what.starts_with("start n1 n2 n3"));
    nemesis_events.find(|(_, it)| it.what.contains(what))
}

/// The total effect of a run's faults.
fn effect(record: &RunRecord) -> Effect {
    let mut done = Effect::new();
    let fault_events = record.history.nemesis_events.iter().flat_map(|it| &it.fault_events);
    let unended = record.history.unended.iter().map(|(_, effect)| effect);
    for (what, count) in fault_events.filter_map(FaultEvent::effect).chain(unended).flatten() {
        *done.entry(what.clone()).or_default() += count;
    }
    done
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn every_nemesis_begins_has_its_effect_and_ends_and_the_cluster_heals() {
    let tested: BTreeSet<&str> =
        FAULTS.iter().filter_map(|(nemesis, ..)| nemesis.split(' ').next()).collect();
    let known: BTreeSet<&str> = KINDS
        .iter()
        // These nemeses do nothing without an application. The sweeps of applications test them.
        .filter(|it| !it.needs.contains(&Capability::Apps))
        .filter(|it| it.needs.iter().all(|need| loop_world::CAPABILITIES.contains(need)))
        .map(|entry| entry.name)
        .collect();
    assert_eq!(tested, known);
    for (nemesis, begins, ends, does) in FAULTS {
        let record = under(nemesis, 1);
        let seen = || {
            let nemesis_events = record.history.nemesis_events.iter();
            nemesis_events.map(|it| format!("{:?} {}\n", it.at, it.what)).collect::<String>()
        };
        let Some((begun, begin)) = find(&record, begins, 0) else {
            panic!("{nemesis}: no `{begins}` in\n{}", seen());
        };
        let Some((_, end)) = find(&record, ends, begun + 1) else {
            panic!("{nemesis}: no `{ends}` after `{}` in\n{}", begin.what, seen());
        };
        assert!(begin.at <= end.at);
        let done = effect(&record);
        let has_done = done.get(*does).is_some_and(|count| *count > 0);
        assert!(has_done || does.is_empty(), "{nemesis} has done {done:?}, not {does}\n{}", seen());
    }
}

/// The reasons of the members' unrequested exits.
fn exits(nemesis: &str) -> Vec<String> {
    let record = under(nemesis, 2);
    record.history.exits.iter().map(|exit| exit.reason.clone()).collect()
}

#[test]
fn disk_errors_stop_members_and_all_restart() {
    for fault in ["full", "sync-error", "write-error", "read-error"] {
        let record = under(&format!("{fault} every=1s for=1s"), 2);
        assert!(!record.history.exits.is_empty(), "{fault} ended nobody");
        let exemptions = record.history.exits.iter().map(detsim::spec::exits::exemption);
        assert!(exemptions.flatten().count() == record.history.exits.len(), "{fault}");
        assert_eq!(record.history.survivors.len(), 3, "{fault}");
    }
}

#[test]
fn log_corruption_is_detected_and_limited_to_a_minority() {
    let exits = exits("rot every=500ms for=500ms");
    assert!(!exits.is_empty());
    assert!(exits.iter().all(|reason| reason.contains("crc mismatch")), "{exits:?}");
    assert_eq!(under("rot every=500ms for=500ms", 3).history.survivors.len(), 2);
}

#[test]
fn a_member_whose_disk_lied_or_rolled_back_counts_as_failed() {
    for fault in [
        "lies about=syncs",
        "lies about=names",
        "lies about=lost-write",
        "lies about=misdirected-write",
        "roll-back",
    ] {
        let record = under(&format!("{fault} every=1s for=1s"), 4);
        assert_eq!(record.history.survivors.len(), 2, "{fault}: {}", record.plan);
    }
}

#[test]
fn a_member_whose_disk_lied_is_replaced_by_a_new_one() {
    let text = "cluster n1 n2 n3\nstart all\nexpect all ready\nwait 6s\n\
                workload register clients=3 rate=60/s\n\
                nemesis lies targets=follower every=1s for=1s\n\
                nemesis membership change=replace every=4s for=2s\nrun 20s\nheal\n\
                converge within=20s\ncheck all\n";
    let script = parse("test", text, VOCABULARY).expect("it is a script");
    let record =
        run(&Setup { scenario: "test", script: &script, seed: 1 }, &mut loop_world(&script, 1));
    assert_eq!(record.verdict, Verdict::Passed, "{:?}\n{}", record.findings, record.plan);
    let (lost, _) = find(&record, "power-loss n", 0).expect("somebody's disk lied");
    let (added, _) = find(&record, "member-add n", lost).expect("somebody is replaced");
    assert!(find(&record, " wipe state=existing", added).is_some());
}

#[test]
fn syncs_are_not_faked_during_a_membership_change() {
    let text = "option latency=20ms..30ms\n\
                cluster n1 n2 n3 n4 n5 heartbeat-interval=200 election-timeout=2000\nstart all\n\
                expect all ready\nwait 6s\nnemesis membership change=replace every=1s for=1s\n\
                nemesis lies about=syncs every=200ms for=100ms\nrun 30s\nheal\n";
    let script = parse("test", text, VOCABULARY).expect("it is a script");
    let mut requested = 0;
    let mut begun = 0;
    for seed in 1..=8 {
        let record = run(&Setup { scenario: "test", script: &script, seed }, &mut {
            loop_world(&script, seed)
        });
        let mut is_changing = false;
        for event in record.history.nemesis_events.iter() {
            let what = event.what.as_str();
            if what.starts_with("member-") {
                is_changing = ["succeeds", "fails"].iter().all(|end| !what.contains(end));
                requested += usize::from(is_changing);
            } else if what.ends_with("syncs-lie") {
                assert!(!is_changing, "seed {seed}: {what} at {:?}", event.at);
                begun += 1;
            }
        }
    }
    assert!(requested > 8 && begun > 8, "{requested} changes, {begun} disks");
}

#[test]
fn a_replaced_member_is_recorded_as_wiped() {
    let text = "cluster n1 n2 n3\nstart all\nexpect all ready\nwait 6s\n\
                workload register clients=3 rate=60/s\n\
                nemesis membership change=replace targets=follower every=3s for=8s\nrun 9s\n\
                heal\nconverge within=20s\nwait 2s\ncheck all\n";
    let script = parse("test", text, VOCABULARY).expect("it is a script");
    let record =
        run(&Setup { scenario: "test", script: &script, seed: 1 }, &mut loop_world(&script, 1));
    assert_eq!(record.verdict, Verdict::Passed, "{:?}\n{}", record.findings, record.plan);
    let mut nemesis_events = record.history.nemesis_events.iter();
    assert!(nemesis_events.any(|it| it.what.starts_with("start n") && it.what.ends_with(" wipe")));
}

#[test]
fn a_crash_point_fires_and_replays() {
    let text = "cluster n1 n2 n3\nstart all\nexpect all ready\n\
                workload register clients=3 rate=60/s\nat 1s kill-at n2 after=sync count=5\n\
                at 1s kill-at leader before=appends count=9\nat 3s start all\nrun 5s\n\
                converge\ncheck all\n";
    let script = parse("test", text, VOCABULARY).expect("it is a script");
    let first =
        run(&Setup { scenario: "test", script: &script, seed: 5 }, &mut loop_world(&script, 5));
    assert_eq!(first.verdict, Verdict::Passed, "{:?}\n{}", first.findings, first.plan);
    let kills = first.history.nemesis_events.iter().filter(|it| it.what.starts_with("kill n"));
    assert!(kills.count() >= 1);
    let plan = parse("plan", &first.plan, VOCABULARY).expect("it is a script");
    let again = run(&Setup { scenario: "test", script: &plan, seed: 5 }, &mut loop_world(&plan, 5));
    assert_eq!(again.trace_hash, first.trace_hash);
    assert_eq!(again.history, first.history);
}

/// A new nemesis, parameter or profile changes the scenarios that seeds generate. If that is
/// intended, update the digests, and any document that cites a generated seed.
#[test]
fn seeds_draw_what_they_drew() {
    let digest = |scale, lacking: [Capability; 2]| {
        let mut capabilities = Capabilities::of(Capability::ALL);
        lacking.iter().for_each(|it| capabilities.deny(*it, "it is a test"));
        let swarm = Swarm::new(scale, capabilities);
        let text: String =
            (0..200).map(|seed| swarm.combine(seed, seed).script.to_string()).collect();
        let text = text.replace("option lenient\n", "");
        text.bytes().fold(0_u32, |digest, byte| digest.wrapping_mul(31).wrapping_add(byte.into()))
    };
    let long = digest(&LONG, [Capability::RealProcesses, Capability::Stalls]);
    let short = digest(&SHORT, [Capability::Internals, Capability::MessageClasses]);
    assert_eq!([long, short], [3_642_243_907, 1_504_256_884]);
}
