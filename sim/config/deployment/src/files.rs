//! Reads the user's files. Those files refer to others by their paths on the production host, so
//! this module also finds the local copies of such files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use crate::{Place, Replaced, Unreadable};

/// Larger files are refused, because no configuration or certificate is that large.
const SIZE_MAX_MB: u64 = detsim_record::text::bytes_max::SETTINGS >> 20;

/// How the first line of a private key ends, in PEM (RFC 7468).
pub const KEY_BEGINS: &str = "PRIVATE KEY-----";

/// The directories, relative to a host's root, that contain configuration. A path that includes one
/// of them reveals which local directory stands for that root.
const SYSTEM_DIRECTORIES: [&str; 8] = [
    "etc",
    "usr/lib/systemd",
    "usr/local/lib/systemd",
    "lib/systemd",
    "run/systemd",
    "var/lib",
    "usr/bin",
    "usr/local/bin",
];

/// A file's text.
#[derive(Clone, Debug, Default)]
pub struct Text {
    pub path: PathBuf,
    pub text: Arc<str>,
    /// The offset at which each line begins.
    starts: Arc<[usize]>,
}

impl Text {
    pub fn new(path: &Path, text: &str) -> Text {
        let starts = [0].into_iter().chain(text.match_indices('\n').map(|(at, _)| at + 1));
        Text { path: path.to_owned(), text: text.into(), starts: starts.collect() }
    }

    /// The lines from the line `from` on, which counts from 1.
    fn lines_from(&self, from: usize) -> impl Iterator<Item = (usize, &str)> {
        let start = self.starts.get(from.saturating_sub(1)).map_or(self.text.len(), |start| *start);
        (from.max(1)..).zip(self.text[start..].lines())
    }

    /// A line by its number. It is empty if there is none.
    pub fn line(&self, number: usize) -> &str {
        self.lines_from(number).next().map_or("", |(_, line)| line)
    }

    /// Returns each line with its number, which starts at 1.
    pub fn numbered_lines(&self) -> impl Iterator<Item = (usize, &str)> {
        self.lines_from(1)
    }

    /// The place of a line in this file. Line 0 means the whole file.
    pub fn at(&self, line: usize) -> Place {
        Place { file: self.path.display().to_string(), line }
    }

    /// Finds the first line at or after `from` that contains `needle` and is not a comment. A match
    /// must not be the prefix of a longer name. Falls back to the line `from`.
    pub fn find(&self, needle: &str, from: usize) -> Place {
        self.first(from, |line| !line.trim_start().starts_with('#') && contains_name(line, needle))
    }

    /// Like `find`, for a line that begins with the YAML key `key`.
    pub fn find_key(&self, key: &str, from: usize) -> Place {
        self.first(from, |line| {
            line.split(':').next().is_some_and(|first| first.trim_matches([' ', '"', '\'']) == key)
        })
    }

    fn first(&self, from: usize, has: impl Fn(&str) -> bool) -> Place {
        let mut lines = self.lines_from(from);
        self.at(lines.find(|(_, line)| has(line)).map_or(from, |(number, _)| number))
    }
}

/// Whether `needle` occurs in `line` other than as the prefix of a longer name.
fn contains_name(line: &str, needle: &str) -> bool {
    let continues_name = |next: char| next.is_alphanumeric() || "-_".contains(next);
    line.match_indices(needle).any(|(at, _)| !line[at + needle.len()..].starts_with(continues_name))
}

/// Reads files, and caches their text.
#[derive(Debug)]
pub struct Files {
    /// The local directory that stands for `/` on the host, if it was given (`--root`).
    root: Option<PathBuf>,
    /// The text of each file that was given or has been read, by its path.
    texts: BTreeMap<String, String>,
    /// The version of the real files that is read.
    pub replaced: Replaced,
    /// Whether only the files in `texts` exist, so that the real file system is never used.
    pub is_simulated: bool,
    /// The paths that `read` or `read_public` was called with.
    requested: BTreeSet<PathBuf>,
    /// The files that begin with a byte order mark, which their texts lack.
    pub marked: BTreeSet<PathBuf>,
}

impl Files {
    /// Reads the real file system. `texts` overrides the contents of some paths.
    pub fn new(root: Option<PathBuf>, texts: BTreeMap<String, String>) -> Files {
        Files {
            root,
            texts,
            replaced: Replaced::default(),
            is_simulated: false,
            requested: BTreeSet::new(),
            marked: BTreeSet::new(),
        }
    }

    /// Reads a simulated host, which has only the files in `texts`.
    pub fn simulated(texts: BTreeMap<String, String>) -> Files {
        Files { is_simulated: true, ..Files::new(Some("/".into()), texts) }
    }

    /// The text of each file that was read or given, by its path.
    pub fn into_texts(self) -> BTreeMap<String, String> {
        self.texts
    }

    /// Whether any file that was read has a path as it stands, and not as part of a longer one.
    pub fn has_path(&self, path: &str) -> bool {
        let continues = |letter: char| letter.is_alphanumeric() || "._-$%}".contains(letter);
        self.texts.values().any(|text| {
            text.match_indices(path).any(|(at, _)| {
                let after = text[at + path.len()..].trim_start_matches('/');
                !text[..at].ends_with(continues) && !after.starts_with(continues)
            })
        })
    }

    /// Whether a file was asked for under exactly this path, even if reading it failed.
    pub fn has_read(&self, path: &Path) -> bool {
        self.requested.contains(path)
    }

    pub fn exists(&self, path: &Path) -> bool {
        self.texts.contains_key(&*path.to_string_lossy())
            || (!self.is_simulated && self.replaced.locate(path).is_some_and(|file| file.is_file()))
    }

    /// The entries of a directory. One that cannot be listed counts as empty, because callers probe
    /// for directories that usually do not exist.
    pub fn list(&self, directory: &Path) -> Vec<PathBuf> {
        if self.is_simulated {
            return self
                .texts
                .keys()
                .map(PathBuf::from)
                .filter(|path| path.parent() == Some(directory))
                .collect();
        }
        let on_disk = directory.read_dir().into_iter().flatten().flatten();
        self.replaced.list(directory, on_disk.map(|entry| entry.path()).collect())
    }

    /// Reads a regular file. Fails if the file is unreadable or contains a private key.
    pub fn read(&mut self, path: &Path) -> Result<Text, Unreadable> {
        let text = self.read_public(path)?;
        if text.text.ends_with(KEY_BEGINS) {
            let why = "a private key begins here, and detsim never reads keys: pass a copy without \
                the key";
            return text.at(text.text.lines().count()).refuse(why);
        }
        Ok(text)
    }

    /// Reads a regular file. If it has a private key, reading stops at the key's header, and the
    /// text ends with `KEY_BEGINS`. Fails if the file is unreadable or larger than `SIZE_MAX_MB`.
    pub fn read_public(&mut self, path: &Path) -> Result<Text, Unreadable> {
        let place = Text::new(path, "").at(0);
        self.requested.insert(path.to_owned());
        if let Some(known) = self.texts.get(&place.file) {
            return Ok(Text::new(path, known));
        }
        if self.is_simulated {
            return place.refuse("this file does not exist on the host");
        }
        let file = self.replaced.locate(path).ok_or(io::ErrorKind::NotFound.into());
        let bytes = file.and_then(|file| before_private_key(&file));
        if bytes.as_ref().is_ok_and(|bytes| bytes.starts_with("\u{feff}".as_bytes())) {
            self.marked.insert(path.to_owned());
        }
        let read = bytes.and_then(detsim_record::text::decode);
        let content = read.or_else(|error| place.refuse(error.to_string()))?;
        Ok(Text::new(path, self.texts.entry(place.file).or_insert(content)))
    }

    /// The local directory that stands for `/` on the host that the file `owner` configures, if it
    /// is known.
    pub fn root_of(&self, owner: &Path) -> Option<PathBuf> {
        let is_root = |ancestor: &&Path| {
            SYSTEM_DIRECTORIES.iter().any(|dir| owner.starts_with(ancestor.join(dir)))
        };
        self.root.clone().or_else(|| owner.ancestors().find(is_root).map(Path::to_owned))
    }

    /// Finds the local copy of a file that `owner` refers to by its path on the host. It looks
    /// below the host's root first. It then tries ever shorter suffixes of the path in the
    /// directory of `owner`, and after that in its parent.
    pub fn find(&self, owner: &Path, named: &str) -> Option<PathBuf> {
        let parts = Vec::from_iter(
            Path::new(named).components().filter(|part| matches!(part, Component::Normal(_))),
        );
        let suffix = |skipped: usize| PathBuf::from_iter(&parts[skipped..]);
        let directory = owner.parent()?;
        // `parent` only drops the last component, which is wrong for `..` and for an empty path.
        let above = match directory.parent() {
            Some(parent) if directory.file_name().is_some() => parent.to_owned(),
            _ => directory.join(".."),
        };
        let mut candidates = Vec::from_iter(self.root_of(owner).map(|root| root.join(suffix(0))));
        candidates.extend((0..parts.len()).map(|skipped| directory.join(suffix(skipped))));
        // In the parent directory, a match of the file name alone is too likely to be a
        // coincidence. A directory with a namesake of `owner` belongs to another member or cluster.
        let is_free = |path: &PathBuf| {
            owner.file_name().is_none_or(|name| !self.exists(&path.with_file_name(name)))
        };
        let nearby = (1..parts.len()).map(|length| above.join(suffix(length - 1)));
        candidates.extend(nearby.filter(is_free));
        candidates.into_iter().find(|path| self.exists(path))
    }
}

/// Reads a file up to the header line of its first private key. No read goes past a place at which
/// that line could end, so no byte of the key enters this process.
fn before_private_key(path: &Path) -> io::Result<Vec<u8>> {
    let metadata = path.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other(
            "this is not a regular file: save its content to a file, and pass that",
        ));
    }
    if metadata.len() > SIZE_MAX_MB << 20 {
        return Err(io::Error::other(format!(
            "the file is larger than {SIZE_MAX_MB} MB: pass only the part about etcd"
        )));
    }
    let mut file = File::open(path)?;
    let mut bytes = Vec::new();
    let header = KEY_BEGINS.as_bytes();
    loop {
        let begun = (1..=header.len()).rfind(|length| bytes.ends_with(&header[..*length]));
        let mut next = [0; KEY_BEGINS.len()];
        match file.read(&mut next[begun.unwrap_or(0)..])? {
            0 => return Ok(bytes),
            length => bytes.extend(&next[begun.unwrap_or(0)..][..length]),
        }
    }
}
