#!/usr/bin/env bash
# PySyncObj 0.3.17: replicas of a set pop different elements once one of them has loaded a snapshot.
#
# Expected: `ReplSet.pop()` removes an arbitrary element, but the same one on every node.
# Instead: each node pops from its own Python set. What that returns depends on the set's history,
# which a snapshot does not keep. Small integers show it: no random hash takes part.
# Why it matters: nodes with equal contents and equal logs differ from then on. A pool of free
# numbers hands out one of them twice.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

syncobj_program 0.3.17 <<'END'
from cluster import Cluster
from pysyncobj.batteries import ReplSet

cluster = Cluster('abc', ReplSet)
cluster.connect('ab')
cluster.elect('a')
pool = cluster.state['a']
pool.update([1, 2, 3])
pool.pop()
pool.add(1)
cluster.run('a')
cluster.nodes['a'].forceLogCompaction()
cluster.run('a')
cluster.connect('abc')
cluster.run('a')


def show(when):
    cluster.run('abc', 200)
    print(when, *(sorted(each.rawData()) for each in cluster.state.values()))


show('the third node has caught up:')
pool.pop()
show('after one pop:')
END

shows "$python" "$program" <<'END'
the third node has caught up: [1, 2, 3] [1, 2, 3] [1, 2, 3]
after one pop: [1, 3] [1, 3] [2, 3]
END
