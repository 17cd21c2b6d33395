#!/usr/bin/env bash
# httpetcd 0.3.3 for Python: releasing an expired lock raises an HTTP 404 error instead of
# `KVLockExpired`.
#
# Expected: `release()` reports an expired lock as `refresh()` does; it has code for that.
# Instead: etcd's JSON gateway answers the revocation of an unknown lease with status 404, and the
# client raises on the status before it reads the error code.
# Why it matters: the sign that a critical section outlived its lock escapes every handler for the
# library's exceptions.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages httpetcd==0.3.3
cat >"$work/program.py" <<'END'
import sys
import time

from httpetcd import clients, exceptions

etcd = clients.get_wrapped_client([f'http://{sys.argv[1]}'], 'app', 10)
etcd.kvlock.acquire('job', ttl=30).release()
print('released in time')
lock = etcd.kvlock.acquire('job', ttl=2)
time.sleep(5)
for call in (lock.refresh, lock.release):
    try:
        call()
    except exceptions.EtcdException as error:
        print(f'{call.__name__}:', type(error).__name__)
    except OSError as error:
        print(f'{call.__name__}:', type(error).__name__, error.response.status_code)
END

start_etcd 3.7.4
shows "$python" "$work/program.py" "$endpoint" <<'END'
released in time
refresh: KVLockExpired
release: HTTPError 404
END
