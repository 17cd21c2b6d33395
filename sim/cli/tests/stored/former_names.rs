//! Tests that plans and records with former names of checkers and rules keep their verdicts. Each
//! exit code here is the one that 0.3.0 gave.

use detsim_outcomes::formats::StoredScript;
use detsim_record::{Build, Finding, Severity, Time};
use serde_json::json;

use super::files::entries;
use super::{Workdir, json, text};

/// Loses an acknowledged write, which is the finding `linearizability/lost-write`.
const LOSES: &str = "cluster n1 n2 n3\nstart all\nput a 1\nwait 1s\nkill all\n\
                     start n1 n2 wipe state=new\nget a via=n1\n";
const PASSES: &str = "cluster n1\nstart all\nput a 1\nget a\n";
const CASES: [(&str, &str, i32); 13] = [
    (LOSES, "expect finding log/lost-write\ncheck all", 0),
    (PASSES, "expect finding log/lost-write\ncheck all", 7),
    (LOSES, "allow finding anomalies\ncheck anomalies", 0),
    // No rule of `locks` has become `lost-write`.
    (LOSES, "allow finding locks\ncheck anomalies", 1),
    (LOSES, "expect finding anomalies/G1a\ncheck anomalies", 1),
    (LOSES, "expect finding anomalies/G1a\nallow finding linearizability\ncheck anomalies", 0),
    // These rules were split. The first has become two of `app`, which reports nothing here.
    (LOSES, "expect finding app/write-not-kept\nallow finding lost-element\ncheck anomalies", 7),
    (LOSES, "allow finding wrong-events\ncheck all", 1),
    (PASSES, "workload lock\nrun 1s\ncheck locks", 0),
    // These lack the workload of their checker.
    (PASSES, "check locks", 6),
    (LOSES, "check locks", 1),
    (LOSES, "expect finding lost-element\ncheck set-full", 6),
    ("option database=logical\ncluster partition\nstart all\nput a 1\n", "check all", 0),
];

fn recorder(format: u32) -> String {
    Build { format, ..detsim_jobs::engine::binary::build() }.to_string()
}

fn plan(format: u32, script: &str) -> String {
    format!("# Recorded by {}\n\nseed 1\n{script}\n# End of file.\n", recorder(format))
}

#[test]
fn plans_and_records_keep_their_verdicts() {
    let workdir = Workdir::new("former-names");
    for (index, (start, end, code)) in CASES.into_iter().enumerate() {
        for format in [1, 2] {
            let name = format!("{index}-{format}");
            let plan = plan(format, &format!("{start}{end}"));
            workdir.write(&format!("{name}.plan"), &plan);
            workdir.check(&format!("replay {name}.plan --bundle {name}.bundle"), code, &[]);

            // This is the record of the same run, with the names as they were stored.
            let bundle = entries(&workdir.0.join(format!("{name}.bundle")));
            let mut record = json(&text(&bundle["run.json"]));
            let after = |words| Vec::from_iter(end.lines().filter_map(|it| it.strip_prefix(words)));
            record["policy"]["checkers"] = json!(after("check "));
            record["policy"]["expected"] = json!(after("expect finding "));
            record["policy"]["allowed"] = json!(after("allow finding "));
            record["plan"] = json!(plan);
            record["is_vacuous"] = json!(code == 6);
            record["recorded_by"] = json!(recorder(format));
            workdir.write(&format!("{name}.json"), &record.to_string());
            workdir.check(&format!("check {name}.json"), code, &[]);
        }
    }
}

#[test]
fn each_part_of_a_split_rule_satisfies_its_former_name() {
    let upgraded = StoredScript::read(&plan(2, "expect finding app/write-not-kept")).unwrap().text;
    let name = upgraded.lines().find_map(|line| line.strip_prefix("expect finding ")).unwrap();
    let is_named = |rule| {
        Finding::without_evidence(("app", rule), Severity::Safety, String::new(), Time::ZERO)
            .is_named(name)
    };
    assert_eq!(["lost-write", "wrong-revision", "stale-read"].map(is_named), [true, true, false]);
}

#[test]
fn a_former_name_is_unknown_in_a_scenario_and_in_a_new_plan() {
    let workdir = Workdir::new("unknown-names");
    for (line, name) in [
        ("check locks", "locks"),
        ("allow finding anomalies", "anomalies"),
        ("allow finding watch|log/lost-write", "lost-write"),
        ("expect finding G1a", "G1a"),
        ("option database=pages", "database"),
        ("worlds loop", "worlds"),
    ] {
        let script = format!("{PASSES}{line}\ncheck all\n");
        for file in [plan(Build::FORMAT, &script), script] {
            workdir.write("it", &file);
            workdir.check("run it", 2, &[name]);
        }
    }
}
