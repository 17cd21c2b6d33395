//! Saves a run's HTML report, `NAME.html`, and its members' files, in the directory `NAME.members`.
//! These are each member's log and, for real servers, the data directories and saved snapshots.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use detsim_outcomes::command::Command;
use detsim_process::copy_directory;
use detsim_record::{Directory, MemberIndex, RunRecord, file_stem, members_directory};
use detsim_reports::run_report;

use super::files::write;
use crate::engine::paths::{is_inherited, is_same};
use crate::engine::{About, Usage};

/// Writes the report of a run to `file`, and the members' files beside it. `command` replays the
/// run.
///
/// # Errors
///
/// If a file cannot be written.
pub fn write_report(file: &Path, record: &RunRecord, command: &Command) -> Result<(), Usage> {
    let command = &command.to_string();
    // No directory can be created beside a pipe or a terminal.
    let is_stream = is_inherited(file) || file.metadata().is_ok_and(|found| !found.is_file());
    if is_stream || record.evidence.logs.is_empty() {
        return write(file, run_report::html(record, command, None));
    }
    let target = free_members_directory(file, record);
    let name = target.file_name().unwrap_or_default().to_string_lossy();
    write(file, run_report::html(record, command, Some(&name)))?;
    match &record.evidence.directory {
        Some(directory) if is_same(directory.path(), &target) => Ok(()),
        Some(directory) if directory.path().exists() => {
            copy_directory(directory.path(), &target).in_file(&target)
        }
        _ => write_logs(&target, record),
    }
}

/// Writes only the members' logs into the directory `target`. It copies the log files of real
/// servers, and otherwise writes the lines from the record.
///
/// # Errors
///
/// If a file cannot be written.
pub fn write_logs(target: &Path, record: &RunRecord) -> Result<(), Usage> {
    let members = record.history.members.iter().zip(&record.evidence.logs);
    for (member, (name, log)) in MemberIndex::enumerate(members) {
        let name = format!("{}.log", file_stem(name, member));
        let own = record.evidence.directory.as_ref().map(|directory| directory.path().join(&name));
        // A member that never started has no log file. If the file cannot be read for another
        // reason, the lines in the record are still the best evidence.
        let text = own.and_then(|own| std::fs::read(own).ok());
        write(&target.join(name), text.unwrap_or_else(|| log.to_json_lines().into_bytes()))?;
    }
    Ok(())
}

/// Points a record that was read from `file` to the real servers' files, if they were saved beside
/// that file.
pub fn find_beside(file: &Path, record: &mut RunRecord) {
    let target = beside(&file.with_extension("html"));
    if !record.evidence.servers.is_empty() && holds_disks(&target) {
        record.evidence.directory = Some(Directory(Arc::new(target)));
    }
}

/// The default directory for the members' files that belong to an HTML report.
pub fn beside(html_report: &Path) -> PathBuf {
    members_directory(&html_report.to_string_lossy()).into()
}

/// Chooses the directory for the members' files: the default one, or a numbered one if that is
/// taken. When a report is replaced, its logs are replaced too. Data directories of another run are
/// never replaced, because they cannot be recreated.
fn free_members_directory(html_report: &Path, record: &RunRecord) -> PathBuf {
    let usual = beside(html_report);
    let own = record.evidence.directory.as_ref();
    let is_free = |path: &PathBuf| {
        let holds_replaced_logs = html_report.exists() && !holds_disks(path);
        !path.exists() || holds_replaced_logs || own.is_some_and(|own| is_same(own.path(), path))
    };
    let numbered = (2..).map(|number| usual.with_extension(format!("members-{number}")));
    std::iter::once(usual.clone()).chain(numbered).find(is_free).expect("numbers do not end")
}

/// Whether a directory of members' files has data directories, and not only logs.
fn holds_disks(target: &Path) -> bool {
    std::fs::read_dir(target).into_iter().flatten().flatten().any(|entry| entry.path().is_dir())
}
