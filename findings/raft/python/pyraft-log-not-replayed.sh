#!/usr/bin/env bash
# pyraft 1.0.0 for Python: writes that were logged after a checkpoint are not recovered with it.
#
# Expected: loading a checkpoint replays the later log.
# Instead: only a log file that begins exactly after the checkpoint is looked for, and a named
# checkpoint does not begin a new file. An unnamed one does, and replaying that file raises a
# `TypeError`.
# Why it matters: acknowledged writes are on disk, but the node either starts without them or does
# not start.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

pyraft_program 1.0.0 <<'END'
import glob

from cluster import running

for name, file in ('unnamed', None), ('named', 'raft_named_backup.dat'):
    with running(name) as node:
        node.request('set', 'key', 'old')
        node.checkpoint(file)
        assert node.request('set', 'key', 'new') is True
    [saved] = glob.glob(f'raft_{name}_*.dat')
    try:
        with running(name, checkpoint=saved) as node:
            print(f'{name}:', node.request('get', 'key'))
    except TypeError:
        print(f'{name}: TypeError')
END

shows "$python" "$program" <<'END'
unnamed: TypeError
named: old
END
