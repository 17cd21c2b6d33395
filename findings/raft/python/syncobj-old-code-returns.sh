#!/usr/bin/env bash
# PySyncObj 0.3.17: a node that has loaded a snapshot calls the old version of a method, and reports
# the new one.
#
# Expected: after `setCodeVersion(1)`, calls go to the methods marked `ver=1`.
# Instead: loading a snapshot restores the number, but selects the methods of version 0.
# Why it matters: a rolling upgrade is silently undone by a later restart, though only once the log
# has been compacted, which a short test does not wait for.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

syncobj_program 0.3.17 <<'END'
import sys

from cluster import Cluster
from pysyncobj import SyncObjConsumer, replicated


class Service(SyncObjConsumer):
    @replicated
    def call(self):
        return 'old code'

    @replicated(ver=1)
    def call(self):
        return 'new code'


def start():
    cluster = Cluster('a', Service, useFork=False, journalFile=f'{sys.argv[1]}/journal',
                      fullDumpFile=f'{sys.argv[1]}/snapshot')
    cluster.elect('a')
    return cluster


cluster = start()
cluster.nodes['a'].setCodeVersion(1)
for source in ('log', 'snapshot'):
    if source == 'snapshot':
        cluster.nodes['a'].forceLogCompaction()
    cluster.run('a')
    cluster.nodes['a'].destroy()
    cluster = start()
    print(f'restarted from the {source}: version', cluster.nodes['a'].getCodeVersion(), end=', ')
    cluster.state['a'].call(callback=lambda result, _: print(result))
    cluster.run('a')
END

shows "$python" "$program" "$work" <<'END'
restarted from the log: version 1, new code
restarted from the snapshot: version 1, old code
END
