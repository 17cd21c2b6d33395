//! Pairwise testing: chooses alternatives so that each is used before any repeats, and so that each
//! soon occurs together with every alternative of the other choices. A *row* is one set of choices,
//! such as one generated scenario. Independent random choices would need several times as many
//! rows. The method is greedy, as in AETG (Cohen, Dalal, Fredman and Patton, 1997).

use detsim_kernel::seed::{Draw, Stream};

/// Counts which alternatives have occurred together. Callers number all alternatives of all
/// choices, from 0.
pub struct Pairs {
    /// `together[high][low]` counts the rows that have both of these alternatives, where
    /// `low <= high`.
    together: Vec<Vec<u32>>,
    /// The alternatives that the current row has so far.
    row: Vec<usize>,
    /// The choices of [`Pairs::rotate`], in order.
    rotated: Vec<usize>,
    /// Breaks ties.
    stream: Stream,
}

impl Pairs {
    /// Begins a series without any row.
    pub fn new(stream: Stream) -> Pairs {
        Pairs { together: Vec::new(), row: Vec::new(), rotated: Vec::new(), stream }
    }

    /// Ends the current row.
    pub fn next_row(&mut self) {
        self.row.clear();
    }

    /// How many rows have an alternative.
    pub fn count(&self, alternative: usize) -> u32 {
        self.both(alternative, alternative)
    }

    /// Adds one of these alternatives to the current row, and returns it. Each comes with a weight,
    /// its "turns": an alternative with two turns is chosen twice as often as one with a single
    /// turn.
    ///
    /// # Panics
    ///
    /// If `alternatives` is empty, or one of them has zero turns.
    pub fn choose(&mut self, alternatives: &[(usize, u32)]) -> usize {
        let mut shuffled = alternatives.to_vec();
        self.stream.shuffle(&mut shuffled);
        self.add_best(&shuffled)
    }

    /// Like [`Pairs::choose`], but of equally good alternatives it takes the one that has waited
    /// longest. So one that is seldom chosen returns at even intervals.
    ///
    /// # Panics
    ///
    /// As [`Pairs::choose`].
    pub fn rotate(&mut self, alternatives: &[(usize, u32)]) -> usize {
        let mut ordered = alternatives.to_vec();
        self.stream.shuffle(&mut ordered);
        ordered.sort_by_key(|(one, _)| self.rotated.iter().rposition(|chosen| chosen == one));
        let chosen = self.add_best(&ordered);
        self.rotated.push(chosen);
        chosen
    }

    /// Adds the best of these alternatives to the current row. The earlier one wins a tie.
    fn add_best(&mut self, alternatives: &[(usize, u32)]) -> usize {
        // Uses per turn, in thousandths so that the division keeps small differences.
        let usage = |count: u32, turns: u32| count * 1_000 / turns;
        let least = alternatives.iter().map(|&(one, turns)| usage(self.count(one), turns)).min();
        let least = least.expect("there is an alternative");
        // The lowest rank wins. An unused alternative comes first, then one that is within its
        // share, and then the one that repeats the fewest pairs. The last criterion is how often
        // the alternative and its pairs with this row have occurred, per turn.
        let rank = |&(candidate, turns): &(usize, u32)| {
            let count = self.count(candidate);
            let pair_counts = self.row.iter().map(|other| self.both(candidate, *other));
            // To cover a new pair, an alternative may be chosen once more than its weight allows.
            let is_ahead = usage(count.saturating_sub(1), turns) > least;
            let old_pairs = pair_counts.clone().filter(|rows| *rows > 0).count();
            (count > 0, is_ahead, old_pairs, usage(pair_counts.sum::<u32>() + count, turns))
        };
        let (chosen, _) =
            alternatives.iter().copied().min_by_key(rank).expect("there is an alternative");
        self.row.push(chosen);
        for &other in &self.row {
            let low = chosen.min(other);
            let high = chosen.max(other);
            // The triangular table grows until it has a line for `high`.
            self.together.extend((self.together.len()..=high).map(|new| vec![0; new + 1]));
            self.together[high][low] += 1;
        }
        chosen
    }

    /// How many rows have both alternatives.
    fn both(&self, one: usize, other: usize) -> u32 {
        self.together.get(one.max(other)).map_or(0, |counts| counts[one.min(other)])
    }
}
