//! The server's command line. Turns flags into a member's configuration, or into the message and
//! exit code with which etcd would fail.
//!
//! Environment variables and the configuration file are other sources of the same settings.
//! Source: contract-cluster.md, sections 1.1 to 1.4.

mod arguments;
mod derived;
mod environment;
mod features;
mod file;
mod keys;
mod member;
mod settings;
mod start;
mod startup;
mod table;
#[cfg(test)]
mod tests;
mod tracing;
mod unserved;
mod verify;
mod warnings;

use std::net::IpAddr;

use thiserror::Error;

pub use arguments::{Command, parse_arguments};
pub use file::parse_file;
pub use keys::{Effect, Key, Shape, file_keys};
pub use settings::{Settings, find};
pub use table::{Flag, TABLE};
pub use tracing::Tracing;
pub use warnings::warnings;

use self::derived::Derived;
use self::verify::verify;
use super::quote::quote;
use super::value::{self, Value, ValueKind};
use super::{CompatVersion, Config};
use crate::report::{Level, LogLine};

/// A configuration error that prevents the server from starting.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{text}")]
pub struct ConfigError {
    /// The process's exit code.
    pub exit_code: u8,
    /// etcd's error message.
    pub text: String,
    stage: FlagStage,
    /// Log fields that name the configuration file and its keys.
    origin: Vec<(&'static str, String)>,
}

/// Finds the host's address on its default route. It is called only if the address is needed.
pub type DefaultHost = fn() -> Option<IpAddr>;

/// Where etcd fails, which determines its log lines and its exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FlagStage {
    /// Go's `flag` package rejects the command line.
    Parse,
    /// etcd's validation of the settings fails.
    Verify,
    /// Like `Verify`, for missing advertised client URLs. etcd logs a second line about them.
    Unadvertised,
    /// etcd panics on the setting.
    Panic,
    /// etcd fails only when it starts listening.
    Start,
    /// A flag is also set in the environment; the error's text is the variable's name.
    Shadowed,
}

/// A plain message is a failure of etcd's validation.
impl<T: Into<String>> From<T> for ConfigError {
    fn from(text: T) -> ConfigError {
        ConfigError::new(FlagStage::Verify, text.into())
    }
}

impl ConfigError {
    fn new(stage: FlagStage, text: String) -> ConfigError {
        // Go exits with 2 for a bad command line and for a panic.
        let exit_code = if matches!(stage, FlagStage::Parse | FlagStage::Panic) { 2 } else { 1 };
        ConfigError { exit_code, text, stage, origin: Vec::new() }
    }

    /// A configuration file that cannot be read.
    pub fn unreadable(path: &str, text: String) -> ConfigError {
        ConfigError::from(text).in_file(path, &[])
    }

    fn in_file(mut self, path: &str, keys: &[&str]) -> ConfigError {
        // The error is logged with the file and its keys, but keeps the exit code of the panic.
        if self.stage == FlagStage::Panic {
            self.stage = FlagStage::Verify;
        }
        self.origin.push(("path", path.to_owned()));
        if !keys.is_empty() {
            self.origin.push(("keys", keys.join(", ")));
        }
        self
    }

    /// The lines to log. There are none for a command line that cannot be parsed, or on which etcd
    /// panics: the caller prints `text` to standard error instead.
    pub fn lines(&self) -> Vec<LogLine> {
        let line = |level, text| {
            let mut line = LogLine::new(level, text).with("error", &self.text);
            line.fields.extend(self.origin.clone());
            line
        };
        let unverified = line(Level::Warn, "failed to verify flags");
        match self.stage {
            FlagStage::Parse | FlagStage::Panic => Vec::new(),
            FlagStage::Shadowed => {
                let text = "conflicting environment variable is shadowed by corresponding \
                            command-line flag (either unset environment variable or disable flag))";
                let line = LogLine::fatal(text);
                vec![line.with("environment-variable", &self.text)]
            }
            FlagStage::Start => vec![line(Level::Fatal, "discovery failed")],
            FlagStage::Verify => vec![unverified],
            FlagStage::Unadvertised => {
                vec![unverified, line(Level::Warn, "advertise client URLs are not set")]
            }
        }
    }
}

/// Builds the configuration from (name, value) pairs. Names have no leading dashes, and a bare
/// boolean flag has the value `true`.
///
/// # Errors
///
/// If a flag is unknown to the chosen etcd version, a value is invalid, or flags conflict.
pub fn parse(flags: &[(String, String)]) -> Result<Config, ConfigError> {
    parse_on(flags, || None)
}

/// Like `parse`, on a host that may have a default route.
///
/// # Errors
///
/// If a flag is unknown to the chosen etcd version, a value is invalid, or flags conflict.
pub fn parse_on(
    flags: &[(String, String)],
    default_host: DefaultHost,
) -> Result<Config, ConfigError> {
    let compat = compat_version(flags)?;
    let settings = read_all(flags, compat)?;
    if compat > CompatVersion::V3_5 && settings.text("discovery-fallback") == "proxy" {
        let text = "v2 proxy is deprecated, and --discovery-fallback can't be configured as \
                    \"proxy\"";
        return Err(text.into());
    }
    let derived = Derived::of_flags(&settings);
    configure(settings, derived, default_host)
}

/// Parses the values of flags. The first invalid one is the error.
fn read_all(flags: &[(String, String)], compat: CompatVersion) -> Result<Settings, ConfigError> {
    let mut settings = Settings::defaults(compat);
    for (name, text) in flags {
        read_flag(name, text, &mut settings)
            .map_err(|text| ConfigError::new(FlagStage::Parse, text))?;
    }
    Ok(settings)
}

/// Verifies settings of any source and builds the configuration.
fn configure(
    mut settings: Settings,
    mut derived: Derived,
    default_host: DefaultHost,
) -> Result<Config, ConfigError> {
    settings.apply_experimental_flags()?;
    if settings.compat > CompatVersion::V3_5 {
        settings.store("feature-gates", Value::Text(settings.gates_text()));
    }
    verify(&settings, &derived)?;
    derived.fill_in(&settings, default_host);
    start::clear_unused_certificates(&mut settings);
    let compaction = start::check_and_parse_compaction(&settings)
        .map_err(|text| ConfigError::new(FlagStage::Start, text))?;
    Ok(member::config(settings, derived, compaction))
}

/// The etcd version whose flags apply. The last `compat-version` wins.
fn compat_version(flags: &[(String, String)]) -> Result<CompatVersion, ConfigError> {
    let Some((name, text)) = flags.iter().rfind(|(name, _)| name == "compat-version") else {
        return Ok(CompatVersion::NEWEST);
    };
    CompatVersion::from_name(text).ok_or_else(|| {
        ConfigError::new(
            FlagStage::Parse,
            invalid_value_message(name, ValueKind::Text, text, "invalid value"),
        )
    })
}

/// Parses and stores a flag by its name. The error is the whole message of Go's `flag` package.
fn read_flag(name: &str, text: &str, settings: &mut Settings) -> Result<(), String> {
    let flag = find(name, settings.compat);
    let flag = flag.ok_or_else(|| format!("flag provided but not defined: -{name}"))?;
    store_flag(flag, text, settings)
        .map_err(|cause| invalid_value_message(name, flag.kind, text, &cause))
}

/// Parses and stores a flag's value. The error is only the cause, without the flag's name.
fn store_flag(flag: &Flag, text: &str, settings: &mut Settings) -> Result<(), String> {
    // `main` converts arguments and variables lossily, so U+FFFD marks bytes that were not UTF-8.
    // A value that really contains U+FFFD looks the same, and is refused too.
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return Err("not UTF-8".to_owned());
    }
    let is_listed = |name| settings.list(name).iter().any(|url| url == text);
    let value = match flag.kind {
        ValueKind::Gates => {
            settings.set_gates(text)?;
            Some(Value::Text(settings.gates_text()))
        }
        // As in etcd, a new value replaces the list, unless it is a single URL that the list
        // already contains.
        ValueKind::Urls | ValueKind::UrlsOrAll if is_listed(flag.name) => None,
        kind => value::parse(kind, text).map_err(|error| error.to_string())?,
    };
    if let Some(value) = value {
        settings.store(flag.name, value);
    }
    settings.mark_explicit(flag.name);
    Ok(())
}

/// The message of Go's `flag` package for an invalid value.
fn invalid_value_message(name: &str, kind: ValueKind, text: &str, cause: &str) -> String {
    let text = quote(text);
    if kind == ValueKind::Bool {
        return format!("invalid boolean value {text} for -{name}: {cause}");
    }
    format!("invalid value {text} for flag -{name}: {cause}")
}
