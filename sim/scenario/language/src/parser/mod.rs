//! Parses a script line by line, with the tables in `statements`. An error in one line does not
//! hide errors in later lines.
//!
//! A script must declare a name before it uses it. `cluster`, `member`, `app` and `let` declare the
//! names of hosts. `save` and `backup` declare the names of snapshots, and `watch` declares
//! those of watches.

mod repeats;

use repeats::{OpenRepeat, ROUND};

use crate::ast::{Action, Line, Repeat, Request, Script, Statement, Target};
use crate::error::{Problem, SyntaxError};
use crate::statements::script::STATEMENT;
use crate::statements::{examples, find_form, forms};
use crate::syntax::{Parsed, Parser, Place, Syntax, Valid, Vocabulary, invalid};

/// Parsing ends after this many errors, so that a large file of another kind is refused quickly.
const ERRORS_MAX: usize = 1_000;

/// The parser, and the state that spans several lines.
#[derive(Default)]
struct Reader {
    parser: Parser,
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
/// Returns one error for each line that cannot be parsed, and for each `repeat` without an `end`. A
/// script without statements is an error too.
pub fn parse(file: &str, text: &str, vocabulary: Vocabulary) -> Result<Script, Vec<SyntaxError>> {
    crate::limits::check_shape(file, text)?;
    let mut reader =
        Reader { parser: Parser::new(vocabulary, app_hosts(text)), ..Reader::default() };
    let mut script = Script::default();
    let mut errors = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        match reader.line(number, line) {
            Ok(line) => script.lines.push(line),
            Err(failure) => {
                let (column, problem) = reader.parser.explain(failure);
                let (column, problem) = missing_hyphen(line, column).unwrap_or((column, problem));
                errors.push(SyntaxError { file: file.to_owned(), line: number, column, problem });
                if errors.len() == ERRORS_MAX {
                    return Err(errors);
                }
            }
        }
    }
    for open in &reader.repeats {
        errors.push(SyntaxError::invalid(file, open.line, 1, "`repeat` has no `end` below it"));
    }
    if errors.is_empty() && script.statements().next().is_none() {
        let line = script.lines.len().max(1) as u32;
        let what = "expected a statement: the script is empty";
        errors.push(SyntaxError::invalid(file, line, 1, what));
    }
    if errors.is_empty() { Ok(script) } else { Err(errors) }
}

/// Blames an error at `column` on a missing hyphen, if two words that begin there or earlier would
/// form a known word. For example, etcdctl has `member remove` where a scenario has
/// `member-remove`. This is a guess: the two words could also be a key and its value.
fn missing_hyphen(line: &str, column: u32) -> Option<(u32, Problem)> {
    const WORDS_MAX: usize = 100;
    let words = Vec::from_iter(line.split(' ').take(WORDS_MAX));
    let mut start = 1;
    for pair in words.windows(2) {
        let joined = pair.join("-");
        let is_known = examples().any(|example| example.text.split(' ').any(|word| word == joined));
        if is_known && start <= column {
            let what = format!("`{}` is written as one word: `{joined}`", pair.join(" "));
            return Some((start, Problem::Invalid(what)));
        }
        start += pair[0].chars().count() as u32 + 1;
    }
    None
}

/// The variables for the addresses of all applications in a script's text. They are collected
/// before parsing, so a variable may precede the `app` that declares it.
fn app_hosts(script: &str) -> Vec<String> {
    let variable = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
        ["app", name, ..] => Some(format!("${{{name}.host}}")),
        _ => None,
    };
    script.lines().filter_map(variable).collect()
}

impl Reader {
    /// Parses one line, and notes the names and loops that it declares.
    fn line(&mut self, number: u32, text: &str) -> Parsed<Line> {
        let mut line = Line { number, comment: self.parser.begin(text)?, ..Line::default() };
        line.repeat = self.repeat(number)?;
        if line.repeat.is_some() || self.parser.peek().is_none() {
            self.parser.expect_end()?;
            return Ok(line);
        }
        self.statements += 1;
        // The comment is cut off, so that a `${round}` in it does not make the line a template.
        let text: String = text.chars().take(self.parser.end_column() as usize - 1).collect();
        if let Some(at) = text.find(ROUND) {
            let rounds = self.rounds(&text, at)?;
            line.statement = rounds.first().cloned();
            line.repeat = Some(Repeat::Template { text: text.trim_start().to_owned(), rounds });
            return Ok(line);
        }
        Ok(Line { statement: Some(self.statement()?), ..line })
    }

    /// Parses the current line as a statement, and notes the snapshot or sidecar that it declares.
    fn statement(&mut self) -> Parsed<Statement> {
        let column = self.parser.column();
        let (keyword, place) = find_form(&self.parser, "a statement", forms().collect())?;
        if let Some(what) = self.misplaced(place) {
            return invalid(column, format!("`{keyword}` {what}"));
        }
        self.parser.keyword = keyword;
        let statement = STATEMENT.parse(&mut self.parser)?;
        self.parser.backups.extend(new_snapshot(&statement).cloned());
        self.check_targets(&statement).or_else(|what| invalid(column, what))?;
        if let Statement::App { name, settings } = &statement
            && let Some(host) = settings.text("on")
        {
            self.sidecars.push((Target::Name(name.clone()), host.to_owned()));
        }
        self.parser.expect_end()?;
        Ok(statement)
    }

    /// Rejects an application as the target of a statement that cannot apply to it.
    fn check_targets(&self, statement: &Statement) -> Valid {
        let is_app = |target: &&Target| match target {
            Target::Name(name) => self.parser.apps.contains(name),
            _ => false,
        };
        if let Some(app) = (STATEMENT.members)(statement).into_iter().find(is_app) {
            return Err(format!(
                "{app} is an application, but this statement needs an etcd member"
            ));
        }
        let Some(hosts) = statement.action().map(crate::apps::hosts_of) else { return Ok(()) };
        match self.sidecars.iter().find(|(app, _)| hosts.contains(&app)) {
            Some((app, host)) => Err(format!(
                "{app} shares the disk, links, clocks and power of {host}: name {host} instead"
            )),
            None => Ok(()),
        }
    }

    /// If a statement that belongs in `place` is not allowed in the current line, says why.
    fn misplaced(&self, place: Place) -> Option<&'static str> {
        if matches!(place, Place::Declaration | Place::Body) && !self.parser.has_cluster {
            Some("needs a cluster: put `cluster n1 n2 n3` above it")
        } else if place != Place::Body && !self.repeats.is_empty() {
            Some("cannot be repeated: put it above `repeat`")
        } else if place == Place::AboveCluster && self.parser.has_cluster {
            Some("must be above `cluster`")
        } else {
            None
        }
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
