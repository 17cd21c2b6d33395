//! Reports scenarios that demonstrate a failure with `expect finding`. They pass when the failure
//! occurs, and `passed` alone would hide it. Each therefore gets an HTML report and a paragraph.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::io;

use detsim_record::RunRecord;
use detsim_record::diagnosis::Diagnosis;
use detsim_reports::sweep::catalog::Found;
use detsim_results::run_summary::RunSummary;

use super::folder::Folder;
use super::output::program;
use crate::library::{Loaded, shown};

/// The first run of each scenario that expects a finding, by the scenario's name.
#[derive(Debug, Default)]
pub struct Demonstrations(BTreeMap<String, Demonstration>);

#[derive(Debug)]
struct Demonstration {
    showcase: Option<u32>,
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
        folder: &mut Folder,
    ) -> io::Result<()> {
        let is_first = self.0.get(&loaded.name).is_none_or(|known| record.seed < known.seed);
        let is_shown = record.verdict.is_green() && is_first && loaded.expects_finding();
        let diagnosis = if is_shown { Diagnosis::expected(record) } else { None };
        let Some(Diagnosis { signature, sentence, .. }) = diagnosis else { return Ok(()) };
        let file = format!("{}.html", folder.name(record));
        let page = folder.put_run(&file, record, &summary.command)?;
        summary.page = Some(file.clone());
        let demonstration = Demonstration {
            showcase: loaded.showcase(),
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

    /// All of them, those that are recommended to newcomers first.
    fn in_order(&self) -> Vec<(&String, &Demonstration)> {
        let mut all: Vec<_> = self.0.iter().collect();
        all.sort_by_key(|(_, it)| it.showcase.unwrap_or(u32::MAX));
        all
    }

    /// All of them, for the index.
    pub fn found(&self) -> Vec<Found> {
        let found = |(name, it): (&String, &Demonstration)| Found {
            scenario: name.clone(),
            sentence: it.sentence.clone(),
            page: it.file.clone(),
        };
        self.in_order().into_iter().map(found).collect()
    }

    /// A paragraph for each of them.
    pub fn all(&self) -> String {
        paragraphs(&self.in_order())
    }

    /// A paragraph for each of those that are recommended to newcomers; for all, if none is.
    pub fn showcase(&self) -> String {
        let mut chosen = self.in_order();
        chosen.retain(|(_, it)| it.showcase.is_some());
        let Some((name, _)) = chosen.first() else {
            return self.all();
        };
        let show = format!("`{} show {name}` prints the first scenario", program());
        format!(
            "\nWorth opening: failures that scenarios cause on purpose. {show}.\n{}",
            paragraphs(&chosen)
        )
    }
}

fn paragraphs(chosen: &[(&String, &Demonstration)]) -> String {
    let mut text = String::new();
    for (name, Demonstration { signature, sentence, page, command, .. }) in chosen {
        let _ = writeln!(text, "\n{name} found {signature}, as expected");
        let _ = writeln!(text, "  {sentence}\n  {page}\n  {command}");
    }
    text
}
