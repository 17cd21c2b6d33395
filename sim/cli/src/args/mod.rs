//! The options that several commands share. Each is defined once, so that it means the same in
//! every command.

mod endpoints;
mod job;
mod world;

use std::time::Duration;

use detsim::language::limits::TIME_MAX;
use detsim::language::value::{Value, ValueType, duration, show_duration};
use detsim_jobs::engine::{Context, Usage};

pub use self::endpoints::{EndpointArgs, own_command};
pub use self::job::{CriteriaArgs, FormatArgs, JobArgs, ReportArgs, ShrinkArgs, WorkerArgs};
pub use self::world::{DiskArgs, HardwareArgs, WorldArgs};

/// A group of options that sets a part of a job's context.
pub trait Configure {
    /// Applies the options to `context`. Fails if a value is wrong, or names a file that cannot be
    /// read.
    fn configure(&self, context: &mut Context) -> Result<(), Usage>;
}

/// Returns a copy of the program's context with these groups of options applied.
pub fn configured(program: &Context, groups: &[&dyn Configure]) -> Result<Context, Usage> {
    let mut context = program.clone();
    groups.iter().try_for_each(|group| group.configure(&mut context))?;
    Ok(context)
}

/// Like [`configured`], for a command whose JSON is one document, without a line for each run.
pub fn configured_for_document(
    program: &Context,
    groups: &[&dyn Configure],
) -> Result<Context, Usage> {
    let mut context = configured(program, groups)?;
    if context.monitor.wants_runs() {
        context.monitor = &crate::console::Console::Json;
    }
    Ok(context)
}

/// Parses a duration that may be zero.
pub fn time_or_zero(text: &str) -> Result<Duration, Usage> {
    if duration(text) == Some(Duration::ZERO) { Ok(Duration::ZERO) } else { time(text) }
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
/// If the text is not a duration, or the duration is zero or past the limit.
pub fn time(text: &str) -> Result<Duration, Usage> {
    if duration(text).is_some_and(|time| time > TIME_MAX) {
        return Err(Usage(format!("`{text}` is past the limit of {}", show_duration(TIME_MAX))));
    }
    let read = duration(text).filter(|time| !time.is_zero());
    read.ok_or_else(|| {
        Usage(format!("expected a time like `2ms`, `90s` or `8m30s`, found `{text}`"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_may_have_several_parts() {
        assert_eq!(time("8m30s"), Ok(Duration::from_secs(510)));
        assert_eq!(time("1.5s"), Ok(Duration::from_millis(1_500)));
        for wrong in ["", "8", "m", "8m30", "0s", "8 M", "401d"] {
            assert!(time(wrong).is_err(), "{wrong}");
        }
    }
}
