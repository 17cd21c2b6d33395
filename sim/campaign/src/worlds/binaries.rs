//! Finds the server binaries that a command line or a plan names.

use std::path::{Path, PathBuf};

use detsim_record::ServerBinary;
use detsim_servers::{Server, ServerError};

use crate::Usage;

/// Describes a server binary for a run's record.
pub fn binary(server: &Server) -> Result<ServerBinary, ServerError> {
    let (name, version) = server.version.split_once(' ').unwrap_or_default();
    Ok(ServerBinary {
        name: name.to_owned(),
        version: version.to_owned(),
        sha256: Some(server.sha256()?.to_owned()),
        origin: server.origin(),
        path: Some(server.program.clone()),
    })
}

/// Finds the binary of an earlier run: at its recorded path, or else by its release.
pub fn find_again(recorded: &ServerBinary) -> Result<PathBuf, Usage> {
    let ServerBinary { name, path, .. } = recorded;
    // A plan may come from a stranger, so its path must not be able to start an arbitrary program.
    let is_named =
        |path: &&PathBuf| path.file_name().is_some_and(|it| it.to_string_lossy().starts_with(name));
    let is_release = |path: &&PathBuf| {
        path.is_absolute()
            && Server::identify(path).is_ok_and(|server| server.version == recorded.release())
    };
    let found = match path.as_ref().filter(is_named).filter(is_release) {
        Some(path) => Ok(path.clone()),
        None if name == "detcd" => beside("process").map_err(|_| String::new()),
        None => named(&ServerBinary { path: None, ..recorded.clone() }.argument())
            .map(|it| it.1)
            .map_err(|it| format!("{it}\n")),
    };
    found.map_err(|why| {
        let release = recorded.release();
        Usage(format!("{why}the plan needs {release}: name its binary with --server {name}=PATH"))
    })
}

/// Parses a `NAME=PATH` server argument.
///
/// # Errors
///
/// If the name is neither `etcd` nor `detcd`, there is no such file or release, or the file is the
/// other server.
pub fn named(given: &str) -> Result<(String, PathBuf), Usage> {
    let known = given.split_once('=').filter(|(name, _)| matches!(*name, "etcd" | "detcd"));
    let Some((name, path)) = known else {
        let what = "--server: expected `etcd=3.7`, `etcd=PATH` or `detcd=PATH`";
        return Err(Usage(format!("{what}, found `{given}`")));
    };
    match Path::new(path) {
        program if program.is_file() => match Server::identify(program) {
            Ok(server) if !server.version.starts_with(name) => {
                Err(Usage(format!("--server: {path} is {}, not {name}", server.version)))
            }
            Ok(_) => Ok((name.to_owned(), program.to_owned())),
            // Fail here, and do not leave it to a later attempt. If a signal has ended the program,
            // a second attempt would outlive this process.
            Err(error) => Err(Usage(format!("--server: {error}"))),
        },
        _ if name == "etcd" && detsim_servers::is_release(path) => detsim_servers::obtain(path)
            .map(|program| (name.to_owned(), program))
            .map_err(|error| Usage(format!("--server: {error}"))),
        _ => Err(Usage(format!("--server: there is no program {path}"))),
    }
}

/// The `detcd` binary next to this executable.
pub fn beside(world: &str) -> Result<PathBuf, Usage> {
    let own = std::env::current_exe().unwrap_or_default().with_file_name("detcd");
    if own.is_file() {
        return Ok(own);
    }
    let what = format!("--world {world}: name the program with --server etcd=PATH");
    Err(Usage(format!("{what}; there is no {}", own.display())))
}
