//! Tests that shrinking a failing run preserves the cause of its failure.

use detsim::language::parse;
use detsim::loop_world;
use detsim::run::{Setup, VOCABULARY, run};
use detsim::shrink::{Cause, Loss, needs};
use detsim_record::RunRecord;

fn simulate(text: &str) -> RunRecord {
    let script = &parse("it", text, VOCABULARY).expect("it is legal");
    run(&Setup { scenario: "it", script, seed: 1 }, &mut loop_world(script, 1))
}

#[test]
fn losses_are_ordered_by_what_is_left_of_an_acknowledged_write() {
    let loss = |faults: &str| {
        let written = "cluster n1 n2 n3\nstart all\nexpect all ready\nput k v\nwait 1s";
        Cause::of(&simulate(&format!("{written}\n{faults}\n")), VOCABULARY).loss()
    };
    assert_eq!(loss("kill all\nstart all"), Loss::Nothing);
    let replace = "kill n3\nmember-remove n3\nwait 6s\nmember-add n3\nstart n3 wipe state=existing";
    assert_eq!(loss(replace), Loss::Nothing);
    assert_eq!(loss("kill all\nstart n3 wipe"), Loss::Minority);
    assert_eq!(
        loss("kill n2\nwait 3s\nput l v via=n1\nkill all\nstart n3 wipe"),
        Loss::Stranded,
        "n2 lacks it"
    );
    assert_eq!(loss("kill all\nstart n1 n2 wipe"), Loss::Stranded);
    assert_eq!(loss("kill all\nstart n1 n2 wipe token=other\nstart n3\nwait 3s"), Loss::Apart);
    assert_eq!(loss("kill all\nstart n1 wipe\ndisk n2 n3 lose-log"), Loss::Everything);
}

#[test]
fn an_unmet_expectation_is_not_shrunk_to_one_that_no_cluster_could_meet() {
    let run = |members: &str, faults: &str| {
        let put = "put k v via=n1 timeout=100ms";
        let record = simulate(&format!("cluster {members}\nstart all\nput a 1\n{faults}\n{put}\n"));
        assert_eq!(record.signature, "expect/answer", "{faults}");
        record
    };
    let cause =
        Cause::of(&run("n1 n2 n3", "pause n3\nresume n3\nlink all | all latency=1s"), VOCABULARY);
    assert!(cause.is_kept_by(&run("n1 n2 n3", "link all | all latency=1s")));
    assert!(!cause.is_kept_by(&run("n1 n2 n3", "pause n3\nlink all | all latency=1s")));
    assert!(!cause.is_kept_by(&run("n1 n2", "link all | all latency=1s")));
}

#[test]
fn needs_names_every_fault_that_shrinking_can_remove() {
    let record = simulate(
        "cluster n1 n2 n3\nstart all\nput k v\npartition n1 | n2\ndisk n2 sync-latency=5ms\n\
         clock n1 jump=+5s\nheal\nkill n1\nkill n2 n3\nstart n1 wipe token=other\n",
    );
    assert_eq!(
        needs(&record, VOCABULARY),
        "3 members, 1 partition, 1 disk `sync-latency` fault (n2), 1 clock `jump` fault (n1), \
         3 kills (n1 n2 n3), 1 disk wipe (n1), 1 operation"
    );
}
