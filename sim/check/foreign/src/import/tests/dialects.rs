//! Tests against false alarms on Jepsen histories that have an unusual form, use another data
//! model, or assume other conventions.

use std::path::Path;

use super::jepsen::{events, found};
use super::{imported, not_understood, rules};
use crate::import::{Assumptions, Dissent, Evidence, Imported, dissent, parse};

/// A sequential history of `:ok` operations: function, invocation's value, completion's value.
fn sequence(of: &[(&str, &str, &str)]) -> String {
    let ok = |&(function, requested, answered)| (0, function, requested, "ok", answered);
    events(&of.iter().map(ok).collect::<Vec<_>>())
}

fn passes(imported: &Imported) -> bool {
    !imported.parts.is_empty() && rules(imported).iter().all(|(_, rules)| rules.is_empty())
}

#[test]
fn operations_of_other_models_are_not_checked() {
    let write = ("write", "1", "1");
    let append = ("txn", "[[:append 1 5]]", "[[:append 1 5]]");
    let txn_write = ("txn", "[[:w 1 5]]", "[[:w 1 5]]");
    for (history, what) in [
        (&[("transfer", "{:to 2}", "nil"), write][..], "line 1: the function `:transfer`;"),
        (&[write, ("read", "nil", "{1 5, 2 15}")], "line 3: a read of a collection"),
        (&[write, ("read", "nil", "[1 2 3]")], "a read of a collection"),
        (&[write, ("read", "7", "1")], "a read with the argument `7`"),
        (&[("write", "1", "2")], "a `:write` of `1` that returns `2`"),
        (&[("cas", "[1 2]", "false")], "a `:cas` of `[1 2]` that returns `false`"),
        (
            &[("write", "[1 2]", "[1 2]"), ("read", "nil", "2")],
            "that does not name exactly one key",
        ),
        (&[("add", "5", "5"), ("read", "nil", "5")], "a counter"),
        (&[("add", "[0 2]", "[0 2]"), ("read", "[0 nil]", "[0 2]")], "a counter"),
        (&[("add", "[0 2]", "[0 2]"), ("read", "nil", "[0 2]")], "a counter"),
        (&[("add", "1", "1"), ("read", "nil", "#{1 ...}")], "not a whole set"),
        (&[("append", "1", "1"), ("get", "nil", "[1]")], "a `:get` whose value is not a string"),
        (&[("append", "1", "1"), ("read", "nil", "[1]")], "no supported model has all of"),
        (&[write, ("txn", "[[:r 1 nil]]", "[[:r 1 1]]")], "no supported model has all of"),
        (&[append, append], "line 3: 5 is appended to 1 twice"),
        (&[append, txn_write], "`:w` in a history of `:append`"),
        (&[append, ("txn", "[[:r 1 nil]]", "[[:r 1 #{5}]]")], "not a whole list"),
        (&[txn_write, ("txn", "[[:r 1 nil]]", "[[:r 1 #{5}]]")], "a read of a collection"),
        (&[("txn", "[[:rw 1 5]]", "nil")], "`[:rw 1 5]` in a transaction"),
        (&[("txn", "[[:r 1 nil]]", "[[:r 2 nil]]")], "completes with other operations"),
    ] {
        let line = not_understood(&sequence(history));
        assert!(line.contains(what), "{line}");
    }
}

#[test]
fn an_unknown_field_matters_if_it_is_set_unless_the_user_vouches_for_it() {
    let with =
        |field: &str| sequence(&[("write", "1", "1")]).replace(":time", &format!("{field}, :time"));
    assert_eq!(
        not_understood(&with(":ttl 5")),
        "line 1 and 1 more: the field `ttl`; if it changes no operation's meaning, pass \
         --accept field=ttl"
    );
    assert!(passes(&imported(&with(":ttl nil"))));
    let vouched = Assumptions { ignored_fields: vec![":ttl".to_owned()], initial: None };
    assert!(passes(&parse(Path::new(""), &with(":ttl 5"), &vouched).expect("it is a history")));
    let printed = r#":debug [##Inf #"a\"b" \" \] #'a/b #object[Socket 0x1f "x"] #error {:via []}]"#;
    assert!(passes(&imported(&with(printed))));
}

#[test]
fn valid_histories_pass_in_unusual_forms() {
    for history in [
        &[("write", "1", "nil"), ("read", "nil", "1")][..],
        &[("write", "1", ":ok"), ("cas", "[1 2]", "true"), ("read", "nil", "2")],
        &[("write", "nil", "1"), ("read", "nil", "1")],
        &[("cas", "[nil 1]", "[nil 1]"), ("read", "nil", "1")],
        &[("write", "[7 1]", "1"), ("read", "[7 nil]", "1"), ("read", "7", "[7 1]")],
        &[("write", "[nil 4]", "[1 4]"), ("read", "nil", "[1 4]")],
        &[("write", "#{1 2}", "#{1 2}"), ("read", "nil", "#{2 1}")],
        &[("write", "\"\\u00e9\"", "nil"), ("read", "nil", "\"\u{e9}\"")],
        &[("write", "\"\\ud83d\\ude00\"", "nil"), ("read", "nil", "\"\u{1f600}\"")],
        &[
            ("put", "[7 \"a\"]", "nil"),
            ("put", "[8 \"b\"]", "nil"),
            ("get", "[7 nil]", "[7 \"a\"]"),
        ],
        &[("put", "1", "1"), ("cas", "[1 2]", "[1 2]"), ("get", "nil", "2")],
        &[("add", "[1 2]", "nil"), ("add", "[3 4]", "nil"), ("read", "nil", "[[1 2] [3 4]]")],
        &[("add", "1", "1"), ("add", "1", "1"), ("read", "nil", "[1 1]")],
        &[("txn", "[]", "[]"), ("init", "[[:w 1 5]]", "[[:w 1 5]]")],
    ] {
        assert!(passes(&imported(&sequence(history))), "{history:?}");
    }
    let named = sequence(&[("write", "1", "1")]).replace(":process 0", ":process \"c1\"");
    assert!(passes(&imported(&(named + &sequence(&[("read", "nil", "1")])))));
}

/// The note or doubt that the importer attaches to the violation in a history.
fn disputed(text: &str) -> Option<Dissent> {
    assert!(!found(text).is_empty(), "{text}");
    let Imported { parts, conventions, .. } = imported(text);
    let Evidence::Values(history) = &parts[0].evidence else { panic!("it has no revisions") };
    dissent(&conventions, history)
}

#[test]
fn a_violation_that_another_tool_overlooks_gets_a_note() {
    let write = ("write", "1", "1");
    let append = ("txn", "[[:append 1 5]]", "[[:append 1 5]]");
    let add = ("add", "1", "1");
    let empty = ("read", "nil", "#{}");
    for (history, tool) in [
        (&[write, ("read", "nil", "nil")][..], "Knossos accepts"),
        (&[("read", "nil", "0"), write, ("read", "nil", "nil")], "Knossos accepts"),
        (&[append, ("txn", "[[:r 1 nil]]", "[[:r 1 nil]]")], "Elle accepts"),
        (&[add, empty, ("read", "nil", "#{1}")], "`set-full` allows"),
    ] {
        let given = disputed(&sequence(history));
        assert!(matches!(&given, Some(Dissent::Note(note)) if note.contains(tool)), "{given:?}");
    }
    for history in [[write, ("read", "nil", "0")], [write, ("read", "nil", "2")], [add, empty]] {
        assert_eq!(disputed(&sequence(&history)), None, "{history:?}");
    }
}

#[test]
fn a_violation_that_depends_on_an_unrecorded_fact_is_undecided() {
    let from_zero = sequence(&[("cas", "[0 1]", "[0 1]"), ("read", "nil", "1")]);
    let read = "{:type :invoke, :process 1, :f :read, :time 50}\n\
                {:type :ok, :process 1, :f :read, :value 1, :time 60}\n";
    let by_client = read.to_owned() + &sequence(&[("write", "1", "1")]);
    let by_session = "{:type :ok, :process 0, :value [[:r 1 [5]]]}\n\
                      {:type :ok, :process 1, :value [[:r 2 nil]]}\n\
                      {:type :ok, :process 1, :value [[:append 1 5]]}";
    for (history, fact) in
        [(&*from_zero, "--initial '0'"), (&by_client, "`:time`"), (by_session, "no invocations")]
    {
        let given = disputed(history);
        assert!(matches!(&given, Some(Dissent::Undecided(why)) if why.contains(fact)), "{given:?}");
    }
    for (initial, is_valid) in [("0", true), ("nil", false)] {
        let known = Assumptions { initial: Some(initial.to_owned()), ..Assumptions::default() };
        let imported = parse(Path::new(""), &from_zero, &known).expect("it is a history");
        assert_eq!(passes(&imported), is_valid);
    }
}

#[test]
fn a_write_to_another_key_does_not_explain_a_read() {
    let write = ("txn", "[[:w 1 5]]", "[[:w 1 5]]");
    let read = ("txn", "[[:r 2 nil]]", "[[:r 2 5]]");
    let text = super::explanation(&imported(&sequence(&[write, read])));
    assert!(text.ends_with("no write of 5 was ever invoked"), "{text}");
}
