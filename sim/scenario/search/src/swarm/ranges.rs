//! Chooses random values for the parameters of workloads and nemeses. A small table gives ranges by
//! name. Other parameters follow a rule for their value type, so new workloads and nemeses are
//! swept without being listed here.
//!
//! Parameters that set the pace, such as `rate` and `every`, come from the `Scale`. Each other
//! parameter keeps its default in half of the seeds, so that parameters are also tested one by one.

use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream, Streams};
use detsim_language::value::{Entry, Parameter, Settings, Value, ValueType, value_for};

use super::Scale;

/// How the value of a parameter is chosen.
#[derive(Clone, Copy, Debug)]
enum Range {
    /// A uniform choice among these values, in script syntax.
    OneOf(&'static [&'static str]),
    /// A random nonempty subset of the parameter's words.
    Subset,
    /// The parameter keeps its default.
    Unset,
}

use Range::{OneOf, Subset, Unset};

/// Ranges by parameter name. A `kind.name` entry takes precedence for that workload or nemesis.
const RANGES: &[(&str, Range)] = &[
    ("clients", OneOf(&["1", "2", "4", "8"])),
    ("keys", OneOf(&["1", "2", "4", "8", "16", "200"])),
    ("prefix", Unset),
    ("power", OneOf(&["50%", "100%"])),
    ("service", OneOf(&["50%", "100%"])),
    ("targets", Subset),
    ("zipf", OneOf(&["50%", "100%"])),
    ("half-open.clients", OneOf(&["25%", "100%"])),
    ("heavy-tail.clients", OneOf(&["25%", "100%"])),
    ("lossy.clients", OneOf(&["25%", "100%"])),
    ("narrow.clients", OneOf(&["25%", "100%"])),
    ("reconfigure.flags", Subset),
    ("slow-link.clients", OneOf(&["25%", "100%"])),
    ("lease.ttl", OneOf(&["1s..2s", "2s..5s", "2s..10s", "5s..30s"])),
    ("mixed.avoid", Unset),
    ("mixed.compactions", OneOf(&["0%", "0.5%", "3%"])),
    ("mixed.deletes", OneOf(&["0%", "10%", "40%"])),
    ("mixed.invalid", OneOf(&["0%", "1%", "5%"])),
    ("mixed.leases", OneOf(&["0%", "6%", "20%"])),
    ("mixed.reads", OneOf(&["5%", "45%", "90%"])),
    // etcd before 3.7 rejects streamed ranges, so a dedicated profile covers them.
    ("mixed.streams", Unset),
    ("mixed.value", OneOf(&["0", "16", "1KB"])),
    ("mixed.writes", OneOf(&["anywhere"])),
    ("power-loss.busy", OneOf(&["50%", "100%"])),
    ("stall.targets", OneOf(&["all", "one,all", "leader,all"])),
    ("watch.avoid", Unset),
    ("watch.compact", OneOf(&["200ms..1s", "1s..5s"])),
    ("watch.require-leader", OneOf(&["50%", "100%"])),
    ("watch.large", OneOf(&["16", "1KB", "8KB", "64KB"])),
    ("watch.slow-beside", OneOf(&["50%", "100%"])),
    ("watch.slow-shared", OneOf(&["0%", "50%", "100%"])),
    ("watch.watchers", OneOf(&["1", "2", "4", "8"])),
    ("watch.whole", OneOf(&["5%", "50%"])),
    ("watch.writers", OneOf(&["1", "2", "4"])),
];

/// Draws some of the parameters of a workload or nemesis. Each has its own random stream, so adding
/// a parameter does not affect the others.
pub fn settings(entry: &Entry, scale: &Scale, streams: &Streams, path: &str) -> Settings {
    let mut drawn = Vec::new();
    for parameter in entry.parameters {
        let mut stream = streams.stream(&format!("{path}/{}", parameter.name));
        let choices = find(scale.parameters, entry.name, parameter);
        // A value of the scale does not parse if this parameter only shares its name, and has
        // another type. The parameter is then drawn like one that the scale does not list.
        let mut chosen = choices.and_then(|all| parameter.kind.read(stream.pick::<&str>(all)));
        if chosen.is_none() && stream.one_in(2) {
            chosen = value(entry.name, parameter, &mut stream);
        }
        // A scenario does not spell out defaults.
        if chosen != parameter.kind.read(parameter.default) {
            drawn.extend(chosen.map(|value| (parameter.name.to_owned(), value)));
        }
    }
    Settings(drawn)
}

/// Looks a parameter up in a table, first as `entry.name` and then by its name alone.
fn find<T: Copy>(table: &[(&str, T)], entry: &str, parameter: &Parameter) -> Option<T> {
    let qualified = format!("{entry}.{}", parameter.name);
    value_for(table, &qualified).or_else(|| value_for(table, parameter.name))
}

/// Draws a value; `None` leaves the parameter unset.
fn value(entry: &str, parameter: &Parameter, stream: &mut Stream) -> Option<Value> {
    match find(RANGES, entry, parameter) {
        Some(OneOf(choices)) => {
            let chosen = *stream.pick(choices);
            // Another workload or nemesis may have a parameter of this name with a different type.
            parameter.kind.read(chosen).or_else(|| by_kind(parameter, stream))
        }
        Some(Subset) => match parameter.kind {
            ValueType::Words(words) => Some(subset(&drawable(words), stream)),
            _ => by_kind(parameter, stream),
        },
        Some(Unset) => None,
        None => by_kind(parameter, stream),
    }
}

/// The fallback by value type. Numbers range from a quarter of the default to four times it.
fn by_kind(parameter: &Parameter, stream: &mut Stream) -> Option<Value> {
    if parameter.kind == ValueType::Switch {
        return Some(Value::Switch);
    }
    let default = parameter.kind.read(parameter.default)?;
    let quarters = *stream.pick(&[1_u32, 2, 8, 16]);
    let scaled = |number: u64| number.saturating_mul(u64::from(quarters)) / 4;
    let stretched = |time: Duration| time * quarters / 4;
    match default {
        // A count that is not zero by default does not become zero.
        Value::Count(count) => Some(Value::Count(scaled(count).max(count.min(1)))),
        Value::Rate(rate) => Some(Value::Rate(scaled(rate).max(1))),
        Value::Size(bytes) => Some(Value::Size(scaled(bytes))),
        // Scaling would never enable a feature that is off by default, so it gets 10 % or 50 %. The
        // unit is a hundredth of a percent.
        Value::Percent(0) => Some(Value::Percent(*stream.pick(&[1_000, 5_000]))),
        Value::Percent(rate) => Some(Value::Percent((scaled(u64::from(rate)) as u32).min(10_000))),
        Value::Duration(time) => Some(Value::Duration(stretched(time))),
        Value::Span(low, high) => Some(Value::Span(stretched(low), stretched(high))),
        Value::Words(words) => match parameter.kind {
            // A one-word default means a single choice; otherwise the value is a set.
            ValueType::Words(all) if words.len() == 1 => {
                Some(Value::word(stream.pick::<&str>(&drawable(all))))
            }
            ValueType::Words(all) => Some(subset(&drawable(all), stream)),
            _ => None,
        },
        Value::Integer(_) | Value::Ramp(..) | Value::Text(_) | Value::Switch => None,
    }
}

/// The words that can take effect in a generated scenario, which has no application.
fn drawable<'a>(words: &[&'a str]) -> Vec<&'a str> {
    words.iter().copied().filter(|word| *word != "app").collect()
}

/// A nonempty subset: one random word, and each other with probability one half. `words` must not
/// be empty.
fn subset(words: &[&str], stream: &mut Stream) -> Value {
    let sure = stream.below(words.len() as u64) as usize;
    let mut drawn = Vec::new();
    for (index, word) in words.iter().enumerate() {
        let is_on = stream.one_in(2);
        if is_on || index == sure {
            drawn.push((*word).to_owned());
        }
    }
    Value::Words(drawn)
}

#[cfg(test)]
mod tests {
    use detsim_harness::run::VOCABULARY;

    use super::*;
    use crate::swarm::{LONG, SHORT};

    /// Parameters of kinds that the table does not name.
    const UNKNOWN: Entry = Entry {
        name: "unknown",
        needs: &[],
        meaning: "something that was added later",
        parameters: &[
            Parameter { name: "many", kind: ValueType::Count, default: "6", meaning: "" },
            Parameter { name: "share", kind: ValueType::Percent, default: "40%", meaning: "" },
            Parameter { name: "pause", kind: ValueType::Span, default: "10ms..20ms", meaning: "" },
            Parameter {
                name: "way",
                kind: ValueType::Words(&["in", "out"]),
                default: "in",
                meaning: "",
            },
            Parameter {
                name: "sorts",
                kind: ValueType::Words(&["a", "b", "c"]),
                default: "a,b",
                meaning: "",
            },
            Parameter { name: "every", kind: ValueType::Count, default: "1", meaning: "" },
            Parameter { name: "odd", kind: ValueType::Switch, default: "", meaning: "" },
        ],
    };

    fn drawn(entry: &Entry, seeds: u64) -> Vec<Settings> {
        (0..seeds).map(|seed| settings(entry, &LONG, &Streams::new(seed), "test")).collect()
    }

    #[test]
    fn every_value_in_the_table_is_valid_for_its_parameter() {
        let all = VOCABULARY.workloads.iter().chain(VOCABULARY.nemeses);
        let fixed = SHORT
            .parameters
            .iter()
            .chain(LONG.parameters)
            .map(|(name, choices)| (*name, OneOf(choices)));
        for (name, range) in RANGES.iter().copied().chain(fixed) {
            let named: Vec<Parameter> = match name.split_once('.') {
                Some((kind, own)) => {
                    let entry = all.clone().find(|entry| entry.name == kind);
                    let entry = entry.unwrap_or_else(|| panic!("there is no {kind}"));
                    entry
                        .parameters
                        .iter()
                        .copied()
                        .filter(|parameter| parameter.name == own)
                        .collect()
                }
                None => all
                    .clone()
                    .flat_map(|entry| entry.parameters)
                    .copied()
                    .filter(|parameter| parameter.name == name)
                    .collect(),
            };
            assert!(!named.is_empty(), "nothing has {name}");
            let OneOf(choices) = range else { continue };
            for choice in choices {
                let fits = named.iter().any(|parameter| parameter.kind.read(choice).is_some());
                assert!(fits, "{name}={choice}");
            }
        }
    }

    #[test]
    fn unlisted_parameters_are_drawn_by_their_kind() {
        let drawn = drawn(&UNKNOWN, 400);
        for parameter in UNKNOWN.parameters {
            let values: Vec<&Value> =
                drawn.iter().filter_map(|settings| settings.get(parameter.name)).collect();
            assert!(values.len() > 40, "{} is drawn {} times", parameter.name, values.len());
            for value in &values {
                let text = value.to_string();
                let read = parameter.kind.read(&text);
                assert!(read.as_ref() == Some(*value) || **value == Value::Switch, "{text}");
            }
        }
        let sets = drawn.iter().map(|settings| settings.words("sorts").len()).max();
        assert_eq!(sets, Some(3));
        assert!(drawn.iter().all(|settings| settings.words("way").len() <= 1));
    }

    #[test]
    fn parameters_are_also_drawn_alone() {
        let drawn = drawn(&UNKNOWN, 400);
        let alone = drawn.iter().filter(|settings| settings.0.len() == 1).count();
        assert!(alone > 10, "{alone}");
    }
}
