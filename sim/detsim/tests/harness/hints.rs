//! Tests of the hints that detsim prints when a request gets an unexpected error.

use detsim::language::parse;
use detsim::loop_world;
use detsim::run::{HINTS, Setup, VOCABULARY, run};

#[test]
fn every_hint_matches_an_etcd_error() {
    for (part, _) in HINTS {
        let is_known = |error: &&detcd::api::ApiError| error.to_string().contains(part);
        assert!(detcd::api::ApiError::ALL.iter().any(|it| is_known(&it)), "{part}");
    }
}

#[test]
fn adding_a_member_right_after_startup_hints_to_wait() {
    let text = "cluster n1 n2 n3\nmember n4\nstart all\nexpect all ready\nmember-add n4\n";
    let script = parse("it", text, VOCABULARY).expect("it is legal");
    let record =
        run(&Setup { scenario: "it", script: &script, seed: 1 }, &mut loop_world(&script, 1));
    let [finding] = record.findings.as_slice() else { panic!("{:?}", record.findings) };
    assert!(finding.explanation.contains("`wait 5s` before this"), "{}", finding.explanation);
}
