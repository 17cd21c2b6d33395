//! Tests of `detsim drill` on backup files that etcd and etcdctl wrote.

use super::{Workdir, text};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures");

/// The exit code, what was printed, and the page.
fn drill(workdir: &Workdir, backup: &str) -> (Option<i32>, String, String) {
    let output = workdir.run(&["drill", backup, "--seeds", "1..1", "--members", "1"]);
    let page = std::fs::read_to_string(workdir.0.join("detsim-out/drill/latest/index.html"));
    (output.status.code(), text(&output.stdout) + &text(&output.stderr), page.unwrap_or_default())
}

#[test]
fn a_real_snapshot_is_usable_with_the_live_keys_that_etcdutl_counts() {
    let workdir = Workdir::new("drill");
    let status = std::fs::read(format!("{FIXTURES}/database/3.6/STATUS")).unwrap();
    let status: serde_json::Value = serde_json::from_slice(&status).unwrap();
    let (code, printed, page) = drill(&workdir, &format!("{FIXTURES}/database/3.6/snapshot.db"));
    assert_eq!(code, Some(0), "{printed}");
    let (keys, revision) = (&status["totalKey"], &status["revision"]);
    let verdict = format!("usable, with 1 warning: {keys} live keys at revision {revision}");
    for line in [&verdict, "saved: 1 run passed", "--mark-compacted: 1 run passed", "restores/"] {
        assert!(printed.contains(line) && page.contains(line), "{line} is not in {printed}");
    }
}

#[test]
fn a_data_directory_is_drilled_with_a_warning_and_left_as_it_is() {
    let workdir = Workdir::new("drill-directory");
    let mut database = std::fs::read(format!("{FIXTURES}/directories/3.5.16-promoted/db")).unwrap();
    // The fixture is stored without its trailing zeros.
    database.resize(1 << 16, 0);
    std::fs::create_dir_all(workdir.0.join("data/member/snap")).unwrap();
    std::fs::write(workdir.0.join("data/member/snap/db"), &database).unwrap();
    let (code, printed, _) = drill(&workdir, "data");
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("warning: this is a member's database, not a snapshot"), "{printed}");
    assert_eq!(std::fs::read(workdir.0.join("data/member/snap/db")).unwrap(), database);
}

#[test]
fn a_bad_backup_has_its_own_exit_code_and_a_page() {
    let workdir = Workdir::new("drill-bad");
    let snapshot = std::fs::read(format!("{FIXTURES}/database/3.6/snapshot.db")).unwrap();
    std::fs::write(workdir.0.join("cut.db"), &snapshot[..snapshot.len() / 2]).unwrap();
    let foreign = format!("{FIXTURES}/database/foreign/db");
    for (backup, flaw) in [("cut.db", "truncated"), (&foreign, "foreign"), (".", "foreign")] {
        let (code, printed, page) = drill(&workdir, backup);
        let verdict = format!("not usable: {flaw}: ");
        assert!(code == Some(8) && printed.starts_with(&verdict), "{code:?} {printed}");
        assert!(page.contains(&verdict));
    }
    assert_eq!(drill(&workdir, "typo.db").0, Some(2));
}
