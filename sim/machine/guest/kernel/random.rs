//! One random stream per kind of choice, so that extra draws of one kind do not change the others.

/// Mixes a word into a hash, with the finalizer of SplitMix64 (Steele, Lea and Flood, 2014).
pub const fn mix(hash: u64, word: u64) -> u64 {
    let mut mixed = hash.rotate_left(21) ^ word;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The kind of choice that a random stream makes.
pub enum Purpose {
    Scheduler = 1,
    Stalls = 2,
    Entropy = 3,
    TicksAtBoot = 4,
}

#[derive(Default)]
pub struct Stream(u64);

impl Stream {
    pub fn new(seed: u64, purpose: Purpose) -> Stream {
        Stream(mix(seed, purpose as u64))
    }

    /// The next output of SplitMix64.
    pub fn word(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(0, self.0)
    }

    /// A number below `n`, or 0 if `n` is 0.
    pub fn below(&mut self, n: u64) -> u64 {
        ((u128::from(self.word()) * u128::from(n)) >> 64) as u64
    }

    pub fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&self.word().to_le_bytes()[..chunk.len()]);
        }
    }
}

/// The randomness that the program gets to see.
#[derive(Default)]
pub struct Entropy {
    pub stream: Stream,
    /// The value of the time stamp counter when the host started.
    pub ticks_at_boot: u64,
}

impl Entropy {
    pub fn new(seed: u64) -> Entropy {
        // The counter has 40 bits, so the host has run for up to 18 minutes at 1 GHz.
        let ticks_at_boot = mix(seed, Purpose::TicksAtBoot as u64) >> 24;
        Entropy { stream: Stream::new(seed, Purpose::Entropy), ticks_at_boot }
    }
}
