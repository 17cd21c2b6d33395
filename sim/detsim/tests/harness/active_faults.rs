//! Tests that runs record the start, end and targets of each fault.

use std::collections::BTreeMap;

use detsim::language::parse;
use detsim::loop_world;
use detsim::run::{Setup, VOCABULARY, run};
use detsim_record::{FaultEvent, FaultKind, MemberIndex, RunRecord, Verdict};

use crate::exemptions::simulate;

fn of(faults: &str) -> RunRecord {
    let text = format!(
        "cluster n1 n2 n3\nstart all\nexpect all ready\nput k v\nwait 1s\n\
         {faults}\nwait 1s\nconverge within=20s\n"
    );
    let script = parse("test", &text, VOCABULARY).unwrap_or_else(|errors| panic!("{}", errors[0]));
    let setup = Setup { scenario: "test", script: &script, seed: 1 };
    let record = run(&setup, &mut loop_world(&script, 1));
    assert_eq!(record.verdict, Verdict::Passed, "{:?} {}", record.findings, record.reason);
    record
}

/// Each fault's kind, with the nemesis events that began and ended it.
fn spans(record: &RunRecord) -> Vec<(FaultKind, String, String)> {
    let mut spans = Vec::new();
    let mut open: BTreeMap<u32, usize> = BTreeMap::new();
    for event in record.history.nemesis_events.iter() {
        for fault_event in &event.fault_events {
            match fault_event {
                FaultEvent::Begins(fault) => {
                    assert!(open.insert(fault.id, spans.len()).is_none());
                    spans.push((fault.kind, event.what.clone(), "lasts".to_owned()));
                }
                FaultEvent::Ends { fault, .. } => {
                    let index = open.remove(fault).expect("it began");
                    // Ignore the exit code and reason.
                    let what = event.what.split(" code=").next();
                    spans[index].2 = what.unwrap_or_default().to_owned();
                }
                FaultEvent::Happens { fault, .. } => {
                    spans.push((fault.kind, event.what.clone(), "at once".to_owned()));
                }
                _ => {}
            }
        }
    }
    spans
}

fn check(faults: &str, expected: &[(FaultKind, &str, &str)]) {
    let seen = spans(&of(faults));
    let expected: Vec<(FaultKind, String, String)> = expected
        .iter()
        .map(|(kind, begins, ends)| (*kind, (*begins).to_owned(), (*ends).to_owned()))
        .collect();
    assert_eq!(seen, expected, "{faults}");
}

#[test]
fn a_cut_ends_when_every_link_of_it_is_healed_however_the_sides_are_written() {
    let cut = "partition n1 n2 -> n3 class=appends";
    check(&format!("{cut}\nheal n1 n2 | n3"), &[(FaultKind::Partition, cut, "heal n1 n2 | n3")]);
    check(
        &format!("{cut}\nheal n1 | n3\nheal n3 | n2"),
        &[(FaultKind::Partition, cut, "heal n3 | n2")],
    );
    check(&format!("{cut}\nheal n1 | n3\nheal"), &[(FaultKind::Partition, cut, "heal")]);
}

#[test]
fn a_partial_heal_records_the_links_that_stay_cut() {
    let record = of("partition n1 n2 -> n3\nheal n1 | n3\nheal");
    let heal = record.history.nemesis_events.iter().find(|it| it.what == "heal n1 | n3").unwrap();
    let [FaultEvent::Narrows(rest)] = &heal.fault_events[..] else { panic!("{heal:?}") };
    assert_eq!(rest.links, [(Some(MemberIndex(1)), Some(MemberIndex(2)))]);
}

#[test]
fn clock_faults_last_until_reverted() {
    for fault in ["freeze", "drift=+200ppm", "wall-drift=-500ppm", "freeze-wall"] {
        let begins = format!("clock n1 {fault}");
        let ends = "clock n1 drift=+0ppm";
        check(&format!("{begins}\n{ends}"), &[(FaultKind::Clock, &begins, ends)]);
        check(&format!("{begins}\nheal"), &[(FaultKind::Clock, &begins, "heal")]);
    }
    check(
        "clock n1 jump=+3s\nclock n1 jump=+5s\nclock n1 jump=-5s",
        &[
            (FaultKind::Clock, "clock n1 jump=+3s", "lasts"),
            (FaultKind::Clock, "clock n1 jump=+5s", "clock n1 jump=-5s"),
        ],
    );
    check(
        "clock n1 freeze-wall\nclock n1 drift=+9ppm\nheal",
        &[
            (FaultKind::Clock, "clock n1 freeze-wall", "clock n1 drift=+9ppm"),
            (FaultKind::Clock, "clock n1 drift=+9ppm", "heal"),
        ],
    );
}

#[test]
fn disk_faults_slow_processors_and_crash_points_last_until_cleared() {
    for fault in ["hang", "sync-latency=20ms", "bandwidth=1MB", "syncs-lie", "names-lie"] {
        let kind = match fault {
            "hang" => FaultKind::Hang,
            "syncs-lie" | "names-lie" => FaultKind::DiskError,
            _ => FaultKind::Disk,
        };
        let begins = format!("disk n1 {fault}");
        let ends = "disk n1 recover";
        check(&format!("{begins}\n{ends}"), &[(kind, &begins, ends)]);
    }
    check(
        "processor n1 step=2ms\nprocessor n1 step=4ms\nprocessor n1 step=0s",
        &[
            (FaultKind::Processor, "processor n1 step=2ms", "processor n1 step=4ms"),
            (FaultKind::Processor, "processor n1 step=4ms", "processor n1 step=0s"),
        ],
    );
    check(
        "kill-at n1 before=sync\nput k v via=n2; expect any\nwait 1s\nkill-at n2 before=sync count=99\n\
         kill-at n2 never\nstart n1",
        &[
            (FaultKind::CrashPoint, "kill-at n1 before=sync", "kill n1"),
            (FaultKind::CrashPoint, "kill-at n2 before=sync count=99", "kill-at n2 never"),
        ],
    );
}

#[test]
fn disk_damage_outlasts_restarts_and_an_io_error_ends_at_exit() {
    check(
        "disk n1 remember\nkill n1\ndisk n1 wrong-value\nstart n1\nkill n1",
        &[
            (FaultKind::Operation, "disk n1 remember", "at once"),
            (FaultKind::BitRot, "disk n1 wrong-value", "lasts"),
        ],
    );
    check(
        "disk n1 write-error\nput k v via=n2; expect any\nexpect n1 exits code=1\nstart n1",
        &[(FaultKind::DiskError, "disk n1 write-error", "n1 exits")],
    );
}

#[test]
fn a_recovered_disk_still_loses_an_earlier_lost_write_in_a_power_loss() {
    let is_damaged = |earlier: &str| {
        let text = format!(
            "cluster n1 n2 n3\nstart all\nexpect all ready\n{earlier}put k v\n\
             disk n1 syncs-lie\ndisk n1 recover\nwait 1s\npower-loss n1\n"
        );
        spans(&simulate(&text, 1)).iter().any(|(kind, ..)| *kind == FaultKind::Damage)
    };
    assert!(is_damaged("disk n1 lost-write\n"));
    assert!(!is_damaged(""));
}

#[test]
fn one_action_on_several_members_is_one_fault() {
    check(
        "pause n2 n3\nresume n2\nresume n3\nreset n1 | n2\nrestart n3",
        &[
            (FaultKind::Pause, "pause n2 n3", "resume n3"),
            (FaultKind::Connection, "reset n1 | n2", "at once"),
            (FaultKind::Stop, "restart n3", "at once"),
        ],
    );
    check("pause n2\nkill n2\nstart n2", &[(FaultKind::Pause, "pause n2", "kill n2")]);
}
