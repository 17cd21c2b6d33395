//! Lists the rules of every checker, grouping those that are checked on the same cases. Reports use
//! the list to count checks per rule, and to name the rules that a sweep never exercised.

use super::Checker;

/// Rules that are checked on the same obligations.
pub(super) type Rules = &'static [&'static str];

/// An operation has a place in a linear order, and the model's reply there.
pub(super) const ORDER: Rules =
    &["stale-read", "lost-write", "wrong-reply", "wrong-revision", "wrong-prev-kv"];
/// The log explains an operation.
pub(super) const WITNESS: Rules = &[
    "double-write",
    "future-write",
    "unowed-write",
    "altered-write",
    "failed-write-applied",
    "real-time-order",
    "future-read",
];
/// The log explains a reply that is not about keys.
const STATES: Rules = &["wrong-alarms", "wrong-leases", "wrong-status", "wrong-owner"];
pub(super) const WATCHES: Rules =
    &["created-first", "after-cancel", "not-refused", "cancel-reason", "header"];
pub(super) const EVENTS: Rules = &["filter", "ordered", "unique", "atomic", "is-create", "prev-kv"];
/// Events, where the order of effects is known.
pub(super) const EVENT_CONTENTS: Rules = &["resumable", "reliable", "wrong-event"];
pub(super) const LOCAL_READS: Rules = &["uncommitted-read", "wrong-local-read", "wrong-refusal"];
pub(super) const TTLS: Rules = &["wrong-ttl", "ttl-too-long", "ttl-too-short", "foreign-key"];
pub(super) const LEASE_KEYS: Rules = &["partial-revoke", "keys-outlive-lease"];
/// Adya's anomalies, and what contradicts the order of versions.
pub(super) const DEPENDENCIES: Rules = &[
    "G0",
    "G0-process",
    "G0-realtime",
    "G1a",
    "G1b",
    "G1c",
    "G1c-process",
    "G1c-realtime",
    "G-single",
    "G-single-process",
    "G-single-realtime",
    "G2-item",
    "G2-item-process",
    "G2-item-realtime",
    "lost-update",
    "internal",
    "garbage-read",
    "wrong-value",
    "duplicate-write",
    "two-writers",
    "incompatible-order",
];
pub(super) const SET_READS: Rules = &["lost-element", "stale-element", "duplicated-element"];
pub(super) const HEADERS: Rules =
    &["header-identity", "shared-identity", "revision-went-back", "term-went-back"];
pub(super) const REVISIONS: Rules = &["revision-behind", "shared-revision", "step-revision"];
pub(super) const STATUS_CODES: Rules = &["status-code"];
pub(super) const KEY_VALUES: Rules =
    &["impossible-range", "impossible-event", "impossible-pair", "pair-changed", "version-order"];
pub(super) const TOKENS: Rules = &["came-back", "shared-token", "token-went-back"];
pub(super) const LISTS: Rules =
    &["page-from-future", "pages-out-of-order", "went-back", "caches-differ"];
pub(super) const CACHE_EVENTS: Rules = &["missed-event", "wrong-previous"];
pub(super) const CARRIED_CACHES: Rules = &["ahead-of-cluster", "not-refused"];
pub(super) const RAFT_STATES: Rules =
    &["election-safety", "term-monotone", "commit-monotone", "commit-beyond-log"];
pub(super) const VOTES: Rules = &["vote-once", "vote-durable"];
pub(super) const COMMITS: Rules = &["commit-quorum", "commit-old-term"];
pub(super) const ELECTED: Rules = &["election-quorum", "leader-not-voter", "leader-completeness"];
pub(super) const CONFIGURATIONS: Rules = &["quorum-overlap", "configuration-agreement"];
pub(super) const APPENDED_CHANGES: Rules = &["one-change"];
pub(super) const REPLACEMENTS: Rules = &["committed-replaced", "leader-append-only"];
pub(super) const RESUMED_LOGS: Rules = &["log-lost", "vote-lost"];
pub(super) const DATABASES: Rules =
    &["database-damaged", "database-behind-snapshot", "database-ahead-of-log", "database-lost"];
pub(super) const MEMBER_LISTS: Rules = &["wrong-list", "wrong-local-list", "wrong-reply"];
pub(super) const MEMBER_CONFIGURATIONS: Rules = &["wrong-configuration", "void-change"];
pub(super) const RESOURCES: Rules = &[
    "streams-kept",
    "watchers-kept",
    "sent-without-room",
    "backlog-exceeded",
    "proposal-kept",
    "inflight-exceeded",
    "requests-kept",
    "lease-times-kept",
];
pub(super) const FILES: Rules = &["purge-missed", "files-kept"];
const FLAGS: &[Rules] = &[
    &["compacted-early", "compaction-missed", "snapshot-missed", "catchup-cut"],
    &["no-pre-vote", "too-large", "unsafe-change", "progress-missed"],
    &["token-kept", "token-dropped"],
];
const MONITORING: &[Rules] = &[
    &["counter-decreased", "calls-miscounted", "revision-gauge", "wrong-page"],
    &["leader-gauge", "wrong-gauge", "healthy-without-leader"],
];

/// The rules for an application that serves etcd's API.
const SERVED: Rules =
    &["write-not-kept", "stale-answer", "wrong-answer", "wrong-events", "events-withheld"];

impl Checker {
    /// The rules that its findings can name.
    pub fn rules(self) -> impl Iterator<Item = &'static str> {
        self.groups().iter().flat_map(|group| group.iter().copied())
    }

    const fn groups(self) -> &'static [Rules] {
        match self {
            Checker::Linearizability => &[ORDER],
            Checker::Log => &[ORDER, WITNESS, STATES, &["unowed-entry"]],
            Checker::Watch => &[
                WATCHES,
                EVENTS,
                EVENT_CONTENTS,
                &["bookmarkable", "overtaken-progress", "undelivered", "progress-unanswered"],
                &["needless-end", "kept-without-leader"],
            ],
            Checker::Reads => &[LOCAL_READS],
            Checker::Leases => &[
                TTLS,
                LEASE_KEYS,
                &["expired-early", "expired-late", "grant-unseen", "id-taken", "resurrected"],
            ],
            Checker::Anomalies => &[DEPENDENCIES],
            Checker::SetFull => &[SET_READS],
            Checker::Headers => &[HEADERS, REVISIONS, KEY_VALUES, STATUS_CODES],
            Checker::Authorization => {
                &[&["not-allowed", "logged-out", "denied", "outdated", "wrong-reply"]]
            }
            Checker::Locks => &[TOKENS, &["two-holders", "stale-fenced-write"]],
            Checker::Elections => {
                &[TOKENS, &["two-leaders", "stale-proclaim"], &["wrong-observation", "unobserved"]]
            }
            Checker::Informers => &[
                LISTS,
                CACHE_EVENTS,
                CARRIED_CACHES,
                &["diverged", "not-converged", "stale-cache", "not-listed-again"],
            ],
            Checker::Replicas => &[
                &["hash-mismatch", "replica-divergence", "model-divergence"],
                &["false-alarm", "needless-alarm", "expiry-refused"],
            ],
            Checker::Recovery => {
                &[&["not-serving", "unanswered", "no-leader", "election-storm", "lagging"]]
            }
            Checker::Responsiveness => {
                &[&["hangs", "cannot-grow", "no-successor", "needs-no-space", "not-too-large"]]
            }
            Checker::Raft => &[
                RAFT_STATES,
                VOTES,
                COMMITS,
                ELECTED,
                CONFIGURATIONS,
                APPENDED_CHANGES,
                REPLACEMENTS,
                RESUMED_LOGS,
                DATABASES,
                &["applied-order", "log-matching", "ack-durable", "read-index", "promoted-unready"],
            ],
            Checker::Membership => &[MEMBER_LISTS, MEMBER_CONFIGURATIONS, &["ignored-change"]],
            Checker::Resources => {
                &[RESOURCES, FILES, &["log-kept", "quota-exceeded", "left-behind"]]
            }
            Checker::Flags => FLAGS,
            Checker::Restores => &[
                &["stale-snapshot", "wrong-snapshot", "shared-cluster", "hash-changed"],
                &["revision-decreased", "token-given-again", "watch-ahead-of-cluster"],
            ],
            Checker::Monitoring => MONITORING,
            Checker::Process => &[&["panic", "unexpected-exit"]],
            Checker::App => &[&["always", "unreachable", "two-holders", "exit"], SERVED],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rule_has_a_precedence_and_a_sentence() {
        for checker in Checker::ALL {
            for rule in checker.rules() {
                let (name, precedence) = (checker.name(), detsim_record::diagnosis::precedence);
                assert!(precedence(name, rule).is_some(), "add {name}/{rule} to rules.txt");
            }
        }
    }
}
