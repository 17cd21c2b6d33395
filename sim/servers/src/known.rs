//! Known bugs in released etcd versions, each reproduced by our scenarios. Runs against an affected
//! version work around them, report that they did, and keep looking for new bugs.

use detsim_record::FaultKind;

use detsim_harness::world::{Bypass, KnownDefect};

/// Each defect with the affected minor versions of etcd 3.
const KNOWN: [(std::ops::RangeInclusive<u32>, KnownDefect); 5] = [
    (
        0..=6,
        KnownDefect {
            bypass: Bypass::Avoid("past-in-txn"),
            what: "members apply a transaction differently if it writes and holds a range at a \
                   compacted or future revision (etcd-io/etcd#18667)",
        },
    ),
    (
        0..=7,
        KnownDefect {
            bypass: Bypass::Avoid("previous"),
            what: "the first events of a watch may come without the previous pairs that it asked \
                   for, where the member is busy",
        },
    ),
    (
        7..=7,
        KnownDefect {
            bypass: Bypass::Avoid("keys-only"),
            what: "ranges with keys_only leave out leases (etcd-io/etcd#22209)",
        },
    ),
    (
        0..=7,
        KnownDefect {
            bypass: Bypass::Exit("failed to find local ID in cluster members"),
            what: "a removed member crashes on the next request instead of shutting down \
                   gracefully",
        },
    ),
    (
        0..=7,
        KnownDefect {
            bypass: Bypass::Allow { finding: "leases/expired-early", after: FaultKind::Pause },
            what: "a leader that was paused revokes leases which its successor keeps \
                   (etcd-io/etcd#15247, which is fixed only for leaders whose clock has not \
                   ticked again)",
        },
    ),
];

/// The known defects of etcd `3.minor`.
pub fn of_etcd(minor: u32) -> Vec<KnownDefect> {
    let has = KNOWN.iter().filter(|(versions, _)| versions.contains(&minor));
    has.map(|(_, defect)| *defect).collect()
}
