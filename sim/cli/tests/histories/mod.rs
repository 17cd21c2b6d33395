//! `detsim check` on histories that other tools wrote, against the verdicts of those tools.
//! `scripts/history-fixtures.sh` regenerates them.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Place, text};

fn folders(path: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| path.is_dir()).collect()
}

/// Unpacks an archive, and returns the folder of each history in it.
fn unpack(place: &Place, name: &str) -> Vec<PathBuf> {
    let ours = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/histories");
    let fixtures = std::env::var_os("DETCD_HISTORY_FIXTURES").map_or_else(ours, PathBuf::from);
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(fixtures.join(format!("{name}.tar.gz"))).current_dir(&place.0);
    assert!(tar.status().unwrap().success());
    folders(&place.0).iter().flat_map(|run| folders(run)).collect()
}

/// Checks a history, which must get the verdict in its folder. Returns the output of a violation.
fn violation(place: &Place, folder: &Path, history: &Path) -> Option<String> {
    let theirs = std::fs::read_to_string(folder.join("VERDICT")).unwrap();
    let is_violated = theirs.starts_with("violation");
    let output = place.detsim(&["check"]).arg(history).output().unwrap();
    let said = text(&output.stdout) + &text(&output.stderr);
    assert_eq!(output.status.code(), Some(i32::from(is_violated)), "{theirs}{said}");
    is_violated.then_some(said)
}

#[test]
fn porcupines_operations_get_porcupines_verdicts() {
    let place = Place::new("porcupine");
    let all = unpack(&place, "porcupine");
    let violated = all.iter().filter_map(|it| violation(&place, it, &it.join("history.json")));
    assert_eq!((all.len(), violated.count()), (12, 6));
}

fn reports_get_the_verdicts_of_the_suite(minor: &str) {
    let place = Place::new(minor);
    let (mut passed, mut rules) = (0, Vec::new());
    for report in unpack(&place, &format!("robustness-{minor}")) {
        let Some(said) = violation(&place, &report, &report) else {
            passed += 1;
            continue;
        };
        let name = report.file_name().unwrap().to_str().unwrap();
        // A falsified watch is named after the guarantee that it breaks.
        if let Some((rule, _)) = name.strip_prefix("watch-").and_then(|it| it.rsplit_once('-')) {
            let is_named = |rule| said.contains(&format!("watch/{rule}:"));
            assert!(
                is_named(rule) || rule == "reliable" && is_named("resumable"),
                "{name}: {said}"
            );
            rules.push(rule.to_owned());
        }
    }
    rules.sort();
    rules.dedup();
    assert!(passed >= 2 && rules.len() == 10, "{passed} passed, and {rules:?} are violated");
    let one_client = place.run(&["check", "etcd/recorded/client-4/operations.json"]);
    assert_eq!(one_client.status.code(), Some(6), "{}", text(&one_client.stdout));
}

#[test]
fn robustness_reports_of_3_6_get_the_verdicts_of_the_suite() {
    reports_get_the_verdicts_of_the_suite("3.6");
}

#[test]
fn robustness_reports_of_3_7_get_the_verdicts_of_the_suite() {
    reports_get_the_verdicts_of_the_suite("3.7");
}

#[test]
fn the_output_says_what_a_verdict_depends_on() {
    let place = Place::new("conventions");
    let check = |first: &str, read: &str, flags: &[&str]| {
        let history = format!(
            "{{:process 0, :type :invoke, {first}}} {{:process 0, :type :ok, {first}}}\n\
             {{:process 0, :type :invoke, :f :read}} {{:process 0, :type :ok, :f :read, {read}}}"
        );
        std::fs::write(place.0.join("history.edn"), history).unwrap();
        let output = place.run(&[&["check", "history.edn"], flags].concat());
        (output.status.code().unwrap(), text(&output.stdout))
    };
    let (write, swap) = (":f :write, :value 1", ":f :cas, :value [0 1]");
    for ((code, said), expected, words) in [
        (check(write, ":value nil", &[]), 1, "note         Knossos accepts this history"),
        (check(":f :add, :value [0 2]", ":value [0 2]", &[]), 6, "a counter"),
        (check(swap, ":value 1", &[]), 6, "--initial '0'"),
        (check(swap, ":value 1", &["--initial", "0"]), 0, "2 operations linearizable"),
        (check(write, ":value 1, :stale? true", &[]), 6, "--ignore-field stale?"),
        (check(write, ":value 1, :stale? true", &["--ignore-field", "stale?"]), 0, "passed"),
    ] {
        assert!(code == expected && said.contains(words), "{code}: {said}");
    }
}
