//! Measures a cluster's request latency, and how long writes stop after each kind of fault, over
//! many seeds. It recommends an election timeout if the results support one.

use std::time::Duration;

use crate::engine::{
    self, Artifact, Campaign, Choice, Context, Keep, Loaded, Seeds, Series, Usage, interrupt,
};
use detsim::language::Script;
use detsim::language::value::show_duration;
use detsim::measure::Requests;
use detsim::measure::benchmark::Run;
use detsim::measure::outages::{Fault, FaultKind, Outages, Setting, fault_free_figures};
use detsim::run::measure::measurement;
use detsim_outcomes::run_summary::RunSummary;
use detsim_outcomes::tally::Tally;
use detsim_record::{RunRecord, Verdict};
use detsim_reports::measured::bench::csv;
use detsim_reports::measured::sizing::{self, Report};
use detsim_reports::summary;

use super::cluster::{Cluster, ClusterOptions};
use super::load::Load;
use super::{Measured, Rendered, conclude, inputs, note_interrupt, open, subject, variant};

/// For how long a run without a fault is measured.
const FAULT_FREE: Duration = Duration::from_secs(20);
/// Runs without a fault are added in batches of this size. It does not depend on the number of
/// cores, so that the result does not either.
const BATCH: u64 = 10;
/// Real servers are observed for no longer than this, unless the user asks for it.
const OBSERVED_WITH_SERVERS: Duration = Duration::from_secs(600);

/// The number of clients that watch keys, unless the load says otherwise.
const WATCHERS: u64 = 10;

/// What to measure under faults.
#[derive(Clone, Debug, Default)]
pub struct OutageOptions {
    /// A steady load with some writes, as in [`Setup::load`](super::Setup::load).
    pub load: Load,
    /// The cluster.
    pub cluster: ClusterOptions,
    /// The election timeouts to compare. If there is none, the cluster's own is measured.
    pub election_timeouts: Vec<Duration>,
    /// The heartbeat intervals to compare. If there is none, each is a tenth of its election
    /// timeout, unless that is the cluster's own.
    pub heartbeat_intervals: Vec<Duration>,
    /// A setting is recommended only if it is shown to have less than one spurious election in this
    /// time. `None` means an hour if there are several settings. A single setting then gets no
    /// recommendation.
    pub tolerate: Option<Duration>,
    /// For how long a setting is observed without faults. `None` means three times `tolerate`,
    /// which is the shortest time that can show so few elections with 95% confidence, but at most
    /// 10 minutes with real servers. If no recommendation is due, `None` adds no runs.
    pub observe: Option<Duration>,
    /// How long a member is down before it rejoins. `None` means 30 s.
    pub absence: Option<Duration>,
    /// The seeds of each fault. `None` means 1..50, or 1..6 with real servers.
    pub seeds: Option<Seeds>,
}

/// The cluster and the load that the options describe.
struct Plan<'a> {
    context: &'a Context,
    options: &'a OutageOptions,
    load: Load,
    cluster: Cluster,
}

impl<'a> Plan<'a> {
    fn of(context: &'a Context, options: &'a OutageOptions) -> Result<Plan<'a>, Usage> {
        let load = options.load.clone();
        if !load.is_steady() || !load.has_writes() {
            return Err(Usage("--load: --outages needs a steady rate, with some writes".into()));
        }
        if load.warm_up.is_some() {
            return Err(Usage(
                "--load: `warm-up=` has no effect with --outages; leave it out".into(),
            ));
        }
        Ok(Plan { context, options, cluster: load.cluster(&options.cluster, 0)?, load })
    }

    /// The faults to measure, each with the statements that inject it. If there are several zones,
    /// each zone loses power in turn. That includes a zone with a majority of the members, because
    /// a permanent outage is worth reporting.
    fn faults(&self) -> Vec<(Fault, String)> {
        let zones = &self.cluster.zones;
        // A cluster of fewer than three members survives only a restart.
        let survives_loss = self.cluster.size() > 2;
        let mut faults = Vec::new();
        let mut add = |kind, description: &str, script: &str| {
            faults.push((Fault { description: description.to_owned(), kind }, script.to_owned()));
        };
        // The report ranks the settings by the outage after the first fault.
        if survives_loss {
            add(FaultKind::Member, "the leader is killed", "kill leader");
            add(FaultKind::Member, "the leader's host loses power", "power-loss leader");
        }
        add(FaultKind::Member, "the leader is restarted", "restart leader");
        if survives_loss {
            add(FaultKind::Member, "a follower is killed", "kill follower");
            // Five members survive this, and three do not.
            let both = "let second = follower\nkill leader second";
            add(FaultKind::Member, "the leader and a follower are killed", both);
        }
        if zones.len() > 1 {
            for zone in zones {
                let script = format!("power-loss {}", zone.hosts.join(" "));
                add(FaultKind::Zone, &format!("zone {} loses power", zone.name), &script);
            }
        }
        if survives_loss {
            let away = show_duration(self.options.absence.unwrap_or(Duration::from_secs(30)));
            let script = format!("kill follower\nrun {away}\nstart all");
            add(FaultKind::Absence, &format!("a follower that was down for {away}"), &script);
        }
        faults
    }

    /// The setting that the cluster's files, its flags or etcd's defaults give it.
    fn own_setting(&self) -> Result<Setting, Usage> {
        let lines = self.cluster.statements("").join("\n");
        let timing = match &self.options.cluster.deployed {
            Some(deployed) if self.options.cluster.flags.is_empty() => deployed.timing,
            _ => {
                inputs::config(&Loaded::composed("size", &lines, self.context.registry)?.script)
                    .timing
            }
        };
        let [election, heartbeat] =
            [timing.election_ms, timing.heartbeat_ms].map(Duration::from_millis);
        Ok(Setting { election, heartbeat })
    }

    /// Whether the options replace that setting.
    fn sets_timing(&self) -> bool {
        !self.options.election_timeouts.is_empty() || !self.options.heartbeat_intervals.is_empty()
    }

    /// All combinations of election timeout and heartbeat interval that etcd accepts.
    fn settings(&self) -> Result<Vec<Setting>, Usage> {
        let OutageOptions { election_timeouts, heartbeat_intervals, .. } = self.options;
        let own = self.own_setting()?;
        if !self.sets_timing() {
            return Ok(vec![own]);
        } else if let Some(deployed) = &self.options.cluster.deployed {
            deployed.require_flags("--election-timeout")?;
        }
        let elections =
            if election_timeouts.is_empty() { &[own.election][..] } else { election_timeouts };
        let mut settings = Vec::new();
        for &election in elections {
            let usual = [(election / 10).max(Duration::from_millis(1))];
            let heartbeats =
                if heartbeat_intervals.is_empty() { &usual[..] } else { heartbeat_intervals };
            let legal = heartbeats.iter().copied().filter(|heartbeat| election >= *heartbeat * 5);
            settings.extend(legal.map(|heartbeat| Setting { election, heartbeat }));
        }
        if settings.is_empty() {
            return Err(Usage(
                "--election-timeout: etcd requires at least five times --heartbeat-interval"
                    .to_owned(),
            ));
        }
        Ok(settings)
    }

    /// Builds the scenario for one setting, with the statements of a fault if there is one. The
    /// seed decides at which moment within a heartbeat interval the fault happens.
    fn scenario(&self, setting: Setting, fault: Option<&str>, seed: u64) -> Result<Loaded, Usage> {
        let Setting { election, heartbeat } = setting;
        let [timeout, interval] = [election, heartbeat].map(|time| time.as_millis());
        let flags = format!(" election-timeout={timeout} heartbeat-interval={interval}");
        // The factor 37 gives nearby seeds distant percentages. It has no common divisor with 100,
        // so two seeds get the same percentage only if they differ by a multiple of 100.
        let percent = (seed % 100 * 37 % 100) as u32;
        let offset = heartbeat * percent / 100;
        // A client that failed over would hide which member has stalled, and one that gave up would
        // hide how slow the cluster is.
        let mut lines = self.cluster.header.clone();
        lines.push("option no-failover client-timeout=1m".to_owned());
        lines.extend(self.load.options());
        lines.extend(self.cluster.statements(if self.sets_timing() { &flags } else { "" }));
        lines.extend(self.load.workloads(WATCHERS));
        lines.push("warm-up 2s".to_owned());
        let mut after = FAULT_FREE;
        if let Some(fault) = fault {
            lines.push(format!("wait {}\n{fault}", show_duration(offset)));
            // Raft draws each timeout from one to two times the setting, so this leaves room for
            // three rounds of voting, and for the writes to resume.
            after = election * 6 + Duration::from_secs(2);
        }
        lines.push(format!("run {}\nsettle", show_duration(after)));
        Loaded::composed("size", &lines.join("\n"), self.context.registry)
    }
}

/// What one run measures, as indices into the report's settings and faults.
#[derive(Clone, Copy)]
struct Case {
    setting: usize,
    fault: Option<usize>,
}

/// What one run has measured.
struct Sample {
    run: Run,
    /// The latencies of each kind of request. Only a run without a fault has any.
    requests: Vec<(&'static str, Requests)>,
}

impl Sample {
    fn of(record: &RunRecord, seed: u64, fault: Option<&Fault>) -> Sample {
        if let Some(fault) = fault {
            let run = Run { seed, figures: fault.figures(record), ..Run::default() };
            return Sample { run, requests: Vec::new() };
        }
        let measured = measurement(&record.history);
        let mut run = Run::of(seed, &measured);
        run.figures.extend(fault_free_figures(record, FAULT_FREE));
        Sample { run, requests: measured.requests }
    }
}

/// A measurement in progress, with the results so far.
struct Experiment<'a> {
    plan: Plan<'a>,
    choice: Choice,
    campaign: Campaign,
    /// The statements that inject each of the report's faults.
    scripts: Vec<String>,
    report: Outages,
    summaries: Vec<RunSummary>,
}

impl Experiment<'_> {
    /// Runs each case with each seed.
    fn run(&mut self, cases: &[Case], seeds: Seeds) {
        let Experiment { plan, choice, campaign, scripts, report, summaries } = self;
        // The workers need their own copies, because the results are added to `report` meanwhile.
        let settings = report.settings.clone();
        let faults = report.faults.clone();
        let work = |case: &Case, seed: u64| {
            // Each of the user's seeds stands for a block of seeds: one for the run without a
            // fault, and then one for each fault. With a shared seed, those runs would be identical
            // up to the fault.
            let offset = case.fault.map_or(0, |index| index as u64 + 1);
            let seed = seed.wrapping_mul(scripts.len() as u64 + 1).wrapping_add(offset);
            let script = case.fault.map(|fault| scripts[fault].as_str());
            let scenario = plan
                .scenario(settings[case.setting], script, seed)
                .and_then(|scenario| variant::with_usual_disk(&scenario, choice))
                .expect("a seed changes only a duration");
            let run = engine::Case { scenario: &scenario, seed, choice };
            let record = run.run();
            let sample = Sample::of(&record, seed, case.fault.map(|fault| &faults[fault]));
            // No file holds this scenario, so only the whole command repeats a run that passes.
            let command = plan.context.command_line.clone();
            let keep = Keep { replay_from: Some(Artifact::Plan), ..Keep::default() };
            (campaign.add(&run, record, command, &keep).into_summary(), sample)
        };
        let series = Vec::from_iter(cases.iter().map(|&case| Series { case, seeds }));
        campaign.run(&series, None, work, |case, (summary, Sample { run, requests })| {
            let subject = &mut report.subjects[case.setting];
            let verdict = summary.verdict;
            match summary.judged_verdict() {
                Verdict::Passed | Verdict::Accepted => subject.add(run, &requests),
                _ => subject.note(format!("A run measured nothing: {}", summary.explanation)),
            }
            summaries.push(summary);
            verdict
        });
    }

    /// Runs the settings without faults, in the order of their outages, until one is shown to cause
    /// few enough elections. Each setting runs for the whole `time` unless it clearly fails,
    /// because stopping as soon as it looks good would bias the test.
    fn observe(&mut self, seeds: Seeds, time: Duration) {
        let runs = time.as_secs().div_ceil(FAULT_FREE.as_secs());
        for setting in self.report.candidates() {
            // Each seed in `seeds` has already had a run without a fault, so the further runs use
            // the seeds after them. An endless range of seeds leaves none.
            for done in (seeds.count().unwrap_or(runs)..runs).step_by(BATCH as usize) {
                if interrupt::is_requested() || self.report.is_stable(setting) == Some(false) {
                    break;
                }
                let first = seeds.first.saturating_add(done);
                let last = first.saturating_add(BATCH.min(runs - done) - 1);
                self.run(&[Case { setting, fault: None }], Seeds { first, last: Some(last) });
            }
            if self.report.is_stable(setting) == Some(true) {
                return;
            }
        }
    }

    /// Judges the runs and writes the reports. `given` is a script for [`inputs::notes`].
    fn finish(self, given: &Script) -> Measured<Report> {
        let Experiment { plan, choice, campaign, mut report, mut summaries, .. } = self;
        campaign.fold(&mut summaries, |run| choice.test(&run.scenario));
        let notes =
            inputs::notes(&report.subjects[0], given, &choice, plan.options.cluster.is_measured());
        report.subjects[0].notes.extend(notes);
        note_interrupt(&mut report.subjects);
        let tally = Tally::of(&summaries);
        let failures = summary::failures(&summaries, &engine::shown(campaign.directory.path()));
        for subject in report.subjects.iter().filter(|subject| subject.unsustained_rate().is_some())
        {
            let why = "The cluster does not keep up with the load.".to_owned();
            summaries.push(RunSummary::of_job(&subject.title(), Verdict::Unmet, why));
        }
        let report = Report { outages: report, tally };
        let html_report = report.html(&plan.context.command_line.to_string());
        let rendered = Rendered {
            text: report.text() + if failures.is_empty() { "" } else { "\n" } + &failures,
            json: report.json(),
            csv: csv(&report.outages.subjects),
        };
        conclude(&campaign, report, html_report, rendered, summaries)
    }
}

/// Measures the outages, and writes the reports.
///
/// # Errors
///
/// If the load is not steady or has no writes, the options do not describe a cluster that etcd
/// accepts, its world is not available, or the output directory cannot be opened.
pub fn outages(context: &Context, options: &OutageOptions) -> Result<Measured<Report>, Usage> {
    if options.load.p99_limit().is_some() {
        return Err(Usage("--load: --outages searches for no headroom; leave out `p99=`".into()));
    }
    let plan = Plan::of(context, options)?;
    let settings = plan.settings()?;
    // The notes on the inputs need a script without the defaults that detsim adds.
    let given = plan.scenario(settings[0], None, 0)?;
    let choice = context.choose(&given)?;
    let has_servers = !choice.servers().is_empty();
    let seeds = options.seeds.unwrap_or(Seeds::up_to(if has_servers { 6 } else { 50 }));
    let (faults, scripts): (Vec<Fault>, Vec<_>) = plan.faults().into_iter().unzip();
    // A setting that gives no valid scenario is refused here, because the runs cannot report that.
    for setting in &settings {
        plan.scenario(*setting, Some(&scripts[0]), 0)?;
    }
    let campaign = open(context, context.criteria.policy([])?, choice.is_deterministic())?;
    let mut cases = Vec::new();
    for setting in 0..settings.len() {
        cases.push(Case { setting, fault: None });
        cases.extend((0..scripts.len()).map(|fault| Case { setting, fault: Some(fault) }));
    }
    let tolerated = options.tolerate.or((settings.len() > 1).then_some(Duration::from_secs(3_600)));
    let subjects = Vec::from_iter(
        settings.iter().map(|setting| subject("size", &sizing::describe(*setting), &choice)),
    );
    let report = Outages { settings, subjects, faults, tolerated };
    let mut experiment =
        Experiment { plan, choice, campaign, scripts, report, summaries: Vec::new() };
    experiment.run(&cases, seeds);
    let most = if has_servers { OBSERVED_WITH_SERVERS } else { Duration::MAX };
    let usual = tolerated.map(|tolerated| tolerated.saturating_mul(3).min(most));
    if let Some(time) = options.observe.or(usual) {
        experiment.observe(seeds, time);
    }
    Ok(experiment.finish(&given.script))
}

#[cfg(test)]
mod tests {
    use super::super::{Distance, Preload};
    use super::*;
    use crate::engine::disks::Disk;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn cluster(zones: &[(&str, usize)], rtt: &[(&str, u64)]) -> ClusterOptions {
        let zones = zones.iter().map(|&(name, members)| (name.to_owned(), members));
        let rtt = rtt.iter().map(|&(pair, time)| (Distance::Pair(pair.to_owned()), ms(time)));
        ClusterOptions { zones: zones.collect(), rtt: rtt.collect(), ..ClusterOptions::default() }
    }

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn every_scenario_is_legal_and_each_zone_fails() {
        let slow = Disk { sync: Some((ms(1), ms(8))), ..Disk::default() };
        let hyphens = [("us", 1), ("us-east", 1), ("us-west", 1)];
        let limited = ClusterOptions {
            disk: Disk { sync: None, settings: words("iops=500 bandwidth=20MB") },
            cores: Some(2),
            preload: Some(Preload::Bytes(1 << 30)),
            flags: words("--snapshot-count=9"),
            ..ClusterOptions::default()
        };
        let tail = Some(500);
        let distances = [("a-b", 2), ("a-c", 12), ("b-c", 12)];
        let hyphenated = [("us-east-us-west", 60), ("us-us-east", 2), ("us-us-west", 60)];
        for (load, cluster, faults) in [
            ("", ClusterOptions::default(), 9),
            ("small reads=10% size=1KB", ClusterOptions::default(), 9),
            ("", cluster(&[("a", 2), ("b", 2), ("c", 1)], &distances), 9),
            ("", ClusterOptions { disk: slow, tail, ..cluster(&[("a", 2), ("b", 1)], &[]) }, 8),
            ("", cluster(&hyphens, &hyphenated), 9),
            ("watchers=0", ClusterOptions { tail, ..cluster(&[("a", 1)], &[]) }, 1),
            ("", limited, 9),
        ] {
            let context = Context::default();
            let options = OutageOptions {
                load: Load::read(&words(load)).unwrap(),
                cluster,
                ..OutageOptions::default()
            };
            let plan = Plan::of(&context, &options).expect("it is legal");
            assert_eq!(plan.faults().len(), faults, "{options:?}");
            for (_, fault) in plan.faults() {
                plan.scenario(plan.settings().expect("etcd takes it")[0], Some(&fault), 3).unwrap();
            }
        }
    }

    #[test]
    fn settings_that_etcd_refuses_and_unknown_zones_are_not_measured() {
        let count = |heartbeat_intervals, cluster| {
            let options = OutageOptions { heartbeat_intervals, cluster, ..Default::default() };
            Plan::of(&Context::default(), &options)?.settings().map(|settings| settings.len())
        };
        assert!(count(vec![ms(300)], ClusterOptions::default()).is_err());
        assert_eq!(count(vec![ms(50), ms(300)], ClusterOptions::default()), Ok(1));
        let refused = count(Vec::new(), cluster(&[], &[("a-x", 2)])).unwrap_err();
        assert_eq!(refused.0, "--rtt: there is no zone `x`; name the zones with --zones");
    }
}
