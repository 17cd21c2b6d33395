//! Text that refers to a place in one of the user's files.

use std::cmp::Ordering;
use std::fmt;

use serde::{Serialize, Serializer};

/// Sentences about a place in a file. They are displayed, serialized and compared as
/// `etcd.service:3: Remove --debug.`
///
/// The place is kept apart, so that the same sentences about different files can be merged.
#[derive(Clone, Debug, Eq)]
pub struct Located {
    /// The file's path. It is empty if the text refers to no file.
    pub file: String,
    /// The line number, counted from 1. It is 0 if the text refers to no particular line.
    pub line: usize,
    /// The sentences, without their place.
    pub text: String,
}

impl From<String> for Located {
    fn from(text: String) -> Located {
        Located { file: String::new(), line: 0, text }
    }
}

impl From<&str> for Located {
    fn from(text: &str) -> Located {
        text.to_owned().into()
    }
}

impl fmt::Display for Located {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Located { file, line, text } = self;
        match line {
            0 if file.is_empty() => f.write_str(text),
            0 => write!(f, "{file}: {text}"),
            _ => write!(f, "{file}:{line}: {text}"),
        }
    }
}

impl Serialize for Located {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl PartialEq for Located {
    fn eq(&self, other: &Located) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Ord for Located {
    fn cmp(&self, other: &Located) -> Ordering {
        self.to_string().cmp(&other.to_string())
    }
}

impl PartialOrd for Located {
    fn partial_cmp(&self, other: &Located) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equality_agrees_with_the_order() {
        let placed = Located { file: "a".to_owned(), line: 3, text: "b".to_owned() };
        assert_eq!(placed, Located::from("a:3: b"));
    }
}
