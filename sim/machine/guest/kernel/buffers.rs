//! The program's buffers for a read or a write.

use alloc::vec::Vec;

use crate::machine::user;

#[derive(Clone, Copy)]
pub enum Buffers {
    /// An address and a length.
    One(u64, u64),
    /// The address of an array of `iovec`, and its length.
    Many(u64, u64),
}

impl Buffers {
    /// The buffers as slices of the program's memory. An `iovec` has 16 bytes.
    pub fn slices<'a>(self) -> impl Iterator<Item = &'a mut [u8]> {
        let count = if let Buffers::Many(_, count) = self { count } else { 1 };
        (0..count).map(move |index| match self {
            Buffers::One(address, length) => user::bytes(address, length),
            Buffers::Many(array, _) => {
                let [address, length] = user::read(array + 16 * index);
                user::bytes(address, length)
            }
        })
    }

    pub fn length(self) -> u64 {
        self.slices().map(|slice| slice.len() as u64).sum()
    }

    fn slices_from<'a>(self, mut skipped: u64) -> impl Iterator<Item = &'a mut [u8]> {
        self.slices().map(move |slice| {
            let count = skipped.min(slice.len() as u64);
            skipped -= count;
            &mut slice[count as usize..]
        })
    }

    /// The content of the buffers from an offset on, up to `limit` bytes.
    pub fn gather(self, offset: u64, limit: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        for slice in self.slices_from(offset) {
            bytes.extend_from_slice(&slice[..slice.len().min(limit - bytes.len())]);
        }
        bytes
    }

    pub fn to_vec(self) -> Vec<u8> {
        self.gather(0, usize::MAX)
    }

    /// Copies bytes into the buffers from an offset on, and returns how many of them fit.
    pub fn scatter(self, offset: u64, mut bytes: &[u8]) -> u64 {
        let offered = bytes.len();
        for slice in self.slices_from(offset) {
            let count = slice.len().min(bytes.len());
            slice[..count].copy_from_slice(&bytes[..count]);
            bytes = &bytes[count..];
        }
        (offered - bytes.len()) as u64
    }
}
