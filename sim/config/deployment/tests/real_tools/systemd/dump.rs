//! The description of a parsed unit that `systemd-analyze verify` prints when it debugs.

use std::path::Path;

use crate::reading::{command, output};

/// Runs `systemd-analyze` in a namespace whose host name is that of the generated member, so that
/// `%H` is the same everywhere. `$0` is its first argument.
const ON_HOST: &str = r#"hostname db1 && exec systemd-analyze "$0" "$@""#;

/// The keys and values of the description. A command has the key of its setting.
pub struct Dump(Vec<(String, String)>);

impl Dump {
    /// Loads the unit `given` from the host whose files are below `root`.
    pub fn of(root: &Path, given: &Path) -> Result<Dump, String> {
        // The exit code is of no use, because the host lacks etcd and the standard targets.
        let printed = output(
            command("unshare")
                .args(["--map-root-user", "--uts", "sh", "-c", ON_HOST])
                .env("SYSTEMD_LOG_LEVEL", "debug")
                .args(["verify", "--man=no", "--generators=no", "--root"])
                .arg(root)
                .arg(given.file_name().expect("a unit has a name")),
        );
        let mut entries = Vec::new();
        let mut heading = "";
        // A value may have several lines, but only an entry begins with a tab.
        let described = String::from_utf8_lossy(&printed.stdout);
        for entry in described.split("\n\t").map(|entry| entry.trim_start_matches('\t')) {
            if let Some(next) = entry.strip_prefix("-> ") {
                heading = next.trim_end_matches(':');
            } else if let Some((key, value)) = entry.split_once(": ") {
                let key = if key == "Command Line" { heading } else { key };
                entries.push((key.to_owned(), value.to_owned()));
            }
        }
        let dump = Dump(entries);
        if dump.all("Unit Load State").next() == Some("loaded") {
            return Ok(dump);
        }
        let log = String::from_utf8_lossy(&printed.stderr);
        assert!(log.contains("Handling "), "systemd-analyze has not run: {log}");
        let complaints =
            log.lines().filter(|line| line.contains(".service:") || line.contains(".conf:"));
        Err(format!("systemd: {}", Vec::from_iter(complaints).join(" ")))
    }

    pub fn all<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(known, _)| known == key).map(|(_, value)| value.as_str())
    }

    pub fn working_dir(&self) -> &Path {
        Path::new(self.all("WorkingDirectory").next().expect("every service has one"))
    }

    /// The words of each command of a setting, before variables are expanded.
    pub fn commands(&self, key: &str) -> Vec<Vec<String>> {
        self.all(key).map(words).collect()
    }

    /// The first lines of a setting's values since its last reset, from the files that systemd has
    /// read. The description lacks the prefixes of commands, so only these lines show them.
    pub fn written(&self, key: &str) -> Vec<String> {
        let mut values = Vec::new();
        for path in self.all("Fragment Path").chain(self.all("DropIn Path")) {
            let text = std::fs::read_to_string(path).expect("systemd has read it");
            let mut section = "";
            for line in text.lines().map(str::trim) {
                match line.split_once('=') {
                    _ if line.starts_with('[') => section = line,
                    Some((name, _)) if section != "[Service]" || name.trim() != key => {}
                    Some((_, "")) => values.clear(),
                    Some((_, value)) => values.push(value.trim().to_owned()),
                    None => {}
                }
            }
        }
        values
    }
}

/// Undoes systemd's `quote_command_line`.
fn words(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut is_quoted = false;
    let mut rest = line.chars();
    while let Some(next) = rest.next() {
        let word = words.last_mut().expect("there is a word");
        match next {
            '"' => is_quoted = !is_quoted,
            ' ' if !is_quoted => words.push(String::new()),
            '\\' => word.push(match rest.next().expect("an escape is complete") {
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                other if other.is_ascii_alphanumeric() => panic!("an unknown escape in {line}"),
                other => other,
            }),
            other => word.push(other),
        }
    }
    words
}
