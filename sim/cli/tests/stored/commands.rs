//! Repeats the commands that each build ran on its files, and requires the same exit codes,
//! verdicts and JSON fields. Within a simulation version, it also requires the same runs.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::Value;

use super::{Release, text};

/// The objects whose fields docs/compatibility.md promises.
const PROMISED: [&str; 5] = ["", ".failures[]", ".night", ".night.tally", ".subjects[]"];
/// Everything below this object is promised too.
const MEDIANS: &str = ".subjects[].medians";
/// Begins the argument of a command that needs etcd.
const ETCD: &str = "--server=etcd=";

/// A command of an earlier build, and its results.
struct Observed {
    words: Vec<String>,
    code: i32,
    printed: Vec<Value>,
}

impl Observed {
    fn read(file: &Path) -> Observed {
        let note = fs::read_to_string(file).unwrap();
        let (code, line) = note.split_once('\n').unwrap();
        Observed {
            words: line.split_whitespace().map(str::to_owned).collect(),
            code: code.parse().unwrap(),
            printed: values(&fs::read_to_string(file.with_extension("json")).unwrap()),
        }
    }

    fn etcd_argument(&mut self) -> Option<&mut String> {
        self.words.iter_mut().find(|word| word.starts_with(ETCD))
    }

    fn repeat(self, release: &Release) {
        let output = release.workdir.detsim(&[]).args(&self.words).arg("--json").output().unwrap();
        let what = format!("{}: {}\n{}", release.name, self.words.join(" "), text(&output.stderr));
        let printed = values(&text(&output.stdout));
        // A run that passes is undecided if it should repeat a recorded run, but is another.
        let is_replay = self.words[0] == "replay" || self.words[1].ends_with(".plan");
        if is_replay && !release.has_same_runs && self.code == 0 {
            assert_eq!(printed[0]["signature"], "", "{what}");
            assert!(matches!(output.status.code(), Some(0 | 6)), "{what}");
            return;
        }
        assert_eq!(output.status.code(), Some(self.code), "{what}");
        assert_eq!(printed.len(), self.printed.len(), "{what}");
        let is_sweep = self.words[0] == "sweep";
        for (then, now) in self.printed.iter().zip(&printed) {
            // Before format 3, a run's line had the judge's verdict, even if the policy changed it.
            let overruled = now.get("overruled").filter(|_| release.format < 3);
            assert_eq!(&then["verdict"], overruled.unwrap_or(&now["verdict"]), "{what}");
            assert_eq!(then["signature"], now["signature"], "{what}");
            if release.has_same_runs {
                assert_eq!(then["trace_hash"], now["trace_hash"], "{what}");
            }
            // A sweep's statistics are not promised, and its seeds may give other scenarios.
            if !is_sweep || (release.has_same_runs && then.get("seed").is_some()) {
                let mut lost = &fields("", then) - &fields("", now);
                // A line has this field only if its run has a remark.
                lost.remove(".remarks: array");
                assert!(lost.is_empty(), "{what}has lost {lost:?}");
            }
        }
    }
}

fn values(printed: &str) -> Vec<Value> {
    serde_json::Deserializer::from_str(printed).into_iter().map(Result::unwrap).collect()
}

/// The promised fields in a value, each with its type.
fn fields(path: &str, value: &Value) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(items) => {
            let path = format!("{path}[]");
            let objects = items.iter().filter(|_| PROMISED.contains(&&*path));
            all.extend(objects.flat_map(|item| fields(&path, item)));
            "array"
        }
        Value::Object(object) => {
            if PROMISED.contains(&path) || path.starts_with(MEDIANS) {
                let inner = |(key, value): (&String, _)| fields(&format!("{path}.{key}"), value);
                all.extend(object.iter().flat_map(inner));
            }
            "object"
        }
    };
    all.insert(format!("{path}: {kind}"));
    all
}

#[test]
fn commands_give_the_same_results() {
    for release in Release::all("commands") {
        // A hand-written scenario is not upgraded. `watch` has nothing to check here either.
        let undecided = release.workdir.read("undecided.scenario");
        release.workdir.write("undecided.scenario", &undecided.replace("locks", "watch"));
        for file in release.files("observed", "txt") {
            let mut observed = Observed::read(&file);
            if observed.etcd_argument().is_none() {
                observed.repeat(&release);
            }
        }
    }
}

#[test]
fn built_in_scenarios_stay_valid() {
    // Those of 0.2.0 have former names of rules and goals.
    for release in Release::all("scenarios").iter().filter(|it| !it.name.starts_with("0.2.0")) {
        release.workdir.check("fmt scenarios", 0, &[]);
    }
}

#[test]
#[ignore = "needs etcd: .ci/full compatibility"]
fn commands_with_etcd_give_the_same_results() {
    for release in Release::all("etcd") {
        let etcd = scripts::peers::of_release("etcd", release.workdir.read("etcd-release").trim());
        let mut observed = Observed::read(&release.path("observed/etcd-bundle.txt"));
        *observed.etcd_argument().unwrap() = format!("{ETCD}{}", etcd.display());
        observed.repeat(&release);
    }
}

#[test]
#[ignore = "may fail while a release is prepared: .ci/full compatibility"]
fn the_files_of_this_version_are_kept() {
    let version = concat!(env!("CARGO_PKG_VERSION"), "-");
    let is_kept = Release::all("version").iter().any(|it| it.name.starts_with(version));
    assert!(is_kept, "this version has no files yet: run scripts/fixtures/release.sh");
}
