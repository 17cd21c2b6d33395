scope: example
restapi:
  listen: 0.0.0.0:8008
bootstrap:
  dcs: {ttl: 30, loop_wait: 10, retry_timeout: 10}
postgresql:
  listen: 0.0.0.0:5432
  data_dir: data
  parameters: {unix_socket_directories: /tmp, shared_buffers: 8MB}
  pg_hba: [host all all all trust, host replication all all trust]
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
