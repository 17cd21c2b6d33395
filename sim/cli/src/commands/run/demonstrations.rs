//! Reports scenarios that demonstrate a failure with `expect finding`. They pass when the failure
//! occurs, and `passed` alone would hide it. Each therefore gets an HTML report and a paragraph.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::io;

use detsim_campaign::folder::Folder;
use detsim_campaign::library::Loaded;
use detsim_campaign::paths::shown;
use detsim_record::RunRecord;
use detsim_record::diagnosis::Diagnosis;
use detsim_record::words::counted;
use detsim_reports::sweep::catalog::Found;
use detsim_results::run_summary::RunSummary;

/// The first run of each scenario that expects a finding, by the scenario's name.
#[derive(Debug, Default)]
pub struct Demonstrations(BTreeMap<String, Demonstration>);

#[derive(Debug)]
struct Demonstration {
    seed: u64,
    signature: String,
    sentence: String,
    /// The path of its page within the folder, and as it is printed.
    file: String,
    page: String,
    command: String,
}

impl Demonstrations {
    /// Keeps a run if it is the demonstration with the lowest seed so far, and writes its page,
    /// whose path is stored in `summary`.
    pub(crate) fn add(
        &mut self,
        loaded: &Loaded,
        record: &RunRecord,
        summary: &mut RunSummary,
        folder: &Folder,
    ) -> io::Result<()> {
        let is_first = self.0.get(&loaded.name).is_none_or(|known| record.seed < known.seed);
        let is_shown = record.verdict.is_green() && is_first && loaded.expects_finding();
        let diagnosis = if is_shown { Diagnosis::expected(record) } else { None };
        let Some(Diagnosis { signature, sentence, .. }) = diagnosis else { return Ok(()) };
        let file = format!("{}.html", folder.name(record));
        let page = folder.put_run(&file, record, &summary.command)?;
        summary.page = Some(file.clone());
        let demonstration = Demonstration {
            seed: record.seed,
            signature,
            sentence,
            file,
            page: shown(&page),
            command: summary.command.clone(),
        };
        self.0.insert(loaded.name.clone(), demonstration);
        Ok(())
    }

    /// The signature and the sentence of the violation that a scenario has shown.
    pub fn violation(&self, scenario: &str) -> Option<(&str, &str)> {
        self.0.get(scenario).map(|it| (it.signature.as_str(), it.sentence.as_str()))
    }

    /// All of them, for the index.
    pub fn found(&self) -> Vec<Found> {
        let found = |(name, it): (&String, &Demonstration)| Found {
            scenario: name.clone(),
            sentence: it.sentence.clone(),
            page: it.file.clone(),
        };
        self.0.iter().map(found).collect()
    }

    /// A paragraph for each of them.
    pub fn all(&self) -> String {
        let mut text = String::new();
        for (name, Demonstration { signature, sentence, page, command, .. }) in &self.0 {
            let _ = writeln!(text, "\n{name} passed because it causes {signature} on purpose");
            let _ = writeln!(text, "  {sentence}\n  {page}\n  {command}");
        }
        text
    }

    /// One line for all of them, if there are any.
    pub fn summary(&self) -> String {
        if self.0.is_empty() {
            return String::new();
        }
        let scenarios = counted(self.0.len(), "scenarios");
        format!("{scenarios} passed by causing a violation on purpose; the report has the pages\n")
    }
}
