#!/usr/bin/env bash
# etcd3 0.12.0 for Python: who asks for a lock that is held gets a TypeError instead of waiting.
#
# Expected: `acquire(timeout=...)` waits until the lock is free, and says False when it was not in
# time.
# Instead: it fails at once, since tenacity 7.0.0 and later ask in another way how long to wait.
# etcd3 takes any version from 6.1.0 on, so that a new installation gets a new one.
# Why it matters: a lock works in every test in which nobody else wants it. With `tenacity==6.3.1`
# beside it the library waits.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages etcd3==0.12.0 tenacity==9.2.1 protobuf==3.20.3
cat >"$work/lock.py" <<'END'
import sys

import etcd3

host, port = sys.argv[1].split(':')
client = etcd3.client(host, int(port))


def acquire(name):
    try:
        return client.lock(name).acquire(timeout=1)
    except Exception as error:
        return type(error).__name__


print('a lock that is free:', acquire('jobs'))
print('a lock that is held:', acquire('jobs'))
END

start_etcd 3.6.17
shows "$python" "$work/lock.py" "$endpoint" <<'END'
a lock that is free: True
a lock that is held: TypeError
END
