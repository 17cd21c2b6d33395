//! Tests of shrinking, with a fake judge that looks for required words, and of what keeps a cause.

use super::*;
use crate::run::{Setup, loop_world, run};

/// A script fails if it contains all `needed` words.
struct Words {
    needed: &'static [&'static str],
    runs: u64,
}

impl Words {
    fn fails(&mut self, attempt: &Attempt) -> bool {
        self.runs += 1;
        let text = attempt.script.to_string();
        self.needed.iter().all(|word| text.contains(word))
    }
}

impl Judge for Words {
    fn has_time(&self) -> bool {
        true
    }

    fn run(&mut self, _: &Attempt) -> RunRecord {
        record()
    }

    fn first(&mut self, attempts: &[Attempt]) -> Option<(usize, RunRecord)> {
        let at = attempts.iter().position(|attempt| self.fails(attempt))?;
        Some((at, RunRecord { seed: attempts[at].seed, ..record() }))
    }

    fn count(&mut self, attempts: &[Attempt]) -> Option<u64> {
        Some(attempts.iter().filter(|attempt| self.fails(attempt)).count() as u64)
    }

    fn now_has(&mut self, _: usize) {}
}

fn record() -> RunRecord {
    RunRecord {
        verdict: Verdict::Safety,
        signature: "linearizability/no-order".to_owned(),
        ..RunRecord::of("it", 7)
    }
}

#[test]
fn everything_a_failure_does_not_need_is_removed() {
    let text = "seed 7\noption latency=1ms..2ms planted=none\n\
                cluster n1 n2 n3 n4 n5 snapshot-count=50 pre-vote=false\nstart all\n\
                workload register clients=8 rate=200/s keys=4\n\
                at 1.234567s kill n5\nat 3s cut n1 | n2 n3 n4 n5\nat 4.5s start n5\n\
                at 8s heal n1 | n2 n3 n4 n5\nat 9s pause n2\nrun 60s\nheal\nconverge\ncheck all\n";
    let script = parse("it", text, VOCABULARY).expect("it is legal");
    let mut judge = Words {
        needed: &["start all", "pre-vote=false", "workload register", "cut n1", "run", "check"],
        runs: 0,
    };
    let shrunk = shrink(&script, record(), &mut judge);
    assert_eq!(
        shrunk.script.to_string(),
        "seed 7\ncluster n1 n2 pre-vote=false\nstart all\nworkload register\nat 0s cut n1 | n2\n\
         run 1ns\ncheck all\n"
    );
    assert_eq!(shrunk.often, Some(8));
    assert!(judge.runs < 400, "{} runs", judge.runs);
}

#[test]
fn an_unmet_expectation_keeps_the_lines_that_it_may_depend_on() {
    let needed = |unmet: &str| {
        let text = format!(
            "cluster n1 n2 n3\nstart all\nput k v\nput l v\nget k\nkill n3\n\
             # The run stopped at the next line.\n{unmet}\ncheck all\n"
        );
        let script = parse("it", &text, VOCABULARY).expect("it is legal");
        unmet::needed(&script).into_iter().collect::<Vec<usize>>()
    };
    assert_eq!(needed("get k; expect value=v"), [2, 6]);
    assert_eq!(needed("get j to=m; expect count=2"), [2, 3, 6]);
    assert_eq!(needed("put k w"), [6]);
    assert_eq!(needed("expect p99 put < 1ms"), [0, 6]);
    assert_eq!(needed("expect no-leader"), [0, 1, 5, 6]);
    assert_eq!(needed("put k w; expect fail \"no space\""), [0, 1, 2, 3, 5, 6]);
}

#[test]
fn pinned_lines_stay_word_for_word() {
    let text = "cluster n1 n2 n3\nstart all\nput a 1\nat 2s kill n2 # pin: it matters\nrun 3s\n";
    let script = parse("it", text, VOCABULARY).expect("it is legal");
    let shrunk = shrink(&script, record(), &mut Words { needed: &["start all"], runs: 0 });
    let shrunk = shrunk.script.to_string();
    assert!(
        shrunk.starts_with("seed 7\ncluster n2\nstart all\nat 2s kill n2 # pin\nrun "),
        "{shrunk}"
    );
}

fn simulate(text: &str) -> RunRecord {
    let script = &parse("it", text, VOCABULARY).expect("it is legal");
    run(&Setup { scenario: "it", script, seed: 1 }, &mut loop_world(script, 1))
}

#[test]
fn losses_are_ordered_by_what_is_left_of_an_acknowledged_write() {
    let loss = |faults: &str| {
        let written = "cluster n1 n2 n3\nstart all\nexpect all ready\nput k v\nwait 1s";
        Cause::of(&simulate(&format!("{written}\n{faults}\n"))).loss
    };
    assert_eq!(loss("kill all\nstart all"), Loss::Nothing);
    let replace = "kill n3\nmember-remove n3\nwait 6s\nmember-add n3\nstart n3 wipe state=existing";
    assert_eq!(loss(replace), Loss::Nothing);
    assert_eq!(loss("kill all\nstart n3 wipe"), Loss::Minority);
    assert_eq!(loss("kill n2\nput l v\nkill all\nstart n3 wipe"), Loss::Stranded, "n2 lacks it");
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
    let cause = Cause::of(&run("n1 n2 n3", "pause n3\nresume n3\nlink all | all latency=1s"));
    assert!(cause.is_kept_by(&run("n1 n2 n3", "link all | all latency=1s")));
    assert!(!cause.is_kept_by(&run("n1 n2 n3", "pause n3\nlink all | all latency=1s")));
    assert!(!cause.is_kept_by(&run("n1 n2", "link all | all latency=1s")));
}

#[test]
fn needs_names_every_fault() {
    let record = simulate(
        "cluster n1 n2 n3\nstart all\nput k v\ncut n1 | n2\ndisk n2 sync-latency=5ms\n\
         clock n1 jump=+5s\nheal\nkill n1\nkill n2 n3\nstart n1 wipe token=other\n",
    );
    assert_eq!(
        needs(&record),
        "3 members, 1 partition, 1 disk `sync-latency` fault (n2), 1 clock `jump` fault (n1), \
         3 kills (n1 n2 n3), 1 disk wipe (n1), 1 `initial-cluster-token` override (n1), 1 operation"
    );
}
