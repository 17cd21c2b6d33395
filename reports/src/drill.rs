//! Reports a restore drill, as text and as HTML: what the backup contains, how its simulated
//! restores went, and whether it is usable. The report shows key prefixes, but no full key or
//! value.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use maud::{Markup, html};

use crate::cells;
use crate::render::html::{address, document, measurements};
use crate::render::table::{Column, Table};
use detsim_record::Imported;
use detsim_record::words::counted;
use detsim_results::tally::Tally;

/// How many prefixes the page lists.
const PREFIXES_MAX: usize = 20;

/// All that a drill found.
#[derive(Clone, Debug)]
pub struct Report {
    /// The backup's path, as the user gave it.
    pub file: String,
    /// What it holds; `None` if it cannot be read.
    pub content: Option<Content>,
    /// What the user should know even if it is usable.
    pub warnings: Vec<String>,
    /// The runs, for each way to restore it.
    pub restores: Vec<Restores>,
    /// All runs, if there were any.
    pub tally: Option<Tally>,
    /// Whether it is usable.
    pub conclusion: Conclusion,
}

/// Whether a cluster can be restored from a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Conclusion {
    /// Every restore passed.
    Usable,
    /// The backup is at fault.
    NotUsable(Flaw),
    /// The backup can be read, but runs failed or were not done, for this reason.
    Unproved(String),
}

/// What is wrong with a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flaw {
    /// One word: `truncated`, `compressed`, `encrypted`, `foreign`, `damaged`.
    pub kind: &'static str,
    /// The evidence.
    pub what: String,
    /// What to do, as a sentence.
    pub advice: String,
}

/// What a backup holds.
#[derive(Clone, Debug)]
pub struct Content {
    /// The size of the file.
    pub size_bytes: u64,
    /// Its newest revision.
    pub revision: i64,
    /// Keys that exist at that revision.
    pub live_keys: u64,
    /// Puts and deletes since the last compaction, including the newest put of each live key.
    pub changes: u64,
    leases: u64,
    version: Option<String>,
    /// Prefixes with their live keys and the bytes of their values, the largest first.
    prefixes: Vec<(String, (u64, u64))>,
}

/// The runs of one way to restore a backup.
#[derive(Clone, Debug, Default)]
pub struct Restores {
    /// The way: `restored as it was saved`.
    pub how: &'static str,
    /// The number of runs.
    pub runs: u64,
    /// The number of those that failed, not counting `of_old_clients`.
    pub failed: u64,
    /// For each run, the nanoseconds from the restore until all members served.
    pub serves_after_ns: Vec<u64>,
    /// The relative path of the page of one run.
    pub example: Option<String>,
    /// By signature.
    pub failures: BTreeMap<String, Failure>,
    /// Findings that a revision bump prevents: the number of runs, by signature.
    pub of_old_clients: BTreeMap<String, u64>,
}

/// The runs that failed in the same way.
#[derive(Clone, Debug)]
pub struct Failure {
    /// Their number.
    pub runs: u64,
    /// The explanation of the first.
    pub explanation: String,
    /// The relative path of its page.
    pub page: String,
}

const OLD_CLIENTS: &str =
    "without --bump-revision, clients and caches from before the restore see inconsistent data";

impl Content {
    /// Counts what a file of this size holds.
    pub fn of(imported: &Imported, size_bytes: u64) -> Content {
        let mut live: BTreeMap<&[u8], usize> = BTreeMap::new();
        // A revision bump leaves a row without a key.
        for change in imported.changes.iter().filter(|change| !change.kv.key.is_empty()) {
            live.remove(&*change.kv.key.0);
            live.extend((!change.is_delete).then(|| (&*change.kv.key.0, change.kv.value.0.len())));
        }
        let mut prefixes: BTreeMap<&[u8], (u64, u64)> = BTreeMap::new();
        for (key, value_bytes) in &live {
            let (keys, bytes) = prefixes.entry(prefix(key)).or_default();
            (*keys, *bytes) = (*keys + 1, *bytes + *value_bytes as u64);
        }
        let mut prefixes = Vec::from_iter(prefixes);
        prefixes.sort_by_key(|(_, (keys, _))| std::cmp::Reverse(*keys));
        let largest = prefixes.into_iter().take(PREFIXES_MAX);
        Content {
            size_bytes,
            revision: imported.revision,
            live_keys: live.len() as u64,
            changes: imported.changes.len() as u64,
            leases: imported.leases.len() as u64,
            version: imported.cluster_version.clone(),
            prefixes: largest.map(|(it, sums)| (it.escape_ascii().to_string(), sums)).collect(),
        }
    }

    fn section(&self) -> Markup {
        let mut table = Table::new([
            Column::text("prefix"),
            Column::number("live keys"),
            Column::number("bytes of values"),
        ]);
        for (prefix, (keys, bytes)) in &self.prefixes {
            table.row(cells![
                if prefix.is_empty() { "(none)" } else { prefix.as_str() },
                *keys,
                *bytes
            ]);
        }
        let rest = self.live_keys - self.prefixes.iter().map(|(_, (keys, _))| keys).sum::<u64>();
        if rest > 0 {
            table.note(format!("and {} under other prefixes", counted(rest, "keys")));
        }
        html! { @if !table.is_empty() { section { h2 { "Live keys" } (table) } } }
    }

    fn measurements(&self) -> Vec<(&'static str, String)> {
        let version = self.version.clone().map(|version| ("cluster version", version));
        let measurements = [
            ("size", format!("{} kB", self.size_bytes.div_ceil(1_000))),
            ("revision", self.revision.to_string()),
            ("live keys", self.live_keys.to_string()),
            ("stored changes", self.changes.to_string()),
            ("leases", self.leases.to_string()),
        ];
        measurements.into_iter().chain(version).collect()
    }
}

/// `size 41 kB, revision 2, live keys 100, …`.
impl fmt::Display for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let measurements =
            self.measurements().into_iter().map(|(name, value)| format!("{name} {value}"));
        f.write_str(&measurements.collect::<Vec<_>>().join(", "))
    }
}

/// A key's first two directories: `/registry/pods/`.
fn prefix(key: &[u8]) -> &[u8] {
    let ends = (1..key.len()).filter(|at| key[*at] == b'/');
    ends.take(2).last().map_or(&[], |end| &key[..=end])
}

impl Restores {
    fn outcome(&self) -> String {
        match self.failed {
            0 => format!("{} passed", counted(self.runs, "runs")),
            failed => format!("{failed} of {} failed", counted(self.runs, "runs")),
        }
    }

    fn serving(&self) -> Option<String> {
        let mut ms: Vec<u64> = self.serves_after_ns.iter().map(|ns| ns / 1_000_000).collect();
        ms.sort_unstable();
        Some(format!(
            "time from the restore until all members served: median {} ms, max {} ms, on simulated \
             disks; this does not predict your recovery time",
            ms.get(ms.len() / 2)?,
            ms.last()?
        ))
    }

    fn section(&self) -> Markup {
        let mut old = Table::new([Column::text("finding"), Column::number("runs")]);
        self.of_old_clients.iter().for_each(|(name, runs)| old.row(cells![name, *runs]));
        html! { section {
            h2 { (self.how) ": " (self.outcome()) }
            @if let Some(serving) = self.serving() { p.explanation { (serving) } }
            @if let Some(page) = &self.example {
                p.explanation { a href=(address(page)) { "the timeline of one run" } }
            }
            @for (signature, failure) in &self.failures { article.failure {
                h3 { a href=(address(&failure.page)) { (signature) } }
                p.explanation { "In " (counted(failure.runs, "runs")) ": " (failure.explanation) }
            } }
            @if !old.is_empty() { p.explanation { (OLD_CLIENTS) ":" } (old) }
        } }
    }
}

impl Report {
    /// The answer, in one line that begins with `usable` or `not`.
    pub fn verdict(&self) -> String {
        let keys = self.content.as_ref().map_or_else(String::new, |content| {
            format!("{} at revision {}", counted(content.live_keys, "live keys"), content.revision)
        });
        match (&self.conclusion, self.warnings.len()) {
            (Conclusion::Usable, 0) => format!("usable: {keys}"),
            (Conclusion::Usable, count) => {
                format!("usable, with {}: {keys}", counted(count, "warnings"))
            }
            (Conclusion::NotUsable(flaw), _) => format!("not usable: {}: {}", flaw.kind, flaw.what),
            (Conclusion::Unproved(why), _) => format!("not proved usable: {why}; {keys}"),
        }
    }

    /// What a terminal shows after the runs. Pages are in `folder`.
    pub fn text(&self, folder: &str) -> String {
        let mut text = String::new();
        for restores in &self.restores {
            let _ = writeln!(text, "\n{}: {}", restores.how, restores.outcome());
            text.extend(restores.serving().map(|serving| format!("  {serving}\n")));
            for (signature, Failure { runs, explanation, page }) in &restores.failures {
                let (runs, what) =
                    (counted(*runs, "runs"), explanation.lines().next().unwrap_or(""));
                let _ = writeln!(text, "  {signature} in {runs}: {what}\n    {folder}/{page}");
            }
            if !restores.of_old_clients.is_empty() {
                let _ = writeln!(text, "  {OLD_CLIENTS}:");
            }
            for (signature, runs) in &restores.of_old_clients {
                let _ = writeln!(text, "    {signature} in {}", counted(*runs, "runs"));
            }
        }
        text.extend(self.tally.iter().map(|it| format!("\n{}\n", it.lines().join("\n"))));
        let gap = if self.content.is_some() { "\n" } else { "" };
        let _ = writeln!(text, "{gap}{}", self.verdict());
        if let Conclusion::NotUsable(flaw) = &self.conclusion {
            let _ = writeln!(text, "  {}", flaw.advice);
        }
        text
    }

    /// The self-contained page.
    pub fn page(&self) -> String {
        let title = format!("Recovery drill: {}", self.file);
        let class = match self.conclusion {
            Conclusion::Usable => "passed",
            Conclusion::NotUsable(_) => "safety",
            Conclusion::Unproved(_) => "undecided",
        };
        let body = html! {
            header {
                h1 { (title) }
                p.verdict.(class) { (self.verdict()) }
                @if let Some(content) = &self.content { (measurements(&content.measurements())) }
            }
            main {
                @if let Conclusion::NotUsable(flaw) = &self.conclusion {
                    p.explanation { (flaw.advice) }
                }
                @for warning in &self.warnings { p.explanation.undecided { "Warning: " (warning) } }
                @for restores in &self.restores { (restores.section()) }
                @if let Some(tally) = &self.tally { (crate::summary::tally_section(tally)) }
                @if let Some(content) = &self.content { (content.section()) }
            }
        };
        document(&title, crate::sweep::STYLE, &body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::{Blob, Event, KeyValue};

    #[test]
    fn deleted_and_overwritten_keys_are_not_live() {
        let change = |(key, value): (&str, Option<&str>)| {
            let (key, text) = (Blob::text(key), Blob::text(value.unwrap_or("")));
            let kv = KeyValue { key, value: text, ..KeyValue::default() };
            Event { is_delete: value.is_none(), kv, prev_kv: None }
        };
        let changes = [
            ("/r/pods/a/1", Some("old")),
            ("/r/pods/a/1", Some("newer")),
            ("/r/pods/b", Some("1")),
            ("/r/gone/a", Some("1")),
            ("/r/gone/a", None),
            ("plain", Some("12")),
            ("", Some("")),
        ];
        let changes = changes.map(change).to_vec().into();
        let content = Content::of(&Imported { changes, ..Imported::default() }, 0);
        assert_eq!(content.live_keys, 3);
        assert_eq!(content.prefixes, [("/r/pods/".to_owned(), (2, 6)), (String::new(), (1, 2))]);
    }
}
