//! The **inputs** of a run: the files of the real machine that guests look at. Apart from the
//! servers, a run depends on no other files, so a bundle that carries the inputs replays on another
//! machine.
//!
//! An input is named by its path, which may be relative to the current directory. A name that
//! begins with `$` is a link to a program, such as `$PATH/jq`.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use detsim_client::app;
use detsim_guest::abi::{S_IFDIR, S_IFLNK, S_IFMT, S_IFREG};
use detsim_servers::sha256;
use detsim_world::{Program, WorldError};
use serde::{Deserialize, Serialize};

use crate::lock;

/// The variable that names a directory in which guests find the system's directories, instead of
/// `/`.
const SYSROOT: &str = "DETSIM_SYSROOT";
/// The system's directories, to which `SYSROOT` applies.
const IN_SYSROOT: [&str; 6] = ["/bin", "/etc", "/lib", "/lib64", "/sbin", "/usr"];

/// What a guest sees of a file, a directory or a symbolic link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Input {
    /// Its `st_mode`.
    pub mode: u64,
    /// A file's length in bytes.
    pub length: u64,
    /// Its time of modification in seconds, if that is shown. Python compares it with its caches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub modified: Option<i64>,
    /// A link's target.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub target: String,
    /// The SHA-256 of a file that was opened, in hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
}

/// The inputs that were saved with a run.
#[derive(Clone, Debug)]
struct Bundle {
    inputs: BTreeMap<String, Input>,
    /// Holds their contents, named by their SHA-256.
    directory: PathBuf,
}

/// Finds inputs, and remembers which were found. The default finds them on this machine.
#[derive(Debug, Default)]
pub struct Inputs {
    /// If this is set, the machine's own files are not used.
    bundle: Option<Bundle>,
    used: Mutex<BTreeMap<String, Input>>,
}

impl Inputs {
    /// Finds these inputs and no others. Their contents are in `directory`, named by their SHA-256.
    pub fn only(inputs: BTreeMap<String, Input>, directory: PathBuf) -> Inputs {
        Inputs { bundle: Some(Bundle { inputs, directory }), ..Inputs::default() }
    }

    /// A copy that finds the same inputs, and has an empty list of used ones.
    #[must_use]
    pub fn fresh_copy(&self) -> Inputs {
        Inputs { bundle: self.bundle.clone(), ..Inputs::default() }
    }

    /// The inputs that were found so far.
    pub fn used(&self) -> BTreeMap<String, Input> {
        lock(&self.used).clone()
    }

    /// Looks an input up in the bundle, or without one by `on_machine`, and records it as used.
    fn find(&self, name: &str, on_machine: impl FnOnce() -> Option<Input>) -> Option<Input> {
        if let Some(known) = lock(&self.used).get(name) {
            return Some(known.clone());
        }
        let input = match &self.bundle {
            Some(bundle) => bundle.inputs.get(name)?.clone(),
            None => on_machine()?,
        };
        Some(lock(&self.used).entry(name.to_owned()).or_insert(input).clone())
    }

    /// An input, if it exists. A symbolic link is not followed.
    pub(crate) fn look_up(&self, name: &str) -> Option<Input> {
        self.find(name, || describe(&real(name)))
    }

    /// A symbolic link to the program for a command: `given` if there is one, and otherwise the
    /// program in `PATH`.
    pub(crate) fn command(&self, name: &str, given: Option<&PathBuf>) -> Option<Input> {
        let in_path = || app::locate(&Program { name: name.to_owned(), ..Program::default() }).ok();
        self.find(&format!("${}/{name}", if given.is_some() { "TOOLS" } else { "PATH" }), || {
            let path = std::path::absolute(given.cloned().or_else(in_path)?).ok()?;
            Some(Input {
                mode: S_IFLNK | 0o777,
                target: path.to_str()?.to_owned(),
                ..Input::default()
            })
        })
    }

    /// The names in a directory. A guest does not see what cannot be read, or is not UTF-8.
    pub(crate) fn list(&self, name: &str) -> BTreeSet<String> {
        let Some(bundle) = &self.bundle else {
            let entries = std::fs::read_dir(real(name)).into_iter().flatten().flatten();
            return entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        };
        let prefix = format!("{name}/");
        let below =
            bundle.inputs.range(prefix.clone()..).map_while(|(path, _)| path.strip_prefix(&prefix));
        // Names are not normalized, so `dir/..` may be an input, but it is no entry of `dir`.
        below.filter(|rest| !rest.contains('/') && *rest != "..").map(str::to_owned).collect()
    }

    /// Where a file's content is, and its SHA-256. `None` if it cannot be read.
    pub fn open(&self, name: &str) -> Option<(PathBuf, String)> {
        let known = self.look_up(name)?.sha256;
        if let Some(bundle) = &self.bundle {
            return known.map(|sum| (bundle.directory.join(&sum), sum));
        }
        let sum = known.or_else(|| std::fs::File::open(real(name)).and_then(sha256).ok())?;
        lock(&self.used).get_mut(name)?.sha256 = Some(sum.clone());
        Some((real(name), sum))
    }

    /// Fails if an application's program or one of its files is missing on this machine. A bundle
    /// always passes, because it does not use the machine's files.
    ///
    /// # Errors
    ///
    /// With the name of what is missing.
    pub fn check(&self, program: &Program) -> Result<(), WorldError> {
        if self.bundle.is_some() { Ok(()) } else { app::locate(program).map(drop) }
    }
}

/// Summarizes a set of checksums as their number and a combined hash: `12 sha256=9f86d081884c7d65`.
pub(crate) fn summary(sums: &BTreeSet<String>) -> String {
    let joined = String::from_iter(sums.iter().map(String::as_str));
    let all = sha256(joined.as_bytes()).expect("reading from memory cannot fail");
    format!("{} sha256={all:.16}", sums.len())
}

/// The path of an input on this machine, which is below `DETSIM_SYSROOT` for system directories if
/// that is set.
fn real(name: &str) -> PathBuf {
    match std::env::var_os(SYSROOT) {
        Some(root) if IN_SYSROOT.iter().any(|directory| Path::new(name).starts_with(directory)) => {
            Path::new(&root).join(&name[1..])
        }
        _ => name.into(),
    }
}

/// Describes a file, without the attributes that differ between two installations of the same
/// software.
fn describe(path: &Path) -> Option<Input> {
    let found = path.symlink_metadata().ok()?;
    let mode = u64::from(found.mode());
    let plain = Input::default();
    Some(match mode & S_IFMT {
        S_IFDIR => Input { mode: S_IFDIR | 0o755, ..plain },
        S_IFLNK => Input { mode, target: path.read_link().ok()?.to_str()?.to_owned(), ..plain },
        S_IFREG => {
            // Python ignores a cached module unless it has the source's time. No other file's time
            // is shown, because it would differ between installations.
            let is_cached = path.extension().is_some_and(|extension| extension == "py")
                && path.with_file_name("__pycache__").exists();
            let modified = is_cached.then(|| found.mtime());
            // The mask drops special bits, and the write permissions that depend on the umask.
            Input { mode: mode & (S_IFMT | 0o755), length: found.len(), modified, ..plain }
        }
        _ => return None,
    })
}
