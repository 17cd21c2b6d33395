//! Parses arguments like Go's `flag` package: `-x v`, `-x=v`, `--x v`, `--x=v`, and booleans
//! without a value. Parsing stops at the first non-flag argument or at `--`. Source:
//! contract-cluster.md, section 1.1.

use super::environment::add_from_environment;
use super::{ConfigError, DefaultHost, FlagStage, find, parse_on, read_all};
use crate::quote::quote;
use crate::report::LogLine;
use crate::{CompatVersion, Config};

/// The action that a command line requests.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Run the server.
    Serve(Box<Config>),
    /// Run the server with the configuration file at this path, which replaces all other settings.
    File(String, CompatVersion),
    /// Print the usage to standard output.
    Help,
    /// Print the version, as this etcd version would.
    Version(CompatVersion),
}

/// Parses the arguments after the program name, and the environment. Messages about the
/// environment are appended to `lines`.
///
/// # Errors
///
/// At the first unknown flag, invalid value or stray word, or if flags conflict with each other or
/// with the environment.
pub fn parse_arguments(
    arguments: &[String],
    environment: &[(String, String)],
    default_host: DefaultHost,
    lines: &mut Vec<LogLine>,
) -> Result<Command, ConfigError> {
    let compat = requested_version(arguments, environment);
    let mut pairs = Vec::new();
    let ending = take_flags(arguments, compat, &mut pairs);
    // An invalid value takes precedence over whatever later arguments ask for or get wrong.
    read_all(&pairs, compat)?;
    let left_over = match ending.map_err(|text| ConfigError::new(FlagStage::Parse, text))? {
        Ending::Help => return Ok(Command::Help),
        Ending::Rest(rest) => rest.first(),
    };
    if let Some(word) = left_over {
        let word = if compat == CompatVersion::V3_5 { format!("'{word}'") } else { quote(word) };
        return Err(format!("{word} is not a valid flag").into());
    }
    let version = pairs.iter().rfind(|(name, _)| name == "version");
    if version.is_some_and(|(_, value)| crate::value::parse_bool(value) == Some(true)) {
        return Ok(Command::Version(compat));
    }
    let file = last(&pairs, "config-file").or_else(|| last(environment, "ETCD_CONFIG_FILE"));
    if let Some(file) = file {
        // Of the environment, only this variable applies to a file, and so only it is checked.
        let variable = environment.iter().filter(|(name, _)| name == "ETCD_COMPAT_VERSION");
        add_from_environment(&Vec::from_iter(variable.cloned()), compat, &mut pairs, lines)?;
        return Ok(Command::File(file, compat));
    }
    add_from_environment(environment, compat, &mut pairs, lines)?;
    // `parse_on` reads the version from the flags, and must use the one that was used above.
    pairs.push(("compat-version".to_owned(), compat.name().to_owned()));
    parse_on(&pairs, default_host).map(|config| Command::Serve(Box::new(config)))
}

/// The last value of a flag or variable, unless it is empty.
fn last(pairs: &[(String, String)], sought: &str) -> Option<String> {
    let last = pairs.iter().rfind(|(name, _)| name == sought);
    last.map(|(_, value)| value.clone()).filter(|value| !value.is_empty())
}

/// Why the reading of flags has stopped.
enum Ending<'a> {
    Help,
    /// The flags have ended, and these arguments remain.
    Rest(&'a [String]),
}

/// Appends the name and value of each flag to `pairs`, without parsing the value. The error is the
/// message of Go's `flag` package, and leaves the earlier flags in `pairs`.
fn take_flags<'a>(
    mut arguments: &'a [String],
    compat: CompatVersion,
    pairs: &mut Vec<(String, String)>,
) -> Result<Ending<'a>, String> {
    while let [word, later @ ..] = arguments
        && let Some(rest) = word.strip_prefix('-').filter(|rest| !rest.is_empty())
    {
        arguments = later;
        let rest = rest.strip_prefix('-').unwrap_or(rest);
        // The word is `--`, which ends the flags.
        if rest.is_empty() {
            break;
        }
        if rest.starts_with(['-', '=']) {
            return Err(format!("bad flag syntax: {word}"));
        }
        let (name, value) = match rest.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (rest, None),
        };
        let Some(flag) = find(name, compat) else {
            return match name {
                "help" | "h" => Ok(Ending::Help),
                _ => Err(format!("flag provided but not defined: -{name}")),
            };
        };
        let value = match (value, later) {
            (Some(value), _) => value,
            _ if flag.kind.is_bool() => "true",
            (None, [value, after_value @ ..]) => {
                arguments = after_value;
                value
            }
            (None, []) => return Err(format!("flag needs an argument: -{name}")),
        };
        pairs.push((name.to_owned(), value.to_owned()));
    }
    Ok(Ending::Rest(arguments))
}

/// Scans for `--compat-version` or its variable, which determines the set of valid flags. Without
/// that set, the scan cannot tell flags from values, so a value that looks like this flag counts.
fn requested_version(arguments: &[String], environment: &[(String, String)]) -> CompatVersion {
    let mut requested = last(environment, "ETCD_COMPAT_VERSION");
    for (at, word) in arguments.iter().enumerate().filter(|(_, word)| word.starts_with('-')) {
        let value = match word.trim_start_matches('-').strip_prefix("compat-version") {
            Some("") => arguments.get(at + 1).cloned(),
            Some(value) => value.strip_prefix('=').map(str::to_owned),
            None => None,
        };
        requested = value.or(requested);
    }
    // An invalid version is reported later, in argument order.
    requested.as_deref().and_then(CompatVersion::from_name).unwrap_or(CompatVersion::NEWEST)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(line: &str) -> Result<Command, ConfigError> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        parse_arguments(&words, &[], || None, &mut Vec::new())
    }

    #[test]
    fn all_go_flag_syntaxes_are_accepted() {
        let Ok(Command::Serve(config)) =
            with("-name a --data-dir=d --pre-vote=false -force-new-cluster --max-wals 3 --")
        else {
            panic!("it is a good command line");
        };
        assert_eq!((config.name.as_str(), config.data_dir.as_str()), ("a", "d"));
        assert!(!config.pre_vote && config.force_new_cluster);
        assert_eq!(config.max_wals, 3);
    }

    #[test]
    fn the_first_command_line_error_is_reported() {
        for (line, exit_code, text) in [
            ("--foo", 2, "flag provided but not defined: -foo"),
            ("--name", 2, "flag needs an argument: -name"),
            ("---name=a", 2, "bad flag syntax: ---name=a"),
            ("--=a", 2, "bad flag syntax: --=a"),
            ("--max-wals=x --foo", 2, "invalid value \"x\" for flag -max-wals: parse error"),
            (
                "--compat-version 9",
                2,
                "invalid value \"9\" for flag -compat-version: invalid value",
            ),
            ("arg", 1, "\"arg\" is not a valid flag"),
            ("--pre-vote false", 1, "\"false\" is not a valid flag"),
            ("--compat-version 3.5 -- arg", 1, "'arg' is not a valid flag"),
            ("--version - --foo", 1, "\"-\" is not a valid flag"),
            ("--compat-version=3.7 --discovery x", 2, "flag provided but not defined: -discovery"),
        ] {
            let error = with(line).unwrap_err();
            assert_eq!((error.exit_code, error.text.as_str()), (exit_code, text), "{line}");
        }
    }

    #[test]
    fn help_and_version_flags_are_recognized() {
        assert_eq!(with("-h --foo"), Ok(Command::Help));
        assert_eq!(with("--name a --help"), Ok(Command::Help));
        assert_eq!(with("--version"), Ok(Command::Version(CompatVersion::NEWEST)));
        let old = with("--version --heartbeat-interval=0 --compat-version 3.5");
        assert_eq!(old, Ok(Command::Version(CompatVersion::V3_5)));
    }
}
