//! Tests that a failed run saves its members' logs and files, for simulated and real servers.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use detsim::Json;
use detsim_record::{MemberIndex, RunRecord};
use detsim_reports::story::{MemberState, MemberTimelines};

use super::{Workdir, runnable_detcd, text};

/// A member loses its disk, and the value with it.
const LOST: &str = "cluster n1 heartbeat-interval=50 election-timeout=500\nstart all\n\
                    expect all ready\nput k only-before-the-wipe\nkill n1\nstart n1 wipe\n\
                    expect all ready\nget k\ncheck all\n";

fn workdir(name: &str) -> Workdir {
    let workdir = Workdir::new(name);
    std::fs::write(workdir.0.join("lost.scenario"), LOST).unwrap();
    workdir
}

fn read(workdir: &Workdir, file: &str) -> String {
    text(&std::fs::read(workdir.0.join(file)).unwrap_or_else(|error| panic!("{file}: {error}")))
}

/// Asserts that the member's log has the lines of both of its processes, and that the report shows
/// and links the log.
fn check_logs(workdir: &Workdir, stem: &str) {
    let log = read(workdir, &format!("{stem}.members/n1.log"));
    assert_eq!(log.matches("\"starting an etcd server\"").count(), 2, "{log}");
    assert_eq!(log.matches(" became leader at term 2").count(), 2, "{log}");
    let html_report = read(workdir, &format!("{stem}.html"));
    assert!(
        html_report.contains("n1 became leader at term 2")
            && html_report.contains(".members/n1.log\"")
    );
}

#[test]
fn simulated_members_keep_their_logs_beside_every_report() {
    let workdir = workdir("simulated-logs");
    workdir.run(&["run", "lost.scenario", "--seed", "1", "--out", "out", "--shrink", "0s"]);
    check_logs(&workdir, "out/lost-1");
    workdir.run(&["replay", "out/lost-1.json", "-o", "recorded.html"]);
    check_logs(&workdir, "recorded");
    workdir.run(&["replay", "out/lost-1.plan", "-o", "again.html"]);
    assert_eq!(read(&workdir, "again.members/n1.log"), read(&workdir, "out/lost-1.members/n1.log"));
}

fn check_real(name: &str, program: &Path) {
    let workdir = workdir(&format!("{name}-logs"));
    std::fs::create_dir(workdir.0.join("tmp")).unwrap();
    let server = format!("{name}={}", program.display());
    let mut run = workdir.detsim(&["run", "lost.scenario", "--seed", "1", "--out", "out"]);
    run.args(["--world", "process", "--server", &server]).env("TMPDIR", workdir.0.join("tmp"));
    let printed = text(&run.output().unwrap().stdout);
    check_logs(&workdir, "out/lost-1");
    assert_eq!(std::fs::read_dir(workdir.0.join("tmp")).unwrap().count(), 0);

    let record = RunRecord::from_json(&read(&workdir, "out/lost-1.json")).unwrap();
    let [version] = &record.evidence.servers[..] else { panic!("{:?}", record.evidence.servers) };
    let given = text(&Command::new(program).arg("--version").output().unwrap().stdout);
    assert!(given.contains(version.strip_prefix(&format!("{name} ")).unwrap()), "{version}");
    assert!(printed.contains(version) && printed.contains("out/lost-1.members"), "{printed}");
    assert!(read(&workdir, "out/lost-1.html").contains(version));
    // The log uses the run's clock, so it must show the member as the leader at the time of its
    // response.
    let lives = MemberTimelines::of(&record);
    for operation in &record.history.operations {
        assert_eq!(
            lives.at(MemberIndex(0), operation.completed.0).unwrap().state,
            MemberState::Leader
        );
    }

    let wal = "data/member/wal/0000000000000000-0000000000000000.wal";
    let has_value = |disk: &str| {
        let file = workdir.0.join(format!("out/lost-1.members/n1/{disk}/{wal}"));
        assert!(file.metadata().unwrap().blocks() * 512 < 1 << 20, "{disk} is not sparse");
        text(&std::fs::read(file).unwrap()[..1 << 16]).contains("only-before-the-wipe")
    };
    assert!(has_value("disk-1-before-wipe") && !has_value("disk"));

    // Overwriting the report must not remove the saved data directories.
    workdir.run(&["replay", "lost.scenario", "--seed", "1", "-o", "out/lost-1.html"]);
    assert!(workdir.0.join("out/lost-1.members-2/n1.log").exists());
    assert!(has_value("disk-1-before-wipe"));
}

#[test]
fn detcd_processes_keep_logs_and_data_directories() {
    let Some(detcd) = runnable_detcd() else { return };
    check_real("detcd", &detcd);
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn real_etcd_keeps_logs_and_data_directories() {
    check_real("etcd", &scripts::peers::etcd());
}
