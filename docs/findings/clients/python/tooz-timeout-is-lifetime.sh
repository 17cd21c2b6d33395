#!/usr/bin/env bash
# tooz 9.2.0 for Python: the timeout for acquiring a lock becomes the lifetime of the lock.
#
# Expected: `acquire(timeout=2)` limits the acquisition, as documented, and automatic heartbeats
# keep the lock.
# Instead: the etcd driver uses the value as the TTL of the lease, while heartbeats keep the pace of
# `lock_timeout`. The lease expires between two of them.
# Why it matters: a caller that does not want to wait long loses the lock in the middle of its work.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages tooz==9.2.0 etcd3gw==2.8.0
cat >"$work/program.py" <<'END'
import sys
import time

from tooz import coordination

url = f'etcd3+http://{sys.argv[1]}'
holder, rival = (coordination.get_coordinator(url, name) for name in (b'holder', b'rival'))
holder.start(start_heart=True)
rival.start()
plain, timed = holder.get_lock(b'no timeout'), holder.get_lock(b'timeout=2')
print('acquired:', plain.acquire(), timed.acquire(timeout=2))
time.sleep(6)
for lock in (plain, timed):
    taken = rival.get_lock(lock.name).acquire(blocking=False)
    print(f'{lock.name.decode()}: the rival gets it after 6 seconds: {taken}')
END

start_etcd 3.7.4
shows "$python" "$work/program.py" "$endpoint" <<'END'
acquired: True True
no timeout: the rival gets it after 6 seconds: False
timeout=2: the rival gets it after 6 seconds: True
END
