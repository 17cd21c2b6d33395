#!/usr/bin/env bash
# boltdb 0.0.2 for Python: a read transaction sees a write that was committed after it began.
#
# Expected: this port of Bolt gives a reader the state from when its transaction began, as Bolt
# does.
# Instead: pages that a commit frees are reused by the next one, even while a reader still refers to
# them.
# Why it matters: a scan or backup that runs beside writes is no snapshot. One commit in between
# does not show it; two do.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

python_packages boltdb==0.0.2
cat >"$work/program.py" <<'END'
import sys

from boltdb import BoltDB

db = BoltDB(sys.argv[1])


def write(value):
    with db.update() as tx:
        tx.bucket().put(b'key', value)


for commits in (1, 2):
    write(b'before')
    with db.view() as reader:
        for _ in range(commits):
            write(b'after')
        print(f'commits since it began: {commits}, it reads:', reader.bucket().get(b'key').decode())
END

shows "$python" "$work/program.py" "$work/db" <<'END'
commits since it began: 1, it reads: before
commits since it began: 2, it reads: after
END
