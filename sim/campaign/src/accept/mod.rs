//! `--accept`: the known etcd defects that do not fail a run. They are added to each scenario's
//! `option accept=`, so that a saved plan replays with the same verdict without the flag.

pub mod acknowledged;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::path::Path;

use detsim::defects::DEFECTS;
use detsim::language::ast::{Line, Statement};
use detsim::language::value::{Settings, Value};
use detsim::language::{Script, did_you_mean};
use detsim::run::Options;
use detsim_record::Unknown;

use crate::Usage;
use crate::accept::acknowledged::Acknowledgements;
use crate::paths::shown;

/// In `--accept`, it takes back what generated scenarios accept by default.
const NONE: &str = "none";

/// The words of `--accept`, and those of the file.
#[derive(Clone, Debug, Default)]
pub struct Accepted(pub(crate) BTreeSet<String>);

impl Accepted {
    /// The given defects, and those in the named or the usual file of acknowledgements.
    ///
    /// # Errors
    ///
    /// If that cannot be read, or no known defect has one of the names.
    pub fn new(given: &[String], file: Option<&Path>) -> Result<Accepted, Usage> {
        let file = Acknowledgements::read(file)?;
        let given = given.iter().map(|name| ("--accept".to_owned(), name.as_str()));
        let kept = file.accepted().map(|(line, it)| (format!("{}:{line}", shown(&file.file)), it));
        let mut words = BTreeSet::new();
        for (location, word) in given.chain(kept) {
            if word != NONE {
                require_known(&location, word)?;
            }
            words.insert(word.to_owned());
        }
        Ok(Accepted(words))
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str).filter(|word| *word != NONE)
    }

    /// The value of `--accept` that says the same.
    pub fn argument(&self) -> Option<String> {
        joined(self.0.iter().map(String::as_str))
    }

    /// The `option accept=` of generated scenarios.
    pub fn of_generated(&self) -> Option<String> {
        joined(self.names().chain((!self.0.contains(NONE)).then_some(Options::UNFIXED)))
    }

    /// A script that accepts these defects beside its own.
    pub fn add_to<'a>(&self, script: &'a Script) -> Cow<'a, Script> {
        let own = of_script(script);
        let is_new = self.names().any(|name| own.iter().all(|it| it != name));
        let all = joined(self.names().chain(own.iter().map(String::as_str)));
        let Some(all) = all.filter(|_| is_new) else { return Cow::Borrowed(script) };
        let option = Statement::Option(Settings(vec![("accept".to_owned(), Value::Text(all))]));
        let is_option = |line: &Line| matches!(line.statement, Some(Statement::Option(_)));
        let Some(last) = script.lines.iter().rposition(is_option) else {
            return Cow::Owned(script.before_cluster(option));
        };
        // The last setting wins.
        let mut script = script.clone();
        script.lines.insert(last + 1, Line { statement: Some(option), ..Line::default() });
        Cow::Owned(script)
    }
}

fn joined<'a>(names: impl Iterator<Item = &'a str>) -> Option<String> {
    let names = BTreeSet::from_iter(names);
    (!names.is_empty()).then(|| Vec::from_iter(names).join(","))
}

/// The names in a script's `option accept=`, which no seed changes.
pub(crate) fn of_script(script: &Script) -> Vec<String> {
    Options::of(script, 0).accepted().map(str::to_owned).collect()
}

/// Fails unless this names a cause of unknown answers, or a defect of some release, so that one
/// list serves all releases.
pub(crate) fn require_known(location: &str, name: &str) -> Result<(), Usage> {
    let causes = || Unknown::ALL.iter().map(|it| it.name());
    let known = || DEFECTS.iter().map(|it| it.name).chain([Options::UNFIXED]).chain(causes());
    if known().any(|it| it == name) {
        return Ok(());
    }
    let meant = did_you_mean(name, known());
    Err(Usage(format!("{location}: no known defect is named `{name}`{meant}")))
}
