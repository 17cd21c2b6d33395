//! Reads how long a real disk's syncs take, from fio's JSON or from a scrape of etcd's metrics.

use serde_json::Value;

/// The histogram of etcd that times single syncs. That of its database's commits times two, and
/// the writes between them.
const HISTOGRAM: &str = "etcd_disk_wal_fsync_duration_seconds";

/// Of fewer syncs, the 99th percentile would be the maximum.
const SYNCS_MIN: u64 = 100;

/// All of a distribution, in millionths.
const ALL: f64 = 1e6;

/// A measured distribution of sync times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Syncs {
    /// How many were measured.
    pub count: u64,
    /// Shares in millionths, each with the nanoseconds within which that share has ended, to three
    /// digits. The shares ascend strictly.
    pub percentiles: Vec<(u32, u64)>,
}

/// Reads the output of `fio --fdatasync=1 --output-format=json`, or a page of etcd's `/metrics`.
///
/// # Errors
///
/// If it is neither, or has too few syncs. The text says what to do instead.
pub fn read(text: &str) -> Result<Syncs, String> {
    // fio prints its notes and warnings before the JSON.
    let json = text.starts_with('{').then_some(0).or_else(|| text.find("\n{").map(|at| at + 1));
    let (count, points) = match json {
        Some(at) => of_fio(&text[at..])?,
        None => of_metrics(text)?,
    };
    if count < SYNCS_MIN {
        return Err(format!("it has only {count} syncs, and at least {SYNCS_MIN} are needed"));
    }
    let mut percentiles: Vec<(u32, u64)> = Vec::new();
    for (share, nanos) in points {
        let unit = 10_u64.pow((nanos as u64).checked_ilog10().unwrap_or(0).saturating_sub(2));
        let share = (share * ALL).round() as u32;
        let nanos = nanos as u64 / unit * unit;
        match percentiles.last() {
            Some((last, _)) if *last >= share => {}
            last => percentiles.push((share, nanos.max(last.map_or(0, |it| it.1)))),
        }
    }
    Ok(Syncs { count, percentiles })
}

/// The number of syncs, and shares from 0 to 1 with nanoseconds.
type Points = (u64, Vec<(f64, f64)>);

fn of_fio(json: &str) -> Result<Points, String> {
    let mut reports = serde_json::Deserializer::from_str(json).into_iter::<Value>();
    let mut report = Value::Null;
    // With `--status-interval`, fio prints a report again and again. The last one is complete.
    for next in reports.by_ref() {
        report = next.map_err(|error| format!("it is not valid JSON: {error}"))?;
    }
    let jobs = report["jobs"].as_array().ok_or("it is JSON, but has no `jobs`, as fio's has")?;
    // `sync.total_ios` is 0 under `--fdatasync`.
    let count = |job: &&Value| job["sync"]["lat_ns"]["N"].as_u64().unwrap_or(0);
    let [job] = Vec::from_iter(jobs.iter().filter(|job| count(job) > 0))[..] else {
        return Err("exactly one job must have timed syncs: run fio 3.5 or later with \
                    `--fdatasync=1`, and with `--group_reporting` if there are several jobs"
            .to_owned());
    };
    let times = &job["sync"]["lat_ns"];
    let missing = "it has no percentiles of syncs: run fio without `--clat_percentiles=0`";
    let listed = times["percentile"].as_object().ok_or(missing)?.iter();
    let listed =
        listed.map(|(share, time)| Some((share.parse::<f64>().ok()? / 100.0, time.as_f64()?)));
    let ends =
        [(0.0, "min"), (1.0, "max")].map(|(share, name)| Some((share, times[name].as_f64()?)));
    let points: Option<Vec<(f64, f64)>> = listed.chain(ends).collect();
    let mut points = points.ok_or("its `sync.lat_ns` has something other than numbers")?;
    points.sort_by(|one, other| one.0.total_cmp(&other.0));
    Ok((count(&job), points))
}

fn of_metrics(page: &str) -> Result<Points, String> {
    let samples = |ending: &str| {
        let name = format!("{HISTOGRAM}{ending}");
        page.lines().filter_map(move |line| {
            let rest = line.strip_prefix(&name)?;
            let (labels, value) = rest.rsplit_once('}').unwrap_or(("", rest));
            Some((labels, value.split_whitespace().next()?.parse::<f64>().ok()?))
        })
    };
    let bound = |labels: &str| labels.split_once("le=\"")?.1.split('"').next()?.parse::<f64>().ok();
    let buckets =
        samples("_bucket").filter_map(|(labels, count)| Some((bound(labels)? * 1e9, count)));
    let buckets: Vec<(f64, f64)> = buckets.collect();
    let (Some(&(_, all)), Some((_, seconds))) = (buckets.last(), samples("_sum").next()) else {
        return Err(format!("it is neither fio's JSON nor a page of metrics with {HISTOGRAM}"));
    };
    if !buckets.is_sorted_by(|one, next| one.0 < next.0 && one.1 <= next.1) {
        return Err(format!("it has {HISTOGRAM} more than once: scrape one member, once"));
    }
    // Syncs are taken to be spread evenly within a bucket. The last bucket has no upper bound.
    let mut points = Vec::new();
    let mut lower = 0.0;
    let mut below = 0.0;
    let mut above_first = 0.0;
    for (upper, count) in buckets {
        let upper = if upper.is_finite() { upper } else { 2.0 * lower };
        if count > below {
            points.extend([((below + all / ALL) / all, lower), (count / all, upper)]);
            above_first +=
                if below > 0.0 { (count - below) * f64::midpoint(lower, upper) } else { 0.0 };
        }
        (lower, below) = (upper, count);
    }
    // Most syncs of a good disk are in one bucket. Only the sum of all says where in it they are.
    if let [(first, lower), (share, upper), ..] = &mut points[..] {
        let mean = ((seconds * 1e9 - above_first) / (*share * all))
            .clamp(lower.max(*upper / 50.0), *upper);
        let reach = (mean - *lower).min(*upper - mean).min(mean / 2.0);
        (*first, *lower, *upper) = (0.0, mean - reach, mean + reach);
    }
    Ok((all as u64, points))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These were written by the tools: see the README beside them.
    const FIO: &str = include_str!("../../../tests/fixtures/disks/fio.json");
    const ETCD: &str = include_str!("../../../tests/fixtures/disks/etcd.metrics");

    fn mean(syncs: &Syncs) -> f64 {
        let area = |pair: &[(u32, u64)]| {
            f64::from(pair[1].0 - pair[0].0) * (pair[0].1 + pair[1].1) as f64 / 2.0
        };
        syncs.percentiles.windows(2).map(area).sum::<f64>() / ALL
    }

    #[test]
    fn the_syncs_of_fio_keep_their_count_and_their_mean() {
        let own = &serde_json::from_str::<Value>(FIO).unwrap()["jobs"][0]["sync"]["lat_ns"];
        let syncs = read(&format!("note: fio has something to say\n{FIO}")).unwrap();
        assert_eq!(Some(syncs.count), own["N"].as_u64());
        assert!((mean(&syncs) / own["mean"].as_f64().unwrap() - 1.0).abs() < 0.05, "{syncs:?}");
    }

    #[test]
    fn the_syncs_of_etcd_keep_their_count_and_their_mean() {
        let value = |ending: &str| {
            let line =
                ETCD.lines().find_map(|it| it.strip_prefix(&format!("{HISTOGRAM}{ending} ")));
            line.unwrap().parse::<f64>().unwrap()
        };
        let syncs = read(ETCD).unwrap();
        assert_eq!(syncs.count as f64, value("_count"));
        assert!(
            (mean(&syncs) / (value("_sum") * 1e9 / value("_count")) - 1.0).abs() < 0.05,
            "{syncs:?}"
        );
    }

    #[test]
    fn other_files_are_refused_with_advice() {
        let unsynced = r#"{"jobs": [{"sync": {"total_ios": 0, "lat_ns": {"N": 0}}}]}"#;
        for (text, advice) in [
            (unsynced, "--fdatasync=1"),
            (&FIO[..FIO.len() / 2], "not valid JSON"),
            ("write: IOPS=2000", "neither"),
            (&format!("{ETCD}{ETCD}"), "more than once"),
        ] {
            assert!(read(text).unwrap_err().contains(advice), "{advice}");
        }
    }
}
