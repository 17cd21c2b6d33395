//! Parses a script line by line, with the tables in `statements`. An error in one line does not
//! hide errors in later lines.
//!
//! A script must declare a name before it uses it. `cluster`, `member`, `app` and `let` declare the
//! names of hosts. `save` and `backup` declare the names of snapshots, and `watch` declares
//! those of watches.

mod cursor;
mod repeats;

use cursor::Cursor;
pub(crate) use cursor::{Failure, Parsed, invalid};
use repeats::{OpenRepeat, ROUND};

use crate::ast::{Action, Line, Repeat, Request, Script, Statement, Target};
use crate::capability::Capability;
use crate::error::{Problem, SyntaxError, nearest};
use crate::lexer::{self, TokenKind};
use crate::statements::script::STATEMENT;
use crate::statements::{examples, forms};
use crate::syntax::{Form, OneOf, Place, Syntax};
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

/// The position in the current line, and what the lines above it have declared.
pub(crate) struct Parser {
    cursor: Cursor,
    /// The first word of the current statement.
    pub keyword: &'static str,
    pub vocabulary: Vocabulary,
    pub members: Vec<String>,
    pub apps: Vec<String>,
    /// `${NAME.host}` for every application, also those below: two may need each other's address.
    pub app_hosts: Vec<String>,
    pub bound: Vec<String>,
    /// Names of saved snapshots.
    pub backups: Vec<String>,
    /// Names of certificate authorities.
    pub authorities: Vec<String>,
    /// Names of watches that stay open.
    pub watches: Vec<String>,
    pub has_cluster: bool,
    /// The `repeat`s around this line, outermost first.
    repeats: Vec<OpenRepeat>,
    /// How many lines have had a statement, valid or not.
    statements: usize,
    /// The applications that run on a member's host, each with that member.
    sidecars: Vec<(Target, String)>,
}

/// Parses a script. `file` is only used in errors.
///
/// # Errors
///
/// With each line that cannot be read.
pub fn parse(file: &str, text: &str, vocabulary: Vocabulary) -> Result<Script, Vec<SyntaxError>> {
    let mut parser = Parser {
        cursor: Cursor::default(),
        keyword: "",
        vocabulary,
        members: Vec::new(),
        apps: Vec::new(),
        app_hosts: app_hosts(text),
        bound: Vec::new(),
        authorities: Vec::new(),
        backups: Vec::new(),
        watches: Vec::new(),
        has_cluster: false,
        repeats: Vec::new(),
        statements: 0,
        sidecars: Vec::new(),
    };
    let mut script = Script::default();
    let mut errors = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        match parser.line(number, line) {
            Ok(line) => script.lines.push(line),
            Err(failure) => {
                let (column, problem) = parser.explain(failure);
                errors.push(SyntaxError { file: file.to_owned(), line: number, column, problem });
            }
        }
    }
    for open in &parser.repeats {
        let problem = Problem::Invalid("`repeat` has no `end` below it".to_owned());
        errors.push(SyntaxError { file: file.to_owned(), line: open.line, column: 1, problem });
    }
    if errors.is_empty() && script.statements().next().is_none() {
        let what = "expected a statement: the script is empty";
        let problem = Problem::Invalid(what.to_owned());
        let line = script.lines.len().max(1) as u32;
        errors.push(SyntaxError { file: file.to_owned(), line, column: 1, problem });
    }
    if errors.is_empty() { Ok(script) } else { Err(errors) }
}

/// The variables for the addresses of all applications in a script's text.
fn app_hosts(script: &str) -> Vec<String> {
    let names = script.lines().filter_map(|it| it.trim_start().strip_prefix("app "));
    names.filter_map(|it| Some(format!("${{{}.host}}", it.split_whitespace().next()?))).collect()
}

impl Parser {
    /// The declared names of members and applications, and the names that `let` has bound.
    pub fn hosts(&self) -> impl Iterator<Item = &String> {
        self.members.iter().chain(&self.apps).chain(&self.bound)
    }

    pub fn is_host(&self, word: &str) -> bool {
        self.hosts().any(|name| name == word)
    }

    /// Moves the cursor to the start of a new line. Returns the line's comment.
    fn begin(&mut self, text: &str) -> Parsed<Option<String>> {
        let lexed = lexer::lex(text).or_else(|(column, what)| invalid(column, what))?;
        self.cursor = Cursor::new(lexed.tokens, lexed.end);
        Ok(lexed.comment)
    }

    fn line(&mut self, number: u32, text: &str) -> Parsed<Line> {
        let mut line = Line { number, comment: self.begin(text)?, ..Line::default() };
        line.repeat = self.repeat(number)?;
        if line.repeat.is_some() || self.peek().is_none() {
            return self.end().map(|()| line);
        }
        self.statements += 1;
        let text: String = text.chars().take(self.cursor.end as usize - 1).collect();
        if let Some(at) = text.find(ROUND) {
            let rounds = self.rounds(&text, at)?;
            line.statement = rounds.first().cloned();
            line.repeat = Some(Repeat::Template { text: text.trim_start().to_owned(), rounds });
            return Ok(line);
        }
        Ok(Line { statement: Some(self.statement()?), ..line })
    }

    /// Parses the current line as a statement.
    fn statement(&mut self) -> Parsed<Statement> {
        let column = self.column();
        if self.takes("worlds") {
            return self.former_worlds();
        }
        let (keyword, place) = self.form("a statement", forms().collect())?;
        if let Some(what) = self.misplaced(place) {
            return invalid(column, format!("`{keyword}` {what}"));
        }
        self.keyword = keyword;
        let statement = STATEMENT.parse(self)?;
        self.backups.extend(new_snapshot(&statement).cloned());
        let is_app = |it: &&Target| matches!(it, Target::Name(name) if self.apps.contains(name));
        if let Some(app) = (STATEMENT.members)(&statement).into_iter().find(is_app) {
            let what = format!("{app} is an application, but this statement needs an etcd member");
            return invalid(column, what);
        }
        if let Statement::App { name, settings } = &statement {
            let app = Target::Name(name.clone());
            self.sidecars.extend(settings.text("on").map(|host| (app, host.to_owned())));
        } else if let Statement::Do(action) | Statement::At(_, action) = &statement
            && let Some((app, host)) =
                self.sidecars.iter().find(|it| crate::apps::hosts_of(action).contains(&&it.0))
        {
            let what =
                format!("{app} has the disk, links, clocks and power of {host}: name {host}");
            return invalid(column, what);
        }
        self.end().map(|()| statement)
    }

    /// Why a statement that belongs in `place` cannot stand in the current line.
    fn misplaced(&self, place: Place) -> Option<&'static str> {
        if matches!(place, Place::Declaration | Place::Body) && !self.has_cluster {
            Some("needs a cluster: put `cluster n1 n2 n3` above it")
        } else if place != Place::Body && !self.repeats.is_empty() {
            Some("cannot be repeated: put it above `repeat`")
        } else {
            (place == Place::AboveCluster && self.has_cluster).then_some("must be above `cluster`")
        }
    }

    /// Finds the form whose keyword is next, without taking that word. If the word is another
    /// tool's keyword, the error suggests the equivalent statement.
    pub fn form(&self, what: &str, forms: Vec<&Form>) -> Parsed<(&'static str, Place)> {
        let known = || forms.iter().filter_map(|form| Some((form.keyword?, form.place)));
        known().find(|(word, _)| self.peek_word() == Some(word)).ok_or_else(|| {
            let found = self.peek().map(TokenKind::show).unwrap_or_default();
            let theirs = found.to_ascii_lowercase().replace('_', "-");
            let suggestion = examples()
                .find(|example| example.synonyms.contains(&theirs.as_str()))
                .filter(|example| known().any(|(word, _)| word == example.keyword()))
                .map(|example| example.text.to_owned())
                .or_else(|| nearest(&found, known().map(|(word, _)| word)));
            let help = if suggestion.is_none() { " (`detsim list statements`)" } else { "" };
            let expected = vec![format!("{what}{help}")];
            Failure::At(self.column(), Problem::Unexpected { expected, found, suggestion })
        })
    }

    /// Earlier builds began every plan with `worlds`, and nightly archives still hold such plans.
    fn former_worlds(&mut self) -> Parsed<Statement> {
        let worlds = &[("loop", Capability::VirtualTime), ("process", Capability::RealProcesses)];
        let needs = Statement::Needs(vec![OneOf("a world", worlds).parse(self)?]);
        let what = "a scenario runs in every world that meets its `needs`: remove this line";
        if self.peek().is_none() { Ok(needs) } else { invalid(self.column(), what) }
    }
}

/// The name under which a statement saves or imports a snapshot.
fn new_snapshot(statement: &Statement) -> Option<&String> {
    let request = match statement {
        Statement::Import { backup, .. } => return Some(backup),
        Statement::Operation(operation) => &operation.request,
        Statement::At(_, Action::Ask(operation)) => &operation.request,
        _ => return None,
    };
    if let Request::Save { backup } = request { Some(backup) } else { None }
}

#[cfg(test)]
mod tests;
