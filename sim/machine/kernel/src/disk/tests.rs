//! Tests of the virtual disk's durability, timing and faults.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use super::*;
use crate::seed::Streams;

fn disk() -> Disk {
    seeded(1)
}

fn seeded(seed: u64) -> Disk {
    Disk::new(DiskTimes::STEPS, Streams::new(seed).stream("disk"))
}

/// A file with two sectors of `a`, synced along with its directory. The time is then 4.
fn with_file() -> (Disk, File) {
    let disk = disk();
    disk.begin(Time(0));
    let mut file = disk.create("f").unwrap();
    file.write_at(0, &[b'a'; 1024]).unwrap();
    file.sync_data().unwrap();
    disk.sync_dir("").unwrap();
    assert_eq!(disk.completion(), Time(4));
    disk.begin(Time(4));
    (disk, file)
}

/// The contents of `f` after power losses at `at` with many seeds.
fn outcomes(disk: &Disk, at: u64) -> BTreeSet<Vec<u8>> {
    (0..200)
        .map(|seed| {
            let fork = disk.fork(seed);
            fork.power_loss(Time(at));
            fork.read_file("f").unwrap()
        })
        .collect()
}

fn sectors(contents: &[u8]) -> String {
    contents.chunks(512).map(|sector| char::from(sector[0])).collect()
}

#[test]
fn reads_see_writes_at_once_and_lengths_with_holes() {
    let disk = disk();
    let mut file = disk.create("f").unwrap();
    file.write_at(5000, b"xyz").unwrap();
    assert_eq!(file.len().unwrap(), 5003);
    let mut bytes = [1; 8];
    assert_eq!(file.read_at(4998, &mut bytes).unwrap(), 5);
    assert_eq!(&bytes[..5], b"\0\0xyz");
    file.set_len(5001).unwrap();
    file.set_len(64_000_000).unwrap();
    assert_eq!(file.read_at(4999, &mut bytes).unwrap(), 8);
    assert_eq!(bytes, *b"\0x\0\0\0\0\0\0");
    assert_eq!(file.len().unwrap(), 64_000_000);
}

#[test]
fn renaming_a_file_to_one_of_its_own_names_does_nothing() {
    let (disk, _file) = with_file();
    disk.link("f", "g").unwrap();
    disk.rename("f", "f").unwrap();
    disk.rename("f", "g").unwrap();
    assert_eq!(disk.names(""), ["f", "g"]);
}

#[test]
fn operations_complete_in_sequence_in_one_queue() {
    let (disk, mut file) = with_file();
    file.write_at(0, b"b").unwrap();
    assert_eq!(disk.completion(), Time(5));
    disk.begin(Time(100));
    assert_eq!(disk.completion(), Time(100));
    file.sync_data().unwrap();
    disk.create("g").unwrap();
    assert_eq!(disk.completion(), Time(102));
    disk.inject(Fault::SyncTime(OperationTime::constant(50)));
    file.sync_data().unwrap();
    assert_eq!(disk.completion(), Time(152));
    disk.recover(Time(152));
    file.sync_data().unwrap();
    assert_eq!(disk.completion(), Time(153));
}

#[test]
fn a_kill_keeps_completed_operations_and_undoes_the_rest() {
    let (disk, mut file) = with_file();
    file.write_at(0, &[b'b'; 512]).unwrap();
    file.set_len(700).unwrap();
    disk.rename("f", "g").unwrap();
    for (at, name, expected) in [(4, "f", "aa"), (5, "f", "ba"), (7, "g", "ba")] {
        let fork = disk.fork(0);
        fork.kill(Time(at));
        let contents = fork.read_file(name).unwrap();
        assert_eq!(sectors(&contents), expected);
        assert_eq!(contents.len(), if at == 7 { 700 } else { 1024 });
    }
    disk.kill(Time(7));
    assert!(file.sync_data().is_err(), "the old process's handles are dead");
    assert!(disk.create("h").is_err());
    assert_eq!(disk.mount().list("").unwrap(), ["g"]);
}

#[test]
fn a_power_loss_leaves_every_sector_in_one_of_its_states() {
    let (disk, mut file) = with_file();
    file.write_at(0, &[b'b'; 1536]).unwrap();
    file.write_at(512, &[b'c'; 512]).unwrap();
    let seen: BTreeSet<String> =
        outcomes(&disk, 6).iter().map(|contents| sectors(contents)).collect();
    for expected in ["aa", "bc", "bcb", "ba", "ac", "ab", "bb", "aa\0"] {
        assert!(seen.contains(expected), "{expected:?} is lawful and never seen: {seen:?}");
    }
    assert!(seen.iter().all(|sectors| !sectors.starts_with('c')), "{seen:?}");
    let before: BTreeSet<String> =
        outcomes(&disk, 4).iter().map(|contents| sectors(contents)).collect();
    assert_eq!(before, BTreeSet::from(["aa".to_owned()]), "nothing was under way");
}

#[test]
fn a_power_loss_can_leave_the_beginning_of_a_write() {
    let disk = disk();
    let mut file = disk.create("f").unwrap();
    file.set_len(8 * 512).unwrap();
    file.sync_data().unwrap();
    disk.sync_dir("").unwrap();
    disk.begin(Time(4));
    file.write_at(0, &[b'b'; 8 * 512]).unwrap();
    let is_begun = |sectors: &String| sectors.trim_end_matches('\0') == "bbbb";
    let torn = outcomes(&disk, 5).iter().map(|contents| sectors(contents)).any(|it| is_begun(&it));
    assert!(torn, "half of the write, from its beginning, is never left");
}

#[test]
fn each_crash_point_draws_its_own_power_loss() {
    let survives = |before: usize| {
        let (disk, mut file) = with_file();
        for _ in 0..before {
            file.sync_data().unwrap();
        }
        file.write_at(0, &[b'b'; 1024]).unwrap();
        disk.power_loss(Time(1_000));
        sectors(&disk.read_file("f").unwrap())
    };
    let seen: BTreeSet<String> = (1..40).map(survives).collect();
    let all = ["aa", "ab", "ba", "bb"].map(str::to_owned);
    assert_eq!(seen, BTreeSet::from(all), "with one seed");
}

#[test]
fn writes_are_durable_only_once_their_sync_completes() {
    let (disk, mut file) = with_file();
    file.write_at(0, &[b'b'; 1024]).unwrap();
    file.sync_data().unwrap();
    assert!(outcomes(&disk, 5).len() > 1);
    let kept: Vec<String> = outcomes(&disk, 6).iter().map(|bytes| sectors(bytes)).collect();
    assert_eq!(kept, ["bb"]);
}

#[test]
fn writes_after_a_truncation_that_was_lost_are_lost_with_it() {
    let (disk, mut file) = with_file();
    file.set_len(512).unwrap();
    file.write_at(512, &[b'b'; 512]).unwrap();
    let seen: BTreeSet<String> =
        outcomes(&disk, 6).iter().map(|contents| sectors(contents)).collect();
    assert_eq!(seen, BTreeSet::from(["a", "aa", "ab", "a\0"].map(str::to_owned)));
}

#[test]
fn names_are_volatile_until_their_directory_is_synced() {
    let disk = disk();
    disk.create_dir_all("d").unwrap();
    disk.sync_dir("").unwrap();
    disk.create("d/x").unwrap();
    disk.rename("d/x", "d/y").unwrap();
    disk.create("d/z").unwrap();
    disk.begin(Time(5));
    let lists = |disk: &Disk, at| -> BTreeSet<String> {
        let after = (0..100).map(|seed| {
            let fork = disk.fork(seed);
            fork.power_loss(Time(at));
            fork.mount().list("d").unwrap().join("")
        });
        after.collect()
    };
    assert_eq!(lists(&disk, 5), BTreeSet::from(["", "x", "y", "z", "xz", "yz"].map(str::to_owned)));
    disk.sync_dir("d").unwrap();
    assert_eq!(lists(&disk, 6), BTreeSet::from(["yz".to_owned()]));
}

#[test]
fn an_open_file_survives_rename_and_unlink() {
    let (disk, mut file) = with_file();
    disk.rename("f", "g").unwrap();
    disk.remove("g").unwrap();
    disk.sync_dir("").unwrap();
    disk.begin(Time(100));
    disk.create("other").unwrap();
    file.write_at(0, b"z").unwrap();
    let mut byte = [0];
    file.read_at(0, &mut byte).unwrap();
    assert_eq!(byte, [b'z']);
    assert_eq!(disk.list("").unwrap(), ["other"]);
}

#[test]
fn a_lock_is_exclusive_until_its_handle_or_process_goes() {
    let (disk, mut file) = with_file();
    file.try_lock().unwrap();
    file.try_lock().unwrap();
    let mut second = disk.open("f").unwrap();
    assert_eq!(second.try_lock().unwrap_err().kind(), ErrorKind::WouldBlock);
    drop(file);
    second.try_lock().unwrap();
    disk.kill(Time(10));
    let disk = disk.mount();
    disk.open("f").unwrap().try_lock().unwrap();
    drop(second);
    disk.open("f").unwrap().try_lock().unwrap();
}

#[test]
fn slow_operations_in_flight_complete_soon_after_recovery() {
    let (disk, mut file) = with_file();
    disk.inject(Fault::SyncTime(OperationTime::constant(1_000_000)));
    for _ in 0..5 {
        file.sync_data().unwrap();
    }
    assert!(disk.busy_until().0 >= 5_000_000);
    disk.recover(Time(1_000_000));
    assert!((1_000_001..=1_050_000).contains(&disk.busy_until().0), "{}", disk.busy_until().0);
}

#[test]
fn errors_are_injected_once_and_a_full_disk_until_recovery() {
    let (disk, mut file) = with_file();
    disk.inject(Fault::WriteError);
    assert!(file.write_at(0, b"b").is_err());
    file.write_at(0, b"c").unwrap();
    disk.inject(Fault::ReadError);
    assert!(file.read_at(0, &mut [0]).is_err());
    disk.inject(Fault::Full);
    assert_eq!(file.write_at(4096, b"d").unwrap_err().kind(), ErrorKind::StorageFull);
    assert_eq!(disk.create_dir_all("g").unwrap_err().kind(), ErrorKind::StorageFull);
    disk.recover(Time(10));
    file.write_at(4096, b"d").unwrap();
}

const RESERVE: Allocation = Allocation::Reserve { extends: true };

/// For each of the first six blocks of `f`, `#` if it takes a write on a full disk.
fn space(disk: &Disk) -> String {
    let fork = disk.fork(0).mount();
    fork.inject(Fault::Full);
    let mut file = fork.open("f").unwrap();
    (0..6).map(|block| if file.write_at(block * 4096, b"x").is_ok() { '#' } else { '.' }).collect()
}

#[test]
fn writes_and_reservations_give_blocks_space_and_truncations_and_holes_take_it() {
    let (disk, mut file) = with_file();
    file.set_len(3 * 4096).unwrap();
    assert_eq!(space(&disk), "#.....");
    file.allocate(2 * 4096 + 1..4 * 4096 + 1, Allocation::Reserve { extends: false }).unwrap();
    assert_eq!((&*space(&disk), file.len().unwrap()), ("#.###.", 3 * 4096));
    file.set_len(3 * 4096 + 1).unwrap();
    file.write_at(4096, &[0; 4096]).unwrap();
    assert_eq!(space(&disk), "#####.");
    file.allocate(512..3 * 4096 - 1, Allocation::Punch).unwrap();
    assert_eq!((&*space(&disk), file.used()), ("#.###.", 512));
    file.set_len(2 * 4096 + 1).unwrap();
    assert_eq!(space(&disk), "#.#...");
    file.allocate(7..4097, Allocation::Zero { extends: true }).unwrap();
    assert_eq!((&*space(&disk), file.used()), ("###...", 7));
}

#[test]
fn a_full_disk_does_all_that_needs_no_new_block() {
    let is_refused = |result: io::Result<()>| result.unwrap_err().kind() == ErrorKind::StorageFull;
    let (disk, mut file) = with_file();
    file.allocate(0..8192, RESERVE).unwrap();
    disk.inject(Fault::Full);
    file.write_at(0, &[b'b'; 8192]).unwrap();
    file.allocate(0..8192, RESERVE).unwrap();
    file.set_len(1 << 20).unwrap();
    let mut new = disk.create("g").unwrap();
    assert_eq!(disk.fault_counts().refused, 0);
    assert!(is_refused(new.write_at(0, b"c")));
    assert!(is_refused(file.allocate(0..8193, Allocation::Reserve { extends: false })));
    assert_eq!(file.write_some(8190, b"cccc").unwrap(), 2);
    assert!(is_refused(file.write_at(8191, b"dd")));
    assert_eq!(disk.read_file("f").unwrap()[8189..8193], *b"bcd\0");
    assert_eq!(disk.fault_counts().refused, 3);
}

#[test]
fn a_reservation_is_undone_and_lost_together_with_its_length() {
    let (disk, mut file) = with_file();
    file.allocate(0..3 * 4096, RESERVE).unwrap();
    file.sync_data().unwrap();
    let after = |end: fn(&Disk, Time), at| {
        BTreeSet::from_iter((0..50).map(|seed| {
            let fork = disk.fork(seed);
            end(&fork, Time(at));
            fork.begin(Time(10));
            (space(&fork), fork.read_file("f").unwrap().len())
        }))
    };
    let [old, new] = [("#.....".to_owned(), 1024), ("###...".to_owned(), 3 * 4096)];
    assert_eq!(after(Disk::kill, 4), [old.clone()].into());
    assert_eq!(after(Disk::kill, 5), [new.clone()].into());
    assert_eq!(after(Disk::power_loss, 5), [old, new.clone()].into());
    assert_eq!(after(Disk::power_loss, 6), [new].into());
}

#[test]
fn a_read_only_disk_allows_only_reads_until_a_power_loss() {
    let read_only = |result: std::io::Result<()>| result.unwrap_err().kind();
    let (disk, mut file) = with_file();
    file.write_at(0, b"b").unwrap();
    file.sync_data().unwrap();
    disk.inject(Fault::ReadOnly);
    assert_eq!(read_only(file.write_at(0, b"c")), ErrorKind::ReadOnlyFilesystem);
    assert_eq!(read_only(file.sync_data()), ErrorKind::ReadOnlyFilesystem);
    assert_eq!(read_only(file.set_len(0)), ErrorKind::ReadOnlyFilesystem);
    assert_eq!(read_only(disk.create("g").map(drop)), ErrorKind::ReadOnlyFilesystem);
    assert_eq!(read_only(disk.open("f").map(drop)), ErrorKind::ReadOnlyFilesystem);
    assert_eq!(read_only(disk.remove("f")), ErrorKind::ReadOnlyFilesystem);
    let mut byte = [0];
    file.read_at(0, &mut byte).unwrap();
    assert_eq!((byte, disk.list("").unwrap()), (*b"b", vec!["f".to_owned()]));
    let at = disk.completion();
    disk.kill(at);
    assert!(disk.mount().open("f").is_err(), "another process finds it no better");
    disk.power_loss(at);
    disk.mount().open("f").unwrap().write_at(0, b"d").unwrap();
}

#[test]
fn retrying_a_failed_sync_does_not_save_the_lost_writes() {
    let (disk, mut file) = with_file();
    file.write_at(0, &[b'b'; 1024]).unwrap();
    disk.inject(Fault::SyncError);
    assert!(file.sync_data().is_err());
    file.sync_data().unwrap();
    assert_eq!(sectors(&disk.read_file("f").unwrap()), "bb");
    let mut seen = BTreeSet::new();
    for seed in 0..20 {
        let (disk, mut file) = with_file();
        file.write_at(0, &[b'b'; 1024]).unwrap();
        let disk = disk.fork(seed);
        drop(file);
        let mut file = disk.open("f").unwrap();
        disk.inject(Fault::SyncError);
        assert!(file.sync_data().is_err());
        file.sync_data().unwrap();
        disk.power_loss(disk.completion());
        seen.insert(sectors(&disk.read_file("f").unwrap()));
    }
    assert!(seen.contains("aa") && seen.contains("bb"), "{seen:?}");
}

#[test]
fn lost_and_misdirected_writes_show_after_the_next_power_loss() {
    let (disk, mut file) = with_file();
    disk.inject(Fault::LostWrite);
    file.write_at(0, &[b'b'; 512]).unwrap();
    file.sync_data().unwrap();
    assert_eq!(sectors(&disk.read_file("f").unwrap()), "ba");
    let kept: Vec<String> = outcomes(&disk, 6).iter().map(|bytes| sectors(bytes)).collect();
    assert_eq!(kept, ["aa"]);
    disk.inject(Fault::MisdirectedWrite);
    file.write_at(512, &[b'c'; 512]).unwrap();
    file.sync_data().unwrap();
    let kept: BTreeSet<String> = outcomes(&disk, 8).iter().map(|bytes| sectors(bytes)).collect();
    assert!(kept.is_subset(&BTreeSet::from(["ca", "ac"].map(str::to_owned))), "{kept:?}");
}

#[test]
fn a_hung_device_completes_operations_only_after_recovery() {
    let (disk, mut file) = with_file();
    file.write_at(0, &[b'b'; 1024]).unwrap();
    file.sync_data().unwrap();
    disk.hang(Time(5));
    assert!(disk.is_hung());
    let lost = disk.fork(0);
    lost.kill(Time(1_000));
    assert_eq!(sectors(&lost.read_file("f").unwrap()), "bb");
    assert!(outcomes(&disk, 1_000).len() > 1, "the sync has not ended");
    assert_eq!(disk.recover(Time(2_000)), Duration::from_nanos(1_995));
    assert_eq!(disk.completion(), Time(2_001));
    assert_eq!(outcomes(&disk, 2_001).len(), 1);
}

#[test]
fn only_equal_runs_have_equal_traces() {
    let run = |seed, data: &[u8]| {
        let disk = Disk::new(DiskTimes::SSD, Streams::new(seed).stream("disk"));
        let mut file = disk.create("f").unwrap();
        file.write_at(0, data).unwrap();
        file.sync_data().unwrap();
        (disk.trace_hash(), disk.completion())
    };
    assert_eq!(run(1, b"data"), run(1, b"data"));
    assert_ne!(run(1, b"data").0, run(2, b"data").0);
    assert_ne!(run(1, b"data").0, run(1, b"dat").0);
    assert_ne!(run(1, b"data \0").0, run(1, b"data \0\0").0);
}

#[test]
fn a_power_loss_exposes_a_lying_sync_unless_the_disk_recovered() {
    let written = |makes_up: bool| {
        (0..20).filter(move |seed| {
            let disk = seeded(*seed);
            disk.begin(Time(0));
            disk.inject(Fault::SyncsLie);
            let mut file = disk.create("a").expect("there is room");
            file.write_at(0, b"kept").expect("there is room");
            file.sync_data().expect("it says so");
            disk.sync_dir("").expect("names are kept");
            let now = disk.completion();
            if makes_up {
                disk.recover(now);
            }
            disk.power_loss(now + Duration::from_secs(1));
            disk.read_file("a").is_ok_and(|bytes| bytes == b"kept")
        })
    };
    assert_eq!(written(true).count(), 20);
    assert!(written(false).count() < 20);
}

#[test]
fn names_that_a_lying_disk_synced_may_be_gone() {
    let kept = (0..20).filter(|seed| {
        let disk = seeded(*seed);
        disk.begin(Time(0));
        disk.inject(Fault::NamesLie);
        disk.create("a").expect("there is room");
        disk.sync_dir("").expect("it says so");
        disk.power_loss(disk.completion());
        disk.read_file("a").is_ok()
    });
    assert!((1..20).contains(&kept.count()));
}

#[test]
fn content_can_be_restored_from_a_fork() {
    let disk = disk();
    disk.begin(Time(0));
    let mut file = disk.create("a").expect("there is room");
    file.write_at(0, b"old").expect("there is room");
    let aside = disk.fork(7);
    file.write_at(0, b"new").expect("there is room");
    disk.create("b").expect("there is room");
    disk.kill(disk.completion());
    disk.copy_content_from(&aside);
    assert_eq!(disk.read_file("a").expect("it is there"), b"old");
    assert!(disk.read_file("b").is_err());
    let again = disk.mount();
    assert!(again.open("a").is_ok(), "nobody holds it");
}

#[test]
fn the_awaited_operation_reports_its_start_and_end_times() {
    let disk = disk();
    disk.begin(Time(100));
    disk.await_operation(Some((&[OperationKind::Sync], 2)));
    let mut file = disk.create("a").expect("there is room");
    file.sync_data().expect("it can");
    assert_eq!(disk.awaited(), None);
    file.write_at(0, b"x").expect("there is room");
    file.sync_data().expect("it can");
    assert_eq!(disk.awaited(), Some((Time(103), Time(104))));
    file.sync_data().expect("it can");
    assert_eq!(disk.awaited(), Some((Time(103), Time(104))), "the first that was awaited");
}

#[test]
fn two_lanes_interleave_and_roll_back_to_any_point() {
    let disk = disk();
    disk.begin_in(1, Time(0));
    disk.await_operation(Some((&[OperationKind::Sync], 1)));
    let mut database = disk.create("db").unwrap();
    database.write_at(0, b"rows").unwrap();
    database.sync_data().unwrap();
    disk.create("db2").unwrap();
    assert_eq!((disk.completion_in(1), disk.awaited()), (Time(4), Some((Time(2), Time(3)))));
    disk.begin_in(0, Time(1));
    let mut log = disk.create("log").unwrap();
    log.write_at(0, b"entry").unwrap();
    // The order: create db, write db, create log, sync db, write log, create db2.
    assert_eq!((disk.completion_in(0), disk.completion_in(1)), (Time(5), Time(6)));
    assert_eq!(disk.awaited(), Some((Time(3), Time(4))));
    let killed_at = |moment| {
        let fork = disk.fork(0);
        fork.kill(Time(moment));
        (fork.names("").join(" "), fork.read_file("log").unwrap_or_default().len())
    };
    assert_eq!(killed_at(2), ("db".to_owned(), 0));
    assert_eq!(killed_at(3), ("db log".to_owned(), 0));
    assert_eq!(killed_at(5), ("db log".to_owned(), 5));
    assert_eq!(killed_at(6), ("db db2 log".to_owned(), 5));
}

#[test]
fn with_a_journal_syncing_a_new_file_keeps_its_name_but_not_a_later_rename() {
    let survivors = |has_journal: bool, after_s: u64| {
        let disk = disk();
        has_journal.then(|| disk.enable_journal());
        disk.create_dir_all("dir").unwrap();
        let mut file = disk.create("dir/f").unwrap();
        file.sync_data().unwrap();
        disk.rename("dir/f", "dir/g").unwrap();
        file.sync_data().unwrap();
        let after_power_loss = |seed| {
            let fork = disk.fork(seed);
            fork.power_loss(disk.completion() + Duration::from_secs(after_s));
            fork.names("dir").concat()
        };
        Vec::from_iter((0..100).map(after_power_loss).collect::<BTreeSet<_>>())
    };
    assert_eq!(survivors(false, 6), ["", "f", "g"]);
    assert_eq!(survivors(true, 4), ["f", "g"]);
    assert_eq!(survivors(true, 6), ["g"]);
}

#[test]
fn with_a_journal_no_removal_overtakes_another() {
    let disk = disk();
    disk.enable_journal();
    disk.create_dir_all("dir").unwrap();
    let files = ["dir/a", "dir/b"];
    files.iter().for_each(|it| disk.create(it).unwrap().sync_data().unwrap());
    files.iter().for_each(|it| disk.remove(it).unwrap());
    let after_power_loss = |seed| {
        let fork = disk.fork(seed);
        fork.power_loss(disk.completion());
        fork.names("dir").concat()
    };
    assert_eq!(
        Vec::from_iter(BTreeSet::from_iter((0..100).map(after_power_loss))),
        ["", "ab", "b"]
    );
}
