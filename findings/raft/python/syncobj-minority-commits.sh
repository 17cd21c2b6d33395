#!/usr/bin/env bash
# PySyncObj 0.3.17: two nodes of five commit a write, with an acknowledgement of other entries from
# an earlier term.
#
# Expected: a leader counts only acknowledgements of its present term, as Raft asks.
# Instead: they carry no term. One that is delayed until the same node leads again counts for
# whatever has these indexes by then. The write succeeds, and the next leader does not have it.
# Why it matters: one link that stalls during two elections can lose an acknowledged write. No
# message has to be repeated or reordered. The transport here is the script's own, and does not time
# out.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

syncobj_program 0.3.17 <<'END'
from cluster import OUTCOMES, Cluster
from pysyncobj.batteries import ReplList

for arrives in (False, True):
    cluster, told = Cluster('abcde', ReplList), []
    cluster.elect('a')
    cluster.connect('ab')
    cluster.links.remove(('b', 'a'))
    for _ in range(3):
        cluster.state['a'].append('never committed')
    cluster.run('a')

    cluster.connect('cde')
    cluster.elect('c')
    cluster.connect('acde')
    cluster.run('c')
    cluster.elect('a')

    cluster.connect('ac')
    cluster.state['a'].append('write', callback=lambda _, code: told.append(OUTCOMES[code]))
    cluster.run('a')
    if arrives:
        cluster.links.add(('b', 'a'))
    cluster.run('a')

    cluster.connect('bde')
    cluster.elect('d')
    cluster.state['d'].append('next')
    cluster.run('d')
    print(f'the old answer arrives: {arrives}, told: {told}, then:', cluster.state['d'].rawData())
END

shows "$python" "$program" <<'END'
the old answer arrives: False, told: [], then: ['next']
the old answer arrives: True, told: ['SUCCESS'], then: ['next']
END
