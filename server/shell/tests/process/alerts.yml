# The conditions of the alerts in etcd's monitoring mixin, for one cluster and in seconds. The metrics
# and thresholds are the mixin's. Its windows of minutes are 10 s here, nothing waits in `pending`, and
# fragmentation has no least size.
groups:
  - name: rates
    rules:
      - record: calls:rate
        expr: sum by (instance, grpc_method, grpc_code) (rate(grpc_server_handled_total[10s]))
      - record: failed_calls:rate
        expr: calls:rate{grpc_code=~"DataLoss|DeadlineExceeded|FailedPrecondition|Internal|ResourceExhausted|Unavailable|Unknown"}
      - alert: MemberDown
        expr: up == 0
      - alert: PeerUnreachable
        expr: sum by (To) (rate(etcd_network_peer_sent_failures_total[10s])) > 0.01
      - alert: InsufficientMembers
        expr: 2 * sum(up) < count(up) + 1
      - alert: NoLeader
        expr: etcd_server_has_leader == 0
      - alert: LeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total[30s]) >= 4
      - alert: FailedProposals
        expr: rate(etcd_server_proposals_failed_total[10s]) > 5
      - alert: FailedRequests
        expr: sum without (grpc_code) (failed_calls:rate) > 0.05 * sum without (grpc_code) (calls:rate)
      - alert: SlowRequests
        expr: histogram_quantile(0.99, rate(grpc_server_handling_seconds_bucket{grpc_type="unary", grpc_method!="Defragment"}[10s])) > 0.15
      - alert: SlowPeers
        expr: histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket[10s])) > 0.15
      - alert: SlowFsyncs
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[10s])) > 0.5
      - alert: SlowCommits
        expr: histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket[10s])) > 0.25
      - alert: LowSpace
        expr: etcd_mvcc_db_total_size_in_bytes > 0.95 * etcd_server_quota_backend_bytes
      - alert: DatabaseGrowth
        expr: predict_linear(etcd_mvcc_db_total_size_in_bytes[10s], 10) > etcd_server_quota_backend_bytes
      - alert: Fragmentation
        expr: 2 * etcd_mvcc_db_total_size_in_use_in_bytes < etcd_mvcc_db_total_size_in_bytes > 1e6
