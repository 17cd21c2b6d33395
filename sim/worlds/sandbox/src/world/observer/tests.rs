//! Tests how the raft log and the leaders are inferred, with hand-made WALs and roles.

use detcd::proto::{raftpb, walpb};
use detsim_hosts::Kernel;
use detsim_kernel::Settings;
use detsim_language::fault::LinkQuality;
use prost::Message as _;

use super::*;

/// A segment with entries, each as its index, its term and its data.
fn segment(entries: &[(u64, u64, &'static str)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut chain = 0;
    for &(index, term, data) in entries {
        let index = Some(index);
        let term = Some(term);
        let data = Some(data.into());
        let data = raftpb::Entry { r#type: None, term, index, data }.encode_to_vec();
        chain = detcd::crc::append(chain, &data);
        let record = walpb::Record { r#type: Some(2), crc: Some(chain), data: Some(data.into()) };
        bytes.extend((record.encoded_len() as u64).to_le_bytes());
        bytes.extend(record.encode_to_vec());
        bytes.resize(bytes.len().next_multiple_of(8), 0);
    }
    bytes
}

/// The terms of the log, after members' segments have had these contents in turn.
fn terms(contents: &[(usize, Vec<u8>)]) -> Vec<u64> {
    let mut kernel = Kernel::new(Settings::new(1));
    let mut observer = Observer::default();
    let host = kernel.add_host("disks", |_| LinkQuality::LAN);
    let disk = kernel.disk(host).mount();
    for member in 0..2 {
        disk.create_dir_all(&member.to_string()).unwrap();
        disk.create(&format!("{member}/0.wal")).unwrap().set_len(4096).unwrap();
        observer.started(MemberIndex(member), 0, &[]);
    }
    for (member, bytes) in contents {
        disk.overwrite(&format!("{member}/0.wal"), 0, bytes);
        observer.read_wal(Time::ZERO, MemberIndex(*member), &disk, &member.to_string());
    }
    observer.into_internals(&[], Vec::new()).committed.iter().map(|entry| entry.term).collect()
}

#[test]
fn a_deposed_leaders_longer_tail_is_left_out() {
    let deposed = segment(&[(1, 1, ""), (2, 3, ""), (3, 3, ""), (4, 3, "")]);
    let successor = segment(&[(1, 1, ""), (2, 2, ""), (3, 4, "")]);
    assert_eq!(terms(&[(1, successor), (0, deposed)]), [1, 2, 4]);
}

#[test]
fn a_record_counts_once_it_is_written_whole() {
    let whole = segment(&[(1, 1, ""), (2, 2, "a value that is written in two parts")]);
    let part = whole[..whole.len() - 16].to_vec();
    assert_eq!(terms(&[(0, part.clone())]), [1]);
    assert_eq!(terms(&[(0, part), (0, whole)]), [1, 2]);
}

#[test]
fn what_a_wal_shows_when_its_process_ends_is_not_taken_for_synced() {
    let mut kernel = Kernel::new(Settings::new(1));
    let host = kernel.add_host("disk", |_| LinkQuality::LAN);
    let disk = kernel.disk(host).mount();
    disk.create_dir_all("wal").unwrap();
    disk.create("wal/0.wal").unwrap().set_len(4096).unwrap();
    let member = MemberIndex(0);
    let mut observer = Observer::default();
    observer.started(member, 0, &[]);
    for (now, count) in [(Time(1), 1), (Time(2), 2)] {
        disk.overwrite("wal/0.wal", 0, &segment(&[(1, 1, ""), (2, 1, "")][..count]));
        observer.read_wal(now, member, &disk, "wal");
    }
    observer.ended(Time(2), member);
    assert_eq!(Vec::from_iter(observer.seen.syncs.iter().map(|sync| sync.last)), [(1, 1)]);
}

#[test]
fn there_is_no_log_with_a_gap_or_a_fork() {
    assert_eq!(terms(&[(0, segment(&[(1, 1, ""), (3, 1, "")]))]), [0_u64; 0]);
    assert_eq!(terms(&[(0, segment(&[(1, 1, "a")])), (1, segment(&[(1, 1, "b")]))]), [0_u64; 0]);
}

#[test]
fn a_flag_that_is_off_in_any_spelling_keeps_the_wal_reliable() {
    for (value, is_reliable) in [("false", true), ("0", true), ("False", true), ("true", false)] {
        let mut observer = Observer::default();
        observer.started(MemberIndex(0), 0, &[("unsafe-no-fsync".to_owned(), value.to_owned())]);
        assert_eq!(observer.unreliable.is_empty(), is_reliable, "{value}");
    }
}
