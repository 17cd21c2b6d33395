//! Record locks and mappings, whose ranges split and replace each other.

use crate::abi::PROT_RW;
use crate::address;
use crate::parts::locks::{F_RDLCK, F_UNLCK, F_WRLCK, Lock, Locks, Owner};
use crate::parts::memory::Memory;
use crate::protocol::Status;

fn lock(process: u32, kind: u16, start: u64, length: u64) -> Lock {
    let mut flock = [kind.into(), start, length];
    Lock::read(address(&mut flock), Owner::Process(process), Status::default(), 0)
        .expect("it is a valid request")
}

#[test]
fn unlocking_the_middle_of_a_lock_leaves_its_ends() {
    let mut locks = Locks::default();
    locks.grant(lock(1, F_WRLCK, 1, 5));
    locks.grant(lock(1, F_UNLCK, 2, 2));
    let locked = (0..9).filter(|byte| locks.conflict(&lock(2, F_WRLCK, *byte, 1)).is_some());
    assert_eq!(Vec::from_iter(locked), [1, 4, 5]);
}

#[test]
fn a_read_lock_blocks_only_the_record_locks_of_other_writers() {
    let mut locks = Locks::default();
    locks.grant(lock(1, F_RDLCK, 0, 0));
    assert!(locks.conflict(&lock(2, F_WRLCK, 99, 1)).is_some());
    assert!(locks.conflict(&lock(2, F_RDLCK, 99, 1)).is_none());
    assert!(locks.conflict(&lock(1, F_WRLCK, 99, 1)).is_none());
    assert!(locks.conflict(&Lock::of_flock(3, 0, F_WRLCK)).is_none());
}

#[test]
fn a_mapping_replaces_whole_pages_of_another() {
    let mut memory = Memory::default();
    memory.record_private(0x1000, 0x4000, PROT_RW);
    memory.record_private(0x2000, 1, 0);
    let listing = memory.listing();
    assert_eq!(
        Vec::from_iter(listing.lines().map(|line| &line[..22])),
        ["00001000-00002000 rw-p", "00002000-00003000 ---p", "00003000-00005000 rw-p"]
    );
    assert!(!memory.is_writable(0x2fff));
    assert!(memory.is_writable(0x4fff));
    assert!(!memory.is_mapped(0x5000));
}
