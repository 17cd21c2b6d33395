//! Tests of running users' programs as clients, with standard Unix tools and `etcdctl` as examples.

mod controllers;
mod sweeps;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use detsim::Json;
use detsim_record::{Call, Outcome, RunRecord};

use super::{Workdir, interrupt, skip, text};

/// What a run of a scenario with seed 1 prints, or `None` if its world cannot run applications.
fn printed(workdir: &Workdir, scenario: &str, options: &str) -> Option<String> {
    std::fs::write(workdir.0.join("it.scenario"), scenario).unwrap();
    let line = format!("run it.scenario --seed 1 --shrink 0s {options}");
    let output = workdir.run(&line.split_whitespace().collect::<Vec<_>>());
    let printed = text(&output.stdout) + &text(&output.stderr);
    if printed.contains("cannot run applications") {
        skip(printed.trim());
        return None;
    }
    Some(printed)
}

/// The options of the loop world, and of the process world if there is a real etcd.
fn worlds() -> Vec<String> {
    let real = scripts::peers::compared();
    let process = real.map(|it| format!("--world process --server etcd={}", it.display()));
    std::iter::once(String::new()).chain(process).collect()
}

fn assert_prints(workdir: &Workdir, scenario: &str, options: &str, expected: &str) {
    let Some(printed) = printed(workdir, scenario, options) else { return };
    assert!(printed.contains(expected), "{scenario}{options} lacks `{expected}`:\n{printed}");
}

#[test]
fn a_command_that_tests_nothing_is_named_with_its_line() {
    let workdir = Workdir::new("idle-apps");
    for options in worlds() {
        for (command, expected) in [
            ("no-such-program", "line 2: `app a1 cmd=no-such-program`: there is no executable"),
            ("false", "a1 (line 2) exits with code 1"),
            ("true", "at line 2 exited with code 0 before it called a member"),
            ("yes", "line 2: `app a1 cmd=yes` writes too much output"),
            ("sleep 100", "at line 2 never called a member"),
        ] {
            let scenario =
                format!("cluster n1\napp a1 cmd=\"{command}\"\nstart all\nstart a1\nwait 1s\n");
            assert_prints(&workdir, &scenario, &options, expected);
        }
    }
}

#[test]
fn an_application_sees_as_many_processors_as_it_is_given() {
    let workdir = Workdir::new("cpus");
    let script = "echo $(nproc)/$(getconf _NPROCESSORS_CONF)/$(grep -c ^processor /proc/cpuinfo)";
    for (setting, log, expected) in [
        ("", "2/2/2", " 1  passed"),
        ("cpus=1", "1/1/1", " 1  passed"),
        ("cpus=64", "64/64/64", " 1  passed"),
        ("cpus=0", "none", "`cpus=` must be from 1 to 64"),
    ] {
        let scenario = format!(
            "cluster n1\napp a cmd=\"sh -c '{script}'\" {setting}\nstart all a\n\
             expect a exits code=0 log={log}\n"
        );
        assert_prints(&workdir, &scenario, "", expected);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_child_that_spins_is_named_with_its_place_and_a_remedy() {
    let workdir = Workdir::new("spinning");
    std::fs::write(workdir.0.join("spin.c"), include_str!("spin.c")).unwrap();
    let mut cc = std::process::Command::new("cc");
    cc.args(["-s", "-pthread", "-o", "spin", "spin.c"]).current_dir(&workdir.0);
    assert!(cc.status().unwrap().success());
    let scenario = |arguments: &str, setting: &str| {
        format!(
            "cluster n1\napp a cmd=\"sh -c './spin {arguments} && echo done'\" {setting}\n\
             start all a\nexpect a exits code=0 log=done\n"
        )
    };
    for (arguments, place) in [("", "spin at offset 0x"), ("lock", "pthread_spin_lock of lib")] {
        let Some(printed) = printed(&workdir, &scenario(arguments, ""), "") else { return };
        let parts = [" 1  undecided", &format!("(in {place}"), "try `cpus=1`"];
        assert!(parts.iter().all(|it| printed.contains(it)), "{printed}");
    }
    assert_prints(&workdir, &scenario("", "cpus=1"), "", " 1  passed");
}

#[test]
fn a_gap_of_the_sandbox_is_neither_blamed_on_the_program_nor_green() {
    let workdir = Workdir::new("refused-apps");
    std::fs::write(workdir.0.join("hidden"), "").unwrap();
    let again = "expect a exits code=0\nstart a\nwait 1s";
    for (script, then, verdict, named) in [
        ("cat hidden", "wait 1s", "undecided", "The last output of a: cat: hidden"),
        ("cat hidden; sleep 100", "expect a log=done", "undecided", "cannot show hidden"),
        ("cat hidden; true", "expect a exits code=0", "passed", ""),
        ("cat hidden; sleep 100", "expect n1 log=nonsense", "unmet", "expect/log"),
        ("test -e f && exit 3; cat hidden; touch f", again, "crash", "exits with code 3"),
        ("echo done; ulimit -f 1", "expect a log=done", "undecided", "RLIMIT_FSIZE"),
    ] {
        let scenario = format!("cluster n1\napp a cmd=\"sh -c '{script}'\"\nstart all a\n{then}\n");
        let Some(printed) = printed(&workdir, &scenario, "") else { return };
        let is_right = printed.contains(&format!(" 1  {verdict}")) && printed.contains(named);
        assert!(is_right, "{scenario}{printed}");
    }
}

#[test]
fn an_application_has_the_faults_of_a_member() {
    let scenario = "cluster n1\napp a1 cmd=\"sleep 2\"\napp a2 cmd=\"date -u +%Y-%j\"\nstart all\n\
                    start a1\nwait 1s\npause a1\nexpect a1 running for=5s\nresume a1\n\
                    expect a1 exits code=0 within=100ms\n\
                    start a2\nexpect a2 exits code=0 log=-001\n\
                    clock a2 jump=+48h\nstart a2\nexpect a2 exits code=0 log=-003\n\
                    start a1\nwait 1s\nkill a1\nexpect a1 exits within=5s\n";
    assert_prints(&Workdir::new("faulty-apps"), scenario, "", "a1 does not exit within 5s");
}

#[test]
fn two_holders_and_a_violated_assertion_are_findings() {
    let workdir = Workdir::new("claiming-apps");
    let assertion = |kind: &str| {
        let content = format!(r#""display_type":"{kind}","message":"it is so","condition":false"#);
        format!("{{\"antithesis_assert\":{{{content}}}}}\n")
    };
    let acquire = "{\"detsim_acquire\":{\"name\":\"lock\"}}\n";
    std::fs::write(workdir.0.join("holds"), acquire).unwrap();
    std::fs::write(workdir.0.join("always"), assertion("Always")).unwrap();
    std::fs::write(workdir.0.join("sometimes"), assertion("Sometimes")).unwrap();
    let scenario = |command: &str, between: &str| {
        let file = command.split(' ').next_back().unwrap();
        let settings = format!("cmd=\"{command}\" files={file}");
        let apps = format!("app a1 {settings}\napp a2 {settings}");
        format!(
            "cluster n1\n{apps}\nstart all\nstart a1\nwait 500ms\n{between}start a2\nwait 500ms\n"
        )
    };
    for options in worlds() {
        let holder = "tail ---disable-inotify -f holds";
        for (scenario, expected) in [
            (scenario(holder, ""), "a2 acquires \"lock\" while a1 holds it"),
            (scenario(holder, "kill a1\n"), "a1 never got an answer from etcd"),
            (scenario(holder, "kill a1\n") + "expect a1 a2 log=lock\n", " 1  passed"),
            (scenario("cat always", "") + "allow finding app/always\n", "never got an answer"),
            (scenario("cat always", ""), "safety app/always (it is so)"),
            (scenario("cat sometimes", ""), "never: it is so"),
        ] {
            assert_prints(&workdir, &scenario, &options, expected);
        }
    }
}

#[test]
fn every_violated_assertion_is_named() {
    let workdir = Workdir::new("many-assertions");
    let line = |number| {
        let content = format!(r#""display_type":"Always","message":"m{number}","condition":false"#);
        format!("working...{{\"antithesis_assert\":{{{content}}}}}")
    };
    // The output is longer than the process world reads at a time, and does not end with a newline.
    let guidance = format!("{{\"antithesis_guidance\":{{\"id\":\"{}\"}}}}\n", "m".repeat(1000));
    let lines: Vec<String> = (0..8).map(line).collect();
    std::fs::write(workdir.0.join("f"), guidance.repeat(18_000) + &lines.join("\n")).unwrap();
    let scenario = "cluster n1\napp a cmd=\"cat f\" files=f\nstart all\nstart a\n\
                    expect a exits code=0\ncheck all\n";
    let names_all = |text: &str| {
        assert!((0..8).all(|it| text.contains(&format!("app/always (m{it})"))), "{text}");
        assert!(!text.contains("times, first"), "{text}");
    };
    for options in worlds().into_iter().chain(["--json".to_owned()]) {
        let Some(printed) = printed(&workdir, scenario, &options) else { return };
        names_all(&printed);
    }
    names_all(&text(&workdir.run(&["replay", "it.scenario", "--seed", "1"]).stdout));
    let known = "app/always (m0) in it.scenario # known\n";
    std::fs::write(workdir.0.join("detsim-muted.txt"), known).unwrap();
    let night = workdir.run(&["nightly", "it.scenario", "--seeds", "1", "--shrink", "0s"]);
    assert!(text(&night.stdout).contains("red, 7 new failures"), "{night:?}");
}

/// A scenario in which `etcd`, with these arguments, serves the `etcdctl` of other applications.
fn with_server(arguments: &str, rest: &str) -> String {
    let [etcd, etcdctl] = ["etcd", "etcdctl"].map(scripts::peers::tool);
    let etcd = etcd.display();
    let address = "${p.host}:${p.port}";
    let arguments = arguments.replace("ADDRESS", address);
    let etcdctl = format!("{} --endpoints=http://{address}", etcdctl.display());
    format!(
        "cluster n1\napp p cmd=\"{etcd} {arguments}\"\napp w cmd=\"{etcdctl} watch k\" restart=1s\n\
         app c cmd=\"{etcdctl} put k v\" restart=500ms\n\
         start all\nexpect all ready\nstart p\nwait 1s\nstart w c\nwait 2s\n{rest}check all\n"
    )
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn the_answers_of_a_proxy_are_checked_against_the_cluster() {
    let proxy = "grpc-proxy start --endpoints=${addresses} --listen-addr=ADDRESS --namespace=ns/ \
                 --advertise-client-url=ADDRESS";
    let scenario = with_server(proxy, "put ns/k 1\nput k 2\n");
    let workdir = Workdir::new("proxied");
    let checked = "wait 15s\nexpect checked \"events of p, against the cluster's history\"\n\
                   expect checked \"watches on applications required\"\ncheck all";
    let slower = scenario.replace("500ms", "3s").replace("check all", checked);
    assert_prints(&workdir, &slower, "--fail-on=caveats", " 1  passed");

    let unchecked = "the calls of w to p that were not decoded";
    assert_prints(&workdir, &scenario, &format!("{} --json", worlds()[1]), unchecked);
    // A client that speaks another protocol must not cause a remark.
    let encrypted = scenario.replace("http:", "https:");
    let Some(printed) = printed(&workdir, &encrypted, "--json") else { return };
    assert!(printed.contains(unchecked) && !printed.contains("at line 3"), "{printed}");
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn an_application_with_a_store_of_its_own_must_keep_its_writes() {
    let store = "--listen-client-urls=http://ADDRESS --advertise-client-urls=http://ADDRESS";
    let workdir = Workdir::new("own-store");
    for (how, expected) in [("", " 1  passed"), (" wipe", "safety app/lost-write")] {
        let rest = format!("kill p\nstart p{how}\nwait 5s\n");
        let scenario = with_server(store, &rest);
        assert_prints(&workdir, &scenario, "--fail-on=caveats", expected);
    }
}

/// A scenario in which `etcdctl` writes beside a workload, and whose last expectation is wrong.
fn with_etcdctl(arguments: &str) -> String {
    let etcdctl = scripts::peers::tool("etcdctl");
    let command = format!("{} --endpoints=${{endpoints}} {arguments}", etcdctl.display());
    format!(
        "cluster n1 heartbeat-interval=20 election-timeout=200\n\
         app a1 cmd=\"{command}\" restart=200ms\nstart all\nexpect all ready\nstart a1\n\
         workload register rate=20/s\nexpect a1 log=OK\nrun 1s\ncheck all\nget theirs; expect none\n"
    )
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn the_writes_of_an_application_are_in_the_history_of_every_world() {
    let scenario = with_etcdctl("put theirs 1");
    let mut worlds = worlds();
    worlds.push(worlds[1].replace("process", "sandbox"));
    for options in worlds {
        let workdir = Workdir::new("tapped-apps");
        let Some(printed) = printed(&workdir, &scenario, &format!("{options} --out out")) else {
            continue;
        };
        let record = std::fs::read_to_string(workdir.0.join("out/it-1.json")).expect(&printed);
        let RunRecord { observed: detsim_record::Observed { history, .. }, findings, .. } =
            RunRecord::from_json(&record).unwrap();
        let rules: Vec<String> = findings.iter().map(|it| it.signature()).collect();
        assert_eq!(rules, ["expect/answer"], "{printed}");
        let mut theirs = history.operations.iter().filter(|it| history.app_of(it.client).is_some());
        let put = theirs.next().expect("it has called");
        assert!(matches!((&put.call, &put.outcome), (Call::Put(_), Some(Outcome::Ok(_)))));
    }
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn what_an_operator_does_is_no_finding() {
    let etcdctl = scripts::peers::tool("etcdctl");
    let workdir = Workdir::new("operator");
    // This is the member ID of n3, which etcd derives from its peer URL.
    for arguments in ["member remove fe9c64eaf3991d47", "snapshot save backup.db"] {
        let command = format!("{} --endpoints=${{n1.client}} {arguments}", etcdctl.display());
        let scenario = format!(
            "cluster n1 n2 n3\napp a1 cmd=\"{command}\"\nstart all\nwait 6s\nstart a1\n\
             expect a1 exits code=0\nwait 3s\nconverge\ncheck all\n"
        );
        assert_prints(&workdir, &scenario, "--fail-on=caveats", " 1  passed");
    }
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_known_defect_that_an_application_meets_is_named() {
    let etcdctl = scripts::peers::of_release("etcdctl", "3.7");
    let command = format!("{} --endpoints=${{endpoints}} get k --keys-only", etcdctl.display());
    let scenario = format!(
        "cluster n1\napp a1 cmd=\"{command}\"\nstart all\nlease-grant 7 ttl=60s\nput k v lease=7\n\
         start a1\nexpect a1 exits code=0\ncheck all\n"
    );
    let etcd = etcdctl.with_file_name("etcd");
    let options = format!("--world sandbox --server etcd={}", etcd.display());
    let workdir = Workdir::new("known-to-apps");
    assert_prints(&workdir, &scenario, &options, "failed because of known bug 22209");
    assert_prints(&workdir, &format!("option accept=22209\n{scenario}"), &options, " 1  accepted");
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn fresh_processes_repeat_a_run_with_an_application() {
    let scenario = with_etcdctl("put theirs 1");
    let workdir = Workdir::new("repeated-apps");
    assert_prints(&workdir, &scenario, "--check-determinism", "1 of 1 run had identical events");
}

#[test]
fn a_plan_starts_no_command_of_this_machine_unasked() {
    let workdir = Workdir::new("foreign-plan");
    let plan =
        "# World: process\nseed 1\ncluster n1\napp a1 cmd=\"touch here\"\nstart a1\nwait 1s\n";
    std::fs::write(workdir.0.join("it.plan"), format!("{plan}start n1\n")).unwrap();
    let output = workdir.run(&["replay", "it.plan"]);
    assert!(text(&output.stderr).contains("pass --world process"), "{output:?}");
    assert!(!workdir.0.join("here").exists());
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_served_cluster_records_a_stranger_until_it_is_interrupted() {
    let etcd = scripts::peers::etcd();
    let workdir = Workdir::new("served");
    let scenario = "cluster n1\nstart all\nexpect all ready\nput ours 1\npause n1\nresume n1\n";
    std::fs::write(workdir.0.join("it.scenario"), scenario).unwrap();
    let server = format!("etcd={}", etcd.display());
    let arguments = ["serve", "it.scenario", "--server", &server, "--out", "out"];
    let mut child = workdir.detsim(&arguments).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    let first = lines.next().unwrap();
    let (_, address) = first.split_once("endpoints http://").expect(&first);
    assert!(lines.any(|line| line.ends_with("resume n1")));

    let mut stream = TcpStream::connect(address).unwrap();
    let mut response = String::new();
    let body = r#"{"key":"dGhlaXJz","value":"MQ=="}"#;
    let head = "POST /v3/kv/put HTTP/1.1\r\nHost: etcd\r\nConnection: close";
    write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.contains("\"revision\":\"3\""), "{response}");

    interrupt(&child);
    let rest: Vec<String> = lines.collect();
    assert_eq!(child.wait().unwrap().code(), Some(0), "{rest:?}");
    let record = std::fs::read_to_string(workdir.0.join("out/it-1.json")).unwrap();
    let history = RunRecord::from_json(&record).unwrap().observed.history;
    let last = history.operations.last().unwrap();
    assert!(history.client_name(last.client).starts_with("app/"), "{last:?}");
    assert!(matches!(last.outcome, Some(Outcome::Ok(_))), "{last:?}");
}
