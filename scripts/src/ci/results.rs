//! The last result of each job, which `.ci/results.jsonl` keeps with one line for each. Git
//! ignores that file, because it describes one checkout on one machine.

use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

use serde::{Deserialize, Serialize};

/// Where the results are, from the root of the repository.
pub const PATH: &str = ".ci/results.jsonl";

/// How long a job's steps may take. Machines differ, so a slower job is pointed out but passes.
const SECONDS_MAX: u64 = 30 * 60;

/// The suffix of a commit hash if the tree had uncommitted changes. Git knows no such commit, so
/// the result is stale.
const CHANGED: &str = "+";

/// How a job ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// Every step succeeded.
    Passed,
    /// A step or a build failed.
    Failed,
    /// The machine cannot get something that the job needs.
    NotRun,
}

/// One run of a job.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JobResult {
    /// The job's name.
    pub job: String,
    /// How the job ended.
    pub result: Outcome,
    /// The commit that was checked out when the job began, with a `+` if there were local changes.
    pub commit: String,
    /// The wall-clock time of the job's steps.
    pub seconds: u64,
    /// The steps that failed, or the need that was not met.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<String>,
}

impl JobResult {
    /// Whether the job passed on exactly the files that are there now.
    pub fn is_current(&self, root: &Path) -> bool {
        self.result == Outcome::Passed && is_unchanged_since(root, &self.commit)
    }

    /// The outcome and the time, as two columns. A remark follows if the job took too long.
    pub fn columns(&self) -> String {
        let outcome = match self.result {
            Outcome::Passed => "passed",
            Outcome::Failed => "FAILED",
            Outcome::NotRun => "not run",
        };
        let remark = if self.seconds > SECONDS_MAX { " (too long: split it)" } else { "" };
        format!("{outcome:<7} {:>2}:{:02}{remark}", self.seconds / 60, self.seconds % 60)
    }
}

/// The output of a git command, or `None` if the command fails.
fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).current_dir(root).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Whether the working tree equals this commit. Documents count too, because tests run their
/// commands.
fn is_unchanged_since(root: &Path, commit: &str) -> bool {
    // Recording a result must not make it stale, even in a repository that does not ignore `PATH`.
    let others = format!(":!{PATH}");
    let untracked = git(root, &["ls-files", "--others", "--exclude-standard", "--", &others]);
    untracked.is_some_and(|files| files.is_empty())
        && git(root, &["diff", "--quiet", commit, "--", &others]).is_some()
}

/// The commit that is checked out, marked if the tree differs from it.
pub fn commit(root: &Path) -> String {
    // Outside a repository there is no hash. The mark alone then makes the result stale.
    let head = git(root, &["rev-parse", "--short=8", "HEAD"]).unwrap_or_default();
    if is_unchanged_since(root, &head) { head } else { head + CHANGED }
}

/// The recorded results. This takes no lock, so results can be missing while another process
/// records one. Their jobs then count as stale.
///
/// # Errors
///
/// If the file exists and cannot be read or parsed.
pub fn read(root: &Path) -> Result<Vec<JobResult>, String> {
    let text = match std::fs::read_to_string(root.join(PATH)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        text => text.map_err(|error| format!("{PATH}: {error}"))?,
    };
    let results = serde_json::Deserializer::from_str(&text).into_iter();
    results.collect::<Result<_, _>>().map_err(|error| format!("{PATH}: {error}"))
}

/// Replaces the job's last result. The file is locked meanwhile, because other threads and
/// processes record their results in it too.
///
/// # Errors
///
/// If the file cannot be read, parsed or written.
pub fn record(root: &Path, result: &JobResult) -> Result<(), String> {
    let with_path = |error| format!("{PATH}: {error}");
    let file =
        File::options().append(true).create(true).open(root.join(PATH)).map_err(with_path)?;
    file.lock().map_err(with_path)?;
    let mut results = read(root)?;
    results.retain(|other| other.job != result.job);
    let at = results.partition_point(|other| other.job < result.job);
    results.insert(at, result.clone());
    let line = |result| serde_json::to_string(result).expect("a result is plain data") + "\n";
    std::fs::write(root.join(PATH), results.iter().map(line).collect::<String>()).map_err(with_path)
}
