//! The shipped scenarios and documented examples parse and are canonical, every scenario has a
//! description, and plans replay their runs event for event. The job `scenarios` checks that the
//! scenarios pass.

use std::path::{Path, PathBuf};

use detsim::language::choices::Template;
use detsim::language::{Script, parse, refuse_idle};
use detsim::loop_world;
use detsim::run::{Setup, VOCABULARY, planned_seed, run};
use detsim_record::RunRecord;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios")
}

/// All scenarios: name and text, in the order of names.
fn shipped() -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut directories = vec![root()];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory).expect("the directory is there") {
            let path = entry.expect("it can be read").path();
            if path.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "scenario") {
                let name = path.strip_prefix(root()).expect("below").with_extension("");
                let text = std::fs::read_to_string(&path).expect("it can be read");
                found.push((name.display().to_string(), text));
            }
        }
    }
    found.sort();
    found
}

fn script(name: &str, text: &str) -> Script {
    let script = parse(name, text, VOCABULARY);
    let script = script.and_then(|it| refuse_idle(name, &it, VOCABULARY).map(|()| it));
    script.unwrap_or_else(|errors| panic!("{}", errors[0]))
}

fn simulate(name: &str, script: &Script, seed: u64) -> RunRecord {
    run(&Setup { scenario: name, script, seed }, &mut loop_world(script, seed))
}

#[test]
fn every_scenario_is_canonical_and_has_a_description() {
    let shipped = shipped();
    assert!(shipped.len() >= 50, "there are {}", shipped.len());
    for (name, text) in shipped {
        let (printed, script) = match Template::read(&name, &text, VOCABULARY).expect("it is valid")
        {
            Some((template, mut samples)) => (template.to_string(), samples.remove(0)),
            None => (script(&name, &text).to_string(), script(&name, &text)),
        };
        assert_eq!(printed, text, "{name}: detsim fmt would change it");
        assert!(!script.story().concat().is_empty(), "{name} has no story");
    }
}

#[test]
fn every_documented_example_is_valid() {
    for document in ["README.md", "reference.md"] {
        let text = std::fs::read_to_string(root().join(document)).expect("it is there");
        let mut examples = 0;
        for block in text.split("```scenario\n").skip(1) {
            examples += 1;
            let example = block.split("```").next().unwrap_or_default();
            let name = format!("{document}, example {examples}");
            assert_eq!(script(&name, example).to_string(), example, "{name} is not canonical");
        }
        assert!(examples >= 5, "{document} has {examples}");
    }
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn plans_replay_their_runs_event_for_event() {
    for name in [
        "process/kills/crash-loop",
        "process/power/power-loss-all",
        "partition/shapes/one-way-under-load",
    ] {
        let text = std::fs::read_to_string(root().join(format!("{name}.scenario")));
        let first = simulate(name, &script(name, &text.expect("it is shipped")), 2);
        let plan = script("plan", &first.plan);
        assert_eq!(planned_seed(&plan), Some(2));
        let second = simulate(name, &plan, 2);
        assert_eq!(second.trace_hash, first.trace_hash, "{name}");
        assert_eq!(second.verdict, first.verdict, "{name}");
        assert_eq!(second.history, first.history, "{name}");
    }
}
