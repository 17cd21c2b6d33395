//! A workload's keys, and random ranges over them.

use detsim_kernel::seed::{Draw, Stream};
use detsim_language::value::{Parameter, Settings, ValueType};
use detsim_record::Blob;

use super::generator::prefix_end;

/// `key` and `range_end` of a request.
pub(super) type Span = (Blob, Blob);

/// The forms of a key range.
#[derive(Clone, Copy, Debug)]
enum Form {
    /// A single key.
    One,
    /// All keys with the workload's prefix.
    All,
    /// The keys that have a random key as their prefix.
    Some,
    /// From one key to another, possibly in reverse order.
    Between,
    /// From one key on, including other workloads' keys.
    From,
    /// The whole key space.
    Everything,
}

const FORMS: [(u64, Form); 6] = [
    (10, Form::One),
    (30, Form::All),
    (20, Form::Some),
    (25, Form::Between),
    (10, Form::From),
    (5, Form::Everything),
];

/// The keys.
#[derive(Clone, Debug)]
pub(super) struct Pool {
    prefix: String,
    keys: u64,
    /// The share of key choices that follow a Zipf distribution.
    zipf_per_10k: u32,
}

/// The parameter of workloads that support hot keys.
pub(super) const ZIPF: Parameter = Parameter {
    name: "zipf",
    kind: ValueType::Percent,
    default: "0%",
    meaning: "share of key choices that follow a Zipf distribution",
};

impl Pool {
    /// A pool of `keys` keys, each the prefix followed by a number.
    pub fn new(prefix: &str, keys: u64) -> Pool {
        Pool { prefix: prefix.to_owned(), keys: keys.max(1), zipf_per_10k: 0 }
    }

    /// Applies the `zipf=` setting.
    pub fn chosen(self, settings: &Settings) -> Pool {
        let zipf = settings.number(ZIPF.name).expect("every parameter is set");
        Pool { zipf_per_10k: zipf as u32, ..self }
    }

    /// The number of keys.
    pub fn keys(&self) -> u64 {
        self.keys
    }

    /// A random key.
    pub fn key(&self, stream: &mut Stream) -> Blob {
        let is_by_rank = self.zipf_per_10k > 0 && stream.chance_per_10k(self.zipf_per_10k);
        self.numbered(match is_by_rank {
            true => stream.by_rank(self.keys),
            false => stream.below(self.keys),
        })
    }

    /// A key with the prefix that never exists.
    pub fn absent_key(&self) -> Blob {
        Blob::text(&format!("{}-absent", self.prefix))
    }

    /// The range of all keys in the pool.
    pub fn all(&self) -> Span {
        prefix(Blob::text(&self.prefix))
    }

    /// A random range, which may be empty or include other workloads' keys.
    pub fn span(&self, stream: &mut Stream) -> Span {
        match stream.weigh(&FORMS) {
            Form::One => (self.key(stream), Blob::default()),
            Form::All => self.all(),
            Form::Some => prefix(self.key(stream)),
            Form::Between => (self.key(stream), self.key(stream)),
            Form::From => (self.key(stream), Blob::text("\0")),
            Form::Everything => (Blob::text("\0"), Blob::text("\0")),
        }
    }

    /// A random range of up to about a quarter of the pool, without other workloads' keys.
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

fn prefix(prefix: Blob) -> Span {
    let end = prefix_end(&prefix);
    (prefix, end)
}
