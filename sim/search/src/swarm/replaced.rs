//! The built-in profiles of 0.2.0 that were renamed, merged or turned into ordinary scenarios.

use detsim_language::value::value_for;

/// The former and the current name of each renamed profile. The former names stay valid.
const RENAMED: &[(&str, &str)] = &[
    ("a-learner", "learner"),
    ("a-small-quota", "small-quota"),
    ("clients-of-all-kinds", "varied-clients"),
    ("leaders-that-change", "leader-transfers"),
    ("members-that-come-and-go", "membership-changes"),
    ("outages-beyond-timeouts", "long-outages"),
    ("a-full-segment", "full-wal-segment"),
    ("a-member-far-away", "distant-member"),
    ("a-quarter-of-an-hour", "long-run"),
    ("a-thousand-leases", "many-leases"),
    ("more-than-members-can-take", "overload"),
    ("a-downgrade-and-an-upgrade", "downgrade-and-upgrade"),
    ("a-downgrade-that-is-cancelled", "cancelled-downgrade"),
    ("a-full-database", "full-database"),
    ("a-log-that-lost-its-end", "truncated-wal"),
    ("a-restore", "backup-and-restore"),
    ("a-rolling-upgrade", "rolling-upgrade"),
    ("a-value-that-rots", "corrupted-value"),
    ("members-of-3.5", "upgrade-from-3.5"),
    ("restored-beside-a-member-of-old", "partial-restore"),
    ("rights-that-end", "revoked-permissions"),
    ("a-calm-cluster", "no-faults"),
    ("an-isolated-member", "isolated-member"),
    ("crashes-within-an-installation", "snapshot-install-crashes"),
    ("a-forced-new-cluster", "forced-new-cluster"),
    ("changes-that-risk-the-quorum", "strict-reconfig-check"),
    ("the-life-of-a-member", "member-lifecycle"),
    ("changing-rights", "changing-permissions"),
    ("leases-in-quick-succession", "rapid-leases"),
    ("leases-that-expire", "expiring-leases"),
    ("options-that-others-avoid", "keys-only-and-prev-kv"),
    ("watchers-that-fall-behind", "slow-watchers"),
];

/// Each current profile that replaces others, and the names of the replaced profiles.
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
    ("no-faults", "at-rest"),
];

/// Each former profile that is now an ordinary scenario of the group `incidents`, and its name
/// there.
const INCIDENTS: &[(&str, &str)] = &[
    ("a-leader-with-a-minority", "leader-in-minority"),
    ("a-learner-that-stays", "long-lived-learner"),
    ("a-long-tail-is-overwritten", "stale-entries-overwritten"),
    ("a-member-is-replaced", "member-replacement"),
    ("a-snapshot-on-its-way", "interrupted-snapshot-transfer"),
    ("alarms-that-stay", "persistent-alarms"),
    ("backups-that-break-off", "interrupted-backups"),
    ("leaders-that-stay-down", "successive-leader-failures"),
    ("leases-kept-elsewhere", "leases-renewed-via-new-leader"),
    ("names-that-resolve-late", "late-dns-resolution"),
    ("operators-who-err", "invalid-maintenance-requests"),
    ("operators-who-log-in", "maintenance-with-auth"),
    ("posts-in-place-of-streams", "raft-over-pipeline"),
    ("readers-and-watchers-left-behind", "clients-of-lagging-follower"),
    ("rights-to-leases", "lease-permissions"),
    ("snapshots-passed-on", "snapshot-from-former-follower"),
    ("waiters-whose-leases-expire", "waiter-lease-expiry"),
];

/// The current file stem of a renamed profile. Any other stem is returned unchanged.
pub fn current_name(stem: &str) -> &str {
    value_for(RENAMED, stem).unwrap_or(stem)
}

/// The name of the profile or the scenario that replaces the removed profile with this file stem.
pub fn successor(stem: &str) -> Option<String> {
    let merged = MERGED.iter().find(|(_, former)| former.split(' ').any(|name| name == stem));
    let profile = merged.map(|(now, _)| format!("profiles/{now}"));
    profile.or(value_for(INCIDENTS, stem).map(|now| format!("incidents/{now}")))
}
