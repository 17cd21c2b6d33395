//! Derives the load of a real cluster from two scrapes of one member's `/metrics`.

use std::collections::BTreeMap;
use std::time::Duration;

/// The calls that add an entry to the Raft log.
const WRITES: [&str; 5] = ["Put", "Txn", "DeleteRange", "LeaseGrant", "LeaseRevoke"];
/// The histograms that time calls inside a member, each with the label of the call's name. The first
/// needs `--metrics extensive`, and the second etcd 3.7.
const TIMINGS: [(&str, &str); 2] = [
    ("grpc_server_handling_seconds", "grpc_method"),
    ("etcd_server_request_duration_seconds", "type"),
];
const ROUND_TRIPS: &str = "etcd_network_peer_round_trip_time_seconds";

/// One scrape, in Prometheus' text format.
pub struct Page<'a> {
    /// The value of each series, by the name of its metric and its labels.
    series: BTreeMap<(&'a str, &'a str), f64>,
}

/// The value of a label, in labels such as `To="a",le="1"`.
fn label<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
    labels.split(',').find_map(|it| it.strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"'))
}

impl<'a> Page<'a> {
    /// # Errors
    ///
    /// If a line is neither a comment nor a sample, a series occurs twice, or the page is not etcd's.
    pub fn read(text: &'a str) -> Result<Page<'a>, String> {
        let sample = |line: &'a str| {
            let (name, rest) = line.split_at(line.find(['{', ' '])?);
            let (labels, value) = rest.rsplit_once('}').unwrap_or(("", rest));
            let value: f64 = value.split_whitespace().next()?.parse().ok()?;
            Some(((name, labels.trim_start_matches('{')), value))
        };
        let mut series = BTreeMap::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (key, value) =
                sample(line).ok_or(format!("line {number} is not a sample of Prometheus"))?;
            if series.insert(key, value).is_some() {
                return Err(format!(
                    "line {number} repeats a series: save each scrape to its own file"
                ));
            }
        }
        let page = Page { series };
        // These are among etcd's first and last metrics, so a file that was cut off lacks one.
        for name in ["etcd_server_id", "process_start_time_seconds"] {
            page.total(name)?;
        }
        Ok(page)
    }

    fn all(&self, name: &str) -> impl Iterator<Item = (&'a str, f64)> {
        let own = self.series.iter().filter(move |((own, _), _)| *own == name);
        own.map(|((_, labels), value)| (*labels, *value))
    }

    /// The sum of all series of a metric that every member has.
    fn total(&self, name: &str) -> Result<f64, String> {
        let sum = self.all(name).map(|(_, value)| value).reduce(|sum, value| sum + value);
        sum.ok_or(format!("the scrape lacks {name}: save the whole page /metrics of a member"))
    }

    /// When the member last collected its garbage, which it does at least every two minutes.
    pub fn last_collection_s(&self) -> Option<f64> {
        self.total("go_memstats_last_gc_time_seconds").ok()
    }
}

/// The latency of one kind of call, as the member has measured it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Timing {
    /// The mean in nanoseconds.
    pub mean_ns: f64,
    /// The bounds of the histogram's bucket that has the 99th percentile, in nanoseconds.
    pub p99_ns: (f64, f64),
}

/// What two scrapes show of a cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Scraped {
    /// The writes per second of the whole cluster.
    pub writes_per_s: f64,
    /// The reads per second of this member.
    pub reads_per_s: f64,
    /// The share of the cluster's writes that this member has received, if there were any.
    pub own_share: Option<f64>,
    /// The bytes of the keys and values in one write.
    pub write_bytes: f64,
    /// The bytes per second that this member has sent to its clients.
    pub sent_bytes_per_s: f64,
    /// The number of keys.
    pub keys: u64,
    /// The bytes of the database that are in use.
    pub database_bytes: u64,
    /// The number of this member's watchers.
    pub watchers: u64,
    /// How many events this member has sent for one write.
    pub events_per_write: f64,
    /// The mean round trip to each other member.
    pub round_trips: Vec<Duration>,
    /// Whether this member is the leader.
    pub is_leader: bool,
    /// The latency of this member's writes, if it has timed any.
    pub write_timing: Option<Timing>,
    /// The latency of its reads, likewise.
    pub read_timing: Option<Timing>,
}

/// Two scrapes of one process, with the earlier one first.
pub struct Pair<'a>([&'a Page<'a>; 2]);

impl<'a> Pair<'a> {
    /// Takes the scrapes in either order. Also returns whether the first one is the later.
    ///
    /// # Errors
    ///
    /// If they are of different processes, or the same scrape.
    pub fn of(pages: [&'a Page<'a>; 2]) -> Result<(Pair<'a>, bool), String> {
        let [one, other] = pages;
        if !one.all("etcd_server_id").eq(other.all("etcd_server_id")) {
            return Err("the scrapes are of different members: scrape one member twice".to_owned());
        }
        if one.total("process_start_time_seconds") != other.total("process_start_time_seconds") {
            return Err(
                "the member has restarted between the scrapes: take two new ones".to_owned()
            );
        }
        // Each scrape allocates memory, so this counter always grows.
        let [first, second] = pages.map(|page| page.total("go_memstats_alloc_bytes_total"));
        match first?.total_cmp(&second?) {
            std::cmp::Ordering::Less => Ok((Pair([one, other]), false)),
            std::cmp::Ordering::Greater => Ok((Pair([other, one]), true)),
            std::cmp::Ordering::Equal => Err("both files have the same scrape".to_owned()),
        }
    }

    fn growth(&self, name: &str) -> Result<f64, String> {
        Ok(self.0[1].total(name)? - self.0[0].total(name)?)
    }

    /// The growth of the series whose labels are selected. A series that is missing counts as 0.
    fn growth_of(&self, name: &str, is_selected: impl Fn(&str) -> bool) -> f64 {
        let [before, after] = self.0.map(|page| {
            page.all(name).filter(|(labels, _)| is_selected(labels)).map(|(_, it)| it).sum::<f64>()
        });
        after - before
    }

    fn calls(&self, methods: &[&str]) -> f64 {
        self.growth_of("grpc_server_started_total", |labels| {
            label(labels, "grpc_method").is_some_and(|it| methods.contains(&it))
        })
    }

    fn timing(&self, methods: &[&str]) -> Option<Timing> {
        TIMINGS.iter().find_map(|(histogram, name)| {
            let is_own = |labels: &str| label(labels, name).is_some_and(|it| methods.contains(&it));
            let count = self.growth_of(&format!("{histogram}_count"), is_own);
            let buckets = format!("{histogram}_bucket");
            let bound = |labels: &str| label(labels, "le")?.parse::<f64>().ok();
            let mut bounds =
                Vec::from_iter(self.0[1].all(&buckets).filter_map(|(it, _)| bound(it)));
            bounds.sort_by(f64::total_cmp);
            bounds.dedup();
            let within = |le| self.growth_of(&buckets, |it| is_own(it) && bound(it) == Some(le));
            let at = bounds.iter().position(|le| count > 0.0 && within(*le) >= 0.99 * count)?;
            Some(Timing {
                mean_ns: 1e9 * self.growth_of(&format!("{histogram}_sum"), is_own) / count,
                p99_ns: (at.checked_sub(1).map_or(0.0, |it| 1e9 * bounds[it]), 1e9 * bounds[at]),
            })
        })
    }

    /// The mean round trip to each peer since the member's start. It probes them only now and then.
    fn round_trips(&self) -> Vec<Duration> {
        let last = self.0[1];
        let (sums, counts) = (format!("{ROUND_TRIPS}_sum"), format!("{ROUND_TRIPS}_count"));
        let pairs = last.all(&sums).zip(last.all(&counts));
        pairs
            .filter_map(|((_, sum), (_, count))| Duration::try_from_secs_f64(sum / count).ok())
            .collect()
    }

    /// The figures, if the scrapes are `seconds` apart.
    ///
    /// # Errors
    ///
    /// If a metric is missing, or the member's probes have not yet reached all of its peers.
    pub fn figures(&self, seconds: f64) -> Result<Scraped, String> {
        let last = self.0[1];
        let writes = self.growth("etcd_server_proposals_committed_total")?;
        let per_write = |name| Ok::<_, String>(self.growth(name)? / writes.max(1.0));
        let round_trips = self.round_trips();
        let peers = last.all("etcd_network_active_peers").count();
        if round_trips.len() < peers {
            return Err("the member has not yet measured the round trips to all peers: scrape it \
                        again in a minute"
                .to_owned());
        }
        Ok(Scraped {
            writes_per_s: writes / seconds,
            reads_per_s: self.calls(&["Range", "RangeStream"]) / seconds,
            own_share: (writes > 0.0).then(|| (self.calls(&WRITES) / writes).min(1.0)),
            write_bytes: per_write("etcd_debugging_mvcc_total_put_size_in_bytes")?,
            sent_bytes_per_s: self.growth("etcd_network_client_grpc_sent_bytes_total")? / seconds,
            keys: last.total("etcd_debugging_mvcc_keys_total")? as u64,
            database_bytes: last.total("etcd_mvcc_db_total_size_in_use_in_bytes")? as u64,
            watchers: last.total("etcd_debugging_mvcc_watcher_total")? as u64,
            events_per_write: per_write("etcd_debugging_mvcc_events_total")?,
            round_trips,
            is_leader: last.total("etcd_server_is_leader")? > 0.0,
            write_timing: self.timing(&WRITES[..3]),
            read_timing: self.timing(&["Range"]),
        })
    }
}
