//! Tests that the examples in the help are valid, and that the grammar for editors knows their
//! keywords.

use detsim::language::statements::*;
use detsim::language::{parse, textmate_grammar};
use detsim::run::VOCABULARY;

/// Parses a statement with all the names it may use declared, and prints it back.
fn check(statement: &str) {
    let begins = matches!(
        statement.split(' ').next(),
        Some("cluster" | "needs" | "seed" | "from" | "option")
    );
    let above = match begins {
        true => "",
        false => {
            "cluster n1 n2 n3\nmember n4\nsave monday\nput k v as=first\nwatch k as=w\nauthority ca\n"
        }
    };
    let (statement, below) = match statement.split(' ').next() {
        Some("at") => (statement, "\nrun 5s"),
        Some("repeat") => (statement, "\nwait 1s\nend"),
        Some("end") => ("repeat 2\nwait 1s\nend", ""),
        _ => (statement, ""),
    };
    let above = above
        .replace("member n4\n", if statement.starts_with("member ") { "" } else { "member n4\n" });
    let app = if statement.starts_with("intercept ") { "app a1 cmd=manager\n" } else { "" };
    let text = format!("{above}{app}{statement}{below}\n");
    match parse("it", &text, VOCABULARY) {
        Ok(script) => assert_eq!(script.to_string().replace("\n  ", "\n"), text),
        Err(errors) => panic!("{statement}: {}", errors[0]),
    }
}

#[test]
fn every_keyword_has_an_example_and_every_example_is_canonical() {
    examples().for_each(|example| check(example.text));
    for keyword in keywords() {
        assert!(examples().any(|example| example.keyword() == keyword), "{keyword}");
    }
}

#[test]
fn synonyms_are_not_keywords_and_suggest_valid_statements() {
    for example in examples() {
        for theirs in example.synonyms {
            let error = parse("it", theirs, VOCABULARY).expect_err(theirs)[0].to_string();
            assert!(error.ends_with(&format!("did you mean `{}`?", example.text)), "{error}");
        }
    }
}

#[test]
fn the_grammar_has_every_keyword_and_the_words_of_nested_tables() {
    let grammar = textmate_grammar(VOCABULARY);
    let rules = grammar["patterns"].as_array().expect("a list of rules");
    let has = |scope: &str, word: &str| {
        let of_scope = rules.iter().filter(|rule| rule.to_string().contains(scope));
        let mut regexes = of_scope.filter_map(|rule| rule["match"].as_str());
        regexes.any(|regex| regex.split([':', '|', ')']).any(|it| it == word))
    };
    keywords().for_each(|word| assert!(has("keyword.control", word), "{word}"));
    for word in "lose-log heartbeats minority not-succeeded prev-kv same-data else".split(' ') {
        assert!(has("support.constant", word), "{word}");
    }
    assert!(VOCABULARY.nemeses.iter().all(|nemesis| has("support.type", nemesis.name)));
}
