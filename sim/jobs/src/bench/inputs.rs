//! Writes the notes that say how far to trust a benchmark: which inputs the user gave, which ones
//! detsim assumed, and which assumptions could change the result.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::Choice;
use detsim::capability::Capability;
use detsim::fault::{DiskModel, Throttling};
use detsim::language::Script;
use detsim::language::ast::{Action, Named, Origin, Statement, Target};
use detsim::language::flags::setting;
use detsim::language::value::{Value, show_size};
use detsim::measure::benchmark::{DISK_BYTES, DISK_SYNCS, Subject};
use detsim::measure::resources::Resource;
use detsim::workload::KV;
use detsim::world::options::CACHES;
use detsim_record::words::{and, counted};
use detsim_settings::Config;

use crate::engine::disks::USUAL_BANDWIDTH;

const FIO: &str =
    "run the fio command that `detsim bench disk` prints, and give its result to --disk";
const PING: &str = "give the times of `ping` to --rtt";
const BENCHMARK: &str = "give the number of cores and the output of etcd's `benchmark` to --cores";
const ACCURACY: &str = "Even with the right inputs, expect an error of up to 25% in a median, and \
    of up to 50% in a p99 or a rate.";
const UNKNOWN_ERROR: &str = "Not all inputs that matter were measured, so the error of this \
    prediction is unknown.";
const CLOSED_LOOP: &str = "A closed loop hides stalls: its clients send nothing while they wait, \
    so its percentiles are too low. To see stalls, give a rate with --load.";

/// An input matters if a plausible value would change a figure by more than this fraction. The
/// notes call that a quarter.
const LARGE_CHANGE: f64 = 0.25;
/// Hardware that was busier than this would be near its limit at half the speed. The value is a
/// chosen margin: a lower one warns more often.
const BUSY: f64 = 0.3;
/// The mean round trip between local hosts, unless the user gives one.
const LOCAL_ROUND_TRIP_NS: f64 = 1.1e6;
/// A sync of 8 ms, the slowest plausible one, takes about this much longer than the default.
const SLOW_SYNC_DELAY_NS: f64 = 7e6;
/// The lowest plausible limit on a disk's IOPS, which the notes quote, and the delay of a write
/// that is assumed under it.
const LOW_IOPS: f64 = 500.0;
const LOW_IOPS_DELAY_NS: f64 = 8e6;
/// The latency of a sync includes the writing of this many bytes.
const BYTES_IN_SYNC: f64 = 8_192.0;
/// A limit on IOPS counts one operation for this many bytes.
const BYTES_PER_IO: f64 = 262_144.0;
/// The time between two commits of the database, unless `--backend-batch-interval` is set.
const COMMIT_INTERVAL_S: f64 = 0.1;

/// A property of the cluster that the simulation needs to know, such as the latency of syncs.
#[derive(Default)]
struct Input {
    /// The value that the user has given, with its name.
    given: Option<String>,
    /// The value that is assumed if the user gives none. It is empty for an input that is listed
    /// only if it is given.
    default: String,
    /// The other values that are plausible.
    range: &'static str,
    /// Whether a value in `range` would change the result by more than a quarter. Only then are
    /// `range` and `measurement` shown, so an input whose effect is not estimated has neither.
    matters: bool,
    /// How the user can measure the real value.
    measurement: &'static str,
}

/// Combines the script's `disk ... usual` statements into one disk, whichever members they name. A
/// later statement overrides the properties that it sets.
pub(crate) fn disk(script: &Script) -> DiskModel {
    script.statements().fold(DiskModel::default(), |disk, statement| match statement {
        Statement::Do(Action::UsualDisk(_, model)) => model.over(&disk),
        _ => disk,
    })
}

/// Whether the clients of a script wait for each response before they send the next request.
pub(super) fn is_closed_loop(script: &Script) -> bool {
    let is_closed = |workload: &Named| workload.kind == KV && workload.settings.has("clients");
    script
        .has(|statement| matches!(statement, Statement::Workload(workload) if is_closed(workload)))
}

/// The value that a script gives to an option.
fn option<'a>(script: &'a Script, name: &str) -> Option<&'a Value> {
    let values = script.statements().filter_map(|statement| match statement {
        Statement::Option(options) => options.get(name),
        _ => None,
    });
    values.last()
}

/// The distinct statements of one kind, as code. `None` if there is none.
fn quote(script: &Script, is_wanted: fn(&Statement) -> bool) -> Option<String> {
    let quoted = script.statements().filter(|it| is_wanted(it)).map(|it| format!("`{it}`"));
    let quoted = Vec::from_iter(BTreeSet::from_iter(quoted));
    (!quoted.is_empty()).then(|| quoted.join(", "))
}

/// A size that always has a unit, so that a forgotten one shows.
fn with_unit(bytes: u64) -> String {
    let size = show_size(bytes);
    if size.ends_with('B') { size } else { counted(bytes, "bytes") }
}

/// Returns sentences on how far to trust the figures of a subject. `script` must be the script as
/// the user gave it, without the defaults that detsim adds. `is_measured` says that the disk and the
/// links come from measurements.
pub(super) fn notes(
    subject: &Subject,
    script: &Script,
    choice: &Choice,
    is_measured: bool,
) -> Vec<String> {
    let mut notes = Vec::new();
    if choice.is_deterministic() {
        let (given, assumed): (Vec<_>, Vec<_>) =
            inputs(subject, script, choice).into_iter().partition(|input| input.given.is_some());
        let load =
            quote(script, |it| matches!(it, Statement::Workload(load) if load.kind != CACHES));
        let given = load.into_iter().chain(given.into_iter().filter_map(|input| input.given));
        let given = Vec::from_iter(given);
        notes.extend((!given.is_empty()).then(|| format!("Given: {}.", and(given))));
        let defaults = Vec::from_iter(assumed.iter().map(|input| input.default.clone()));
        if !defaults.is_empty() {
            notes.push(format!("Assumed: {}.", and(defaults)));
        }
        let mut ranges = BTreeMap::<&str, Vec<&str>>::new();
        for input in assumed.iter().filter(|input| input.matters) {
            ranges.entry(input.measurement).or_default().push(input.range);
        }
        notes.extend(ranges.iter().map(|(measurement, ranges)| {
            format!(
                "The result can change by more than a quarter with {}. To remove that \
                 uncertainty, {measurement}.",
                ranges.join(", or with ")
            )
        }));
        notes.extend(short_run_warning(subject, script, choice));
        if choice.kind().has(Capability::Cores) {
            notes.push(
                if is_measured && ranges.is_empty() { ACCURACY } else { UNKNOWN_ERROR }.to_owned(),
            );
        }
    }
    if subject.is_closed_loop {
        notes.push(CLOSED_LOOP.to_owned());
    }
    notes.extend(throttling_note(&disk(script), choice));
    notes
}

/// The inputs of a simulation. Whether one matters is estimated from the parts of the median write
/// and from how busy the hardware was, because further runs would multiply the cost.
fn inputs(subject: &Subject, script: &Script, choice: &Choice) -> Vec<Input> {
    // Without a measured time in the network, the estimate `local_ns` alone applies.
    let network_ns = subject.median("write.network_ns").unwrap_or(f64::INFINITY);
    // A write needs a local round trip between the client and its member. If the links between
    // members are local too, forwarding to the leader and replication add up to two more.
    let has_distant_links = script.has(|statement| {
        matches!(statement, Statement::Do(Action::Link(_, quality)) if quality.has("latency"))
    });
    let local_ns = LOCAL_ROUND_TRIP_NS * if has_distant_links { 1.0 } else { 3.0 };
    let mut inputs = disk_inputs(subject, &disk(script));
    inputs.extend([
        Input {
            given: option(script, "latency").map(|time| format!("local messages of {time}")),
            default: "local round trips of 0.4 to 2 ms".to_owned(),
            range: "local round trips of 0.1 ms",
            // Faster round trips cannot save more than the time that a write spent in the network.
            matters: is_large(subject, network_ns.min(local_ns)),
            measurement: PING,
        },
        Input {
            given: script.statements().find_map(|statement| match statement {
                Statement::Preload(Origin::File(file)) => Some(format!("the database {file}")),
                Statement::Preload(Origin::Generated { bytes, .. }) => {
                    Some(format!("a database of {}", with_unit(*bytes)))
                }
                _ => None,
            }),
            default: "an empty database".to_owned(),
            ..Input::default()
        },
    ]);
    let latencies = script.statements().filter_map(|statement| match statement {
        Statement::Do(Action::Link(_, quality)) => Some(quality.to_string().trim().to_owned()),
        _ => None,
    });
    let links = Vec::from_iter(BTreeSet::from_iter(latencies)).join("`, `");
    if !links.is_empty() {
        inputs.push(Input {
            given: Some(format!("one-way links with `{links}`")),
            ..Input::default()
        });
    }
    if choice.kind().has(Capability::Cores) {
        inputs.extend(processor_inputs(subject, script));
    }
    inputs
}

/// The inputs that describe the processors.
fn processor_inputs(subject: &Subject, script: &Script) -> [Input; 2] {
    let computing_ns = subject.median("write.computing_ns").unwrap_or(0.0);
    let is_cpu_busy = subject.busy(Resource::Cpu) > BUSY;
    [
        Input {
            given: quote(script, |statement| matches!(statement, Statement::Do(Action::Cores(..)))),
            default: "2 cores".to_owned(),
            range: "1 to 8 cores",
            matters: is_cpu_busy,
            measurement: BENCHMARK,
        },
        Input {
            given: option(script, "cpu-per-1000-calls")
                .map(|time| format!("a processor that makes 1000 calls in {time}")),
            default: "the speed of a Xeon at 2 GHz".to_owned(),
            range: "a processor that is half or twice as fast",
            matters: is_cpu_busy || is_large(subject, computing_ns),
            measurement: BENCHMARK,
        },
    ]
}

/// The inputs that describe the disks. A figure that was not measured counts as 0.
fn disk_inputs(subject: &Subject, disk: &DiskModel) -> Vec<Input> {
    let figure = |key: &str| subject.median(key).unwrap_or(0.0);
    let writes_per_s = figure("write.achieved_per_s");
    let bytes_per_s = figure(DISK_BYTES);
    let syncs_per_s = figure(DISK_SYNCS);
    // Bytes reach the disk in bursts, behind which a request can wait. There is one burst for each
    // commit of the database, or for each write if writes are rarer than commits. Without writes
    // the result is meaningless, and is not used.
    let burst_interval_s = (1.0 / writes_per_s).max(COMMIT_INTERVAL_S);
    // The bytes that the latency of syncs already includes cause no further delay.
    let burst_bytes = (bytes_per_s - BYTES_IN_SYNC * syncs_per_s) * burst_interval_s;
    let burst_ns = 1e9 * burst_bytes / USUAL_BANDWIDTH as f64;
    vec![
        Input {
            given: disk.sync.clone().map(|sync| {
                let only = DiskModel { sync: Some(sync), ..DiskModel::default() };
                let statement = Action::UsualDisk(vec![Target::All], only).to_string();
                let settings = statement.split(' ').filter(|word| word.contains('='));
                format!("`{}`", Vec::from_iter(settings).join(" "))
            }),
            default: "syncs of 0.3 to 1.5 ms".to_owned(),
            range: "syncs of 0.1 to 8 ms",
            matters: writes_per_s > 0.0 && is_large(subject, SLOW_SYNC_DELAY_NS),
            measurement: FIO,
        },
        Input {
            given: disk.bandwidth.map(|bytes| format!("disks of {}/s", with_unit(bytes))),
            default: format!("disks of {}/s", show_size(USUAL_BANDWIDTH)),
            range: "disks of 60MB/s to 1GB/s",
            matters: (writes_per_s > 0.0 && burst_ns > figure("write.p99_ns") * LARGE_CHANGE)
                || subject.busy(Resource::DiskBandwidth) > BUSY,
            measurement: FIO,
        },
        Input {
            given: disk.iops.map(|iops| format!("a limit of {iops} IOPS")),
            default: "no limit on IOPS".to_owned(),
            range: "a limit of 500 IOPS",
            // On a cloud volume, a sync counts as two I/O operations: its data and a block of the
            // file system's journal. The operations for the written bytes are added.
            matters: 2.0 * syncs_per_s + bytes_per_s / BYTES_PER_IO > LOW_IOPS
                && is_large(subject, LOW_IOPS_DELAY_NS),
            measurement: FIO,
        },
    ]
}

/// Whether `change_ns` is more than a quarter of the median write latency. Without writes, the
/// median of all requests is used.
fn is_large(subject: &Subject, change_ns: f64) -> bool {
    let median_ns = subject.median("write.p50_ns").or(subject.median("all.p50_ns"));
    median_ns.is_some_and(|median_ns| change_ns > median_ns * LARGE_CHANGE)
}

/// The configuration of a script whose members have started, and so have accepted their flags.
pub(super) fn config(script: &Script) -> Config {
    // The last statement that sets a flag counts, with its first choice.
    let flags = script.statements().flat_map(Statement::flags);
    let mut flags = Vec::from_iter(flags.map(|it| (setting(&it.name), it.choices[0].clone())));
    flags.reverse();
    Config::of_readable(&flags)
}

/// Returns a warning if the run was too short to include a member's periodic work (backend commits
/// and Raft snapshots), which causes much of the tail latency.
fn short_run_warning(subject: &Subject, script: &Script, choice: &Choice) -> Option<String> {
    let config = config(script);
    let minors = choice.servers().iter().filter_map(|server| Some(server.release?.minor));
    let snapshot_entries = config.snapshot_count_in(minors.min().or(Some(u32::MAX))) as f64;
    let commit_s = config.backend_batch_interval.as_secs_f64();
    let writes = subject.median("write.count")?;
    let seconds = writes / subject.median("write.offered_per_s")?;
    let mut missing = Vec::new();
    // A run of exactly ten intervals must not be called short because of rounding.
    if seconds < 9.9 * commit_s {
        missing.push("ten commits of the database".to_owned());
    }
    if writes < snapshot_entries {
        missing.push(format!("a snapshot (one in {snapshot_entries} writes)"));
    }
    if missing.is_empty() {
        return None;
    }
    let missing = missing.join(" or ");
    Some(format!(
        "A run was too short to include {missing}, so its p99 and its maximum may be too low."
    ))
}

/// Returns a sentence on how the user's disk limits were enforced, if there are any. A simulation
/// gets one only for a limit on IOPS.
fn throttling_note(disk: &DiskModel, choice: &Choice) -> Option<String> {
    if !choice.is_deterministic() {
        let is_limited = disk.iops.is_some() || disk.bandwidth.is_some();
        return is_limited.then(|| "Linux's blk-throttle has limited the disks.".to_owned());
    }
    let how = match disk.throttle.unwrap_or_default() {
        Throttling::Smooth => "smoothly, like cloud volumes",
        Throttling::BlkThrottle => "in slices of 100 ms, like Linux's blk-throttle",
    };
    let requests = counted(disk.sync_requests() as usize, "requests");
    disk.iops.map(|_| {
        format!(
            "Disks are assumed to throttle {how} (`--disk throttle=`). Each sync is assumed to \
             count as {requests} (`requests-per-sync=`)."
        )
    })
}
