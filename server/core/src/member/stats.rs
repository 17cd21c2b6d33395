//! White-box statistics on a member's memory use, for checking its bounds.
//!
//! Nothing here affects behavior. Collecting them scans the pending proposals and the watch
//! streams, so it should not be done at every step.

use std::time::Duration;

use super::Member;
use crate::time::Monotonic;

/// Statistics of a running member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberStats {
    /// The index before the first in-memory log entry.
    pub log_base: u64,
    /// The size of the entries in the log.
    pub log_bytes: u64,
    /// The log's last index.
    pub log_last: u64,
    /// The last index that this process has applied.
    pub applied: u64,
    /// The last index that is durable in the database.
    pub durable: u64,
    /// The index of the newest raft snapshot.
    pub snapshot: u64,
    /// How many times the database has been pinned.
    pub pins: u64,
    /// Pinned states that raft has not decided to send yet.
    pub offers: u64,
    /// How often the start of a round of reads was put off for more readers.
    pub lingered: u64,
    /// Whether log compaction is suspended for a peer.
    pub is_log_held: bool,
    /// Open watch streams.
    pub streams: u64,
    /// Open streams of all kinds, including any that a service has failed to forget.
    pub all_streams: u64,
    /// The watchers of the watch streams.
    pub watchers: u64,
    /// Watch control responses blocked by flow control.
    pub queued_answers: u64,
    /// The largest number of appends in flight to any peer.
    pub appends_in_flight: u64,
    /// Pending client requests.
    pub requests: u64,
    /// The number of leases.
    pub leases: u64,
    /// Scheduled lease expiry timers.
    pub lease_timer_count: u64,
    /// Proposals that wait for their results.
    pub proposals: u64,
    /// How long the oldest proposal has waited for its result.
    pub longest_wait: Duration,
    /// The database size that counts against the quota.
    pub database_bytes: u64,
    /// The part of `database_bytes` that is in use.
    pub database_used_bytes: u64,
}

impl Member {
    /// White box: memory statistics, while the member is running.
    pub fn stats(&self, now: Monotonic) -> Option<MemberStats> {
        let running = self.running()?;
        let counts = running.hub.counts();
        let lessor = &running.state.lessor;
        let size = running.persistence.size();
        Some(MemberStats {
            log_base: running.consensus.log().base(),
            log_bytes: running.consensus.log().bytes(),
            log_last: running.consensus.view().last_index,
            applied: running.applied.index(),
            durable: running.persistence.durable_index(),
            snapshot: running.snapshots.saved,
            pins: running.snapshots.pin_count,
            offers: running.snapshots.offers() as u64,
            lingered: running.waiting.reads.lingered,
            is_log_held: running.snapshots.holds_log(now),
            streams: counts.streams as u64,
            all_streams: running.stream_count() as u64,
            watchers: counts.watchers as u64,
            queued_answers: counts.queued_answers as u64,
            appends_in_flight: running.consensus.appends_in_flight() as u64,
            requests: running.waiting.pending_requests.len() as u64,
            leases: lessor.lease_count() as u64,
            lease_timer_count: lessor.timer_count() as u64,
            proposals: running.waiting.proposals.len() as u64,
            longest_wait: running.waiting.proposals.longest_wait(now),
            database_bytes: size.total_bytes,
            database_used_bytes: size.in_use_bytes,
        })
    }
}
