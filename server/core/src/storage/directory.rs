//! Classifies a data directory before anything in it is opened, with etcd's log messages
//! (contract-cluster.md, section 2.1).
//!
//! Inspection is read-only, so a refused directory is left untouched.

use std::io;

use super::disk::{Disk, Path};
use crate::config::CompatVersion;
use crate::report::{LogLine, Stop};

/// The result of inspecting a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    /// The lines to log.
    pub lines: Vec<LogLine>,
    /// The reason to refuse to start, if any.
    pub refusal: Option<Stop>,
}

/// Inspects the data directory at `path`. Log lines use its configured name, `data_dir`.
pub fn inspect(disk: &dyn Disk, path: &Path, data_dir: &str, compat: CompatVersion) -> Directory {
    let mut directory = Directory { lines: Vec::new(), refusal: None };
    let names = match disk.list(path) {
        Ok(names) => names,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => {
            directory.fail(1, format!("failed to list data directory: {error}"));
            let line = LogLine::fatal("failed to list data directory");
            directory.lines.push(line.with("dir", data_dir).with("error", error));
            return directory;
        }
    };
    for name in names.iter().filter(|name| !matches!(&name[..], "member" | "proxy")) {
        directory.lines.push(
            LogLine::warn("found invalid file under data directory")
                .with("filename", name)
                .with("data-dir", data_dir),
        );
    }
    let has = |sought: &str| names.iter().any(|name| name == sought);
    match (has("member"), has("proxy")) {
        (true, true) => {
            let text = "invalid datadir; both member and proxy directories exist";
            directory.lines.push(LogLine::fatal(text));
            directory.fail(1, text.to_owned());
        }
        (true, false) => {
            let text = match compat {
                CompatVersion::V3_5 => "server has been already initialized",
                _ => "server has already been initialized",
            };
            directory.log(text, data_dir, "member");
        }
        (false, true) if compat == CompatVersion::V3_5 => {
            directory.log("server has been already initialized", data_dir, "proxy");
            let text = "a v2 proxy is not supported by this server";
            directory.lines.push(LogLine::fatal(text).with("data-dir", data_dir));
            directory.fail(1, text.to_owned());
        }
        (false, true) => {
            directory.log("server has already been initialized", data_dir, "proxy");
            let text = "v2 http proxy has already been deprecated in 3.6";
            directory.lines.push(LogLine::fatal(text).with("dir-type", "proxy"));
            directory.fail(2, text.to_owned());
        }
        (false, false) if compat == CompatVersion::V3_5 => {}
        (false, false) => directory.log("Initialize and start etcd server", data_dir, "empty"),
    }
    directory
}

impl Directory {
    fn log(&mut self, text: &str, data_dir: &str, kind: &str) {
        self.lines.push(LogLine::info(text).with("data-dir", data_dir).with("dir-type", kind));
    }

    fn fail(&mut self, exit_code: u8, reason: String) {
        self.refusal = Some(Stop { exit_code, reason });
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
        let directory = inspect(&disk, "d", "/d", compat);
        let text = |line: &LogLine| {
            let fields = line.fields.iter().map(|(name, value)| format!(" {name}={value}"));
            line.message.clone() + &fields.collect::<String>()
        };
        let refusal = directory.refusal.map(|stop| (stop.exit_code, stop.reason));
        (directory.lines.iter().map(text).collect(), refusal)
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
