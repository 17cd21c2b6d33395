#!/usr/bin/env bash
# etcd3gw 2.8.0 for Python: `watch_prefix_once` tells of keys outside the prefix, or of none at all.
#
# Expected: it returns the first event that `watch_prefix` tells for the same arguments.
# Instead: the end of its range goes through base64 twice, so that etcd watches up to an unrelated
# key. For /jobs/ that takes in every later key that begins with a slash; for jobs/ the range is
# empty, and the call runs out of time.
# Why it matters: who waits for a job is woken with somebody else's key and value. A test that
# writes only below its own prefix does not see that.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages etcd3gw==2.8.0
cat >"$work/once.py" <<'END'
import sys

from etcd3gw.client import Etcd3Client
from etcd3gw.exceptions import WatchTimedOut

client = Etcd3Client(*sys.argv[1].split(':'))
for key in '/users/1', '/jobs/1', 'jobs/1':
    client.put(key, 'value')
for prefix in '/jobs/', 'jobs/':
    events, cancel = client.watch_prefix(prefix, start_revision=1)
    print(prefix, 'watch_prefix:', next(events)['kv']['key'].decode())
    cancel()
    try:
        told = client.watch_prefix_once(prefix, timeout=3, start_revision=1)['kv']['key'].decode()
    except WatchTimedOut:
        told = 'nothing'
    print(prefix, 'watch_prefix_once:', told)
END

start_etcd 3.7.4
shows "$python" "$work/once.py" "$endpoint" <<'END'
/jobs/ watch_prefix: /jobs/1
/jobs/ watch_prefix_once: /users/1
jobs/ watch_prefix: jobs/1
jobs/ watch_prefix_once: nothing
END
