#!/usr/bin/env bash
# aetcd 1.0.0 for Python: `watch_once` returns the error of a compacted revision as if it were the
# awaited event.
#
# Expected: a watch from a revision that is compacted raises `RevisionCompactedError`, as the
# iterator of `watch` does.
# Instead: `watch_once` hands the exception over as its result.
# Why it matters: `await watch_once(key, kind=DELETE)` is how one waits for a barrier to fall,
# without a look at the event. After a compaction the program goes on while the key is still there.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages aetcd==1.0.0
cat >"$work/barrier.py" <<'END'
import asyncio
import sys

import aetcd


async def main():
    async with aetcd.Client(*sys.argv[1].split(':')) as client:
        since = (await client.put(b'barrier', b'closed')).header.revision
        await client.compact((await client.put(b'other', b'')).header.revision)
        deletion = {'start_revision': since, 'kind': aetcd.EventKind.DELETE}
        try:
            async for _ in await client.watch(b'barrier', **deletion):
                break
        except aetcd.RevisionCompactedError as error:
            print('watch raises', type(error).__name__)
        result = await client.watch_once(b'barrier', timeout=10, **deletion)
        print('watch_once returns', type(result).__name__)
        print('the barrier is', (await client.get(b'barrier')).value.decode())


asyncio.run(main())
END

start_etcd 3.7.4
shows "$python" "$work/barrier.py" "$endpoint" <<'END'
watch raises RevisionCompactedError
watch_once returns RevisionCompactedError
the barrier is closed
END
