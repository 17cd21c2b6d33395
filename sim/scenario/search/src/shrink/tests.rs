//! Tests of shrinking, with a fake `Judge` that looks for required words, and tests of when a
//! smaller run has the same cause.

use detsim_harness::run::VOCABULARY;
use detsim_language::parse;
use detsim_record::{Evidence, ThreadStall, Time};

use super::edits::Edit;
use super::lines::Line;
use super::*;

/// A script fails if it contains all `needed` words, or one of their alternatives: `a|b`.
#[derive(Default)]
struct Words {
    needed: &'static [&'static str],
    /// Without this word, the script fails only with the original seed.
    for_other_seeds: &'static str,
    /// Without this word, the script fails on a correct server too.
    for_controls: &'static str,
    /// If this is not 0, the script passes by chance in one of this many runs.
    passes_one_in: u64,
    runs: u64,
}

impl Words {
    fn fails(&mut self, attempt: &Attempt) -> bool {
        self.runs += 1;
        let text = attempt.script.to_string().replace("option lenient\n", "");
        self.needed.iter().all(|word| word.split('|').any(|it| text.contains(it)))
            && (attempt.seed == 7 || text.contains(self.for_other_seeds))
            && digest(&(&text, attempt.seed)).checked_rem(self.passes_one_in) != Some(0)
    }
}

impl Judge for Words {
    fn has_time(&self) -> bool {
        true
    }

    fn failing(&mut self, attempts: &[Attempt], wanted: Wanted) -> Vec<(usize, RunRecord)> {
        let failing = attempts.iter().enumerate().filter(|(_, attempt)| self.fails(attempt));
        let failing = failing.take(if wanted == Wanted::All { usize::MAX } else { 1 });
        failing
            .map(|(at, attempt)| {
                (
                    at,
                    RunRecord {
                        observed: Observed { seed: attempt.seed, ..record().observed },
                        ..record()
                    },
                )
            })
            .collect()
    }

    fn passes_controls(&mut self, script: &Script, _: u64) -> bool {
        script.to_string().contains(self.for_controls)
    }

    fn places_in(&self, _: &str) -> Vec<String> {
        Vec::new()
    }

    fn changed_places(&self) -> Vec<Vec<String>> {
        Vec::new()
    }

    fn has_progressed(&mut self, _: &Script, _: &RunRecord) {}

    fn likeliest_places(&self) -> Vec<String> {
        Vec::new()
    }

    fn end_search(&mut self) {}

    fn now_has(&mut self, _: usize) {}
}

fn needing(needed: &'static [&'static str]) -> Words {
    Words { needed, ..Words::default() }
}

fn shrunk(text: &str, judge: &mut Words) -> Shrunk {
    shrink(&parse("it", text, VOCABULARY).expect("it is legal"), VOCABULARY, record(), judge)
}

fn record() -> RunRecord {
    let stall = |line| ThreadStall {
        at: Time::ZERO,
        until: Time::ZERO,
        place: format!("wal/wal.go:{line}"),
        function: String::new(),
    };
    let evidence = Evidence { stalls: (10..20).map(stall).collect(), ..Evidence::default() };
    let plan = "cluster n1\n".to_owned();
    RunRecord {
        signature: "linearizability/no-order".to_owned(),
        ..RunRecord::new(Observed { evidence, plan, ..Observed::of("it", 7) }, Verdict::Safety)
    }
}

#[test]
fn everything_a_failure_does_not_need_is_removed() {
    let text = "seed 7\noption latency=1ms..2ms planted=none\n\
                cluster n1 n2 n3 n4 n5 snapshot-count=50 pre-vote=false\nstart all\n\
                workload register clients=8 rate=200/s keys=4\n\
                at 1.234567s kill n5\nat 3s partition n1 | n2 n3 n4 n5\nat 4.5s start n5\n\
                at 8s heal n1 | n2 n3 n4 n5\nat 9s pause n2\nrun 60s\nheal\nconverge\ncheck all\n";
    let judge = &mut needing(&[
        "start all",
        "pre-vote=false",
        "workload register",
        "partition n1",
        "run",
        "check",
    ]);
    let shrunk = shrunk(text, judge);
    assert_eq!(
        shrunk.script.to_string(),
        "seed 7\noption lenient\ncluster n1 n2 pre-vote=false\nstart all\nworkload register\n\
         at 10ms partition n1 | n2\nrun 20ms\ncheck all\n"
    );
    assert_eq!(shrunk.failing_seeds, Some(8));
    assert!(shrunk.is_minimal && judge.runs < 100, "{} runs", judge.runs);
}

/// A script with 200 writes, each to a key of its own.
fn many_writes() -> String {
    let puts = String::from_iter((100..300).map(|key| format!("put k{key} v\n")));
    format!("cluster n1\nstart all\n{puts}")
}

#[test]
fn a_race_that_passes_by_chance_is_shrunk_as_far_as_any_other_failure() {
    for passes_one_in in [0, 3] {
        let judge = &mut Words { passes_one_in, ..needing(&["k117", "k203", "k260"]) };
        let text = shrunk(&many_writes(), judge).script.to_string();
        assert_eq!(text.matches("put ").count(), 3, "{text}");
        assert!(judge.runs < 70 * (1 + passes_one_in), "{} runs", judge.runs);
    }
}

#[test]
fn a_line_stays_if_other_seeds_need_it() {
    let judge = &mut Words { for_other_seeds: "k150", ..needing(&["start all", "k260"]) };
    let shrunk = shrunk(&many_writes(), judge);
    assert!(shrunk.script.to_string().ends_with("all\nput k150 v\nput k260 v\n"), "{shrunk:?}");
    assert_eq!(shrunk.failing_seeds, Some(8));
}

#[test]
fn an_amplified_script_is_not_chosen_with_the_seeds_that_measure_it() {
    // Other seeds fail only if the body is repeated, because each round ends with `heal`.
    let judge = &mut Words { for_other_seeds: "heal", ..needing(&["start all", "put k"]) };
    let shrunk = shrunk("cluster n1\nstart all\nput k v\n", judge);
    assert!(SEEDS.contains(&shrunk.record.seed), "{shrunk:?}");
    assert_eq!(shrunk.failing_seeds, Some(8));
}

#[test]
fn a_removed_line_takes_along_what_would_be_wrong_without_it() {
    let text = "cluster n1 n2\nstart all\nput a 1 as=first\nput a 2 as=second\nkill n1 n2\n\
                start n1\nstart n2\ncompact second\nget a rev=second+1\n";
    let script = parse("it", text, VOCABULARY).expect("it is legal");
    let lines = Lines::of(&script, VOCABULARY, &BTreeSet::new());
    let without = |gone: &[usize]| {
        let edits = Vec::from_iter(gone.iter().map(|index| Edit::Line(*index)));
        let text = edits::apply(&lines, &Vec::from_iter(&edits)).text();
        text.trim_start_matches("cluster n1 n2\nstart all\n").to_owned()
    };
    assert_eq!(without(&[3, 4]), "put a 1 as=first\ncompact first\nget a rev=first+1\n");
    assert_eq!(without(&[2, 3, 4]), "compact 1\nget a rev=2\n");
    assert_eq!(without(&[4, 7, 8]), "put a 1\nput a 2\n");
}

#[test]
fn a_transaction_loses_single_requests() {
    let text = "cluster n1\nstart all\ntxn then get a and put b 1 and get c and delete d via=n1\n";
    let small = |needed| shrunk(text, &mut needing(needed)).script.to_string();
    assert!(small(&["put b", "get c"]).ends_with("\ntxn then put b 1 and get c\n"));
    assert!(small(&["put b"]).ends_with("\nput b 1\n"));
    assert!(small(&["start all", "txn"]).contains("\ntxn then "));
}

#[test]
fn a_transaction_loses_its_last_comparison() {
    let text = "txn if version a = 0 and version b = 0 then put a 1";
    let all = vec![Line::new(text, super::lines::Role::Ordinary)];
    let smaller = edits::apply(&Lines { all, vocabulary: VOCABULARY }, &[&Edit::Words(0, 7..11)]);
    assert_eq!(smaller.text(), "txn if version a = 0 then put a 1\n");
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
    let shrunk = shrunk(text, &mut needing(&["start all"]));
    assert!(!shrunk.is_minimal, "nobody has tried the script without that line");
    let shrunk = shrunk.script.to_string();
    assert!(
        shrunk.starts_with(
            "seed 7\noption lenient\ncluster n2\nstart all\nat 2s kill n2 # pin\nrun "
        ),
        "{shrunk}"
    );
}

#[test]
fn lists_keep_only_the_items_and_stalls_only_the_places_that_matter() {
    let text = "option go-variables=a.b=1,a.c=2,a.d=3\ncluster n1 feature-gates=A=true,B=true\n\
                start all\nstall n1 unlocks=2 salt=7 longest=1ns\nwait 1s\n";
    let needed = &["start all", "a.c=2", "stall n1", "salt=7|wal/wal.go:13"];
    let shrunk = shrunk(text, &mut needing(needed));
    let text = shrunk.script.to_string().replace('"', "");
    assert!(text.contains("go-variables=a.c=2\noption lenient\ncluster n1\n"), "{text}");
    assert!(text.contains("stall n1 places=wal/wal.go:13 longest"), "{text}");
}

#[test]
fn a_line_stays_if_a_correct_server_would_fail_without_it() {
    let judge = &mut Words { for_controls: "k150", ..needing(&["start all", "k260"]) };
    let shrunk = shrunk(&many_writes(), judge);
    assert!(shrunk.script.to_string().ends_with("all\nput k150 v\nput k260 v\n"), "{shrunk:?}");
    assert!(shrunk.is_minimal);
}

#[test]
fn exact_flags_and_checks_stay() {
    let text = "option exact-flags latency=1ms..2ms\ncluster n1 n2\nflags n1 name=a\nflags n2 name=b\n\
                start all\nput k v\nput l v\ncheck all\n";
    assert_eq!(
        shrunk(text, &mut needing(&["start all", "put k"])).script.to_string(),
        "seed 7\noption exact-flags\noption lenient\ncluster n1 n2\nflags n1 name=a\nflags n2 name=b\n\
         start all\nput k v\ncheck all\n"
    );
}

#[test]
fn an_application_keeps_its_user() {
    let text =
        "cluster n1\napp a1 cmd=reader\nstart all\nuser add reader password=x\nput k v\nstart a1\n";
    let small = shrunk(text, &mut needing(&["start all", "start a1"])).script.to_string();
    assert!(small.contains("user add reader") && !small.contains("put k"), "{small}");
}
