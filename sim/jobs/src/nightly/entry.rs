//! The entry of one nightly run in the archive. A command can write only to this entry, and each
//! write keeps what earlier commands have put there.

use std::num::NonZeroUsize;

use crate::engine::Usage;
use detsim_outcomes::nights::Night;

use super::archive::Archive;
use super::tally;
use crate::sweep::{ShardState, SweepRecorder};

/// A nightly run's place among the archived ones.
pub struct Entry {
    /// The number that the nightly run has in the archive, or else the next free one.
    pub number: u64,
    /// The nightly runs that began before it, oldest first. It is compared with these.
    pub earlier: Vec<Night>,
    /// The nightly runs that began after it, oldest first.
    pub later: Vec<Night>,
    /// What earlier commands have archived of it.
    before: Option<Night>,
    /// `None` for a shard, which neither changes the archive nor reports what that has.
    archive: Option<Archive>,
}

/// The archived nightly run that has the identity of `night`.
pub fn archived_as<'a>(archived: &'a [Night], night: &Night) -> Option<&'a Night> {
    let origin = night.origin.as_ref()?;
    archived.iter().find(|other| other.has_origin(origin))
}

/// The highest number in the archive, or 0 if it is empty.
pub fn highest_number(archived: &[Night]) -> u64 {
    archived.iter().map(|night| night.number).max().unwrap_or(0)
}

impl Entry {
    /// Finds the place of `night` among all `archived` nightly runs, which are oldest first.
    pub fn find(archive: Option<Archive>, mut archived: Vec<Night>, night: &Night) -> Entry {
        let before = archived_as(&archived, night).cloned();
        let new = Night { number: highest_number(&archived) + 1, ..night.clone() };
        let own = before.as_ref().unwrap_or(&new);
        let number = own.number;
        let rank = own.rank();
        archived.retain(|other| other.number != number);
        let later = archived.split_off(archived.partition_point(|other| other.rank() < rank));
        let before = before.filter(|_| archive.is_some());
        Entry { number, earlier: archived, later, before, archive }
    }

    /// Completes `night` with the runs of these `shards`, and with what the entry already has.
    pub fn combine(
        &self,
        mut night: Night,
        recorder: &SweepRecorder,
        shards: &[ShardState],
    ) -> Night {
        tally::add_runs(&mut night, recorder, shards);
        if let Some(before) = &self.before {
            let muted = night.muted.clone();
            night.absorb(before.clone());
            night.muted = muted;
            let own = night.origin.as_mut().expect("it was found by its origin");
            own.follows = before.follows();
            // The files of an earlier attempt may be in another directory.
            for failure in night.failures.values_mut() {
                for link in [&mut failure.html_report, &mut failure.bundle] {
                    link.take_if(|file| !recorder.directory.path().join(file).is_file());
                }
            }
        }
        night.remarks.extend(self.archive.as_ref().and_then(|archive| archive.repair.clone()));
        night.is_late = !self.later.is_empty();
        night
    }

    /// Archives a nightly run that is under way, without the results of its seeds.
    ///
    /// # Errors
    ///
    /// If the archive cannot be written.
    pub fn save_progress(
        &self,
        night: &Night,
        recorder: &SweepRecorder,
        shards: &[ShardState],
    ) -> Result<(), Usage> {
        let Some(archive) = &self.archive else { return Ok(()) };
        self.put(archive, &self.combine(night.clone(), recorder, shards))
    }

    /// Archives the result of [`Entry::combine`], and then the results of its seeds. If `keep_runs`
    /// is given, such results stay only for that many of the newest nightly runs, and for this one.
    ///
    /// # Errors
    ///
    /// If the archive cannot be written.
    pub fn save(
        &self,
        night: &Night,
        recorder: &SweepRecorder,
        keep_runs: Option<NonZeroUsize>,
    ) -> Result<(), Usage> {
        let Some(archive) = &self.archive else { return Ok(()) };
        self.put(archive, night)?;
        let kept = keep_runs.map(|count| {
            let all = self.earlier.iter().chain([night]).chain(&self.later);
            let newest = all.rev().filter(|night| night.runs() > 0).take(count.get());
            Vec::from_iter(newest.chain([night]))
        });
        archive.put_runs(self.number, |put| recorder.logged(put), kept.as_deref())
    }

    fn put(&self, archive: &Archive, night: &Night) -> Result<(), Usage> {
        assert_eq!(night.number, self.number, "a command writes only to its own entry");
        archive.put_night(night)
    }
}
