//! Tests that a command does not pass when it checked nothing. Also tests `--fail-on`, `--accept`,
//! and scenario files that name their own world.

mod labels;

use detsim::Json;

use super::Workdir;

const PASSES: &str = "cluster n1\nstart all\nput k v\nget k; expect value=v\ncheck all\n";
const CHECKS_NOTHING: &str = "cluster n1\nstart all\nrun 1s\ncheck watch\n";
/// A scenario that has a remark only with some seeds.
const SOMETIMES_SHARED: &str = "cluster n1\nstart all\nput {k|m} v\nworkload mixed\nrun 2s\n";
/// The commands that run the directory `ci` with many seeds.
const MANY: [&str; 3] = ["run ci --seeds 1..8", "sweep ci --seeds 1..8", "nightly ci --seeds 8"];

fn skipped() -> String {
    format!("needs real-processes\n{PASSES}")
}

/// Creates a directory `ci` with `scenario` as `it.scenario`, and with another scenario that
/// passes.
fn team(name: &str, scenario: &str) -> Workdir {
    let workdir = Workdir::new(name);
    std::fs::create_dir(workdir.0.join("ci")).unwrap();
    workdir.write("ci/good.scenario", PASSES);
    workdir.write("ci/it.scenario", scenario);
    workdir
}

#[test]
fn a_kept_scenario_that_tests_nothing_is_undecided_until_it_is_acknowledged() {
    for (scenario, why) in [(&*skipped(), "was skipped"), (CHECKS_NOTHING, "nothing was tested")] {
        for command in MANY {
            let workdir = team("untested", scenario);
            let line = "untested in ci/it.scenario";
            workdir.check(&format!("{command} --accept untested=./ci/it.scenario"), 0, &[]);
            workdir.check(
                &format!("{command} --accept untested=ci/ti.scenario"),
                2,
                &["did you mean"],
            );
            workdir.check(command, 6, &[why, line, "server: detcd "]);
            workdir.write("detsim-acknowledged.txt", line);
            workdir.check(command, 0, &[]);
            workdir.check(&format!("{command} --fail-on caveats"), 6, &["--fail-on caveats"]);
        }
    }
}

#[test]
fn a_command_in_which_nothing_ran_is_undecided_whatever_is_muted() {
    let workdir = team("nothing-ran", &skipped());
    workdir.write("detsim-acknowledged.txt", "untested in ci/it.scenario");
    for command in ["run", "replay --seed 1", "sweep", "nightly --seeds 2", "bench"] {
        workdir.check(&format!("{command} ci/it.scenario"), 6, &["was skipped"]);
    }
    workdir.check("run ci/it.scenario --seed 1 --json --junit it.xml --out out", 6, &["untested"]);
    assert!(workdir.read("it.xml").contains("<failure type=\"untested\""));
    assert!(workdir.read("out/summary.json").contains("\"undecided\": 1"));
}

#[test]
fn only_a_shipped_scenario_that_is_not_named_may_be_skipped() {
    let workdir = team("shipped", &skipped());
    workdir.check("run ci/good.scenario mixed --seed 1", 0, &[" skipped"]);
    workdir.check(
        "run ci/good.scenario process/switch-server-implementation --seed 1",
        6,
        &["untested"],
    );
    std::fs::rename(workdir.0.join("ci"), workdir.0.join("scenarios")).unwrap();
    workdir.check("--seed 1", 6, &["untested in it"]);
}

#[test]
fn a_remark_of_some_seeds_is_shown_and_fails_a_strict_command() {
    let workdir = team("strict", SOMETIMES_SHARED);
    workdir.check(MANY[0], 0, &[" of 8 runs, first seed "]);
    for command in MANY {
        workdir.check(command, 0, &["may change"]);
        workdir.check(&format!("{command} --fail-on caveats"), 6, &["may change"]);
    }
    let printed = workdir.check("run ci --seeds 1..8 --fail-on caveats", 6, &[]);
    let replay = printed.lines().find_map(|line| line.split_once(" replay ")).unwrap().1;
    workdir.check(&format!("replay {replay}"), 6, &["--fail-on caveats"]);
    workdir.check("merge detsim-out/sweep/1", 0, &[]);
    workdir.check("merge detsim-out/sweep/1 --fail-on caveats", 6, &[]);
    workdir.check("merge detsim-out/sweep/2", 6, &[]);
}

#[test]
fn failing_on_remarks_still_allows_shipped_scenarios_to_be_skipped() {
    let workdir = team("remarks", &SOMETIMES_SHARED.replace("{k|m}", "m"));
    workdir.check("run ci/good.scenario mixed --seed 1 --fail-on remarks", 0, &[" skipped"]);
    let parts = ["may change", "--seed 1 --fail-on remarks\n"];
    workdir.check("run ci mixed --seed 1 --fail-on remarks", 6, &parts);
}

#[test]
fn a_skipped_seed_does_not_drop_the_others() {
    let workdir = team("some-skips", &format!("needs {{real-processes|internals}}\n{PASSES}"));
    let printed = workdir.check("sweep ci/it.scenario --seeds 1..20 -j1 --json", 0, &[]);
    let count = |verdict| printed.matches(&format!("\"verdict\":\"{verdict}\"")).count();
    assert!(count("skipped") > 1 && count("passed") + count("skipped") == 20, "{printed}");
}

#[test]
fn a_skipped_run_does_not_count_as_repeated() {
    let workdir = team("skipped-twice", &skipped());
    let command = "run ci --seed 1 --check-determinism";
    let parts = ["ci/it.scenario with seed 1 was skipped", "1 of 2 runs had identical events"];
    workdir.check(command, 6, &parts);
    workdir.check(&format!("{command} --accept untested=ci/it.scenario"), 0, &parts);
}

#[test]
fn an_unknown_defect_is_an_error_wherever_it_is_accepted() {
    let workdir = team("unknown-defect", &format!("option accept=15247,unfxied\n{PASSES}"));
    workdir.check("run ci", 2, &["ci/it.scenario: `option accept=`", "did you mean `unfixed`?"]);
    workdir.check("sweep --accept 13767", 2, &["--accept: ", "did you mean `13766`?"]);
    workdir.write("known", "# ours\naccept 15247, quiet-wacth  # why\n");
    workdir.check("run ci/good.scenario --muted known", 2, &["known:2: ", "`quiet-watch`?"]);
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn plans_and_generated_scenarios_say_what_is_accepted() {
    let fails = PASSES.replace("value=v", "value=w");
    let workdir = team("accepts", &format!("option accept=20418\n{fails}"));
    let etcd = scripts::peers::etcd().display().to_string();
    let world = format!("--server etcd={etcd}");
    workdir.check(&format!("sweep --dry-run --seed 1 {world}"), 0, &["option accept=unfixed\n"]);
    let shown = workdir.check(&format!("sweep --dry-run --seed 1 --accept none {world}"), 0, &[]);
    assert!(!shown.contains("accept="), "{shown}");

    workdir.write("detsim-acknowledged.txt", "accept 15247");
    let command =
        format!("run ci/it.scenario --seed 1 --accept 13766 --shrink 5s --out out {world}");
    workdir.check(&command, 7, &["accepting: 13766, 15247, 20418", "--accept 13766,15247\n"]);
    workdir.write("detsim-acknowledged.txt", "");
    for file in ["it-1.plan", "it-1-small.scenario"] {
        workdir.check(&format!("replay out/{file}"), 7, &["accepting: 13766, 15247, 20418"]);
    }
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_file_runs_on_its_own_server_unless_the_options_replace_it_aloud() {
    let workdir = team("own-world", &format!("# Server: etcd 3.6\n{PASSES}"));
    workdir.check("run ci", 2, &["needs a line like `# World: sandbox`"]);
    workdir.write("ci/it.scenario", &format!("# World: sandbox\n# Server: etcd 3.6\n{PASSES}"));
    let remark =
        "asks for etcd 3.6 in the sandbox world, but the command line selected the loop world";
    workdir.check("run ci --world loop --fail-on caveats", 6, &[remark]);

    let etcd = scripts::peers::etcd().display().to_string();
    let release = detsim_servers::Server::identify(etcd.as_ref()).unwrap().version;
    let header = format!("# World: sandbox\n# Server: {release} path={etcd}\nseed 1\n");
    workdir.write("ci/it.scenario", &(header + &skipped()));
    for command in MANY.into_iter().chain(["run ci --seed 1 --check-determinism"]) {
        workdir.check(command, 0, &[&format!("server: {release}\n"), " (simulated)\n"]);
    }
    let night = workdir.read("detsim-out/sweep/2/night.json");
    assert!(night.contains("\"ci/it.scenario on etcd in the sandbox world\": 1"), "{night}");
}

#[test]
fn a_summary_names_the_version_that_simulated_members_act_as() {
    let workdir = team("acts-as", &PASSES.replace("cluster n1", "cluster n1 compat-version=3.5"));
    let default =
        format!("as etcd {} (simulated)", detcd::version::CompatVersion::default().name());
    workdir.check("run ci --seed 1", 0, &[&default, "as etcd 3.5 (simulated)"]);
}

#[test]
fn a_server_that_is_named_in_vain_is_an_error() {
    for (scenario, error) in [
        (format!("# world: sandbox\n{PASSES}"), "it.scenario:1: `# world: sandbox` has no effect"),
        (format!("{PASSES}# Server: etcd 3.6\n"), "it.scenario:6: "),
        (format!("# World: loop\n# Server: etcd 3.6\n{PASSES}"), "sandbox or process, not loop"),
    ] {
        team("named-in-vain", &scenario).check("run ci", 2, &[error]);
    }
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn etcd_is_not_taken_for_detcd() {
    let etcd = scripts::peers::etcd();
    let command = format!("run ci --world process --server detcd={}", etcd.display());
    team("not-detcd", PASSES).check(&command, 2, &[", not detcd"]);
}

#[test]
fn a_plan_in_a_directory_is_run() {
    let workdir = team("kept-plan", PASSES);
    workdir.write("ci/it.plan", &format!("seed 1\n{}", PASSES.replace("value=v", "value=w")));
    for command in MANY {
        workdir.check(&format!("{command} --shrink 0s"), 7, &["ci/it.plan"]);
    }
}

#[test]
fn a_saved_record_names_its_server_and_keeps_its_remark() {
    let workdir = Workdir::new("saved-remark");
    let scenario = SOMETIMES_SHARED.replace("{k|m}", "m");
    let script = &detsim::run::Registry::BUILT_IN.parse("it", &scenario).unwrap();
    let setup = detsim::run::Setup { scenario: "it", script, seed: 1 };
    workdir
        .write("it.json", &detsim::run::run(&setup, &mut detsim::loop_world(script, 1)).to_json());
    workdir.check("check it.json", 0, &["1 passed, ", "server: detcd", "may change"]);
    workdir.check("check it.json --fail-on caveats", 6, &["1 undecided"]);
}
