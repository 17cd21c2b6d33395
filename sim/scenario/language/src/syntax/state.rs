//! The parser's state: the current line, and the names that a statement can refer to.

use super::cursor::{Cursor, Parsed, invalid};
use crate::lexer;
use crate::value::{Entry, Parameter};

/// The parts of the harness that a script can name.
#[derive(Clone, Copy, Debug)]
pub struct Vocabulary {
    /// Workloads.
    pub workloads: &'static [Entry],
    /// Nemeses.
    pub nemeses: &'static [Entry],
    /// Options of a run.
    pub options: &'static [Parameter],
    /// Checkers.
    pub checkers: &'static [&'static str],
    /// Lists the built-in rules, each as the name of its checker and its own name.
    pub rules: fn() -> Vec<(&'static str, &'static str)>,
}

/// The empty vocabulary suffices for statements that name no workload, nemesis, option or checker.
impl Default for Vocabulary {
    fn default() -> Vocabulary {
        Vocabulary { workloads: &[], nemeses: &[], options: &[], checkers: &[], rules: Vec::new }
    }
}

/// The position in the current line, and what the lines above it have declared.
#[derive(Default)]
pub(crate) struct Parser {
    pub(super) cursor: Cursor,
    /// The first word of the current statement.
    pub keyword: &'static str,
    pub vocabulary: Vocabulary,
    /// Names of members, in the order of their declarations.
    pub members: Vec<String>,
    /// Names of applications.
    pub apps: Vec<String>,
    /// `${NAME.host}` for every application, also those below: two may need each other's address.
    pub app_hosts: Vec<String>,
    /// Names that `let` has given to members.
    pub bound: Vec<String>,
    /// Names of saved snapshots.
    pub backups: Vec<String>,
    /// Names of certificate authorities.
    pub authorities: Vec<String>,
    /// Names of watches that stay open.
    pub watches: Vec<String>,
    /// Names that `as=` has given to revisions.
    pub revisions: Vec<String>,
    /// Whether a `cluster` line has been seen, even an invalid one.
    pub has_cluster: bool,
}

impl Parser {
    pub fn new(vocabulary: Vocabulary, app_hosts: Vec<String>) -> Parser {
        Parser { vocabulary, app_hosts, ..Parser::default() }
    }

    /// The declared names of members and applications, and the names that `let` has bound.
    pub fn hosts(&self) -> impl Iterator<Item = &String> {
        self.members.iter().chain(&self.apps).chain(&self.bound)
    }

    /// Whether this word is one of [`Parser::hosts`].
    pub fn is_host(&self, word: &str) -> bool {
        self.hosts().any(|name| name == word)
    }

    /// Moves the cursor to the start of a new line. Returns the line's comment. Fails if the line
    /// cannot be split into tokens.
    pub fn begin(&mut self, text: &str) -> Parsed<Option<String>> {
        let lexed = lexer::lex(text).or_else(|error| invalid(error.column, error.what))?;
        self.cursor = Cursor::new(lexed.tokens, lexed.end);
        Ok(lexed.comment)
    }

    /// The column at which the statement of the current line ends.
    pub fn end_column(&self) -> u32 {
        self.cursor.end
    }
}
