#!/usr/bin/env bash
# Patroni 4.1.5: with the raft store, the leader lock of a node whose clock is behind expires early.
#
# Expected: a lock with a `ttl` of 30 lasts 30 seconds whatever time of day its holder has, like an
# etcd lease.
# Instead: the holder computes the deadline from its own clock, and the raft leader compares it with
# another. Here the clock is set back only for the call that takes the lock.
# Why it matters: a constant offset between clocks lets a second node take the lock before the first
# is due to renew it.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../lib.sh"

patroni_raft_program 4.1.5 <<'END'
import time
from threading import current_thread, main_thread
from unittest.mock import patch

from cluster import one, two

for offset in 0, 29:
    with patch('patroni.dcs.raft.time', wraps=time) as clock:
        clock.time = lambda: time.time() - (offset if current_thread() is main_thread() else 0)
        print(f'one, {offset} seconds behind, takes the lock:', one.attempt_to_acquire_leader())
    time.sleep(4)
    print('two takes it 4 seconds later:', two.attempt_to_acquire_leader())
    one.delete_leader(one.get_cluster().leader)
END

free_port
first=127.0.0.1:$port
free_port
shows "$python" "$program" "$first" "127.0.0.1:$port" <<'END'
one, 0 seconds behind, takes the lock: True
two takes it 4 seconds later: False
one, 29 seconds behind, takes the lock: True
two takes it 4 seconds later: True
END
