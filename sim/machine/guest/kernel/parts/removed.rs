//! The paths of open files and working directories whose names were removed. Such a path is moved
//! below a directory that cannot exist, so it never leads to a later file with the same name.

use alloc::format;
use alloc::string::String;

const NOWHERE: &str = "/\0";

pub fn mark(path: &mut String) {
    path.insert_str(0, NOWHERE);
}

pub fn is_marked(path: &str) -> bool {
    path.starts_with(NOWHERE)
}

/// A path as the links in `/proc` show it.
pub fn shown(path: &str) -> String {
    path.strip_prefix(NOWHERE).map_or_else(|| path.into(), |path| format!("{path} (deleted)"))
}
