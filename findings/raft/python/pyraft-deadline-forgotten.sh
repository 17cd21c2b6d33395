#!/usr/bin/env bash
# pyraft 1.0.0 for Python: a key never expires on a node that got it from a snapshot.
#
# Expected: a snapshot carries the deadlines of keys along with the keys.
# Instead: it does, but the node goes on consulting the empty table of deadlines that it started
# with.
# Why it matters: nodes at the same index disagree on whether a key exists, and a lock with a
# lifetime stays taken.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

pyraft_program 1.0.0 <<'END'
import time

from cluster import running, until

with running('a') as a:
    a.request('set', 'lock', 'taken')
    a.request('expire', 'lock', '10')
    with running('b', leader=a) as b:
        until(lambda: b.index == a.index)
        time.sleep(12)
        for node in a, b:
            print(node.nid, 'at index', node.index, 'reads', node.request('get', 'lock'))
END

shows "$python" "$program" <<'END'
a at index 2 reads None
b at index 2 reads taken
END
