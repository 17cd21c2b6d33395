//! Shows a prediction beside the latency that the user's own member has measured.

use detsim_measure::benchmark::{Subject, Unit};
use detsim_measure::scrapes::Timing;

use super::{rounded, show};

/// Compares the prediction for each kind of request with the scrapes, if the load is from any.
pub(super) fn sentences(subject: &Subject) -> Vec<String> {
    // A variant describes another cluster than the one that was scraped.
    let Some(scraped) = subject.scraped.as_ref().filter(|_| subject.variant.is_empty()) else {
        return Vec::new();
    };
    let compare = |(kind, name, timing): (&str, &str, Option<Timing>)| {
        let Timing { mean_ns, p99_ns: (low, high) } = timing?;
        let [mean, p99] = ["mean", "p99"].map(|it| subject.median(&format!("{kind}.{it}_ns")));
        let ratio = rounded(mean? / mean_ns);
        let real_p99 = match high.is_finite() {
            true => format!("{} to {}", show(Unit::Time, low), show(Unit::Time, high)),
            false => format!("more than {}", show(Unit::Time, low)),
        };
        let [real, mean, p99] = [mean_ns, mean?, p99?].map(|it| show(Unit::Time, it));
        Some(format!(
            "In the scrapes, {name} take {real} on average, and {real_p99} at p99. detsim predicts \
             {mean}, which is {ratio} times that, and {p99}."
        ))
    };
    let kinds = [("write", "writes", scraped.write_timing), ("get", "reads", scraped.read_timing)];
    let sentences = Vec::from_iter(kinds.into_iter().filter_map(compare));
    let none = "The scrapes have no latencies to compare this with. Start etcd with `--metrics extensive`.";
    if sentences.is_empty() { vec![none.to_owned()] } else { sentences }
}
