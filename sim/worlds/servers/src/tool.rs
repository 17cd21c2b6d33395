//! Builds arguments for `etcdutl` or its equivalent ([`Server::utility`]), and parses its output.

use std::path::Path;

use detsim_world::{BackupStatus, Restore};
use serde_json::Value;

use crate::{Server, ServerError, ask};

/// The flags of `snapshot restore` that take no value. A scenario cannot give them one either.
const SWITCHES: [&str; 2] = ["mark-compacted", "skip-hash-check"];

/// The arguments that restore a data directory from the snapshot in `file`.
///
/// # Errors
///
/// Fails if the server's tool lacks one of the flags.
pub fn restore_arguments(
    server: &Server,
    file: &Path,
    restore: &Restore,
) -> Result<Vec<String>, ServerError> {
    let flags = server.resolve_compat_version(&restore.flags)?;
    for (name, _) in &flags {
        // The tool parses its flags before it prints its help, so this command restores nothing.
        // A flag that exists may reject the empty value, but with another message.
        let asked = ["snapshot", "restore", &format!("--{name}="), "--help"].map(str::to_owned);
        if ask::first_error(&server.utility(), asked.into())?.contains("unknown flag") {
            let what =
                format!("restore for {}, whose tool lacks the flag --{name}", server.version);
            return Err(ServerError::Unsupported(what));
        }
    }
    let flags = flags.iter().map(|(name, value)| {
        if SWITCHES.contains(&name.as_str()) {
            format!("--{name}")
        } else {
            format!("--{name}={value}")
        }
    });
    let command = ["snapshot".to_owned(), "restore".to_owned(), file.display().to_string()];
    Ok(command.into_iter().chain(flags).collect())
}

/// The arguments that defragment the database in a data directory.
pub fn defragment_arguments(data_dir: &str) -> Vec<String> {
    vec!["defrag".to_owned(), format!("--data-dir={data_dir}")]
}

/// The arguments that print the status of the snapshot in `file`, for [`parse_status`].
pub fn status_arguments(file: &Path) -> Vec<String> {
    let file = file.display().to_string();
    ["snapshot", "status", "--write-out=json", &file].map(str::to_owned).into()
}

/// Reads the standard output of `snapshot status`.
///
/// # Errors
///
/// Fails if the output is not JSON, or lacks a field.
pub fn parse_status(stdout: &[u8]) -> Result<BackupStatus, ServerError> {
    let unusable = |why: String| {
        ServerError::Unusable(format!("cannot parse the output of `snapshot status`: {why}"))
    };
    let printed: Value =
        serde_json::from_slice(stdout).map_err(|error| unusable(error.to_string()))?;
    let number =
        |name: &str| printed[name].as_u64().ok_or_else(|| unusable(format!("it lacks `{name}`")));
    Ok(BackupStatus {
        hash: number("hash")? as u32,
        revision: number("revision")? as i64,
        keys: number("totalKey")?,
        size_bytes: number("totalSize")?,
    })
}

/// The last error message of a failed tool, or the message with which it crashed.
pub fn exit_reason(stderr: &[u8]) -> String {
    let given = String::from_utf8_lossy(stderr);
    let lines = Vec::from_iter(given.trim_end().lines());
    if let Some(message) = crate::log::panic_message(&lines) {
        return format!("the tool crashed: {message}");
    }
    let error = lines.iter().rev().find_map(|line| line.strip_prefix("Error: "));
    error.or(lines.last().copied()).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_of_a_crash_is_its_message_and_not_the_end_of_its_stack() {
        let crash = b"panic: bad page\n\ngoroutine 1 [running]:\nmain.main()\n\tmain.go:2 +0xa5\n";
        assert_eq!(exit_reason(crash), "the tool crashed: bad page");
        assert_eq!(exit_reason(b"Error: no such file\nusage\n"), "no such file");
    }

    #[test]
    fn a_status_must_have_all_fields() {
        let status = parse_status(br#"{"hash":1,"revision":2,"totalKey":0,"totalSize":4}"#);
        assert_eq!(status.map(|status| (status.revision, status.keys)), Ok((2, 0)));
        assert!(parse_status(br#"{"hash":1,"totalKey":3,"totalSize":4}"#).is_err());
    }
}
