//! The types of etcd's flags, and Go's syntax for their values.

use std::time::Duration;

use detsim_language::flags::{self, Values};
use serde_json::Value;

/// The Boolean flags for which the scenario language has no list of values.
const OTHER_SWITCHES: [&str; 13] = [
    "compact-hash-check-enabled",
    "discovery-insecure-skip-tls-verify",
    "discovery-insecure-transport",
    "enable-lease-checkpoint",
    "enable-lease-checkpoint-persist",
    "enable-log-rotation",
    "enable-v2",
    "initial-corrupt-check",
    "peer-skip-client-san-verification",
    "socket-reuse-address",
    "socket-reuse-port",
    "stop-grpc-service-on-defrag",
    "txn-mode-write-with-shared-buffer",
];

/// What a flag takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    /// On or off. On a command line, its value can only follow `=`.
    Switch,
    /// A whole number.
    Number,
    /// A duration such as `1h30m`. In a configuration file, it is a number of nanoseconds.
    Duration,
    /// Texts with commas between them. In a configuration file, they are a list.
    List,
    /// Anything else.
    Text,
}

impl Type {
    /// The type of a flag, with or without the prefix `experimental-`.
    pub fn of(flag: &str) -> Type {
        let flag = flag.trim_start_matches("experimental-");
        let has_suffix = |all: &[&str]| all.iter().any(|suffix| flag.ends_with(suffix));
        match flags::values(flag) {
            Values::Words(["true", "false"]) => Type::Switch,
            Values::Number => Type::Number,
            _ if OTHER_SWITCHES.contains(&flag) || flag == "version" => Type::Switch,
            // The timers of the v2 proxy are plain numbers of milliseconds.
            _ if flag.starts_with("proxy-") || has_suffix(&["-megabytes", "-validity"]) => {
                Type::Number
            }
            _ if has_suffix(&["-interval", "-time", "-timeout", "-duration"]) => Type::Duration,
            _ if ["log-outputs", "cipher-suites"].contains(&flag) => Type::List,
            _ => Type::Text,
        }
    }
}

/// Reads a duration in Go's syntax, such as `1h30m`. `None` if it is malformed or negative.
pub fn go_duration(text: &str) -> Option<Duration> {
    let nanos = detcd_config::value::parse_duration(text).ok()?;
    Some(Duration::from_nanos(nanos.try_into().ok()?))
}

/// Reads an integer in Go's syntax, such as `0x10` or `1_000`. `None` if it is malformed.
pub fn go_integer(text: &str) -> Option<i128> {
    let signed = detcd_config::value::parse_int(text).map(i128::from);
    signed.or_else(|_| detcd_config::value::parse_uint(text).map(i128::from)).ok()
}

/// Reads a Boolean in Go's syntax, such as `true`, `T` or `0`. `None` if it is malformed.
pub fn go_bool(text: &str) -> Option<bool> {
    detcd_config::value::parse_bool(text)
}

/// A flag's value as a configuration file must have it. A malformed value stays a string.
pub fn key_value(flag: &str, value: &str) -> Value {
    let typed = match Type::of(flag) {
        Type::Switch => go_bool(value).map(Value::from),
        Type::Number => go_integer(value).and_then(|number| number.to_string().parse().ok()),
        Type::Duration => go_duration(value).map(|time| (time.as_nanos() as u64).into()),
        Type::List => Some(value.split(',').collect()),
        Type::Text => None,
    };
    typed.unwrap_or_else(|| value.into())
}

#[cfg(test)]
mod tests {
    use detcd_config::flags::TABLE;
    use detcd_config::value::ValueKind;
    use serde_json::json;

    use super::*;

    /// detcd's table is compared with each release of etcd.
    #[test]
    fn the_switches_and_durations_are_those_of_detcd() {
        // detcd gives no type to the flags that it ignores.
        for flag in TABLE.iter().filter(|flag| flag.kind != ValueKind::Ignored) {
            let own = Type::of(flag.name);
            assert_eq!(own == Type::Switch, flag.kind == ValueKind::Bool, "{}", flag.name);
            assert_eq!(own == Type::Duration, flag.kind == ValueKind::Duration, "{}", flag.name);
        }
    }

    #[test]
    fn a_key_gets_the_type_of_its_flag() {
        for (flag, value, expected) in [
            ("pre-vote", "T", json!(true)),
            ("max-wals", "0x10", json!(16)),
            ("max-wals", "many", json!("many")),
            ("corrupt-check-time", "1s", json!(1_000_000_000)),
            ("log-outputs", "a,b", json!(["a", "b"])),
            ("auto-compaction-retention", "1", json!("1")),
        ] {
            assert_eq!(key_value(flag, value), expected, "{flag}");
        }
    }
}
