//! Checks performance expectations, which are limits on latency, outages, errors or throughput.

use std::ops::Range;
use std::time::Duration;

use detsim_language::performance::{Limit, PerformanceExpectation, RequestClass};
use detsim_language::value::{Value, show_duration};
use detsim_measure::{NEVER, Requests, WHOLE};
use detsim_record::words::measured as show_nanos;
use detsim_record::{
    DeviationKind, History, OpId, Outage, PerformanceResult, Reason, Rule, Time, Unchecked,
};

use crate::run::measure::{Sample, cluster_outages, period, requests, samples};
use crate::run::runner::{Reading, Runner};
use crate::stop::Stop;

/// The caveat that a run with a performance expectation gets if its servers are not etcd.
const NOT_ETCD: &str = "whether etcd meets these performance expectations: detcd syncs less \
     often than etcd, and so is faster on slow disks. To measure etcd, use \
     `--world sandbox --server etcd=3.7`";

/// The result of measuring one performance expectation.
struct Measured {
    /// The violated rule, if the measured value is not within the limit.
    violated: Option<Rule>,
    /// The measured value in words, such as "the latency was 3 ms".
    text: String,
    /// See `PerformanceResult::badness`.
    badness: i64,
    /// A request that shows the violation, and the time at which it exceeded the limit.
    evidence: Option<(OpId, Time)>,
    /// Whether an outage is still going on, and so may yet exceed the limit.
    is_open: bool,
}

impl Measured {
    /// A value that violates `rule` unless it is within its limit.
    fn new(rule: Rule, is_within: bool, badness: impl TryInto<i64>, text: String) -> Measured {
        let badness = badness.try_into().unwrap_or(i64::MAX);
        Measured {
            violated: (!is_within).then_some(rule),
            text,
            badness,
            evidence: None,
            is_open: false,
        }
    }

    /// A violation of `rule` without a measured value, which ranks as the worst possible.
    fn without_value(rule: Rule, text: String) -> Measured {
        let is_within = false;
        Measured::new(rule, is_within, NEVER, text)
    }

    /// Adds the offered and the served rate to the text. If the cluster did not keep up with the
    /// load, the expectation fails, because the latency then says little.
    fn under_load(mut self, load: &Requests) -> Measured {
        if let Some((offered, achieved)) = load.offered().zip(load.achieved()) {
            let only = if load.falls_short() { "only " } else { "" };
            let achieved = achieved.min(offered);
            self.text +=
                &format!("; {only}{achieved:.0}/s of the offered {offered:.0}/s were served");
        }
        Measured {
            violated: self.violated.or(load.falls_short().then_some(Rule::ExpectShortfall)),
            ..self
        }
    }
}

/// Measures a percentile of the latency of `requests`. `samples` are the individual requests, of
/// which the slow one nearest to the percentile becomes the evidence.
fn latency(
    requests: &Requests,
    samples: &[&Sample<'_>],
    percentile: u32,
    below: Duration,
) -> Option<Measured> {
    let latency = requests.latencies.at(percentile)?;
    let limit = below.as_nanos() as u64;
    let slow = samples.iter().filter(|sample| sample.latency >= limit);
    let mut text = match latency {
        NEVER => "that request got no answer".to_owned(),
        latency => format!("the latency was {}", show_nanos(latency)),
    };
    if !samples.is_empty() {
        text += &format!(
            "; {} of {} took {} or more",
            slow.clone().count(),
            requests.count(),
            show_duration(below)
        );
    }
    let nearest = slow.min_by_key(|sample| sample.latency.abs_diff(latency));
    let evidence = nearest.map(|sample| (sample.operation.id, sample.due.after(below)));
    Some(Measured {
        evidence,
        ..Measured::new(Rule::ExpectLatency, latency < limit, latency, text)
    })
}

/// Measures the longest outage of the cluster in a period.
fn longest_outage(history: &History, period: &Range<Time>, below: Duration) -> Option<Measured> {
    let all = cluster_outages(history, period);
    let is_open = all.iter().any(|(outage, _)| outage.is_open());
    let (outage, what) = all.into_iter().max()?;
    let Outage { lasts, from, first, .. } = outage;
    let length = show_nanos(lasts.as_nanos() as u64);
    let open = if outage.is_open() { ", and none has since" } else { "" };
    let text = format!("no {what} succeeded for {length}, from {} on{open}", show_nanos(from.0));
    let evidence = Some((first, from.after(below)));
    Some(Measured {
        evidence,
        is_open,
        ..Measured::new(Rule::ExpectOutage, lasts < below, lasts.as_nanos(), text)
    })
}

/// Measures the quantity that a limit applies to. Returns `None` if no such request has ended.
/// `unsent` lists the overdue requests that clients have not sent yet.
fn measure(
    limit: Limit,
    history: &History,
    unsent: &[(Time, OpId)],
    period: &Range<Time>,
    now: Time,
) -> Option<Measured> {
    let samples = samples(history, unsent, now);
    let of_class = |class| {
        Some(requests(history, &samples, class, period)).filter(|measured| measured.ended > 0)
    };
    // Watchers have no rate of their own, so the load for them is that of the writers.
    let load_of = |class, requests| {
        if class == RequestClass::Watch { of_class(RequestClass::Write) } else { Some(requests) }
    };
    Some(match limit {
        Limit::Latency { percentile, of, below } => {
            let counted = Vec::from_iter(samples.iter().filter(|sample| sample.is_in(of, period)));
            let requests = of_class(of)?;
            latency(&requests, &counted, percentile, below)?.under_load(&load_of(of, requests)?)
        }
        Limit::Deviation { of, below } => {
            let requests = of_class(of)?;
            let deviation = requests.latencies.deviation()?;
            let text = match deviation {
                NEVER => "a request got no answer".to_owned(),
                _ => format!("the standard deviation was {}", show_nanos(deviation)),
            };
            let is_within = u128::from(deviation) < below.as_nanos();
            Measured::new(Rule::ExpectLatency, is_within, deviation, text)
                .under_load(&load_of(of, requests)?)
        }
        Limit::Outage { below } => longest_outage(history, &(period.start..now), below)?,
        Limit::Errors { of, below } => {
            let requests = of_class(of)?;
            let share = requests.errors()?;
            let Requests { failed, ended, .. } = requests;
            let text = format!("{failed} of {ended} did not succeed, or {}", Value::Percent(share));
            // Requests that are stuck have not failed yet, but too many of them must not pass as a
            // low error rate. So the test for a shortfall is applied with every response counted as
            // served.
            let answered = Requests { served: ended, ..requests.clone() };
            if answered.falls_short() {
                let text = format!("{text}; {} more had no answer yet", requests.count() - ended);
                Measured::without_value(Rule::ExpectShortfall, text)
            } else {
                // No share is below 0%, so that limit is taken to mean "no errors".
                Measured::new(Rule::ExpectErrors, share < below || failed == 0, share, text)
            }
        }
        Limit::Throughput { of, above } => {
            let requests = of_class(of)?;
            let achieved = requests.achieved()?;
            let offered = requests.offered()?;
            let text =
                format!("{:.0}/s of the offered {offered:.0}/s were served", achieved.min(offered));
            // A lower throughput is worse, so its badness is negated.
            Measured::new(Rule::ExpectThroughput, achieved > above as f64, -achieved as i64, text)
        }
    })
}

/// Implements the statement `warm-up`, which lets time pass that no measurement counts.
pub fn warm_up(runner: &mut Runner<'_>, time: Duration) -> Result<(), Stop> {
    runner.pass(time)?;
    runner.history.load.begins = Some(runner.world.now());
    runner.read_usage(Reading::Beginning);
    Ok(())
}

/// Checks a performance expectation against the run so far. No time passes, and the limit is not
/// relaxed in real-time worlds.
pub fn expect_performance(
    runner: &mut Runner<'_>,
    expectation: &PerformanceExpectation,
) -> Result<(), Stop> {
    let now = runner.world.now();
    let mut period = period(&runner.history, now);
    if let Some(last) = expectation.last {
        period.start = period.end.before(last).max(period.start);
    }
    // Overdue requests count too. The history lists them only when the clients stop, because they
    // may still be sent.
    let unsent = Vec::from_iter(runner.traffic.unsent(now));
    let measured = measure(expectation.limit, &runner.history, &unsent, &period, now);
    let Measured { violated, text, badness, evidence, is_open } = measured.unwrap_or_else(|| {
        let why = "no request of this kind was answered in the measured period. A measurement \
             needs a `workload`, a `run`, and a cluster that serves requests";
        Measured::without_value(Rule::ExpectUnmeasured, why.to_owned())
    });
    // A workload without a rate distorts the deviation, and every percentile but the maximum.
    if matches!(
        expectation.limit,
        Limit::Latency { percentile: ..WHOLE, .. } | Limit::Deviation { .. }
    ) {
        runner.omissions.note_percentiles();
    }
    let runs_etcd = runner.world.releases().iter().any(Option::is_some);
    let execution = &mut runner.execution;
    if execution.performance.is_empty() && !runs_etcd {
        execution.limits.push(Unchecked::new(Reason::NotAsked, NOT_ETCD.to_owned()));
    }
    let result = PerformanceResult {
        expectation: expectation.to_string(),
        holds: violated.is_none(),
        measured: text.clone(),
        badness,
    };
    execution.performance.push(result);
    let Some(rule) = violated else {
        execution.met.push(format!("`expect {expectation}` holds: {text}"));
        if is_open {
            let why = "holds only so far: an outage was still going on at that line";
            runner.omissions.leave_out(&format!("expect {expectation}"), why);
        } else if runner.cluster.last_scripted_fault == Some(now) {
            let why = "cannot see the fault above it, because no time has passed: add a `run`";
            runner.omissions.leave_out(&format!("expect {expectation}"), why);
        }
        return Ok(());
    };
    let what = format!("`expect {expectation}` does not hold: {text}");
    let shown = evidence.map(|(op, at)| (op, at.min(now)));
    Err(runner.observe_in(DeviationKind::Unmet(rule.name().to_owned()), what, shown))
}
