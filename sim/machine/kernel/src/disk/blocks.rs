//! The blocks of a file that have space on the disk. A write or `fallocate` gives a block space,
//! and a truncation or a punched hole takes it away. Only a full disk shows the difference.

use std::ops::Range;

/// The unit in which space is allocated: the default of ext4 and XFS.
pub(super) const BLOCK: u64 = 4096;

/// The numbers of the blocks that contain any of these bytes.
pub(super) fn touched(bytes: Range<u64>) -> Range<u64> {
    if bytes.is_empty() { 0..0 } else { bytes.start / BLOCK..bytes.end.div_ceil(BLOCK) }
}

/// The numbers of the blocks that lie entirely within these bytes.
pub(super) fn covered(bytes: Range<u64>) -> Range<u64> {
    bytes.start.div_ceil(BLOCK)..bytes.end / BLOCK
}

/// Whether a block has space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Space {
    Free,
    Allocated,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Blocks {
    /// The ascending numbers of the blocks at which runs of allocated blocks begin and end, in
    /// turn.
    edges: Vec<u64>,
}

/// What a change has replaced. The default undoes nothing.
#[derive(Clone, Debug, Default)]
pub(super) struct Replaced {
    /// The positions of the new edges.
    at: Range<usize>,
    edges: Vec<u64>,
}

impl Blocks {
    /// How many bytes from `offset` on lie in allocated blocks, up to the first gap.
    pub fn room_at(&self, offset: u64) -> u64 {
        let passed = self.edges.partition_point(|edge| *edge <= offset / BLOCK);
        match space_after(passed) {
            Space::Allocated => self.edges[passed] * BLOCK - offset,
            Space::Free => 0,
        }
    }

    pub fn set(&mut self, blocks: Range<u64>, space: Space) -> Replaced {
        let passed = self.edges.partition_point(|edge| *edge <= blocks.start);
        let is_in_one_run = self.edges.get(passed).is_none_or(|edge| blocks.end <= *edge);
        if blocks.is_empty() || (is_in_one_run && space_after(passed) == space) {
            return Replaced::default();
        }
        let from = self.edges.partition_point(|edge| *edge < blocks.start);
        let to = self.edges.partition_point(|edge| *edge <= blocks.end);
        let new = [(from, blocks.start), (to, blocks.end)]
            .map(|(passed, edge)| (space_after(passed) != space).then_some(edge));
        let at = from..from + new.iter().flatten().count();
        Replaced { at, edges: self.edges.splice(from..to, new.into_iter().flatten()).collect() }
    }

    /// Undoes a `set`. All later ones must be undone already.
    pub fn restore(&mut self, Replaced { at, edges }: Replaced) {
        self.edges.splice(at, edges);
    }
}

/// The state of the blocks that follow this many edges.
fn space_after(edges: usize) -> Space {
    if edges.is_multiple_of(2) { Space::Free } else { Space::Allocated }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seed::{Draw, Streams};

    #[test]
    fn runs_of_blocks_agree_with_a_bitmap_and_are_restored_in_reverse() {
        const COUNT: u64 = 12;
        let check = |blocks: &Blocks, bitmap: &[Space]| {
            for at in 0..bitmap.len() {
                let run = bitmap[at..].iter().take_while(|it| **it == Space::Allocated).count();
                let room = (run as u64 * BLOCK).saturating_sub(7);
                assert_eq!(blocks.room_at(at as u64 * BLOCK + 7), room, "{blocks:?} at {at}");
            }
        };
        let mut rng = Streams::new(1).stream("blocks");
        let mut blocks = Blocks::default();
        let mut bitmap = [Space::Free; COUNT as usize];
        let mut earlier = Vec::new();
        for _ in 0..500 {
            let start = rng.below(COUNT);
            let end = (start + rng.below(5)).min(COUNT);
            let space = if rng.one_in(2) { Space::Free } else { Space::Allocated };
            earlier.push((blocks.set(start..end, space), bitmap));
            bitmap[start as usize..end as usize].fill(space);
            check(&blocks, &bitmap);
        }
        for (replaced, bitmap) in earlier.into_iter().rev() {
            blocks.restore(replaced);
            check(&blocks, &bitmap);
        }
    }
}
