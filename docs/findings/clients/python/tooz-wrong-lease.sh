#!/usr/bin/env bash
# tooz 9.2.0 for Python: a lock is lost in spite of heartbeats after a second attempt to take it has
# failed.
#
# Expected: a lock of the etcd driver stays with its holder as long as heartbeats succeed. An
# `acquire(blocking=False)` that says False changes nothing.
# Instead: each attempt replaces the lease that the lock object renews, also one that fails. The
# lease of the key runs out and another member gets the lock, while `heartbeat()` and `acquired` go
# on saying True.
# Why it matters: a periodic task that tries the lock while its last run still holds it is enough to
# let two machines work at once.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages tooz==9.2.0 etcd3gw==2.8.0
cat >"$work/hold.py" <<'END'
import sys
import time

from tooz import coordination

url = f'etcd3+http://{sys.argv[1]}?lock_timeout=4'
holder, rival = (coordination.get_coordinator(url, name) for name in (b'holder', b'rival'))
holder.start()
rival.start()
locks = [holder.get_lock(name) for name in (b'left alone', b'tried again')]
print('acquired:', *(lock.acquire() for lock in locks))
print('the second attempt:', locks[1].acquire(blocking=False))
for _ in range(16):
    holder.heartbeat()
    time.sleep(0.5)
for lock in locks:
    taken = rival.get_lock(lock.name).acquire(blocking=False)
    held = lock.heartbeat() and lock.acquired
    print(f'{lock.name.decode()}: the rival gets it: {taken}, the holder has it: {held}')
END

start_etcd 3.7.4
shows "$python" "$work/hold.py" "$endpoint" <<'END'
acquired: True True
the second attempt: False
left alone: the rival gets it: False, the holder has it: True
tried again: the rival gets it: True, the holder has it: True
END
