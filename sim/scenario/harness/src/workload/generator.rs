//! Generates unique values and lease IDs, so that checkers can trace each to the request that wrote
//! it. Both depend on the workload's key prefix, which keeps workloads apart. Two generators
//! with the same prefix and slot number produce the same sequence.

use detsim_language::value::{Parameter, Settings, ValueType};
use detsim_record::Blob;

use super::parameter;

/// The size of the range of lease IDs that each prefix has.
const LEASES_PER_PREFIX: i64 = 1_000_000_000_000;
/// The number of such ranges, among which a hash of the prefix chooses. Two prefixes can get the
/// same range, which is unlikely with the few workloads of one run.
const PREFIX_RANGES: i64 = 9_000;
/// The size of the range of lease IDs that each slot has.
const LEASES_PER_SLOT: i64 = 1_000_000;

/// This parameter bounds a run's memory. Logs, databases, buffers and the history together hold
/// about twenty copies of each value.
pub const PADDING: Parameter = parameter(
    "padding",
    ValueType::Size,
    "0",
    "total bytes for padding values, split among the clients; after using its share, a client \
     writes short values. 0 means no limit",
);

/// The parameter of workloads whose values all have one size.
pub const SIZE: Parameter =
    parameter("size", ValueType::Size, "", "value size in bytes; by default, a few bytes");

/// Generates one slot's unique values and lease ids.
#[derive(Clone, Debug, Default)]
pub struct ValueGenerator {
    name: String,
    values: u64,
    next_lease: i64,
    /// What is left of this slot's share of `PADDING`.
    padding_bytes: usize,
}

impl ValueGenerator {
    /// The generator for a slot of the workload with this prefix.
    pub fn new(prefix: &str, slot: usize) -> ValueGenerator {
        let hash =
            prefix.bytes().fold(0, |hash, byte| (hash * 31 + i64::from(byte)) % PREFIX_RANGES);
        let next_lease = (hash + 1) * LEASES_PER_PREFIX + slot as i64 * LEASES_PER_SLOT + 1;
        let name = format!("{prefix}c{slot}");
        ValueGenerator { name, values: 0, next_lease, padding_bytes: usize::MAX }
    }

    /// Limits the generator's padding to an equal share of `PADDING` among `slots` slots.
    pub fn padded(self, settings: &Settings, slots: usize) -> ValueGenerator {
        match settings.number(PADDING.name).expect("every parameter is set") {
            0 => self,
            bytes => ValueGenerator { padding_bytes: bytes as usize / slots, ..self },
        }
    }

    /// A fresh value of at least `bytes` bytes, or a short one if too little padding is left.
    pub fn value(&mut self, bytes: usize) -> Blob {
        self.values += 1;
        let name = format!("{}-{}", self.name, self.values);
        let wanted = bytes.saturating_sub(name.len());
        let padding = if wanted <= self.padding_bytes { wanted } else { 0 };
        self.padding_bytes -= padding;
        let mut value = vec![b'.'; name.len() + padding];
        value[..name.len()].copy_from_slice(name.as_bytes());
        Blob(value.into())
    }

    /// A fresh lease id.
    pub fn lease(&mut self) -> i64 {
        self.next_lease += 1;
        self.next_lease - 1
    }
}

#[cfg(test)]
mod tests {
    use detsim_language::value::Value;

    use super::*;

    #[test]
    fn values_and_leases_never_repeat_and_values_have_their_size() {
        let mut authors = [
            ValueGenerator::new("m", 1),
            ValueGenerator::new("m", 11),
            ValueGenerator::new("w", 1),
        ];
        let mut drawn = Vec::new();
        for generator in &mut authors {
            for bytes in [0, 40] {
                drawn.push((generator.value(bytes), generator.lease()));
            }
        }
        assert_eq!(drawn[0].0, Blob::text("mc1-1"));
        assert_eq!(drawn[1].0.0.len(), 40);
        assert_eq!(ValueGenerator::new("m", 1).value(65_536).0.len(), 65_536);
        let mut values: Vec<_> = drawn.iter().map(|(value, _)| value).collect();
        let mut leases: Vec<_> = drawn.iter().map(|(_, lease)| lease).collect();
        values.sort_unstable();
        values.dedup();
        leases.sort_unstable();
        leases.dedup();
        assert_eq!((values.len(), leases.len()), (6, 6));
    }

    #[test]
    fn values_are_short_once_a_share_of_the_padding_is_spent() {
        let settings = Settings::of([("padding", Value::Size(400))]);
        let mut generator = ValueGenerator::new("m", 1).padded(&settings, 2);
        assert_eq!([100, 100, 100, 15].map(|it| generator.value(it).0.len()), [100, 100, 5, 15]);
    }
}
