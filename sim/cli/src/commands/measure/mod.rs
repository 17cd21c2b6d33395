//! The commands that measure a cluster, and what they have in common.

pub(crate) mod bench;
mod bench_process;
mod cluster;
mod load;
mod promtool;
pub(crate) mod size;
mod variant;

use std::path::PathBuf;

use clap::Args;
use detsim::capability::Capability;
use detsim::language::value::{Value, ValueType};
use detsim::measure::benchmark::Subject;
use detsim_campaign::folder::write;
use detsim_campaign::paths::shown;
use detsim_campaign::worlds::Choice;
use detsim_campaign::{Usage, pool};

/// Options that export the figures.
#[derive(Args, Debug)]
struct ExportArgs {
    /// Write the figures of every run to this JSON file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the figures of every run to this CSV file.
    #[arg(long, value_name = "FILE")]
    csv: Option<PathBuf>,
}

impl ExportArgs {
    fn write(&self, json: &str, csv: &str) -> Result<(), Usage> {
        for (option, file, text) in [("--json", &self.json, json), ("--csv", &self.csv, csv)] {
            let Some(file) = file else { continue };
            let failed = |error| Usage(format!("{option}: {}: {error}", shown(file)));
            write(file, text).map_err(failed)?;
        }
        Ok(())
    }
}

fn value_size(text: &str) -> Result<Value, String> {
    match detsim_campaign::value(ValueType::Size)(text)? {
        Value::Size(bytes) if bytes > 10 << 20 => Err("a value may have at most 10MB".to_owned()),
        size => Ok(size),
    }
}

/// Runs in real time would disturb each other.
fn threads<'a>(jobs: Option<usize>, mut choices: impl Iterator<Item = &'a Choice>) -> usize {
    match jobs {
        None if !choices.all(Choice::is_deterministic) => 1,
        jobs => pool::threads(jobs),
    }
}

/// A subject without runs, which says whose figures it will have and what they are good for.
fn subject(scenario: &str, variant: &str, choice: &Choice) -> Subject {
    let servers = choice.environment().map_or(&[][..], |it| &it.servers);
    let name = |it: &detsim_record::ServerBinary| match it.version.starts_with(&it.name) {
        true => it.version.clone(),
        false => format!("{} {}", it.name, it.version),
    };
    let names: Vec<String> = servers.iter().map(name).collect();
    let server = if names.is_empty() { "detcd".to_owned() } else { names.join(" and ") };
    let notes = [
        (
            server.contains("detcd"),
            "These figures are detcd's, and do not predict how etcd behaves on a disk. To measure \
             etcd, add `--server etcd=3.7`.",
        ),
        (
            !choice.kind().has(Capability::Cores) && choice.is_deterministic(),
            "Computing takes no time in this world, so processors never saturate.",
        ),
    ];
    Subject {
        scenario: scenario.to_owned(),
        variant: variant.to_owned(),
        server,
        world: choice.kind().name.to_owned(),
        notes: notes.iter().filter(|it| it.0).map(|it| it.1.to_owned()).collect(),
        ..Subject::default()
    }
}
