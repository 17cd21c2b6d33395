//! Ends nightly runs at their file operations, with the library `faults.c`.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;

use rustix::process::Signal;

use super::{FAILS, Workdir};

pub(super) const ARCHIVE: &str = "detsim-archive";

/// What happens at a file operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Kill,
    Interrupt,
    FullDisk,
}

/// A fault at the operation with the number `at`, among those on paths that begin with `below`.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub kind: Kind,
    pub below: String,
    pub at: u64,
}

impl Workdir {
    /// Builds the library that [`Workdir::inject`] needs.
    pub(super) fn with_faults(self) -> Workdir {
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/nights/faults.c");
        let mut cc = Command::new("cc");
        cc.args(["-w", "-shared", "-fPIC", source, "-o", "faults.so", "-ldl"]);
        assert!(cc.current_dir(&self.0).status().unwrap().success());
        self
    }

    /// Makes `command` suffer a fault, and log its operations to the file `operations`.
    pub(super) fn inject(&self, command: &mut Command, fault: &Fault) {
        let signal = match fault.kind {
            Kind::Kill => Signal::KILL.as_raw(),
            Kind::Interrupt => Signal::TERM.as_raw(),
            Kind::FullDisk => 0,
        };
        command
            .env("LD_PRELOAD", self.0.join("faults.so"))
            .env("FAULT_BELOW", self.0.canonicalize().unwrap().join(&fault.below))
            .env("FAULT_AT", fault.at.to_string())
            .env("FAULT_SIGNAL", signal.to_string())
            .env("FAULT_LOG", self.0.join("operations"));
    }

    /// Runs a command line with a fault, and returns whether that has killed it.
    pub(super) fn suffer(&self, line: &str, kind: Kind, below: &str, at: u64) -> bool {
        let mut command = self.detsim(&Vec::from_iter(line.split(' ')));
        self.inject(&mut command, &Fault { kind, below: below.to_owned(), at });
        command.output().unwrap().status.signal().is_some()
    }

    /// The names in a directory.
    pub(super) fn list(&self, directory: &str) -> Vec<String> {
        detsim_jobs::engine::files::names_in(&self.0.join(directory)).unwrap()
    }
}

const LINE: &str = "nightly bad --seeds 1 --shrink 0s -j1 --out out";

fn workdir(name: &str) -> Workdir {
    let workdir = Workdir::new(name).with_faults();
    workdir.write("bad", FAILS);
    workdir
}

#[test]
fn the_first_night_can_be_resumed_after_a_kill_at_each_operation_on_the_archive() {
    let workdir = workdir("night-each-kill");
    let mut at = 1;
    while workdir.suffer(LINE, Kind::Kill, ARCHIVE, at) {
        // The last operations close the database, after the nightly run has finished.
        if workdir.list("out").iter().all(|name| name != "night.json") {
            let printed = workdir.check(LINE, 7, &["Night 1: red, 1 new failure\n", "runs: 1,"]);
            assert!(!printed.contains("damaged"), "killed at {at}: {printed}");
        }
        workdir.check("replay bad --seed 1 --archive detsim-archive", 7, &["this reproduces"]);
        assert_eq!(workdir.list("detsim-archive/nights"), ["00001.json"], "killed at {at}");
        for directory in [ARCHIVE, "out"] {
            fs::remove_dir_all(workdir.0.join(directory)).unwrap();
        }
        at += 1;
    }
    assert!(at > 20, "the library has seen only {at} operations");
}

#[test]
fn a_kill_while_the_database_writes_its_snapshot_loses_no_run() {
    let workdir = workdir("night-snapshot");
    workdir.check("nightly bad --seeds 1 --shrink 0s", 7, &[]);
    // The database writes a snapshot when it is opened again.
    assert!(workdir.suffer(LINE, Kind::Kill, "detsim-archive/snap.", 2));
    assert!(workdir.list(ARCHIVE).iter().any(|name| name.ends_with(".generating")));
    workdir.check(LINE, 7, &["Night 2: "]);
    workdir.check("replay bad --seed 1 --archive detsim-archive", 7, &["that nightly run 1"]);
}

#[test]
fn a_file_of_the_archive_is_synced_before_it_replaces_another_and_its_name_afterwards() {
    let workdir = workdir("night-synced");
    assert!(!workdir.suffer(LINE, Kind::Kill, ARCHIVE, u32::MAX.into()));
    let log = workdir.read("operations");
    let operations = Vec::from_iter(log.lines().map(|line| line.split_once(' ').unwrap()));
    let own = |path: &str| path.contains("/nights/") || path.contains("/.gitignore");
    // sled's threads work at the same time.
    let in_order = |(_, path): &&(&str, &str)| !path.ends_with("/db");
    let ordered = Vec::from_iter(operations.iter().filter(in_order).copied());
    let mut renames = 0;
    for (index, (call, path)) in ordered.iter().enumerate().filter(|(_, (_, path))| own(path)) {
        assert!(path.ends_with(".part"), "{path} is changed in place");
        if *call == "rename" {
            let directory = path.rsplit_once('/').unwrap().0;
            assert_eq!(
                [ordered[index - 1], ordered[index + 1]],
                [("sync", *path), ("sync", directory)]
            );
            renames += 1;
        }
    }
    assert_eq!(renames, 4, "`.gitignore`, the start, the failure and the end:\n{log}");
    for file in ["/db", "/conf"] {
        assert!(operations.iter().any(|(call, path)| *call == "sync" && path.ends_with(file)));
    }
}

#[test]
fn a_night_that_could_not_be_archived_can_be_resumed() {
    let workdir = workdir("night-full-disk");
    // The first five operations store the start.
    workdir.suffer(LINE, Kind::FullDisk, "detsim-archive/nights/", 6);
    assert!(!workdir.read("detsim-archive/nights/00001.json").contains("expect/answer"));
    workdir.check(LINE, 7, &["resuming after 1 run", "Night 1: red, 1 new failure\n"]);
    assert!(workdir.read("detsim-archive/nights/00001.json").contains("expect/answer"));
}
