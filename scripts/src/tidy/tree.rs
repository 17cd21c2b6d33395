//! The files to check: the working copies of everything that git tracks or would add.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::process::Command;

use super::mask::mask;

/// A file's text and its masked code.
#[derive(Clone, Debug)]
pub struct Source {
    /// The text.
    pub text: String,
    /// The text with comments and the insides of literals masked, for Rust; otherwise empty.
    pub code: String,
}

/// The repository's files by path from its root.
#[derive(Clone, Debug, Default)]
pub struct Tree {
    /// Text files, except generated code.
    pub texts: BTreeMap<String, Source>,
}

impl Tree {
    /// Reads the repository at `root`.
    ///
    /// # Errors
    ///
    /// If git cannot list the files, or one of them cannot be read.
    pub fn read(root: &Path) -> io::Result<Tree> {
        let listed = Command::new("git")
            .args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"])
            .current_dir(root)
            .output()?;
        if !listed.status.success() {
            let stderr = String::from_utf8_lossy(&listed.stderr).trim().to_owned();
            return Err(io::Error::other(format!("git ls-files: {stderr}")));
        }
        let mut tree = Tree::default();
        for path in String::from_utf8_lossy(&listed.stdout).split_terminator('\0') {
            match std::fs::read(root.join(path)) {
                Ok(bytes) => tree.add(path, bytes),
                // Removed on disk and not yet in the index.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(tree)
    }

    /// Adds a file.
    pub fn add(&mut self, path: &str, bytes: Vec<u8>) {
        // Nobody can correct generated code.
        if let Ok(text) = String::from_utf8(bytes)
            && !text.starts_with("// This file is @generated")
        {
            let code = if path.ends_with(".rs") { mask(&text) } else { String::new() };
            self.texts.insert(path.to_owned(), Source { text, code });
        }
    }

    /// The text of a file, which is empty if the file is missing, binary or generated.
    pub fn text(&self, path: &str) -> &str {
        self.texts.get(path).map_or("", |source| &source.text)
    }

    /// Text files whose path ends with `end`.
    pub fn ending<'a>(&'a self, end: &'a str) -> impl Iterator<Item = (&'a str, &'a Source)> {
        self.texts
            .iter()
            .filter(move |(path, _)| path.ends_with(end))
            .map(|(path, source)| (path.as_str(), source))
    }
}
