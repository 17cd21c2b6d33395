//! A map from rows to their offsets in a file, which takes about seven bytes for each row.
//!
//! Consecutive rows form a block, which has three varints for each row: its main revision, its sub
//! revision and its offset. Each number is XORed with that of the row before, or with 0 in a
//! block's first row. Neighbouring rows mostly share their high bits, so the varints are short.

use std::collections::BTreeMap;
use std::iter::from_fn;
use std::ops::Bound::{Excluded, Unbounded};

use prost::encoding::encode_varint;

use super::RowId;
use crate::varint;

/// The most rows in a block. Larger blocks take less memory for each row, but a lookup decodes half
/// a block on average.
const BLOCK_ROWS: usize = 24;
/// Enough for a usual row, so that encoding a block rarely reallocates.
const ROW_BYTES_USUAL: usize = 8;
/// The most changes that are applied to a decoded block before it is split and encoded again.
const CHANGES_MAX: usize = 32 * BLOCK_ROWS;

#[derive(Default)]
pub(super) struct Offsets {
    /// The encoded blocks, keyed by the ID of their first row.
    blocks: BTreeMap<RowId, Box<[u8]>>,
}

impl Offsets {
    pub(super) fn get(&self, id: RowId) -> Option<u64> {
        let (_, block) = self.blocks.range(..=id).next_back()?;
        decode(block).find(|(row, _)| *row == id).map(|(_, offset)| offset)
    }

    /// Sets or removes offsets. This is fast if the rows ascend.
    pub(super) fn update(&mut self, changes: impl Iterator<Item = (RowId, Option<u64>)>) {
        let mut changes = changes.peekable();
        while let Some(&(id, _)) = changes.peek() {
            // Decode the block that covers `id`, and apply the next changes that fall into it.
            let from = self.blocks.range(..=id).next_back().map_or(id, |(first, _)| *first);
            let end = self.blocks.range((Excluded(id), Unbounded)).next().map(|(first, _)| *first);
            let mut rows: Vec<_> = decode(&self.blocks.remove(&from).unwrap_or_default()).collect();
            let is_within = |(id, _): &(RowId, _)| from <= *id && end.is_none_or(|end| *id < end);
            for (id, offset) in from_fn(|| changes.next_if(is_within)).take(CHANGES_MAX) {
                match (rows.binary_search_by_key(&id, |(row, _)| *row), offset) {
                    (Ok(at), Some(offset)) => rows[at] = (id, offset),
                    (Ok(at), None) => {
                        rows.remove(at);
                    }
                    (Err(at), Some(offset)) => rows.insert(at, (id, offset)),
                    (Err(_), None) => {}
                }
            }
            self.blocks.extend(rows.chunks(BLOCK_ROWS).map(|rows| (rows[0].0, encode(rows))));
        }
    }
}

fn encode(rows: &[(RowId, u64)]) -> Box<[u8]> {
    let mut block = Vec::with_capacity(ROW_BYTES_USUAL * rows.len());
    let mut last = [0; 3];
    for &([main, sub], offset) in rows {
        for (last, number) in last.iter_mut().zip([main, sub, offset]) {
            encode_varint(*last ^ number, &mut block);
            *last = number;
        }
    }
    // Shrinking in place may not free any memory.
    block.as_slice().into()
}

fn decode(mut block: &[u8]) -> impl Iterator<Item = (RowId, u64)> {
    let mut last = [0; 3];
    from_fn(move || {
        if block.is_empty() {
            return None;
        }
        for last in &mut last {
            *last ^= varint::take(&mut block);
        }
        let [main, sub, offset] = last;
        Some(([main, sub], offset))
    })
}
