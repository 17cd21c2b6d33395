//! Deadlines that a correct member must meet. They are derived from etcd's own timers, the run's
//! settings and the size of its data. Work that no timer bounds, such as a sync or a password hash,
//! gets a round allowance. To fix a false alarm, correct the derivation or add an exemption for its
//! cause. Never add a safety margin.

use std::collections::BTreeSet;
use std::time::Duration;

use detsim_record::{
    Blob, Call, Command, History, Internals, MemberIndex, Operation, Retention, Settings, Time,
};

use crate::errors::waits;
use crate::requests::{payloads, put_bytes, puts};

/// The interval of etcd's TCP keepalive probes on connections to its peers.
pub const PEER_KEEPALIVE: Duration = Duration::from_secs(30);

/// How long a joining member may wait for each unreachable peer: two seconds for the member list,
/// seven for its version, and seven for the downgrade status.
pub const JOIN_PER_PEER: Duration = Duration::from_secs(16);

/// How long a message sent over a degraded link can delay those behind it.
pub const IN_FLIGHT: Duration = Duration::from_secs(10);
/// TCP's initial retransmission timeout, plus the same again for transit.
pub const RETRANSMISSION: Duration = Duration::from_millis(400);
/// How long peers take to replace a dead stream: etcd's read timeout, and a second to dial.
pub const REDIAL: Duration = Duration::from_secs(6);
/// How long etcd waits before it asks again for a read index. If a request for a read index is
/// lost, later reads wait this long too.
pub const READ_INDEX_RETRY: Duration = Duration::from_millis(500);
/// The resolution of a member's clock readings.
pub const CLOCK_RESOLUTION: Duration = Duration::from_millis(1);
/// How late a timer may fire: at the member's first step after its deadline.
pub const TIMER_DELAY: Duration = Duration::from_secs(1);
/// The part of etcd's request timeout that does not depend on the election timeout.
pub const REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(5);
/// How often a member purges old files (`purgeFileInterval` of etcd's server).
pub const PURGE_INTERVAL: Duration = Duration::from_secs(30);
/// The largest drift of a healthy member's clock, in parts per million. NTP slews a clock by at
/// most half of this.
pub const DRIFT_PPM_MAX: i32 = 1_000;
/// The number of requests in flight that counts as overload.
pub const OVERLOAD_REQUESTS: usize = 100;
/// The total size of the requests in flight that counts as overload. It is the size of a full raft
/// message (`maxSizePerMsg` of etcd's server).
pub const OVERLOAD_BYTES: usize = 1 << 20;
/// How long a watcher that is behind may wait, for each batch of such watchers on its member. This
/// is 14 rounds of etcd's `syncWatchersLoop`, which picks a batch at random. The chance that a
/// watcher waits longer is e^-14, or about one in a million.
pub const UNSYNCED_WAIT: Duration = Duration::from_millis(1_400);
/// A cluster that has recovered answers a small request within this time, plus the round trips.
pub const PATIENCE: Duration = Duration::from_millis(100);
/// The most round trips that a request needs. It takes one to its member, and three before that for
/// a new TLS connection. A follower then asks its leader, the leader asks a quorum, and a read may
/// first wait for the previous read index.
const ROUND_TRIPS_MAX: u32 = 8;
/// More terms than this after the recovery deadline are an election storm.
pub const TERMS_MAX: usize = 3;

/// The size in bytes of the pages that bbolt copies to commit one small entry. A reader may keep
/// the old pages from being reused.
pub const COPIED_BYTES: u64 = 8 * 4096;
/// The most that a row of the database takes beyond its key and value, in bytes.
const ROW_OVERHEAD: u64 = 512;
/// The most that encoding adds to a request, and to each of its parts, in bytes.
const ENCODING_OVERHEAD: u64 = 128;
/// The lowest rate at which a healthy member copies or hashes its database, in bytes per second.
const REWRITE_RATE: u64 = 100 << 20;
/// HTTP/2's initial flow-control window, in bytes.
const STREAM_WINDOW: u64 = 64 << 10;
/// Values of at least this many bytes can add up to a response that needs several flow-control
/// windows.
const LARGE_VALUE: usize = 1 << 10;
/// How many expired leases a leader revokes in a second (`leaseRevokeRate` of etcd's lessor).
const REVOKE_RATE: u64 = 1_000;

/// How often a leader compacts with `--auto-compaction-mode=revision`.
const REVISION_COMPACTIONS_APART: Duration = Duration::from_secs(300);

/// A client timeout that is longer than any deadline of a request to a small database. In the worst
/// case, the member has just found a leader and then loses the proposal.
pub fn patient_timeout(election: Duration) -> Duration {
    let settings =
        Settings { election_timeout_ms: election.as_millis() as u64, ..Settings::default() };
    let bounds = Bounds { settings, ..Bounds::default() };
    // The member catches up with its new leader, the lost proposal times out on a timer that may
    // fire late, and a raft round is allowed for the request itself.
    let latest = bounds.catch_up() + bounds.round() + bounds.lost_proposal() + TIMER_DELAY;
    // The timeout is the next whole second.
    Duration::from_secs(latest.as_secs() + 1)
}

/// How long a member may take to catch up once it has a working leader. The ten election timeouts
/// are an allowance.
pub fn catch_up(settings: &Settings) -> Duration {
    Duration::from_millis(settings.election_timeout_ms) * 10
}

/// When etcd gives up on a request (`ReqTimeout` of its configuration).
pub fn request_timeout(settings: &Settings) -> Duration {
    REQUEST_TIMEOUT_MIN + Duration::from_millis(settings.election_timeout_ms) * 2
}

/// How long a graceful stop may take. etcd waits for up to two request timeouts, and each request
/// timeout is five seconds plus two election timeouts. The other five seconds and the minimum of
/// 30 seconds are allowances.
pub fn stop(election: Duration) -> Duration {
    Duration::from_secs(30).max(Duration::from_secs(15) + election * 4)
}

/// The extra time that a stop may take if [`slow_stop`] finds a reason.
pub const SLOW_STOP: Duration = Duration::from_secs(120);

/// Names the unfinished work that may delay the stop of a real etcd member beyond [`stop`], if
/// there is any.
pub fn slow_stop(history: &History, member: MemberIndex) -> Option<&'static str> {
    let process = history.process_at(member, Time::NEVER).filter(|it| it.release.is_some())?;
    let mut unanswered = history.operations.iter().filter(|operation| {
        operation.member == member
            && process.started <= operation.invoked
            && operation.is_indefinite()
    });
    if unanswered.any(is_physical_compaction) {
        return Some("a physical compaction");
    }
    // The check is slow only while it waits for a peer that does not answer.
    let has_peer = history.processes.iter().any(|it| it.member != member);
    let is_checking = process.features.checks_corruption;
    (has_peer && is_checking).then_some("its periodic corruption check")
}

/// How long a link with this bandwidth takes to carry the largest database that the clients' puts
/// can have made.
pub fn transfer(history: &History, bytes_per_s: u64) -> Duration {
    time_for(Bounds::of(history, None).database_bytes, bytes_per_s)
}

fn is_physical_compaction(operation: &Operation) -> bool {
    matches!(operation.call, Call::Compact { physical: true, .. })
}

/// The number of distinct keys that clients have tried to put.
fn count_put_keys(history: &History) -> u64 {
    let all_puts = history.operations.iter().flat_map(|operation| puts(&operation.call));
    BTreeSet::from_iter(all_puts.map(|put| &put.key)).len() as u64
}

/// The size of a value if it is large, and otherwise 0.
fn bulk_size(value: &Blob) -> u64 {
    if value.0.len() < LARGE_VALUE { 0 } else { value.0.len() as u64 }
}

/// How long `bytes` take at this rate, rounded down to milliseconds.
fn time_for(bytes: u64, bytes_per_s: u64) -> Duration {
    Duration::from_millis(bytes.saturating_mul(1_000) / bytes_per_s.max(1))
}

/// The most database space that a key and a value of `bytes` take. Pages are at least half full.
pub const fn row_bytes(bytes: usize) -> u64 {
    2 * (bytes as u64 + ROW_OVERHEAD)
}

/// The TTL of an imported lease that is known to outlast its history: a hundred years.
pub const ENDLESS_TTL_S: i64 = 3_155_760_000;

/// The deadlines of one run, and the figures about the run that they depend on.
#[derive(Clone, Debug, Default)]
pub struct Bounds {
    settings: Settings,
    /// The largest size of a member's database, in bytes.
    database_bytes: u64,
    /// The most that the database grows by if no page is ever reused, in bytes.
    written_bytes: u64,
    /// The size of all large values, including those of restored snapshots, in bytes.
    bulk_bytes: u64,
    /// How long the slowest `usual` link or disk takes to carry all values, or the database if that
    /// is larger. A scenario describes its healthy hardware with `usual`.
    pub carrying: Duration,
    /// The longest round trip without faults.
    round_trip: Duration,
    /// Whether a server takes CPU profiles for its clients.
    is_profiled: bool,
    /// An upper bound on the number of rows that all compactions together visit.
    compacted_rows: u64,
    /// How many leases were requested.
    leases: u64,
    /// The largest minimum lease TTL of any process. It depends on the process's election timeout.
    largest_minimum_ttl_s: u64,
}

impl Bounds {
    /// The bounds for the settings and the data of a run. Without samples in `internals`, the size
    /// of the database is estimated from the puts.
    pub fn of(history: &History, internals: Option<&Internals>) -> Bounds {
        let mut rows = 0;
        let mut bytes = 0;
        let mut leases = 0;
        let mut compactions = 0;
        let restored = history.restored.last().and_then(|it| it.content.as_ref());
        let restored_changes = restored.iter().flat_map(|it| it.changes.iter());
        let mut bulk_bytes = restored_changes.map(|it| bulk_size(&it.kv.value)).sum();
        for operation in &history.operations {
            leases += u64::from(matches!(operation.call, Call::LeaseGrant { .. }));
            compactions += u64::from(matches!(operation.call, Call::Compact { .. }));
            for put in puts(&operation.call) {
                // Each put may be followed by a tombstone.
                rows += 2;
                bulk_bytes += bulk_size(&put.value);
                bytes += row_bytes(put_bytes(put));
            }
        }
        // Only the deadline of a physical compaction depends on the number of keys.
        let needs_keys = history.operations.iter().any(is_physical_compaction);
        let mut key_count = if needs_keys { count_put_keys(history) } else { 0 };
        // Automatic compactions and imported keys show only in the log.
        for entry in internals.iter().flat_map(|internals| &internals.committed) {
            match &entry.command {
                Command::Client(Call::Compact { .. }) if entry.op.is_none() => compactions += 1,
                Command::Imported(imported) => key_count += imported.changes.len() as u64,
                _ => {}
            }
        }
        let minimum_ttls = history.processes.iter().map(|it| it.settings.lease_ttl_min_s as u64);
        let measured = internals.iter().flat_map(|internals| &internals.measured);
        let database_bytes = measured.map(|sample| sample.database_bytes).max().unwrap_or(bytes);
        let carrying = history.hardware.bandwidth.map(|it| time_for(database_bytes.max(bytes), it));
        Bounds {
            settings: history.settings.clone(),
            database_bytes,
            carrying: carrying.unwrap_or_default(),
            // Each row, lease and compaction may have a commit of its own, which copies pages. Two
            // more such copies are an allowance.
            written_bytes: bytes + (rows + leases + compactions + 2) * COPIED_BYTES,
            bulk_bytes,
            round_trip: Duration::from_nanos(history.hardware.round_trip_ns),
            is_profiled: history.processes.iter().any(|process| process.features.serves_profiles),
            // A row is removed once, but each compaction visits the row that every key keeps.
            compacted_rows: rows + compactions * key_count,
            leases,
            largest_minimum_ttl_s: minimum_ttls.max().unwrap_or(0),
        }
    }

    /// The election timeout.
    pub fn election(&self) -> Duration {
        Duration::from_millis(self.settings.election_timeout_ms)
    }

    /// [`catch_up`] for the settings of this run.
    pub fn catch_up(&self) -> Duration {
        catch_up(&self.settings)
    }

    /// [`request_timeout`] for the settings of this run.
    pub fn request_timeout(&self) -> Duration {
        request_timeout(&self.settings)
    }

    /// How long voters must have followed a leader before the leader accepts a new member:
    /// `HealthInterval` of etcd's server, plus three election timeouts as an allowance for
    /// dialing all streams.
    pub fn healthy_interval(&self) -> Duration {
        Duration::from_secs(5) + self.election() * 3
    }

    /// How long one raft round may take. It covers the renewal of an expired lease, which blocks
    /// until the lease is revoked, and a defragmentation, which blocks applying. The two seconds
    /// and the three election timeouts are allowances.
    pub fn round(&self) -> Duration {
        Duration::from_secs(2) + self.election() * 3 + self.rewrite()
    }

    /// How long a member with a working leader may take to answer. `None` for calls that stay open
    /// by design.
    pub fn response(&self, call: &Call) -> Option<Duration> {
        Some(self.round() + self.work(call)?)
    }

    /// How long a healthy member may take to send a watch a response that is due. The member learns
    /// the commit index within an election timeout, and a timer then serves the watchers that are
    /// behind.
    pub fn silence(&self) -> Duration {
        TIMER_DELAY + self.election() + self.rewrite() + self.connection_busy()
    }

    /// How long a watcher takes to catch up with this many revisions. etcd's `syncWatchersLoop`
    /// sends it one batch every 100 ms.
    pub fn watch_catch_up(&self, revisions: i64) -> Duration {
        let batches = revisions.max(0) as u64 / self.settings.watch_batch_revisions.max(1);
        Duration::from_millis(100 * batches)
    }

    /// The extra time that a request takes if its proposal is lost and has to time out. The two
    /// election timeouts within the request timeout are subtracted, because [`Bounds::round`]
    /// counts them.
    pub fn lost_proposal(&self) -> Duration {
        self.request_timeout() - self.election() * 2
    }

    /// How long a client must have waited for its timeout to prove that a recovered cluster does
    /// not serve.
    pub fn patience(&self, call: &Call) -> Duration {
        match self.work(call) {
            // A call without extra work needs only the network and a commit.
            Some(Duration::ZERO) => PATIENCE + self.round_trip * ROUND_TRIPS_MAX,
            // Any other call gets an allowance of two election timeouts on top of its work.
            work => self.election() * 2 + work.unwrap_or_default(),
        }
    }

    /// The time that a call needs beyond one raft round. `None` for calls that stay open by design.
    fn work(&self, call: &Call) -> Option<Duration> {
        Some(match call {
            _ if waits(call) => return None,
            // Compactions run one after another, and sleep after each full batch.
            Call::Compact { physical: true, .. } => {
                let batches = self.compacted_rows / self.settings.compaction_batch_limit.max(1);
                let sleeps = self.settings.compaction_sleep_ms.saturating_mul(batches + 1);
                self.rewrite() + Duration::from_millis(sleeps)
            }
            // The stream needs a round trip for each flow-control window, and one for the request.
            Call::Snapshot { .. } => {
                self.round_trips(self.database_bytes.div_ceil(STREAM_WINDOW) + 1)
            }
            Call::Defragment | Call::Hash | Call::HashKv { .. } => self.rewrite(),
            // A transfer that does not complete, and a promotion that is retried, time out.
            Call::MoveLeader { .. } | Call::MemberPromote { .. } => self.request_timeout(),
            // Passwords are hashed with bcrypt.
            Call::Authenticate { .. } | Call::Auth(_) => Duration::from_secs(1),
            _ => Duration::ZERO,
        })
    }

    /// The time for `count` round trips. etcd's tuning guide requires that ten round trips fit into
    /// an election timeout.
    fn round_trips(&self, count: u64) -> Duration {
        self.election() / 10 * u32::try_from(count).unwrap_or(u32::MAX)
    }

    /// How long other responses may block a client's connection. These are responses with large
    /// values, and the one-second CPU profile that a client may request first under `option
    /// dialects`. Large values take a round trip for each flow-control window, but the allowance
    /// for them is limited to [`catch_up`].
    pub fn connection_busy(&self) -> Duration {
        self.round_trips(self.bulk_bytes / STREAM_WINDOW).min(self.catch_up())
            + Duration::from_secs(self.is_profiled.into())
    }

    /// How long it takes to read and write the whole database once.
    fn rewrite(&self) -> Duration {
        // Add a millisecond, because `time_for` rounds down.
        time_for(self.database_bytes, REWRITE_RATE) + Duration::from_millis(1)
    }

    /// An exclusive bound on the time that a leader change adds to a lease. The new leader adds an
    /// election timeout, and raises the TTL to its own minimum if that is higher. A minimum TTL
    /// is one and a half election timeouts, so the largest minimum also bounds that timeout.
    pub fn lease_extension(&self) -> Duration {
        let smallest = self.settings.lease_ttl_min_s.max(0) as u64;
        let largest = self.largest_minimum_ttl_s.max(smallest);
        // The first term bounds the election timeout, and the second bounds the rise of the TTL.
        Duration::from_secs(largest + (largest - smallest))
    }

    /// The time from a lease's expiry to its removal: the leader scans twice a second, then
    /// proposes and commits the revocation. Three seconds are allowed for that, and more if the
    /// run has so many leases that their revocations may queue.
    pub fn lease_removal(&self) -> Duration {
        Duration::from_secs(3 + self.leases / REVOKE_RATE)
    }

    /// The longest that a lease exists after a renewal, under a working leader.
    pub fn lease_life(&self, ttl: Duration) -> Duration {
        ttl + CLOCK_RESOLUTION + self.lease_extension() + self.lease_removal()
    }

    /// How long a working leader may take to compact a revision automatically, and how many newer
    /// revisions must exist first. etcd samples the revision ten times in a retention period, and
    /// may wait for another period before it compacts. `None` if no revision is ever compacted.
    pub fn compaction_lag(&self, retention: Retention) -> Option<(Duration, i64)> {
        let (lag, kept) = match retention {
            Retention::All => return None,
            // This allows two periods and two sampling intervals.
            Retention::Period(ms) => (Duration::from_millis(ms) * 22 / 10, 0),
            Retention::Revisions(kept) => (REVISION_COMPACTIONS_APART, kept),
        };
        // Three rounds are needed: to apply the revision, to finish an earlier compaction, and to
        // commit this compaction.
        Some((lag + self.round() * 3, kept))
    }

    /// Whether all requests together may fill the quota of a database that was empty.
    pub fn may_fill_quota(&self) -> bool {
        self.written_bytes >= self.settings.quota_bytes
    }

    /// Whether the encoded request may be larger than `--max-request-bytes`.
    pub fn may_be_too_large(&self, call: &Call) -> bool {
        let parts = payloads(call);
        let bytes = parts.iter().map(|bytes| *bytes as u64 + ENCODING_OVERHEAD).sum::<u64>();
        let wrappers = 1 + crate::limits::nested_count(call) as u64;
        bytes + wrappers * ENCODING_OVERHEAD > self.settings.max_request_bytes
    }
}

#[cfg(test)]
mod tests {
    use detsim_record::{ClientId, Release, ServerProcess};

    use super::*;

    #[test]
    fn only_unfinished_work_of_a_real_etcd_explains_a_slow_stop() {
        let is_explained = |release, physical, member, checks_corruption| {
            let mut history = History::default();
            let features = detsim_record::Features { checks_corruption, ..Default::default() };
            history.processes.push(ServerProcess { release, features, ..Default::default() });
            assert_eq!(slow_stop(&history, MemberIndex(0)), None);
            history.processes.push(ServerProcess { member: MemberIndex(1), ..Default::default() });
            let call = Call::Compact { revision: 2, physical };
            history.invoke(ClientId(0), MemberIndex(member), call, Time(1));
            slow_stop(&history, MemberIndex(0)).is_some()
        };
        let etcd = Release::parse("3.7.5");
        assert!(is_explained(etcd, true, 0, false) && is_explained(etcd, false, 0, true));
        assert!(!is_explained(etcd, false, 0, false) && !is_explained(etcd, true, 1, false));
        assert!(!is_explained(None, true, 0, true));
    }
}
