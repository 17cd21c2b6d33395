//! Values of the language: counts, rates, durations, spans of durations, percentages, sizes,
//! words. Each has one canonical form, which reads back as the same value.

use std::fmt;
use std::time::Duration;

use crate::capability::Capability;

/// The type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueType {
    /// A whole number: `16`.
    Count,
    /// A signed integer: `-7`.
    Integer,
    /// A number per second: `200/s`.
    Rate,
    /// A rate, or a ramp from one to another: `100/s..1000/s`.
    Ramp,
    /// `1.5s`, `200us`, `0ms`.
    Duration,
    /// A range of durations, `5s..15s`, or a single one.
    Span,
    /// A percentage with at most two decimals: `2.5%`.
    Percent,
    /// Bytes: `512`, `64KB`, `1.5MB`.
    Size,
    /// Any string; quoted if it contains spaces.
    Text,
    /// Names with numbers or sizes, such as `a=4,b=64KB`. The value is a text for [`assignments`].
    Assignments,
    /// One or more of these words, separated by commas.
    Words(&'static [&'static str]),
    /// A word that stands alone, without a value.
    Switch,
}

/// The keywords of a keyword table.
pub const fn words<T, const N: usize>(table: &[(&'static str, T); N]) -> [&'static str; N] {
    let mut words = [""; N];
    let mut at = 0;
    while at < N {
        words[at] = table[at].0;
        at += 1;
    }
    words
}

/// Looks up a keyword's value.
pub fn value_for<T: Clone>(table: &[(&str, T)], word: &str) -> Option<T> {
    table.iter().find(|(known, _)| *known == word).map(|(_, value)| value.clone())
}

/// Looks up a value's keyword. Returns the empty string if the table lacks the value. A table may
/// leave out a value that scripts express by writing nothing. For example, the table of a line's
/// prefixes, such as `?` and `either`, has no entry for a line without a prefix.
pub fn word_for<T: PartialEq>(table: &[(&'static str, T)], value: &T) -> &'static str {
    table.iter().find(|(_, known)| known == value).map_or("", |(word, _)| word)
}

impl ValueType {
    /// A description for error messages.
    pub fn describe(self) -> String {
        let description = match self {
            ValueType::Count => "a whole number like `16`",
            ValueType::Integer => "a whole number like `-7`",
            ValueType::Rate => "a rate like `200/s`",
            ValueType::Ramp => "a rate like `200/s`, or a ramp like `100/s..1000/s`",
            ValueType::Duration => "a duration like `1.5s`",
            ValueType::Span => "a duration or an ascending range like `5s..15s`",
            ValueType::Percent => "a percentage like `2.5%`",
            ValueType::Size => "a size like `64KB`",
            ValueType::Text => "a value",
            ValueType::Assignments => "a list like `NAME=4,OTHER=64KB`",
            ValueType::Words(words) => {
                return format!("one or more of {}, separated by commas", words.join(", "));
            }
            ValueType::Switch => "no value",
        };
        description.to_owned()
    }

    /// Parses a value of this type; `None` if the text is invalid. A switch has no value to parse.
    pub fn read(self, text: &str) -> Option<Value> {
        match self {
            ValueType::Count => digits(text).map(Value::Count),
            ValueType::Integer => {
                text.parse().ok().filter(|_| !text.starts_with('+')).map(Value::Integer)
            }
            ValueType::Rate => rate(text).map(Value::Rate),
            ValueType::Ramp => match text.split_once("..") {
                Some((from, to)) => Some(Value::Ramp(rate(from)?, rate(to)?)),
                None => rate(text).map(Value::Rate),
            },
            ValueType::Duration => duration(text).map(Value::Duration),
            ValueType::Span => {
                // A single duration is both bounds.
                let (low, high) = text.split_once("..").unwrap_or((text, text));
                let low = duration(low)?;
                let high = duration(high)?;
                (low <= high).then_some(Value::Span(low, high))
            }
            ValueType::Percent => percent(text).map(Value::Percent),
            ValueType::Size => size(text).map(Value::Size),
            ValueType::Text => Some(Value::Text(text.to_owned())),
            ValueType::Assignments => assignments(text).map(|_| Value::Text(text.to_owned())),
            ValueType::Words(legal) => {
                let words: Vec<String> = text.split(',').map(str::to_owned).collect();
                words
                    .iter()
                    .all(|word| legal.contains(&word.as_str()))
                    .then_some(Value::Words(words))
            }
            ValueType::Switch => None,
        }
    }
}

/// A parsed value. Each variant belongs to the [`ValueType`] of the same name. In addition, a ramp
/// of a single rate is a `Rate`, and assignments are a `Text`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Value {
    Count(u64),
    Integer(i64),
    Rate(u64),
    /// From one rate to another.
    Ramp(u64, u64),
    Duration(Duration),
    Span(Duration, Duration),
    /// In hundredths of a percent.
    Percent(u32),
    Size(u64),
    Text(String),
    Words(Vec<String>),
    Switch,
}

impl Value {
    /// A list of words with this single word.
    pub fn word(word: &str) -> Value {
        Value::Words(vec![word.to_owned()])
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Count(count) => write!(f, "{count}"),
            Value::Integer(number) => write!(f, "{number}"),
            Value::Rate(rate) => write!(f, "{rate}/s"),
            Value::Ramp(from, to) => write!(f, "{from}/s..{to}/s"),
            Value::Duration(duration) => f.write_str(&show_duration(*duration)),
            Value::Span(low, high) if low == high => f.write_str(&show_duration(*low)),
            Value::Span(low, high) => {
                write!(f, "{}..{}", show_duration(*low), show_duration(*high))
            }
            Value::Percent(share) => f.write_str(&show_percent(*share)),
            Value::Size(bytes) => f.write_str(&show_size(*bytes)),
            Value::Text(text) => f.write_str(&quoted_if_needed(text)),
            Value::Words(words) => f.write_str(&words.join(",")),
            Value::Switch => Ok(()),
        }
    }
}

/// A `name=value` parameter of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parameter {
    /// Its name.
    pub name: &'static str,
    /// The type of its value.
    pub kind: ValueType,
    /// The default value; empty if there is none.
    pub default: &'static str,
    /// Its description in `detsim list`.
    pub meaning: &'static str,
}

impl Parameter {
    /// The same parameter with a default, which is written as in a script.
    #[must_use]
    pub const fn with_default(self, default: &'static str) -> Parameter {
        Parameter { default, ..self }
    }
}

/// A parameter without a default.
pub const fn parameter(name: &'static str, kind: ValueType, meaning: &'static str) -> Parameter {
    Parameter { name, kind, default: "", meaning }
}

/// A parameter that is written as a single word, and is off unless it is written.
pub const fn switch(name: &'static str, meaning: &'static str) -> Parameter {
    parameter(name, ValueType::Switch, meaning)
}

/// A workload or nemesis that scripts can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its name.
    pub name: &'static str,
    /// Its description in `detsim list`.
    pub meaning: &'static str,
    /// Its parameters.
    pub parameters: &'static [Parameter],
    /// The capabilities that a world needs to run it.
    pub needs: &'static [Capability],
}

/// Values by the names of their parameters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings(pub Vec<(String, Value)>);

impl Settings {
    /// These settings, in this order.
    pub fn of<'a>(all: impl IntoIterator<Item = (&'a str, Value)>) -> Settings {
        Settings(all.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
    }

    /// The value of this name.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value)
    }

    /// Whether a setting or a switch of this name was given.
    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// The value of a count, a size, a rate or a percentage (in hundredths of a percent). Like the
    /// other typed getters, it returns `None` if the setting is absent or has another type.
    pub fn number(&self, name: &str) -> Option<u64> {
        match self.get(name)? {
            Value::Count(number) | Value::Rate(number) | Value::Size(number) => Some(*number),
            Value::Percent(share) => Some(u64::from(*share)),
            _ => None,
        }
    }

    /// The rates at which a ramp begins and ends. They are equal for a constant rate.
    pub fn ramp(&self, name: &str) -> Option<(u64, u64)> {
        match *self.get(name)? {
            Value::Rate(rate) => Some((rate, rate)),
            Value::Ramp(from, to) => Some((from, to)),
            _ => None,
        }
    }

    /// A whole number that may be negative.
    pub fn integer(&self, name: &str) -> Option<i64> {
        match self.get(name)? {
            Value::Integer(number) => Some(*number),
            _ => None,
        }
    }

    /// The value of a duration.
    pub fn duration(&self, name: &str) -> Option<Duration> {
        match self.get(name)? {
            Value::Duration(duration) => Some(*duration),
            _ => None,
        }
    }

    /// The lower and the upper bound of a range of durations.
    pub fn span(&self, name: &str) -> Option<(Duration, Duration)> {
        match self.get(name)? {
            Value::Span(low, high) => Some((*low, *high)),
            _ => None,
        }
    }

    /// The value of a text setting.
    pub fn text(&self, name: &str) -> Option<&str> {
        match self.get(name)? {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The words of a list; empty if the setting is absent.
    pub fn words(&self, name: &str) -> &[String] {
        match self.get(name) {
            Some(Value::Words(words)) => words,
            _ => &[],
        }
    }

    /// Sets a value, in place of any earlier one of this name. The setting becomes the last.
    pub fn set(&mut self, name: &str, value: Value) {
        self.remove(name);
        self.0.push((name.to_owned(), value));
    }

    /// Removes the setting of this name, if there is one.
    pub fn remove(&mut self, name: &str) {
        self.0.retain(|(other, _)| other != name);
    }

    /// Returns these settings with defaults filled in, in the order of `parameters`. Settings that
    /// are not among `parameters` are dropped. A default that does not parse counts as none.
    #[must_use]
    pub fn with_defaults(&self, parameters: &[Parameter]) -> Settings {
        let filled = parameters.iter().filter_map(|parameter| {
            let value = match self.get(parameter.name) {
                Some(given) => given.clone(),
                None if parameter.default.is_empty() => return None,
                None => parameter.kind.read(parameter.default)?,
            };
            Some((parameter.name.to_owned(), value))
        });
        Settings(filled.collect())
    }
}

/// Parses a whole number without a sign.
pub(crate) fn digits(text: &str) -> Option<u64> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

/// Reads `200/s` as 200.
pub(crate) fn rate(text: &str) -> Option<u64> {
    digits(text.strip_suffix("/s")?)
}

/// Parses a number with at most `decimals` decimals, scaled by `10^decimals`: `2.5` with two
/// decimals is 250.
pub(crate) fn decimal(text: &str, decimals: u32) -> Option<u64> {
    let (whole, part) = text.split_once('.').unwrap_or((text, ""));
    if part.len() > decimals as usize || (text.contains('.') && part.is_empty()) {
        return None;
    }
    let padded = format!("{part:0<width$}", width = decimals as usize);
    let part = if decimals == 0 { 0 } else { digits(&padded)? };
    digits(whole)?.checked_mul(10_u64.pow(decimals))?.checked_add(part)
}

/// The inverse of [`decimal`], without trailing zeros.
pub(crate) fn show_decimal(units: u64, decimals: u32) -> String {
    let scale = 10_u64.pow(decimals);
    let text = format!("{}.{:0width$}", units / scale, units % scale, width = decimals as usize);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Splits a text into its first number, the unit after it, and the rest. Spaces may separate them.
fn quantity(text: &str) -> (&str, &str, &str) {
    let end_of = |text: &str, is_part: fn(char) -> bool| {
        text.find(|letter| !is_part(letter)).unwrap_or(text.len())
    };
    let (number, rest) = text.split_at(end_of(text, |it| it.is_ascii_digit() || it == '.'));
    let rest = rest.trim_start();
    let (unit, rest) = rest.split_at(end_of(rest, char::is_alphabetic));
    (number, unit, rest.trim_start())
}

/// A decimal number times a unit, and whether that product is a whole number.
fn scaled(number: &str, unit: u64) -> Option<(u64, bool)> {
    let decimals = number.split_once('.').map_or(0, |(_, part)| part.len().min(9) as u32);
    let product = u128::from(decimal(number, decimals)?) * u128::from(unit);
    let scale = 10_u128.pow(decimals);
    Some((u64::try_from(product / scale).ok()?, product.is_multiple_of(scale)))
}

/// The units of durations in descending order, each with its spellings.
const TIME_UNITS: [(&[&str], u64); 7] = [
    (&["d", "day", "days"], DAY_NS),
    (&["h", "hour", "hours"], HOUR_NS),
    (&["m", "min", "minute", "minutes"], MINUTE_NS),
    (&["s", "second", "seconds"], 1_000_000_000),
    (&["ms"], 1_000_000),
    // The micro sign, and the Greek letter that looks the same.
    (&["us", "\u{b5}s", "\u{3bc}s"], 1_000),
    (&["ns"], 1),
];

/// Reads `1.5s`, `200µs`, `90d`, or several parts with descending units, such as `1m30s`. The result
/// fits into 64 bits of nanoseconds.
pub fn duration(mut text: &str) -> Option<Duration> {
    let mut units = TIME_UNITS.iter();
    let mut sum: u64 = 0;
    loop {
        let (number, unit, rest) = quantity(text);
        let (_, unit) = units.find(|(names, _)| names.contains(&unit))?;
        let (nanos, _) = scaled(number, *unit).filter(|(_, is_whole)| *is_whole)?;
        sum = sum.checked_add(nanos)?;
        if rest.is_empty() {
            return Some(Duration::from_nanos(sum));
        }
        text = rest;
    }
}

const MINUTE_NS: u64 = 60_000_000_000;
const HOUR_NS: u64 = 60 * MINUTE_NS;
const DAY_NS: u64 = 24 * HOUR_NS;

/// The canonical form of a duration: whole days or hours, else seconds, milliseconds, microseconds
/// or nanoseconds, whichever is the largest that it reaches. Like every duration in a script, it
/// must fit into 64 bits of nanoseconds.
pub fn show_duration(duration: Duration) -> String {
    match duration.as_nanos() as u64 {
        0 => "0s".to_owned(),
        nanos if nanos % DAY_NS == 0 => format!("{}d", nanos / DAY_NS),
        nanos if nanos % HOUR_NS == 0 => format!("{}h", nanos / HOUR_NS),
        nanos if nanos >= 1_000_000_000 => format!("{}s", show_decimal(nanos, 9)),
        nanos if nanos >= 1_000_000 => format!("{}ms", show_decimal(nanos, 6)),
        nanos if nanos >= 1_000 => format!("{}us", show_decimal(nanos, 3)),
        nanos => format!("{nanos}ns"),
    }
}

/// Reads `2.5%` as 250 of 10,000.
pub(crate) fn percent(text: &str) -> Option<u32> {
    let share = decimal(text.strip_suffix('%')?, 2)?;
    (share <= 10_000).then_some(share as u32)
}

/// The canonical form of a share, which is given in hundredths of a percent.
pub fn show_percent(share: u32) -> String {
    format!("{}%", show_decimal(u64::from(share), 2))
}

const SIZE_UNITS: [(&str, u64); 3] = [("GB", 1 << 30), ("MB", 1 << 20), ("KB", 1 << 10)];

/// Reads `512`, `64KB`, `1KiB` or `1.5MB` as a number of bytes, rounded down. All units are powers
/// of 1024.
pub(crate) fn size(text: &str) -> Option<u64> {
    let (number, unit, "") = quantity(text) else { return None };
    let shift = match unit {
        "" | "B" => return digits(number),
        "KB" | "kB" | "KiB" => 10,
        "MB" | "MiB" => 20,
        "GB" | "GiB" => 30,
        "TB" | "TiB" => 40,
        _ => return None,
    };
    scaled(number, 1 << shift).map(|(bytes, _)| bytes)
}

/// The names and numbers of a text like `a=4,b=64KB`, or `None` if it has another form.
pub fn assignments(text: &str) -> Option<Vec<(String, u64)>> {
    let read = |(name, value): (&str, &str)| Some((name.to_owned(), size(value)?));
    text.split(',').map(|assignment| read(assignment.split_once('=')?)).collect()
}

/// The canonical form of a number of bytes.
pub fn show_size(bytes: u64) -> String {
    let unit = SIZE_UNITS.iter().find(|(_, unit)| bytes != 0 && bytes.is_multiple_of(*unit));
    unit.map_or_else(|| bytes.to_string(), |(name, unit)| format!("{}{name}", bytes / unit))
}

/// Quotes that people and word processors write in place of `"`. No word may begin with one,
/// because it would silently become a part of the text.
pub(crate) const OTHER_QUOTES: [char; 16] =
    ['\'', '`', '´', '‘', '’', '‚', '“', '”', '„', '«', '»', '‹', '›', '″', '＂', '「'];

/// Text in script syntax: quoted unless it is one plain word. Outside quotes, `#` would begin a
/// comment, `;` would end the word, `->` is the arrow of a link, and `|` separates the sides of a
/// link or the alternatives of a choice.
pub fn quoted_if_needed(text: &str) -> String {
    let plain = !text.is_empty()
        && !text.starts_with('#')
        && !text.starts_with(OTHER_QUOTES)
        && text != "->"
        && !text.contains('|')
        && text.chars().all(|letter| letter.is_ascii_graphic() && !"\";\\".contains(letter));
    if plain { text.to_owned() } else { quoted(text) }
}

/// Text in quotes.
pub fn quoted(text: &str) -> String {
    let mut out = String::from("\"");
    for letter in text.chars() {
        match letter {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\t' => out.push_str("\\t"),
            '\r' => out.push_str("\\r"),
            '\0' => out.push_str("\\0"),
            other => out.push(other),
        }
    }
    out.push('"');
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_one_canonical_form_that_reads_back() {
        let check = |kind: ValueType, text: &str, canonical: &str| {
            let value = kind.read(text).expect("a legal value");
            assert_eq!(value.to_string(), canonical);
            assert_eq!(kind.read(canonical), Some(value));
        };
        check(ValueType::Duration, "1500ms", "1.5s");
        check(ValueType::Duration, "120s", "120s");
        check(ValueType::Duration, "60m", "1h");
        check(ValueType::Duration, "1.000000001s", "1.000000001s");
        check(ValueType::Duration, "0ms", "0s");
        for text in ["1m30s", "1m 30s", "1.5m", "90.000 s", "90 seconds", "90000000µs"] {
            check(ValueType::Duration, text, "90s");
        }
        for text in ["1.5MB", "1.5MiB", "1536 kB", "1572864B"] {
            check(ValueType::Size, text, "1536KB");
        }
        check(ValueType::Span, "5s..15s", "5s..15s");
        check(ValueType::Span, "200us", "200us");
        check(ValueType::Percent, "2.50%", "2.5%");
        check(ValueType::Percent, "100%", "100%");
        check(ValueType::Size, "2048KB", "2MB");
        check(ValueType::Size, "0", "0");
        check(ValueType::Rate, "200/s", "200/s");
        check(ValueType::Ramp, "100/s..1000/s", "100/s..1000/s");
        check(ValueType::Words(&["a", "b"]), "b,a", "b,a");
    }

    #[test]
    fn wrong_values_are_refused() {
        for (kind, text) in [
            (ValueType::Duration, "5"),
            (ValueType::Duration, "s"),
            (ValueType::Duration, "-1s"),
            (ValueType::Duration, "1.s"),
            (ValueType::Duration, "1s1m"),
            (ValueType::Duration, "1m30"),
            (ValueType::Duration, "1M"),
            (ValueType::Duration, "0.5ns"),
            (ValueType::Size, "1Mb"),
            (ValueType::Size, "1.5"),
            (ValueType::Duration, "99999999999999999999s"),
            (ValueType::Span, "5s..1s"),
            (ValueType::Percent, "100.01%"),
            (ValueType::Percent, "5"),
            (ValueType::Rate, "200"),
            (ValueType::Count, "+5"),
            (ValueType::Count, "-5"),
            (ValueType::Integer, "+5"),
            (ValueType::Integer, "--5"),
            (ValueType::Integer, "-"),
            (ValueType::Words(&["a"]), "a,c"),
        ] {
            assert_eq!(kind.read(text), None, "{text}");
        }
    }
}
