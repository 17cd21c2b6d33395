#!/usr/bin/env bash
# pyraftlog 3.0.0 for Python: a heartbeat of a replaced leader makes the new leader follow it, in
# the old term.
#
# Expected: a request of an earlier term is refused, and its sender steps down.
# Instead: a node that is not a follower adopts the term of the request before it compares the two.
# Why it matters: when a partition heals, the outdated leader can get a majority again.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

pyraftlog_program 3.0.0 <<'END'
from cluster import elect, start

a, b, c = start('abc')
elect(a, b)
elect(b, c)
print('before: b is', b.state, 'in term', b.state.current_term)
for node in c, b:
    answer = node.on_message(a.state.append_entry_message(a, node.name, heartbeat=True))
    print(node.name, 'accepts the old heartbeat:', answer.data['response'])
print('after: b is', b.state, 'in term', b.state.current_term)
END

shows "$python" "$program" <<'END'
before: b is leader in term 2
c accepts the old heartbeat: False
b accepts the old heartbeat: True
after: b is follower in term 1
END
