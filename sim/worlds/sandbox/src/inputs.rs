//! The files of the real machine that guests read. Besides its servers, they are all that a run
//! depends on. So a bundle can carry them, and replace them on another machine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use detsim_client::app;
use detsim_harness::world::{Program, WorldError};
use serde::{Deserialize, Serialize};

/// The variable that names a folder in which guests find their libraries, instead of `/`.
const SYSROOT: &str = "DETSIM_SYSROOT";

/// What a file is to a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum InputKind {
    /// An application's program, named as in its `cmd=`.
    Program,
    /// A file that the scenario names.
    File,
    /// A shared library, a dynamic linker, or a directory that the linker has searched. Its name is
    /// its absolute path.
    Library,
}

/// A file, by the name under which a run asks for it.
pub type Input = (InputKind, String);

/// Finds inputs, and remembers which were found. The default finds them on this machine.
#[derive(Debug, Default)]
pub struct Inputs {
    only: Option<BTreeMap<Input, PathBuf>>,
    used: Mutex<BTreeMap<Input, PathBuf>>,
}

impl Inputs {
    /// Finds these inputs at these paths, and no others.
    pub fn only(paths: BTreeMap<Input, PathBuf>) -> Inputs {
        Inputs { only: Some(paths), ..Inputs::default() }
    }

    /// Finds the same inputs, and has not found any yet.
    #[must_use]
    pub fn unused(&self) -> Inputs {
        Inputs { only: self.only.clone(), ..Inputs::default() }
    }

    /// The inputs that were found so far, with their paths.
    pub fn used(&self) -> BTreeMap<Input, PathBuf> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The path of an input, if it exists.
    pub fn find(&self, kind: InputKind, name: &str) -> Option<PathBuf> {
        let input = (kind, name.to_owned());
        let path = match &self.only {
            Some(paths) => paths.get(&input)?.clone(),
            None => on_this_machine(kind, name)?,
        };
        self.used.lock().unwrap_or_else(PoisonError::into_inner).insert(input, path.clone());
        Some(path)
    }

    /// The paths of an application's program and of its files.
    pub(crate) fn of_app(&self, program: &Program) -> Result<(PathBuf, Vec<PathBuf>), WorldError> {
        if self.only.is_none() {
            // Its errors say where a file was sought.
            app::locate(program)?;
        }
        let find = |kind, name: &str| {
            let missing = || WorldError::Harness(format!("the bundle does not contain {name}"));
            self.find(kind, name).ok_or_else(missing)
        };
        let files = program.files.iter().map(|it| find(InputKind::File, it));
        Ok((find(InputKind::Program, &program.name)?, files.collect::<Result<_, _>>()?))
    }
}

fn on_this_machine(kind: InputKind, name: &str) -> Option<PathBuf> {
    match kind {
        InputKind::Program => {
            app::locate(&Program { name: name.to_owned(), ..Program::default() }).ok()
        }
        InputKind::File => Some(PathBuf::from(name)).filter(|it| it.is_file()),
        InputKind::Library => {
            let root = std::env::var_os(SYSROOT).unwrap_or_else(|| "/".into());
            let path = Path::new(&root).join(name.trim_start_matches('/'));
            let is_library = path.file_name()?.to_str()?.contains(".so") && path.is_file();
            (is_library || path.is_dir()).then_some(path)
        }
    }
}
