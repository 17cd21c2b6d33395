//! Parses budgets: `p99 put < 20ms`, `outage < 2s`, `errors all < 1%`, `throughput put > 50/s`.

use super::super::budget::{Budget, Limit, MAX, RequestClass};
use super::super::value::{Parameter, Value, ValueType, meant, parameter, words};
use super::cursor::{Cursor, Parsed};

const LAST: Parameter =
    parameter("last", ValueType::Duration, "how much of the recent past counts");

/// Parses a budget, if one is next.
pub(super) fn budget(cursor: &mut Cursor) -> Parsed<Option<Budget>> {
    let limit = if cursor.takes("outage") {
        cursor.must_take("<")?;
        Limit::Outage { below: cursor.duration()? }
    } else if cursor.takes("errors") {
        let of = class(cursor, "<")?;
        let Value::Percent(below) = cursor.value(ValueType::Percent)? else {
            unreachable!("a percentage reads as a percentage")
        };
        Limit::Errors { of, below }
    } else if cursor.takes("throughput") {
        let of = class(cursor, ">")?;
        let Value::Rate(above) = cursor.value(ValueType::Rate)? else {
            unreachable!("a rate reads as a rate")
        };
        Limit::Throughput { of, above }
    } else if let Some(percentile) = percentile(cursor)? {
        Limit::Latency { percentile, of: class(cursor, "<")?, below: cursor.duration()? }
    } else {
        return Ok(None);
    };
    Ok(Some(Budget { limit, last: cursor.settings(&[LAST])?.duration("last") }))
}

/// Takes `p99`, `p99.9`, `median` or `max`, in hundredths of a percent.
fn percentile(cursor: &mut Cursor) -> Parsed<Option<u32>> {
    let word = cursor.peek_word().unwrap_or_default();
    let number = word.strip_prefix('p').filter(|it| it.starts_with(|it: char| it.is_ascii_digit()));
    let share = match (word, number) {
        ("max", _) => MAX,
        ("median", _) => MAX / 2,
        (_, Some(number)) => match ValueType::Percent.read(&format!("{number}%")) {
            Some(Value::Percent(share @ 1..=MAX)) => share,
            _ => return cursor.invalid("a percentile is above p0 and at most p100, like `p99.9`"),
        },
        _ => {
            cursor.would_take("a percentile like `p99`", ["max", "median"]);
            return Ok(None);
        }
    };
    cursor.advance();
    Ok(Some(share))
}

/// Takes a class of requests, which is `all` if it is left out, and the sign that follows it.
fn class(cursor: &mut Cursor, sign: &str) -> Parsed<RequestClass> {
    if cursor.takes(sign) {
        return Ok(RequestClass::All);
    }
    let words = words(&RequestClass::WORDS);
    let word = cursor.one_of(&format!("a request ({})", words.join(", ")), &words)?;
    cursor.must_take(sign)?;
    Ok(meant(&RequestClass::WORDS, word).expect("it is one of them"))
}
