#!/usr/bin/env bash
# Patroni 4.1.5: with the raft store, a replica is not woken when another node takes the leader
# lock.
#
# Expected: `watch` returns when the leader key is created, as it does when the key is deleted.
# Instead: the test for a new key also compares the name of the key with a time stamp, and is never
# true.
# Why it matters: a replica learns of the new primary up to a whole `loop_wait` later. Failover
# times do not carry over between this store and etcd.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../lib.sh"

patroni_raft_program 4.1.5 <<'END'
from cluster import one, two

print('taken:', one.attempt_to_acquire_leader())
print('the replica is woken:', two.watch(None, 5))
print('its store has the leader:', two.get_cluster().leader.name)
print('released:', one.delete_leader(one.get_cluster().leader))
print('the replica is woken:', two.watch(None, 5))
END

free_port
first=127.0.0.1:$port
free_port
shows "$python" "$program" "$first" "127.0.0.1:$port" <<'END'
taken: True
the replica is woken: False
its store has the leader: one
released: True
the replica is woken: True
END
