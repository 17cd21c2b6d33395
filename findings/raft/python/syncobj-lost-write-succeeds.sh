#!/usr/bin/env bash
# PySyncObj 0.3.17: a write that no other node ever had is reported as successful when a snapshot
# arrives.
#
# Expected: a leader that was cut off and replaced reports its pending write as discarded. It does
# when it catches up from the new leader's log.
# Instead: each part of a snapshot carries the leader's commit index, and the node takes it over
# without comparing logs. A tick between two parts applies its own stale entry and reports success.
# Then the snapshot removes the write.
# Why it matters: an acknowledged write is lost without a crash, and all nodes agree afterwards, so
# that only a check of the history finds it.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

syncobj_program 0.3.17 <<'END'
from cluster import OUTCOMES, Cluster
from pysyncobj.batteries import ReplList

for source in ('log', 'snapshot'):
    cluster, told = Cluster('abc', ReplList), []
    cluster.elect('a')
    cluster.connect('bc')
    cluster.state['a'].append('cut off', callback=lambda _, code: told.append(OUTCOMES[code]))
    cluster.run('a')
    cluster.elect('b')
    for number in range(3):
        cluster.state['b'].append(number)
    cluster.run('b')
    if source == 'snapshot':
        cluster.nodes['b'].forceLogCompaction()
        cluster.run('b')
    cluster.connect('abc')
    cluster.run('abc', 200)
    print(f'from the {source}:', *told, *(each.rawData() for each in cluster.state.values()))
END

shows "$python" "$program" <<'END'
from the log: DISCARDED [0, 1, 2] [0, 1, 2] [0, 1, 2]
from the snapshot: SUCCESS [0, 1, 2] [0, 1, 2] [0, 1, 2]
END
