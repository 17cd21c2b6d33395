//! Finds the server binaries that a command line or a plan names.

use std::path::{Path, PathBuf};

use detsim_record::ServerBinary;
use detsim_servers::{Server, ServerError};

use crate::engine::{About, Usage, budget};

/// Describes a server binary for a run's record.
///
/// # Errors
///
/// If the binary cannot be read to compute its checksum.
pub fn describe(server: &Server) -> Result<ServerBinary, ServerError> {
    let (name, version) = server.version.split_once(' ').expect("it has the form `etcd 3.6.5`");
    Ok(ServerBinary {
        name: name.to_owned(),
        version: version.to_owned(),
        sha256: Some(server.sha256()?.to_owned()),
        origin: server.origin(),
        path: Some(server.program.clone()),
    })
}

/// Finds the binary of an earlier run: at its recorded path, or else by its release.
///
/// # Errors
///
/// If neither leads to a binary. The message says how to name one.
pub fn find_again(recorded: &ServerBinary) -> Result<PathBuf, Usage> {
    let ServerBinary { name, path, .. } = recorded;
    let release = recorded.release();
    // A plan may come from a stranger, and identifying a program runs it. So the recorded path is
    // tried only if it is absolute, and its file name begins with the server's name.
    if let Some(path) = path
        && path.is_absolute()
        && path.file_name().is_some_and(|file| file.to_string_lossy().starts_with(name))
        && Server::identify(path).is_ok_and(|server| server.version == release)
    {
        return Ok(path.clone());
    }
    let advice = format!("the plan needs {release}: name its binary with --server {name}=PATH");
    if name == "detcd" {
        // The error is replaced, so the world that it names does not matter.
        return detcd_beside_us("process").map_err(|_| Usage(advice));
    }
    let by_release = ServerBinary { path: None, ..recorded.clone() }.argument();
    named("--server", &by_release).map_err(|why| Usage(format!("{why}\n{advice}")))
}

/// Returns the program that `etcd=RELEASE`, `etcd=PATH` or `detcd=PATH` names. A release is
/// downloaded if necessary. `option` is the command-line option that errors name.
///
/// # Errors
///
/// If the name is neither `etcd` nor `detcd`, there is no such file or release, or the file is the
/// other server.
pub fn named(option: &str, given: &str) -> Result<PathBuf, Usage> {
    let Some((name @ ("etcd" | "detcd"), path)) = given.split_once('=') else {
        let forms = "`etcd=3.7`, `etcd=PATH` or `detcd=PATH`";
        return Err(Usage(format!("{option}: expected {forms}, found `{given}`")));
    };
    let program = Path::new(path);
    if program.is_file() {
        // An error is not left to a later attempt. If a signal has ended the program, a second
        // attempt would outlive this process.
        let version = Server::identify(program).about(option)?.version;
        if !version.starts_with(name) {
            return Err(Usage(format!("{option}: {path} is {version}, not {name}")));
        }
        Ok(program.to_owned())
    } else if name == "etcd" && detsim_servers::is_release(path) {
        budget::exempt(|| detsim_servers::obtain(path)).about(option)
    } else {
        Err(Usage(format!("{option}: there is no program {path}")))
    }
}

/// The `detcd` binary next to this executable.
///
/// # Errors
///
/// If there is no such file. The message names `world` as the one that needs a server.
pub fn detcd_beside_us(world: &str) -> Result<PathBuf, Usage> {
    let own = std::env::current_exe().about("cannot find this program")?.with_file_name("detcd");
    if own.is_file() {
        return Ok(own);
    }
    let what = format!("--world {world}: name the program with --server etcd=PATH");
    Err(Usage(format!("{what}; there is no {}", own.display())))
}
