//! Classifies a data directory before anything in it is opened, with etcd's log messages
//! (contract-cluster.md, section 2.1).
//!
//! Inspection is read-only, so a refused directory is left untouched.

use std::io;

use super::disk::{Disk, Path};
use crate::config::CompatVersion;
use crate::report::{LogLine, Stop};

/// etcd's exit code after a fatal log line.
const FATAL: u8 = 1;
/// etcd's exit code after a panic.
const PANIC: u8 = 2;

/// The result of inspecting a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    /// The lines to log.
    pub lines: Vec<LogLine>,
    /// The reason to refuse to start, if any.
    pub refusal: Option<Stop>,
}

/// Inspects the data directory at `path`. Log lines use its configured name, `data_dir`.
pub fn inspect(disk: &dyn Disk, path: &Path, data_dir: &str, compat: CompatVersion) -> Inspection {
    let mut inspection = Inspection { lines: Vec::new(), refusal: None };
    let names = match disk.list(path) {
        Ok(names) => names,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => {
            let reason = format!("failed to list data directory: {error}");
            inspection.refusal = Some(Stop { exit_code: FATAL, reason });
            let line = LogLine::fatal("failed to list data directory");
            inspection.lines.push(line.with("dir", data_dir).with("error", error));
            return inspection;
        }
    };
    for name in names.iter().filter(|name| !matches!(&name[..], "member" | "proxy")) {
        inspection.lines.push(
            LogLine::warn("found invalid file under data directory")
                .with("filename", name)
                .with("data-dir", data_dir),
        );
    }
    let has = |sought: &str| names.iter().any(|name| name == sought);
    let initialized = match compat {
        CompatVersion::V3_5 => "server has been already initialized",
        _ => "server has already been initialized",
    };
    match (has("member"), has("proxy")) {
        (true, true) => {
            inspection.refuse(
                FATAL,
                LogLine::fatal("invalid datadir; both member and proxy directories exist"),
            );
        }
        (true, false) => inspection.log(initialized, data_dir, "member"),
        (false, true) => {
            inspection.log(initialized, data_dir, "proxy");
            if compat == CompatVersion::V3_5 {
                let line = LogLine::fatal("a v2 proxy is not supported by this server");
                inspection.refuse(FATAL, line.with("data-dir", data_dir));
            } else {
                let line = LogLine::fatal("v2 http proxy has already been deprecated in 3.6");
                inspection.refuse(PANIC, line.with("dir-type", "proxy"));
            }
        }
        (false, false) if compat == CompatVersion::V3_5 => {}
        (false, false) => inspection.log("Initialize and start etcd server", data_dir, "empty"),
    }
    inspection
}

impl Inspection {
    fn log(&mut self, text: &str, data_dir: &str, kind: &str) {
        self.lines.push(LogLine::info(text).with("data-dir", data_dir).with("dir-type", kind));
    }

    /// Logs a fatal line, and refuses the directory with its message.
    fn refuse(&mut self, exit_code: u8, line: LogLine) {
        self.refusal = Some(Stop { exit_code, reason: line.message.clone() });
        self.lines.push(line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory::MemoryDisk;

    fn inspect_names(names: &[&str], compat: CompatVersion) -> (Vec<String>, Option<(u8, String)>) {
        let disk = MemoryDisk::new();
        for name in names {
            disk.put(&format!("d/{name}"), "");
        }
        let inspection = inspect(&disk, "d", "/d", compat);
        let text = |line: &LogLine| {
            let fields = line.fields.iter().map(|(name, value)| format!(" {name}={value}"));
            line.message.clone() + &fields.collect::<String>()
        };
        let refusal = inspection.refusal.map(|stop| (stop.exit_code, stop.reason));
        (inspection.lines.iter().map(text).collect(), refusal)
    }

    #[test]
    fn an_empty_directory_is_logged_since_3_6() {
        let expected = "Initialize and start etcd server data-dir=/d dir-type=empty".to_owned();
        assert_eq!(inspect_names(&[], CompatVersion::V3_5), (vec![], None));
        assert_eq!(inspect_names(&[], CompatVersion::V3_6), (vec![expected.clone()], None));
        let invalid = "found invalid file under data directory filename=junk data-dir=/d";
        let lines = vec![invalid.to_owned(), expected];
        assert_eq!(inspect_names(&["junk"], CompatVersion::V3_7), (lines, None));
    }

    #[test]
    fn a_member_directory_is_logged_with_each_versions_message() {
        let (old, _) = inspect_names(&["member/wal"], CompatVersion::V3_5);
        assert_eq!(old, ["server has been already initialized data-dir=/d dir-type=member"]);
        let (new, refusal) = inspect_names(&["member/wal"], CompatVersion::V3_6);
        assert_eq!(new, ["server has already been initialized data-dir=/d dir-type=member"]);
        assert_eq!(refusal, None);
    }

    #[test]
    fn a_proxy_directory_is_refused_with_or_without_a_member_directory() {
        let both = "invalid datadir; both member and proxy directories exist".to_owned();
        let found = inspect_names(&["member/wal", "proxy/cluster"], CompatVersion::V3_6);
        assert_eq!(found, (vec![both.clone()], Some((1, both))));
        let (_, refusal) = inspect_names(&["proxy/cluster"], CompatVersion::V3_7);
        let deprecated = "v2 http proxy has already been deprecated in 3.6".to_owned();
        assert_eq!(refusal, Some((2, deprecated)));
        let (lines, refusal) = inspect_names(&["proxy/cluster"], CompatVersion::V3_5);
        assert_eq!(refusal.map(|(code, _)| code), Some(1));
        assert_eq!(lines.len(), 2);
    }
}
