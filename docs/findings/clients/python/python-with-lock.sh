#!/usr/bin/env bash
# etcd3gw 2.8.0 for Python: `with client.lock(...)` goes on without the lock when somebody has it.
#
# Expected: a lock that is used as a context manager waits until it is free, or raises an error. So
# do those of Python's own `threading`.
# Instead: it tries once, forgets whether that worked, and runs the block in any case.
# Why it matters: the block is what must not run twice at once. It excludes nobody, without an error
# or a line in a log. `acquire()` says False then, so that only those who call it themselves know.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages etcd3gw==2.8.0
cat >"$work/work.py" <<'END'
import sys

from etcd3gw.client import Etcd3Client

host, port = sys.argv[1].split(':')
first, second = Etcd3Client(host, int(port)), Etcd3Client(host, int(port))

with first.lock('jobs') as lock:
    print('the first works, and has the lock:', lock.is_acquired())
    with second.lock('jobs') as other:
        print('the second works, and has the lock:', other.is_acquired())
        print('the first still has it:', lock.is_acquired())
END

start_etcd 3.6.17
shows "$python" "$work/work.py" "$endpoint" <<'END'
the first works, and has the lock: True
the second works, and has the lock: False
the first still has it: True
END
