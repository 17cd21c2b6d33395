#!/usr/bin/env bash
# aetcd 1.0.0 for Python: after a cancelled `watch()` call, the next watch gets the events of the
# wrong key.
#
# Expected: a watch reports changes of its own key.
# Instead: the server's confirmation goes to whichever call is waiting. The next call takes over the
# watch of the cancelled one and gets nothing for its own key.
# Why it matters: a task that is cancelled within one round trip makes an unrelated watch of the
# same client wrong, without an error.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages aetcd==1.0.0
cat >"$work/program.py" <<'END'
import asyncio
import sys

import aetcd


async def main():
    async with aetcd.Client(*sys.argv[1].split(':')) as etcd:
        abandoned = asyncio.create_task(etcd.watch(b'old'))
        await asyncio.sleep(0)
        abandoned.cancel()
        await asyncio.wait([abandoned])
        watch = await etcd.watch(b'new')
        await etcd.put(b'new', b'written first')
        await etcd.put(b'old', b'written second')
        event = await asyncio.wait_for(anext(aiter(watch)), 10)
        print('first event of the watch of new:', event.kv.key, event.kv.value)


asyncio.run(main())
END

start_etcd 3.7.4
shows "$python" "$work/program.py" "$endpoint" <<'END'
first event of the watch of new: b'old' b'written second'
END
