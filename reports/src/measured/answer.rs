//! Writes the first sentences of a benchmark's report. They say whether the cluster sustained the
//! load, how long requests took, what the bottleneck is, and which change would help most.

use detsim_measure::benchmark::{DISK_BYTES, DISK_SYNCS, Subject, Unit};
use detsim_record::words::counted;

use super::{causes, largest, rounded, show};

/// If at least this percentage of requests failed, the first sentence of the report says so.
const NOTABLE_ERRORS_PERCENT: f64 = 1.0;

/// The worst run is mentioned if its p99 exceeds the median p99 by this factor. The value is a
/// chosen margin, which keeps the ordinary variation between seeds out of the summary.
const OUTLIER_FACTOR: f64 = 1.25;

/// The kinds of request whose latency is summarized, each with its name in a sentence.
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
        let answer = if subject.runs.is_empty() {
            "Nothing was measured."
        } else {
            "No request was served."
        };
        sentences.push(answer.to_owned());
        sentences.extend(error);
        return sentences;
    }
    sentences.extend(causes::saturation(subject));
    // A ramp overloads the cluster on purpose, so only a constant load is said to hold or not.
    if subject.runs.iter().all(|run| run.ramp.is_empty()) {
        sentences.push(describe_load(subject));
        sentences.extend(error);
        sentences.extend(KINDS.into_iter().filter_map(|kind| latency(subject, kind)));
        sentences.extend(causes::bottleneck(subject));
    }
    sentences.extend(causes::placement(subject));
    sentences.extend(outage(subject));
    // Compare the medians as they are printed, so that the reader can see the difference.
    if let Some(gets) = subject.median("get.p50_ns")
        && let Some(writes) = subject.median("write.p50_ns")
        && rounded(gets) > rounded(writes)
    {
        sentences.push(SLOW_GETS.to_owned());
    }
    sentences.extend(disk_writes(subject));
    sentences
}

/// Describes the longest outage of all runs. Returns `None` if there was no outage.
fn outage(subject: &Subject) -> Option<String> {
    let longest = largest(&subject.samples("outage_ns"));
    let open = subject.runs.iter().filter(|run| run.is_outage_open).count();
    (longest > 0.0).then(|| match open {
        0 => format!("The longest outage lasted {}.", show(Unit::Time, longest)),
        _ => format!("In {}, an outage lasted until the run ended.", counted(open, "runs")),
    })
}

/// Says how much the busiest disk wrote. Returns `None` if the disks were not measured.
fn disk_writes(subject: &Subject) -> Option<String> {
    // As in the sizes of a scenario, a megabyte has 2^20 bytes.
    let megabytes = rounded(subject.median(DISK_BYTES)? / f64::from(1 << 20));
    let syncs = rounded(subject.median(DISK_SYNCS)?);
    Some(format!("The busiest disk wrote {megabytes}MB/s, in {syncs} syncs a second."))
}

/// Says whether the cluster served the load and met the scenario's performance expectations.
fn describe_load(subject: &Subject) -> String {
    // A run has no rate if no workload offered one, and no error share if no request completed.
    let achieved = subject.median("all.achieved_per_s").unwrap_or(0.0);
    let errors = subject.median("all.errors_percent").unwrap_or(0.0);
    let rate = show(Unit::Rate, achieved);
    if let Some(offered) = subject.unsustained_rate() {
        let how =
            if fails_mostly_by_timeout(subject) { "did not keep up" } else { "failed requests" };
        let offered = show(Unit::Rate, offered);
        return format!(
            "The load does not hold: the cluster {how}, and served {rate} of {offered}."
        );
    }
    let results = Vec::from_iter(subject.runs.iter().flat_map(|run| &run.performance));
    if let Some(broken) = results.iter().find(|result| !result.holds) {
        format!(
            "The load does not hold: the performance expectation `{}` failed.",
            broken.expectation
        )
    } else if errors >= NOTABLE_ERRORS_PERCENT {
        let held =
            if results.is_empty() { "" } else { ", but all performance expectations were met" };
        format!("{} of the requests failed{held}.", show(Unit::Share, errors))
    } else if achieved == 0.0 {
        "No throughput was measured for this load.".to_owned()
    } else if subject.is_closed_loop {
        format!("The cluster served {rate} to clients that wait for each response.")
    } else {
        format!("The load holds: the cluster served {rate}.")
    }
}

/// Whether the most frequent error is a timeout in every run that had errors. This also holds if no
/// run had errors, because the cluster was then merely slow. A history keeps only the text of an
/// error. The result selects a wording, and affects no verdict.
fn fails_mostly_by_timeout(subject: &Subject) -> bool {
    let mut errors = subject.runs.iter().filter_map(|run| run.usual_error.as_ref());
    errors.all(|error| error.contains("deadline") || error.contains("timed out"))
}

/// Describes the median and p99 latency of one of the [`KINDS`]. Returns `None` if there was no
/// such request, or if most of them got no answer.
fn latency(subject: &Subject, (kind, name): (&str, &str)) -> Option<String> {
    let median = subject.median(&format!("{kind}.p50_ns")).filter(|nanos| nanos.is_finite())?;
    let p99_key = format!("{kind}.p99_ns");
    let p99 = subject.median(&p99_key)?;
    let worst = largest(&subject.samples(&p99_key));
    let time = show(Unit::Time, p99);
    let tail = if p99.is_infinite() {
        "more than 1% get no answer".to_owned()
    } else if worst > OUTLIER_FACTOR * p99 {
        format!("{time} at p99 ({} in the worst run)", show(Unit::Time, worst))
    } else {
        format!("{time} at p99")
    };
    Some(format!("{name} take {} at the median, and {tail}.", show(Unit::Time, median)))
}
