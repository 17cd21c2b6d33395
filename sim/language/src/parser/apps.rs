//! Parses `app`, and keeps applications out of the statements that are for members.

use super::super::apps::{PARAMETERS, VARIABLES, members_only, split};
use super::super::ast::{Statement, Target};
use super::super::error::Problem;
use super::Scope;
use super::cursor::{Cursor, Parsed};

/// The variables for the addresses of all applications in a script's text.
pub(super) fn hosts(script: &str) -> Vec<String> {
    let names = script.lines().filter_map(|it| it.trim_start().strip_prefix("app "));
    names.filter_map(|it| Some(format!("${{{}.host}}", it.split_whitespace().next()?))).collect()
}

impl Scope {
    pub(super) fn app(&mut self, cursor: &mut Cursor) -> Parsed<Statement> {
        let name = self.new_name(cursor)?;
        self.apps.push(name.clone());
        let column = cursor.column();
        let settings = cursor.settings(&PARAMETERS)?;
        let invalid = |what: &str| Err((column, Problem::Invalid(what.to_owned())));
        let Some(command) = settings.text("cmd") else {
            return invalid("an application needs its command: `cmd=\"./program ${endpoints}\"`");
        };
        if split(command).is_none() {
            return invalid("`cmd=` needs a program, and quotes that are closed");
        }
        let rest = VARIABLES.into_iter().chain(self.app_hosts.iter().map(String::as_str));
        let rest = rest.fold(command.to_owned(), |text, it| text.replace(it, ""));
        if self.check_variables(cursor, &rest).is_err() {
            let known = VARIABLES.join(", ");
            return invalid(&format!(
                "`cmd=` knows {known}, and ${{NAME.client}}, ${{NAME.host}} and ${{NAME.port}} of \
                 a member that is declared above, and ${{NAME.host}} of any application"
            ));
        }
        if settings.duration("restart").is_some_and(|it| it.is_zero()) {
            return invalid("`restart=` must be more than zero");
        }
        Ok(Statement::App { name, settings })
    }

    /// Fails if a statement names an application where it needs a member.
    pub(super) fn check_members(&self, statement: &Statement, column: u32) -> Parsed<()> {
        let is_app = |it: &&Target| matches!(it, Target::Name(name) if self.apps.contains(name));
        members_only(statement).into_iter().find(is_app).map_or(Ok(()), |app| {
            Err((
                column,
                Problem::Invalid(format!("{app} is an application, and this is for members")),
            ))
        })
    }
}
