//! Reports a missing application before any run begins.

use detsim::language::apps::split;
use detsim::language::ast::Statement;
use detsim::world::Program;

use super::Choice;
use crate::engine::library::Loaded;
use crate::engine::{About, Usage};

impl Choice {
    /// Checks that the programs and files of a scenario's applications exist. An application that
    /// runs on a member's host is checked only in its run, because that host has further programs.
    ///
    /// # Errors
    ///
    /// If a program or a file is missing.
    pub fn require_programs(&self, scenario: &Loaded) -> Result<(), Usage> {
        for (line, statement) in scenario.script.numbered_statements() {
            let Statement::App { settings, .. } = statement else { continue };
            // `split` returns at least one word.
            let Some(mut command) = settings.text("cmd").and_then(split) else { continue };
            let name = command.words.remove(0);
            // A variable in the name gets its value only during the run.
            if settings.has("on") || name.contains("${") {
                continue;
            }
            let files = settings.text("files").unwrap_or_default().split_terminator(',');
            let program =
                Program { name, files: files.map(str::to_owned).collect(), ..Program::default() };
            // A profile may have been generated from `--app`, so its line numbers would mean
            // nothing to the user.
            let place =
                if scenario.is_profile() { String::new() } else { format!(", line {line}") };
            self.inputs
                .check(&program)
                .about(format!("{}{place}: `{statement}`", scenario.name))?;
        }
        Ok(())
    }
}
