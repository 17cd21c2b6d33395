//! Tests with valid and invalid Jepsen and Elle histories.

use super::{error, explanation, found_nothing, imported, rules};

const REGISTER: &str = r#"
{:type :invoke, :process 0, :f :write, :value 1, :time 10, :index 0}
{:type :ok, :process 0, :f :write, :value 1, :time 20}
{:type :invoke, :process 1, :f :cas, :value [1 2], :time 30}
{:type :info, :process :nemesis, :f :kill, :value nil, :time 31}
{:type :info, :process 1, :f :cas, :value [1 2], :time 40, :error :timeout}
{:type :invoke, :process 2, :f :read, :value nil, :time 50}
"#;

#[test]
fn an_indeterminate_cas_may_or_may_not_take_effect() {
    for value in ["1", "2"] {
        let text =
            format!("{REGISTER}{{:type :ok, :process 2, :f :read, :value {value}, :time 60}}");
        assert_eq!(rules(&imported(&text)), [found_nothing("register")]);
    }
}

#[test]
fn reading_an_unwritten_value_is_a_violation() {
    let text = format!("{REGISTER}{{:type :ok, :process 2, :f :read, :value 3, :time 60}}");
    let found = rules(&imported(&text));
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].1.len(), 1, "{found:?}");
}

#[test]
fn independent_keys_are_checked_separately_with_their_versions() {
    let history = |version: i64| {
        format!(
            "[#jepsen.history.Op{{:type :invoke, :process 0, :f :write, :value [1 [nil 4]], :time 1}}
              #jepsen.history.Op{{:type :ok, :process 0, :f :write, :value [1 [1 4]], :time 2}}
              {{:type :invoke, :process 1, :f :read, :value [2 [nil nil]], :time 3}}
              {{:type :ok, :process 1, :f :read, :value [2 [nil nil]], :time 4}}
              {{:type :invoke, :process 1, :f :read, :value [1 [nil nil]], :time 5}}
              {{:type :ok, :process 1, :f :read, :value [1 [{version} 4]], :time 6}}]"
        )
    };
    let good = imported(&history(1));
    assert_eq!(rules(&good), [found_nothing("1"), found_nothing("2")]);
    let bad = rules(&imported(&history(2)));
    assert_eq!((bad[0].1.len(), bad[1].1.len()), (1, 0), "{bad:?}");
}

#[test]
fn a_broken_edn_history_is_refused_with_its_line() {
    let open = "{:type :invoke, :process 0, :f :read, :value nil}\n";
    assert_eq!(
        error(&format!("{open}{open}")),
        "history:2: process 0 invokes an operation while its operation from line 1 has not completed"
    );
    assert_eq!(
        error(&format!("{open}{{:type :ok, :process 1, :f :read, :value 1}}")),
        "history:2: process 1 completes an operation it did not invoke"
    );
    assert_eq!(error("{:type :ok"), "history:1: expected a value, found the end");
    assert_eq!(error("\n{:type}"), "history:2: a map has a key without a value");
    assert_eq!(error("{:type :ok, :f :read}"), "history:1: expected an operation with `:process`");
    let deep = "[".repeat(10_000) + ":type";
    assert_eq!(error(&deep), "history:1: values are nested deeper than 100");
}

/// A sequential history from tuples of process, function, input, completion type and output.
pub(super) fn events(of: &[(u32, &str, &str, &str, &str)]) -> String {
    let event = |(index, (process, function, requested, kind, recorded)): (usize, &_)| {
        let from = 10 * index;
        let to = 10 * index + 5;
        format!(
            "{{:type :invoke, :process {process}, :f :{function}, :value {requested}, :time {from}}}\n\
             {{:type :{kind}, :process {process}, :f :{function}, :value {recorded}, :time {to}}}\n"
        )
    };
    of.iter().enumerate().map(event).collect()
}

/// The rules violated by a history with a single part.
pub(super) fn found(text: &str) -> Vec<String> {
    let found = rules(&imported(text));
    assert_eq!(found.len(), 1, "{found:?}");
    found[0].1.clone()
}

#[test]
fn list_appends_are_checked_as_transactions() {
    let history = |last: &str| {
        events(&[
            (0, "txn", "[[:append 1 5] [:append 2 6]]", "ok", "[[:append 1 5] [:append 2 6]]"),
            (1, "txn", "[[:r 1 nil] [:append 1 3]]", "ok", "[[:r 1 [5]] [:append 1 3]]"),
            (2, "txn", "[[:append 1 4]]", "info", "[[:append 1 4]]"),
            (3, "txn", "[[:append 1 9]]", "fail", "[[:append 1 9]]"),
            (1, "txn", "[[:r 1 nil] [:r 2 nil]]", "ok", last),
        ])
    };
    for good in ["[[:r 1 [5 3]] [:r 2 [6]]]", "[[:r 1 [5 3 4]] [:r 2 [6]]]"] {
        assert_eq!(found(&history(good)), Vec::<String>::new(), "{good}");
    }
    for bad in [
        "[[:r 1 [5]] [:r 2 [6]]]",
        "[[:r 1 [3 5]] [:r 2 [6]]]",
        "[[:r 1 [5 3 9]] [:r 2 [6]]]",
        "[[:r 1 [5 3 8]] [:r 2 [6]]]",
        "[[:r 1 [5 3]] [:r 2 nil]]",
    ] {
        assert_eq!(found(&history(bad)).len(), 1, "{bad}");
    }
}

#[test]
fn one_transaction_may_append_several_elements_to_a_list() {
    let twice = "[[:append 1 5] [:append 1 2] [:r 1 nil]]";
    let history = |list: &str| {
        events(&[(0, "txn", twice, "ok", &format!("[[:append 1 5] [:append 1 2] [:r 1 {list}]]"))])
    };
    assert_eq!(found(&history("[5 2]")), Vec::<String>::new());
    assert_eq!(found(&history("[2 5]")).len(), 1);
}

#[test]
fn a_transaction_may_read_between_its_own_appends() {
    let rules = |own: &str, other: &str| {
        let txn = |read: &str| format!("[[:append 1 1] [:r 1 {read}] [:append 1 2]]");
        let mut history = vec![(0, "txn", txn("nil"), "ok", txn(own))];
        let read = |list: &str| format!("[[:r 1 {list}]]");
        history.extend((!other.is_empty()).then(|| (1, "txn", read("nil"), "ok", read(other))));
        let history = history.iter().map(|it| (it.0, it.1, &*it.2, it.3, &*it.4));
        found(&events(&history.collect::<Vec<_>>()))
    };
    assert_eq!(rules("[1]", ""), Vec::<String>::new());
    assert_eq!(rules("[1]", "[1 2]"), Vec::<String>::new());
    assert_eq!(rules("[1]", "[1]"), ["intermediate-read"]);
    assert_eq!(rules("[1 2]", ""), ["internal"]);
    assert_eq!(rules("[2 1]", ""), ["internal"]);
}

#[test]
fn register_transactions_are_checked() {
    let history = |read: &str| {
        events(&[
            (0, "txn", "[[:w :x 1] [:w :y 1]]", "ok", "[[:w :x 1] [:w :y 1]]"),
            (1, "txn", "[[:r :x nil] [:r :y nil] [:r :z nil]]", "ok", read),
        ])
    };
    assert_eq!(found(&history("[[:r :x 1] [:r :y 1] [:r :z nil]]")), Vec::<String>::new());
    assert_eq!(found(&history("[[:r :x 1] [:r :y nil] [:r :z nil]]")).len(), 1);
}

#[test]
fn a_set_loses_nothing_and_shows_nothing_that_was_not_added() {
    let history = |read: &str| {
        events(&[
            (0, "add", "1", "ok", "1"),
            (1, "add", "2", "info", "2"),
            (2, "add", "3", "fail", "3"),
            (3, "read", "nil", "ok", read),
        ])
    };
    for good in ["#{1}", "[1 2]", "[2 1]"] {
        assert_eq!(found(&history(good)), Vec::<String>::new(), "{good}");
    }
    assert_eq!(found(&history("#{2}")), ["lost-element"]);
    assert_eq!(found(&history("#{1 3}")).len(), 1);
    let keyed = events(&[
        (0, "add", "[7 1]", "ok", "[7 1]"),
        (1, "add", "[8 2]", "ok", "[8 2]"),
        (2, "read", "[7 nil]", "ok", "[7 #{1}]"),
        (2, "read", "[8 nil]", "ok", "[8 #{}]"),
    ]);
    let keyed = rules(&imported(&keyed));
    assert_eq!(keyed[0], found_nothing("7"));
    assert_eq!((keyed[1].0.as_str(), keyed[1].1.len()), ("8", 1));
}

#[test]
fn a_history_of_the_nemesis_alone_has_no_operation() {
    for text in ["[]", "{:type :info, :process :nemesis, :f :kill, :value nil, :time 3}"] {
        assert!(imported(text).parts.is_empty(), "{text}");
    }
}

#[test]
fn unobserved_indeterminate_writes_do_not_grow_the_search() {
    for count in [8, 10, 30] {
        let value = |process: u32| (process % 4).to_string();
        let write = |process: u32| {
            format!("{{:type :invoke, :process {process}, :f :write, :value {}}}\n", value(process))
        };
        let info = |process: u32| {
            format!("{{:type :info, :process {process}, :f :write, :value {}}}\n", value(process))
        };
        let writes: String = (0..count).map(|process| write(process) + &info(process)).collect();
        let read = |found: u32| {
            format!(
                "{writes}{{:type :invoke, :process 99, :f :read, :value nil}}\n\
                 {{:type :ok, :process 99, :f :read, :value {found}}}"
            )
        };
        let line = 2 * count + 1;
        assert_eq!(
            explanation(&imported(&read(9))),
            format!("`read 9` (line {line}): no write of 9 was ever invoked")
        );
        assert_eq!(found(&read(3)), Vec::<String>::new());
    }
}

#[test]
fn unobserved_indeterminate_appends_do_not_grow_the_search() {
    let append = |process: u32| {
        let txn = format!(":process {process}, :f :txn, :value [[:append 1 {process}]]");
        format!("{{:type :invoke, {txn}}}\n{{:type :info, {txn}}}\n")
    };
    let appends: String = (0..30).map(append).collect();
    let read = |list: &str| {
        format!(
            "{appends}{{:type :invoke, :process 99, :f :txn, :value [[:r 1 nil]]}}\n\
             {{:type :ok, :process 99, :f :txn, :value [[:r 1 {list}]]}}"
        )
    };
    assert_eq!(found(&read("[7 3 29]")), Vec::<String>::new());
    assert_eq!(
        explanation(&imported(&read("[7 99]"))),
        "`[[:r 1 [7 99]]]` (line 61): no operation added 99"
    );
}

#[test]
fn intermediate_writes_are_allowed_but_must_not_be_read() {
    let twice = (0, "txn", "[[:w 1 1] [:w 1 2]]", "ok", "[[:w 1 1] [:w 1 2]]");
    let read = |recorded| events(&[twice, (1, "txn", "[[:r 1 nil]]", "ok", recorded)]);
    assert_eq!(found(&events(&[twice])), Vec::<String>::new());
    assert_eq!(found(&read("[[:r 1 2]]")), Vec::<String>::new());
    assert_eq!(found(&read("[[:r 1 1]]")), ["intermediate-read"]);
}

#[test]
fn a_cycle_on_one_list_names_all_of_its_transactions() {
    let lost_update = events(&[
        (0, "txn", "[[:r 1 nil] [:append 1 5]]", "ok", "[[:r 1 []] [:append 1 5]]"),
        (1, "txn", "[[:r 1 nil] [:append 1 6]]", "ok", "[[:r 1 []] [:append 1 6]]"),
    ]);
    assert_eq!(found(&lost_update), ["G-single"]);
    let text = explanation(&imported(&lost_update));
    assert!(text.contains("(line 1) before `[[:r 1 []] [:append 1 6]]` (line 3)"), "{text}");
}

#[test]
fn a_failed_write_has_no_effect() {
    let failed = (0, "write", "1", "fail", "1");
    let alone = imported(&events(&[failed]));
    assert!(!alone.parts[0].evidence.is_checkable());
    let read = events(&[failed, (1, "read", "nil", "ok", "1")]);
    assert_eq!(
        explanation(&imported(&read)),
        "`read 1` (line 3): only `write 1` (line 1) wrote 1, and that operation failed"
    );
}

#[test]
fn events_in_a_list_keep_their_line_numbers() {
    let listed = |history: &str| imported(&format!("[\n{history}]\n"));
    assert_eq!(
        explanation(&listed(&events(&[(1, "read", "nil", "ok", "1")]))),
        "`read 1` (line 2): no write of 1 was ever invoked"
    );
    assert!(listed("").parts.is_empty());
}

#[test]
fn a_compare_and_set_may_name_its_key_in_front() {
    let history = |read: &str| {
        events(&[
            (0, "write", r#"["k" 1]"#, "ok", r#"["k" 1]"#),
            (0, "cas", r#"["k" 1 2]"#, "ok", r#"["k" 1 2]"#),
            (1, "read", r#"["k" nil]"#, "ok", &format!(r#"["k" {read}]"#)),
        ])
    };
    assert_eq!(found(&history("2")), Vec::<String>::new());
    assert_eq!(found(&history("1")), ["no-order"]);
}

#[test]
fn transactions_are_recognised_by_value_regardless_of_function() {
    for (read, write) in [("r", "w"), ("read", "write")] {
        let value = |found: u32| format!("[[:{read} :x {found}]]");
        let history = |found: u32| {
            let write = format!("[[:{write} :x 1]]");
            events(&[
                (0, "write", &write, "ok", &write),
                (1, "read", &value(0).replace('0', "nil"), "ok", &value(found)),
            ])
        };
        assert_eq!(found(&history(1)), Vec::<String>::new());
        assert_eq!(found(&history(2)), ["unwritten-value"]);
    }
}

#[test]
fn a_history_without_invocations_is_checked_by_its_values() {
    let history = |last: &str| {
        format!(
            "{{:type :ok, :value [[:append :x 1] [:r :y [1]]]}}\n\
             {{:type :ok, :value [[:append :x 2] [:append :y 1]]}}\n\
             {{:type :ok, :value [[:r :x {last}]]}}"
        )
    };
    assert_eq!(found(&history("[2 1]")), Vec::<String>::new());
    assert_eq!(found(&history("[1 2]")), ["G1c"]);
}

#[test]
fn events_without_a_function_are_paired_by_process() {
    let history = |read: &str| {
        format!(
            "{{:process 1, :type :invoke, :value [[:append x 1]]}}\n\
             {{:process 1, :type :ok, :value [[:append x 1]]}}\n\
             {{:process 2, :type :invoke, :value [[:r x]]}}\n\
             {{:process 2, :type :ok, :value [[:r x {read}]]}}"
        )
    };
    assert_eq!(found(&history("[1]")), Vec::<String>::new());
    assert_eq!(
        explanation(&imported(&history("[]"))),
        "the reads require `[[:r x []]]` (line 3) before `[[:append x 1]]` (line 1), but \
         `[[:append x 1]]` (line 1) had returned before `[[:r x []]]` (line 3) was invoked"
    );
}

#[test]
fn lines_of_a_log_are_events() {
    let log = |read: &str| {
        format!(
            "INFO  jepsen.core - Worker 0 starting\n\
             INFO  jepsen.util - 0\t:invoke\t:write\t3\n\
             INFO  jepsen.util - 1\t:invoke\t:cas\t[3 4]\n\
             2026-01-05 12:00:00,000 INFO [worker 0] jepsen.util: 0 :ok :write 3\n\
             INFO  jepsen.util - 1\t:info\t:cas\t:timed-out\n\
             INFO  jepsen.util - :nemesis\t:info\t:start\tnil\n\
             INFO  jepsen.util - 2\t:invoke\t:read\tnil\n\
             INFO  jepsen.util - 2\t:ok\t:read\t{read}\n"
        )
    };
    let read = |value| imported(&log(value));
    for good in ["3", "4"] {
        assert_eq!(rules(&read(good)), [found_nothing("register")]);
    }
    assert_eq!(
        explanation(&read("nil")),
        "no order of the operations explains `read nil` (line 7): the longest legal order has 1 of \
         2 operations, and this operation would come after `write 3` (line 2)"
    );
    assert!(error("Notes of a meeting\n\n:ok then\n").contains("not in a known history format"));
}

#[test]
fn appends_extend_strings() {
    let history = |recorded: &str| {
        let event = |process: u32, kind: &str, function: &str, value: &str| {
            format!(
                "{{:process {process}, :type :{kind}, :f :{function}, :key \"k\", :value {value}}}\n"
            )
        };
        let both = |process, function, requested, recorded| {
            event(process, "invoke", function, requested)
                + &event(process, "ok", function, recorded)
        };
        let appends = event(0, "invoke", "append", "\"a\"") + &both(1, "append", "\"b\"", "\"b\"");
        appends + &event(0, "ok", "append", "\"a\"") + &both(2, "get", "nil", recorded)
    };
    for good in ["\"ab\"", "\"ba\""] {
        assert_eq!(found(&history(good)), Vec::<String>::new(), "{good}");
    }
    for bad in ["\"a\"", "\"\"", "\"aba\""] {
        assert_eq!(found(&history(bad)).len(), 1, "{bad}");
    }
}

#[test]
fn a_duplicate_of_an_element_that_was_read_before_is_blamed_on_its_read() {
    let history = imported(
        "{:type :invoke, :process 0, :f :add, :value 1}
         {:type :ok, :process 0, :f :add, :value 1}
         {:type :invoke, :process 0, :f :read, :value nil}
         {:type :ok, :process 0, :f :read, :value [1]}
         {:type :invoke, :process 0, :f :read, :value nil}
         {:type :ok, :process 0, :f :read, :value [1 1]}",
    );
    assert_eq!(
        explanation(&history),
        "`read [1 1]` (line 5): 1 appears more often than it was added"
    );
}

#[test]
fn a_read_may_repeat_an_element_only_as_often_as_it_was_added() {
    for (end, read, violations) in [("ok", "[1 1]", 0), ("ok", "[1 1 1]", 1), ("fail", "[1 1]", 1)]
    {
        let add = |end| (0, "add", "1", end, "1");
        let history = events(&[add(end), add("ok"), (0, "read", "nil", "ok", read)]);
        assert_eq!(found(&history).len(), violations, "{end} {read}");
    }
}

#[test]
fn a_lost_element_is_explained_by_its_acknowledged_addition() {
    let history = imported(
        "{:type :invoke, :process 0, :f :add, :value 1}
         {:type :info, :process 0, :f :add, :value 1}
         {:type :invoke, :process 1, :f :add, :value 1}
         {:type :ok, :process 1, :f :add, :value 1}
         {:type :invoke, :process 1, :f :read, :value nil}
         {:type :ok, :process 1, :f :read, :value #{}}",
    );
    let text = explanation(&history);
    assert!(text.ends_with("was added by `add 1` (line 3)"), "{text}");
}

#[test]
fn a_line_break_in_a_character_literal_is_counted() {
    assert_eq!(error("{:type \\\n :f}"), "history:2: a map has a key without a value");
}
