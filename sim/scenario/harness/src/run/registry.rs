//! The workloads, nemeses and checkers that scripts can name: the built-in ones, and a program's
//! own.

use detsim_language::value::{Entry, Settings};
use detsim_language::{Script, SyntaxError, Vocabulary, parse};
use detsim_record::{Check, CheckReport, Checker, History, Internals, nameable_rules};
use thiserror::Error;

use super::{OPTIONS, ReadLauncher};
use crate::faults::nemesis::{self, DrawFault};
use crate::workload::{self, Build};

const CHECKER_NAMES: [&str; Checker::ALL.len()] = {
    let mut names = [""; Checker::ALL.len()];
    let mut at = 0;
    while at < names.len() {
        names[at] = Checker::ALL[at].name();
        at += 1;
    }
    names
};

/// Everything built in that scripts can name.
pub const VOCABULARY: Vocabulary = Vocabulary {
    workloads: workload::KINDS,
    nemeses: nemesis::KINDS,
    options: OPTIONS,
    checkers: &CHECKER_NAMES,
    rules: || nameable_rules().collect(),
};

/// The reason why a workload, nemesis or checker cannot be registered.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum RegistryError {
    /// The name is already registered.
    #[error("the name `{0}` is already registered: choose another name")]
    Taken(&'static str),
    /// The nemesis with this name lacks the parameter `every` with a valid default, so it could not
    /// be scheduled.
    #[error("the nemesis `{0}` needs the parameter `nemesis::EVERY`")]
    Unscheduled(&'static str),
}

/// The workloads, nemeses and checkers that scenarios can name. Build a registry once at the start
/// of a program, because its tables are never freed.
#[derive(Clone, Copy, Debug)]
pub struct Registry {
    vocabulary: Vocabulary,
    workloads: &'static [(Entry, Build)],
    nemeses: &'static [(&'static str, DrawFault)],
    checkers: &'static [(&'static str, Check)],
    pub(super) read_launcher: Option<ReadLauncher>,
}

fn appended<T: Copy>(table: &[T], row: T) -> &'static [T] {
    [table, &[row]].concat().leak()
}

impl Registry {
    /// The built-in workloads, nemeses and checkers, as `detsim list` shows them.
    pub const BUILT_IN: Registry = Registry {
        vocabulary: VOCABULARY,
        workloads: workload::BUILT_IN,
        nemeses: &[],
        checkers: &[],
        read_launcher: None,
    };

    /// Sets the reader of systemd units and pod manifests, with which `supervise` starts members
    /// from the files on their hosts.
    #[must_use]
    pub fn with_launchers(self, read: ReadLauncher) -> Registry {
        Registry { read_launcher: Some(read), ..self }
    }

    /// Adds a workload for `workload NAME`.
    ///
    /// # Errors
    ///
    /// If a workload with that name exists.
    pub fn with_workload(mut self, entry: Entry, build: Build) -> Result<Registry, RegistryError> {
        if self.workload(entry.name).is_some() {
            return Err(RegistryError::Taken(entry.name));
        }
        self.vocabulary.workloads = appended(self.vocabulary.workloads, entry);
        self.workloads = appended(self.workloads, (entry, build));
        Ok(self)
    }

    /// Adds a nemesis for `nemesis NAME`. Plans list its faults as `at` lines, so they can be
    /// replayed without it.
    ///
    /// # Errors
    ///
    /// If a nemesis with that name exists, or if this one has no parameter `every` with a valid
    /// default.
    pub fn with_nemesis(
        mut self,
        entry: Entry,
        draw: DrawFault,
    ) -> Result<Registry, RegistryError> {
        if self.vocabulary.nemeses.iter().any(|known| known.name == entry.name) {
            return Err(RegistryError::Taken(entry.name));
        }
        let defaults = Settings::default().with_defaults(entry.parameters);
        if defaults.span(nemesis::EVERY.name).is_none() {
            return Err(RegistryError::Unscheduled(entry.name));
        }
        self.vocabulary.nemeses = appended(self.vocabulary.nemeses, entry);
        self.nemeses = appended(self.nemeses, (entry.name, draw));
        Ok(self)
    }

    /// Adds a checker for `check NAME`. `check all` runs it too.
    ///
    /// # Errors
    ///
    /// If a checker with that name exists, or if the name is `all`.
    pub fn with_checker(
        mut self,
        name: &'static str,
        check: Check,
    ) -> Result<Registry, RegistryError> {
        if name == "all" || self.vocabulary.checkers.contains(&name) {
            return Err(RegistryError::Taken(name));
        }
        self.vocabulary.checkers = appended(self.vocabulary.checkers, name);
        self.checkers = appended(self.checkers, (name, check));
        Ok(self)
    }

    /// All registered names, for the parser.
    pub fn vocabulary(&self) -> Vocabulary {
        self.vocabulary
    }

    /// Parses a scenario. `file` is used only in error messages.
    ///
    /// # Errors
    ///
    /// Returns one error for each invalid line.
    pub fn parse(&self, file: &str, text: &str) -> Result<Script, Vec<SyntaxError>> {
        parse(file, text, self.vocabulary)
    }

    pub(super) fn workload(&self, name: &str) -> Option<&'static (Entry, Build)> {
        self.workloads.iter().find(|(entry, _)| entry.name == name)
    }

    /// The function that generates a nemesis' faults. `None` for a built-in nemesis.
    pub(super) fn own_nemesis(&self, name: &str) -> Option<DrawFault> {
        self.nemeses.iter().find(|(known, _)| *known == name).map(|(_, draw)| *draw)
    }

    /// The checkers that are not built in, with their names.
    pub fn own_checks(&self) -> &'static [(&'static str, Check)] {
        self.checkers
    }

    /// Runs only the checkers that are not built in, on a history that has no scenario.
    pub fn check(&self, history: &History, internals: Option<&Internals>) -> Vec<CheckReport> {
        let reports = self.checkers.iter().map(|(name, check)| {
            let mut report = CheckReport { checker: (*name).to_owned(), ..CheckReport::default() };
            check(history, internals, &mut report);
            report
        });
        reports.collect()
    }
}
