//! The errors with which a server may exit, and the cause that each of them needs
//! (contract-cluster.md, section 9.3).

use detsim_record::{Exemption, ExitCause, ProcessExit};

/// The errors with which a joining member exits if no peer responds, or if a peer has a different
/// member list. Peers that do not report their versions in time count as incompatible.
const JOIN_ERRORS: [&str; 4] = [
    "incompatible with current running cluster",
    "cannot fetch cluster info from peer urls",
    "member count is unequal",
    "no match found for existing member",
];

/// Words of the errors with which etcd's WAL, its snapshot files and bbolt refuse damaged data.
const STORAGE_ERRORS: [&str; 18] = [
    "wal",
    "walpb",
    "unexpected eof",
    "unexpected block type",
    "proto",
    "snap",
    "snapshot",
    "backend",
    "database",
    "version mismatch",
    "checksum",
    "file size too small",
    "page",
    "pages",
    "pgid",
    "bucket",
    "unexpected fault address",
    "in bbolt",
];

/// The errors with which a removed member exits if it was not ready yet, and so cannot stop
/// gracefully.
const REMOVAL_ERRORS: [&str; 3] = ["permanently removed", "server is stopping", "server stopped"];

/// The error of a file that accepts no more writes after a disk error that the process survived.
const EARLIER_ERROR: &str = "an earlier write or sync failed";

/// The exemption that allows an exit, if there is one. The exit's error must match one of its
/// possible causes, and the first match counts.
pub fn exemption(exit: &ProcessExit) -> Option<Exemption> {
    let says = |texts: &[&str]| has_words(&exit.reason, texts);
    let of_disk = |errors| (Exemption::DiskError, says(errors) || says(&[EARLIER_ERROR]));
    exit.causes.iter().find_map(|cause| {
        let (exemption, is_explained) = match cause {
            ExitCause::IoError => of_disk(&["input/output error"]),
            ExitCause::NoSpace | ExitCause::ReadOnly if is_torn_wal(&exit.reason) => {
                (Exemption::DiskError, true)
            }
            ExitCause::NoSpace => of_disk(&["no space left on device"]),
            ExitCause::ReadOnly => of_disk(&["read-only"]),
            ExitCause::Damage => (Exemption::DamagedFiles, is_storage_error(&exit.reason)),
            ExitCause::Removal => (Exemption::Removed, exit.code == 0 || says(&REMOVAL_ERRORS)),
            ExitCause::Joining => (Exemption::FailedJoin, is_join_error(&exit.reason)),
            // Only an application has this cause, and the checker of applications handles it.
            ExitCause::FailedStart => return None,
        };
        is_explained.then_some(exemption)
    })
}

/// Whether an error is the one of a WAL whose last record is torn. A starting etcd copies the file
/// before it repairs that, and exits with this error if the disk does not take the copy.
pub fn is_torn_wal(error: &str) -> bool {
    error == "unexpected EOF" || error.starts_with("unexpected EOF: [wal]")
}

/// Whether an error is one with which a server refuses damaged files.
pub fn is_storage_error(error: &str) -> bool {
    has_words(error, &STORAGE_ERRORS)
}

/// Whether an error contains one of these texts, as whole words. Slashes and hyphens do not
/// separate words, so neither `member/wal` nor `--wal-dir` counts as `wal`. A dot does, so the name
/// of a `.wal` file counts.
fn has_words(error: &str, texts: &[&str]) -> bool {
    let error = error.to_lowercase().replace([':', ',', '.', '(', ')', '"', '\n'], " ");
    let error = format!(" {error} ");
    texts.iter().any(|text| error.contains(&format!(" {text} ")))
}

/// Whether a process exited because it could not join its cluster. Such a process has not written
/// anything yet.
pub fn is_join_error(reason: &str) -> bool {
    JOIN_ERRORS.iter().any(|error| reason.contains(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn excuse(cause: ExitCause, reason: &str) -> Option<Exemption> {
        exemption(&ProcessExit {
            code: 2,
            reason: reason.to_owned(),
            causes: vec![cause],
            ..ProcessExit::default()
        })
    }

    #[test]
    fn damage_excuses_a_runtime_error_only_in_bbolt() {
        let within = |package| {
            excuse(ExitCause::Damage, &format!("runtime error: index out of range, in {package}"))
        };
        assert_eq!((within("bbolt"), within("mvcc")), (Some(Exemption::DamagedFiles), None));
    }

    #[test]
    fn a_torn_wal_may_stay_unrepaired_only_on_a_disk_that_takes_no_writes() {
        let torn = |cause| excuse(cause, "unexpected EOF: [wal] max entry size limit exceeded");
        assert_eq!(torn(ExitCause::NoSpace), Some(Exemption::DiskError));
        assert_eq!((torn(ExitCause::IoError), torn(ExitCause::Joining)), (None, None));
        assert_eq!(excuse(ExitCause::NoSpace, "read snap/db: unexpected EOF"), None);
    }

    #[test]
    fn an_io_error_does_not_excuse_the_claim_that_a_file_is_damaged() {
        let after_error = |reason| excuse(ExitCause::IoError, reason);
        assert_eq!(after_error("read db: input/output error"), Some(Exemption::DiskError));
        assert_eq!(after_error("invalid database"), None);
    }
}
