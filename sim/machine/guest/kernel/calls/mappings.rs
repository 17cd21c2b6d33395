//! The calls that map and unmap memory, and so may begin or end the use of a file.

use crate::Kernel;
use crate::abi::{ENOMEM, MAP_ANONYMOUS};
use crate::outcome::Outcome;
use crate::parts::descriptors::{Device, Object};

impl Kernel {
    pub fn mmap(&mut self, arguments: [u64; 6]) -> Outcome {
        let [hint, length, protection, flags, descriptor, _] = arguments;
        self.spaces.current_mut().prepare_mapping(hint, length, flags)?;
        // A mapping of `/dev/zero` is an anonymous one.
        let is_zero = |id| matches!(self.descriptions[id].object, Object::Device(Device::Zero));
        if flags & MAP_ANONYMOUS != 0 || is_zero(self.find(descriptor)?) {
            let space = self.spaces.current_mut();
            return space.map_anonymous(&mut self.files, arguments, self.program.patched);
        }
        let id = self.hold(descriptor)?;
        let inode = self.file_calls().prepare_mapping(id, protection, flags)?;
        self.spaces.current_mut().map_file(&self.files, arguments, inode)
    }

    pub fn munmap(&mut self, start: u64, length: u64) -> Outcome {
        self.spaces.current_mut().munmap(start, length)?;
        self.forget_unused_inodes();
        Ok(0)
    }

    pub fn mremap(&mut self, arguments @ [from, ..]: [u64; 6]) -> Outcome {
        let Some(to) = self.spaces.current_mut().mremap(arguments)? else { return Ok(from) };
        self.forget_unused_inodes();
        Ok(to)
    }

    /// Serves `msync`. The length is ignored: the whole file that is mapped at `start` is synced,
    /// and no other.
    pub fn msync(&mut self, start: u64, flags: u64) -> Outcome {
        const MS_SYNC: u64 = 4;
        let memory = self.spaces.current().memory();
        if !memory.is_mapped(start) {
            return Err(ENOMEM.into());
        }
        match memory.shared_place(start) {
            Some((inode, _)) if flags & MS_SYNC != 0 => self.file_calls().sync_mapped(inode),
            _ => Ok(0),
        }
    }

    /// Closes the files that only a mapping has kept open, and forgets the inodes of closed files
    /// and of removed segments.
    pub fn forget_unused_inodes(&mut self) {
        let unmapped = self.files.take_former_mappers();
        self.release_all(unmapped);
        self.segments.forget_removed();
        self.files.forget_closed_inodes(&mut self.world, self.scheduler.now());
    }
}
