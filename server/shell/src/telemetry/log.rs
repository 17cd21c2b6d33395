//! The process's log: lines of JSON as etcd writes them (contract-cluster.md, section 9.4).

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};

use detcd::config::flags::Settings;
use detcd::config::quote::quote;
use detcd::config::rotation::{Rotation, RotationError};
use detcd::report::{Level, LogLine};
use detcd::storage::disk::go_error_text;
use serde_json::Value;

use crate::clock;
use crate::telemetry::rotation::RotatedFile;

/// Why the log that the flags configure cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenLogError {
    #[error(transparent)]
    Rotation(#[from] RotationError),
    #[error("open sink {}: open {path}: {}", quote(.sink), go_error_text(.error))]
    Sink { sink: String, path: String, error: std::io::Error },
}

/// A log destination.
#[derive(Debug)]
enum Output {
    Stderr,
    Stdout,
    File(File),
    Rotated(Box<RotatedFile>),
}

impl Output {
    /// Opens one of `--log-outputs`.
    fn open(sink: &str, rotation: Option<Rotation>) -> Result<Output, OpenLogError> {
        match sink {
            "stdout" => Ok(Output::Stdout),
            // The journal's protocol is not implemented. systemd records standard error there.
            "default" | "stderr" | "systemd/journal" => Ok(Output::Stderr),
            _ => {
                let url = sink.strip_prefix("file://localhost").or(sink.strip_prefix("file://"));
                let path = url.unwrap_or(sink);
                Output::file(path, rotation).map_err(|error| OpenLogError::Sink {
                    sink: sink.to_owned(),
                    path: path.to_owned(),
                    error,
                })
            }
        }
    }

    fn file(path: &str, rotation: Option<Rotation>) -> io::Result<Output> {
        Ok(match rotation {
            Some(rotation) => {
                Output::Rotated(Box::new(RotatedFile::open(path.as_ref(), rotation)?))
            }
            None => Output::File(OpenOptions::new().create(true).append(true).open(path)?),
        })
    }
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Human-readable columns.
    Console,
}

/// Writes each line at or above a minimum level to all outputs, and ignores failures to write.
#[derive(Debug)]
pub struct Log {
    format: LogFormat,
    outputs: Vec<Output>,
    min_level: Level,
}

impl Log {
    /// A log on standard error.
    pub fn new(format: LogFormat) -> Log {
        Log { format, outputs: vec![Output::Stderr], min_level: Level::Info }
    }

    /// Opens the log that the flags configure. Error messages match etcd's.
    ///
    /// # Errors
    ///
    /// If the rotation settings are invalid, or an output file cannot be opened.
    pub fn of(flags: &Settings) -> Result<Log, OpenLogError> {
        let rotation = if flags.is_on("enable-log-rotation") {
            Some(Rotation::parse(flags.text("log-rotation-config-json"))?)
        } else {
            None
        };
        // The flags are verified by now, so any other level or format is the default or empty.
        let min_level = match &*flags.text("log-level").to_ascii_lowercase() {
            "debug" => Level::Debug,
            "warn" | "warning" => Level::Warn,
            "error" => Level::Error,
            "fatal" | "panic" | "dpanic" => Level::Fatal,
            _ => Level::Info,
        };
        let is_console = flags.text("log-format") == "console";
        let format = if is_console { LogFormat::Console } else { LogFormat::Json };
        // A configuration file may list an output twice.
        let sinks: BTreeSet<&String> = flags.list("log-outputs").iter().collect();
        let outputs =
            sinks.into_iter().map(|sink| Output::open(sink, rotation)).collect::<Result<_, _>>()?;
        Ok(Log { format, outputs, min_level })
    }

    /// Writes several lines.
    pub fn write_all(&mut self, lines: &[LogLine]) {
        for line in lines {
            self.write(line);
        }
    }

    /// Writes a line.
    pub fn write(&mut self, line: &LogLine) {
        if line.level < self.min_level {
            return;
        }
        let text = match self.format {
            LogFormat::Json => json(line, &clock::timestamp()),
            LogFormat::Console => console(line, &clock::timestamp()),
        };
        for output in &mut self.outputs {
            // There is nowhere to report a logging failure.
            let _ = match output {
                Output::Stderr => io::stderr().write_all(text.as_bytes()),
                Output::Stdout => io::stdout().write_all(text.as_bytes()),
                Output::File(file) => file.write_all(text.as_bytes()),
                Output::Rotated(file) => file.write(text.as_bytes()),
            };
        }
    }
}

fn level_name(line: &LogLine) -> &'static str {
    match line.level {
        Level::Debug => "debug",
        Level::Info => "info",
        Level::Warn => "warn",
        Level::Error => "error",
        Level::Fatal => "fatal",
    }
}

fn json(line: &LogLine, timestamp: &str) -> String {
    let level = level_name(line);
    let message = Value::from(line.message.as_str());
    let fields = fields(line);
    let comma = if fields.is_empty() { "" } else { "," };
    let head = format!(r#""level":"{level}","ts":"{timestamp}","caller":"{}""#, line.caller);
    format!(r#"{{{head},"msg":{message}{comma}{fields}}}"#) + "\n"
}

/// Tab-separated columns, with the fields last.
fn console(line: &LogLine, timestamp: &str) -> String {
    let text = format!("{timestamp}\t{}\t{}\t{}", level_name(line), line.caller, line.message);
    match fields(line) {
        fields if fields.is_empty() => text + "\n",
        fields => format!("{text}\t{{{fields}}}\n"),
    }
}

/// The fields as the members of a JSON object, without the braces.
fn fields(line: &LogLine) -> String {
    let field = |(name, value): &(&str, String)| {
        format!("{}:{}", Value::from(*name), infer_value(name, value))
    };
    line.fields.iter().map(field).collect::<Vec<_>>().join(",")
}

/// Infers JSON numbers, booleans and lists, because a `LogLine` has only text and etcd's log has
/// typed fields. This is a guess from the field's name and text: digits stay a string if the name
/// ends like that of an identifier, or if they have a leading zero.
fn infer_value(name: &str, value: &str) -> Value {
    let is_identifier = ["id", "from", "to", "leader", "member", "name", "key", "version"]
        .iter()
        .any(|end| name.ends_with(end));
    match value {
        "true" => true.into(),
        "false" => false.into(),
        _ if value.starts_with('[') => serde_json::from_str(value).unwrap_or_else(|_| value.into()),
        _ if is_identifier || (value.starts_with('0') && value.len() > 1) => value.into(),
        _ => value.parse::<i64>().map_or_else(|_| value.into(), Value::from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_json_with_etcds_keys_in_etcds_order() {
        let (line, number) = (LogLine::warn("a \"line\""), line!());
        let line = line
            .with("local-member-id", "8211")
            .with("raft-term", "7")
            .with("took", "10ms")
            .with("urls", "[\"http://a:1\"]")
            .with("member-initialized", "false");
        assert_eq!(
            json(&line, "2026-01-02T03:04:05.000006Z").replace(&format!(".rs:{number}"), ".rs:N"),
            concat!(
                r#"{"level":"warn","ts":"2026-01-02T03:04:05.000006Z","#,
                r#""caller":"telemetry/log.rs:N","msg":"a \"line\"","#,
                r#""local-member-id":"8211","raft-term":7,"took":"10ms","#,
                r#""urls":["http://a:1"],"member-initialized":false}"#,
                "\n"
            )
        );
    }
}
