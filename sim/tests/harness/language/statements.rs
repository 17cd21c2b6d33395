//! The examples in the help parse.

use detsim::language::parse;
use detsim::language::statements::*;
use detsim::run::VOCABULARY;

/// Parses a statement with all the names it may use declared.
fn check(statement: &str) {
    let begins = matches!(
        statement.split(' ').next(),
        Some("cluster" | "needs" | "seed" | "from" | "option")
    );
    let above = match begins {
        true => "",
        false => "cluster n1 n2 n3\nmember n4\nsave monday\n",
    };
    let (statement, below) = match statement.split(' ').next() {
        Some("at") => (statement, "\nrun 5s"),
        Some("repeat") => (statement, "\nwait 1s\nend"),
        Some("end") => ("repeat 2\nwait 1s\nend", ""),
        _ => (statement, ""),
    };
    let above = above
        .replace("member n4\n", if statement.starts_with("member ") { "" } else { "member n4\n" });
    if let Err(errors) = parse("it", &format!("{above}{statement}{below}\n"), VOCABULARY) {
        panic!("{statement}: {}", errors[0]);
    }
}

#[test]
fn every_example_is_legal_and_begins_with_its_word() {
    for phrase in STATEMENTS {
        assert_eq!(phrase.example.split(' ').next(), Some(phrase.word));
        check(phrase.example);
    }
}

#[test]
fn synonyms_are_not_keywords_and_suggest_valid_statements() {
    for (theirs, ours) in ELSEWHERE {
        assert!(!WORDS.contains(&theirs), "{theirs}");
        check(ours);
    }
}
