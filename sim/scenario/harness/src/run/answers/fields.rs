//! Finds the field of a response that an expectation names, and compares its value.

use detsim_language::response::{Comparison, ends_with_words, integer};
use detsim_language::value::quoted_if_needed;
use detsim_world::FieldValue;

/// The number of field paths that an error message lists at most.
const SHOWN: usize = 24;

/// Evaluates a comparison on a response's fields. The comparison's subject is a field's whole path,
/// or the end of exactly one path. `member_id` is the ID of the member that the operand names, if
/// it names one. The error describes what was found instead.
pub fn compare(
    comparison: &Comparison,
    member_id: Option<u64>,
    fields: &[(String, FieldValue)],
) -> Result<(), String> {
    let Comparison { subject, relation, operand } = comparison;
    let mut named =
        Vec::from_iter(fields.iter().filter(|(path, _)| ends_with_words(path, subject)));
    if named.iter().any(|(path, _)| path == subject) {
        named.retain(|(path, _)| path == subject);
    }
    let (path, value) = match named[..] {
        [only] => only,
        [] if fields.is_empty() => return Err("a response without fields".to_owned()),
        [] => return Err(format!("no such field among {}", paths(fields.iter()))),
        _ => return Err(format!("several such fields: {}", paths(named.into_iter()))),
    };
    let ordering = match value {
        FieldValue::Number(value) => {
            integer(operand).or(member_id.map(i128::from)).map(|operand| value.cmp(&operand))
        }
        FieldValue::OneOf(_, all) if !all.contains(operand) => None,
        FieldValue::OneOf(value, _) | FieldValue::Text(value) => {
            (!relation.is_order()).then(|| value.cmp(operand))
        }
    };
    let (shown, kind) = match value {
        FieldValue::Number(value) => (value.to_string(), "a whole number".to_owned()),
        FieldValue::Text(value) => (quoted_if_needed(value), "text".to_owned()),
        FieldValue::OneOf(value, all) => (value.clone(), format!("one of {}", all.join(", "))),
    };
    match ordering {
        Some(ordering) if relation.admits(ordering) => Ok(()),
        Some(_) => Err(format!("{path}={shown}")),
        None => Err(format!("{path}={shown}, which is {kind} and cannot be compared like this")),
    }
}

fn paths<'a>(fields: impl ExactSizeIterator<Item = &'a (String, FieldValue)>) -> String {
    let more = if fields.len() > SHOWN { ", ..." } else { "" };
    Vec::from_iter(fields.take(SHOWN).map(|(path, _)| path.as_str())).join(", ") + more
}

#[cfg(test)]
mod tests {
    use detsim_language::response::Relation::{self, *};

    use super::*;

    fn check(subject: &str, relation: Relation, operand: &str) -> Result<(), String> {
        let numbers = [("header.raft-term", 2), ("raft-term", 10), ("db-size-quota", 2048)];
        let texts = [("version", "3.6.0"), ("storage-version", ""), ("value", "1024")];
        let flag = FieldValue::OneOf("true".into(), vec!["false".into(), "true".into()]);
        let numbers = numbers.map(|it| (it.0, FieldValue::Number(it.1))).into_iter();
        let all = numbers.chain(texts.map(|it| (it.0, FieldValue::Text(it.1.to_owned()))));
        let fields = Vec::from_iter(all.chain([("more", flag)]).map(|it| (it.0.to_owned(), it.1)));
        let subject = subject.to_owned();
        let operand = operand.to_owned();
        compare(&Comparison { subject, relation, operand }, None, &fields)
    }

    #[test]
    fn a_field_is_named_by_its_path_or_by_an_ending_that_no_other_has() {
        assert_eq!(check("quota", Equal, "2KB"), Ok(()));
        assert_eq!(check("raft-term", Greater, "9"), Ok(()));
        assert_eq!(check("version", NotEqual, "3.6.0").unwrap_err(), "version=3.6.0");
        let several = "several such fields: header.raft-term, raft-term";
        assert_eq!(check("term", AtLeast, "0").unwrap_err(), several);
        assert!(check("leader", NotEqual, "0").unwrap_err().starts_with("no such field among h"));
    }

    #[test]
    fn an_operand_of_another_type_is_neither_equal_nor_unequal() {
        for (subject, relation, operand) in
            [("quota", NotEqual, "2Gb"), ("more", NotEqual, "flase"), ("version", Less, "4")]
        {
            assert!(check(subject, relation, operand).unwrap_err().ends_with("like this"));
        }
        assert_eq!(check("value", Equal, "1KB").unwrap_err(), "value=1024");
    }
}
