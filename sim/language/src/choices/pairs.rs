//! Makes a series of choices so that each alternative comes up before any repeats, and soon meets
//! each alternative of every other choice. Independent draws need several times as many rows for
//! that. The method is greedy, as in AETG (Cohen, Dalal, Fredman and Patton, 1997).

use detsim_kernel::seed::{Draw, Stream};

/// The rows that were chosen so far. Callers number all alternatives of all choices, from 0.
pub struct Pairs {
    /// How many rows have both of two alternatives. It grows as needed.
    met: Vec<Vec<u32>>,
    row: Vec<usize>,
    /// Breaks ties.
    stream: Stream,
}

impl Pairs {
    /// No row yet.
    pub fn new(stream: Stream) -> Pairs {
        Pairs { met: Vec::new(), row: Vec::new(), stream }
    }

    /// Ends the current row.
    pub fn next_row(&mut self) {
        self.row.clear();
    }

    /// How many rows have an alternative.
    pub fn count(&self, alternative: usize) -> u32 {
        self.both(alternative, alternative)
    }

    /// Adds one of some alternatives to the current row, and returns it. Each comes with its turns:
    /// how often it is chosen while one with a single turn is chosen once.
    ///
    /// # Panics
    ///
    /// If there is none, or one has no turn.
    pub fn choose(&mut self, alternatives: &[(usize, u32)]) -> usize {
        let mut shuffled = alternatives.to_vec();
        self.stream.shuffle(&mut shuffled);
        let level = |count: u32, turns: u32| count * 1_000 / turns;
        let least = alternatives.iter().map(|&(it, turns)| level(self.count(it), turns)).min();
        let rank = |&(it, turns): &(usize, u32)| {
            let count = self.count(it);
            let known = self.row.iter().map(|other| self.both(it, *other));
            // For the sake of a new pair, an alternative may get one draw ahead of its share.
            let is_ahead = Some(level(count.saturating_sub(1), turns)) > least;
            let old_pairs = known.clone().filter(|it| *it > 0).count();
            (count > 0, is_ahead, old_pairs, level(known.sum::<u32>() + count, turns))
        };
        let (chosen, _) = shuffled.into_iter().min_by_key(rank).expect("there is an alternative");
        self.row.push(chosen);
        for &other in &self.row {
            let low = chosen.min(other);
            let high = chosen.max(other);
            self.met.extend((self.met.len()..=high).map(|it| vec![0; it + 1]));
            self.met[high][low] += 1;
        }
        chosen
    }

    fn both(&self, one: usize, other: usize) -> u32 {
        self.met.get(one.max(other)).map_or(0, |it| it[one.min(other)])
    }
}
