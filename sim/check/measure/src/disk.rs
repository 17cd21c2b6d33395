//! Reads the performance of a real disk from fio's JSON output or from a scrape of etcd's metrics.

use serde_json::Value;

/// The options with which fio takes all of the [`Measurements`], in at most a minute. Its jobs
/// imitate the WAL, sync large writes, and keep many small requests in flight. [`read`] finds
/// them by their names.
pub const FIO_OPTIONS: &str = "--output-format=json --unlink=1 --runtime=20 --stonewall \\
  --name=wal --rw=write --fdatasync=1 --bs=2300 --size=22m \\
  --name=large --rw=write --fdatasync=1 --bs=4m --size=512m \\
  --name=iops --rw=randwrite --direct=1 --ioengine=libaio --iodepth=32 --size=128m --overwrite=1";

/// The etcd histogram that times single syncs. The histogram of backend commits is unsuitable,
/// because a commit includes two syncs and the writes between them.
const HISTOGRAM: &str = "etcd_disk_wal_fsync_duration_seconds";

/// With fewer syncs than this, the 99th percentile would be the maximum.
const SYNCS_MIN: u64 = 100;

/// A share of 100%, in millionths.
const MILLIONTHS: f64 = 1e6;

/// The number of bytes in a mebibyte.
const MIB: u64 = 1 << 20;

/// The measurements of a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Measurements {
    /// How many small syncs were timed.
    pub count: u64,
    /// The distribution of sync times, as (cumulative share in millionths, nanoseconds). Times have
    /// three significant digits, and the shares increase strictly.
    pub percentiles: Vec<(u32, u64)>,
    /// The bandwidth of large syncs in bytes per second, if fio ran that job.
    pub bandwidth: Option<u64>,
    /// The write requests per second, if fio ran that job.
    pub iops: Option<u64>,
}

/// Reads the output of `fio --fdatasync=1 --output-format=json`, or a scrape of etcd's `/metrics`.
///
/// # Errors
///
/// Fails if the text has neither format, is malformed, or has too few syncs.
pub fn read(text: &str) -> Result<Measurements, String> {
    // fio prints its notes and warnings before the JSON.
    let json = if text.starts_with('{') { Some(0) } else { text.find("\n{") };
    let Some(start) = json else { return sync_times_of_metrics(text)?.measurements() };
    let jobs = jobs_of_fio(&text[start..])?;
    let named = |name: &str| jobs.iter().find(|job| job["jobname"] == name);
    let mut disk = sync_times_of_fio(&jobs)?.measurements()?;
    if let Some(job) = named("iops") {
        disk.iops =
            job["write"]["iops"].as_f64().map(truncate_to_three_digits).filter(|iops| *iops > 0);
    }
    if let Some((small, large)) = named("wal").zip(named("large")) {
        disk.bandwidth = bandwidth(small, large);
    }
    Ok(disk)
}

/// Rounds down to three significant digits.
fn truncate_to_three_digits(number: f64) -> u64 {
    let unit = 10_u64.pow((number as u64).checked_ilog10().unwrap_or(0).saturating_sub(2));
    number as u64 / unit * unit
}

/// Estimates the bandwidth from how much longer the large syncs took than the small ones. The
/// result is in bytes per second, rounded down to whole MiB, and at least one MiB. It is `None` if
/// large syncs were no slower, as on a file system in memory.
fn bandwidth(small: &Value, large: &Value) -> Option<u64> {
    let mean_ns = |job: &Value| job["sync"]["lat_ns"]["mean"].as_f64();
    let transfer_ns = mean_ns(large)? - mean_ns(small)?;
    if transfer_ns <= 0.0 {
        return None;
    }
    let bytes = large["write"]["io_bytes"].as_f64()? / large["write"]["total_ios"].as_f64()?;
    let bytes_per_s = (bytes * 1e9 / transfer_ns) as u64;
    Some((bytes_per_s / MIB).max(1) * MIB)
}

/// The times of syncs as a file gives them, before they are rounded.
struct Distribution {
    /// The number of syncs.
    count: u64,
    /// Pairs of a cumulative share from 0 to 1 and a time in nanoseconds, sorted by share.
    points: Vec<(f64, f64)>,
}

impl Distribution {
    /// The measurements of a disk of which only these times are known. Fails if there are too few.
    fn measurements(self) -> Result<Measurements, String> {
        let Distribution { count, points } = self;
        if count < SYNCS_MIN {
            return Err(format!(
                "the file has only {count} syncs, and at least {SYNCS_MIN} are needed"
            ));
        }
        let mut percentiles = Vec::new();
        for (share, nanos) in points {
            let share = (share * MILLIONTHS).round() as u32;
            let nanos = truncate_to_three_digits(nanos);
            // After rounding, the shares must still increase, and the times must not decrease.
            match percentiles.last() {
                None => percentiles.push((share, nanos)),
                Some(&(last, _)) if last >= share => {}
                Some(&(_, previous)) => percentiles.push((share, nanos.max(previous))),
            }
        }
        Ok(Measurements { count, percentiles, bandwidth: None, iops: None })
    }
}

/// The jobs of the last report in fio's output.
fn jobs_of_fio(json: &str) -> Result<Vec<Value>, String> {
    let mut report = Value::Null;
    // With `--status-interval`, fio prints a report again and again. The last one is complete.
    for next in serde_json::Deserializer::from_str(json).into_iter() {
        report = next.map_err(|error| format!("the file is not valid JSON: {error}"))?;
    }
    let jobs = report["jobs"]
        .as_array()
        .ok_or("the file is JSON but has no `jobs`, so it is not fio's output")?;
    Ok(jobs.clone())
}

/// The times of the one job that has timed small syncs.
fn sync_times_of_fio(jobs: &[Value]) -> Result<Distribution, String> {
    // Count syncs by `N`, because `sync.total_ios` is 0 under `--fdatasync`. Old versions of fio
    // lack `N`, and get the error below.
    let count = |job: &&Value| job["sync"]["lat_ns"]["N"].as_u64().unwrap_or(0);
    let small = jobs.iter().filter(|job| count(job) > 0 && job["jobname"] != "large");
    let [job] = Vec::from_iter(small)[..] else {
        return Err(
            "exactly one job must have timed small syncs, with `--fdatasync=1`: run fio 3.5 \
             or later as `detsim bench disk` says"
                .to_owned(),
        );
    };
    let times = &job["sync"]["lat_ns"];
    let missing =
        "fio's output has no percentiles of syncs: run fio without `--clat_percentiles=0`";
    let listed = times["percentile"].as_object().ok_or(missing)?.iter();
    let listed =
        listed.map(|(share, time)| Some((share.parse::<f64>().ok()? / 100.0, time.as_f64()?)));
    let ends =
        [(0.0, "min"), (1.0, "max")].map(|(share, name)| Some((share, times[name].as_f64()?)));
    let points: Option<Vec<(f64, f64)>> = listed.chain(ends).collect();
    let mut points =
        points.ok_or("`sync.lat_ns` in fio's output has a value that is not a number")?;
    points.sort_by(|one, other| one.0.total_cmp(&other.0));
    Ok(Distribution { count: count(&job), points })
}

/// The times of the syncs that [`HISTOGRAM`] has counted in a scrape. A line whose numbers cannot
/// be read is skipped. The counts are cumulative, so a skipped bucket merges into the next one.
fn sync_times_of_metrics(metrics: &str) -> Result<Distribution, String> {
    let samples = |ending: &str| {
        let name = format!("{HISTOGRAM}{ending}");
        metrics.lines().filter_map(move |line| {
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
        return Err(format!(
            "the file is neither fio's JSON nor a scrape of etcd's metrics with {HISTOGRAM}"
        ));
    };
    if !buckets.is_sorted_by(|one, next| one.0 < next.0 && one.1 <= next.1) {
        return Err(format!(
            "the file has {HISTOGRAM} more than once: pass a single scrape of one member"
        ));
    }
    if buckets[0].0 < 0.0 {
        return Err(format!("{HISTOGRAM} has a bucket with a negative bound"));
    }
    Ok(Distribution { count: all as u64, points: interpolate(buckets, all, seconds) })
}

/// Estimates [`Distribution::points`] from a histogram of `all` syncs that took `seconds` together.
/// A bucket is its upper bound in nanoseconds, and its cumulative count. The bounds must ascend,
/// and must not be negative.
fn interpolate(buckets: Vec<(f64, f64)>, all: f64, seconds: f64) -> Vec<(f64, f64)> {
    // Assume that syncs are spread evenly within a bucket. The last bucket has no upper bound, so
    // use twice its lower bound.
    let mut points = Vec::new();
    let mut lower = 0.0;
    // The number of syncs in the earlier buckets.
    let mut below = 0.0;
    // The estimated total time of the syncs outside the first bucket that has any.
    let mut above_first = 0.0;
    for (upper, count) in buckets {
        let upper = if upper.is_finite() { upper } else { 2.0 * lower };
        if count > below {
            // A bucket begins one millionth after the previous one, to keep the shares distinct.
            points.extend([((below + all / MILLIONTHS) / all, lower), (count / all, upper)]);
            if below > 0.0 {
                above_first += (count - below) * f64::midpoint(lower, upper);
            }
        }
        lower = upper;
        below = count;
    }
    // The first two points are the ends of the first bucket that has any syncs.
    //
    // Most syncs of a fast disk fall into the first bucket. Use the histogram's sum to estimate
    // where in that bucket they lie. The estimate of the other buckets can use up the whole sum, so
    // the mean has a chosen floor of a fiftieth of the bucket's bound.
    if let [(start_share, lower), (end_share, upper), ..] = &mut points[..] {
        let mean = ((seconds * 1e9 - above_first) / (*end_share * all))
            .clamp(lower.max(*upper / 50.0), *upper);
        // The syncs are spread around that mean. They stay within the bucket, and take at least
        // half the mean.
        let half_width = (mean - *lower).min(*upper - mean).min(mean / 2.0);
        *start_share = 0.0;
        *lower = mean - half_width;
        *upper = mean + half_width;
    }
    points
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Real output of fio and etcd. The README next to the files says how they were produced.
    const FIO: &str = include_str!("../../../../tests/fixtures/disks/fio.json");
    const ETCD: &str = include_str!("../../../../tests/fixtures/disks/etcd.metrics");

    fn mean(syncs: &Measurements) -> f64 {
        let area = |pair: &[(u32, u64)]| {
            f64::from(pair[1].0 - pair[0].0) * (pair[0].1 + pair[1].1) as f64 / 2.0
        };
        syncs.percentiles.windows(2).map(area).sum::<f64>() / MILLIONTHS
    }

    #[test]
    fn the_syncs_of_fio_keep_their_count_and_their_mean() {
        let own = &serde_json::from_str::<Value>(FIO).unwrap()["jobs"][0]["sync"]["lat_ns"];
        let syncs = read(&format!("note: fio has something to say\n{FIO}")).unwrap();
        assert_eq!(Some(syncs.count), own["N"].as_u64());
        assert!((mean(&syncs) / own["mean"].as_f64().unwrap() - 1.0).abs() < 0.05, "{syncs:?}");
    }

    #[test]
    fn the_bandwidth_explains_the_large_syncs_of_fio() {
        let text = include_str!("../../../../tests/fixtures/disks/fio-all.json");
        let jobs = &serde_json::from_str::<Value>(text).unwrap()["jobs"];
        let disk = read(text).unwrap();
        let predicted_ns = mean(&disk) + 1e9 * f64::from(4 << 20) / disk.bandwidth.unwrap() as f64;
        let ratios = [
            predicted_ns / jobs[1]["sync"]["lat_ns"]["mean"].as_f64().unwrap(),
            disk.iops.unwrap() as f64 / jobs[2]["write"]["iops"].as_f64().unwrap(),
        ];
        assert!(ratios.iter().all(|ratio| (ratio - 1.0).abs() < 0.05), "{ratios:?}");
        assert_eq!(read(FIO).map(|small| (small.bandwidth, small.iops)), Ok((None, None)));
    }

    #[test]
    fn the_syncs_of_etcd_keep_their_count_and_their_mean() {
        let value = |ending: &str| {
            let line =
                ETCD.lines().find_map(|line| line.strip_prefix(&format!("{HISTOGRAM}{ending} ")));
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
    fn a_negative_bound_is_refused() {
        let text = format!("{HISTOGRAM}_bucket{{le=\"-1\"}} 200\n{HISTOGRAM}_sum 1\n");
        assert!(read(&text).unwrap_err().contains("negative"));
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
