//! The options that several commands share. Each has one definition, and so one meaning.

mod campaign;
pub mod disks;
mod endpoints;
mod world;

use std::ffi::OsStr;
use std::time::Duration;

use clap::Args;
use detsim::language::value::{Value, ValueType, duration};
use detsim_campaign::Usage;

pub use self::campaign::{
    CampaignArgs, DemandArgs, FormatArgs, ReportArgs, StrictArgs, WorkerArgs,
};
pub use self::endpoints::{EndpointArgs, own_command};
pub use self::world::{AcceptArgs, FileArgs, WorldArgs};

/// Options as the command line has them by default, given the arguments that it requires.
pub fn defaults<T: Args>(required: &[&OsStr]) -> T {
    let command = T::augment_args(clap::Command::new("defaults").no_binary_name(true));
    let matches = command.try_get_matches_from(required).expect("nothing else is required");
    T::from_arg_matches(&matches).expect("the defaults are valid")
}

/// The parser of an option whose value is written as in a scenario.
pub fn value(kind: ValueType) -> impl Fn(&str) -> Result<Value, String> + Clone {
    move |text| {
        kind.read(text).ok_or_else(|| format!("expected {}, found `{text}`", kind.describe()))
    }
}

/// Parses a percentage, and returns it in parts of 10,000.
pub fn share(text: &str) -> Result<u32, Usage> {
    match ValueType::Percent.read(text) {
        Some(Value::Percent(rate)) => Ok(rate),
        _ => Err(Usage(format!("expected a percentage like `1%`, found `{text}`"))),
    }
}

/// Parses a nonzero duration, real or simulated: `10m`, `90s`, `8m30s`.
///
/// # Errors
///
/// If it is anything else.
pub fn time(text: &str) -> Result<Duration, Usage> {
    let mut parts: Vec<String> = Vec::new();
    for letter in text.chars() {
        let begins = letter.is_ascii_digit()
            && parts.last().is_none_or(|it| it.ends_with(|last: char| last.is_ascii_alphabetic()));
        match parts.last_mut() {
            Some(part) if !begins => part.push(letter),
            _ => parts.push(letter.to_string()),
        }
    }
    let read = parts.iter().map(|part| duration(part)).sum::<Option<Duration>>();
    let read = read.filter(|time| !time.is_zero());
    read.ok_or_else(|| Usage(format!("expected a time like `10m` or `8m30s`, found `{text}`")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_may_have_several_parts() {
        assert_eq!(time("8m30s"), Ok(Duration::from_secs(510)));
        assert_eq!(time("1.5s"), Ok(Duration::from_millis(1_500)));
        for wrong in ["", "8", "m", "8m30", "0s", "8 m"] {
            assert!(time(wrong).is_err(), "{wrong}");
        }
    }
}
