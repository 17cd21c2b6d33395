//! Reads the user's files, and finds those that they name by their paths on a host.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Component, Path, PathBuf};

use crate::{Place, Unreadable};

/// No configuration or certificate is larger.
const SIZE_MAX: u64 = 8 << 20;

/// How the first line of a private key ends, in PEM (RFC 7468).
pub const KEY_BEGINS: &str = "PRIVATE KEY-----";

/// The directories at the root of a host in which its configuration lies.
const SYSTEM: [&str; 6] =
    ["etc", "usr/lib/systemd", "usr/local/lib/systemd", "lib/systemd", "run/systemd", "var/lib"];

/// A file's text.
#[derive(Clone, Debug, Default)]
pub struct Text {
    pub path: PathBuf,
    pub text: String,
}

impl Text {
    /// A line of it; 0 for the whole file.
    pub fn at(&self, line: usize) -> Place {
        Place { file: self.path.display().to_string(), line }
    }

    /// The first line from `from` on that has `needle` and is no comment, or else `from`.
    pub fn find(&self, needle: &str, from: usize) -> Place {
        let has = |line: &str| {
            let is_whole = |(at, _)| {
                let next = line[at + needle.len()..].chars().next();
                !next.is_some_and(|character: char| {
                    character.is_alphanumeric() || "-_".contains(character)
                })
            };
            !line.trim_start().starts_with('#') && line.match_indices(needle).any(is_whole)
        };
        self.first(from, has)
    }

    /// The same for a line that begins with a key of YAML.
    pub fn find_key(&self, key: &str, from: usize) -> Place {
        self.first(from, |line| {
            line.split(':').next().is_some_and(|first| first.trim_matches([' ', '"', '\'']) == key)
        })
    }

    /// Its lines from one on and before another, which keep their numbers.
    pub fn part(&self, from: usize, to: usize) -> Text {
        let lines = (1..to).zip(self.text.split_inclusive('\n'));
        let text = lines.map(|(number, line)| if number < from { "\n" } else { line }).collect();
        Text { path: self.path.clone(), text }
    }

    fn first(&self, from: usize, has: impl Fn(&str) -> bool) -> Place {
        let mut lines = (1..).zip(self.text.lines()).skip(from.saturating_sub(1));
        self.at(lines.find(|(_, line)| has(line)).map_or(from, |(number, _)| number))
    }
}

/// Remembers what was read.
#[derive(Debug)]
pub struct Files {
    root: Option<PathBuf>,
    texts: BTreeMap<String, String>,
    /// There are no files but those of `texts`.
    is_simulated: bool,
    /// The paths that were asked for.
    read: Vec<PathBuf>,
}

impl Files {
    pub fn new(root: Option<PathBuf>, texts: BTreeMap<String, String>) -> Files {
        Files { root, texts, is_simulated: false, read: Vec::new() }
    }

    pub fn simulated(texts: BTreeMap<String, String>) -> Files {
        Files { root: Some("/".into()), texts, is_simulated: true, read: Vec::new() }
    }

    pub fn into_texts(self) -> BTreeMap<String, String> {
        self.texts
    }

    pub fn has_read(&self, path: &Path) -> bool {
        self.read.iter().any(|read| read == path)
    }

    pub fn exists(&self, path: &Path) -> bool {
        self.texts.contains_key(&*path.to_string_lossy()) || !self.is_simulated && path.is_file()
    }

    /// The entries of a directory.
    pub fn list(&self, directory: &Path) -> Vec<PathBuf> {
        if self.is_simulated {
            return self
                .texts
                .keys()
                .map(PathBuf::from)
                .filter(|path| path.parent() == Some(directory))
                .collect();
        }
        directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()).collect()
    }

    /// Reads a regular file, which must hold no private key.
    pub fn read(&mut self, path: &Path) -> Result<Text, Unreadable> {
        let text = self.read_public(path)?;
        if text.text.ends_with(KEY_BEGINS) {
            let why = "a private key begins here, and detsim never reads keys: pass a copy without the key";
            return text.at(text.text.lines().count()).refuse(why);
        }
        Ok(text)
    }

    /// Reads a regular file, up to the end of the line that announces its first private key.
    pub fn read_public(&mut self, path: &Path) -> Result<Text, Unreadable> {
        let mut text = Text { path: path.to_owned(), text: String::new() };
        self.read.push(path.to_owned());
        match self.texts.get(&text.at(0).file) {
            Some(known) => return Ok(Text { text: known.clone(), ..text }),
            None if self.is_simulated => {
                return text.at(0).refuse("this file does not exist on the host");
            }
            None => {}
        }
        let read = std::fs::metadata(path).and_then(|metadata| match metadata.len() {
            _ if !metadata.is_file() => Err(std::io::Error::other(
                "this is not a regular file: save its content to a file, and pass that",
            )),
            0..=SIZE_MAX => before_private_key(File::open(path)?),
            _ => Err(std::io::Error::other(
                "the file is larger than 8 MB: pass only the part about etcd",
            )),
        });
        let bytes = read.or_else(|error| text.at(0).refuse(error.to_string()))?;
        text.text = String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').to_owned();
        self.texts.insert(text.at(0).file, text.text.clone());
        Ok(text)
    }

    /// The directory that stands for the root of the host that `owner` configures, if one is known.
    pub fn root_of(&self, owner: &Path) -> Option<PathBuf> {
        let above =
            |ancestor: &&Path| SYSTEM.iter().any(|dir| owner.starts_with(ancestor.join(dir)));
        self.root.clone().or_else(|| owner.ancestors().find(above).map(Path::to_owned))
    }

    /// Finds the file that `owner` names by its path on a host. It is sought below the root, and
    /// then by ever shorter ends of its path beside `owner`, or one directory above that.
    pub fn find(&self, owner: &Path, named: &str) -> Option<PathBuf> {
        let parts =
            Path::new(named).components().filter(|part| matches!(part, Component::Normal(_)));
        let parts: Vec<Component<'_>> = parts.collect();
        let end = |skipped: usize| PathBuf::from_iter(&parts[skipped..]);
        let directory = owner.parent()?;
        let above = directory
            .file_name()
            .and(directory.parent())
            .map_or(directory.join(".."), Path::to_owned);
        let beside = (0..parts.len()).flat_map(|skipped| {
            // A bare name in the directory above is too weak a hint.
            let has_directory = skipped + 1 < parts.len();
            [Some(directory.join(end(skipped))), has_directory.then(|| above.join(end(skipped)))]
        });
        let below_root = self.root_of(owner).map(|root| root.join(end(0)));
        below_root.into_iter().chain(beside.flatten()).find(|path| self.exists(path))
    }
}

/// Reads one byte at a time, so that no byte of a key is ever fetched.
fn before_private_key(mut file: File) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut next = [0];
    while !bytes.ends_with(KEY_BEGINS.as_bytes()) && file.read(&mut next)? == 1 {
        bytes.push(next[0]);
    }
    Ok(bytes)
}
