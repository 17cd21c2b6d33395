//! What can follow `; expect`: assertions on the response to a request, or on a tool's result.

use detsim_record::Alarm;

use super::names::{MEMBER, SAVED, name};
use crate::ast::{AlarmOf, Answer};
use crate::error::did_you_mean;
use crate::lexer::{TokenKind, is_identifier};
use crate::response::{CODES, Comparison, FIELDS, Relation, ends_with_words, integer, kebab_case};
use crate::syntax::*;
use crate::value::{duration, quoted, word_for};

syntax! {
    pub const ANSWER: Answer;
    Answer::Ok = ["ok"];
    Answer::Fail(text) = ["fail" {text: MESSAGE}];
    Answer::Unknown(text) = ["unknown" {text: MESSAGE}];
    Answer::Error(text) = ["error" {text: MESSAGE}];
    Answer::Any = ["any"];
    Answer::None = ["none"];
    Answer::Succeeded = ["succeeded"];
    Answer::NotSucceeded = ["not-succeeded"];
    Answer::Value(value) = [{value: Set("value", TEXT)}];
    Answer::Count(count) = [{count: Set("count", natural::<i64>())}];
    Answer::Keys(keys) = [{keys: Set("keys", KEYS)}];
    Answer::Events(events) = [{events: Set("events", EVENTS)}];
    Answer::Revision(revision) = [{revision: Set("revision", natural::<i64>())}];
    Answer::Hash(backup) = [{backup: Set("hash", SAVED)}];
    Answer::Ttl(seconds) = [{seconds: TTL}];
    Answer::Alarm(AlarmOf { alarm: Alarm::NoSpace, member }) = [{member: Set("nospace", WHOSE)}];
    Answer::Alarm(AlarmOf { alarm: Alarm::Corrupt, member }) = [{member: Set("corrupt", WHOSE)}];
    Answer::ClusterVersion(version) = [{version: Set("cluster-version", TEXT)}];
    Answer::Code(code) = [{code: Set("code", CODE)}];
    Answer::Metric(comparison) = [{comparison: Set("metric", METRIC)}];
    Answer::NoMetric(selector) = [{selector: Set("no-metric", SELECTOR)}];
    Answer::Field(comparison) = [{comparison: FIELD}];
}

syntax! {
    pub const WHOSE: Option<String>;
    Some(member) = [{member: MEMBER}];
    None = ["nobody"];
}

/// `; expect` with its answers, or nothing.
pub const ANSWERS: Custom<Vec<Answer>> = Custom {
    parse: |parser| {
        if parser.peek() != Some(&TokenKind::Semicolon) {
            parser.note_expected("`; expect`", []);
            return Ok(Vec::new());
        }
        parser.advance();
        parser.must_take("expect")?;
        Many(ANSWER).parse(parser)
    },
    print: |answers| match answers[..] {
        [] => String::new(),
        _ => format!("; expect{}", Many(ANSWER).print(answers)),
    },
    words: || ANSWER.words(),
};

/// The expected result of an offline tool.
pub const OF_TOOL: Check<Custom<Vec<Answer>>> = Check(
    ANSWERS,
    |answers| answers.iter().all(is_of_tool),
    "this statement can only expect `ok`, `fail \"text\"` or `any`",
);

/// The expected status of a saved snapshot.
pub const OF_STATUS: Check<Custom<Vec<Answer>>> = Check(
    ANSWERS,
    |answers| answers.iter().all(is_of_status),
    "`status` can only expect `revision=`, `count=`, `hash=`, `ok`, `fail \"text\"` or `any`",
);

fn is_of_tool(answer: &Answer) -> bool {
    matches!(answer, Answer::Ok | Answer::Any | Answer::Fail(_))
}

fn is_of_status(answer: &Answer) -> bool {
    is_of_tool(answer) || matches!(answer, Answer::Revision(_) | Answer::Count(_) | Answer::Hash(_))
}

/// An optional part of an error message. It needs quotes, since a bare word is the next answer.
const MESSAGE: Custom<String> = custom(
    |parser| match parser.peek() {
        Some(TokenKind::Quoted(_)) => QUOTED.parse(parser),
        _ => Ok(String::new()),
    },
    |text| Or(QUOTED, String::new()).print(text),
);

pub const TTL: Set<Word<i64>> = Set("ttl", SECONDS);
const SECONDS: Word<i64> = Word(
    "whole seconds like `10s`",
    |text| duration(text).filter(|time| time.subsec_nanos() == 0).map(|time| time.as_secs() as i64),
    |seconds| format!("{seconds}s"),
);
const KEYS: Word<Vec<String>> = list(|keys| TEXT.text(&keys.join(",")));
const EVENTS: Word<Vec<String>> = list(|events| TEXT.text(&events.join(", ")));
const CODE: Custom<String> = Custom {
    words: || CODES.to_vec(),
    ..name(|parser| parser.word_of("a gRPC status code", &CODES))
};

/// Items that are separated by commas. Spaces around an item are dropped.
const fn list(print: fn(&Vec<String>) -> String) -> Word<Vec<String>> {
    Word("a list", |text| Some(text.split(',').map(|item| item.trim().to_owned()).collect()), print)
}

const SELECTOR: Word<String> = Word(
    "a metric's name with optional labels, like \"etcd_server_has_leader\"",
    selector,
    |selector| quoted(selector),
);
const METRIC: Word<Comparison> = Word(
    "a comparison of a metric with a number or another metric, like \"etcd_server_has_leader = 1\"",
    metric_comparison,
    |comparison| {
        let sign = word_for(&Relation::SIGNS, &comparison.relation);
        quoted(&format!("{} {sign} {}", comparison.subject, comparison.operand))
    },
);

/// Reads a selector, an optional operator, and a number or another selector.
fn metric_comparison(text: &str) -> Option<Comparison> {
    // The first selector ends after its labels if it has any, and otherwise after its name.
    let end = match text.find(|letter| letter == ' ' || letter == '{' || SIGN.contains(&letter))? {
        name_end if text[name_end..].starts_with('{') => text.find('}')? + 1,
        name_end => name_end,
    };
    let (subject, rest) = text.split_at(end);
    let rest = rest.trim_start();
    // Without an operator, the text is a line as Prometheus prints it: `name 1`.
    let (relation, operand) = Relation::split(rest).unwrap_or((Relation::Equal, rest));
    let operand = operand.trim_start();
    let is_number = operand.parse().is_ok_and(f64::is_finite);
    let operand = if is_number { operand.to_owned() } else { selector(operand)? };
    Some(Comparison { subject: selector(subject)?, relation, operand })
}

/// Reads `name` or `name{label=value,...}`. Quotes around the values are dropped. Prometheus'
/// other matchers are refused.
fn selector(text: &str) -> Option<String> {
    let text = text.replace('"', "").replace(", ", ",");
    // A bare name is treated like `name{}`.
    let (name, labels) = text.split_once('{').unwrap_or((&text, "}"));
    let is_name = |text: &str| is_identifier(text, "_:");
    let is_label = |text: &str| {
        text.split_once('=').is_some_and(|(label, value)| is_name(label) && !value.starts_with('~'))
    };
    let is_valid = is_name(name) && labels.strip_suffix('}')?.split_terminator(',').all(is_label);
    (is_valid && !text.contains(' ')).then_some(text)
}

/// Followed by `=`, these names are assertions of their own in `ANSWER`, and not field comparisons.
const NOT_FIELDS: [&str; 7] = ["value", "count", "keys", "events", "revision", "hash", "ttl"];

/// A comparison of a field: `db-size<1MB`, `kvs.0.version=2` or `version != "3.5.0"`.
const FIELD: Custom<Comparison> = custom(field, |comparison| {
    let sign = word_for(&Relation::SIGNS, &comparison.relation);
    // Without quotes, such an operand would read as a part of the operator.
    let operand = if comparison.operand.starts_with(SIGN) { QUOTED } else { TEXT };
    format!(" {}{sign}{}", comparison.subject, operand.text(&comparison.operand))
});

/// Parses the comparison of a field, and checks that each part of its path is a field of some
/// response. Whether this request's response has the whole path shows only in the run.
fn field(parser: &mut Parser) -> Parsed<Comparison> {
    let column = parser.column();
    let names = || FIELDS.split(' ');
    parser.note_expected("a field like `db-size<1MB`", []);
    let (comparison, token_count) = read_comparison(parser.rest()).ok_or(Failure::Mismatch)?;
    let Comparison { subject, relation, operand } = &comparison;
    // Only the first part of a path may be shortened to its last words. A number is an index.
    let is_known = |(at, part): &(usize, &str)| match at {
        0 => names().any(|name| ends_with_words(name, part)),
        _ => part.parse::<usize>().is_ok() || names().any(|name| name == *part),
    };
    if *relation == Relation::Equal && NOT_FIELDS.contains(&subject.as_str()) {
        return Err(Failure::Mismatch);
    }
    if subject == "code" && *relation != Relation::Equal {
        return invalid(column, "`code` can be compared only with `=`");
    }
    if let Some((_, part)) = subject.split('.').enumerate().find(|part| !is_known(part)) {
        // The typo may also be in an answer that is no field, or in the short name `quota`.
        let others =
            ["code", "metric", "no-metric", "cluster-version", "nospace", "corrupt", "quota"];
        let suggestion = did_you_mean(part, others.into_iter().chain(names()));
        return invalid(column, format!("no response has a field `{part}`{suggestion}"));
    }
    if relation.is_order() && integer(operand).is_none() {
        return invalid(column, format!("`{subject}` needs a whole number, found `{operand}`"));
    }
    for _ in 0..token_count {
        parser.advance();
    }
    Ok(comparison)
}

/// Parses a comparison at the start of `tokens`, and returns it with the number of tokens that it
/// spans. Spaces around the operator are optional, so that is one to three.
fn read_comparison<'a>(tokens: impl Iterator<Item = &'a TokenKind>) -> Option<(Comparison, usize)> {
    let mut text = String::new();
    for (index, token) in tokens.take(3).enumerate() {
        let (word, is_quoted) = match token {
            TokenKind::Quoted(word) if text.contains(SIGN) => (word.clone(), true),
            TokenKind::Quoted(_) | TokenKind::Semicolon => return None,
            _ => (token.show(), matches!(token, TokenKind::Setting { quoted: true, .. })),
        };
        // Only an operator can follow the field's name.
        if index > 0 && !text.contains(SIGN) && !word.starts_with(SIGN) {
            return None;
        }
        text += &word;
        let Some((subject, rest)) = text.find(SIGN).map(|at| text.split_at(at)) else { continue };
        let (relation, operand) = Relation::split(rest)?;
        // This rejects operators that the language lacks, such as `==` and `<>`.
        if operand.starts_with(SIGN) && !is_quoted {
            return None;
        }
        // Only quotes can make an empty operand. Otherwise the operand is in the next token.
        if is_quoted || !operand.is_empty() {
            let subject = kebab_case(subject);
            let operand = operand.to_owned();
            return Some((Comparison { subject, relation, operand }, index + 1));
        }
    }
    None
}

/// The characters with which a comparison operator can begin.
const SIGN: [char; 4] = ['=', '!', '<', '>'];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_that_are_not_fields_have_entries_of_their_own() {
        for name in NOT_FIELDS {
            let mut parser = Parser::default();
            parser.backups.push("1s".to_owned());
            let value = if ["count", "revision"].contains(&name) { "1" } else { "1s" };
            parser.begin(&format!("{name}={value}")).expect("the line has one token");
            let answer = ANSWER.parse(&mut parser).expect("the answer is valid");
            assert!(!matches!(answer, Answer::Field(_)), "{name}");
        }
    }
}
