//! No two modules of a crate or of a large directory may depend on each other. Tests are exempt.

use std::collections::{BTreeMap, BTreeSet};

use super::code::is_in_word;
use super::graph::reachable;
use super::mask::LITERAL;
use super::{Findings, Tree};

/// The directories inside crates whose modules are checked too.
const DIRECTORIES: [&str; 3] =
    ["server/core/src/member/", "sim/jobs/src/engine/", "sim/machine/guest/kernel/parts/"];

/// A source file, with the module of its directory that it belongs to.
struct File<'a> {
    module: &'a str,
    path: &'a str,
    code: &'a str,
}

/// The first place where one module uses another. `used` may also be a name that is not a module,
/// such as an item of the crate's root. Such a name is part of no cycle.
struct Import<'a> {
    user: &'a str,
    used: &'a str,
    path: &'a str,
    line: usize,
}

/// Reports each import that is part of a cycle.
pub fn check(tree: &Tree, findings: &mut Findings) {
    let crates = tree.ending("/src/lib.rs").map(|(root, _)| root.trim_end_matches("lib.rs"));
    for directory in crates.chain(DIRECTORIES) {
        let imports = imports(tree, directory);
        let edges = Vec::from_iter(imports.iter().map(|import| (import.user, import.used)));
        for Import { user, used, path, line } in imports {
            if reachable(used, &edges).contains(user) {
                let message =
                    format!("`{user}` uses `{used}`, which depends on it: move what both need");
                findings.add(path, line, "cycle", message);
            }
        }
    }
}

/// The imports among the modules of a directory, one for each pair of modules.
fn imports<'a>(tree: &'a Tree, directory: &str) -> Vec<Import<'a>> {
    let reexported = reexported(tree, directory);
    let modules = BTreeSet::from_iter(files(tree, directory).map(|file| file.module));
    let mut imports: Vec<Import<'a>> = Vec::new();
    for File { module: user, path, code } in files(tree, directory) {
        for (line, name) in uses(code, &prefixes(directory, &path[directory.len()..])) {
            // A name that the root re-exports stands for the module that defines it.
            let used = match reexported.get(name) {
                Some(owner) if !modules.contains(name) => owner,
                _ => name,
            };
            let is_known = imports.iter().any(|known| known.user == user && known.used == used);
            if used != user && !is_known {
                imports.push(Import { user, used, path, line });
            }
        }
    }
    imports
}

/// The files below a directory, except its root and its tests.
fn files<'a>(tree: &'a Tree, directory: &str) -> impl Iterator<Item = File<'a>> {
    tree.ending(".rs").filter_map(move |(path, source)| {
        let file = path.strip_prefix(directory)?;
        let module = file.split(['/', '.']).next()?;
        let is_exempt = matches!(module, "lib" | "main" | "mod")
            || file.split(['/', '.']).any(|part| part == "tests");
        (!is_exempt).then_some(File { module, path, code: &source.code })
    })
}

/// The names of the public items at the top level of some code.
fn public_items(code: &str) -> impl Iterator<Item = &str> {
    const KEYWORDS: [&str; 7] = ["const", "enum", "fn", "static", "struct", "trait", "type"];
    let items = code.lines().filter_map(|line| line.strip_prefix("pub "));
    items.filter_map(|item| names(item).find(|word| !KEYWORDS.contains(word)))
}

/// The names that follow one of these prefixes, each with the prefix's line. Top-level items with
/// `#[cfg(test)]` are skipped. The code must be masked, and formatted by rustfmt.
fn uses<'a>(code: &'a str, prefixes: &[String]) -> Vec<(usize, &'a str)> {
    let mut uses = Vec::new();
    let mut rest = code;
    let mut is_in_test_item = false;
    for (number, line) in (1..).zip(code.split_inclusive('\n')) {
        if is_in_test_item || line == "#[cfg(test)]\n" {
            is_in_test_item = !ends_top_level_item(line);
        } else {
            for (at, prefix) in prefixes.iter().flat_map(|prefix| line.match_indices(prefix)) {
                // A group of paths may continue on the next lines.
                for name in heads(&rest[at + prefix.len()..]) {
                    uses.push((number, name));
                }
            }
        }
        rest = &rest[line.len()..];
    }
    uses
}

/// Whether a line ends in `;` or `}`, and is neither indented nor the rest of a string literal.
fn ends_top_level_item(line: &str) -> bool {
    !line.starts_with([' ', '"', LITERAL]) && line.trim_end().ends_with([';', '}'])
}

/// The first name of the path that a text begins with, or of each path in a group: `{a, b::c}`.
fn heads(text: &str) -> Vec<&str> {
    if !text.starts_with('{') {
        return names(text).take(1).collect();
    }
    let mut heads = Vec::new();
    let mut depth = 0;
    for part in text.split_inclusive(['{', ',', '}']) {
        // Only the outermost group's paths count. Each part ends with the delimiter after it.
        if depth == 1 {
            heads.extend(names(part).next());
        }
        depth += i32::from(part.ends_with('{')) - i32::from(part.ends_with('}'));
        if depth == 0 {
            break;
        }
    }
    heads
}

/// The identifiers in a text.
fn names(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character| !is_in_word(character)).filter(|name| !name.is_empty())
}

/// For each name that the root of a directory re-exports, the module that it comes from.
fn reexported<'a>(tree: &'a Tree, directory: &str) -> BTreeMap<&'a str, &'a str> {
    let roots = ["lib.rs", "mod.rs"].map(|root| tree.texts.get(&format!("{directory}{root}")));
    let mut owners = BTreeMap::new();
    for statement in roots.into_iter().flatten().flat_map(|root| root.code.split(';')) {
        // At the top level, a space precedes `use` only after a visibility such as `pub(crate)`.
        let Some((_, paths)) = statement.split_once(" use ") else { continue };
        let mut segments = names(paths).filter(|name| !matches!(*name, "self" | "crate"));
        let Some(module) = segments.next() else { continue };
        owners.extend(segments.map(|name| (name, module)));
        if paths.ends_with('*') {
            for file in files(tree, directory).filter(|file| file.module == module) {
                owners.extend(public_items(file.code).map(|name| (name, module)));
            }
        }
    }
    owners
}

/// The absolute and the relative path by which `file` names the module of `directory`. For the file
/// `raft/proposals.rs` in `server/core/src/member/`, they are `crate::member::` and
/// `super::super::`.
fn prefixes(directory: &str, file: &str) -> [String; 2] {
    // The guest kernel is a crate without a `src`.
    let directory = directory.trim_start_matches("sim/machine/guest/kernel/");
    let module = directory.rsplit("src/").next().unwrap_or_default().replace('/', "::");
    // Each part of the file's path is one module to climb, except for a final `mod.rs`.
    let depth = file.trim_end_matches("/mod.rs").split('/').count();
    [format!("crate::{module}"), "super::".repeat(depth)]
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn every_listed_directory_exists() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        for directory in DIRECTORIES {
            assert!(root.join(directory).is_dir(), "{directory}");
        }
    }

    #[test]
    fn only_the_items_of_tests_are_skipped() {
        let code = "#[cfg(test)]\nfn helper() {\n    crate::a::f();\n}\nuse crate::b;\n\
                    #[cfg(test)]\n#[cfg(unix)]\nmod tests {\n    use crate::c;\n}\n";
        assert_eq!(uses(code, &["crate::".to_owned()]), [(5, "b")]);
    }

    #[test]
    fn only_a_module_named_tests_is_exempt() {
        let mut tree = Tree::default();
        for path in ["src/contests.rs", "src/a/tests.rs", "src/tests/b.rs"] {
            tree.add(path, Vec::new());
        }
        assert_eq!(Vec::from_iter(files(&tree, "src/").map(|file| file.module)), ["contests"]);
    }
}
