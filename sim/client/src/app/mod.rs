//! Finds the executable of a user's application and reads its output, for all worlds. The
//! application's calls to etcd are read by [`crate::tap`].

mod claims;
mod failed_tests;
mod json;
mod log_tail;
mod output;

use std::path::{Path, PathBuf};

use detsim_world::{Program, WorldError};

pub use self::log_tail::LogTail;
pub use self::output::{Output, Stream};

/// The environment variable that names the file to which Antithesis' SDKs write.
pub const SDK_OUTPUT: &str = "ANTITHESIS_SDK_LOCAL_OUTPUT";

/// Finds the executable of a program as a shell would.
///
/// # Errors
///
/// If there is no such executable, or one of the program's `files=` is missing.
pub fn locate(program: &Program) -> Result<PathBuf, WorldError> {
    use std::os::unix::fs::PermissionsExt;
    let name = &program.name;
    let here = std::env::current_dir().unwrap_or_default();
    let missing = |what: String| WorldError::Harness(format!("there is no {what}"));
    if let Some(file) = program.files.iter().find(|it| !Path::new(it).exists()) {
        return Err(missing(format!("file {file} in {}", here.display())));
    }
    let (directories, place) = if name.contains('/') {
        (vec![here.clone()], here.display().to_string())
    } else {
        let path = std::env::var_os("PATH").unwrap_or_default();
        (std::env::split_paths(&path).collect(), "PATH".to_owned())
    };
    let is_program = |path: &PathBuf| {
        path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    let found =
        directories.iter().map(|directory| here.join(directory).join(name)).find(is_program);
    let place = if name.starts_with('/') { String::new() } else { format!(" in {place}") };
    found.ok_or_else(|| missing(format!("executable {name}{place}")))
}
