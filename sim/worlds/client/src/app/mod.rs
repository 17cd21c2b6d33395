//! Finds the executable of a user's application and reads its output, for all worlds. The
//! application's calls to etcd are read by [`crate::tap`].

mod claims;
mod failed_tests;
mod json;
mod log_tail;
mod output;

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use detsim_world::{Program, WorldError};

pub use self::log_tail::LogTail;
pub use self::output::{Output, Stream, When};

/// The environment variable that names the file to which Antithesis' SDKs write.
pub const SDK_OUTPUT: &str = "ANTITHESIS_SDK_LOCAL_OUTPUT";

/// Finds the executable of a program as a shell would.
///
/// # Errors
///
/// If there is no such executable, one of the program's `files=` is missing, or the current
/// directory cannot be read.
pub fn locate(program: &Program) -> Result<PathBuf, WorldError> {
    let name = &program.name;
    let here = std::env::current_dir().map_err(|error| {
        WorldError::Harness(format!("cannot read the current directory: {error}"))
    })?;
    let missing = |what: String| WorldError::Harness(format!("there is no {what}"));
    if let Some(file) = program.files.iter().find(|file| !Path::new(file).exists()) {
        return Err(missing(format!("file {file} in {}", here.display())));
    }
    let (directories, place) = if name.starts_with('/') {
        (vec![PathBuf::new()], String::new())
    } else if name.contains('/') {
        (vec![PathBuf::new()], format!(" in {}", here.display()))
    } else {
        // As in a shell, an empty `PATH` stands for the current directory.
        let path = std::env::var_os("PATH").unwrap_or_default();
        (std::env::split_paths(&path).collect(), " in PATH".to_owned())
    };
    let mut candidates = directories.iter().map(|directory| here.join(directory).join(name));
    let found = candidates.find(|path| is_executable(path));
    let found = found.ok_or_else(|| missing(format!("executable {name}{place}")))?;
    let head = detsim_record::text::head(&found);
    let first_line = head.split(|byte| *byte == b'\n').next().unwrap_or_default();
    if first_line.starts_with(b"#!") && first_line.ends_with(b"\r") {
        let why =
            format!("line 1 of {name} ends with CRLF, so Linux cannot run it: save it with LF");
        return Err(WorldError::Harness(why));
    }
    Ok(found)
}

/// Whether a path names a file that its owner, its group or anybody else may execute.
fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.is_file() && file.mode() & 0o111 != 0)
}
