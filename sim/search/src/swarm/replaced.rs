//! The built-in profiles of 0.2.0 that are gone, and what replaces each.

/// A profile of today, and those whose work it does.
const MERGED: [(&str, &str); 10] = [
    ("network", "quorums-that-shift unreliable-links members-that-catch-up"),
    (
        "crashes",
        "crashes-at-disk-operations crashes-within-maintenance crashes-within-the-code restarts",
    ),
    ("disks", "disk-errors disks-that-lose-data a-slow-member"),
    ("stalls", "members-that-stand-still"),
    ("batch-sizes", "rare-commits"),
    ("registers", "a-crowd-of-readers transactions"),
    ("large-entries", "large-values"),
    ("after-a-crash", "after-a-kill after-a-power-loss"),
    ("signed-tokens", "mutual-tls"),
    ("a-calm-cluster", "at-rest"),
];

/// These scripted one incident each. They are now ordinary scenarios of the group `incidents`.
const INCIDENTS: &str = "\
         backups-that-break-off alarms-that-stay \
         rights-to-leases a-leader-with-a-minority a-long-tail-is-overwritten \
         a-snapshot-on-its-way leaders-that-stay-down leases-kept-elsewhere \
         readers-and-watchers-left-behind waiters-whose-leases-expire a-learner-that-stays \
         a-member-is-replaced names-that-resolve-late operators-who-err operators-who-log-in \
         posts-in-place-of-streams snapshots-passed-on";

/// The name of the profile or the scenario that replaces the profile with this file stem, if any.
pub fn successor(stem: &str) -> Option<String> {
    let is_among = |names: &str| names.split(' ').any(|name| name == stem);
    let merged = MERGED.iter().find(|(_, former)| is_among(former));
    let profile = merged.map(|(now, _)| format!("profiles/{now}"));
    profile.or(is_among(INCIDENTS).then(|| format!("incidents/{stem}")))
}
