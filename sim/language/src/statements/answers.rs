//! What can follow `; expect`: assertions on the response to a request, or on a tool's result.

use detsim_record::Alarm;

use super::names::{MEMBER, SAVED};
use crate::ast::{AlarmOf, Answer};
use crate::lexer::TokenKind;
use crate::syntax::*;
use crate::value::{duration, quoted};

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
    Answer::Metric(series, value) = [{(series, value): Set("metric", METRIC)}];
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
            parser.would_take("`; expect`", []);
            return Ok(Vec::new());
        }
        parser.advance();
        parser.must_take("expect")?;
        Many(ANSWER).parse(parser)
    },
    print: |answers| match answers.is_empty() {
        true => String::new(),
        false => format!("; expect{}", Many(ANSWER).print(answers)),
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
    |it| duration(it).filter(|it| it.subsec_nanos() == 0).map(|it| it.as_secs() as i64),
    |seconds| format!("{seconds}s"),
);
const KEYS: Word<Vec<String>> = Word(
    "a list",
    |list| Some(list.split(',').map(|it| it.trim().to_owned()).collect()),
    |keys| TEXT.text(&keys.join(",")),
);
const EVENTS: Word<Vec<String>> = Word(KEYS.0, KEYS.1, |events| TEXT.text(&events.join(", ")));
const METRIC: Word<(String, i64)> = Word(
    "a series and a whole number, like \"etcd_server_has_leader 1\"",
    |it| it.split_once(' ').and_then(|(series, sum)| Some((series.to_owned(), sum.parse().ok()?))),
    |(series, sum)| quoted(&format!("{series} {sum}")),
);
