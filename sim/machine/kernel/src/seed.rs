//! Derives all of a run's randomness from one seed. Each part of the simulation has its own named
//! random stream, so extra draws in one part do not affect another. Sampling uses only integers.
//!
//! A stream's values depend only on the seed, the stream's name and the order of its draws. They
//! are the same on every platform.
//!
//! To *branch* is to reseed some streams in the middle of a run, with [`Streams::branch`]. Runs
//! that branch with different numbers are the same up to that point, and then diverge.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Infallible, Rng, SeedableRng, TryRng};

/// A category of random decisions that can be reseeded independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RandomSource {
    /// Message latency and loss.
    Network,
    /// Disk latency, and which writes survive a power loss.
    Disk,
    /// Election timeouts, processing times, and the random numbers of programs.
    Clocks,
    /// Client requests and their timing.
    Workload,
    /// Faults and their timing.
    Faults,
}

impl RandomSource {
    /// All sources, as scripts name them.
    pub const ALL: [(&'static str, RandomSource); 5] = [
        ("network", RandomSource::Network),
        ("disk", RandomSource::Disk),
        ("clocks", RandomSource::Clocks),
        ("workload", RandomSource::Workload),
        ("faults", RandomSource::Faults),
    ];

    /// The source of the named stream; `None` for any other name. Such a stream is never reseeded,
    /// which suits those that configure a run before it starts.
    fn of(name: &str) -> Option<RandomSource> {
        Some(match name.split('/').next()? {
            "network" => RandomSource::Network,
            "disk" => RandomSource::Disk,
            "member" | "app" | "scheduler" => RandomSource::Clocks,
            "workload" => RandomSource::Workload,
            "nemesis" | "targets" => RandomSource::Faults,
            _ => return None,
        })
    }
}

/// The current branch of each source; 0 before the first. A run is single-threaded: the atomics are
/// needed only because the type of its disks may cross threads.
#[derive(Debug, Default)]
struct Branches([AtomicU64; RandomSource::ALL.len()]);

impl Branches {
    fn of(&self, source: RandomSource) -> u64 {
        self.0[source as usize].load(Ordering::Relaxed)
    }
}

/// The random streams of one seed. Reseeding with `branch` affects all clones.
#[derive(Clone, Debug)]
pub struct Streams {
    seed: u64,
    branches: Arc<Branches>,
}

impl Streams {
    /// The streams of `seed`.
    pub fn new(seed: u64) -> Streams {
        Streams { seed, branches: Arc::default() }
    }

    /// The stream of this name, from its beginning. Names are paths: `network`,
    /// `disk/n1`, `workload/0/client/3`. The first part determines the stream's [`RandomSource`].
    pub fn stream(&self, name: &str) -> Stream {
        // The key consists of a fixed tag, the seed, and the hash of the name.
        let mut root = [0; 32];
        root[..8].copy_from_slice(b"detsim/1");
        root[8..16].copy_from_slice(&self.seed.to_le_bytes());
        root[16..].copy_from_slice(&fnv_128(name.as_bytes()).to_le_bytes());
        let branches = Arc::clone(&self.branches);
        Stream::new(root, RandomSource::of(name).map(|source| (branches, source)))
    }

    /// Reseeds all streams of these sources, including existing ones. The new sequences depend on
    /// `number` and on all earlier branch numbers.
    pub fn branch(&self, number: u64, sources: &[RandomSource]) {
        for source in sources {
            let path = [self.branches.of(*source).to_le_bytes(), number.to_le_bytes()].concat();
            // Zero means that the source has never branched.
            let next = (fnv_128(&path) as u64).max(1);
            self.branches.0[*source as usize].store(next, Ordering::Relaxed);
        }
    }
}

/// A stream of random numbers.
#[derive(Clone, Debug)]
pub struct Stream {
    rng: ChaCha8Rng,
    /// The stream's ChaCha key before any branch.
    root: [u8; 32],
    /// The branch for which `rng` is seeded.
    branch: u64,
    /// The run's current branches, and this stream's source.
    source: Option<(Arc<Branches>, RandomSource)>,
}

impl Stream {
    fn new(root: [u8; 32], source: Option<(Arc<Branches>, RandomSource)>) -> Stream {
        Stream { rng: ChaCha8Rng::from_seed(root), root, branch: 0, source }
    }

    /// Derives an independent stream of the same source. This draws its key from `self`.
    pub fn split(&mut self) -> Stream {
        let mut root = [0; 32];
        self.fill_bytes(&mut root);
        Stream::new(root, self.source.clone())
    }

    /// A sibling stream: the same key with another ChaCha stream number. Siblings with different
    /// numbers stay independent of each other after a branch.
    ///
    /// # Panics
    ///
    /// If `number` is 0, which is the number of an original stream.
    pub fn sibling(&self, number: u64) -> Stream {
        assert!(number != 0, "a sibling would repeat the original stream");
        let mut other = self.clone();
        other.rng.set_stream(number);
        other
    }

    /// Reseeds the stream if its source has branched. Every draw calls this first.
    fn follow_branch(&mut self) {
        let Some((branches, source)) = &self.source else { return };
        let branch = branches.of(*source);
        if branch != self.branch {
            self.branch = branch;
            let mut key = self.root;
            for (byte, other) in key.iter_mut().zip(branch.to_le_bytes()) {
                *byte ^= other;
            }
            let sibling = self.rng.get_stream();
            self.rng = ChaCha8Rng::from_seed(key);
            self.rng.set_stream(sibling);
        }
    }
}

impl TryRng for Stream {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        self.follow_branch();
        self.rng.try_next_u32()
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        self.follow_branch();
        self.rng.try_next_u64()
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        self.follow_branch();
        self.rng.try_fill_bytes(bytes)
    }
}

/// FNV-1a with 128 bits. The two constants are the standard's offset basis and prime.
fn fnv_128(bytes: &[u8]) -> u128 {
    bytes.iter().fold(0x6c62_272e_07bb_0142_62b8_2175_6295_c58d, |hash: u128, &byte| {
        (hash ^ u128::from(byte)).wrapping_mul(0x0000_0000_0100_0000_0000_0000_0000_013b)
    })
}

/// Integer sampling from any stream. Every method except `shuffle`, `with_tail` and `by_rank` takes
/// exactly one `u64` from the stream, so that draws can be counted.
///
/// A method panics if it has nothing to choose from: `n` is 0, a range or a slice is empty, or all
/// weights are 0. Only `shuffle` accepts an empty slice.
pub trait Draw: Rng {
    /// Uniform in `0..n`.
    fn below(&mut self, n: u64) -> u64 {
        assert!(n > 0, "a draw from nothing");
        ((u128::from(self.next_u64()) * u128::from(n)) >> 64) as u64
    }

    /// Uniform within the range, both ends included.
    fn within(&mut self, range: RangeInclusive<u64>) -> u64 {
        let (low, high) = range.into_inner();
        assert!(low <= high, "a draw from an empty range");
        match (high - low).checked_add(1) {
            Some(n) => low + self.below(n),
            None => self.next_u64(),
        }
    }

    /// Uniform in nanoseconds, both ends included.
    fn duration(&mut self, low: Duration, high: Duration) -> Duration {
        Duration::from_nanos(self.within(low.as_nanos() as u64..=high.as_nanos() as u64))
    }

    /// True with probability `rate` / 10,000.
    fn chance_per_10k(&mut self, rate: u32) -> bool {
        self.below(10_000) < u64::from(rate)
    }

    /// True with probability 1 / `n`.
    fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// Doubles `ns` repeatedly, each time with probability `per_10k` / 10,000: a heavy tail.
    /// A duration of a second or more is not doubled, because work in flight at a heal must finish
    /// in time for recovery.
    fn with_tail(&mut self, mut ns: u64, per_10k: u32) -> u64 {
        const DOUBLES_BELOW_NS: u64 = 1_000_000_000;
        while per_10k > 0 && (1..DOUBLES_BELOW_NS).contains(&ns) && self.chance_per_10k(per_10k) {
            ns *= 2;
        }
        ns
    }

    /// An integer approximation of Zipf's distribution over `0..n`: the buckets of 1, 2, 4, … ranks
    /// are equally likely.
    fn by_rank(&mut self, n: u64) -> u64 {
        let doublings = u64::from(u64::BITS - n.leading_zeros());
        let doubling = self.below(doublings);
        let first: u64 = (1 << doubling) - 1;
        let end = (2 * first + 1).min(n);
        first + self.below(end - first)
    }

    /// A uniform choice.
    fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.below(from.len() as u64) as usize]
    }

    /// A weighted choice.
    fn weigh<'a, T>(&mut self, from: &'a [(u64, T)]) -> &'a T {
        let mut at = self.below(from.iter().map(|(weight, _)| weight).sum());
        for (weight, item) in from {
            if at < *weight {
                return item;
            }
            at -= weight;
        }
        unreachable!("a draw is below the sum of the weights")
    }

    /// A uniform random permutation.
    fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            let other = self.below(last as u64 + 1) as usize;
            items.swap(last, other);
        }
    }
}

impl<R: Rng + ?Sized> Draw for R {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zipf_favours_low_ranks_and_reaches_all() {
        let mut stream = Streams::new(1).stream("ranks");
        let mut counts = [0_u32; 100];
        (0..70_000).for_each(|_| counts[stream.by_rank(100) as usize] += 1);
        // Seven doublings: 1, 2, 4, … ranks with 10,000 draws each.
        assert!((9_500..10_500).contains(&counts[0]) && (4_500..5_500).contains(&counts[2]));
        assert!(counts.iter().all(|count| *count > 50), "{counts:?}");
        assert_eq!(stream.by_rank(1), 0);
    }

    #[test]
    fn zipf_reaches_the_last_bucket_of_the_largest_range() {
        let mut stream = Streams::new(1).stream("ranks");
        assert!((0..10_000).any(|_| stream.by_rank(u64::MAX) > u64::MAX / 2));
    }

    #[test]
    fn streams_differ_by_seed_and_by_name_and_repeat() {
        let first = |seed, name| Streams::new(seed).stream(name).next_u64();
        assert_eq!(first(7, "network"), first(7, "network"));
        assert_ne!(first(7, "network"), first(8, "network"));
        assert_ne!(first(7, "network"), first(7, "disk"));
    }

    #[test]
    fn a_branch_reseeds_only_its_sources() {
        let streams = Streams::new(7);
        let names = ["network/0>1", "disk/n1", "flag/pre-vote"];
        let mut begun = names.map(|name| streams.stream(name));
        let mut untouched = names.map(|name| Streams::new(7).stream(name));
        let mut same = || {
            let next = |stream: &mut Stream| stream.next_u64();
            begun
                .each_mut()
                .map(next)
                .iter()
                .zip(untouched.each_mut().map(next))
                .map(|(one, other)| *one == other)
                .collect::<Vec<bool>>()
        };
        assert_eq!(same(), [true, true, true]);
        streams.branch(1, &[RandomSource::Network]);
        assert_eq!(same(), [false, true, true]);
        streams.branch(1, &RandomSource::ALL.map(|(_, source)| source));
        assert_eq!(same(), [false, false, true]);
    }

    #[test]
    fn a_branch_depends_on_all_earlier_branch_numbers() {
        let first = |numbers: &[u64]| {
            let streams = Streams::new(7);
            let mut begun = streams.stream("network");
            let mut split = begun.split();
            numbers.iter().for_each(|number| streams.branch(*number, &[RandomSource::Network]));
            let later = streams.stream("network").next_u64();
            assert_eq!(begun.next_u64(), later, "streams begin anew");
            (later, split.next_u64())
        };
        let paths: [&[u64]; 5] = [&[0], &[1], &[1, 2], &[2, 1], &[2]];
        let drawn: std::collections::BTreeSet<_> = paths.iter().map(|path| first(path)).collect();
        assert_eq!(drawn.len(), paths.len());
        assert_eq!(first(&[1, 2]), first(&[1, 2]));
    }

    #[test]
    fn siblings_still_differ_after_a_branch() {
        let streams = Streams::new(7);
        let stream = streams.stream("disk");
        let [mut first, mut second] = [1, 2].map(|number| stream.sibling(number));
        streams.branch(1, &[RandomSource::Disk]);
        assert_ne!(first.next_u64(), second.next_u64());
    }

    #[test]
    fn stream_values_are_pinned() {
        let mut stream = Streams::new(1).stream("network");
        let drawn: Vec<u64> = (0..4).map(|_| stream.below(1000)).collect();
        assert_eq!(drawn, [206, 366, 348, 853]);
    }

    #[test]
    fn draws_stay_within_their_range() {
        let mut stream = Streams::new(3).stream("draws");
        let mut seen = [false; 3];
        for _ in 0..100 {
            seen[(stream.within(5..=7) - 5) as usize] = true;
        }
        assert_eq!(seen, [true; 3]);
        assert!((0..100).all(|_| !stream.chance_per_10k(0)));
        assert!((0..100).all(|_| stream.chance_per_10k(10_000)));
    }

    #[test]
    fn weights_decide_how_often_something_is_drawn() {
        let mut stream = Streams::new(5).stream("weights");
        let mut counts = [0; 3];
        for _ in 0..1000 {
            counts[*stream.weigh(&[(1, 0), (0, 1), (3, 2)])] += 1;
        }
        assert_eq!(counts[1], 0);
        assert!((200..300).contains(&counts[0]), "{counts:?}");
    }

    #[test]
    fn shuffle_keeps_every_item() {
        let mut items = [1, 2, 3, 4, 5];
        Streams::new(9).stream("order").shuffle(&mut items);
        items.sort_unstable();
        assert_eq!(items, [1, 2, 3, 4, 5]);
    }
}
