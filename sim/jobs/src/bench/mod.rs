//! The jobs that measure a cluster, and what they have in common. [`bench()`] runs scenarios or a
//! load, [`outages()`] compares election timeouts under faults, and [`servers()`] compares real
//! servers under full load.

mod cluster;
mod cost;
mod deployed;
mod headroom;
pub(crate) mod inputs;
mod kubernetes;
mod load;
mod outages;
mod processor;
mod ramp;
mod scenarios;
mod scraped;
mod servers;
pub(crate) mod variant;

use std::collections::BTreeMap;

use crate::engine::{Campaign, Choice, Conclusion, Context, Usage, interrupt};
use detsim::capability::Capability;
use detsim::measure::benchmark::Subject;
use detsim_outcomes::policy::{UserPolicy, worst};
use detsim_outcomes::run_summary::RunSummary;
use detsim_record::{Call, History, Outcome, ServerBinary};

pub use self::cluster::{ClusterOptions, Distance, Preload};
pub use self::deployed::Deployed;
pub use self::load::{Load, Setup};
pub use self::outages::{OutageOptions, outages};
pub use self::processor::Processor;
pub use self::scenarios::{Options, bench};
pub use self::servers::{ServerOptions, servers};
pub use self::variant::Variant;

/// The number of samples of each figure in a comparison. It is enough for a rank test to show a
/// difference.
pub(crate) const COMPARISON_SEEDS: u64 = 10;

/// The result of a measurement.
pub struct Measured<R> {
    /// The measured figures.
    pub report: R,
    /// The same figures as text, JSON and CSV.
    pub rendered: Rendered,
    /// A test case for each run, and for each verdict about the figures.
    pub cases: Vec<RunSummary>,
    /// The exit code of the worst case, and the output directory.
    pub conclusion: Conclusion,
}

/// The figures of a measurement in three formats.
#[derive(Debug)]
pub struct Rendered {
    /// Text for a terminal.
    pub text: String,
    /// The content of `figures.json`.
    pub json: String,
    /// A table with one row for each run.
    pub csv: String,
}

/// Writes the HTML report and the figures, and ends the campaign.
fn conclude<R>(
    campaign: &Campaign,
    report: R,
    html_report: String,
    rendered: Rendered,
    cases: Vec<RunSummary>,
) -> Measured<R> {
    campaign.directory.put_or_defer("index.html", html_report);
    campaign.directory.put_or_defer("figures.json", &rendered.json);
    let conclusion = campaign.finish(worst(&cases).exit_code());
    Measured { report, rendered, cases, conclusion }
}

/// Adds a note to each subject if a signal has arrived. The figures may be saved as a baseline, so
/// they must themselves say that runs are missing.
fn note_interrupt(subjects: &mut [Subject]) {
    if !interrupt::is_requested() {
        return;
    }
    for subject in subjects {
        subject.note("The measurement was interrupted, so some runs are missing.".to_owned());
    }
}

/// Begins a campaign. Runs in real time would disturb each other, so by default only one of them
/// runs at a time.
fn open(context: &Context, policy: UserPolicy, is_deterministic: bool) -> Result<Campaign, Usage> {
    let default = if is_deterministic { None } else { Some(1) };
    let threads = context.threads.or(default);
    Campaign::open(&Context { threads, ..context.clone() }, "bench", policy)
}

/// Creates a subject, which is one measured combination of scenario, variant and server. It has no
/// runs yet, but has notes on the limits of its world.
fn subject(scenario: &str, variant: &str, choice: &Choice) -> Subject {
    let servers = choice.environment().map_or(&[][..], |environment| &environment.servers);
    let names: Vec<String> = servers.iter().map(ServerBinary::release).collect();
    let server = if names.is_empty() { "detcd".to_owned() } else { names.join(" and ") };
    let mut notes = Vec::new();
    if servers.is_empty() || servers.iter().any(|binary| binary.name == "detcd") {
        notes.push(
            "These figures are detcd's, and do not predict how etcd behaves on a disk. To measure \
             etcd, add `--server etcd=3.7`."
                .to_owned(),
        );
    }
    if !choice.kind().has(Capability::Cores) && choice.is_deterministic() {
        notes.push(
            "Computing takes no time in this world, so processors never saturate.".to_owned(),
        );
    }
    Subject {
        scenario: scenario.to_owned(),
        variant: variant.to_owned(),
        server,
        world: choice.kind().name.to_owned(),
        notes,
        ..Subject::default()
    }
}

/// The error that clients got most often, if its count exceeds a hundredth of the history's
/// operations. Failed attempts that were retried are not counted as errors.
fn usual_error(history: &History) -> Option<&str> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for operation in &history.operations {
        // A scrape of the metrics is not part of the load.
        if let Some(Outcome::Fail(error) | Outcome::Unknown(error)) = &operation.outcome
            && !matches!(operation.call, Call::Http { .. })
            && !history.load.retried.contains(&operation.id)
        {
            *counts.entry(error).or_default() += 1;
        }
    }
    let (error, count) = counts.into_iter().max_by_key(|(_, count)| *count)?;
    (100 * count > history.operations.len()).then_some(error)
}
