#!/usr/bin/env bash
# PySyncObj 0.3.17: a node that is stopped while it takes a snapshot loses the writes that it
# acknowledged meanwhile.
#
# Expected: a node restarts with its snapshot and with what its journal holds after that.
# Instead: a child process writes the snapshot, and a later tick trims the journal. If the node
# stops before that tick, the journal does not begin where the snapshot ends, and the next start
# clears all of it.
# Why it matters: an orderly stop with intact files loses committed entries. The larger the state,
# the longer that window; here the state takes two seconds to be saved.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

syncobj_program 0.3.17 <<'END'
import os
import sys
import time

from cluster import OUTCOMES, Cluster
from pysyncobj.batteries import ReplList


class SlowToSave:
    def __reduce__(self):
        time.sleep(2)
        return SlowToSave, ()


class Large(ReplList):
    def __init__(self):
        super().__init__()
        self.bulk = SlowToSave()


def start(name):
    path = f'{sys.argv[1]}/{name}'
    cluster = Cluster('a', Large, journalFile=f'{path}.journal', fullDumpFile=f'{path}.snapshot')
    cluster.elect('a')
    return cluster


for when in ('after', 'during'):
    cluster, told = start(when), []
    cluster.state['a'].append('first')
    cluster.run('a', 3)
    cluster.nodes['a'].forceLogCompaction()
    cluster.run('a', 1)
    cluster.state['a'].append('second', callback=lambda _, code: told.append(OUTCOMES[code]))
    cluster.run('a', 800 if when == 'after' else 3)
    cluster.nodes['a'].destroy()
    if when == 'during':
        os.wait()
    print(f'stopped {when} the snapshot:', *told, start(when).state['a'].rawData())
END

shows "$python" "$program" "$work" <<'END'
stopped after the snapshot: SUCCESS ['first', 'second']
stopped during the snapshot: SUCCESS ['first']
END
