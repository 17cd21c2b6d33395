#!/usr/bin/env bash
# etcd3-py 0.1.6 for Python: all who wait for a lock get it at once when it is released.
#
# Expected: one waiter gets the lock, and the others go on waiting.
# Instead: each waiter that sees the release writes the lock's key unless it holds its own name
# already, and so overwrites the new holder. `acquire` succeeds for them all.
# Why it matters: the lock works with one waiter, as in a small test, and fails under contention.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages etcd3-py==0.1.6
cat >"$work/wait.py" <<'END'
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import etcd3

host, port = sys.argv[1].split(':')
holder, *waiters = [etcd3.Client(host, int(port)).Lock('jobs') for _ in range(4)]
holder.acquire()
with ThreadPoolExecutor(3) as pool:
    calls = [pool.submit(waiter.acquire, timeout=20) for waiter in waiters]
    time.sleep(3)
    print('waiting while it is held:', sum(not call.done() for call in calls))
    holder.release()
    print('acquired after one release:', sum(bool(call.result()) for call in calls))
for waiter in waiters:
    waiter.release()
END

start_etcd 3.7.4
shows "$python" "$work/wait.py" "$endpoint" <<'END'
waiting while it is held: 3
acquired after one release: 3
END
