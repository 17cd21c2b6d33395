//! Writes the first sentences of a benchmark's report. They say whether the cluster sustained the
//! load, how long requests took, what the bottleneck is, and which change would help most.

use detsim_measure::benchmark::{Subject, Unit, WRITTEN};
use detsim_record::words::counted;

use super::{causes, rounded, show};

/// If at least this percentage of requests failed, the first sentence of the report says so.
const ERRORS_MAX: f64 = 1.0;

const KINDS: [(&str, &str); 3] =
    [("write", "Writes"), ("get", "Gets"), ("serializable-get", "Serializable gets")];

const SLOW_GETS: &str = "Gets are slower than writes although they sync nothing. A linearizable \
    get waits for earlier gets, asks a quorum for the commit index, and then waits until its \
    member has applied all writes up to that index. A serializable get skips this, but can be \
    stale.";

/// Summarizes the results of one subject (a scenario with one server and one setting), with the
/// most important sentence first.
pub(super) fn sentences(subject: &Subject) -> Vec<String> {
    let mut sentences = Vec::from_iter(subject.problem.clone());
    let error = subject.runs.iter().find_map(|run| run.usual_error.as_ref());
    let error = error.map(|error| format!("The most frequent error was `{error}`."));
    if subject.requests_of("all").is_none_or(|requests| requests.served == 0) {
        sentences.extend(["No request was served.".to_owned()].into_iter().chain(error));
        return sentences;
    }
    sentences.extend(causes::saturation(subject));
    if subject.runs.iter().all(|run| run.ramp.is_empty()) {
        sentences.push(verdict(subject));
        sentences.extend(error);
        sentences.extend(KINDS.into_iter().filter_map(|kind| latency(subject, kind)));
        sentences.extend(causes::bottleneck(subject));
    }
    sentences.extend(causes::placement(subject));
    let outages = subject.samples("outage_ns");
    if outages.iter().any(|nanos| *nanos > 0.0) {
        let open = subject.runs.iter().filter(|run| run.is_outage_open).count();
        let longest = show(Unit::Time, outages.into_iter().fold(0.0, f64::max));
        sentences.push(match open {
            0 => format!("The longest outage lasted {longest}."),
            _ => format!("In {}, an outage lasted until the run ended.", counted(open, "runs")),
        });
    }
    let [gets, writes] = ["get.p50_ns", "write.p50_ns"].map(|key| subject.median(key).map(rounded));
    sentences.extend((writes.is_some() && gets > writes).then(|| SLOW_GETS.to_owned()));
    if let [Some(bytes), Some(syncs)] = WRITTEN.map(|key| subject.median(key)) {
        let megabytes = rounded(bytes / f64::from(1 << 20));
        let syncs = rounded(syncs);
        sentences
            .push(format!("The busiest disk wrote {megabytes}MB/s, in {syncs} syncs a second."));
    }
    sentences
}

/// Says whether the cluster served the load and met the scenario's performance expectations.
fn verdict(subject: &Subject) -> String {
    let achieved = subject.median("all.achieved_per_s").unwrap_or(0.0);
    let rate = show(Unit::Rate, achieved);
    let errors = subject.median("all.errors_percent").unwrap_or(0.0);
    let results = Vec::from_iter(subject.runs.iter().flat_map(|run| &run.performance));
    let why = match (subject.shortfall(), results.iter().find(|result| !result.holds)) {
        (Some((offered, _)), _) => {
            let mut errors = subject.runs.iter().filter_map(|run| run.usual_error.as_ref());
            let is_late =
                errors.all(|error| error.contains("deadline") || error.contains("timed out"));
            let how = if is_late { "did not keep up" } else { "failed requests" };
            format!("the cluster {how}, and served {rate} of {}", show(Unit::Rate, offered))
        }
        (_, Some(limit)) => format!("the performance expectation `{}` failed", limit.expectation),
        _ if errors >= ERRORS_MAX => {
            let held =
                if results.is_empty() { "" } else { ", but all performance expectations were met" };
            return format!("{} of the requests failed{held}.", show(Unit::Share, errors));
        }
        _ if achieved == 0.0 => return "No throughput was measured for this load.".to_owned(),
        _ if subject.is_closed_loop => {
            return format!("The cluster served {rate} to clients that wait for each response.");
        }
        _ => return format!("The load holds: the cluster served {rate}."),
    };
    format!("The load does not hold: {why}.")
}

/// Describes the median and p99 latency of one kind of request. The worst run is mentioned if its
/// p99 is more than 25% above the median p99.
fn latency(subject: &Subject, (kind, name): (&str, &str)) -> Option<String> {
    let p99_key = format!("{kind}.p99_ns");
    let p99 = subject.median(&p99_key)?;
    let worst = subject.samples(&p99_key).into_iter().fold(0.0, f64::max);
    let tail = match show(Unit::Time, p99) {
        _ if p99.is_infinite() => "more than 1% get no answer".to_owned(),
        time if worst > 1.25 * p99 => {
            format!("{time} at p99 ({} in the worst run)", show(Unit::Time, worst))
        }
        time => format!("{time} at p99"),
    };
    let median = subject.median(&format!("{kind}.p50_ns")).filter(|nanos| nanos.is_finite())?;
    Some(format!("{name} take {} at the median, and {tail}.", show(Unit::Time, median)))
}
