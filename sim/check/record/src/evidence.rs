//! Debugging material from a run: the members' logs and, for real servers, their versions and
//! files. No verdict depends on it.

use std::borrow::Cow;
use std::fmt::{self, Write};
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{MemberIndex, MemberName, RaftState, Suspect, Time};

/// The most lines of one member that a record holds; the oldest are dropped.
pub const LOG_LINES_MAX: usize = 20_000;

/// The members' logs, versions and files, kept for debugging.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Evidence {
    /// The real servers that ran, in the order of their members: `etcd 3.6.18`, `detcd 0.1.0`.
    /// Empty in the loop world.
    pub servers: Vec<String>,
    /// The logs, by member index. Empty for an imported history.
    pub logs: Vec<MemberLog>,
    /// The Raft roles that real servers logged, in order. Logs do not show the vote, the cluster or
    /// any index, so those fields are 0.
    pub roles: Vec<RaftState>,
    /// The stalls of threads in etcd's own code, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stalls: Vec<ThreadStall>,
    /// The functions that most probably cause the failure, if it was compared with a base.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub suspects: Vec<Suspect>,
    /// The goroutines of sandboxed programs at the time of the primary finding, if that is a
    /// violation of liveness. They are ordered by host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub goroutines: Vec<Goroutines>,
    /// How many files of the real machine sandboxed applications have read, and a hash of their
    /// contents: `12 sha256=9f86d081884c7d65`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<String>,
    /// The real servers' whole logs and data directories, and the snapshots that were saved.
    #[serde(skip)]
    pub directory: Option<Directory>,
}

impl Evidence {
    /// Adds the log of the next member, and those of its servers that are not listed yet.
    pub fn add_log(&mut self, log: MemberLog) {
        for server in &log.servers {
            if !self.servers.contains(server) {
                self.servers.push(server.clone());
            }
        }
        self.logs.push(log);
    }
}

/// A stall of one thread of a sandboxed server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ThreadStall {
    /// When it began.
    pub at: Time,
    /// When the thread could go on.
    pub until: Time,
    /// The nearest line of etcd's source: `mvcc/kvstore.go:212`.
    pub place: String,
    /// The function that has the line's code: `mvcc.(*store).Compact`.
    #[serde(default)]
    pub function: String,
}

/// The goroutines of one process that have the same state and the same stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Goroutines {
    /// The name of the process's host.
    pub host: String,
    /// The number of such goroutines.
    pub count: u64,
    /// Their state, as Go's runtime names it: `sync.Mutex.Lock`, `syscall`.
    pub state: String,
    /// Each frame's function and its `file:line`, the innermost first.
    pub frames: Vec<(String, String)>,
    /// The frame that best shows what the goroutines wait for: `wal.(*WAL).sync wal.go:843`.
    pub place: String,
}

/// A directory on this machine. If it is temporary, it is removed with the last clone.
#[derive(Clone)]
pub struct Directory(pub Arc<dyn AsRef<Path> + Send + Sync>);

/// One member's log, over all its processes and the tools that worked on its data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberLog {
    /// The real servers that ran as this member, in the order of their first start.
    pub servers: Vec<String>,
    /// How many older lines were dropped for `LOG_LINES_MAX`.
    pub dropped: u64,
    /// The lines, in the order of time.
    pub lines: Vec<LogEvent>,
}

/// One line of a member's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEvent {
    /// When it was written, on the run's clock, which no clock fault affects.
    pub at: Time,
    /// etcd's `level`.
    pub level: LogLevel,
    /// etcd's `msg`, or the whole line if it is not JSON.
    pub message: String,
    /// The other fields. Lists and objects are JSON text.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<(Cow<'static, str>, String)>,
}

/// The severity of a log line. `Fatal` includes panics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs)]
pub enum LogLevel {
    Debug,
    Info,
    Warn,
    Error,
    Fatal,
}

/// The directory that holds the members' files of the run whose report is `html_report`.
pub fn members_directory(html_report: &str) -> String {
    format!("{}.members", html_report.strip_suffix(".html").unwrap_or(html_report))
}

/// The name of a member's files: `STEM.log` is its log, `STEM/` holds its disks. Unsafe characters
/// become `_`, and the member's index is then appended, so different names get different stems.
pub fn file_stem(name: &MemberName, member: MemberIndex) -> String {
    let is_plain =
        |character: char| character.is_ascii_alphanumeric() || matches!(character, '-' | '_');
    if name.0.chars().all(is_plain) {
        return name.0.clone();
    }
    format!("{}.{member}", name.0.replace(|character| !is_plain(character), "_"))
}

impl Directory {
    /// The directory's path.
    pub fn path(&self) -> &Path {
        (*self.0).as_ref()
    }
}

impl PartialEq for Directory {
    fn eq(&self, other: &Directory) -> bool {
        self.path() == other.path()
    }
}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path().fmt(f)
    }
}

impl MemberLog {
    /// The log as etcd writes one, a JSON object on each line, but with `ts` in seconds of the run.
    /// A first line says so if older ones were dropped.
    pub fn to_json_lines(&self) -> String {
        let notice = (self.dropped > 0).then(|| LogEvent {
            at: Time::ZERO,
            level: LogLevel::Warn,
            message: format!("detsim dropped the {} oldest lines of this log", self.dropped),
            fields: Vec::new(),
        });
        let mut text = String::new();
        for line in notice.iter().chain(&self.lines) {
            let level = serde_json::json!(line.level);
            let message = Value::from(&*line.message);
            let seconds = line.at.0 / 1_000_000_000;
            let micros = line.at.0 / 1_000 % 1_000_000;
            let _ = write!(text, r#"{{"level":{level},"ts":{seconds}.{micros:06},"msg":{message}"#);
            for (name, value) in &line.fields {
                // Fields are stored as text. Only a list gets its JSON type back.
                let list = serde_json::from_str(value).ok().filter(Value::is_array);
                let value = list.unwrap_or_else(|| Value::from(&**value));
                let _ = write!(text, ",{}:{value}", Value::from(&**name));
            }
            text.push_str("}\n");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_file_is_json_and_says_what_it_lacks() {
        let fields = vec![("urls".into(), "[\"a\"]".to_owned()), ("id".into(), "12".to_owned())];
        let message = "a \"line\"".to_owned();
        let line = LogEvent { at: Time(1_002_003_004), level: LogLevel::Info, message, fields };
        let text = MemberLog { dropped: 7, lines: vec![line], servers: Vec::new() }.to_json_lines();
        let expected = r#"{"level":"warn","ts":0.000000,"msg":"detsim dropped the 7 oldest lines of this log"}
{"level":"info","ts":1.002003,"msg":"a \"line\"","urls":["a"],"id":"12"}
"#;
        assert_eq!(text, expected);
    }

    #[test]
    fn no_name_leaves_the_directory_or_takes_the_file_of_another() {
        let stem = |name: &str, member| file_stem(&MemberName(name.to_owned()), member);
        assert_eq!(
            [stem("a_b", MemberIndex(0)), stem("a/b", MemberIndex(1)), stem("..", MemberIndex(2))],
            ["a_b", "a_b.1", "__.2"]
        );
    }
}
