//! A checksum of all pages of a state, which tells whether an older state is still intact.
//!
//! A commit overwrites pages of the state before the last. If that commit is interrupted and the
//! newest meta page is damaged too, the file opens at a state that consists partly of foreign
//! pages. bbolt's format cannot tell, so each meta page that we write has this sum in bytes that
//! bbolt does not use.

/// The CRC-32C of each branch and leaf of a state.
#[derive(Debug, Default)]
pub(super) struct Checksums {
    /// The checksums by page ID, with 0 for IDs at which no branch or leaf begins.
    of_pages: Vec<u32>,
    sum: u64,
}

impl Checksums {
    /// The sum of the checksums of all pages.
    pub fn sum(&self) -> u64 {
        self.sum
    }

    /// Adds a page with its overflow.
    pub fn add(&mut self, id: u64, bytes: &[u8]) {
        let id = id as usize;
        self.of_pages.resize(self.of_pages.len().max(id + 1), 0);
        self.of_pages[id] = crc32c::crc32c(bytes);
        self.sum += u64::from(self.of_pages[id]);
    }

    /// Removes a page. A freelist page was never added, so removing it has no effect.
    pub fn remove(&mut self, id: u64) {
        if let Some(checksum) = self.of_pages.get_mut(id as usize) {
            self.sum -= u64::from(std::mem::take(checksum));
        }
    }
}
