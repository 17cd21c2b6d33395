//! Tests of `sweep --app`, on a shell script with planted flaws.

use super::super::{Workdir, text};
use super::printed;

/// A directory with the client; `None` if this machine cannot run applications.
fn workdir(name: &str) -> Option<Workdir> {
    let workdir = Workdir::new(name);
    std::fs::write(workdir.0.join("client.sh"), include_str!("client.sh")).unwrap();
    printed(
        &workdir,
        "cluster n1\napp a cmd=\"sleep 1\"\nstart all a\nexpect a exits\ncheck all\n",
        "",
    )
    .map(|_| workdir)
}

/// Requires an exit code and some texts of a sweep. Returns all that it printed.
#[track_caller]
pub(super) fn sweep(workdir: &Workdir, arguments: &[&str], code: i32, expected: &[&str]) -> String {
    let output = workdir.run(&[&["sweep", "--shrink=0s"], arguments].concat());
    let printed = text(&output.stdout) + &text(&output.stderr);
    assert!(
        output.status.code() == Some(code) && expected.iter().all(|it| printed.contains(it)),
        "{}: {printed}",
        output.status
    );
    printed
}

fn client(task: &str) -> String {
    format!("--app=bash client.sh ${{n1.host}} {task}")
}

#[test]
fn sound_clients_survive_the_faults_that_are_aimed_at_them() {
    let Some(workdir) = workdir("sound-clients") else { return };
    for (task, met) in [
        (
            "register",
            [
                "\na partition longer than its TTL ",
                "\na pause shorter than its TTL ",
                "\na restored cluster ",
            ],
        ),
        (
            "watch",
            [
                "\na compaction past its watch ",
                "\na silent connection ",
                "\na member without a leader ",
            ],
        ),
    ] {
        sweep(
            &workdir,
            &[&client(task), "--seeds=1..16", "--restore", "--fail-on=warnings"],
            0,
            &met,
        );
    }
}

#[test]
fn each_flaw_is_noticed_without_an_assertion() {
    let Some(workdir) = workdir("flawed-clients") else { return };
    for (task, seeds, finding) in [
        ("register register-once", "--seeds=1..2", "app/not-registered (no error) in"),
        ("register register-once 120", "--seeds=1..2", "a1 does not hold \"k\""),
        ("write", "--seeds=1..2", "app/not-calling (failed call) in"),
        ("watch no-timeout", "--seeds=7..7", "app/not-watching (dead connection) in"),
    ] {
        sweep(&workdir, &[&client(task), seeds], 3, &[finding]);
    }
    for (task, warning) in [("watch no-list", "watch-gap"), ("storm", "retry-storm")] {
        let arguments = [&client(task), "--seeds=1..2", &format!("--out={warning}")];
        let saved = format!("replay {warning}/app-");
        sweep(&workdir, &arguments, 0, &[&format!("with the warning app/{warning}"), &saved]);
    }
    let failing = [&client("register give-up"), "--seeds=1..1", "--out=out"];
    sweep(&workdir, &failing, 3, &["liveness app/not-registered", "replay out/app-1.scenario"]);
    for file in ["out/app-1.scenario", "out/app-1.plan"] {
        assert_eq!(workdir.run(&["replay", file]).status.code(), Some(3));
    }
}

#[test]
fn a_plan_loses_the_same_answers_as_its_nemesis() {
    let Some(workdir) = workdir("lost-answers") else { return };
    let scenario = "cluster n1 n2 n3\napp a cmd=\"bash client.sh ${n1.host} register give-up\"\n\
                    start all a\nnemesis lost-answer on=write,lease every=1ms\nrun 20s\nheal\n\
                    expect a calling\ncheck all\n";
    let printed = printed(&workdir, scenario, "--out out").unwrap();
    assert!(printed.contains("app/not-calling"), "{printed}");
    let [drawn, planned] = ["it.scenario", "out/it-1.plan"].map(|file| {
        let output = text(&workdir.run(&["replay", file, "--seed=1", "--json"]).stdout);
        serde_json::from_str::<serde_json::Value>(&output).unwrap()["trace_hash"].take()
    });
    assert!(drawn.is_string() && drawn == planned);
}

#[test]
fn a_sweep_says_when_it_has_not_tested_its_application() {
    let Some(workdir) = workdir("untested-clients") else { return };
    sweep(&workdir, &["--app=no-such-program"], 2, &["there is no executable no-such-program"]);
    let idle = ["--app=sleep 1h", "--seeds=1..2", "--out=idle"];
    sweep(&workdir, &idle, 6, &["a1 never got an answer", "replay idle/app.scenario --seed 1"]);
    for command in ["replay", "run"] {
        let line = format!("{command} idle/app.scenario --seed=1");
        workdir.check(&line, 6, &["a1 never got an answer"]);
    }
    sweep(&workdir, &["--app=true && false"], 2, &["`&&` needs a shell"]);
    let long_test = "--app=bash -c 'sleep 3m; exit 1' -test.v";
    sweep(&workdir, &[long_test, "--seeds=1..1"], 4, &["app without faults"]);
    sweep(&workdir, &["--app=false", "--seeds=1..9"], 4, &["in 1 run of app without faults"]);
    sweep(
        &workdir,
        &[&long_test.replace("exit 1", "exit 0"), "--dry-run", "--seed=1"],
        0,
        &["a1 exits after 180"],
    );
    let lines = "cluster n1 n2 n3\napp a cmd=\"bash client.sh ${n1.host} watch\"\n";
    let none = "no fault was injected while an application ran";
    std::fs::write(
        workdir.0.join("it.scenario"),
        format!("{lines}start all a\nrun 9s\ncheck all\n"),
    )
    .unwrap();
    sweep(&workdir, &["it.scenario", "--seeds=1..1"], 0, &[none]);
    std::fs::write(workdir.0.join("it.scenario"), format!("profile\n{lines}start a\nrun 20s\n"))
        .unwrap();
    assert!(
        !sweep(&workdir, &["it.scenario", "--seeds=1..1"], 0, &["\na broken watch "])
            .contains(none)
    );
}

#[test]
fn a_service_may_fail_to_start_during_a_fault_but_not_to_run() {
    let Some(workdir) = workdir("exiting-clients") else { return };
    let run = |task: &str, faults: &str| {
        let scenario = format!(
            "cluster n1\napp a cmd=\"bash client.sh ${{n1.host}} {task}\" service\nstart all\n\
             expect all ready\n{faults}\nwait 5s\nheal\nwait 30s\ncheck all\n"
        );
        printed(&workdir, &scenario, "").unwrap()
    };
    let at_start = run("fatal", "partition a | n1\nstart a");
    assert!(at_start.contains("was restarted") && !at_start.contains("app/exit"), "{at_start}");
    assert!(at_start.contains("exits with code 3 after SIGTERM"), "{at_start}");
    assert!(run("fatal", "start a\nwait 5s\npartition a | n1").contains("app/exit"));
    assert!(run("false-start", "partition a | n1\nstart a").contains("app/exit"));
}

#[test]
fn placeholders_are_replaced_in_files() {
    let Some(workdir) = workdir("configured-clients") else { return };
    std::fs::write(workdir.0.join("host.conf"), "${n1.host}").unwrap();
    let command = "--app=bash -c 'exec bash client.sh $(cat host.conf) watch'";
    sweep(&workdir, &[command, "--files=host.conf,client.sh", "--seeds=1..1"], 0, &["watch \"k\""]);
}

#[test]
fn a_race_may_decide_which_copy_exits() {
    let Some(workdir) = workdir("racing-clients") else { return };
    sweep(
        &workdir,
        &[&client("claim"), "--copies=2", "--seeds=1..6"],
        0,
        &["treated as a service"],
    );
}

#[test]
fn a_retry_storm_does_not_pass_a_scenario_whose_later_lines_it_has_skipped() {
    let Some(workdir) = workdir("storm") else { return };
    let scenario = "cluster n1\napp a cmd=\"bash client.sh ${n1.host} storm\"\nstart all a\n\
                    wait 5s\npause a\nwait 10s\nresume a\nwait 30s\nget k; expect value=1\ncheck all\n";
    let printed = printed(&workdir, scenario, "").unwrap();
    assert!(printed.contains("undecided") && printed.contains("before `get k"), "{printed}");
}

/// From the second seed on, the recorded answers of the first stand in for the application.
#[test]
fn an_application_has_the_same_run_with_and_without_a_shared_start() {
    let Some(workdir) = workdir("shared-start") else { return };
    let scenario = "cluster n1\napp a cmd=\"bash client.sh ${n1.host} write\"\nstart all\nwait 3s\n\
                    start a\nwait 60s\nreseed\nwait 5s\ncheck all\n";
    std::fs::write(workdir.0.join("it.scenario"), scenario).unwrap();
    let hashes = |seeds: &str| -> Vec<String> {
        let output =
            text(&workdir.run(&["run", "it.scenario", seeds, "--jobs=1", "--json"]).stdout);
        let runs = output.lines().map(|line| line.parse::<serde_json::Value>().unwrap());
        runs.filter_map(|run| Some(run["trace_hash"].as_str()?.to_owned())).collect()
    };
    let shared = hashes("--seeds=1..3");
    assert!(shared.len() == 3 && shared[1] != shared[2], "{shared:?}");
    assert_eq!(hashes("--seeds=3..3"), shared[2..]);
}

#[test]
fn the_name_of_a_file_may_lead_through_a_directory_and_back() {
    let Some(workdir) = workdir("detour") else { return };
    std::fs::create_dir(workdir.0.join("tests")).unwrap();
    std::fs::write(workdir.0.join("it.conf"), "found\n").unwrap();
    let scenario = "cluster n1\napp a cmd=\"cat tests/../it.conf\" files=tests/../it.conf\n\
                    start a\nexpect a exits code=0 log=found\n";
    let printed = printed(&workdir, scenario, "").unwrap();
    assert!(printed.contains(" passed "), "{printed}");
}

#[test]
fn the_random_numbers_of_an_application_depend_on_the_seed_after_reseed() {
    let Some(workdir) = workdir("reseeded-application") else { return };
    let scenario = "cluster n1\napp a cmd=\"bash -c 'od -An -N8 -tx8 /dev/urandom; false'\"\n\
                    start all\nreseed\nstart a\nexpect a exits code=0\n";
    std::fs::write(workdir.0.join("it.scenario"), scenario).unwrap();
    let drawn = ["--seed=1", "--seed=2"].map(|seed| {
        let printed = text(&workdir.run(&["run", "it.scenario", seed]).stdout);
        let mut words = printed.split(|it: char| !it.is_ascii_hexdigit());
        words.find(|word| word.len() == 16).expect("the output is quoted").to_owned()
    });
    assert_ne!(drawn[0], drawn[1]);
}
