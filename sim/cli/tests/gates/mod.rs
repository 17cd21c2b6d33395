//! Tests of the commands that judge the user's own cluster, and changes of its files.

use std::path::Path;
use std::process::Command;

use super::rehearsals::detcd;
use super::{Workdir, has_sandbox, text};

const UNIT: &str = include_str!("../../../../tests/fixtures/rehearsals/sound/etcd.service");
/// It has no `cluster` line. The supervisor must bring the member back.
const CRASH: &str = "start all\nput k v\nkill db2\nwait 10s\nget k via=db2; expect value=v\n";

fn git(workdir: &Workdir, line: &str) {
    let mut command = Command::new("git");
    command.args(["-c", "user.name=test", "-c", "user.email=test@example.com"]);
    let output = command.args(line.split(' ')).current_dir(&workdir.0).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Commits the unit with further lines, which get the numbers from 2 on.
fn commit(workdir: &Workdir, lines: &[&str]) {
    let lines: String = lines.iter().map(|line| format!("{line}\n")).collect();
    workdir.write("etcd.service", &UNIT.replace("[Service]\n", &format!("[Service]\n{lines}")));
    git(workdir, "add --all");
    git(workdir, "commit --quiet --allow-empty --message change");
}

fn repository(name: &str) -> Option<Workdir> {
    let workdir = has_sandbox().then(|| Workdir::new(name))?;
    git(&workdir, "init --quiet");
    workdir.write("crash.scenario", CRASH);
    commit(&workdir, &[]);
    Some(workdir)
}

fn gate(more: &str) -> String {
    format!("rehearse etcd.service --server {} --since HEAD^ {more}", detcd())
}

#[test]
fn a_scenario_without_a_cluster_runs_on_the_deployment_with_its_supervisor_and_hardware() {
    let Some(workdir) = repository("own-cluster") else { return };
    let replay = format!("replay crash.scenario,etcd.service --seed 1 --server {}", detcd());
    workdir.check(&replay, 0, &["passed"]);
    workdir.write("etcd.service", &UNIT.replace("Restart=on-failure", "Restart=no"));
    workdir.check(&replay, 7, &["db2 does not run"]);
    workdir.write("crash.scenario", &CRASH.replace("db2\n", "db9\n"));
    workdir.check(&replay, 2, &["crash.scenario:3:"]);

    let fast =
        "cluster n1 n2 n3\nstart all\nworkload kv rate=20/s\nrun 2s\nexpect p50 put < 40ms\n";
    workdir.write("fast.scenario", fast);
    workdir.check("run fast.scenario --seed 1", 0, &[]);
    for hardware in ["--rtt 80ms", "--sync 60ms..60ms"] {
        let printed =
            workdir.check(&format!("run fast.scenario --seed 1 --shrink 0s {hardware}"), 7, &[]);
        let (_, replay) = printed.lines().find_map(|line| line.split_once(" replay ")).unwrap();
        workdir.check(&format!("replay {replay}"), 7, &[]);
    }
}

#[test]
fn a_comment_is_green_a_misspelt_setting_is_red_at_its_line_and_its_revert_is_green() {
    let Some(workdir) = repository("gate-settings") else { return };
    let gate = gate("--only settings");
    commit(&workdir, &["# Ours."]);
    workdir.check(&gate, 0, &["has no effect"]);

    let typo = "Environment=ETCD_QUOTA_BACKEND_BYTE=8000000000";
    commit(&workdir, &["# Ours.", "Environment=ETCD_LOG_LEVEL=warn", typo, "Nice=-5"]);
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../.github/actions/change/change.sh");
    let programs = Path::new(env!("CARGO_BIN_EXE_detsim")).parent().unwrap().display();
    let output = Command::new(script)
        .current_dir(&workdir.0)
        .env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap()))
        .env("ARGS", format!("etcd.service --server {} --only settings", detcd()))
        .envs([("SINCE", "HEAD^"), ("OUT", "out"), ("GITHUB_ACTIONS", "true")])
        .env("GITHUB_STEP_SUMMARY", "summary")
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(7), "{output:?}");
    let errors = Vec::from_iter(
        text(&output.stdout).lines().filter(|it| it.starts_with("::error")).map(str::to_owned),
    );
    assert!(
        matches!(&errors[..], [only] if only.starts_with("::error file=etcd.service,line=4,")),
        "{output:?}"
    );
    assert!(workdir.read("summary").contains(&format!("etcd.service:4: + {typo}")));
    let issues: serde_json::Value =
        serde_json::from_str(&workdir.read("out/gl-code-quality.json")).unwrap();
    assert_eq!(
        issues[0]["location"],
        serde_json::json!({"path": "etcd.service", "lines": {"begin": 4}})
    );

    commit(&workdir, &["# Ours."]);
    workdir.check(&gate, 0, &["undoes a change that fails"]);
    workdir.check(&gate.replace("HEAD^", "origin/main"), 2, &["fetch-depth: 0"]);
}

#[test]
fn a_quota_that_the_old_files_fill_too_excuses_no_change_that_makes_it_worse() {
    let Some(workdir) = repository("gate-quota") else { return };
    let heavy = "--load 200/s,size=4KB";
    let kept = "--auto-compaction-retention 1h";
    assert!(UNIT.contains(kept));
    for (flags, load, said) in [
        ("--max-wals 5", "", "etcd never compacts"),
        ("--max-wals 5", heavy, "etcd never compacts"),
        ("--auto-compaction-retention 2h", heavy, "etcd keeps 2h"),
        (&format!("{kept} --quota-backend-bytes 1500000000"), heavy, "is full in"),
    ] {
        workdir.write("etcd.service", &UNIT.replace(kept, flags));
        let line = gate(&format!("--only quota {load}"));
        workdir.check(line.replace("HEAD^", "HEAD").trim_end(), 7, &["fails quota", said]);
    }
    workdir.write("new.service", &UNIT.replace(kept, "--auto-compaction-retention 50m"));
    workdir.write("etcd.service", UNIT);
    let line = format!("rehearse etcd.service --to new.service --only quota --server {}", detcd());
    workdir.check(&format!("{line} {heavy}"), 0, &["allowed   quota"]);
}

#[test]
fn a_limit_may_be_loosened_but_not_tightened_and_hardware_is_checked() {
    let Some(workdir) = repository("gate-limits") else { return };
    let to = |old: &str, new: &str| {
        for (file, line) in [("old.service", old), ("new.service", new)] {
            workdir.write(file, &UNIT.replace("[Service]\n", &format!("[Service]\n{line}\n")));
        }
        format!("rehearse old.service --to new.service --only settings --server {}", detcd())
    };
    workdir.check(&to("MemoryMax=512M", "MemoryMax=1G\nLimitNOFILE=65536"), 0, &["is safe"]);
    workdir.check(&to("MemoryMax=1G", "MemoryMax=512M"), 6, &["new.service:2: A busy etcd"]);
    commit(&workdir, &["# Ours."]);
    workdir.check(&gate("--disk bandwidth=fast"), 2, &["--disk"]);
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_night_compares_each_cluster_and_is_red_if_it_cannot() {
    let Some(workdir) = repository("night-clusters") else { return };
    let other = UNIT.replace("10.1.", "10.2.");
    workdir.write("other.service", &other);
    commit(&workdir, &[]);
    let etcd = scripts::peers::etcd();
    let night =
        format!("nightly etcd.service other.service --seeds 1 --server etcd={}", etcd.display());
    workdir.check(&night, 0, &["Night 1: green"]);
    workdir.write("other.service", &other.replace("Type=", "Environment=ETCD_QUOTA=1\nType="));
    commit(&workdir, &[]);
    workdir.check(&night, 7, &["red, 1 new failure", "The change of other.service:2 "]);
    std::fs::remove_dir_all(workdir.0.join(".git")).unwrap();
    workdir.write("other.service", &format!("# Ours.\n{other}"));
    workdir.check(&night, 7, &["change/not-compared", "were not fully compared"]);
}

#[test]
#[ignore = "many runs: .ci/full sweep-tests"]
fn only_a_failure_that_the_old_files_lack_counts() {
    let Some(workdir) = repository("gate-scenario") else { return };
    workdir.write("wrong.scenario", "put k v\nget k; expect value=w\n");
    commit(&workdir, &[]);
    let gate = gate("crash.scenario wrong.scenario --only settings --budget 20s");
    commit(&workdir, &["Environment=ETCD_LOG_LEVEL=warn"]);
    workdir.check(&gate, 0, &["has broken nothing", "The old files fail too: wrong.scenario"]);
    let slow = UNIT.replace("RestartSec=2", "RestartSec=25").replace("1h", "2h");
    workdir.write("etcd.service", &slow);
    git(&workdir, "commit --quiet --all --message slow");
    let lines =
        ["The change of etcd.service:4 fails crash.scenario.", "4 of 4 other seeds fail, and 0"];
    let printed = workdir.check(&gate, 7, &lines);
    let (_, replay) =
        printed.lines().find_map(|line| line.trim().split_once("detsim replay ")).unwrap();
    workdir.check(&format!("replay {replay}"), 7, &[]);
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_night_has_one_failure_for_a_harmful_line_and_its_revert_is_green() {
    let Some(workdir) = repository("night-change") else { return };
    workdir.write(
        "power.scenario",
        "put k v\npower-loss all\nstart all\nwait 20s\nget k; expect value=v\n",
    );
    let etcd = scripts::peers::etcd();
    let night =
        format!("nightly etcd.service power.scenario --seeds 2 --server etcd={}", etcd.display());
    workdir.check(&night, 0, &["Night 1: green"]);
    commit(&workdir, &["Environment=ETCD_LOG_LEVEL=warn", "Environment=ETCD_UNSAFE_NO_FSYNC=true"]);
    let output = workdir.run(&Vec::from_iter(night.split(' ')));
    let printed = text(&output.stdout);
    for part in ["Night 2: red, 1 new failure", "The change of etcd.service:3 ", "power.scenario"] {
        assert!(printed.contains(part), "{printed}");
    }
    commit(&workdir, &[]);
    workdir.check(&night, 0, &["Night 3: green", "Resolved: change/power-loss"]);

    workdir.write("etcd.service", &UNIT.replace("Type=", "Environment=ETCD_QUOTA=1\nType="));
    let first = format!("{night} --archive other --accept variable=ETCD_OTHER");
    workdir.check(&first, 7, &["1 new failure", "settings/no-effect", "etcd.service:2: "]);
}

#[test]
fn two_clusters_fail_only_if_they_get_one_id() {
    let Some(workdir) = repository("two-clusters") else { return };
    let line = format!("rehearse etcd.service other.service --server {} --only settings", detcd());
    workdir.write("other.service", &UNIT.replace("10.1.", "10.2."));
    workdir.check(&line, 0, &["2 clusters", "The shared token does no harm"]);
    workdir.write("other.service", UNIT);
    workdir.check(&line, 7, &["Both clusters get the ID", "other.service: No step has failed"]);
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn a_volume_may_be_mounted_elsewhere_but_a_downgrade_needs_more_than_restarts() {
    let Some(workdir) = repository("gate-compose") else { return };
    let commit = |tag: &str, path: &str, more: &str| {
        let service = |name| {
            format!(
                "  {name}:\n    image: quay.io/coreos/etcd:{tag}\n    restart: always\n{more}    \
                 volumes: ['{name}:{path}']\n    command: etcd --name {name} --data-dir {path} \
                 --listen-peer-urls http://0.0.0.0:2380 --listen-client-urls http://0.0.0.0:2379 \
                 --initial-advertise-peer-urls http://{name}:2380 \
                 --advertise-client-urls http://{name}:2379 \
                 --initial-cluster a=http://a:2380,b=http://b:2380,c=http://c:2380\n"
            )
        };
        let services = ["a", "b", "c"].map(service).concat();
        workdir
            .write("compose.yaml", &format!("services:\n{services}volumes: {{a: , b: , c: }}\n"));
        git(&workdir, "add --all");
        git(&workdir, "commit --quiet --message change");
    };
    let gate = "rehearse compose.yaml --since HEAD^ --only settings --budget";
    commit("v3.7.5", "/data", "");
    commit(
        "v3.7.5",
        "/var/lib/etcd",
        "    security_opt: ['no-new-privileges:true']\n    cap_drop: [ALL]\n",
    );
    workdir.check(&format!("{gate} 15s"), 0, &["The change since"]);
    commit("v3.6.18", "/var/lib/etcd", "");
    workdir.check(
        &format!("{gate} 2m"),
        4,
        &["fails restarts-only.", "downgrade enable 3.6", "downgrade cancel"],
    );
}

#[test]
fn a_unit_gets_its_own_environment_file_also_after_a_move_and_a_new_scenario_is_run() {
    let Some(workdir) = repository("gate-layout") else { return };
    let unit = UNIT.replace("Type=", "EnvironmentFile=/etc/etcd/etcd.env\nType=");
    for directory in ["etcd", "staging"] {
        std::fs::create_dir(workdir.0.join(directory)).unwrap();
        workdir.write(&format!("{directory}/etcd.service"), &unit);
        workdir.write(&format!("{directory}/etcd.env"), &format!("# Of {directory}.\n"));
    }
    commit(&workdir, &[]);
    let gate =
        |files: &str| format!("rehearse {files} --server {} --since HEAD --only settings", detcd());
    git(&workdir, "mv staging test");
    workdir.check(&gate("test/etcd.service crash.scenario"), 0, &["has no effect"]);
    workdir.write("new.scenario", "put k v\nget k; expect value=w\n");
    let line = gate("test/etcd.service new.scenario --budget 1s");
    workdir.check(&line, 6, &["is not shown to be safe"]);
    workdir.write("test/etcd.env", "# Of staging.\nETCD_QUOTA=1\n");
    commit(&workdir, &[]);
    workdir.write("test/etcd.env", "# Of staging.\nETCD_QUOTA=1\nETCD_SIZE=1\n");
    workdir.check(
        &gate("test/etcd.service"),
        7,
        &["The change of test/etcd.env:3 fails settings."],
    );
    std::fs::remove_file(workdir.0.join("test/etcd.env")).unwrap();
    workdir.check(&gate("test/etcd.service"), 2, &["etcd.env"]);
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn marking_a_cluster_as_existing_is_green_with_a_warning_and_the_reverse_of_a_guard_is_red() {
    let Some(workdir) = repository("gate-state") else { return };
    let gate = "rehearse etcd.service --server etcd=3.6 --since HEAD --only disk-loss --budget 90s";
    let unguarded = UNIT.replace("ExecStartPre=/usr/bin/test -d /var/lib/etcd/member\n", "");
    workdir.write("etcd.service", &unguarded);
    workdir.check(gate, 1, &["is not safe", "disk-loss"]);
    workdir.write("etcd.service", &unguarded.replace("state existing", "state new"));
    git(&workdir, "commit --quiet --all --message new");
    workdir.write("etcd.service", &unguarded);
    workdir.check(gate, 0, &["warning   disk-loss"]);
}
