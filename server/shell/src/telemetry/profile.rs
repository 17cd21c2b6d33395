//! CPU profiles for `/debug/pprof/profile`, in the format of `go tool pprof`.
#![allow(clippy::disallowed_methods, reason = "a profile takes real time, on a thread of its own")]

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use flate2::Compression;
use flate2::write::GzEncoder;
use pprof::{ProfilerGuardBuilder, Report};
use prost::Message;

/// Samples per second of CPU time.
const HERTZ: i32 = 100;

/// Libraries not to sample in: the unwinder uses them and is not reentrant.
const BLOCKLIST: [&str; 4] = ["libc", "libgcc", "pthread", "vdso"];

/// Why there is no profile. The text is the only line of the response.
#[derive(Debug, thiserror::Error)]
#[error("Could not enable CPU profiling: {0}")]
pub struct ProfileError(String);

/// Profiles the process, and blocks for `time` meanwhile. Only one profile can run at once.
///
/// # Errors
///
/// If another profile is running, or the samples cannot be collected or compressed.
pub fn take(time: Duration) -> Result<Vec<u8>, ProfileError> {
    let failed = |what: &dyn std::fmt::Display| ProfileError(what.to_string());
    let builder = ProfilerGuardBuilder::default().frequency(HERTZ).blocklist(&BLOCKLIST);
    let guard = builder.build().map_err(|error| failed(&error))?;
    thread::sleep(time);
    let report = guard.report().build().map_err(|error| failed(&error))?;
    compress(&build_profile(&report)).map_err(|error| failed(&error))
}

fn compress(profile: &Profile) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(&profile.encode_to_vec())?;
    encoder.finish()
}

/// Assigns ids from 1, in order of first appearance.
#[derive(Default)]
struct Interner<T>(BTreeMap<T, u64>);

impl<T: Ord> Interner<T> {
    fn intern(&mut self, value: T) -> u64 {
        let next = self.0.len() as u64 + 1;
        *self.0.entry(value).or_insert(next)
    }

    /// The values by their ids.
    fn into_map(self) -> BTreeMap<u64, T> {
        self.0.into_iter().map(|(value, id)| (id, value)).collect()
    }
}

impl Interner<String> {
    /// Interns a text and returns its index in the string table, which counts from 0.
    fn index(&mut self, text: &str) -> i64 {
        self.intern(text.to_owned()) as i64 - 1
    }
}

fn build_profile(report: &Report) -> Profile {
    let mut strings = Interner::<String>::default();
    // The format requires the empty string at index 0.
    strings.index("");
    let count_type = ValueType { kind: strings.index("samples"), unit: strings.index("count") };
    let cpu_type = ValueType { kind: strings.index("cpu"), unit: strings.index("nanoseconds") };
    let period = 1_000_000_000 / i64::from(HERTZ);

    let mut functions = Interner::default();
    let mut lines = Interner::default();
    let mut stacks: BTreeMap<Vec<u64>, i64> = BTreeMap::new();
    for (frames, count) in &report.data {
        let mut stack = Vec::new();
        for symbol in frames.frames.iter().flatten() {
            // The profiler's own frames are left out.
            if symbol.name().starts_with("backtrace::") {
                continue;
            }
            let name = strings.index(&symbol.name());
            let filename = strings.index(&symbol.filename());
            let function = functions.intern((name, filename));
            stack.push(lines.intern(Line { function, line: symbol.lineno().into() }));
        }
        *stacks.entry(stack).or_default() += *count as i64;
    }

    let sample = |(locations, count)| Sample { locations, values: vec![count, count * period] };
    let location = |(id, line)| Location { id, lines: vec![line] };
    let function = |(id, (name, filename))| Function { id, name, system_name: name, filename };
    // If the clock is before 1970, the time is 0, which the format reads as unknown.
    let began = report.timing.start_time.duration_since(UNIX_EPOCH).unwrap_or_default();
    Profile {
        sample_types: vec![count_type, cpu_type],
        samples: stacks.into_iter().map(sample).collect(),
        locations: lines.into_map().into_iter().map(location).collect(),
        functions: functions.into_map().into_iter().map(function).collect(),
        strings: strings.into_map().into_values().collect(),
        time_nanos: began.as_nanos() as i64,
        duration_nanos: report.timing.duration.as_nanos() as i64,
        period_type: Some(cpu_type),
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

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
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
