//! Tests with valid and invalid Porcupine histories and etcd robustness reports.

use std::path::Path;

use super::{found_nothing, rules};
use crate::import::{Format, Imported, porcupine};

fn robustness(text: &str) -> Imported {
    porcupine::import(Path::new("operations.json"), text).expect("it is a history")
}

/// A put of `key0` at revision 2, one of unknown outcome, and a read.
fn report(value: &str, mod_revision: i64, version: i64, revision: i64) -> String {
    let put = |client: u32, value: &str, from: i64, to: i64, output: &str| {
        format!(
            r#"{{"ClientId":{client},"Input":{{"Type":"txn","LeaseGrant":null,"LeaseRevoke":null,"Range":null,"Txn":{{"Conditions":null,"OperationsOnSuccess":[{{"Type":"put-operation","Range":{{"Start":"","End":"","Limit":0}},"Put":{{"Key":"key0","Value":{{"Value":"{value}","Hash":0}},"LeaseID":0}},"Delete":{{"Key":""}}}}],"OperationsOnFailure":null}},"Defragment":null,"Compact":null}},"Call":{from},"Output":{output},"Return":{to}}}"#
        )
    };
    let done = r#"{"Txn":{"Failure":false,"Results":[{"KVs":null,"Count":0,"Deleted":0}]},"Range":null,"LeaseGrant":null,"LeaseRevoke":null,"Defragment":null,"Compact":null,"ClientError":"","Revision":2,"Persisted":false,"PersistedRevision":0,"Error":""}"#;
    let lost = r#"{"Txn":null,"Range":null,"ClientError":"","Revision":0,"Persisted":false,"PersistedRevision":0,"Error":"context deadline exceeded"}"#;
    let read = format!(
        r#"{{"ClientId":3,"Input":{{"Type":"range","Range":{{"Start":"key0","End":"","Limit":0,"Revision":0}}}},"Call":50,"Output":{{"Range":{{"KVs":[{{"Key":"key0","Value":{{"Value":"{value}","Hash":0}},"ModRevision":{mod_revision},"Version":{version}}}],"Count":1}},"Revision":{revision}}},"Return":60}}"#
    );
    let puts = [put(1, "1", 10, 20, done), put(2, "2", 30, -1, lost)];
    format!("{}\n{}\n{read}\n", puts[0], puts[1])
}

#[test]
fn a_robustness_report_is_checked_with_its_revisions_and_versions() {
    for text in [report("1", 2, 1, 2), report("2", 3, 2, 3)] {
        assert_eq!(rules(&robustness(&text)), [found_nothing("")]);
    }
    for text in [report("1", 2, 1, 3), report("2", 3, 1, 3), report("3", 2, 1, 2)] {
        let found = rules(&robustness(&text));
        assert_eq!(found[0].1.len(), 1, "{text}");
    }
}

#[test]
fn long_values_are_compared_by_their_hash() {
    let long = "a value of twenty bytes and more";
    let put = report("1", 2, 1, 2).replacen("\"1\"", &format!("\"{long}\""), 1);
    let hash = 0x811c_9dc5_u32;
    let hash =
        long.bytes().fold(hash, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(16_777_619));
    let hashed = |hash: u32| {
        let hashed = format!(r#"{{"Value":"","Hash":{hash}}},"ModRevision""#);
        put.replace(r#"{"Value":"1","Hash":0},"ModRevision""#, &hashed)
    };
    assert_eq!(rules(&robustness(&hashed(hash))), [found_nothing("")]);
    assert_eq!(rules(&robustness(&hashed(hash ^ 1)))[0].1.len(), 1);
}

#[test]
fn a_broken_report_is_refused_with_its_line() {
    let error = |text: &str| {
        let error = porcupine::import(Path::new("operations.json"), text);
        error.expect_err("it is broken").to_string()
    };
    let odd = report("1", 2, 1, 2).replacen("\"txn\"", "\"defrost\"", 1);
    assert_eq!(
        error(&odd),
        "operations.json:1: expected a request of type range, txn, leaseGrant, leaseRevoke, \
         compact or defragment, found `defrost`"
    );
    assert!(error("\n{\"Input\"").starts_with("operations.json:2: "));
}

#[test]
fn porcupine_arrays_and_lines_are_read_alike() {
    let lines = report("1", 2, 1, 2);
    let array = format!("[\n{}\n]", lines.trim_end().replace('\n', ",\n"));
    assert_eq!(Format::of(&array), Some(Format::Operations));
    assert_eq!(Format::of("[{:type :invoke}]"), Some(Format::Edn));
    assert_eq!(Format::of("[]"), Some(Format::Edn));
    assert_eq!(rules(&robustness(&array)), [found_nothing("")]);
    let spoiled = robustness(&array.replace("\"ModRevision\":2", "\"ModRevision\":3"));
    assert_eq!(rules(&spoiled)[0].1.len(), 1);
}

#[test]
fn porcupine_key_value_histories_are_checked_per_key() {
    let history = |read: &str| {
        format!(
            r#"[{{"ClientId":0,"Input":{{"Op":"put","Key":"x","Value":"1"}},"Call":-5,"Output":{{}},"Return":10}},
                {{"ClientId":1,"Input":{{"Op":1,"Key":"x","Value":"2"}},"Call":20,"Output":null,"Return":-1}},
                {{"ClientId":2,"Input":{{"op":0,"key":"x","value":""}},"Call":30,"Output":{{"value":{read}}},"Return":40}},
                {{"ClientId":3,"Input":{{"Op":"get","Key":"y"}},"Call":30,"Output":"","Return":40}},
                {{"ClientId":3,"Input":{{"Op":"cas","Key":"y","From":"","To":"3"}},"Call":50,"Output":true,"Return":60}}]"#
        )
    };
    for good in ["\"1\"", "\"2\""] {
        assert_eq!(rules(&robustness(&history(good))), [found_nothing("x"), found_nothing("y")]);
    }
    for bad in ["\"3\"", "\"\"", "null"] {
        let bad = rules(&robustness(&history(bad)));
        assert_eq!((bad[0].1.len(), bad[1].1.len()), (1, 0), "{bad:?}");
    }
}

#[test]
fn a_porcupine_register_is_initially_zero() {
    let history = |read: u32| {
        let operation = |client: u32, input: &str, call: u32, output: u32| {
            let returned = call + 5;
            format!(
                r#"{{"ClientId":{client},"Input":{input},"Call":{call},"Output":{output},"Return":{returned}}}"#
            )
        };
        let first = operation(0, r#"{"Op":true,"Value":0}"#, 1, 0);
        let write = operation(1, r#"{"Op":false,"Value":100}"#, 10, 0);
        format!("{first}\n{write}\n{}", operation(2, r#"{"Op":true,"Value":0}"#, 20, read))
    };
    assert_eq!(rules(&robustness(&history(100))), [found_nothing("register")]);
    assert_eq!(rules(&robustness(&history(0)))[0].1.len(), 1);
}

#[test]
fn errors_name_missing_or_invalid_porcupine_fields() {
    let error = |text: &str| {
        let error = porcupine::import(Path::new("history.json"), text);
        error.expect_err("it is broken").to_string()
    };
    assert_eq!(
        error(r#"[{"ClientId":0,"Input":{"Key":"x"},"Call":1,"Output":"","Return":2}]"#),
        "history.json:1: operation 1: expected an `Input` with `Type` or `Op`, found \
         `{\"Key\":\"x\"}`"
    );
    assert!(
        error(r#"{"Input":{"Op":3,"Key":"x","Value":"y"},"Call":1,"Return":2}"#)
            .starts_with("history.json:1: expected an `Op` get, put, append, cas or delete")
    );
    assert!(error("[{\"Input\":{}}]").contains("operation 1: missing field"));
    assert!(error("[\n{\"Input\":").starts_with("history.json:2: EOF while parsing"));
}

#[test]
fn a_huge_return_time_means_unanswered() {
    let history = |returned: &str| {
        let operation = |input: &str, call: u32, output: u32, returned: &str| {
            format!(
                r#"{{"ClientId":{call},"Input":{input},"Call":{call},"Output":{output},"Return":{returned}}}"#
            )
        };
        let write = operation(r#"{"Op":false,"Value":1}"#, 1, 0, "2");
        let read = operation(r#"{"Op":true}"#, 3, 0, returned);
        format!("{write}\n{read}")
    };
    assert_eq!(rules(&robustness(&history("4")))[0].1, ["no-order"]);
    for never in ["9223372036854775807", "9223372036854775806", "18446744073709551615", "9.3e18"] {
        assert_eq!(rules(&robustness(&history(never))), [found_nothing("register")], "{never}");
    }
}
