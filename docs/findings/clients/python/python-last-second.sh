#!/usr/bin/env bash
# etcd3gw 2.8.0 for Python: `Lease.ttl()` raises a `KeyError` in the last second of a lease.
#
# Expected: the remaining time counts down to 0, and is -1 once the lease has expired.
# Instead: etcd rounds down to whole seconds, its JSON gateway omits fields that are 0, and the
# client requires the field.
# Why it matters: code that renews a lease when little time is left fails exactly when renewal is
# most urgent.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages etcd3gw==2.8.0
cat >"$work/program.py" <<'END'
import sys
import time

import etcd3gw

lease = etcd3gw.client(*sys.argv[1].split(':')).lease(4)
seen = []
for _ in range(70):
    try:
        seen.append(lease.ttl())
    except KeyError as error:
        seen.append(repr(error))
    time.sleep(0.1)
print('the countdown ends:', *list(dict.fromkeys(seen))[-3:])
END

start_etcd 3.7.4
shows "$python" "$work/program.py" "$endpoint" <<'END'
the countdown ends: 1 KeyError('TTL') -1
END
