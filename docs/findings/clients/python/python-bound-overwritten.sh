#!/usr/bin/env bash
# aetcd 1.0.0 for Python: a transaction with a lower and an upper bound checks only the last one.
#
# Expected: `[version > 5, version < 10]` is two comparisons.
# Instead: the comparison operators modify their left operand and return it, so the list holds the
# last comparison twice.
# Why it matters: moving a repeated expression into a variable silently removes a guard from a
# write.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages aetcd==1.0.0
cat >"$work/program.py" <<'END'
import asyncio
import sys

import aetcd


async def main():
    async with aetcd.Client(*sys.argv[1].split(':')) as etcd:
        await etcd.put(b'key', b'at version 1')
        version_of = etcd.transactions.version
        version = version_of(b'key')
        for name, guards in (
            ('written out', [version_of(b'key') > 5, version_of(b'key') < 10]),
            ('with a variable', [version > 5, version < 10]),
        ):
            succeeded, _ = await etcd.transaction(guards, [], [])
            print(f'1 lies between 5 and 10, {name}:', succeeded)


asyncio.run(main())
END

start_etcd 3.7.4
shows "$python" "$work/program.py" "$endpoint" <<'END'
1 lies between 5 and 10, written out: False
1 lies between 5 and 10, with a variable: True
END
