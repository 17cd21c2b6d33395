//! `detsim size`: measures a cluster's request latency and its write outage after faults, over many
//! seeds. Running the same scenarios with real processes shows the simulation's error.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use detsim_record::Verdict;
use detsim_reports::sizing::Measurements;
use detsim_reports::sizing::report::{Fault, FaultKind, Report, Run, Setting};
use detsim_results::run_summary::RunSummary;
use detsim_results::tally::Tally;

use detsim::language::ast::{Action, StartAction, Statement, Target};
use detsim::language::value::{Value, ValueType, show_duration};
use detsim_campaign::campaign::{Job, Keep, run_one};
use detsim_campaign::demands::Gate;
use detsim_campaign::folder::{Folder, write_with};
use detsim_campaign::interrupt::Interrupt;
use detsim_campaign::library::{Loaded, fill, read};
use detsim_campaign::progress::{self, Goal};
use detsim_campaign::seeds::{self, Seeds};
use detsim_campaign::worlds::{Choice, WorldArgs};
use detsim_campaign::{Usage, pool, time};

/// The fault-free period in each run.
const FAULT_FREE: Duration = Duration::from_secs(5);

/// The command line.
#[derive(Args, Debug)]
pub struct Size {
    /// Number of members in each zone: `a=2,b=2,c=1`.
    #[arg(long, value_name = "ZONE=N", value_delimiter = ',', default_value = "a=1,b=1,c=1",
          value_parser = zone)]
    zones: Vec<(String, usize)>,
    /// Round-trip times between zones: `a-b=2ms,a-c=12ms`. By default, hosts are in one data
    /// centre.
    #[arg(long, value_name = "ZONES=TIME", value_delimiter = ',', value_parser = distance)]
    rtt: Vec<(String, Duration)>,
    /// Disk sync latency: `2ms`, or a range like `1ms..8ms`. Default: 0.3 to 1.5 ms.
    #[arg(long, value_name = "TIME", value_parser = span)]
    sync: Option<Value>,
    /// Add tail latency. The latency of each message or disk sync doubles with this probability,
    /// and may double again in the same way, up to one second.
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    tail: Option<Value>,
    /// Exit with code 6 (undecided) if any run was skipped or hit an accepted defect.
    #[arg(long)]
    strict: bool,
    /// Number of clients that read and write.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=500))]
    clients: u32,
    /// Total requests per second.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rate: u32,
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
    /// How long a member is down before it rejoins.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = time)]
    absence: Duration,
    /// The seeds with which each fault is measured.
    #[arg(long, value_name = "A..B", default_value = "1..50", value_parser = seeds::ending)]
    seeds: Seeds,
    /// Number of parallel runs. Default: one per core, or 1 with real processes.
    #[arg(long, short)]
    jobs: Option<usize>,
    /// Write all measurements to this CSV file.
    #[arg(long, value_name = "FILE")]
    csv: Option<PathBuf>,
    /// Write the report to this folder, which must be empty. Default: a new folder in
    /// `detsim-out/size` (`reports/out/size` inside detsim's repository).
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[command(flatten)]
    world: WorldArgs,
}

fn span(text: &str) -> Result<Value, String> {
    ValueType::Span
        .read(text)
        .ok_or_else(|| format!("expected {}, found `{text}`", ValueType::Span.describe()))
}

fn percent(text: &str) -> Result<Value, String> {
    let read = ValueType::Percent.read(text);
    read.ok_or_else(|| format!("expected {}, found `{text}`", ValueType::Percent.describe()))
}

fn zone(text: &str) -> Result<(String, usize), String> {
    let read = text.split_once('=').and_then(|(name, count)| Some((name, count.parse().ok()?)));
    let read = read.filter(|(name, count)| !name.is_empty() && (1..=7).contains(count));
    let (name, count) = read.ok_or_else(|| format!("expected `a=2`, found `{text}`"))?;
    Ok((name.to_owned(), count))
}

fn distance(text: &str) -> Result<(String, Duration), String> {
    let read = text.split_once('=').filter(|(zones, _)| zones.contains('-'));
    let read = read.and_then(|(zones, takes)| Some((zones.to_owned(), time(takes).ok()?)));
    read.ok_or_else(|| format!("expected `a-b=2ms`, found `{text}`"))
}

/// A cluster as the command line describes it.
struct Plan<'a> {
    command: &'a Size,
    /// Members by zone.
    members: Vec<(&'a str, Vec<String>)>,
    /// Round trips between zones.
    distances: Vec<(&'a str, &'a str, Duration)>,
}

impl Plan<'_> {
    fn of(command: &Size) -> Result<Plan<'_>, Usage> {
        let mut numbers = 1..;
        let mut members: Vec<(&str, Vec<String>)> = Vec::new();
        for (zone, count) in &command.zones {
            if members.iter().any(|(known, _)| known == zone) {
                return Err(Usage(format!("--zones: there are two zones `{zone}`")));
            }
            let names = numbers.by_ref().take(*count).map(|number| format!("n{number}"));
            members.push((zone, names.collect()));
        }
        let is_zone = |name: &str| members.iter().any(|(known, _)| *known == name);
        let mut distances = Vec::new();
        for (zones, takes) in &command.rtt {
            // Zone names may contain hyphens.
            let pairs = zones.match_indices('-').map(|(at, _)| (&zones[..at], &zones[at + 1..]));
            let best = pairs.max_by_key(|(one, other)| (is_zone(one), is_zone(other)));
            let (one, other) = best.expect("`distance` has seen a hyphen");
            if let Some(zone) = [one, other].into_iter().find(|zone| !is_zone(zone)) {
                return Err(Usage(format!("--rtt: there is no zone `{zone}`")));
            }
            distances.push((one, other, *takes));
        }
        Ok(Plan { command, members, distances })
    }

    fn names(&self, of: &str) -> String {
        let zone = self.members.iter().find(|(zone, _)| *zone == of);
        zone.map_or_else(String::new, |(_, names)| names.join(" "))
    }

    /// The faults with their scripts. With several zones each one fails, even a zone that holds the
    /// majority: a permanent outage is worth reporting.
    fn faults(&self) -> Vec<(Fault, Vec<Statement>)> {
        let all: usize = self.members.iter().map(|(_, names)| names.len()).sum();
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
        for (zone, names) in self.members.iter().filter(|_| self.members.len() > 1) {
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

    /// Builds a scenario. The seed shifts the fault within the heartbeat interval.
    fn scenario(&self, setting: Setting, fault: &[Statement], seed: u64) -> String {
        let Setting { election, heartbeat } = setting;
        let Size { clients, rate, watchers, sync, tail, .. } = self.command;
        let names: Vec<&str> =
            self.members.iter().flat_map(|(_, names)| names).map(String::as_str).collect();
        let tail = tail.as_ref().map(|tail| format!(" tail={tail}"));
        let usual = || Value::Span(Duration::from_micros(300), Duration::from_micros(1_500));
        let sync = sync.clone().or(tail.is_some().then(usual));
        let distances = self.distances.iter().map(|(one, other, takes)| {
            let way = show_duration(*takes / 2);
            format!("{} | {} latency={way}", self.names(one), self.names(other))
        });
        let offset = heartbeat * u32::try_from(seed % 100 * 37 % 100).unwrap_or(0) / 100;
        let values = [
            ("names", vec![names.join(" ")]),
            ("election", vec![election.as_millis().to_string()]),
            ("heartbeat", vec![heartbeat.as_millis().to_string()]),
            ("tail-of-links", Vec::from_iter(tail.clone().filter(|_| names.len() > 1))),
            ("tail", vec![tail.unwrap_or_default()]),
            ("distance", distances.collect()),
            ("sync", sync.iter().map(Value::to_string).collect()),
            ("clients", vec![clients.to_string()]),
            ("rate", vec![rate.to_string()]),
            ("watchers", Vec::from_iter((*watchers > 0).then(|| watchers.to_string()))),
            ("before", vec![show_duration(FAULT_FREE)]),
            ("offset", vec![show_duration(offset)]),
            ("fault", fault.iter().map(Statement::to_string).collect()),
            ("after", vec![show_duration(election * 6 + FAULT_FREE)]),
        ];
        fill(include_str!("size.scenario.in"), &values)
    }
}

/// Runs the measurements and reports the results.
pub(crate) fn size(command: &Size) -> Result<u8, Usage> {
    let plan = Plan::of(command)?;
    let settings = plan.settings()?;
    let choice = Choice::new(&command.world)?;
    let gate = Gate::plain(command.strict)?;
    let folder = Folder::open(command.out.as_deref(), "size")?;
    let interrupt = Interrupt::catch()?;
    let (faults, scripts): (Vec<Fault>, Vec<_>) = plan.faults().into_iter().unzip();
    let cases = (0..settings.len()).flat_map(|it| (0..scripts.len()).map(move |fault| (it, fault)));
    let load = |(setting, fault): (usize, usize), seed| {
        let text = plan.scenario(settings[setting], &scripts[fault], seed);
        read("size", &text).map(|script| Loaded::new("size", script))
    };
    cases.clone().try_for_each(|case| load(case, command.seeds.first).map(drop))?;
    let threads = match command.jobs {
        None if !choice.is_deterministic() => 1,
        jobs => pool::threads(jobs),
    };
    let runs = command.seeds.count().map(|it| it.saturating_mul(cases.clone().count() as u64));
    let goal = Goal { runs, time: None, least: 0 };
    let work = |((setting, fault), seed): ((usize, usize), u64)| {
        // With one seed for all faults, their runs would be identical up to the fault, and every
        // sample before it would be counted once for each.
        let seed = seed.wrapping_mul(scripts.len() as u64).wrapping_add(fault as u64);
        let scenario = &load((setting, fault), seed).expect("a seed changes only a duration");
        let (record, _) = run_one(&Job { scenario, seed }, &choice, Keep::Nothing);
        let measure = || Run { setting, fault, seed, measurements: Measurements::of(&record) };
        let is_measured = matches!(record.verdict, Verdict::Passed | Verdict::Accepted);
        let mut summary = RunSummary::of(&record);
        // These runs are there to measure, so it is no shortfall that they check nothing.
        (summary.is_vacuous, summary.remarks) = (false, Vec::new());
        (setting, summary, is_measured.then(measure))
    };
    let (mut summaries, mut runs, mut unmeasured) = (Vec::new(), Vec::new(), BTreeMap::new());
    let jobs = command.seeds.iter().flat_map(|seed| cases.clone().map(move |case| (case, seed)));
    progress::follow((threads, None), goal, &interrupt, jobs, work, &mut |done, progress| {
        let (setting, summary, run) = done;
        progress.done(summary.has_failed());
        match run {
            Some(run) => runs.push(run),
            None => unmeasured.entry(setting).or_insert((0, summary.explanation.clone())).0 += 1,
        }
        summaries.push(summary);
    });
    let worst = gate.judge(&mut summaries, &choice);
    let tally = Tally::of(&summaries);
    let report = Report { settings, faults, runs, fault_free: FAULT_FREE, tally };
    print!("{}", report.text());
    for (setting, (count, why)) in &unmeasured {
        let setting = report.settings[*setting].describe();
        eprintln!("{setting}: {count} of the runs measured nothing; first reason: {why}");
    }
    if let Some(file) = &command.csv {
        write_with(file, |out| report.write_csv(out))
            .map_err(|error| Usage(format!("--csv: {}: {error}", file.display())))?;
    }
    folder.put_page(|command| report.page(command))?;
    Ok(interrupt.code(worst.exit_code()))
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
            ("--zones a=2,b=2,c=1 --rtt a-b=2ms,a-c=12ms --sync 3ms", 8),
            ("--zones a=2,b=1 --sync 1ms..8ms --tail 5%", 7),
            ("--zones us=1,us-east=1,us-west=1 --rtt us-east-us-west=60ms,us-us-east=2ms", 8),
            ("--zones a=1 --tail 5% --watchers 0", 1),
        ] {
            let command = command(words);
            let plan = Plan::of(&command).expect("it is legal");
            assert_eq!(plan.faults().len(), faults, "{words}");
            for (_, fault) in plan.faults() {
                let text = plan.scenario(plan.settings().expect("etcd takes it")[0], &fault, 3);
                read("size", &text).unwrap_or_else(|Usage(what)| panic!("{what}\n{text}"));
            }
        }
        let (slow, quick) = ("--heartbeat-interval 300ms", "--heartbeat-interval 50ms,300ms");
        assert!(Plan::of(&command(slow)).and_then(|plan| plan.settings()).is_err());
        let quick = command(quick);
        let settings = Plan::of(&quick).and_then(|plan| plan.settings());
        assert_eq!(settings.expect("one of them is legal").len(), 1);
        let unknown = command("--rtt a-x=2ms");
        let refused = Plan::of(&unknown).map(|_| ()).expect_err("there is no such zone");
        assert_eq!(refused.0, "--rtt: there is no zone `x`");
    }
}
