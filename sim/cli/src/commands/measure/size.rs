//! `detsim size`: measures a cluster's request latency and its write outage after faults, over many
//! seeds, and recommends an election timeout if the evidence bears that.

use std::time::Duration;

use clap::Args;
use detsim::language::ast::{Action, StartAction, Statement, Target};
use detsim::language::value::show_duration;
use detsim::measure::benchmark::Run;
use detsim::run::measure::measurement;
use detsim_campaign::job::run_in;
use detsim_campaign::library::{Loaded, read};
use detsim_campaign::seeds::{self, Seeds};
use detsim_campaign::worlds::Choice;
use detsim_campaign::{Campaign, Series, Usage, interrupt};
use detsim_record::Verdict;
use detsim_reports::measured::bench::csv;
use detsim_reports::measured::sizing::{self, Fault, FaultKind, Report, Setting};
use detsim_results::run_summary::RunSummary;
use detsim_results::tally::Tally;

use super::cluster::Cluster;
use super::load::LoadArgs;
use super::{ExportArgs, Rendered, note_assumptions, note_interrupt, subject, summary_of, workers};
use crate::args::{StrictArgs, WorkerArgs, WorldArgs, own_command, time};
use crate::output::own_case;

/// For how long a run without a fault is measured.
const FAULT_FREE: Duration = Duration::from_secs(20);
/// So many such runs are added at a time, whatever the number of cores.
const BATCH: u64 = 10;
/// Real servers are observed for no longer than this, unless the user asks for it.
const OBSERVED_WITH_SERVERS: Duration = Duration::from_secs(600);

/// The command line.
#[derive(Args, Debug)]
pub struct Size {
    #[command(flatten)]
    strictness: StrictArgs,
    /// Number of clients that watch keys. An extra client writes those keys 20 times a second.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(0..=500))]
    watchers: u32,
    /// Election timeouts to compare.
    #[arg(long, value_name = "TIME", value_delimiter = ',', default_value = "1s",
          value_parser = time)]
    election_timeout: Vec<Duration>,
    /// Heartbeat intervals to compare. Default: a tenth of the election timeout.
    #[arg(long, value_name = "TIME", value_delimiter = ',', value_parser = time)]
    heartbeat_interval: Vec<Duration>,
    /// Recommend only a setting that is shown to have less than one spurious election in this time.
    /// Default: 1h, if there are several settings.
    #[arg(long, value_name = "TIME", value_parser = time)]
    tolerate: Option<Duration>,
    /// For how long a setting is observed to show that. Default: three times `--tolerate`, which is
    /// the least that can show it, but at most 10m with `--server`.
    #[arg(long, value_name = "TIME", value_parser = time)]
    observe: Option<Duration>,
    /// How long a member is down before it rejoins.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = time)]
    absence: Duration,
    /// The seeds with which each fault is measured. Default: 1..50, or 1..6 with `--server`.
    #[arg(long, value_name = "A..B", value_parser = seeds::ending)]
    seeds: Option<Seeds>,
    #[command(flatten)]
    workers: WorkerArgs,
    #[command(flatten)]
    export: ExportArgs,
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    load: LoadArgs,
}

/// What the command line asks for.
struct Plan<'a> {
    command: &'a Size,
    cluster: Cluster,
}

impl Plan<'_> {
    fn of(command: &Size) -> Result<Plan<'_>, Usage> {
        if command.load.is_ramp() {
            return Err(Usage("--load: `size` needs a steady rate; `bench` runs ramps".to_owned()));
        }
        if !command.load.has_writes() {
            return Err(Usage(
                "--reads: `size` needs some writes, to measure their outages".into(),
            ));
        }
        Ok(Plan { command, cluster: command.load.cluster(0)? })
    }

    /// The faults with their scripts. With several zones each one fails, even a zone that holds the
    /// majority: a permanent outage is worth reporting.
    fn faults(&self) -> Vec<(Fault, Vec<Statement>)> {
        let all = self.cluster.size();
        let zones = &self.cluster.zones;
        // Settings are ranked by the first.
        let of_members = [
            ("the leader is killed", Action::Kill(vec![Target::Leader])),
            ("the leader's host loses power", Action::PowerLoss(vec![Target::Leader])),
            ("the leader is restarted", Action::Restart(StartAction::plain(vec![Target::Leader]))),
            ("a follower is killed", Action::Kill(vec![Target::Follower])),
        ];
        let fault = |description, kind| Fault { description, kind };
        let mut faults = Vec::new();
        for (what, action) in of_members {
            // A cluster of fewer than three members survives only a restart.
            if all > 2 || matches!(action, Action::Restart(_)) {
                faults.push((fault(what.into(), FaultKind::Member), vec![Statement::Do(action)]));
            }
        }
        for (zone, names) in zones.iter().filter(|_| zones.len() > 1) {
            let hosts = names.iter().cloned().map(Target::Name).collect();
            let script = vec![Statement::Do(Action::PowerLoss(hosts))];
            faults.push((fault(format!("zone {zone} loses power"), FaultKind::Zone), script));
        }
        if all > 2 {
            let away = show_duration(self.command.absence);
            let description = format!("a follower that was down for {away}");
            let script = vec![
                Statement::Do(Action::Kill(vec![Target::Follower])),
                Statement::Run(self.command.absence),
                Statement::Do(Action::Start(StartAction::plain(vec![Target::All]))),
            ];
            faults.push((fault(description, FaultKind::Absence), script));
        }
        faults
    }

    /// All combinations of election timeout and heartbeat interval that etcd accepts.
    fn settings(&self) -> Result<Vec<Setting>, Usage> {
        let Size { election_timeout, heartbeat_interval, .. } = self.command;
        let mut settings = Vec::new();
        for election in election_timeout.iter().copied() {
            let usual = [(election / 10).max(Duration::from_millis(1))];
            let heartbeats = match heartbeat_interval.is_empty() {
                true => &usual[..],
                false => heartbeat_interval,
            };
            let legal = heartbeats.iter().copied().filter(|it| election >= *it * 5);
            settings.extend(legal.map(|heartbeat| Setting { election, heartbeat }));
        }
        match settings.is_empty() {
            true => Err(Usage(
                "--election-timeout: etcd requires at least five times --heartbeat-interval"
                    .to_owned(),
            )),
            false => Ok(settings),
        }
    }

    /// Builds a scenario, with a fault or without. The seed shifts it within the heartbeat
    /// interval.
    fn scenario(&self, setting: Setting, fault: &[Statement], seed: u64) -> Result<Loaded, Usage> {
        let Setting { election, heartbeat } = setting;
        let Size { load, watchers, .. } = self.command;
        let [timeout, interval] = [election, heartbeat].map(|it| it.as_millis());
        let flags = format!(" election-timeout={timeout} heartbeat-interval={interval}");
        let offset = heartbeat * u32::try_from(seed % 100 * 37 % 100).unwrap_or(0) / 100;
        // A client that failed over would hide which member has stalled, and one that gave up would
        // hide how slow the cluster is.
        let mut lines = vec!["option no-failover client-timeout=1m".to_owned()];
        lines.extend(self.cluster.statements(&flags));
        lines.push(load.workload());
        if *watchers > 0 {
            let manner = "rate=20/s open=2s..8s whole=0% invalid=0% shared=0% slow=1GB";
            lines.push(format!("workload watch writers=1 watchers={watchers} {manner}"));
        }
        lines.push("warm-up 2s".to_owned());
        let mut after = FAULT_FREE;
        if !fault.is_empty() {
            lines.push(format!("wait {}", show_duration(offset)));
            lines.extend(fault.iter().map(Statement::to_string));
            after = election * 6 + Duration::from_secs(2);
        }
        lines.push(format!("run {}\nsettle", show_duration(after)));
        Ok(Loaded::new("size", read("size", &lines.join("\n"))?))
    }
}

/// The runs so far.
struct Experiment<'a> {
    plan: Plan<'a>,
    choice: Choice,
    campaign: Campaign,
    /// For each of the report's faults.
    scripts: Vec<Vec<Statement>>,
    report: Report,
    summaries: Vec<RunSummary>,
}

impl Experiment<'_> {
    /// Runs cases with each seed. A case is a setting and a fault, if any, by their indices.
    fn run(&mut self, cases: &[(usize, Option<usize>)], seeds: Seeds) {
        let Experiment { plan, choice, campaign, scripts, report, summaries } = self;
        let settings = report.settings.clone();
        let faults = report.faults.clone();
        let work = |&(setting, fault): &(usize, Option<usize>), seed: u64| {
            // With one seed for all faults, their runs would be identical up to the fault.
            let seed = seed
                .wrapping_mul(scripts.len() as u64 + 1)
                .wrapping_add(fault.map_or(0, |it| it as u64 + 1));
            let scenario =
                plan.scenario(settings[setting], fault.map_or(&[], |it| &scripts[it]), seed);
            let scenario = scenario.expect("a seed changes only a duration");
            let record = run_in(choice, &scenario, seed);
            let measured = match fault {
                Some(fault) => (
                    Run { seed, figures: faults[fault].figures(&record), ..Run::default() },
                    Vec::new(),
                ),
                None => {
                    let measured = measurement(&record.history);
                    let mut run = Run::of(seed, &measured);
                    run.figures.extend(sizing::fault_free_figures(&record, FAULT_FREE));
                    (run, measured.requests)
                }
            };
            let summary = summary_of(&scenario, choice, &record);
            // No file holds this scenario, so only the whole command repeats the run.
            (RunSummary { command: own_command(), ..summary }, measured)
        };
        let series = Vec::from_iter(cases.iter().map(|&case| Series { case, seeds }));
        campaign.run(&series, None, work, |&(setting, _), (summary, (run, requests))| {
            match summary.verdict {
                Verdict::Passed | Verdict::Accepted => report.subjects[setting].add(run, &requests),
                _ => report.subjects[setting]
                    .note(format!("A run measured nothing: {}", summary.explanation)),
            }
            summaries.push_mut(summary).verdict
        });
    }

    /// Observes the settings without faults, those with short outages first, until one is shown to
    /// have few enough elections. Stopping as soon as one looks good would bias the test.
    fn observe(&mut self, seeds: Seeds, time: Duration) {
        let runs = time.as_secs().div_ceil(FAULT_FREE.as_secs());
        for setting in self.report.candidates() {
            for done in (seeds.count().unwrap_or(runs)..runs).step_by(BATCH as usize) {
                if interrupt::is_requested() || self.report.is_stable(setting) == Some(false) {
                    break;
                }
                let [first, last] =
                    [done, runs.min(done + BATCH) - 1].map(|it| seeds.first.saturating_add(it));
                self.run(&[(setting, None)], Seeds { first, last: Some(last) });
            }
            if self.report.is_stable(setting) == Some(true) {
                return;
            }
        }
    }
}

/// Runs the measurements and reports the results.
pub(crate) fn size(command: &Size) -> Result<u8, Usage> {
    let plan = Plan::of(command)?;
    let settings = plan.settings()?;
    let choice = Choice::new(&command.world.options()?)?;
    let has_servers = !choice.servers().is_empty();
    let seeds =
        command.seeds.unwrap_or(Seeds { first: 1, last: Some(if has_servers { 6 } else { 50 }) });
    let (faults, scripts): (Vec<Fault>, Vec<_>) = plan.faults().into_iter().unzip();
    settings.iter().try_for_each(|setting| plan.scenario(*setting, &scripts[0], 0).map(drop))?;
    let gate = command.strictness.demands().less(command.world.defects.file.path())?;
    let workers = workers(command.workers, [&choice].into_iter());
    let campaign = Campaign::new(workers, command.export.report.folder("size")?, gate);
    let of_setting = |setting| {
        [None].into_iter().chain((0..scripts.len()).map(Some)).map(move |it| (setting, it))
    };
    let cases = Vec::from_iter((0..settings.len()).flat_map(of_setting));
    let tolerated = command.tolerate.or((settings.len() > 1).then_some(Duration::from_secs(3_600)));
    let mut subjects =
        Vec::from_iter(settings.iter().map(|it| subject("size", &it.describe(), &choice)));
    note_assumptions(&mut subjects[0], &plan.scenario(settings[0], &[], 0)?.script, &choice);
    let report = Report { settings, subjects, faults, tolerated, tally: Tally::default() };
    let mut experiment =
        Experiment { plan, choice, campaign, scripts, report, summaries: Vec::new() };
    experiment.run(&cases, seeds);
    if let Some(tolerated) = tolerated {
        let most = if has_servers { OBSERVED_WITH_SERVERS } else { Duration::MAX };
        experiment.observe(seeds, command.observe.unwrap_or(tolerated.saturating_mul(3).min(most)));
    }
    let Experiment { choice, campaign, mut report, mut summaries, .. } = experiment;
    campaign.gate.judge(&mut summaries, &choice);
    note_interrupt(&mut report.subjects);
    report.tally = Tally::of(&summaries);
    for subject in report.subjects.iter().filter(|subject| subject.shortfall().is_some()) {
        let why = "The cluster does not keep up with the load.".to_owned();
        summaries.push(own_case(&subject.title(), Verdict::Unmet, why));
    }
    let figures = Rendered {
        text: report.text(),
        page: report.page(&own_command()),
        json: report.json(),
        csv: csv(&report.subjects),
    };
    Ok(command.export.publish(&campaign, figures, &summaries))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Wrapped {
        #[command(flatten)]
        size: Size,
    }

    fn command(words: &str) -> Size {
        Wrapped::parse_from(std::iter::once("size").chain(words.split_whitespace())).size
    }

    #[test]
    fn every_scenario_is_legal_and_each_zone_fails() {
        for (words, faults) in [
            ("", 8),
            ("--load small --reads 10% --value-size 1KB", 8),
            ("--zones a=2,b=2,c=1 --rtt a-b=2ms,a-c=12ms --sync 3ms", 8),
            ("--zones a=2,b=1 --sync 1ms..8ms --tail 5%", 7),
            ("--zones us=1,us-east=1,us-west=1 --rtt us-east-us-west=60ms,us-us-east=2ms", 8),
            ("--zones a=1 --tail 5% --watchers 0", 1),
            ("--iops 500 --bandwidth 20MB --cores 2 --preload 1GB --flag --snapshot-count=9", 8),
        ] {
            let command = command(words);
            let plan = Plan::of(&command).expect("it is legal");
            assert_eq!(plan.faults().len(), faults, "{words}");
            for (_, fault) in plan.faults() {
                plan.scenario(plan.settings().expect("etcd takes it")[0], &fault, 3).unwrap();
            }
        }
        let slow = "--heartbeat-interval 300ms";
        let quick = "--heartbeat-interval 50ms,300ms";
        assert!(Plan::of(&command(slow)).and_then(|plan| plan.settings()).is_err());
        let quick = command(quick);
        let settings = Plan::of(&quick).and_then(|plan| plan.settings());
        assert_eq!(settings.expect("one of them is legal").len(), 1);
        let unknown = command("--rtt a-x=2ms");
        let refused = Plan::of(&unknown).map(|_| ()).expect_err("there is no such zone");
        assert_eq!(refused.0, "--rtt: there is no zone `x`");
    }
}
