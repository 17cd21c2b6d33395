//! Tests with valid and invalid Porcupine histories and etcd robustness reports.

use super::{error, found_nothing, imported, not_understood, rules};
use crate::import::Format;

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
        assert_eq!(rules(&imported(&text)), [found_nothing("")]);
    }
    for text in [report("1", 2, 1, 3), report("2", 3, 1, 3), report("3", 2, 1, 2)] {
        let found = rules(&imported(&text));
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
    assert_eq!(rules(&imported(&hashed(hash))), [found_nothing("")]);
    assert_eq!(rules(&imported(&hashed(hash ^ 1)))[0].1.len(), 1);
}

#[test]
fn a_broken_report_is_refused_with_its_line() {
    assert!(error("\n{\"Input\"").starts_with("history:2: "));
    let odd = report("1", 2, 1, 2).replace("\"Count\":1", "\"Count\":\"one\"");
    assert!(error(&odd).starts_with("history:3: invalid type: string \"one\""));
}

#[test]
fn a_report_with_anything_unknown_is_not_checked() {
    let with = |old: &str, new: &str| report("1", 2, 1, 2).replace(old, new);
    for (old, new, what) in [
        ("\"Type\":\"range\"", "\"Type\":\"defrost\"", "line 3: a request of type `defrost`"),
        ("\"Revision\":0}}", "\"CountOnly\":true}}", "line 3: the field `CountOnly`"),
        ("\"LeaseID\":0", "\"IgnoreValue\":true", "line 1 and 1 more: the field `IgnoreValue`"),
        ("\"Version\":1", "\"Lease\":7", "line 3: the field `Lease`"),
        ("\"Call\":50", "\"Call\":50,\"Retry\":1", "line 3: the field `Retry`"),
        ("\"Count\":1},", "\"Count\":1},\"Persisted\":true,", "line 3: the field `Persisted`"),
        ("\"Count\":1},", "\"Count\":1},\"ClientError\":\"odd\",", "line 3: the `ClientError`"),
        ("\"Revision\":2", "\"Revision\":7", "the store may not have been empty"),
    ] {
        let line = not_understood(&with(old, new));
        assert!(line.contains(what), "{line}");
    }
    let unset = with("\"Revision\":0}}", "\"CountOnly\":false,\"Sort\":{\"Order\":0}}}");
    assert_eq!(rules(&imported(&unset)), [found_nothing("")]);
}

#[test]
fn a_wrong_value_is_not_called_a_stale_read_because_of_a_concurrent_write() {
    let write = report("1", 2, 1, 2).lines().next().expect("it has three").to_owned();
    let concurrent = write.replace("\"Revision\":2", "\"Revision\":3").replace(":10,", ":45,");
    let text = report("9", 2, 1, 2) + &concurrent.replace(":20}", ":70}");
    assert_eq!(rules(&imported(&text))[0].1, ["unwritten-value"]);
}

#[test]
fn porcupine_arrays_and_lines_are_read_alike() {
    let lines = report("1", 2, 1, 2);
    let array = format!("[\n{}\n]", lines.trim_end().replace('\n', ",\n"));
    assert_eq!(Format::of(&array), Some(Format::Operations));
    assert_eq!(Format::of("[{:type :invoke}]"), Some(Format::Edn));
    assert_eq!(Format::of("[]"), Some(Format::Edn));
    assert_eq!(rules(&imported(&array)), [found_nothing("")]);
    let corrupted = imported(&array.replace("\"ModRevision\":2", "\"ModRevision\":3"));
    assert_eq!(rules(&corrupted)[0].1.len(), 1);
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
        assert_eq!(rules(&imported(&history(good))), [found_nothing("x"), found_nothing("y")]);
    }
    for bad in ["\"3\"", "\"\"", "null"] {
        let bad = rules(&imported(&history(bad)));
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
    assert_eq!(rules(&imported(&history(100))), [found_nothing("register")]);
    assert_eq!(rules(&imported(&history(0)))[0].1.len(), 1);
}

#[test]
fn errors_name_missing_or_invalid_porcupine_fields() {
    assert!(error("[{\"Input\":{}}]").contains("operation 1: missing field `Call`"));
    assert!(error("[\n{\"Input\":").starts_with("history:2: EOF while parsing"));
}

/// A sequential history of inputs and outputs.
fn sequence(of: &[(&str, &str)]) -> String {
    let line = |(nth, (input, output)): (usize, &(&str, &str))| {
        let called = 10 * nth;
        let returned = 10 * nth + 5;
        format!(
            "{{\"Input\":{input},\"Call\":{called},\"Output\":{output},\"Return\":{returned}}}\n"
        )
    };
    of.iter().enumerate().map(line).collect()
}

#[test]
fn porcupine_operations_of_other_models_are_not_checked() {
    let put = r#"{"Op":1,"Key":"x","Value":"y"}"#;
    for (history, what) in [
        (&[(r#"{"Key":"x"}"#, "0")][..], "an `Input` with neither `Op` nor `Type`"),
        (&[(r#"{"Op":3,"Key":"x"}"#, "0")], "the `Op` 3;"),
        (&[(r#"{"Op":1,"Key":"x","Value":"y","Version":4}"#, "{}")], "the field `Version`"),
        (&[(r#"{"Op":2,"Key":"x","Value":4}"#, "{}")], "an append of something other"),
        (&[(put, r#"{"Err":"ErrMaybe"}"#)], "the field `Err`"),
        (&[(put, r#"{"Value":"before"}"#)], "a write that returns a value"),
        (&[(put, r#"{"Ok":true}"#), (put, r#"{"Ok":false}"#)], "line 2: `\"Ok\":false`"),
    ] {
        let line = not_understood(&sequence(history));
        assert!(line.contains(what), "{line}");
    }
}

#[test]
fn porcupine_objects_start_with_the_zero_value_of_their_type() {
    for (get, zero) in [(r#"{"Op":0,"Key":"x"}"#, "0"), (r#"{"Op":true}"#, "\"\"")] {
        assert!(rules(&imported(&sequence(&[(get, zero)])))[0].1.is_empty(), "{get}");
    }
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
    assert_eq!(rules(&imported(&history("4")))[0].1, ["no-order"]);
    for never in ["9223372036854775807", "9223372036854775806", "18446744073709551615", "9.3e18"] {
        assert_eq!(rules(&imported(&history(never))), [found_nothing("register")], "{never}");
    }
}

#[test]
fn a_refusal_is_checkable_and_an_unknown_outcome_is_not() {
    let is_checkable = |output: &str| {
        let input = r#"{"Type":"range","Range":{"Start":"k","Revision":9}}"#;
        let text = format!(r#"{{"Input":{input},"Call":1,"Output":{output},"Return":2}}"#);
        imported(&text).parts[0].evidence.is_checkable()
    };
    assert!(is_checkable(r#"{"ClientError":"mvcc: required revision is a future revision"}"#));
    assert!(!is_checkable(r#"{"Error":"context deadline exceeded"}"#));
}
