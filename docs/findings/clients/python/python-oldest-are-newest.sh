#!/usr/bin/env bash
# etcd-sdk-python 0.0.7: `max_create_revision` selects the newer keys instead of the older ones.
#
# Expected: the filter keeps the keys that were created at or before a revision.
# Instead: it is sent as `min_mod_revision`, a lower bound on another field.
# Why it matters: a lock recipe finds its predecessors with this filter, and a cleanup its expired
# keys. Both get the opposite set.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages etcd-sdk-python==0.0.7 protobuf==6.33.0
cat >"$work/program.py" <<'END'
import sys

import pyetcd

etcd = pyetcd.client(*sys.argv[1].split(':'))
created = [etcd.put(f'queue/{number}', 'job').header.revision for number in range(5)]
found = etcd.get_prefix('queue/', max_create_revision=created[2])
print('created no later than queue/2:', *(meta.key.decode() for _, meta in found))
END

start_etcd 3.7.4
shows "$python" "$work/program.py" "$endpoint" <<'END'
created no later than queue/2: queue/2 queue/3 queue/4
END
