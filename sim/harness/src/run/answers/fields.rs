//! Finds the field of a response that an expectation names, and compares its value.

use detsim_language::response::{Comparison, ends_with_words, integer};
use detsim_language::value::quoted_if_needed;

/// How many paths a message lists.
const SHOWN: usize = 24;

/// Compares the field that has the subject as its path, or else the only one whose path ends with
/// it. The error says what was found.
pub fn compare(comparison: &Comparison, fields: &[(String, String)]) -> Result<(), String> {
    let Comparison { subject, relation, operand } = comparison;
    let mut named = Vec::from_iter(fields.iter().filter(|it| ends_with_words(&it.0, subject)));
    if named.iter().any(|it| it.0 == *subject) {
        named.retain(|it| it.0 == *subject);
    }
    let (path, value) = match named[..] {
        [only] => only,
        [] if fields.is_empty() => return Err("a response without fields".to_owned()),
        [] => return Err(format!("no such field among {}", paths(fields.iter()))),
        _ => return Err(format!("several such fields: {}", paths(named.into_iter()))),
    };
    let holds = match (value.parse::<i128>(), integer(operand)) {
        (Ok(value), Some(operand)) => relation.admits(value.cmp(&operand)),
        _ => !relation.is_order() && relation.admits(value.cmp(operand)),
    };
    if holds { Ok(()) } else { Err(format!("{path}={}", quoted_if_needed(value))) }
}

fn paths<'a>(fields: impl ExactSizeIterator<Item = &'a (String, String)>) -> String {
    let more = if fields.len() > SHOWN { ", ..." } else { "" };
    Vec::from_iter(fields.take(SHOWN).map(|it| it.0.as_str())).join(", ") + more
}

#[cfg(test)]
mod tests {
    use detsim_language::response::Relation::{self, *};

    use super::*;

    fn check(subject: &str, relation: Relation, operand: &str) -> Result<(), String> {
        let fields = [("header.raft-term", "2"), ("raft-term", "10"), ("db-size-quota", "2048")];
        let fields = fields.into_iter().chain([("version", "3.6.0"), ("storage-version", "")]);
        let fields = Vec::from_iter(fields.map(|it| (it.0.to_owned(), it.1.to_owned())));
        let (subject, operand) = (subject.to_owned(), operand.to_owned());
        compare(&Comparison { subject, relation, operand }, &fields)
    }

    #[test]
    fn a_field_is_named_by_its_path_or_by_an_ending_that_no_other_has() {
        assert_eq!(check("quota", Equal, "2KB"), Ok(()));
        assert_eq!(check("raft-term", Greater, "9"), Ok(()));
        assert_eq!(check("version", NotEqual, "3.6.0").unwrap_err(), "version=3.6.0");
        assert_eq!(check("version", Less, "4").unwrap_err(), "version=3.6.0");
        let several = "several such fields: header.raft-term, raft-term";
        assert_eq!(check("term", AtLeast, "0").unwrap_err(), several);
        assert!(check("leader", NotEqual, "0").unwrap_err().starts_with("no such field among h"));
    }
}
