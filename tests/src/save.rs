//! Saving a snapshot to a failing disk reports the error and preserves any existing file of that
//! name.

use detcd::backup::{NamedPath, save};
use detcd::proto::etcdserverpb::SnapshotResponse;
use detcd::storage::disk::Disk;
use detsim::disk::{DiskTimes, Fault, Time, VirtualDisk};
use detsim::seed::Streams;

#[test]
fn a_failed_save_preserves_the_existing_file() {
    for (fault, text) in [
        (Fault::Full, "could not write snapshot: write s.db.part: no space left on device"),
        (Fault::WriteError, "could not write snapshot: write s.db.part: input/output error"),
        (Fault::SyncError, "could not fsync snapshot: fsync s.db.part: input/output error"),
    ] {
        let disk = VirtualDisk::new(DiskTimes::STEPS, Streams::new(1).stream("disk"));
        disk.begin(Time(0));
        let file = NamedPath::new("s.db", "s.db");
        let chunk = |byte| {
            let blob = vec![byte; 544].into();
            std::iter::once(Ok(SnapshotResponse { blob, ..SnapshotResponse::default() }))
        };
        save(&disk, &file, chunk(1)).unwrap();
        // The disk fails once the file is open.
        let failing = chunk(2).inspect(|_| disk.inject(fault));
        let error = save(&disk, &file, failing).unwrap_err();
        assert_eq!((error.to_string().as_str(), error.exit_code()), (text, 5));
        assert_eq!(disk.list("").unwrap(), ["s.db"]);
        assert_eq!(disk.read_file("s.db").unwrap(), [1; 544]);
    }
}
