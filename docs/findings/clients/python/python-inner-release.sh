#!/usr/bin/env bash
# etcd3-py 0.1.6 for Python: a reentrant lock that was acquired twice is free after one release.
#
# Expected: a reentrant lock is held until each acquisition has been released.
# Instead: a second acquisition through the same object succeeds without being counted. Only those
# through separate objects are.
# Why it matters: after a helper has entered and left the lock, its caller goes on without it.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages etcd3-py==0.1.6
cat >"$work/program.py" <<'END'
import sys

from etcd3 import Client, Lock

etcd = Client(*sys.argv[1].split(':'))
lock = etcd.Lock('job', reentrant=Lock.THREAD)
rival = etcd.Lock('job')
lock.acquire()
with lock:
    print('acquired twice, the rival gets it:', bool(rival.acquire(block=False)))
print('released once, the rival gets it:', bool(rival.acquire(block=False)))
END

start_etcd 3.7.4
shows "$python" "$work/program.py" "$endpoint" <<'END'
acquired twice, the rival gets it: False
released once, the rival gets it: True
END
