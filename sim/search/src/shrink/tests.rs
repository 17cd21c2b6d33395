//! Tests of shrinking, with a fake judge that looks for required words, and of what keeps a cause.

use detsim_harness::run::VOCABULARY;
use detsim_record::{Evidence, ThreadStall};

use super::*;

/// A script fails if it contains all `needed` words, or one of their alternatives: `a|b`.
struct Words {
    needed: &'static [&'static str],
    runs: u64,
}

impl Words {
    fn fails(&mut self, attempt: &Attempt) -> bool {
        self.runs += 1;
        let text = attempt.script.to_string();
        self.needed.iter().all(|word| word.split('|').any(|it| text.contains(it)))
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
    let stall = |line| ThreadStall {
        at: Time::ZERO,
        until: Time::ZERO,
        place: format!("wal/wal.go:{line}"),
    };
    RunRecord {
        evidence: Evidence { stalls: (10..20).map(stall).collect(), ..Evidence::default() },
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
    let shrunk = shrink(&script, VOCABULARY, record(), &mut judge);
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
    let shrunk =
        shrink(&script, VOCABULARY, record(), &mut Words { needed: &["start all"], runs: 0 });
    let shrunk = shrunk.script.to_string();
    assert!(
        shrunk.starts_with("seed 7\ncluster n2\nstart all\nat 2s kill n2 # pin\nrun "),
        "{shrunk}"
    );
}

#[test]
fn lists_keep_only_the_items_and_stalls_only_the_places_that_matter() {
    let text = "option go-variables=a.b=1,a.c=2,a.d=3\ncluster n1 feature-gates=A=true,B=true\n\
                start all\nstall n1 unlocks=2 salt=7 longest=1ns\nwait 1s\n";
    let script = parse("it", text, VOCABULARY).expect("it is legal");
    let needed = &["start all", "a.c=2", "stall n1", "salt=7|wal/wal.go:13"];
    let shrunk = shrink(&script, VOCABULARY, record(), &mut Words { needed, runs: 0 });
    let text = shrunk.script.to_string().replace('"', "");
    assert!(text.contains("go-variables=a.c=2\ncluster n1\n"), "{text}");
    assert!(text.contains("stall n1 places=wal/wal.go:13 longest"), "{text}");
}

#[test]
fn a_generated_scenario_can_lose_each_of_its_parts_at_once() {
    let text = "cluster n1 pre-vote=false\nstart n1\nexpect n1 ready\nstop n1\nstart n1\nconverge\n\
                workload register\nat 1s hash\nat 2s defragment\nat 3s hash\nrun 5s\ncheck all\n";
    let script = parse("it", text, VOCABULARY).expect("it is legal");
    let candidates = Lines::of(&script, VOCABULARY, &BTreeSet::new()).without_parts();
    let parts = ["stop", "workload", "hash", "defragment", "pre-vote"];
    for gone in parts {
        let lacks_only_it = |candidate: &Lines| {
            parts.iter().all(|part| candidate.text().contains(part) == (*part != gone))
        };
        assert!(candidates.iter().any(lacks_only_it), "{gone}");
    }
}
