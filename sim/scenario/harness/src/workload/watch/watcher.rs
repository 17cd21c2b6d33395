//! A watcher opens one watch after another, with every option. It tracks the last fully delivered
//! revision, so that the next watch can resume exactly there.

use std::time::Duration;

use detsim_kernel::seed::{Draw, Stream};
use detsim_record::{Blob, Call, Outcome, Watch, WatchMessage};

use crate::workload::pool::Pool;

/// The maximum distance of a start revision from the newest one seen, in either direction.
const OFFSET_MAX: u64 = 100;

/// The number of shared streams per member.
const SHARED_STREAMS: u64 = 2;

/// The stream number with which a watch gets a gRPC stream of its own.
const OWN_STREAM: u32 = 0;

/// The shared stream that slow watches may also use.
const MIXED_STREAM: u32 = 1;

/// The stream shared only by slow watches.
const SLOW_STREAM: u32 = SHARED_STREAMS as u32 + 1;

/// Settings shared by all watchers.
pub struct WatcherConfig {
    /// How long a watch is open.
    pub open: (Duration, Duration),
    /// The read rate of a slow watch.
    pub slow_bytes_per_s: u64,
    /// The share of new watches that start at revision 1.
    pub whole_per_10k: u64,
    /// The share of deliberately invalid watches.
    pub invalid_per_10k: u32,
    /// The share of fast watches on a shared stream.
    pub shared_per_10k: u32,
    /// The share of slow watches on `SLOW_STREAM`.
    pub slow_shared_per_10k: u32,
    /// The share of the remaining slow watches on `MIXED_STREAM`.
    pub slow_beside_per_10k: u32,
    /// The share of watches that require a leader.
    pub require_leader_per_10k: u32,
    /// Whether watches never set `prev_kv`.
    pub avoids_previous: bool,
    /// Whether watches never request a progress notification.
    pub avoids_progress_requests: bool,
    /// Whether watches never start at a negative revision.
    pub avoids_negative_revision: bool,
}

/// Where a watch starts.
#[derive(Clone, Copy)]
enum Start {
    /// Where the previous watch ended, with the same options.
    Resumed,
    /// With the next change.
    Now,
    /// Around the newest revision that the slot saw.
    Around,
    /// At revision 1.
    Beginning,
}

/// The weights of the starts other than `Beginning`.
const STARTS: [(u64, Start); 3] = [(30, Start::Resumed), (25, Start::Now), (40, Start::Around)];

/// The weights of all starts. `Beginning` gets `whole_per_10k`, and the others divide the rest of
/// 10,000 among them. Their weights are rounded down to whole percent, so `Beginning` can be drawn
/// slightly more often than its share. Another rounding would change how recorded plans replay.
fn starts(whole_per_10k: u64) -> [(u64, Start); 4] {
    let all: u64 = STARTS.iter().map(|(weight, _)| weight).sum();
    let left = 10_000_u64.saturating_sub(whole_per_10k);
    let round_down = |per_10k: u64| per_10k - per_10k % 100;
    let [resumed, now, around] =
        STARTS.map(|(weight, start)| (round_down(weight * left / all), start));
    [resumed, now, around, (whole_per_10k, Start::Beginning)]
}

/// A slot that watches.
#[derive(Default)]
pub struct Watcher {
    /// Whether the slot has a watch that has not ended.
    pub is_open: bool,
    /// The newest revision seen.
    newest: i64,
    /// The last watch request.
    last: Watch,
    /// The last watch's newest fully delivered revision, once known.
    delivered: Option<i64>,
    /// The compact revision, if a compaction cancelled the last watch.
    compacted: Option<i64>,
    /// Whether the last watch was deliberately invalid.
    is_invalid: bool,
    /// Whether the last watch failed, so that the next one resumes it.
    is_broken: bool,
}

impl Watcher {
    /// Chooses the next watch, and notes that it is open.
    pub fn call(&mut self, pool: &Pool, config: &WatcherConfig, stream: &mut Stream) -> Call {
        let watch = self.choose(pool, config, stream);
        self.is_open = true;
        // Nothing before the start revision is due. Without one, the server's first message says
        // where the watch begins.
        self.delivered = (watch.start_revision > 0).then(|| watch.start_revision - 1);
        self.last = watch.clone();
        Call::Watch(watch)
    }

    /// Notes that the watch has ended.
    pub fn ended(&mut self, outcome: &Outcome) {
        self.is_open = false;
        // An invalid watch is not resumed, because it would fail again.
        self.is_broken = !outcome.is_ok() && !self.is_invalid;
    }

    /// Processes a watch message.
    pub fn watched(&mut self, message: &WatchMessage) {
        self.newest = self.newest.max(message.revision);
        if message.canceled {
            self.compacted = (message.compact_revision > 0).then_some(message.compact_revision);
            return;
        }
        // A progress notification says that all events up to its revision were delivered. A watch
        // without a start revision begins after the revision at which it was created.
        if message.progress || (message.created && self.last.start_revision == 0) {
            self.delivered = self.delivered.max(Some(message.revision));
        }
        if let Some(event) = message.events.last() {
            // A fragment may end in the middle of a revision.
            let revision = event.kv.mod_revision;
            self.newest = self.newest.max(revision);
            let complete = if message.fragment { revision - 1 } else { revision };
            self.delivered = self.delivered.max(Some(complete));
        }
    }

    /// Continues the last watch if a compaction or a failure has ended it, and otherwise draws one.
    fn choose(&mut self, pool: &Pool, config: &WatcherConfig, stream: &mut Stream) -> Watch {
        if let Some(start_revision) = self.compacted.take() {
            return Watch { start_revision, ..self.last.clone() };
        }
        if self.is_broken {
            return self.resumed();
        }
        self.is_invalid = stream.chance_per_10k(config.invalid_per_10k);
        if self.is_invalid {
            let shared = stream.chance_per_10k(config.shared_per_10k);
            let number = stream.within(1..=SHARED_STREAMS) as u32;
            // Some invalid watches share a stream, to test that they do not affect the valid
            // watches on it.
            return Watch {
                stream: if shared { number } else { OWN_STREAM },
                ..invalid(pool, config, stream)
            };
        }
        let newest = self.newest.max(1);
        let start_revision = match stream.weigh(&starts(config.whole_per_10k)) {
            Start::Resumed if self.delivered.is_some() => return self.resumed(),
            Start::Resumed | Start::Now => 0,
            Start::Around => {
                let offset = stream.within(0..=2 * OFFSET_MAX) as i64 - OFFSET_MAX as i64;
                (newest + offset).max(1)
            }
            Start::Beginning => 1,
        };
        Watch { start_revision, ..random_watch(pool, config, stream) }
    }

    /// The last watch again, from after its last delivered revision if that is known, or from now.
    fn resumed(&self) -> Watch {
        let start_revision = self.delivered.map_or(0, |revision| revision + 1);
        Watch { start_revision, ..self.last.clone() }
    }
}

/// A watch with random keys and options, and no start revision. Avoided options are drawn too, so
/// that `avoid=` changes no other choice.
fn random_watch(pool: &Pool, config: &WatcherConfig, stream: &mut Stream) -> Watch {
    let (key, range_end) = match stream.below(10) {
        0..3 => (pool.key(stream), Blob::default()),
        3 => (Blob::UNBOUNDED, Blob::UNBOUNDED),
        4..7 => pool.all(),
        _ => valid_span(pool, stream),
    };
    let progress_notify = stream.one_in(3);
    let prev_kv = stream.one_in(2);
    let fragment = stream.one_in(4);
    let no_put = stream.one_in(12);
    let no_delete = stream.one_in(12);
    let requests_progress = stream.one_in(2);
    let is_slow = stream.one_in(6);
    let request_progress_ms = if requests_progress { stream.within(50..=500) } else { 0 };
    let drain_bytes_per_s = if is_slow { config.slow_bytes_per_s } else { 0 };
    let require_leader = stream.chance_per_10k(config.require_leader_per_10k);
    // A slow reader delays the other watches on its gRPC stream.
    let watch_stream = if is_slow && stream.chance_per_10k(config.slow_shared_per_10k) {
        SLOW_STREAM
    } else if is_slow && stream.chance_per_10k(config.slow_beside_per_10k) {
        MIXED_STREAM
    } else if !is_slow && stream.chance_per_10k(config.shared_per_10k) {
        stream.within(1..=SHARED_STREAMS) as u32
    } else {
        OWN_STREAM
    };
    Watch {
        key,
        range_end,
        start_revision: 0,
        progress_notify,
        no_put,
        no_delete,
        prev_kv: prev_kv && !config.avoids_previous,
        fragment,
        request_progress_ms: if config.avoids_progress_requests { 0 } else { request_progress_ms },
        drain_bytes_per_s,
        stream: watch_stream,
        require_leader,
    }
}

/// A random range that is valid for a watch. An empty range becomes a single key, or is reversed.
fn valid_span(pool: &Pool, stream: &mut Stream) -> (Blob, Blob) {
    let (key, range_end) = pool.span(stream);
    if range_end.is_empty() || range_end == Blob::UNBOUNDED || key < range_end {
        (key, range_end)
    } else if key == range_end {
        (key, Blob::default())
    } else {
        (range_end, key)
    }
}

/// A watch that the server must cancel on creation.
fn invalid(pool: &Pool, config: &WatcherConfig, stream: &mut Stream) -> Watch {
    let (start, end) = pool.all();
    if stream.one_in(2) || config.avoids_negative_revision {
        Watch { key: end, range_end: start, ..Watch::default() }
    } else {
        Watch { key: start, range_end: end, start_revision: -1, ..Watch::default() }
    }
}
