//! Syntax errors: file, line, column, what was expected, what was found, and the nearest legal
//! word.

use std::fmt;

/// Why a line is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// An unexpected token.
    Unexpected {
        /// Descriptions of the legal tokens.
        expected: Vec<String>,
        /// The actual token; empty at the end of the line.
        found: String,
        /// The nearest legal word.
        suggestion: Option<String>,
    },
    /// The tokens are legal, but their meaning is invalid.
    Invalid(String),
}

/// An error at a position in a script.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file}:{line}:{column}: {problem}")]
pub struct SyntaxError {
    /// The file name, as given.
    pub file: String,
    /// The 1-based line.
    pub line: u32,
    /// The 1-based column, in characters.
    pub column: u32,
    /// The reason.
    pub problem: Problem,
}

impl SyntaxError {
    /// An error with this message, at a 1-based line and column.
    pub fn invalid(file: &str, line: u32, column: u32, what: impl Into<String>) -> SyntaxError {
        SyntaxError { file: file.to_owned(), line, column, problem: Problem::Invalid(what.into()) }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Problem::Invalid(what) => f.write_str(what),
            Problem::Unexpected { expected, found, suggestion } => {
                write!(f, "expected {}", either(expected))?;
                match found.as_str() {
                    "" => f.write_str(", found the end of the line")?,
                    found => write!(f, ", found `{found}`")?,
                }
                match suggestion {
                    Some(word) => write!(f, "; did you mean `{word}`?"),
                    None => Ok(()),
                }
            }
        }
    }
}

/// Lists the legal tokens as `a, b or c`. If there are none, the line has to end.
pub(crate) fn either(items: &[String]) -> String {
    match items {
        [] => "the end of the line".to_owned(),
        [one] => one.clone(),
        [firsts @ .., last] => format!("{} or {last}", firsts.join(", ")),
    }
}

/// The legal word nearest to `found`, if it is a plausible correction: one edit for short words,
/// and a third of the length for long ones, but at most three edits. Letter case is ignored.
pub fn nearest<'a>(found: &str, legal: impl IntoIterator<Item = &'a str>) -> Option<String> {
    // Comparing takes time for each pair of letters.
    if found.len() > 1_000 {
        return None;
    }
    let bound = (found.chars().count().max(3) / 3).min(3);
    legal
        .into_iter()
        .map(|word| (strsim::osa_distance(&found.to_lowercase(), &word.to_lowercase()), word))
        .filter(|(distance, word)| *distance <= bound && *word != found)
        .min()
        .map(|(_, word)| word.to_owned())
}

/// The end of an error message that suggests the [`nearest`] legal word; empty if there is none.
pub fn did_you_mean<'a>(found: &str, legal: impl IntoIterator<Item = &'a str>) -> String {
    nearest(found, legal).map_or_else(String::new, |word| format!("; did you mean `{word}`?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_legal_word_is_suggested_only_when_it_is_near() {
        let legal = ["kill", "heal", "leader", "power-loss"];
        assert_eq!(nearest("hael", legal), Some("heal".to_owned()));
        assert_eq!(nearest("laeder", legal), Some("leader".to_owned()));
        assert_eq!(nearest("powerloss", legal), Some("power-loss".to_owned()));
        assert_eq!(nearest("zebra", legal), None);
    }
}
