//! Follows which programs a sidecar executes, why they fail, and what each does to the disk.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use detsim_guest::protocol::{Call, FileOperation};
use detsim_record::{DiskOperation, ScriptCommand, words};

/// A command's output is no longer collected once it has this many bytes. Its error is sought in
/// the collected part.
const OUTPUT_MAX: usize = 64 << 10;
/// The most characters of a command line or an error.
const LINE_MAX: usize = 300;

/// The record of what a sidecar has executed.
#[derive(Debug, Default)]
pub struct Script {
    /// The commands, in the order in which they were executed.
    pub commands: Vec<ScriptCommand>,
    /// The index of the command that each thread runs.
    threads: BTreeMap<u32, usize>,
    /// The output of the processes that are running a command, by ID. `Call::Print` does not name
    /// its process, so all output is attributed to the newest of them.
    running: BTreeMap<u32, Vec<u8>>,
}

impl Script {
    /// Updates the record with a call of the guest.
    pub fn record_call(&mut self, call: &Call) {
        match call {
            Call::Cloned { parent, child } => {
                if let Some(&command) = self.threads.get(parent) {
                    self.threads.insert(*child, command);
                }
            }
            Call::Executed { process, arguments } => {
                self.threads.insert(*process, self.commands.len());
                self.running.insert(*process, Vec::new());
                self.commands.push(ScriptCommand { line: shown(arguments), ..Default::default() });
            }
            Call::Print { bytes, .. } => {
                if let Some(output) = self.running.values_mut().next_back()
                    && output.len() < OUTPUT_MAX
                {
                    output.extend(bytes);
                }
            }
            Call::Ended { process, has_failed } => {
                if let Some(output) = self.running.remove(process)
                    && *has_failed
                {
                    let command = &mut self.commands[self.threads[process]];
                    command.has_failed = true;
                    command.error = error_in(&output);
                }
            }
            _ => {}
        }
    }

    /// Notes that a thread's request has become the disk operations with these numbers.
    pub fn record_operations(
        &mut self,
        thread: u32,
        request: &FileOperation,
        numbers: RangeInclusive<u64>,
    ) {
        use FileOperation::{Remove, Rename, Sync, SyncAll, SyncDirectory};
        let Some(command) = self.threads.get(&thread) else { return };
        let kind = match request {
            Rename { .. } => DiskOperation::Rename,
            Remove { .. } => DiskOperation::Removal,
            Sync { .. } | SyncDirectory { .. } | SyncAll {} => DiskOperation::Sync,
            // The disk numbers all its operations except file reads. Each of the remaining ones is
            // recorded as a write, even if it only lists a directory.
            _ => DiskOperation::Write,
        };
        self.commands[*command].operations.extend(numbers.map(|number| (number, kind)));
    }
}

/// A command line, without the words that look like credentials. This is a heuristic: it misses a
/// secret that is a positional argument, or is joined to a short option as in `-uroot:secret`.
fn shown(arguments: &[String]) -> String {
    let is_secret = |name: &str| {
        let name = name.to_ascii_lowercase();
        // etcd's `--initial-cluster-token` only names a cluster, and is no secret.
        let is_token = name.contains("token") && !name.contains("cluster");
        is_token || ["user", "pass", "secret"].iter().any(|word| name.contains(word))
    };
    let mut shown = Vec::new();
    let mut is_value_of_secret = false;
    for word in arguments {
        // A URL with an `@` has a user, and perhaps a password.
        if is_value_of_secret || word.contains('@') {
            shown.push("...".to_owned());
        } else if let Some((name, _)) = word.split_once('=')
            && is_secret(name)
        {
            shown.push(format!("{name}=..."));
        } else {
            shown.push(word.clone());
        }
        // A hidden word counts too, because the option before it may have taken no value.
        let is_option_without_value = word.starts_with('-') && !word.contains('=');
        // curl takes a user after `-u`, and a header after `-H`.
        is_value_of_secret =
            is_option_without_value && (is_secret(word) || word == "-u" || word == "-H");
    }
    words::cut(&shown.join(" "), LINE_MAX)
}

/// The line of a failed command's output that explains the failure. It is the first line that
/// begins with "error", since a help text may follow it, and otherwise the last line.
fn error_in(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let error = lines.clone().find(|line| line.to_ascii_lowercase().starts_with("error"));
    words::cut(error.or(lines.next_back()).unwrap_or_default(), LINE_MAX)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_password_is_hidden_whatever_precedes_its_option() {
        let shown = |line: &str| super::shown(&Vec::from_iter(line.split(' ').map(str::to_owned)));
        assert_eq!(shown("--dir=/etc/user --password x get"), "--dir=/etc/user --password ... get");
        assert_eq!(shown("--no-password --user root:x get"), "--no-password ... ... get");
    }
}
