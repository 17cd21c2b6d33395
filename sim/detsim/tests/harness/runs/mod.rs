//! Tests of the runner in a fake world.

mod answers;
mod branches;
mod fake;
mod idle;
mod imports;
mod known;
mod performance;
mod plans;
mod recovery;
mod stalls;

use std::time::Duration;

use detsim::capability::Capability;
use detsim::language::{Script, parse};
use detsim::loop_world;
use detsim::run::{Setup, VOCABULARY, planned_seed, run};
use detsim::world::{Exit, Simulation, WorldError};
use detsim_record::{MemberIndex, Outcome, RunRecord, Time, Verdict};
use fake::FakeWorld;

fn script(text: &str) -> Script {
    parse("test", text, VOCABULARY).unwrap_or_else(|errors| panic!("{}", errors[0]))
}

/// The fake world's responses are made up, so by default only its exits are checked.
fn run_in(text: &str, seed: u64, world: &mut FakeWorld) -> RunRecord {
    let check = if text.contains("\ncheck ") { "" } else { "\ncheck process\n" };
    run(&Setup { scenario: "test", script: &script(&format!("{text}{check}")), seed }, world)
}

fn run_text(text: &str) -> RunRecord {
    run_in(text, 1, &mut FakeWorld::new(1))
}

/// The one finding of a run.
fn finding(record: &RunRecord) -> (&str, &str) {
    assert_eq!(record.findings.len(), 1, "{:?}", record.findings);
    (&record.signature, &record.findings[0].explanation)
}

const CHAOS: &str = "# A story.\n\
    cluster n1 n2 n3 n4 n5 size=3|5 snapshot-count=50|100|1000\n\
    start all\n\
    workload register clients=5 rate=50/s\n\
    nemesis partition every=1s..3s for=500ms..2s\n\
    nemesis kill targets=leader,minority every=2s..4s for=1s..2s\n\
    nemesis pause every=2s..4s for=1s..2s\n\
    nemesis flapping every=2s..5s for=1s\n\
    nemesis restart every=3s..5s\n\
    at 1.5s clock any jump=+5s\n\
    run 30s\n\
    heal\n\
    converge within=20s\n\
    check watch\n";

#[test]
fn plan_replays_the_run_event_for_event() {
    for seed in 1..=6 {
        let mut world = FakeWorld::new(seed);
        let first = run_in(CHAOS, seed, &mut world);
        assert!(first.verdict < Verdict::Liveness, "{:?} {}", first.findings, first.reason);
        let plan = script(&first.plan);
        assert_eq!(plan.to_string(), first.plan, "a plan is canonical");
        assert_eq!(planned_seed(&plan), Some(seed));
        let mut again = FakeWorld::new(seed);
        let setup = Setup { scenario: "plan", script: &plan, seed };
        let second = run(&setup, &mut again);
        let differs =
            world.trace().into_iter().zip(again.trace()).find(|(one, other)| one != other);
        assert_eq!(differs, None);
        assert_eq!(second.trace_hash, first.trace_hash);
        assert_eq!(second.history, first.history);
        assert_eq!(second.plan.lines().last(), first.plan.lines().last());
        let timed = |plan: &str| plan.lines().filter(|line| line.starts_with("at ")).count();
        assert_eq!(timed(&second.plan), timed(&first.plan));
        assert!(timed(&first.plan) > 5);
    }
}

#[test]
fn the_seed_determines_the_trace_hash() {
    let hash = |seed| run_in(CHAOS, seed, &mut FakeWorld::new(seed)).trace_hash;
    assert_eq!(hash(1), hash(1));
    assert_ne!(hash(1), hash(2));
}

#[test]
fn taking_a_fault_out_of_a_plan_shifts_no_other_draw() {
    let first = run_in(CHAOS, 3, &mut FakeWorld::new(3));
    let less: Vec<&str> = first.plan.lines().filter(|line| !line.starts_with("at ")).collect();
    let quiet_periods = run_in(&less.join("\n"), 3, &mut FakeWorld::new(3));
    let calls = |record: &RunRecord| -> Vec<String> {
        let mut first_of_each = Vec::new();
        let mut seen = Vec::new();
        for operation in &record.history.operations {
            if !seen.contains(&operation.client) {
                seen.push(operation.client);
                first_of_each.push(format!("{:?} {:?}", operation.client, operation.call));
            }
        }
        first_of_each.truncate(5);
        first_of_each.sort();
        first_of_each
    };
    assert_eq!(calls(&quiet_periods), calls(&first));
    assert!(!quiet_periods.plan.contains("\nat "));
}

#[test]
fn names_given_by_let_and_roles_become_members_in_the_plan() {
    let record = run_text(
        "cluster n1 n2 n3\nstart all\nlet old = leader\npartition old | rest\n\
         expect leader in rest within=3s\nput k v via=leader\nheal\nkill old\n",
    );
    assert_eq!(record.verdict, Verdict::Passed, "{:?}", record.findings);
    for line in [
        "start n1 n2 n3",
        "let old = n1",
        "partition n1 | n2 n3",
        "expect leader in n2 n3 within=3s",
        "put k v via=n2",
        "heal",
        "kill n1",
    ] {
        assert!(record.plan.lines().any(|it| it == line), "{line} is not in\n{}", record.plan);
    }
}

#[test]
fn start_flags_combine_defaults_and_overrides() {
    let text = "cluster n1 n2 token=x\nmember n3\nstart n2\nstart n1 snapshot-count=5\n\
                member-add n3\nstart n3 state=existing\nrestart n1 initial-cluster=n9=${n3.peer}\n";
    let mut world = FakeWorld::new(1);
    let record = run_in(text, 1, &mut world);
    assert_eq!(record.verdict, Verdict::Passed, "{:?}", record.findings);
    let starts: Vec<String> =
        world.trace().into_iter().filter(|line| line.contains("start ")).collect();
    let has = |member: usize, name: &str, value: &str| {
        let flag = format!("(\"{name}\", \"{value}\")");
        assert!(starts[member].contains(&flag), "{flag} is not in {}", starts[member]);
    };
    has(1, "name", "n1");
    has(1, "initial-cluster", "n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380");
    has(1, "initial-cluster-token", "x");
    has(1, "snapshot-count", "5");
    has(2, "initial-cluster-state", "existing");
    has(
        2,
        "initial-cluster",
        "n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380,n3=http://10.0.0.3:2380",
    );
    has(3, "snapshot-count", "5");
    has(3, "initial-cluster", "n9=http://10.0.0.3:2380");
}

#[test]
fn an_exit_is_a_crash_unless_it_matches_an_expectation() {
    let die = |code| Exit { code, reason: "cannot go on".to_owned() };
    let check = |text: &str, exit: Exit| {
        let mut world = FakeWorld::new(1);
        world.dies = Some((MemberIndex(0), exit));
        run_in(&format!("cluster n1 n2 n3\nstart all\n{text}"), 1, &mut world)
    };
    let record = check("expect n1 exits code=1 log=\"go on\"\n", die(1));
    assert_eq!(record.verdict, Verdict::Passed, "{:?}", record.findings);
    let record = check("wait 1s\n", die(1));
    assert_eq!(record.verdict, Verdict::Crash);
    assert_eq!(
        finding(&record),
        ("process/unexpected-exit", "n1 exited unexpectedly with code 1: \"cannot go on\"")
    );
    let record = check("expect n1 exits\n", die(101));
    assert_eq!(finding(&record).0, "process/panic");
    let record = check("expect n2 exits within=1s\n", die(1));
    assert!(record.findings.iter().any(|it| it.signature() == "expect/exits"));
    assert_eq!(record.signature, "process/unexpected-exit", "a crash is worse");
    let record = check("expect n1 exits code=2\n", die(1));
    assert!(record.findings.iter().any(|it| it.signature() == "expect/exit-code"));
    let record = check("expect n1 exits log=\"other\"\n", die(1));
    assert!(record.findings.iter().any(|it| it.signature() == "expect/exit-log"));
}

#[test]
fn a_recovered_full_disk_excuses_only_a_no_space_exit() {
    let check = |reason: &str| {
        let mut world = FakeWorld::new(1);
        world.dies = Some((MemberIndex(0), Exit { code: 1, reason: reason.to_owned() }));
        let text = "cluster n1 n2 n3\nstart all\ndisk n1 full\ndisk n1 recover\nwait 1s\n";
        run_in(text, 1, &mut world).verdict
    };
    assert_eq!(check("write data/member/snap/db: no space left on device"), Verdict::Passed);
    assert_eq!(check("cannot go on"), Verdict::Crash);
}

#[test]
fn answers_are_compared() {
    let head = "cluster n1 n2 n3\nstart all\n";
    let good = "put k v\nget k; expect value=v count=1 revision=2\nget none; expect none\n\
                delete k; expect count=1\nput k w; expect any\n";
    assert_eq!(run_text(&format!("{head}{good}")).verdict, Verdict::Passed);
    let record = run_text(&format!("{head}put k v\nget k via=n1; expect value=w\n"));
    assert_eq!(record.verdict, Verdict::Unmet);
    assert_eq!(
        finding(&record),
        (
            "expect/answer",
            "`get k via=n1; expect value=w`: expected value=w, found ok revision=2 count=1 \
             \"k\"=\"v\""
        )
    );
    assert_eq!(record.findings[0].operations, [record.history.operations[1].id]);
    let record =
        run_text("cluster n1 n2 n3\nstart n1 n2\nput k v via=n3; expect fail \"not run\"\n");
    assert_eq!(record.verdict, Verdict::Passed, "{:?}", record.findings);
}

#[test]
fn unknown_outcomes_retire_their_client() {
    let unknown = |operation: &detsim_record::Operation| {
        matches!(operation.outcome, Some(Outcome::Unknown(_)))
    };
    let chaos = run_in(CHAOS, 5, &mut FakeWorld::new(5));
    assert!(chaos.history.operations.iter().any(unknown));
    for (index, operation) in chaos.history.operations.iter().enumerate() {
        let later = &chaos.history.operations[index + 1..];
        if unknown(operation) {
            assert!(
                later
                    .iter()
                    .all(|it| it.client != operation.client || it.invoked < operation.completed)
            );
        }
    }
}

#[test]
fn a_cluster_that_does_not_recover_is_a_finding_only_if_it_could() {
    let text = "cluster n1 n2 n3\nstart all\nconverge within=2s\n";
    let mut world = FakeWorld::new(1);
    world.is_leaderless = true;
    let record = run_in(text, 1, &mut world);
    assert_eq!(record.verdict, Verdict::Liveness);
    assert_eq!(record.signature, "converge/stuck");
    assert_eq!(record.history.survivors, [0, 1, 2].map(MemberIndex));
    let mut world = FakeWorld::new(1);
    world.is_leaderless = true;
    let text = "cluster n1 n2 n3\nstart all\npartition n1 | n2 n3\nkill n2\nconverge within=2s\n\
                check headers\n";
    let record = run_in(text, 1, &mut world);
    assert_eq!(record.verdict, Verdict::Undecided);
    assert_eq!(record.checks.len(), 2, "what was seen is judged all the same");
    assert!(
        record.reason.ends_with(
            "recovery was not required: voters: 3; running with intact disks: 1; of these, connected: 1"
        ),
        "{}",
        record.reason
    );
}

#[test]
fn the_last_fault_ends_when_nothing_is_broken_any_more() {
    let record = run_text(
        "cluster n1 n2 n3\nstart all\nwait 1s\npartition n1 | n2\npause n3\nwait 1s\nheal n1 | n2\n\
         wait 1s\nresume n3\nwait 1s\n",
    );
    let healed = record.history.healed.expect("healed");
    assert_eq!(Duration::from_nanos(healed.0), Duration::from_secs(3));
    let record = run_text("cluster n1 n2 n3\nstart all\npause n3\nwait 1s\n");
    assert_eq!(record.history.healed, None);
    let record = run_text("cluster n1 n2 n3\nstart all\nwait 1s\n");
    assert_eq!(record.history.healed, None);
}

#[test]
fn heal_restarts_only_members_killed_by_scheduled_faults() {
    let record = run_text(
        "cluster n1 n2 n3\nstart all\nkill n1\nat 500ms kill n2\nrun 1s\nheal\n\
         expect n2 running\n",
    );
    assert_eq!(record.verdict, Verdict::Passed, "{:?}", record.findings);
    let record = run_text("cluster n1 n2 n3\nstart all\nkill n1\nheal\nexpect n1 running for=1s\n");
    assert_eq!(finding(&record).0, "expect/running");
}

#[test]
fn an_unsupported_scenario_is_skipped_with_a_reason() {
    let mut world = FakeWorld::new(1);
    world.capabilities.deny(Capability::LinkFaults, "it has no network");
    let record =
        run_in("cluster n1 n2\nstart all\nat 1s partition n1 | n2\nrun 2s\n", 1, &mut world);
    assert_eq!(record.verdict, Verdict::Skipped);
    let why =
        "`at 1s partition n1 | n2` at line 3: the loop world cannot break links: it has no network";
    assert_eq!(record.reason, why);
    assert!(world.trace().is_empty(), "nothing has started");
    let record = run_text("needs real-processes\ncluster n1\nstart n1\n");
    assert_eq!(record.verdict, Verdict::Skipped);
    let why = "`needs real-processes` at line 1: the loop world cannot run real processes";
    assert_eq!(record.reason, why);
}

#[test]
fn a_world_that_meets_what_it_lacks_leaves_the_run_undecided() {
    let text = "cluster n1\nstart n1\nworkload register\nrun 2s\n";
    let ended_ns = run_text(text).simulated_ns;
    // The first time is during a statement, and the second while the last operations complete.
    for at_ns in [1_000_000_000, ended_ns - 1] {
        let mut world = FakeWorld::new(1);
        let error = WorldError::Unsupported { world: "loop", what: "fork".to_owned() };
        world.fail_at(Time(at_ns), error);
        let record = run_in(text, 1, &mut world);
        assert_eq!((record.verdict, record.simulated_ns), (Verdict::Undecided, at_ns));
        assert_eq!((&*record.reason, record.findings.len()), ("the loop world cannot fork", 0));
    }
}

#[test]
fn a_new_member_may_exit_as_removed_only_if_it_adopted_a_removed_id() {
    let text = "cluster n1 n2 n3\nstart n1 n2\npause n2\nresume n2\nmember-remove n3\n\
                member-add n3\nstart n3 wipe state=existing\nwait 1s\n";
    let verdict = |identity| {
        let mut world = FakeWorld::new(1);
        let reason = "the member has been permanently removed from the cluster".to_owned();
        world.dies = Some((MemberIndex(2), Exit { code: 1, reason }));
        world.identity = Some(identity);
        run_in(text, 1, &mut world).verdict
    };
    // 102 is n3's id in the fake member list; 777 is unrelated.
    assert_eq!(verdict(102), Verdict::Passed);
    assert_eq!(verdict(777), Verdict::Crash);
}

#[test]
fn a_removed_member_may_exit_before_the_response_and_the_kill() {
    let mut world = FakeWorld::new(1);
    world.leaves = true;
    let text = "option accept=no-effect\ncluster n1 n2 n3\nstart all\nmember-remove n3\nkill n3\n";
    let record = run_in(text, 1, &mut world);
    assert_eq!(record.verdict, Verdict::Passed, "{:?}", record.findings);
    assert_eq!(record.history.exits.len(), 1);
}

#[test]
fn an_expected_finding_passes_and_its_absence_fails() {
    let text = "cluster n1\nstart n1\nexpect finding unexpected-exit\nwait 1s\n";
    let mut world = FakeWorld::new(1);
    world.dies = Some((MemberIndex(0), Exit { code: 2, reason: "panic".to_owned() }));
    let record = run_in(text, 1, &mut world);
    assert_eq!(record.verdict, Verdict::Passed, "{:?}", record.findings);
    assert_eq!(record.expected.len(), 1);
    let record = run_text(text);
    assert_eq!(record.verdict, Verdict::Unmet);
    assert_eq!(finding(&record).0, "expect/finding");
}

#[test]
fn a_script_goes_on_after_an_allowed_expectation_and_does_not_pass_if_it_stops() {
    let text = "cluster n1\nstart n1\nallow finding expect/answer\nget k; expect value=v\n";
    assert_eq!(run_text(text).verdict, Verdict::Passed);
    assert_eq!(run_text(&format!("{text}put k v\n")).operations, 2);
    let record =
        run_text(&format!("option fail-fast\n{}put k v\n", text.replace("allow", "expect")));
    assert_eq!(
        (record.verdict, &*record.reason),
        (Verdict::Undecided, "the run stopped before `put k v`")
    );
}

#[test]
fn a_misspelt_rule_is_an_error() {
    for name in ["linearizability/stale-raed", "stale-raed", "leases/stale-read", "harness"] {
        let text = format!("cluster n1\nallow finding {name}\n");
        assert!(detsim::run::Registry::BUILT_IN.parse("", &text).is_err(), "{name}");
    }
}

#[test]
fn a_cluster_that_does_not_recover_is_found_without_converge() {
    let mut world = FakeWorld::new(1);
    world.is_leaderless = true;
    let record = run_in("cluster n1 n2 n3\nstart all\npause n1\nheal\ncheck all\n", 1, &mut world);
    assert_eq!(record.signature, "converge/stuck");
}

#[test]
fn an_unmet_expect_checked_fails_the_run() {
    let text = "cluster n1\nstart n1\nexpect checked \"operations\"\nput k v\ncheck headers\n";
    let record = run_text(text);
    assert_eq!(record.verdict, Verdict::Unmet, "{:?}", record.checked);
    assert_eq!(finding(&record).0, "expect/checked");
    let checked = record.checked.first().expect("the checker has seen the put");
    let text = text.replace("operations", checked.trim_end_matches('.'));
    assert_eq!(run_text(&text).verdict, Verdict::Passed);
}

#[test]
fn a_run_reports_its_omissions() {
    let simulated = |text: &str| {
        let record = idle::simulate(&format!("cluster n1 n2 n3\nstart all\n{text}"));
        let remarks = String::from_iter(record.remarks.iter().map(|remark| match remark {
            detsim_record::Remark::Omission(omission) => omission.text.clone(),
            other => format!("{other:?}"),
        }));
        (record.verdict, record.reason.split(". If").next().unwrap().to_owned(), remarks)
    };
    for (text, verdict, reason, remarks) in [
        ("workload register\nrun 1s\nput k v\n", Verdict::Passed, "", ""),
        ("put k v\ncheck watch\n", Verdict::Passed, "", r#"Untested(IdleChecker("watch"))"#),
        (
            "nemesis kill every=999ms..9h\nkill n1\nat 1s kill n1\nrun 2s\nput k v\n",
            Verdict::Undecided,
            "`at 1s kill n1` did nothing: none of these members was running",
            "`nemesis kill every=999ms..9h` never fired in `run 2s`",
        ),
        (
            "kill-at n1 after=sync count=9999\nput k v\n",
            Verdict::Undecided,
            "`kill-at n1 after=sync count=9999` never happened",
            "",
        ),
        ("option lenient\nkill-at n1 after=sync count=9999\nput k v\n", Verdict::Passed, "", ""),
    ] {
        assert_eq!(simulated(text), (verdict, reason.to_owned(), remarks.to_owned()), "{text}");
    }
}

#[test]
fn an_impossible_statement_is_reported_with_its_line() {
    let record = run_text("cluster n1 n2\nstart n1\n\nkill n2\n");
    assert_eq!(record.verdict, Verdict::Unmet);
    assert_eq!(
        finding(&record).1,
        "line 4: `kill n2`: this statement is impossible now: n2 does not run"
    );
}

#[test]
fn later_expectations_are_checked_after_one_has_failed_and_the_first_names_the_run() {
    let text = "cluster n1\nstart all\nget k; expect value=v\nexpect no-leader within=1s\n";
    let record = run_text(text);
    let rules = Vec::from_iter(record.findings.iter().map(|finding| finding.signature()));
    assert_eq!(rules, ["expect/answer", "expect/no-leader"]);
    // A statement that is impossible after a failed expectation is not a second failure.
    let record = run_text(&format!("{text}kill n1\nkill n1\nput k v\n"));
    assert_eq!((record.findings.len(), record.operations), (2, 1));
}

#[test]
fn a_failed_run_has_a_plan_with_the_rest_of_the_script() {
    let record = run_text(
        "option fail-fast\ncluster n1 n2 n3\nstart all\nget k; expect value=v\nat 1s kill n1\n\
         nemesis kill\nrun 2s\ncheck all\n",
    );
    let rest: Vec<&str> = record.plan.lines().rev().take(5).collect();
    assert_eq!(
        rest,
        ["check all", "run 2s", "nemesis kill", "at 1s kill n1", "get k; expect value=v"]
    );
}
