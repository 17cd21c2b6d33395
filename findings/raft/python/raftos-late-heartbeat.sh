#!/usr/bin/env bash
# raftos 0.2.6 for Python: a heartbeat that arrives late erases an acknowledged write.
#
# Expected: a follower only removes entries that conflict with those it is sent.
# Instead: it removes everything after the position that a message names, even if the message has no
# entries. It can then be elected without them.
# Why it matters: raftos uses UDP. One reordered datagram and a change of leader lose a committed
# write.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

raftos_program 0.2.6 <<'END'
import asyncio

from cluster import deliver, run, start, take


async def main():
    a, b, c = start('abc')
    a.to_candidate()
    await run('ab')
    a.state.heartbeat()
    late = await take()
    await asyncio.gather(a.set_value('key', 'value'), run('ab'))
    print('entries once the write is acknowledged:', len(a.log), len(b.log), len(c.log))
    deliver(late, 'b')
    await run('b')
    print('entries after the late heartbeat:', len(a.log), len(b.log), len(c.log))
    b.to_candidate()
    await run('bc')
    for _ in range(2):
        b.state.heartbeat()
        deliver(await take(), 'abc')
    print('entries under the next leader:', len(a.log), len(b.log), len(c.log))


asyncio.run(main())
END

shows "$python" "$program" <<'END'
entries once the write is acknowledged: 1 1 0
entries after the late heartbeat: 1 0 0
entries under the next leader: 0 0 0
END
