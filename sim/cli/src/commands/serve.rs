//! `detsim serve`: runs a scenario's cluster in real time, so that a user's program can connect.

use clap::Args;
use detsim_jobs::engine::{Context, Usage};
use detsim_jobs::serve::{self, Served};
use detsim_record::Time;
use detsim_record::words::seconds;
use detsim_reports::{junit, story};

use crate::args::{CriteriaArgs, ReportArgs, configured};

#[derive(Args, Debug)]
pub struct Serve {
    /// A scenario's name or file.
    scenario: String,
    /// The seed of the random faults and requests.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The server: `etcd=3.7`, `etcd=PATH` or `detcd=PATH`.
    ///
    /// Default: the server that the scenario names, or else the `detcd` beside `detsim`.
    #[arg(long, value_name = "NAME=PATH")]
    server: Vec<String>,
    /// Use mutual TLS on all connections.
    #[arg(long)]
    tls: bool,
    #[command(flatten)]
    criteria: CriteriaArgs,
    #[command(flatten)]
    report: ReportArgs,
}

pub fn serve(context: &Context, command: Serve) -> Result<u8, Usage> {
    let Serve { scenario, seed, server, tls, criteria, report } = command;
    let context = &Context { server, tls, ..configured(context, &[&criteria, &report])? };
    let format = &report.format;
    let announce: fn(Time, &str) = if format.json {
        |at, what| eprintln!("{}", event_line(at, what))
    } else {
        |at, what| println!("{}", event_line(at, what))
    };
    let Served { outcome, report: report_path } = serve::serve(context, &scenario, seed, announce)?;
    format.say(&format!("\n{}", story::render(outcome.record(), story::Detail::Brief).trim_end()));
    if let Some(path) = report_path {
        format.say(&path);
    }
    let runs = &[outcome.into_summary()];
    // Ctrl-C is the normal end of this command, so the report gets no case for an interrupt.
    format.write_junit(|| junit::xml(runs))?;
    Ok(runs[0].verdict.exit_code())
}

fn event_line(at: Time, what: &str) -> String {
    format!("{:>8} s  {what}", seconds(at.0, 3))
}
