#!/usr/bin/env bash
# pyraftlog 3.0.0 for Python: both halves of a cluster of four elect a leader.
#
# Expected: a majority of four nodes is three.
# Instead: the threshold is half of the other nodes, rounded down, but the count includes the node
# itself. That is only right for clusters of odd size.
# Why it matters: tests with three or five nodes pass, and an even split of four has two leaders in
# one term.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

pyraftlog_program 3.0.0 <<'END'
from cluster import elect, start

a, b, c, d = start('abcd')
elect(a, b)
elect(c, d)
for node in a, b, c, d:
    print(node.name, node.state, 'in term', node.state.current_term)
END

shows "$python" "$program" <<'END'
a leader in term 1
b follower in term 1
c leader in term 1
d follower in term 1
END
