//! Reports a missing application before any run begins.

use detsim::language::apps::split;
use detsim::language::ast::Statement;
use detsim::world::Program;

use super::Choice;
use crate::Usage;
use crate::library::Loaded;

impl Choice {
    /// Checks that the programs and files of a scenario's applications exist. An application that
    /// runs on a member's host is checked only in its run, because that host has further programs.
    ///
    /// # Errors
    ///
    /// If a program or a file is missing.
    pub fn require_programs(&self, scenario: &Loaded) -> Result<(), Usage> {
        for (line, statement) in scenario.script.statements() {
            let Statement::App { settings, .. } = statement else { continue };
            let Some((_, mut words)) = settings.text("cmd").and_then(split) else { continue };
            let files = settings
                .text("files")
                .unwrap_or_default()
                .split_terminator(',')
                .map(str::to_owned)
                .collect();
            let program = Program { name: words.remove(0), files, ..Program::default() };
            if !settings.has("on") && !program.name.contains("${") {
                // A profile may have been generated from `--app`, so its line numbers would mean
                // nothing to the user.
                let place =
                    if scenario.is_profile() { String::new() } else { format!(", line {line}") };
                self.inputs.check(&program).map_err(|why| {
                    Usage(format!("{}{place}: `{statement}`: {why}", scenario.name))
                })?;
            }
        }
        Ok(())
    }
}
