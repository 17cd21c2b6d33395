//! Tests the promises of docs/compatibility.md on the files that earlier builds of detsim wrote.
//!
//! `scripts/fixtures/release.sh` has packed the files of each build. The expected side of every
//! comparison is a stored file as plain JSON or text, so it does not depend on today's readers.

mod archives;
mod commands;
mod files;
mod former_names;
mod losses;

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use detsim_record::Build;
use flate2::read::GzDecoder;
use serde_json::Value;

use super::{Workdir, text};

/// The builds whose files must stay. Later releases add theirs.
const BUILDS: [&str; 3] = ["0.2.0-9b1dcd90", "0.3.0-8346cd8ee", "0.4.0-3454ac99b"];

/// A private copy of the files of one build.
struct Release {
    /// The version and the commit, as in [`BUILDS`].
    name: String,
    workdir: Workdir,
    /// Whether today's detsim has that build's simulation version, and so must repeat its runs.
    has_same_runs: bool,
    /// The format of its files.
    format: u32,
}

impl Release {
    /// Unpacks the files of every build.
    fn all(test: &str) -> Vec<Release> {
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/releases");
        let unpack = |file: PathBuf| {
            let name = file.file_name().unwrap().to_str().unwrap().trim_end_matches(".tar.gz");
            let workdir = Workdir::new(&format!("stored-{test}-{name}"));
            compressed_tar(&file).unpack(&workdir.0).unwrap();
            let today = text(&workdir.run(&["--version"]).stdout);
            let [then, now] = [workdir.read("version"), today].map(|it| it.parse::<Build>());
            let Build { format, simulation, .. } = then.unwrap();
            let has_same_runs = simulation == now.unwrap().simulation;
            Release { name: name.to_owned(), workdir, has_same_runs, format }
        };
        let all = Vec::from_iter(files_in(&fixtures, "gz").into_iter().map(unpack));
        for name in BUILDS {
            assert!(all.iter().any(|release| release.name == name), "{name} has no files");
        }
        all
    }

    fn path(&self, file: &str) -> PathBuf {
        self.workdir.0.join(file)
    }

    /// The files in one of its directories that have this extension.
    fn files(&self, directory: &str, extension: &str) -> Vec<PathBuf> {
        files_in(&self.path(directory), extension)
    }
}

/// The files that have this extension, in the order of their names. There must be some.
fn files_in(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let mut files = Vec::from_iter(all.filter(|it| it.extension() == Some(extension.as_ref())));
    assert!(!files.is_empty(), "{} has no .{extension} file", directory.display());
    files.sort();
    files
}

fn compressed_tar(file: &Path) -> tar::Archive<GzDecoder<File>> {
    tar::Archive::new(GzDecoder::new(File::open(file).unwrap()))
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

fn json_file(file: &Path) -> Value {
    json(&fs::read_to_string(file).unwrap())
}

fn items(array: &Value) -> &[Value] {
    array.as_array().unwrap_or_else(|| panic!("{array} is no array"))
}
