//! Resolves paths, as path_resolution(7) describes it. A guest's tree is its host's simulated disk,
//! with read-only files in front: those that a scenario gives, and some of the real machine.
//!
//! A **canonical** path is relative to the root, and has no `.`, `..` or symbolic links.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use detcd::storage::disk::join;
use detsim_guest::abi::*;
use detsim_guest::protocol::{Entry, Status};
use detsim_kernel::disk::{Attributes, Disk, Metadata, digest};

use super::Failure;
use super::layout::{self, COMMANDS, Userland, WORK};
use crate::inputs::{Input, Inputs};

/// The names that Node.js looks for in each directory above a script.
const NODE: [&str; 2] = ["node_modules", "package.json"];
/// Linux's limits on the symbolic links in one path, and on the length of a name.
const LINKS_MAX: u32 = 40;
const NAME_MAX: usize = 255;
/// The directory in which detsim keeps its results. Those of earlier runs must not change later
/// ones.
const RESULTS: &str = "detsim-out";
/// How deep Python modules are sought below a directory. The limit bounds the cost of a listing.
const PACKAGE_DEPTH_MAX: u32 = 4;
/// The time of files that are not on the disk, in seconds: 2020-01-01.
const INSTALLED: i64 = 1_577_836_800;

/// Where the content of a node comes from.
#[derive(Clone, Debug)]
pub enum Source {
    Disk,
    /// A directory that the disk gets when something is created in it.
    Implied,
    /// A read-only file with this content.
    Fixed(Bytes),
    /// The input with this name.
    Machine(String),
}

#[derive(Clone, Debug)]
pub struct Node {
    pub source: Source,
    pub status: Status,
    /// The target, if the node is a symbolic link.
    pub target: String,
}

/// A canonical path in a directory that exists, and what is there.
pub struct Place {
    pub path: String,
    pub node: Option<Node>,
    /// Whether the path ended with a slash, so that only a directory may be created there.
    pub has_slash: bool,
}

#[derive(Debug)]
pub struct Tree {
    pub disk: Disk,
    /// What an application sees of the real machine. It is `None` for a server.
    pub userland: Option<Userland>,
    inputs: Arc<Inputs>,
    /// The read-only files, by canonical path.
    fixed: BTreeMap<String, Bytes>,
    /// The mount points of inputs, each with the name of its input.
    mounts: BTreeMap<String, String>,
    /// The skeleton, and the directories that lead to fixed files and mounts.
    implied: BTreeSet<String>,
    /// Some process has executed Python.
    pub runs_python: bool,
    /// The checksums of the inputs that were opened.
    pub checksums_read: BTreeSet<String>,
    /// The refusals that have not been reported yet. Each text follows "cannot".
    pub refusals: Vec<String>,
}

/// The directory and the last name of a path.
pub fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// Joins a name to a directory and normalizes the result, without following symbolic links.
pub fn lexical(directory: &str, name: &str) -> String {
    detsim_hosts::path(&join(if name.starts_with('/') { "" } else { directory }, name))
}

/// Resolves a relative path against the directory that contains an input.
fn beside(input: &str, path: &str) -> String {
    Path::new(input).parent().unwrap_or(Path::new("")).join(path).display().to_string()
}

/// Whether a path looks like that of a program, a script or a package of Node.js.
pub fn is_code(path: &str) -> bool {
    let (directory, name) = split(path);
    name.rsplit_once('.').is_some_and(|(_, ending)| layout::CODE.contains(&ending))
        || split(directory).1 == "bin"
        || NODE.contains(&name)
}

/// A path and its directories, except the root.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |path| Some(split(path).0))
        .take_while(|path| !path.is_empty())
}

/// Deciding what is visible.
impl Tree {
    pub fn new(disk: Disk, userland: Option<Userland>, inputs: Arc<Inputs>) -> Tree {
        let mut tree = Tree {
            disk,
            userland,
            inputs,
            fixed: BTreeMap::new(),
            mounts: BTreeMap::new(),
            implied: BTreeSet::new(),
            runs_python: false,
            checksums_read: BTreeSet::new(),
            refusals: Vec::new(),
        };
        let mut system: &[&str] = &[];
        if tree.userland.is_some() {
            system = layout::SYSTEM;
            for path in layout::SKELETON {
                tree.imply(path);
            }
        }
        for path in system.iter().chain(layout::LIBRARIES) {
            tree.mount(path, &format!("/{path}"));
        }
        tree
    }

    pub fn is_sidecar(&self) -> bool {
        self.userland.as_ref().is_some_and(|userland| userland.is_sidecar)
    }

    /// A sidecar runs as root.
    pub fn user(&self) -> u32 {
        if self.is_sidecar() { 0 } else { layout::USER }
    }

    /// Creates or replaces a read-only file at a canonical path.
    pub fn put(&mut self, path: String, content: Bytes) {
        self.imply(split(&path).0);
        self.fixed.insert(path, content);
    }

    /// Makes a directory and its ancestors exist for the guest, without creating them on the disk.
    fn imply(&mut self, directory: &str) {
        self.implied.extend(ancestors(directory).map(str::to_owned));
    }

    /// The input that would be at a path, if that is in a mount.
    fn input_at(&self, path: &str) -> Option<String> {
        ancestors(path)
            .find_map(|mount| Some(format!("{}{}", self.mounts.get(mount)?, &path[mount.len()..])))
    }

    /// Whether a directory belongs to the simulated disk's skeleton, so that no input may be
    /// mounted over it.
    fn is_skeleton(path: &str) -> bool {
        path == "etc" || layout::SKELETON.iter().any(|own| Path::new(own).starts_with(path))
    }

    /// Shows an input at a canonical path. Does nothing if the input is missing, or if the path
    /// belongs to the skeleton, to another mount or to the guest kernel.
    fn mount(&mut self, path: &str, input: &str) {
        let is_taken = Tree::is_skeleton(path) || self.input_at(path).is_some();
        let is_of_guest_kernel =
            ["dev", "proc", "sys"].iter().any(|top| Path::new(path).starts_with(top));
        if !is_taken && !is_of_guest_kernel && self.inputs.look_up(input).is_some() {
            self.imply(split(path).0);
            self.mounts.insert(path.to_owned(), input.to_owned());
        }
    }

    /// Mounts an input. If it is an installed program, also mounts what was installed with it.
    fn mount_with_installation(&mut self, path: &str, input: &str) {
        let (prefix, directory) = split(split(path).0);
        let parts = match directory {
            _ if self.userland.is_none() || self.input_at(path).is_some() => &[],
            "bin" | "sbin" => layout::INSTALLATION,
            // Version managers such as pyenv have shims, which choose among the versions beside
            // them.
            "shims" => &["."],
            _ => &[],
        };
        // The input's own directory may have another name than the guest's, or be missing from a
        // relative name. The installation is then reached through `..`.
        let input_directory =
            Path::new(input).parent().filter(|parent| parent.ends_with(directory));
        for part in parts {
            let input = match input_directory.and_then(Path::to_str) {
                Some(directory) => beside(directory, part),
                None => beside(input, &format!("../{part}")),
            };
            self.mount(&lexical(prefix, part), &input);
        }
        self.mount(path, input);
    }

    /// Makes a file or a directory of the real machine visible under the same name. For a skeleton
    /// directory, its entries are mounted one by one.
    pub fn show(&mut self, name: &str) {
        let path = lexical(WORK, name);
        let name = name.trim_end_matches('/');
        // The path `a/../b` can be resolved only if the directory `a` exists.
        for (at, _) in name.match_indices("/../") {
            self.imply(&lexical(WORK, &name[..at]));
        }
        if !Tree::is_skeleton(&path) {
            return self.mount_with_installation(&path, name);
        }
        for entry in self.inputs.list(name) {
            if entry != RESULTS {
                self.show(&format!("{name}/{entry}"));
            }
        }
    }

    /// Shows an argument if it is a script, along with the packages that Node would find for it.
    pub fn show_script(&mut self, argument: &str) {
        if !is_code(argument) {
            return;
        }
        self.show(argument);
        // This covers the extensions `js`, `cjs` and `mjs`.
        if argument.ends_with("js") {
            for path in ancestors(argument) {
                for name in NODE {
                    self.show(&beside(path, name));
                }
            }
        }
    }

    /// The name of the input that a canonical path would show if it were mounted, provided that the
    /// input exists. The guest's working directory and its two parents correspond to those of
    /// detsim, except for dotfiles in the parents. That relative name is tried first, and then the
    /// same absolute path on the real machine.
    fn hidden_input(&self, path: &str) -> Option<String> {
        let mut candidates = vec![format!("/{path}")];
        for (directory, name) in ancestors(WORK).zip([".", "..", "../.."]) {
            if Path::new(path).starts_with(directory)
                && let Some(rest) = path.strip_prefix(directory)
                && (name == "." || !rest.starts_with("/."))
            {
                candidates.insert(0, format!("{name}{rest}"));
                break;
            }
        }
        candidates.into_iter().find(|name| self.inputs.look_up(name).is_some())
    }

    /// Whether an input is a Python module, or has one at most so many levels below it.
    fn has_module(&self, input: &str, depth: u32) -> bool {
        let below = |name: &String| self.has_module(&format!("{input}/{name}"), depth - 1);
        // Python cannot import a package whose name has a dot or a hyphen.
        let is_package = || {
            depth > 0
                && !split(input).1.contains(['.', '-'])
                && self.inputs.list(input).iter().any(below)
        };
        (input.ends_with(".py") || is_package()) && self.inputs.look_up(input).is_some()
    }

    /// Handles a path that the guest has not found. If the real machine has code there, or `access`
    /// is `X_OK`, the file becomes visible, and this returns true. Any other file that the machine
    /// has there is recorded as a refusal, unless it is `OPTIONAL`.
    pub fn handle_missing(&mut self, path: &str, access: u64) -> bool {
        let path = lexical("", path);
        let is_optional = layout::OPTIONAL.iter().any(|prefix| path.starts_with(prefix))
            || path.contains("__pycache__");
        if self.userland.is_none() || is_optional || self.input_at(&path).is_some() {
            return false;
        }
        let Some(name) = self.hidden_input(&path) else { return false };
        // Files in the real `/tmp` are leftovers, and not the program's code.
        if access == X_OK || (is_code(&name) && split(&path).0 != "tmp") {
            self.show_script(&name);
            self.show(&name);
            return self.input_at(&path).is_some();
        }
        // Nothing can be mounted below `/sys`, so the hint to use `files=` would not help there.
        self.refusals.push(if name.starts_with("/sys/") {
            format!("provide {name}")
        } else {
            format!("show {} unless `files=` names it", name.trim_start_matches("./"))
        });
        false
    }

    /// Prepares the listing of a directory of which the guest sees only a part. Python finds its
    /// modules by listing, so they become visible. For other programs, a hidden entry is recorded
    /// as a refusal.
    pub fn before_listing(&mut self, path: &str) {
        let is_partial = self.userland.is_some() && (path == WORK || !Tree::is_skeleton(path));
        if !is_partial {
            return;
        }
        let Some(name) = self.hidden_input(path) else { return };
        for entry in self.inputs.list(&name).into_iter().filter(|entry| entry != RESULTS) {
            let input = format!("{name}/{entry}");
            if self.node(&join(path, &entry)).is_some() {
                continue;
            }
            if !self.runs_python && self.inputs.look_up(&input).is_some() {
                return self.refusals.push(format!("list all of {name}/ unless `files=` names it"));
            }
            if self.has_module(&input, PACKAGE_DEPTH_MAX) {
                self.show(&input);
            }
        }
    }
}

/// Finding files.
impl Tree {
    pub fn node_on_disk(&self, Metadata { inode, len }: Metadata) -> Node {
        let Attributes { mode, owner, accessed, modified, target } =
            self.disk.with_attributes(inode, |stored| stored.clone());
        // The defaults are private, because etcd warns about a data directory that others may read.
        let mode = mode.unwrap_or(if len.is_some() { S_IFREG | 0o600 } else { S_IFDIR | 0o700 });
        let (owner, group) = owner.unwrap_or((layout::USER, layout::USER));
        let links = if len.is_some() { self.disk.links(inode) as u32 } else { 1 };
        // A symbolic link is stored as an empty file, and its length is that of its target.
        let length = len.unwrap_or(0) + target.len() as u64;
        let status = Status {
            inode,
            mode,
            links,
            owner,
            group,
            length,
            accessed,
            modified,
            is_read_only: false,
        };
        Node { source: Source::Disk, status, target }
    }

    /// A node that is not on the simulated disk. Its inode number is derived from its path.
    fn node_beside_disk(&self, path: &str, source: Source, input: Input) -> Node {
        let Input { mode, length, modified, target, .. } = input;
        let time = modified.unwrap_or(INSTALLED).saturating_mul(1_000_000_000);
        let status = Status {
            // The dynamic linker tells libraries apart by their inodes. Bit 48 keeps the number
            // apart from those of the disk, which count from 0.
            inode: 1 << 48 | digest(path.as_bytes()) >> 16,
            mode,
            links: 1,
            owner: self.user(),
            group: self.user(),
            length: length + target.len() as u64,
            accessed: time,
            modified: time,
            is_read_only: !matches!(source, Source::Implied),
        };
        Node { source, status, target }
    }

    /// The node at a canonical path. Fixed files come first, then commands, then mounted inputs,
    /// and last the disk.
    pub fn node(&self, path: &str) -> Option<Node> {
        let beside_disk = |source, input| Some(self.node_beside_disk(path, source, input));
        if let Some(bytes) = self.fixed.get(path) {
            let mode = S_IFREG | if bytes.starts_with(b"#!") { 0o700 } else { 0o600 };
            let input = Input { mode, length: bytes.len() as u64, ..Input::default() };
            return beside_disk(Source::Fixed(bytes.clone()), input);
        }
        if let Some(Userland { tools, .. }) = &self.userland {
            let (directory, name) = split(path);
            if directory == COMMANDS {
                let link = self.inputs.command(name, tools.get(name))?;
                return beside_disk(Source::Machine(link.target.clone()), link);
            }
            // The commands that detsim provides also appear in directories such as `/usr/bin`,
            // except where the link to a tool would lead back to itself.
            if layout::SYSTEM_COMMANDS.contains(&directory)
                && (tools.contains_key(name) || self.fixed.contains_key(&join(COMMANDS, name)))
                && let Some(command) = self.node(&join(COMMANDS, name))
                && !self.leads_through(&command.target, path)
            {
                return Some(command);
            }
        }
        if let Some(name) = self.input_at(path)
            && let Some(input) = self.inputs.look_up(&name)
        {
            return beside_disk(Source::Machine(name), input);
        }
        let on_disk = self.disk.metadata(path).ok().map(|metadata| self.node_on_disk(metadata));
        if !self.implied.contains(path) {
            return on_disk;
        }
        // An implied directory keeps its inode number when it is created on the disk.
        let mut node =
            beside_disk(Source::Implied, Input { mode: S_IFDIR | 0o700, ..Input::default() })?;
        if let Some(Node { status, .. }) = on_disk {
            node.status = Status { inode: node.status.inode, ..status };
        }
        Some(node)
    }

    /// Whether a link's `target`, or a further link of the real machine behind it, names a
    /// canonical path. `/bin` and `/sbin` count as their namesakes in `/usr`, to which they are
    /// links on most machines. The empty target of a file that is no link leads nowhere.
    fn leads_through(&self, target: &str, path: &str) -> bool {
        let mut name = target.to_owned();
        for _ in 0..LINKS_MAX {
            if lexical("", &name).trim_start_matches("usr/") == path.trim_start_matches("usr/") {
                return true;
            }
            match self.inputs.look_up(&name) {
                Some(link) if !link.target.is_empty() => name = beside(&name, &link.target),
                _ => break,
            }
        }
        false
    }

    /// Fails unless the user has these permissions. A server is taken to have all.
    pub fn require(&self, status: &Status, wanted: u64) -> Result<(), Errno> {
        if self.userland.is_none() || status.permits(self.user(), wanted) {
            Ok(())
        } else {
            Err(EACCES)
        }
    }

    /// Resolves an absolute path, of which only the last part may be missing. `follows` says
    /// whether a symbolic link in the last part is followed. The real machine's links mount their
    /// targets on the way.
    pub fn resolve(&mut self, path: &str, follows: bool) -> Result<Place, Failure> {
        let parts = |path: &str| Vec::from_iter(path.rsplit('/').map(str::to_owned));
        // `rest` is a stack of the components that remain, with the next one on top.
        let mut rest = parts(path);
        let mut links = 0;
        let root =
            |tree: &Tree| Place { path: String::new(), node: tree.node(""), has_slash: false };
        let mut place = root(self);
        while let Some(name) = rest.pop() {
            match &place.node {
                Some(node) if node.status.kind() != S_IFDIR => return Err(ENOTDIR.into()),
                _ if name.is_empty() => continue,
                _ if name.len() > NAME_MAX => return Err(ENAMETOOLONG.into()),
                directory => self.require(&directory.as_ref().ok_or(ENOENT)?.status, X_OK)?,
            }
            let path = lexical(&place.path, &name);
            match self.node(&path) {
                Some(link) if link.status.kind() == S_IFLNK && (follows || !rest.is_empty()) => {
                    links += 1;
                    if links > LINKS_MAX {
                        return Err(ELOOP.into());
                    }
                    if let Source::Machine(input) = &link.source {
                        let target = lexical(&place.path, &link.target);
                        self.mount_with_installation(&target, &beside(input, &link.target));
                    }
                    if link.target.starts_with('/') {
                        place = root(self);
                    }
                    rest.extend(parts(&link.target));
                }
                // A link has led into `/dev` or `/proc`, which the guest kernel serves.
                None if links > 0 && matches!(&*place.path, "dev" | "proc") => {
                    let whole = rest.iter().rfold(path, |path, name| join(&path, name));
                    return Err(Failure::Elsewhere(format!("/{whole}")));
                }
                node => place = Place { path, node, has_slash: !rest.is_empty() },
            }
        }
        Ok(place)
    }

    /// Resolves the path of something that must exist.
    pub fn find(&mut self, path: &str, follows: bool) -> Result<(String, Node), Failure> {
        let place = self.resolve(path, follows)?;
        Ok((place.path, place.node.ok_or(ENOENT)?))
    }

    /// Like `find`, and follows a symbolic link at the end of the path.
    pub fn follow(&mut self, path: &str) -> Result<(String, Node), Failure> {
        self.find(path, true)
    }

    /// Resolves the directory entry that a path names, even if that is a symbolic link. Trailing
    /// slashes are ignored.
    pub fn resolve_entry(&mut self, path: &str) -> Result<Place, Failure> {
        self.resolve(path.trim_end_matches('/'), false)
    }

    /// The entries of a directory, in the order of their names.
    pub fn list(&self, path: &str) -> Vec<Entry> {
        let mut names = BTreeSet::from_iter(self.disk.names(path));
        names.extend(self.input_at(path).iter().flat_map(|input| self.inputs.list(input)));
        // A server's listing has only what is on the disk, or inside a mount.
        if self.userland.is_some() {
            for known in self.fixed.keys().chain(self.mounts.keys()).chain(&self.implied) {
                let (directory, name) = split(known);
                if directory == path {
                    names.insert(name.to_owned());
                }
            }
            names.extend([".", ".."].map(str::to_owned));
        }
        let entry = |name: String| {
            let Status { inode, mode, .. } = self.node(&lexical(path, &name))?.status;
            Some(Entry { name, inode, mode })
        };
        names.into_iter().filter_map(entry).collect()
    }

    /// Returns the real path at which the guest can read an input, and records its checksum.
    pub fn open_input(&mut self, name: &str) -> Result<PathBuf, Errno> {
        let (path, sum) = self.inputs.open(name).ok_or(EACCES)?;
        self.checksums_read.insert(sum);
        Ok(path)
    }
}

#[cfg(test)]
mod tests {
    use detsim_kernel::disk::DiskTimes;
    use detsim_kernel::seed::Streams;

    use super::*;

    #[test]
    fn a_tool_appears_among_the_system_commands_unless_its_link_would_point_to_itself() {
        let appears = |installed: &str, path: &str| {
            let disk = Disk::new(DiskTimes::STEPS, Streams::new(1).stream("disk"));
            let tools = BTreeMap::from([("tool".to_owned(), PathBuf::from(installed))]);
            let userland = Userland { tools, ..Userland::default() };
            let tree = Tree::new(disk, Some(userland), Arc::default());
            tree.node(path).is_some_and(|node| node.target == installed)
        };
        assert!(appears("/usr/local/bin/tool", "usr/bin/tool"));
        assert!(!appears("/usr/local/bin/tool", "usr/local/bin/tool"));
        assert!(!appears("/sbin/tool", "sbin/tool"));
        assert!(!appears("/bin/tool", "usr/bin/tool"));
    }
}
