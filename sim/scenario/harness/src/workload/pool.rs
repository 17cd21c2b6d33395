//! A workload's keys, and random ranges over them.

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::value::{Parameter, Settings, ValueType};
use detsim_record::{Blob, Range};

use super::parameter;

/// `key` and `range_end` of a request.
pub type Span = (Blob, Blob);

/// The keys of one workload.
#[derive(Clone, Debug, Default)]
pub struct Pool {
    prefix: String,
    keys: u64,
    /// The share of key choices that follow a Zipf distribution.
    zipf_per_10k: u32,
}

/// The parameter of workloads that support hot keys.
pub const ZIPF: Parameter = parameter(
    "zipf",
    ValueType::Percent,
    "0%",
    "share of key choices that follow a Zipf distribution",
);

impl Pool {
    /// A pool of `keys` keys, but at least one. Each is the prefix followed by a number.
    pub fn new(prefix: &str, keys: u64) -> Pool {
        Pool { prefix: prefix.to_owned(), keys: keys.max(1), zipf_per_10k: 0 }
    }

    /// Applies the `zipf=` setting.
    pub fn with_zipf(self, settings: &Settings) -> Pool {
        let zipf = settings.number(ZIPF.name).expect("every parameter is set");
        Pool { zipf_per_10k: zipf as u32, ..self }
    }

    /// The number of keys.
    pub fn size(&self) -> u64 {
        self.keys
    }

    /// A random key.
    pub fn key(&self, stream: &mut Stream) -> Blob {
        let is_by_rank = self.zipf_per_10k > 0 && stream.chance_per_10k(self.zipf_per_10k);
        self.numbered(if is_by_rank { stream.by_rank(self.keys) } else { stream.below(self.keys) })
    }

    /// Draws `count` keys, and returns the distinct ones in the order in which they were drawn.
    pub fn distinct_keys(&self, count: u64, stream: &mut Stream) -> Vec<Blob> {
        let mut keys = Vec::new();
        for _ in 0..count {
            let key = self.key(stream);
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        keys
    }

    /// A key with the prefix that never exists.
    pub fn absent_key(&self) -> Blob {
        Blob::text(&format!("{}-absent", self.prefix))
    }

    /// The range of all keys in the pool.
    pub fn all(&self) -> Span {
        prefix(Blob::text(&self.prefix))
    }

    /// A linearizable read of all keys in the pool.
    pub fn read_all(&self) -> Range {
        let (key, range_end) = self.all();
        Range::between(key, range_end)
    }

    /// A random range, which may be empty or include other workloads' keys.
    pub fn span(&self, stream: &mut Stream) -> Span {
        match stream.below(100) {
            0..10 => (self.key(stream), Blob::default()),
            10..40 => self.all(),
            40..60 => prefix(self.key(stream)),
            // The end may precede the start, which makes the range empty.
            60..85 => (self.key(stream), self.key(stream)),
            85..95 => (self.key(stream), Blob::UNBOUNDED),
            _ => (Blob::UNBOUNDED, Blob::UNBOUNDED),
        }
    }

    /// A random range within the pool's prefix. The numbers of its bounds differ by at most a
    /// quarter of the pool. Keys sort as text, so the range can be much wider if those numbers
    /// differ in length, as from `k10` to `k9`.
    pub fn few(&self, stream: &mut Stream) -> Span {
        let first = stream.below(self.keys);
        let next = first + 1 + stream.below(self.keys.div_ceil(4));
        match stream.below(3) {
            0 => prefix(self.numbered(first)),
            _ => {
                let a = self.numbered(first);
                let b = self.numbered(next);
                if a < b { (a, b) } else { (b, a) }
            }
        }
    }

    fn numbered(&self, number: u64) -> Blob {
        Blob::text(&format!("{}{number}", self.prefix))
    }
}

/// The range of all keys with this prefix.
fn prefix(prefix: Blob) -> Span {
    let end = prefix.prefix_end();
    (prefix, end)
}
