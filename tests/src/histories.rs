//! Compares our verdicts with Porcupine's on its own test histories: 102 Jepsen logs of etcd, and
//! histories of a key-value store.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use detsim_foreign::import::{self, Assumptions, Evidence};
use detsim_foreign::objects::{self, Judgement};

use crate::peers;

/// The search budget: well under a second of work.
const STEPS_MAX: u64 = 200_000;

/// The histories of the Porcupine version that `porcheck` was built with, if Go still caches them.
fn histories(porcheck: &Path) -> Option<Vec<PathBuf>> {
    let output = Command::new(porcheck).arg("-logs").output().unwrap();
    let directory = PathBuf::from(String::from_utf8(output.stdout).unwrap().trim_end());
    let in_directory = |kind: &str| {
        let entries = fs::read_dir(directory.join(kind)).unwrap();
        entries.map(|entry| entry.unwrap().path()).collect::<Vec<_>>()
    };
    let mut files: Vec<PathBuf> =
        output.status.success().then(|| ["jepsen", "kv"].map(in_directory).concat())?;
    // One log is empty, because the cluster did not start in that run.
    files.retain(|path| fs::metadata(path).unwrap().len() > 0);
    files.sort();
    Some(files)
}

fn is_linearizable(path: &Path) -> bool {
    let imported = import::read(path, &Assumptions::default()).unwrap();
    assert!(!imported.parts.is_empty(), "{}", path.display());
    imported.parts.iter().all(|part| {
        let Evidence::Values(history) = &part.evidence else { panic!("it is not of ours") };
        match objects::judge(history, STEPS_MAX) {
            Judgement::Linearizable => true,
            Judgement::NotLinearizable(violations) => {
                assert!(!violations.is_empty());
                false
            }
            Judgement::Undecided => panic!("{} is undecided", path.display()),
        }
    })
}

#[test]
#[ignore = "needs etcd: .ci/full etcd-tests"]
fn porcupine_and_we_agree_on_its_own_histories() {
    let porcheck = peers::go_program("porcheck");
    let files = histories(&porcheck).expect("Go's module cache has the histories");
    assert!(files.len() >= 102, "{} histories", files.len());
    let output = Command::new(porcheck).args(&files).output().unwrap();
    let verdicts = String::from_utf8(output.stdout).unwrap();
    assert_eq!(verdicts.lines().count(), files.len(), "one verdict for each");
    for (path, line) in files.iter().zip(verdicts.lines()) {
        let expected = line.split_whitespace().nth_back(1) == Some("true");
        assert_eq!(is_linearizable(path), expected, "{}", path.display());
    }
}
