//! The body of a snapshot: a state's meta page, a copy of it with the previous transaction ID, and
//! then all other pages of the file.
//!
//! No byte of the state is handed out before its page was compared with its checksum. The meta
//! pages have the sum of those checksums, so whoever opens the snapshot can compare them again.

use bytes::{Bytes, BytesMut};

use super::error::{BoltError, PageFault};
use super::meta::Meta;
use super::read::ReadTx;
use crate::planted::Defect;
use crate::stored::Checksums;

/// Reads a snapshot's body from front to back. It keeps its state's pages from being reused.
#[derive(Clone, Debug)]
pub struct Body {
    state: ReadTx,
    /// The checksums as they were when the state was the newest.
    checksums: Checksums,
    /// The first page that was not read yet.
    next_page: u64,
    /// Verified bytes that were not handed out yet.
    ready: BytesMut,
}

impl Body {
    /// The body of the newest state.
    pub(super) fn of(state: ReadTx) -> Body {
        let shared = state.shared.borrow();
        let mut checksums = shared.pager.checksums().read().clone();
        let mut meta = Meta { pages_sum: checksums.sum(), ..state.meta };
        // Planted defect: the pages are copied as they are, and without their sum.
        if shared.planted.is(Defect::BackupDamageCopied) {
            checksums = Checksums::new(meta.page_bytes as usize);
            meta.pages_sum = Meta::NO_SUM;
        }
        drop(shared);
        let mut ready = meta.encode(0);
        // As in bbolt's `Tx.WriteTo`, the second page gets a lower ID, so that the first is chosen.
        Meta { txid: meta.txid.saturating_sub(1), ..meta }.encode_to(1, &mut ready);
        Body { state, checksums, next_page: 2, ready }
    }

    /// The state that this is the body of.
    pub fn state(&self) -> &ReadTx {
        &self.state
    }

    /// How many bytes were not handed out yet.
    pub fn remaining_bytes(&self) -> u64 {
        let Meta { high_water, page_bytes, .. } = self.state.meta;
        (high_water - self.next_page) * u64::from(page_bytes) + self.ready.len() as u64
    }

    /// The next `chunk_bytes` bytes. The chunk is shorter only at the end of the body.
    ///
    /// # Errors
    ///
    /// If the file cannot be read or is too short, or a page of the state is damaged.
    pub fn next_chunk(&mut self, chunk_bytes: usize) -> Result<Bytes, BoltError> {
        let len = self.remaining_bytes().min(chunk_bytes as u64) as usize;
        if self.ready.len() < len {
            self.read_pages(len - self.ready.len())?;
        }
        Ok(self.ready.split_to(len).freeze())
    }

    /// Adds whole pages with at least `bytes` bytes to `ready`, or nothing if that fails.
    fn read_pages(&mut self, bytes: usize) -> Result<(), BoltError> {
        let pager = &self.state.shared.borrow().pager;
        let run = self.checksums.run(self.next_page, self.state.meta.high_water, bytes);
        let known = self.ready.len();
        let len = (run.end - run.start) as usize * pager.page_bytes();
        let mut all = BytesMut::with_capacity(known + len);
        all.extend_from_slice(&self.ready);
        if let Some(pages) = pager.view(run.start, run.end - run.start) {
            all.extend_from_slice(pages);
        } else {
            all.resize(known + len, 0);
            if pager.read_at(run.start * pager.page_bytes() as u64, &mut all[known..])? < len {
                return Err(pager.fault(run.start, PageFault::PastEnd));
            }
        }
        let verified = self.checksums.verify_run(run.clone(), &all[known..]);
        verified.map_err(|page| pager.fault(page.id, PageFault::Changed))?;
        self.next_page = run.end;
        self.ready = all;
        Ok(())
    }
}
