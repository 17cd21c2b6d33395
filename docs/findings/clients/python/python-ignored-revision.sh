#!/usr/bin/env bash
# etcd3 0.12.0 for Python: a read at an old revision returns the newest values, and limits and
# filters do nothing.
#
# Expected: `get_prefix` passes `revision`, `limit` and `min_mod_revision` on to etcd, or refuses
# them as it refuses arguments that it does not know.
# Instead: it takes them by name and leaves them out of the request.
# Why it matters: several reads at one revision are how a consistent view is had from etcd. Here
# they mix states, and are right in every test in which nobody writes meanwhile.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages etcd3==0.12.0 protobuf==3.20.3
cat >"$work/read.py" <<'END'
import sys

import etcd3

client = etcd3.client(*sys.argv[1].split(':'))
for key, value in ('job/1', 'old'), ('job/1', 'new'), ('job/2', 'added'):
    print(f'revision {client.put(key, value).header.revision}: {key} is {value}')
for option in {'revision': 2}, {'limit': 1}, {'min_mod_revision': 4}, {'unknown': 1}:
    try:
        print(option, *(value.decode() for value, _ in client.get_prefix('job/', **option)))
    except TypeError:
        print(option, 'is refused')
END

start_etcd 3.7.4
shows "$python" "$work/read.py" "$endpoint" <<'END'
revision 2: job/1 is old
revision 3: job/1 is new
revision 4: job/2 is added
{'revision': 2} new added
{'limit': 1} new added
{'min_mod_revision': 4} new added
{'unknown': 1} is refused
END
