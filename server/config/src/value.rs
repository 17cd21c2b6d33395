//! Values of flags, read as Go's `flag` and `strconv` packages and etcd's own flag types read them.
//! Source: contract-cluster.md, sections 1.1 and 1.2.

use super::quote::quote;
use super::url;

/// Why a text is not a value of its flag: the part of Go's message after the flag's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ValueError(String);

/// Why a text is not a duration, in the words of Go's `time` package. Each variant holds the whole
/// input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// The value is malformed, or out of range.
    #[error("time: invalid duration {}", quote(.0))]
    Invalid(String),
    /// A number has no unit.
    #[error("time: missing unit in duration {}", quote(.0))]
    MissingUnit(String),
    /// Go does not know the unit. The fields are the unit and the whole input.
    #[error("time: unknown unit {} in duration {}", quote(.0), quote(.1))]
    UnknownUnit(String, String),
}

/// The type of a flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueKind {
    /// Any string.
    Text,
    /// A boolean, in any of Go's spellings.
    Bool,
    /// A signed number, of any base Go knows.
    Int,
    /// An unsigned number.
    Uint,
    /// An unsigned 32-bit number, with `strconv`'s error messages.
    Uint32,
    /// A Go duration.
    Duration,
    /// Listen or advertise URLs. An empty value leaves the flag unchanged.
    Urls,
    /// URLs, or `*` for all.
    UrlsOrAll,
    /// Comma-separated strings.
    List,
    /// Comma-separated strings, sorted and deduplicated.
    Set,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// Some of these words.
    Choices(&'static [&'static str]),
    /// `Gate=bool,...`; read by `flags::features`.
    Gates,
    /// Accepted and ignored; acts as a boolean.
    Ignored,
}

impl ValueKind {
    /// Whether the flag may be given without a value on a command line.
    pub fn is_bool(self) -> bool {
        matches!(self, ValueKind::Bool | ValueKind::Ignored)
    }
}

/// A flag's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Text(String),
    Bool(bool),
    Int(i64),
    Uint(u64),
    /// In nanoseconds; may be negative.
    Duration(i64),
    List(Vec<String>),
}

/// Parses a value. `Ok(None)` leaves the flag unchanged.
///
/// # Errors
///
/// If the text is not a value of this kind.
pub fn parse(kind: ValueKind, text: &str) -> Result<Option<Value>, ValueError> {
    let refuse = |why: &str| ValueError(why.to_owned());
    let value = match kind {
        ValueKind::Text | ValueKind::Gates => Value::Text(text.to_owned()),
        ValueKind::Bool => Value::Bool(parse_bool(text).ok_or_else(|| refuse("parse error"))?),
        ValueKind::Ignored => return Ok(None),
        ValueKind::Int => Value::Int(parse_int(text).map_err(|error| refuse(error.short()))?),
        ValueKind::Uint => Value::Uint(parse_uint(text).map_err(|error| refuse(error.short()))?),
        ValueKind::Uint32 => Value::Uint(parse_uint32(text).map_err(ValueError)?),
        ValueKind::Duration => {
            Value::Duration(parse_duration(text).map_err(|_| refuse("parse error"))?)
        }
        ValueKind::Urls if text.is_empty() => return Ok(None),
        ValueKind::UrlsOrAll if text == "*" => Value::List(vec![text.to_owned()]),
        ValueKind::Urls | ValueKind::UrlsOrAll => {
            let urls = url::parse_set(text).map_err(|error| ValueError(error.to_string()))?;
            Value::List(url::print(&urls))
        }
        ValueKind::List => Value::List(text.split(',').map(str::to_owned).collect()),
        ValueKind::Set => {
            let mut texts: Vec<String> = text.split(',').map(str::to_owned).collect();
            texts.sort_unstable();
            texts.dedup();
            Value::List(texts)
        }
        ValueKind::Choice(choices) if choices.contains(&text) => Value::Text(text.to_owned()),
        ValueKind::Choice(_) => return Err(refuse("invalid value")),
        ValueKind::Choices(choices) => {
            if let Some(bad) = text.split(',').find(|word| !choices.contains(word)) {
                return Err(ValueError(format!("invalid value {}", quote(bad))));
            }
            Value::Text(text.to_owned())
        }
    };
    Ok(Some(value))
}

/// Parses a boolean like Go's `strconv.ParseBool`.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Why a number could not be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NumberError {
    /// Not a number.
    Syntax,
    /// Too large or too small.
    Range,
}

impl NumberError {
    /// The message of Go's `flag` package.
    pub fn short(self) -> &'static str {
        match self {
            NumberError::Syntax => "parse error",
            NumberError::Range => "value out of range",
        }
    }

    /// The message of Go's `strconv` package.
    pub fn long(self) -> &'static str {
        match self {
            NumberError::Syntax => "invalid syntax",
            NumberError::Range => "value out of range",
        }
    }
}

/// A signed number: decimal, or with the prefix of another base.
///
/// # Errors
///
/// If the text is not such a number, or does not fit into 64 bits.
pub fn parse_int(text: &str) -> Result<i64, NumberError> {
    let (is_negative, digits) = split_sign(text);
    let magnitude = i128::from(parse_uint(digits)?);
    let value = if is_negative { -magnitude } else { magnitude };
    i64::try_from(value).map_err(|_| NumberError::Range)
}

/// An unsigned number: decimal, or with the prefix of another base. Digits may be grouped by
/// underscores, as in Go.
///
/// # Errors
///
/// If the text is not such a number, or does not fit into 64 bits.
pub fn parse_uint(text: &str) -> Result<u64, NumberError> {
    let lower = text.to_ascii_lowercase();
    let (digits, base) = match lower.as_bytes() {
        [b'0', b'x', ..] => (&lower[2..], 16),
        [b'0', b'o', ..] => (&lower[2..], 8),
        [b'0', b'b', ..] => (&lower[2..], 2),
        [b'0', _, ..] => (&lower[1..], 8),
        [b'_', ..] => return Err(NumberError::Syntax),
        _ => (&lower[..], 10),
    };
    let digits = strip_underscores(digits)?;
    if !digits.chars().all(|digit| digit.is_digit(base)) {
        return Err(NumberError::Syntax);
    }
    u64::from_str_radix(&digits, base).map_err(|_| NumberError::Range)
}

/// Strips underscores, and refuses an empty text. One underscore is allowed between two digits,
/// or after a base's prefix.
fn strip_underscores(digits: &str) -> Result<String, NumberError> {
    let digits = digits.strip_prefix('_').unwrap_or(digits);
    if digits.split('_').any(str::is_empty) {
        return Err(NumberError::Syntax);
    }
    Ok(digits.replace('_', ""))
}

fn parse_uint32(text: &str) -> Result<u64, String> {
    let value = parse_uint(text).and_then(|value| match u32::try_from(value) {
        Ok(_) => Ok(value),
        Err(_) => Err(NumberError::Range),
    });
    value.map_err(|error| format!("strconv.ParseUint: parsing {}: {}", quote(text), error.long()))
}

/// A Go duration in nanoseconds: `1h2m3.5s`, `-300ms`, `0`.
///
/// # Errors
///
/// If the text is malformed, lacks a unit or has an unknown one, or exceeds about 292 years.
pub fn parse_duration(text: &str) -> Result<i64, DurationError> {
    let invalid = || DurationError::Invalid(text.to_owned());
    let (is_negative, mut rest) = split_sign(text);
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut nanos: u128 = 0;
    while !rest.is_empty() {
        let (whole, after) = split_digits(rest);
        let (fraction, after) = match after.strip_prefix('.') {
            Some(after) => split_digits(after),
            None => ("", after),
        };
        if whole.is_empty() && fraction.is_empty() {
            return Err(invalid());
        }
        let end = after.find(|c: char| c == '.' || c.is_ascii_digit()).unwrap_or(after.len());
        let (unit_name, after) = after.split_at(end);
        if unit_name.is_empty() {
            return Err(DurationError::MissingUnit(text.to_owned()));
        }
        let unit = unit_nanos(unit_name)
            .ok_or_else(|| DurationError::UnknownUnit(unit_name.to_owned(), text.to_owned()))?;
        let whole: u128 =
            if whole.is_empty() { 0 } else { whole.parse().map_err(|_| invalid())? };
        nanos = whole
            .checked_mul(unit)
            .and_then(|part| nanos.checked_add(part))
            .and_then(|nanos| nanos.checked_add(fraction_nanos(fraction, unit)))
            // This is the magnitude of the most negative duration.
            .filter(|nanos| *nanos <= 1 << 63)
            .ok_or_else(invalid)?;
        rest = after;
    }
    let value = i128::try_from(nanos).map_err(|_| invalid())?;
    i64::try_from(if is_negative { -value } else { value }).map_err(|_| invalid())
}

fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()))
}

/// The fraction of a unit, truncated to whole nanoseconds. Digits after the eighteenth are ignored:
/// together they are worth less than a nanosecond, and they could overflow the product.
fn fraction_nanos(digits: &str, unit: u128) -> u128 {
    let digits = &digits[..digits.len().min(18)];
    // The only text of digits that does not parse is the empty one.
    let numerator: u128 = digits.parse().unwrap_or(0);
    numerator * unit / 10_u128.pow(digits.len() as u32)
}

fn unit_nanos(name: &str) -> Option<u128> {
    Some(match name {
        "ns" => 1,
        // The micro sign and the Greek letter.
        "us" | "\u{b5}s" | "\u{3bc}s" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        _ => return None,
    })
}

/// Whether a number is negative, and its text without the sign.
fn split_sign(text: &str) -> (bool, &str) {
    (text.starts_with('-'), text.strip_prefix(['-', '+']).unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_read_as_go_reads_them() {
        for (text, nanos) in [
            ("0", 0),
            ("1h2m3.5s", 3_723_500_000_000),
            ("-1.5ms", -1_500_000),
            ("+.5s", 500_000_000),
            ("1.s", 1_000_000_000),
            ("2µs", 2_000),
            ("1.0000000009s", 1_000_000_000),
            ("9223372036854775807ns", i64::MAX),
            ("-9223372036854775808ns", i64::MIN),
        ] {
            assert_eq!(parse_duration(text), Ok(nanos), "{text}");
        }
        for (text, error) in [
            ("", "time: invalid duration \"\""),
            ("abc", "time: invalid duration \"abc\""),
            ("3000000h", "time: invalid duration \"3000000h\""),
            ("5", "time: missing unit in duration \"5\""),
            ("5x", "time: unknown unit \"x\" in duration \"5x\""),
            (".s", "time: invalid duration \".s\""),
            ("1s-2s", "time: unknown unit \"s-\" in duration \"1s-2s\""),
        ] {
            assert_eq!(parse_duration(text).unwrap_err().to_string(), error);
        }
    }

    #[test]
    fn numbers_read_in_every_base_of_go() {
        for (text, value) in [
            ("0", 0),
            ("42", 42),
            ("1_000", 1000),
            ("0x1F", 31),
            ("0b101", 5),
            ("0o17", 15),
            ("017", 15),
            ("0x1_000", 4096),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(parse_uint(text), Ok(value), "{text}");
        }
        for text in ["", "x", "_1", "1_", "1__0", "0x", "0x_", "-1", "08", "1.5", " 1"] {
            assert_eq!(parse_uint(text), Err(NumberError::Syntax), "{text:?}");
        }
        assert_eq!(parse_uint("18446744073709551616"), Err(NumberError::Range));
        assert_eq!(parse_int("-9223372036854775808"), Ok(i64::MIN));
        assert_eq!(parse_int("+7"), Ok(7));
        assert_eq!(parse_int("-1_0"), Ok(-10));
        assert_eq!(parse_int("9223372036854775808"), Err(NumberError::Range));
        assert_eq!(parse_int("--1"), Err(NumberError::Syntax));
    }
}
