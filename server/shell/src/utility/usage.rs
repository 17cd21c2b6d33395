//! Usage errors with the texts and exit codes of `etcdutl`, which scripts depend on.

use std::error::Error as _;

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use detcd::backup::BackupError;
use detcd::config::value::{self, NumberError};

/// The exit codes of `etcdutl`.
const EXIT_ERROR: u8 = 1;
pub const EXIT_BAD_FEATURE: u8 = 4;
const EXIT_BAD_ARGUMENTS: u8 = 128;

/// An error message and its exit code.
pub struct Failure {
    pub code: u8,
    pub message: String,
}

impl Failure {
    pub fn new(code: u8, message: impl Into<String>) -> Failure {
        Failure { code, message: message.into() }
    }
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Failure {
        Failure::new(error.exit_code(), error.to_string())
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        // Each kind of error has only some of the context, and its message uses no other.
        let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
        let argument = context(ContextKind::InvalidArg);
        let value = context(ContextKind::InvalidValue);
        let flag = flag_name(&argument);
        let message = match (error.kind(), error.get(ContextKind::InvalidArg)) {
            (ErrorKind::InvalidSubcommand, _) => {
                let command = context(ContextKind::InvalidSubcommand);
                format!("unknown command {command:?} for \"detcdutl\"")
            }
            (ErrorKind::UnknownArgument, _) => match flag.strip_prefix('-') {
                Some(long) if long.starts_with('-') => format!("unknown flag: {flag}"),
                Some(short) => format!("unknown shorthand flag: '{short}' in {flag}"),
                None => format!("unexpected argument {argument:?}"),
            },
            (ErrorKind::MissingRequiredArgument, Some(ContextValue::Strings(flags))) => {
                let names = flags.iter().map(|flag| flag_name(flag).trim_start_matches('-'));
                format!("required flag(s) \"{}\" not set", names.collect::<Vec<_>>().join("\", \""))
            }
            (ErrorKind::InvalidValue, _) if value.is_empty() => {
                format!("flag needs an argument: {flag}")
            }
            // The only positional argument that clap validates is the shell of `completion`.
            (ErrorKind::InvalidValue, _) if !flag.starts_with('-') => {
                format!("invalid argument {value:?} for \"detcdutl completion\"")
            }
            (kind, _) => {
                let cause = error.source().map_or_else(|| kind.to_string(), ToString::to_string);
                format!("invalid argument {value:?} for {flag:?} flag: {cause}")
            }
        };
        Failure::new(EXIT_ERROR, message)
    }
}

/// Extracts the flag from clap's usage text, such as `--rev <REV>` or `--force[=<FORCE>]`.
fn flag_name(usage: &str) -> &str {
    usage.split([' ', '[']).next().unwrap_or(usage)
}

/// The argument of a command that takes exactly one.
///
/// # Errors
///
/// If there is no argument, or more than one.
pub fn only<T>(arguments: &[T]) -> Result<&T, Failure> {
    match arguments {
        [argument] => Ok(argument),
        _ => {
            Err(Failure::new(EXIT_ERROR, format!("accepts 1 arg(s), received {}", arguments.len())))
        }
    }
}

/// Like `only`, for the `snapshot` commands, which have their own message and exit code.
///
/// # Errors
///
/// If there is no argument, or more than one.
pub fn snapshot_file<'a>(command: &str, files: &'a [String]) -> Result<&'a String, Failure> {
    only(files).map_err(|_| {
        Failure::new(
            EXIT_BAD_ARGUMENTS,
            format!("snapshot {command} requires exactly one argument"),
        )
    })
}

/// A signed number, as Go reads it.
///
/// # Errors
///
/// If the text is not such a number, or does not fit into 64 bits.
pub fn signed(text: &str) -> Result<i64, Unparsable> {
    value::parse_int(text).map_err(|error| unparsable("ParseInt", text, error))
}

/// An unsigned number, as Go reads it.
///
/// # Errors
///
/// If the text is not such a number, or does not fit into 64 bits.
pub fn unsigned(text: &str) -> Result<u64, Unparsable> {
    value::parse_uint(text).map_err(|error| unparsable("ParseUint", text, error))
}

/// A boolean, as Go reads it.
///
/// # Errors
///
/// If the text is none of Go's spellings of true and false.
pub fn boolean(text: &str) -> Result<bool, Unparsable> {
    value::parse_bool(text).ok_or_else(|| unparsable("ParseBool", text, NumberError::Syntax))
}

/// A flag value that cannot be parsed. The message matches that of Go's `strconv`.
#[derive(Debug, thiserror::Error)]
#[error("strconv.{function}: parsing {text:?}: {cause}")]
pub struct Unparsable {
    function: &'static str,
    text: String,
    cause: &'static str,
}

fn unparsable(function: &'static str, text: &str, error: NumberError) -> Unparsable {
    Unparsable { function, text: text.to_owned(), cause: error.long() }
}
