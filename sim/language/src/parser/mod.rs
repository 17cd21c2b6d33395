//! Parses a script line by line. An error in one line does not hide errors in later lines.
//!
//! Names must be declared above where they are used: members by `cluster` and `member`, names for
//! targets by `let`.

mod actions;
mod apps;
mod backups;
mod budgets;
mod cursor;
mod expectations;
mod repeats;
mod requests;
mod stalls;

pub(super) use actions::DISK_FAULTS;
pub use actions::{CLASSES, CRASH_TRIGGER_WORDS, CRASH_TRIGGERS, USUAL};
pub(super) use backups::BACKUP_DAMAGE;
use cursor::{Cursor, Parsed};
use detsim_kernel::seed::RandomSource;
use repeats::{OpenRepeat, ROUND};

use super::ast::{
    Action, Branch, Flag, Line, Named, Repeat, Request, Script, Statement, Target, Targets,
};
use super::error::{Problem, SyntaxError, nearest};
use super::flags;
use super::lexer::{self, TokenKind};
use super::statements::{WORDS, equivalent_keyword};
use super::value::{Entry, Parameter, ValueType, meant, words};
use crate::capability::Capability;

/// Words that may follow a member's name, and so cannot be one.
const RESERVED: [&str; 23] = [
    "clients",
    "never",
    "freeze",
    "freeze-wall",
    "wipe",
    "in",
    "exits",
    "running",
    "ready",
    "finding",
    "same-data",
    "different-data",
    "same-cluster",
    "different-cluster",
    "no-leader",
    "reads-succeed",
    "members",
    "term",
    "learner",
    "prefix",
    "serializable",
    "keys",
    "nobody",
];

/// Keywords that select members by role.
const ROLES: [(&str, Target); 8] = [
    ("all", Target::All),
    ("leader", Target::Leader),
    ("follower", Target::Follower),
    ("followers", Target::Followers),
    ("minority", Target::Minority),
    ("majority", Target::Majority),
    ("any", Target::Any),
    ("rest", Target::Rest),
];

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

/// What the lines above have declared.
struct Scope {
    vocabulary: Vocabulary,
    members: Vec<String>,
    apps: Vec<String>,
    /// `${NAME.host}` for every application, also those below: two may need each other's address.
    app_hosts: Vec<String>,
    bound: Vec<String>,
    /// Names of saved snapshots.
    backups: Vec<String>,
    has_cluster: bool,
    /// The `repeat`s around this line, outermost first.
    repeats: Vec<OpenRepeat>,
    /// How many lines have had a statement, valid or not.
    statements: usize,
}

/// Parses a script. `file` is only used in errors.
///
/// # Errors
///
/// With each line that cannot be read.
pub fn parse(file: &str, text: &str, vocabulary: Vocabulary) -> Result<Script, Vec<SyntaxError>> {
    let mut scope = Scope {
        vocabulary,
        members: Vec::new(),
        apps: Vec::new(),
        app_hosts: apps::hosts(text),
        bound: Vec::new(),
        backups: Vec::new(),
        has_cluster: false,
        repeats: Vec::new(),
        statements: 0,
    };
    let mut script = Script::default();
    let mut errors = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        match scope.line(number, line) {
            Ok(line) => script.lines.push(line),
            Err((column, problem)) => {
                errors.push(SyntaxError { file: file.to_owned(), line: number, column, problem });
            }
        }
    }
    for open in &scope.repeats {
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

fn needs(cursor: &mut Cursor) -> Parsed<Statement> {
    let what = format!("a capability ({})", Capability::NAMES.join(", "));
    let mut capabilities = Vec::new();
    while capabilities.is_empty() || !cursor.at_end() {
        capabilities.extend(Capability::named(cursor.one_of(&what, Capability::NAMES)?));
    }
    Ok(Statement::Needs(capabilities))
}

/// Earlier builds began every plan with its world, and archives of nights keep such plans.
fn former_worlds(cursor: &mut Cursor) -> Parsed<Statement> {
    let capability = match cursor.one_of("a world", &["loop", "process"])? {
        "loop" => Capability::VirtualTime,
        _ => Capability::RealProcesses,
    };
    if !cursor.at_end() {
        return cursor
            .invalid("a scenario runs in every world that meets its `needs`: remove this line");
    }
    Ok(Statement::Needs(vec![capability]))
}

impl Scope {
    fn line(&mut self, number: u32, text: &str) -> Parsed<Line> {
        let (mut cursor, comment) = tokens(text)?;
        let mut line = Line { number, comment, ..Line::default() };
        line.repeat = self.repeat(number, &mut cursor)?;
        if line.repeat.is_some() || cursor.at_end() {
            return cursor.end().map(|()| line);
        }
        self.statements += 1;
        let text: String = text.chars().take(cursor.width()).collect();
        if let Some(at) = text.find(ROUND) {
            let rounds = self.rounds(&text, at)?;
            line.statement = rounds.first().cloned();
            line.repeat = Some(Repeat::Template { text: text.trim_start().to_owned(), rounds });
            return Ok(line);
        }
        line.statement = Some(self.statement(&mut cursor)?);
        cursor.end().map(|()| line)
    }

    fn statement(&mut self, cursor: &mut Cursor) -> Parsed<Statement> {
        let column = cursor.column();
        let statement = self.any_statement(cursor, column)?;
        self.check_members(&statement, column).map(|()| statement)
    }

    fn any_statement(&mut self, cursor: &mut Cursor, column: u32) -> Parsed<Statement> {
        if cursor.peek_word() == Some("worlds") {
            cursor.advance();
            return former_worlds(cursor);
        }
        let word = first_word(cursor, "a statement", &WORDS)?;
        let is_setup = matches!(word, "needs" | "seed" | "from" | "option" | "cluster");
        if !is_setup && !self.has_cluster {
            let what = format!("`{word}` needs a cluster: put `cluster n1 n2 n3` above it");
            return Err((column, Problem::Invalid(what)));
        }
        if (is_setup || matches!(word, "member" | "app")) && !self.repeats.is_empty() {
            let what = format!("`{word}` cannot be repeated: put it above `repeat`");
            return Err((column, Problem::Invalid(what)));
        }
        match word {
            "cluster" => self.cluster(cursor),
            word if is_setup => self.setup(word, cursor),
            "member" => {
                let name = self.new_name(cursor)?;
                self.members.push(name.clone());
                Ok(Statement::Member { name, flags: self.flags(cursor)? })
            }
            "app" => self.app(cursor),
            "let" => self.binding(cursor),
            "at" => {
                let after = cursor.duration()?;
                let action = self.timed(cursor)?;
                if let Action::Ask(operation) = &action {
                    self.note_saved(&operation.request);
                }
                Ok(Statement::At(after, action))
            }
            "workload" => {
                let kinds = self.vocabulary.workloads;
                Ok(Statement::Workload(named(cursor, "a workload", kinds)?))
            }
            "nemesis" => {
                let kinds = self.vocabulary.nemeses;
                Ok(Statement::Nemesis(named(cursor, "a nemesis", kinds)?))
            }
            "run" => Ok(Statement::Run(cursor.duration()?)),
            "wait" => Ok(Statement::Wait(cursor.duration()?)),
            "settle" => Ok(Statement::Settle),
            "converge" => {
                let settings = cursor.settings(&[WITHIN])?;
                Ok(Statement::Converge { within: settings.duration("within") })
            }
            "check" => self.check(cursor),
            "expect" => Ok(Statement::Expect(self.expect(cursor)?)),
            "allow" => {
                cursor.must_take("finding")?;
                Ok(Statement::Allow(self.finding(cursor)?))
            }
            word if actions::WORDS.contains(&word) => Ok(Statement::Do(self.action(word, cursor)?)),
            "restore" => Ok(Statement::Restore(self.restore(cursor)?)),
            "defragment-offline" => {
                let targets = self.targets(cursor)?;
                let expect = self.tool_answers(cursor)?;
                Ok(Statement::DefragmentOffline { targets, expect })
            }
            "backup" => self.backup(cursor),
            word => {
                let operation = self.operation(word, cursor)?;
                self.note_saved(&operation.request);
                Ok(Statement::Operation(operation))
            }
        }
    }

    /// Parses the setup statements, which need no cluster.
    fn setup(&self, word: &str, cursor: &mut Cursor) -> Parsed<Statement> {
        match word {
            "needs" => needs(cursor),
            "seed" => Ok(Statement::Seed(number(cursor)?)),
            "from" if self.has_cluster => cursor.invalid("`from` must come before `cluster`"),
            "from" => Ok(Statement::From(branch(cursor)?)),
            _ => Ok(Statement::Option(cursor.settings(self.vocabulary.options)?)),
        }
    }

    /// Parses what `at` schedules: an action, or an operation that is not awaited.
    fn timed(&self, cursor: &mut Cursor) -> Parsed<Action> {
        let operations = WORDS.iter().skip_while(|word| **word != "put").copied();
        let words: Vec<&'static str> = actions::WORDS.into_iter().chain(operations).collect();
        let column = cursor.column();
        let word = first_word(cursor, "an action", &words)?;
        if actions::WORDS.contains(&word) {
            return self.action(word, cursor);
        }
        let operation = self.operation(word, cursor)?;
        if let Request::Watch { .. } = operation.request {
            let what = "`at` cannot schedule a watch: use `workload watch`";
            return Err((column, Problem::Invalid(what.to_owned())));
        }
        if operation.expect.is_empty() {
            return Ok(Action::Ask(Box::new(operation)));
        }
        let what = "an operation scheduled with `at` is not awaited: it takes no `; expect`";
        Err((column, Problem::Invalid(what.to_owned())))
    }

    fn cluster(&mut self, cursor: &mut Cursor) -> Parsed<Statement> {
        if self.has_cluster {
            return cursor.invalid("there is one cluster already; later hosts are `member`s");
        }
        self.has_cluster = true;
        let mut members = Vec::new();
        while members.is_empty() || (cursor.peek_word().is_some() && dashed(cursor).is_none()) {
            let name = self.new_name(cursor)?;
            self.members.push(name.clone());
            members.push(name);
        }
        let sizes = match cursor.peek() {
            Some(TokenKind::Setting { name, value, .. }) if name == "size" => {
                let legal = 1..=members.len();
                let sizes: Option<Vec<usize>> =
                    value.split('|').map(|size| size.parse().ok()).collect();
                match sizes.filter(|sizes| sizes.iter().all(|size| legal.contains(size))) {
                    Some(sizes) => {
                        cursor.advance();
                        sizes
                    }
                    None => {
                        let most = members.len();
                        return cursor.invalid(format!("`size=` takes sizes up to {most}: `1|3`"));
                    }
                }
            }
            _ => Vec::new(),
        };
        Ok(Statement::Cluster { members, sizes, flags: self.flags(cursor)? })
    }

    fn binding(&mut self, cursor: &mut Cursor) -> Parsed<Statement> {
        let name = match self.bound.iter().find(|name| cursor.peek_word() == Some(name)) {
            Some(again) => {
                let again = again.clone();
                cursor.advance();
                again
            }
            None => self.new_name(cursor)?,
        };
        // Declare the name even if the rest is invalid, to avoid follow-on errors.
        self.bound.push(name.clone());
        cursor.must_take("=")?;
        let column = cursor.column();
        let target = self.target(cursor)?;
        if !target.is_one() {
            let what = "a name stands for one member: a name, leader, follower or any";
            return Err((column, Problem::Invalid(what.to_owned())));
        }
        Ok(Statement::Let { name, target })
    }

    fn check(&self, cursor: &mut Cursor) -> Parsed<Statement> {
        if cursor.takes("all") {
            return Ok(Statement::Check { checkers: Vec::new() });
        }
        let mut checkers = Vec::new();
        while checkers.is_empty() || !cursor.at_end() {
            let what = format!("a checker ({})", self.vocabulary.checkers.join(", "));
            checkers.push(cursor.one_of(&what, self.vocabulary.checkers)?.to_owned());
        }
        Ok(Statement::Check { checkers })
    }

    /// Parses a name that is neither declared nor a keyword.
    fn new_name(&self, cursor: &mut Cursor) -> Parsed<String> {
        let Some(word) = cursor.peek_word().map(str::to_owned) else {
            cursor.would_take("a name like `n1`", []);
            return Err(cursor.unexpected());
        };
        let is_plain = word.starts_with(|first: char| first.is_ascii_alphabetic())
            && word.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter));
        if !is_plain {
            cursor.would_take("a name like `n1`", []);
            return Err(cursor.unexpected());
        }
        if self.is_host(&word) {
            return cursor.invalid(format!("`{word}` is already declared"));
        }
        let is_role = ROLES.iter().any(|(role, _)| *role == word);
        let is_fault = DISK_FAULTS.iter().any(|(fault, _)| *fault == word);
        let is_reserved = WORDS.iter().chain(&RESERVED).any(|it| *it == word);
        if is_role || is_fault || is_reserved {
            return cursor.invalid(format!("`{word}` is a keyword, not a name"));
        }
        cursor.advance();
        Ok(word)
    }

    fn is_member_or_bound(&self, word: &str) -> bool {
        self.members.iter().chain(&self.bound).any(|name| name == word)
    }

    fn is_host(&self, word: &str) -> bool {
        self.is_member_or_bound(word) || self.apps.iter().any(|name| name == word)
    }

    /// A member's name, not a role.
    fn member(&self, cursor: &mut Cursor) -> Parsed<String> {
        match cursor.peek_word().map(str::to_owned) {
            Some(word) if self.is_member_or_bound(&word) => {
                cursor.advance();
                Ok(word)
            }
            _ => {
                let names = self.members.iter().chain(&self.bound).map(String::as_str);
                cursor.would_take(&format!("a member ({})", self.members.join(", ")), names);
                Err(cursor.unexpected())
            }
        }
    }

    fn find_target(&self, word: &str) -> Option<Target> {
        if self.is_host(word) {
            return Some(Target::Name(word.to_owned()));
        }
        meant(&ROLES, word)
    }

    fn would_take_target(&self, cursor: &mut Cursor) {
        let names = self.members.iter().chain(&self.apps).chain(&self.bound).map(String::as_str);
        let roles = ROLES.iter().map(|(role, _)| *role);
        let shown: Vec<&str> = roles.clone().collect();
        let what = format!("a member ({}) or {}", self.members.join(", "), shown.join(", "));
        cursor.would_take(&what, names.chain(roles));
    }

    /// One member, by name or role.
    fn target(&self, cursor: &mut Cursor) -> Parsed<Target> {
        match cursor.peek_word().and_then(|word| self.find_target(word)) {
            Some(target) => {
                cursor.advance();
                Ok(target)
            }
            None => {
                self.would_take_target(cursor);
                Err(cursor.unexpected())
            }
        }
    }

    /// At least one member.
    fn targets(&self, cursor: &mut Cursor) -> Parsed<Targets> {
        let mut targets = vec![self.target(cursor)?];
        while let Some(target) = cursor.peek_word().and_then(|word| self.find_target(word)) {
            cursor.advance();
            targets.push(target);
        }
        self.would_take_target(cursor);
        Ok(targets)
    }

    /// Parses etcd flags up to the end of the line.
    fn flags(&self, cursor: &mut Cursor) -> Parsed<Vec<Flag>> {
        let mut given: Vec<Flag> = Vec::new();
        while let Some(TokenKind::Setting { name, value, quoted }) = cursor.peek() {
            let long = flags::long(name).to_owned();
            if !flags::is_flag(&long) {
                break;
            }
            if given.iter().any(|flag| flag.name == long) {
                return cursor.invalid(format!("`{name}` is given twice"));
            }
            self.check_variables(cursor, &value.replace(flags::OWN_NAME, ""))?;
            let choices = match quoted {
                true => vec![value.clone()],
                false => value.split('|').map(str::to_owned).collect(),
            };
            // Quoted values are not validated.
            let wrong = choices.iter().find(|choice| !flags::values(&long).hold(choice));
            if let (Some(wrong), false) = (wrong, *quoted) {
                return Err((cursor.column(), wrong_value(name, &long, wrong)));
            }
            given.push(Flag { name: long, choices });
            cursor.advance();
        }
        if let Some((found, ours)) = dashed(cursor) {
            let expected = vec!["a flag without dashes".to_owned()];
            let problem = Problem::Unexpected { expected, found, suggestion: Some(ours) };
            return Err((cursor.column(), problem));
        }
        let short = flags::SHORT.iter().map(|(short, _)| *short);
        cursor.would_take("an etcd flag with its value", flags::names().chain(short));
        Ok(given)
    }

    /// `${n1.peer}` and `${n1.client}` must name a member.
    fn check_variables(&self, cursor: &Cursor, text: &str) -> Parsed<()> {
        for part in text.split("${").skip(1) {
            let known = part.split_once('}').and_then(|(inside, _)| inside.split_once('.'));
            let is_legal = known.is_some_and(|(name, what)| {
                self.is_host(name) && matches!(what, "peer" | "client" | "host" | "port")
            });
            if !is_legal {
                return cursor.invalid(
                    "expected `${MEMBER.peer}` or `${MEMBER.client}` with a declared member",
                );
            }
        }
        Ok(())
    }
}

/// A cursor over a line's tokens, and its comment.
fn tokens(text: &str) -> Parsed<(Cursor, Option<String>)> {
    let lexed = lexer::lex(text).map_err(|(column, what)| (column, Problem::Invalid(what)))?;
    Ok((Cursor::new(lexed.tokens, lexed.end), lexed.comment))
}

/// Takes a statement's keyword. For another tool's keyword, the error suggests our equivalent.
fn first_word(cursor: &mut Cursor, what: &str, words: &[&'static str]) -> Parsed<&'static str> {
    let is_ours = |ours: &&str| words.iter().any(|word| ours.split(' ').next() == Some(word));
    let ours = cursor.peek_word().and_then(equivalent_keyword).filter(is_ours);
    cursor.one_of(what, words).map_err(|(column, mut problem)| {
        if let Problem::Unexpected { expected, suggestion, .. } = &mut problem {
            *suggestion = ours.map(str::to_owned).or(suggestion.take());
            if suggestion.is_none() {
                *expected = vec![format!("{what} (`detsim list statements`)")];
            }
        }
        (column, problem)
    })
}

/// Recognizes a flag with leading dashes. Returns it as found and in script syntax.
fn dashed(cursor: &Cursor) -> Option<(String, String)> {
    let (found, given) = match cursor.peek()? {
        TokenKind::Setting { name, value, .. } => (name.clone(), Some(value.clone())),
        TokenKind::Word(word) => match (word.split_once('='), cursor.peek_second()) {
            (Some((name, value)), _) => (name.to_owned(), Some(value.to_owned())),
            (None, Some(TokenKind::Word(value))) => (word.clone(), Some(value.clone())),
            (None, _) => (word.clone(), None),
        },
        _ => return None,
    };
    let plain = found.strip_prefix("--").or_else(|| found.strip_prefix('-'))?;
    let value = given.as_deref().unwrap_or("true");
    flags::is_flag(flags::long(plain)).then(|| (found.clone(), format!("{plain}={value}")))
}

/// What is wrong with a flag's value, and what was probably meant.
fn wrong_value(name: &str, long: &str, found: &str) -> Problem {
    let values = flags::values(long);
    let words = if let flags::Values::Words(words) = values { words } else { &[] };
    Problem::Unexpected {
        expected: vec![format!("{} for `{name}=`", values.describe())],
        found: found.to_owned(),
        suggestion: nearest(found, words.iter().copied()),
    }
}

/// How long something may take.
const WITHIN: Parameter = Parameter {
    name: "within",
    kind: ValueType::Duration,
    default: "",
    meaning: "how long to wait",
};

/// The sources of randomness to reseed.
const OF: Parameter = Parameter {
    name: "of",
    kind: ValueType::Words(&words(&RandomSource::ALL)),
    default: "",
    meaning: "the sources of randomness to reseed",
};

fn branch(cursor: &mut Cursor) -> Parsed<Branch> {
    let at = cursor.duration()?;
    cursor.must_take("draw")?;
    let number = number(cursor)?;
    let settings = cursor.settings(&[OF])?;
    let of =
        settings.words("of").iter().filter_map(|word| meant(&RandomSource::ALL, word)).collect();
    Ok(Branch { at, number, of })
}

fn number(cursor: &mut Cursor) -> Parsed<u64> {
    match cursor.peek_word().and_then(|word| word.parse().ok()) {
        Some(number) => {
            cursor.advance();
            Ok(number)
        }
        None => {
            cursor.would_take(&ValueType::Count.describe(), []);
            Err(cursor.unexpected())
        }
    }
}

/// A workload or nemesis with its parameters.
fn named(cursor: &mut Cursor, what: &str, kinds: &'static [Entry]) -> Parsed<Named> {
    let names: Vec<&'static str> = kinds.iter().map(|entry| entry.name).collect();
    let kind = cursor.one_of(&format!("{what} ({})", names.join(", ")), &names)?;
    let entry = kinds.iter().find(|entry| entry.name == kind).expect("it is one of them");
    let settings = cursor.settings(entry.parameters)?;
    Ok(Named { kind: kind.to_owned(), settings })
}

#[cfg(test)]
mod tests;
