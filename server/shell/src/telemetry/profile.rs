//! CPU profiles for `/debug/pprof/profile`, in the format of `go tool pprof`.
#![allow(clippy::disallowed_methods, reason = "a profile takes real time, on a thread of its own")]

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use flate2::Compression;
use flate2::write::GzEncoder;
use pprof::{ProfilerGuardBuilder, Report, Symbol};
use prost::Message;

/// Samples per second of CPU time.
const HERTZ: i32 = 100;

/// Libraries not to sample in: the unwinder uses them and is not reentrant.
const BLOCKLIST: [&str; 4] = ["libc", "libgcc", "pthread", "vdso"];

/// Why there is no profile. The text is the body of the response.
#[derive(Debug, thiserror::Error)]
#[error("Could not enable CPU profiling: {0}\n")]
pub struct ProfileError(String);

/// Profiles the process for `time`. Only one profile can run at once.
///
/// # Errors
///
/// If another profile is running, or the samples cannot be collected or packed.
pub fn take(time: Duration) -> Result<Vec<u8>, ProfileError> {
    let failed = |what: &dyn std::fmt::Display| ProfileError(what.to_string());
    let builder = ProfilerGuardBuilder::default().frequency(HERTZ).blocklist(&BLOCKLIST);
    let guard = builder.build().map_err(|error| failed(&error))?;
    thread::sleep(time);
    let report = guard.report().build().map_err(|error| failed(&error))?;
    pack(&profile(&report)).map_err(|error| failed(&error))
}

fn pack(profile: &Profile) -> io::Result<Vec<u8>> {
    let mut packer = GzEncoder::new(Vec::new(), Compression::default());
    packer.write_all(&profile.encode_to_vec())?;
    packer.finish()
}

/// Assigns ids from 1, in order of first appearance.
struct Numbers<T>(BTreeMap<T, u64>);

impl<T: Ord> Numbers<T> {
    fn of(&mut self, thing: T) -> u64 {
        let next = self.0.len() as u64 + 1;
        *self.0.entry(thing).or_insert(next)
    }

    fn in_order(self) -> Vec<T> {
        let mut all: Vec<(T, u64)> = self.0.into_iter().collect();
        all.sort_by_key(|(_, number)| *number);
        all.into_iter().map(|(thing, _)| thing).collect()
    }
}

fn profile(report: &Report) -> Profile {
    // Functions are keyed by name and file, locations by function and line.
    let mut functions: Numbers<(String, String)> = Numbers(BTreeMap::new());
    let mut locations: Numbers<(u64, i64)> = Numbers(BTreeMap::new());
    let mut stacks: BTreeMap<Vec<u64>, i64> = BTreeMap::new();
    for (frames, count) in &report.data {
        let mut location = |symbol: &Symbol| {
            let function = functions.of((symbol.name(), symbol.filename().into_owned()));
            locations.of((function, symbol.lineno().into()))
        };
        // Omit the profiler's own frames.
        let is_seen = |symbol: &&Symbol| !symbol.name().starts_with("backtrace::");
        let symbols = frames.frames.iter().flatten().filter(is_seen);
        let stack = symbols.map(&mut location).collect();
        *stacks.entry(stack).or_default() += *count as i64;
    }
    let mut strings: Numbers<String> = Numbers(BTreeMap::new());
    // The string table starts with the empty string at index 0.
    let mut text = |text: &str| strings.of(text.to_owned()) as i64 - 1;
    text("");
    let [samples, cpu] = [("samples", "count"), ("cpu", "nanoseconds")]
        .map(|(kind, unit)| ValueType { kind: text(kind), unit: text(unit) });
    let period = 1_000_000_000 / i64::from(HERTZ);
    let functions = (1..).zip(functions.in_order()).map(|(id, (name, file))| {
        let name = text(&name);
        Function { id, name, system_name: name, filename: text(&file) }
    });
    let functions = functions.collect();
    let locations = (1..).zip(locations.in_order());
    let timing = &report.timing;
    let began = timing.start_time.duration_since(UNIX_EPOCH).unwrap_or_default();
    Profile {
        sample_types: vec![samples, cpu],
        samples: stacks
            .into_iter()
            .map(|(locations, count)| Sample { locations, values: vec![count, count * period] })
            .collect(),
        locations: locations
            .map(|(id, (function, line))| Location { id, lines: vec![Line { function, line }] })
            .collect(),
        functions,
        strings: strings.in_order(),
        time_nanos: began.as_nanos() as i64,
        duration_nanos: timing.duration.as_nanos() as i64,
        period_type: Some(cpu),
        period,
    }
}

/// The subset of `perftools.profiles.Profile` that is used.
#[derive(Clone, PartialEq, Message)]
struct Profile {
    #[prost(message, repeated, tag = "1")]
    sample_types: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
    #[prost(message, repeated, tag = "4")]
    locations: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    functions: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    strings: Vec<String>,
    #[prost(int64, tag = "9")]
    time_nanos: i64,
    #[prost(int64, tag = "10")]
    duration_nanos: i64,
    #[prost(message, optional, tag = "11")]
    period_type: Option<ValueType>,
    #[prost(int64, tag = "12")]
    period: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct ValueType {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(int64, tag = "2")]
    unit: i64,
}

/// A stack, innermost function first, and its sample values.
#[derive(Clone, PartialEq, Message)]
struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    locations: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    values: Vec<i64>,
}

#[derive(Clone, PartialEq, Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(message, repeated, tag = "4")]
    lines: Vec<Line>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function: u64,
    #[prost(int64, tag = "2")]
    line: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(int64, tag = "2")]
    name: i64,
    #[prost(int64, tag = "3")]
    system_name: i64,
    #[prost(int64, tag = "4")]
    filename: i64,
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;
    use std::io::Read;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    static IS_OVER: AtomicBool = AtomicBool::new(false);

    #[inline(never)]
    fn keeps_busy() {
        let mut sum = 0_u64;
        while !IS_OVER.load(Ordering::Relaxed) {
            sum = black_box(sum.wrapping_mul(3) + 1);
        }
    }

    #[test]
    fn a_busy_function_appears_in_the_profile() {
        let busy = thread::spawn(keeps_busy);
        let is_named = |packed: &[u8]| {
            let mut bytes = Vec::new();
            flate2::read::GzDecoder::new(packed).read_to_end(&mut bytes).unwrap();
            let profile = Profile::decode(&bytes[..]).unwrap();
            assert_eq!(profile.strings[0], "");
            assert_eq!(profile.strings[profile.period_type.unwrap().kind as usize], "cpu");
            profile.samples.iter().any(|sample| {
                let function = |id: &u64| {
                    let line = profile.locations[*id as usize - 1].lines[0];
                    profile.functions[line.function as usize - 1]
                };
                let name = |id| &profile.strings[function(id).name as usize];
                sample.values[1] > 0 && sample.locations.iter().any(|id| name(id).contains("busy"))
            })
        };
        // On a loaded machine the thread may not be scheduled at once.
        let found = (0..100).any(|_| is_named(&take(Duration::from_millis(100)).unwrap()));
        IS_OVER.store(true, Ordering::Relaxed);
        busy.join().unwrap();
        assert!(found);
    }
}
