//! Parses statements that inspect, damage and restore saved snapshots, and those for other offline
//! tools.

use super::super::ast::{Answer, Request, Restore, Statement};
use super::super::error::{Problem, nearest};
use super::super::lexer::TokenKind;
use super::super::value::{Parameter, ValueType, meant, parameter, words};
use super::Scope;
use super::cursor::{Cursor, Parsed};
use crate::fault::BackupDamage;

/// The kinds of snapshot damage by keyword.
pub const BACKUP_DAMAGE: [(&str, BackupDamage); 3] = [
    ("corrupt", BackupDamage::Corrupt),
    ("truncate", BackupDamage::Truncate),
    ("no-hash", BackupDamage::NoHash),
];

/// The path of an external snapshot.
const FILE: Parameter = parameter("file", ValueType::Text, "a snapshot that etcdctl saved");

/// Parameters of `restore`.
const RESTORE: [Parameter; 10] = [
    parameter("from", ValueType::Text, "the saved snapshot"),
    parameter("token", ValueType::Text, "the new cluster's token"),
    parameter("initial-cluster", ValueType::Text, "the new cluster's members"),
    parameter("initial-advertise-peer-urls", ValueType::Text, "where its peers reach the member"),
    parameter("name", ValueType::Text, "the member's name"),
    parameter("data-dir", ValueType::Text, "where the data goes"),
    parameter("wal-dir", ValueType::Text, "where the log goes"),
    parameter("bump-revision", ValueType::Count, "amount to add to the revision"),
    parameter("mark-compacted", ValueType::Switch, "marks earlier revisions compacted"),
    parameter("skip-hash-check", ValueType::Switch, "skips the integrity check"),
];

impl Scope {
    /// Declares the snapshot name of a `save` request.
    pub(super) fn note_saved(&mut self, request: &Request) {
        if let Request::Save { backup } = request {
            self.backups.push(backup.clone());
        }
    }

    /// The name of a snapshot that was saved above.
    pub(super) fn saved(&self, cursor: &mut Cursor) -> Parsed<String> {
        match cursor.peek_word().map(str::to_owned) {
            Some(word) if self.backups.contains(&word) => {
                cursor.advance();
                Ok(word)
            }
            _ => {
                cursor
                    .would_take(&self.a_saved_snapshot(), self.backups.iter().map(String::as_str));
                Err(cursor.unexpected())
            }
        }
    }

    /// Parses a statement that inspects, damages or imports a snapshot.
    pub(super) fn backup(&mut self, cursor: &mut Cursor) -> Parsed<Statement> {
        if let Some(TokenKind::Setting { .. }) = cursor.peek_second() {
            return self.import(cursor);
        }
        let backup = self.saved(cursor)?;
        if cursor.takes("status") {
            let expect = self.status_answers(cursor)?;
            return Ok(Statement::Inspect { backup, expect });
        }
        Ok(Statement::CorruptBackup { backup, damage: damage(cursor)? })
    }

    /// `monday file=backup.db`.
    fn import(&mut self, cursor: &mut Cursor) -> Parsed<Statement> {
        let backup = cursor.free("a name for the snapshot")?;
        let settings = cursor.settings(&[FILE])?;
        self.backups.push(backup.clone());
        let file = settings.text("file").unwrap_or_default().to_owned();
        Ok(Statement::Import { backup, file })
    }

    /// Describes the legal snapshot names for an error message.
    fn a_saved_snapshot(&self) -> String {
        format!("a saved snapshot ({})", self.backups.join(", "))
    }

    pub(super) fn restore(&self, cursor: &mut Cursor) -> Parsed<Restore> {
        let targets = self.targets(cursor)?;
        let wipe = cursor.takes("wipe");
        let column = cursor.column();
        let settings = cursor.settings(&RESTORE)?;
        let Some(from) = settings.text("from") else {
            cursor.would_take("`from=`", ["from"]);
            return Err(cursor.unexpected());
        };
        if !self.backups.iter().any(|backup| backup == from) {
            let expected = vec![self.a_saved_snapshot()];
            let suggestion = nearest(from, self.backups.iter().map(String::as_str));
            let found = from.to_owned();
            return Err((column, Problem::Unexpected { expected, found, suggestion }));
        }
        for name in ["initial-cluster", "initial-advertise-peer-urls"] {
            self.check_variables(cursor, settings.text(name).unwrap_or_default())?;
        }
        let expect = self.tool_answers(cursor)?;
        Ok(Restore { targets, wipe, settings, expect })
    }

    /// Parses the expected result of an offline tool.
    pub(super) fn tool_answers(&self, cursor: &mut Cursor) -> Parsed<Vec<Answer>> {
        let what = "a tool ends with `ok`, `fail \"text\"` or `any`";
        self.answers_among(cursor, what, is_of_a_tool)
    }

    /// Parses the expected status of a saved snapshot.
    pub(super) fn status_answers(&self, cursor: &mut Cursor) -> Parsed<Vec<Answer>> {
        let what = "a status is `revision=`, `count=`, `hash=`, `ok`, `fail \"text\"` or `any`";
        self.answers_among(cursor, what, |answer| {
            let is_given =
                matches!(answer, Answer::Revision(_) | Answer::Count(_) | Answer::Hash(_));
            is_given || is_of_a_tool(answer)
        })
    }

    fn answers_among(
        &self,
        cursor: &mut Cursor,
        what: &str,
        is_among: fn(&Answer) -> bool,
    ) -> Parsed<Vec<Answer>> {
        let column = cursor.column();
        let expect = self.answers(cursor)?;
        match expect.iter().all(is_among) {
            true => Ok(expect),
            false => Err((column, Problem::Invalid(what.to_owned()))),
        }
    }

    /// `hash=monday`.
    pub(super) fn hash_of(&self, cursor: &Cursor, backup: String) -> Parsed<Answer> {
        if self.backups.contains(&backup) {
            return Ok(Answer::Hash(backup));
        }
        cursor.invalid(format!("`hash=` takes {}, found `{backup}`", self.a_saved_snapshot()))
    }
}

fn is_of_a_tool(answer: &Answer) -> bool {
    matches!(answer, Answer::Ok | Answer::Any | Answer::Fail(_))
}

fn damage(cursor: &mut Cursor) -> Parsed<BackupDamage> {
    let word = cursor.one_of("corrupt, truncate or no-hash", &words(&BACKUP_DAMAGE))?;
    Ok(meant(&BACKUP_DAMAGE, word).expect("it is one of them"))
}
