//! What a member contributes to `/metrics`. Nothing here affects its behavior.

use super::Member;
use crate::config::CompatVersion;
use crate::id::MemberId;
use crate::version::Version;

/// A name, a help text and a value.
type Sample = (&'static str, &'static str, u64);

/// The state of the connection to one peer.
#[derive(Debug)]
pub struct PeerActivity {
    /// The peer.
    pub id: MemberId,
    /// Whether the peer is connected.
    pub is_active: bool,
    /// How often the peer was disconnected.
    pub disconnects: u64,
}

impl Member {
    /// The member's counters under etcd's names, with help texts.
    pub fn counters(&self) -> Vec<Sample> {
        let Some(server) = self.running() else { return Vec::new() };
        let store = &server.state.store.counts;
        let leases = &server.leases.counts;
        let expired = server.expiry.revocations_proposed;
        let reads = &server.waiting.reads;
        let failed = server.waiting.proposals.failed;
        let mut samples = vec![
            ("etcd_server_proposals_failed_total", "Proposals timed out or given up.", failed),
            ("etcd_mvcc_put_total", "Puts applied.", store.puts),
            ("etcd_mvcc_delete_total", "Deletes applied.", store.deletes),
            ("etcd_mvcc_range_total", "Ranges read.", store.ranges.get()),
            ("etcd_mvcc_txn_total", "Transactions of several operations.", store.txns.get()),
            ("etcd_debugging_mvcc_db_compaction_keys_total", "Versions removed.", store.compacted),
            ("etcd_debugging_lease_granted_total", "Leases granted.", leases.granted),
            ("etcd_debugging_lease_renewed_total", "Renewals as the leader.", leases.renewed),
            ("etcd_debugging_lease_revoked_total", "Leases revoked.", leases.revoked),
            ("etcd_debugging_server_lease_expired_total", "Expiries proposed.", expired),
            ("etcd_server_slow_read_indexes_total", "Stale or timed-out read indexes.", reads.slow),
            ("etcd_server_read_indexes_failed_total", "Lost to a leader change.", reads.failed),
        ];
        if server.config.compat == CompatVersion::V3_5 {
            samples.push(("etcd_debugging_mvcc_range_total", "Ranges read.", store.ranges.get()));
        }
        samples
    }

    /// The gauges that `stats` lacks, in the same form as `counters`.
    pub fn gauges(&self) -> Vec<Sample> {
        let Some(server) = self.running() else { return Vec::new() };
        let store = &server.state.store;
        let slow = server.hub.counts().unsynced as u64;
        vec![
            ("etcd_debugging_mvcc_keys_total", "Keys that exist now.", store.live_count()),
            ("etcd_debugging_mvcc_slow_watcher_total", "Watchers that are behind.", slow),
            (
                "etcd_debugging_mvcc_total_put_size_in_bytes",
                "Keys and values put.",
                store.counts.put_bytes,
            ),
            (
                "etcd_debugging_auth_revision",
                "Counts changes of users and roles.",
                server.state.auth.revision(),
            ),
        ]
    }

    /// The last compaction's revision, -1 before any.
    pub fn compact_revision(&self) -> i64 {
        self.running().map_or(-1, |server| server.state.store.compact_revision())
    }

    /// The cluster's version, once it is decided.
    pub fn cluster_version(&self) -> Option<&Version> {
        self.running()?.state.membership.cluster_version()
    }

    /// The state of the connection to each peer.
    pub fn peer_activity(&self) -> Vec<PeerActivity> {
        let Some(server) = self.running() else { return Vec::new() };
        let table = &server.cluster.peers;
        let activity = |id| PeerActivity {
            id,
            is_active: table.active_since().contains_key(&id),
            disconnects: table.disconnects.get(&id).copied().unwrap_or(0),
        };
        table.all().map(activity).collect()
    }
}
