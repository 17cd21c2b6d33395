//! Tests with valid and invalid external histories, and with files that are not histories.

use std::path::Path;

mod dialects;
mod generated;
mod jepsen;
mod porcupine;

use super::*;
use crate::objects::{Judgement, Violation};
use detsim_judge::check::{self, Selection};

fn imported(text: &str) -> Imported {
    parse(Path::new("history"), text, &Assumptions::default()).expect("it is a history")
}

/// The error of a malformed history.
fn error(text: &str) -> String {
    let result = parse(Path::new("history"), text, &Assumptions::default());
    result.expect_err("it is malformed").to_string()
}

/// The only message about content that the importer does not understand.
fn not_understood(text: &str) -> String {
    let Imported { parts, mut not_understood, .. } = imported(text);
    assert_eq!((parts.len(), not_understood.len()), (0, 1), "{not_understood:?} in {text}");
    not_understood.remove(0)
}

/// The rules violated in each part.
fn rules(imported: &Imported) -> Vec<(String, Vec<String>)> {
    let found = imported.parts.iter().map(|part| {
        let rules = match &part.evidence {
            Evidence::Run(_) => unreachable!("these histories have no script"),
            Evidence::Recorded { history, checkers, .. } => {
                let reports = check::all(history, None, &Selection::of(checkers));
                assert!(reports.iter().all(|report| !report.undecided), "{reports:?}");
                let findings = reports.into_iter().flat_map(|report| report.findings);
                findings.map(|finding| finding.rule.name().to_owned()).collect()
            }
            Evidence::Values(history) => broken(history)
                .into_iter()
                .map(|violation| violation.rule.name().to_owned())
                .collect(),
        };
        (part.of.clone(), rules)
    });
    found.collect()
}

/// The violations in an external history, found with a small search budget.
fn broken(history: &objects::History) -> Vec<Violation> {
    match objects::judge(history, 100_000) {
        Judgement::Linearizable => Vec::new(),
        Judgement::NotLinearizable(violations) => violations,
        Judgement::Undecided => panic!("100,000 steps do not decide it"),
    }
}

/// The message of the only violation in an external history.
fn explanation(imported: &Imported) -> String {
    let [Part { evidence: Evidence::Values(history), .. }] = &imported.parts[..] else {
        panic!("it is one history of another database")
    };
    let [violation] = &broken(history)[..] else { panic!("one thing is broken") };
    violation.text.clone()
}

fn found_nothing(of: &str) -> (String, Vec<String>) {
    (of.to_owned(), Vec::new())
}

#[test]
fn a_record_that_is_cut_off_names_line_and_column() {
    let history = serde_json::to_string_pretty(&History::default()).expect("it has a form");
    let whole = import_own(Path::new("run.json"), &history).expect("it is a history");
    let Evidence::Recorded { history: read, .. } = &whole.parts[0].evidence else {
        panic!("it has revisions")
    };
    assert_eq!(**read, History::default());
    let cut = &history[..history.find("\"watched\"").expect("it has watches")];
    let error = import_own(Path::new("run.json"), cut).expect_err("it is broken").to_string();
    assert!(error.contains("EOF while parsing") && error.contains("line 4 column"), "{error}");
    let odd = history.replace("\"operations\": []", "\"operations\": [7]");
    let error = import_own(Path::new("run.json"), &odd).expect_err("it is broken").to_string();
    assert!(error.contains("at line 3 column"), "{error}");
    let error = import_own(Path::new("run.json"), "{}").expect_err("it is no history").to_string();
    assert!(error.contains("is not in a known history format"), "{error}");
}

#[test]
fn a_value_that_equals_a_field_of_another_format_does_not_select_that_format() {
    let event = r#"{"process": 0, "type": "invoke", "f": "write", "value": "input"}"#;
    assert_eq!(Format::of(event), Some(Format::Events));
    assert_eq!(Format::of(r#"{"scenario": "input", "history" : {}}"#), Some(Format::Record));
}

#[test]
fn an_unknown_format_error_lists_the_supported_formats() {
    let directory = std::env::temp_dir().join(format!("detsim-import-{}", std::process::id()));
    std::fs::create_dir_all(&directory).expect("there is room");
    let path = directory.join("file");
    for no_history in [
        &b""[..],
        b"# Notes\n\nNothing happened.\n",
        b"{\"name\": \"detsim\"}",
        b"[1, 2, 3]",
        b"(defn f [x] x)",
        b"42",
    ] {
        std::fs::write(&path, no_history).expect("there is room");
        let error = read(&path, &Assumptions::default()).expect_err("it is no history").to_string();
        let shown = String::from_utf8_lossy(no_history);
        assert!(error.contains(": is not in a known history format: "), "{shown}: {error}");
    }
    std::fs::remove_dir_all(&directory).expect("it is there");
}
