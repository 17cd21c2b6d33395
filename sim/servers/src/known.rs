//! Known bugs in releases of etcd. Runs against an affected release work around them, report that
//! they did, and keep looking for new bugs.
//!
//! The releases with the fixes are from etcd's `CHANGELOG/CHANGELOG-3.*.md`, the first ones with
//! the bugs from its `tests/robustness/README.md`. Releases before 3.4 are left out.

use detsim_harness::world::Bypass::{self, Allow, Avoid, Corrupt, Exit, ExitAfter, SyncRename};
use detsim_harness::world::{KnownDefect, Symptoms, Trigger};
use detsim_record::{ExitCause, FaultKind};

use crate::Release;

/// A bug of some releases.
#[derive(Clone, Copy, Debug)]
pub struct Defect {
    /// What `option reproduce=` calls it: the number of its issue, if it has one.
    pub name: &'static str,
    /// What goes wrong.
    pub what: &'static str,
    /// The releases that have it, by minor version.
    pub releases: &'static [Affected],
    /// The pull requests that fixed it, as the changelogs name them.
    pub fix: &'static str,
    /// How runs work around it.
    pub bypasses: &'static [Bypass],
}

/// The patches of one minor version that have a bug.
#[derive(Clone, Copy, Debug)]
pub struct Affected {
    /// The first release with the bug.
    pub first: Release,
    /// The first patch without it, if there is one.
    pub fixed: Option<u32>,
}

const fn fixed(minor: u32, first: u32, fixed: u32) -> Affected {
    Affected { first: Release { minor, patch: first }, fixed: Some(fixed) }
}

const fn unfixed(minor: u32) -> Affected {
    Affected { first: Release { minor, patch: 0 }, fixed: None }
}

/// The checkers that see a member's data go wrong, each for the workloads that it reads.
const WRONG_DATA: &[&str] =
    &["linearizability", "log", "reads", "anomalies", "set-full", "headers", "replicas"];
const STALE_READS: &[&str] = &[
    "linearizability/stale-read",
    "log/stale-read",
    "headers/revision-behind",
    "set-full/stale-element",
    "anomalies/G-single-realtime",
    "anomalies/G-single-process",
];
const WRONG_PROGRESS: &[&str] = &["watch/bookmarkable", "watch/overtaken-progress"];
const LOST_EVENTS: &[&str] = &[
    "watch/resumable",
    "watch/reliable",
    // The rest of a transaction's events seem to come too early.
    "watch/ordered",
    "watch/bookmarkable",
    "watch/undelivered",
    "informers/missed-event",
    "informers/caches-differ",
    "informers/diverged",
];
const REPEATED_EVENTS: &[&str] = &[
    "watch/ordered",
    "watch/unique",
    "watch/resumable",
    "watch/bookmarkable",
    "informers/went-back",
];

/// What can leave a member so far behind that it needs a snapshot, while it keeps its watches.
const FALLS_BEHIND: Trigger = {
    use FaultKind::{Cut, Disk, HalfOpen, Hang, Link, Pause, Processor, Stall};
    Trigger::Fault(&[Cut, Link, HalfOpen, Pause, Processor, Stall, Hang, Disk])
};

/// The known defects.
pub const DEFECTS: &[Defect] = &[
    Defect {
        name: "13766",
        what: "a member that crashes under load skips an entry, and its data differs from then \
               on (etcd-io/etcd#13766)",
        releases: &[fixed(5, 0, 3)],
        fix: "#13908",
        bypasses: &[Corrupt(Symptoms { findings: WRONG_DATA, after: &[Trigger::Exit] })],
    },
    Defect {
        name: "14370",
        what: "the only member of a cluster loses an acknowledged write in a crash \
               (etcd-io/etcd#14370)",
        releases: &[fixed(4, 0, 21), fixed(5, 0, 5)],
        fix: "#14423, #14424",
        bypasses: &[Corrupt(Symptoms { findings: WRONG_DATA, after: &[Trigger::LoneExit] })],
    },
    Defect {
        name: "14685",
        what: "revisions differ between members after a crash during a defragmentation \
               (etcd-io/etcd#14685)",
        releases: &[fixed(5, 0, 6)],
        fix: "#14733",
        bypasses: &[Corrupt(Symptoms {
            findings: WRONG_DATA,
            after: &[Trigger::Defragmentation, Trigger::Exit],
        })],
    },
    Defect {
        name: "15220",
        what: "a requested progress notification overtakes events (etcd-io/etcd#15220)",
        releases: &[fixed(4, 0, 25), fixed(5, 0, 8)],
        fix: "#15697, #15695",
        bypasses: &[
            Avoid("progress-requests"),
            Allow(Symptoms { findings: WRONG_PROGRESS, after: &[] }),
        ],
    },
    Defect {
        name: "15247",
        what: "a leader that was paused, or whose disk stalled, revokes leases which its successor \
               keeps (etcd-io/etcd#15247)",
        releases: &[unfixed(4), unfixed(5), unfixed(6), unfixed(7)],
        fix: "#17465 and #17425, only for leaders whose clock has not ticked again",
        bypasses: &[Allow(Symptoms {
            findings: &["leases/expired-early"],
            after: &[Trigger::Fault(&[FaultKind::Pause, FaultKind::Hang, FaultKind::Disk])],
        })],
    },
    Defect {
        name: "15271",
        what: "a watch goes back in time when its member is sent a snapshot \
               (etcd-io/etcd#15271)",
        releases: &[fixed(4, 0, 25), fixed(5, 0, 8)],
        fix: "#15520, #15515",
        bypasses: &[Allow(Symptoms { findings: REPEATED_EVENTS, after: &[FALLS_BEHIND] })],
    },
    Defect {
        name: "17506",
        what: "a leader that is being deposed reports a lease's TTL as endless \
               (etcd-io/etcd#17506)",
        releases: &[fixed(4, 0, 32), fixed(5, 0, 14)],
        fix: "#17705, #17704",
        bypasses: &[Allow(Symptoms { findings: &["leases/ttl-too-long"], after: &[] })],
    },
    Defect {
        name: "17529",
        what: "a starved watch stream skips compacted events (etcd-io/etcd#17529)",
        releases: &[fixed(4, 0, 31), fixed(5, 0, 13)],
        fix: "#17610, #17612",
        bypasses: &[Allow(Symptoms { findings: LOST_EVENTS, after: &[Trigger::Compaction] })],
    },
    Defect {
        name: "17780",
        what: "the revision decreases after a crash during a compaction (etcd-io/etcd#17780)",
        releases: &[fixed(4, 0, 32), fixed(5, 0, 14)],
        fix: "#17864, #17865",
        bypasses: &[Corrupt(Symptoms {
            findings: WRONG_DATA,
            after: &[Trigger::Compaction, Trigger::Exit],
        })],
    },
    Defect {
        name: "18089",
        what: "a watch loses a deletion at the compacted revision (etcd-io/etcd#18089)",
        releases: &[fixed(4, 0, 36), fixed(5, 0, 16)],
        fix: "#18474; for 3.4 unconfirmed, and assumed to be no later than that of 19179",
        bypasses: &[Allow(Symptoms { findings: LOST_EVENTS, after: &[Trigger::Compaction] })],
    },
    Defect {
        name: "18667",
        what: "members apply a transaction differently if it writes and holds a range at a \
               compacted or future revision (etcd-io/etcd#18667)",
        releases: &[unfixed(4), unfixed(5), unfixed(6)],
        fix: "#21432",
        bypasses: &[Avoid("past-in-txn")],
    },
    Defect {
        name: "19179",
        what: "a watch from the compacted revision misses its deletion after a restart \
               (etcd-io/etcd#19179)",
        releases: &[fixed(4, 0, 36), fixed(5, 0, 18)],
        fix: "#19251, #19249",
        bypasses: &[Allow(Symptoms {
            findings: LOST_EVENTS,
            after: &[Trigger::Compaction, Trigger::Exit],
        })],
    },
    Defect {
        name: "20221",
        what: "a watch from a future revision gets earlier events or progress notifications \
               (etcd-io/etcd#20221)",
        releases: &[fixed(4, 0, 38), fixed(5, 0, 22), fixed(6, 0, 2)],
        fix: "#20291, #20290, #20286",
        bypasses: &[
            Allow(Symptoms { findings: WRONG_PROGRESS, after: &[] }),
            Allow(Symptoms {
                findings: &["watch/resumable", "informers/went-back"],
                after: &[FALLS_BEHIND],
            }),
        ],
    },
    Defect {
        name: "20418",
        what: "a member that was paused serves stale linearizable reads (etcd-io/etcd#20418)",
        releases: &[fixed(4, 20, 42), fixed(5, 0, 28), fixed(6, 0, 9)],
        fix: "#21423, #21421, #21417",
        bypasses: &[Allow(Symptoms {
            findings: STALE_READS,
            after: &[Trigger::Fault(&[FaultKind::Pause, FaultKind::Stall])],
        })],
    },
    Defect {
        name: "20707",
        what: "a watch from a negative revision is accepted (etcd-io/etcd#20707)",
        releases: &[unfixed(4), fixed(5, 0, 24), fixed(6, 0, 6)],
        fix: "#20709, #20707; for 3.4 unconfirmed",
        bypasses: &[Avoid("negative-revision")],
    },
    Defect {
        name: "22209",
        what: "ranges with keys_only leave out leases (etcd-io/etcd#22209)",
        releases: &[unfixed(7)],
        fix: "",
        bypasses: &[Avoid("keys-only")],
    },
    Defect {
        name: "snapshot-rename",
        what: "a member that loses power soon after it has installed a snapshot comes back with \
               its old data, and serves that as current",
        releases: &[unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        bypasses: &[SyncRename(".snap.db")],
    },
    Defect {
        name: "overtaken-progress",
        what: "a new watch on a shared stream is told of progress before it has been sent the \
               events up to there",
        releases: &[unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        bypasses: &[Allow(Symptoms { findings: &["watch/overtaken-progress"], after: &[] })],
    },
    Defect {
        name: "compact-zero",
        what: "after a compaction at revision 0, the corruption check can raise a false alarm",
        releases: &[unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        bypasses: &[Avoid("compact-zero")],
    },
    Defect {
        name: "quiet-watch",
        what: "a watch that has missed nothing is cancelled as compacted when its member is sent \
               a snapshot",
        releases: &[unfixed(4), unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        bypasses: &[Allow(Symptoms { findings: &["watch/cancel-reason"], after: &[FALLS_BEHIND] })],
    },
    Defect {
        name: "empty-hash",
        what: "the hash of a revision without keys changes when it is compacted, so corruption \
               checks raise a false alarm, or keep an intact member from starting",
        releases: &[unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        bypasses: &[Avoid("empty-store")],
    },
    Defect {
        name: "grant-unseen",
        what: "a new leader answers that an acknowledged lease is gone, until it has committed an \
               entry in its term",
        releases: &[unfixed(4), unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        bypasses: &[Allow(Symptoms { findings: &["leases/grant-unseen"], after: &[] })],
    },
    Defect {
        name: "previous",
        what: "the first events of a watch may come without the previous pairs that it asked \
               for, where the member is busy",
        releases: &[unfixed(4), unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        bypasses: &[Avoid("previous")],
    },
    Defect {
        name: "removed",
        what: "a removed member may crash instead of shutting down gracefully",
        releases: &[unfixed(4), unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        bypasses: &[
            Exit("failed to find local ID in cluster members"),
            ExitAfter(ExitCause::Removal, "nil pointer dereference, in bbolt"),
        ],
    },
    Defect {
        name: "unread-meta",
        what: "a member calls its database invalid if the first read of it fails",
        releases: &[unfixed(4), fixed(5, 0, 8)],
        fix: "#15222, which brings bbolt 1.3.7; for 3.4 unconfirmed",
        bypasses: &[ExitAfter(ExitCause::IoError, "invalid database")],
    },
];

/// The known defects of a release, each once for each of its bypasses.
pub fn of_etcd(release: Release) -> Vec<KnownDefect> {
    let covers = |it: &Affected| {
        let is_unfixed = it.fixed.is_none_or(|fixed| release.patch < fixed);
        release.minor == it.first.minor && release >= it.first && is_unfixed
    };
    let defects = DEFECTS.iter().filter(|defect| defect.releases.iter().any(covers));
    let each = |&Defect { name, what, bypasses, .. }: &Defect| {
        bypasses.iter().map(move |&bypass| KnownDefect { name, bypass, what })
    };
    defects.flat_map(each).collect()
}

#[cfg(test)]
mod tests {
    use detsim_harness::language::parse;
    use detsim_harness::run::VOCABULARY;
    use detsim_judge::check::Checker;

    use super::*;

    #[test]
    fn a_defect_is_known_from_its_first_release_until_its_fix() {
        let has = |text| of_etcd(Release::parse(text).unwrap()).iter().any(|it| it.name == "20418");
        assert!(["3.4.20", "3.4.41", "3.5.0", "3.5.27", "3.6.8"].into_iter().all(has));
        assert!(!["3.4.19", "3.4.42", "3.5.28", "3.6.9", "3.7.0"].into_iter().any(has));
    }

    #[test]
    fn bypasses_name_findings_and_parameters_that_exist() {
        let is_legal =
            |line: String| parse("", &format!("cluster n1\n{line}\n"), VOCABULARY).is_ok();
        let is_finding = |name: &&str| {
            Checker::ALL.iter().any(|checker| {
                let is_rule = |rule| format!("{}/{rule}", checker.name()) == *name;
                checker.name() == *name || checker.rules().any(is_rule)
            })
        };
        for bypass in DEFECTS.iter().flat_map(|defect| defect.bypasses) {
            let is_known = match bypass {
                Allow(it) | Corrupt(it) => it.findings.iter().all(is_finding),
                Avoid(it) => ["mixed", "watch"]
                    .iter()
                    .any(|kind| is_legal(format!("workload {kind} avoid={it}"))),
                Exit(_) | ExitAfter(..) | SyncRename(_) => true,
            };
            assert!(is_known, "{bypass:?}");
        }
    }

    #[test]
    fn the_guide_has_the_table() {
        let span = |it: &Affected| match it.fixed {
            Some(fixed) => format!("{} to 3.{}.{}", it.first, it.first.minor, fixed - 1),
            None => format!("3.{}", it.first.minor),
        };
        let guide = include_str!("../../../docs/real-etcd.md");
        for Defect { name, what, releases, fix, .. } in DEFECTS {
            let what = what.split(" (etcd-io").next().unwrap();
            let releases = releases.iter().map(span).collect::<Vec<_>>().join(", ");
            let row = format!("| `{name}` | {what} | {releases} | {fix} |");
            assert!(guide.contains(&row), "{row}");
        }
    }
}
