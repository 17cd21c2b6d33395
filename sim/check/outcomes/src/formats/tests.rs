//! Tests the upgrade of single lines and fields. `sim/cli/tests/stored` runs whole files.

use super::*;
use detsim_record::samples::passed;
use detsim_record::{Caveat, Checker, ClientId, History, Observed, Rule, RunRecord};

fn build(format: u32) -> Build {
    Build { version: "0.3.0".to_owned(), format, simulation: 6, commit: None }
}

/// The lines of a plan of that format, after it was read.
fn read(format: u32, lines: &str) -> String {
    let header = format!("# {RECORDER}{}\n{END}\n", build(format));
    let text = StoredScript::read(&format!("{header}{lines}\n")).unwrap().text;
    assert_eq!(StoredScript::read(&text).unwrap().text, text, "`fmt` keeps the old header");
    text[header.len()..].trim_end().to_owned()
}

#[test]
fn each_former_name_leads_to_a_name_of_today() {
    for (former, now) in names::former_names() {
        let rule = now.split_once('/').and_then(|(checker, rule)| Rule::named(checker, rule));
        assert!(rule.is_some() || now.parse::<Checker>().is_ok(), "{now}");
        assert!(Rule::all().all(|rule| rule.to_string() != former), "{former}");
    }
}

#[test]
fn only_older_plans_get_new_names() {
    let lenient = |line| format!("{line}\noption lenient");
    for (old, new) in [
        ("  check locks watch anomalies  # pin", "  check linearizability watch  # pin"),
        ("allow finding G1a", "allow finding linearizability/aborted-read"),
        ("allow finding wrong-reply", "allow finding wrong-reply|membership/wrong-list"),
        ("expect finding write-not-kept", "expect finding app/lost-write|app/wrong-revision"),
        (
            "allow finding locks",
            "allow finding linearizability/wrong-revision|linearizability/wrong-reply",
        ),
        ("option mmap database=none tls", "option mmap tls"),
        ("option database=none\nheal", "\nheal"),
        (
            "get 'k' to=`a; expect value=\"a 'b\" # 'c",
            "get \"'k'\" to=\"`a\"; expect value=\"a 'b\" # 'c",
        ),
        ("worlds loop", "needs virtual-time"),
        ("at 1s cut cut | n2", "at 1s partition cut | n2"),
    ] {
        assert_eq!([read(1, old), read(2, old)], [new; 2].map(lenient));
        assert_eq!(read(Build::FORMAT, old), old);
    }
    for same in ["allow finding log", "expect finding stale-read", "put cut locks", "# cut n1"] {
        assert_eq!(read(2, same), lenient(same));
    }
}

#[test]
fn a_script_without_a_header_loses_only_cut() {
    let old = "? at {1s|2s} cut a | b\n  and 3x cut a | b\n{cut a | b|cut b -> a}\n\
               nemesis x by={cut|pause} y\ncheck locks";
    assert_eq!(StoredScript::read(old).unwrap().text, old.replace("cut ", "partition "));
}

#[test]
fn a_record_with_calls_that_are_apart_gets_them_appended() {
    let history = History { between_apps: Some(Box::default()), ..History::default() };
    let stored = passed(Observed { recorded_by: Some(build(2)), history, ..Observed::default() });
    let record = RunRecord::from_json(&stored.to_json()).unwrap();
    assert_eq!(record.history.between_apps, None);
    assert_eq!(record.history.first_caller, Some(ClientId(0)));
}

#[test]
fn a_new_plan_keeps_the_caveat_of_an_older_one() {
    for caveat in [Caveat::MayBeTruncated, Caveat::IdleChecker("locks".to_owned())] {
        let plan = format!("# {}\n# {RECORDER}{}\n{END}\n", caveat_comment(&caveat), build(3));
        assert_eq!(StoredScript::read(&plan).unwrap().caveat, Some(caveat));
    }
}
