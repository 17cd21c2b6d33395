#!/usr/bin/env bash
# raftos 0.2.6 for Python: a node that has once set a replicated value never reads what others write
# to it.
#
# Expected: `Replicated.get()` on the leader returns the value in its state machine.
# Instead: after the first `set()`, the object answers from its own copy. Losing and regaining the
# leadership does not reset it.
# Why it matters: a leader that returns continues from its old value, and overwrites what was
# committed in between.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

raftos_program 0.2.6 <<'END'
import asyncio

from cluster import deliver, run, start, take
from raftos import Replicated


async def elect(node):
    for _ in range(2):
        if node.get_leader() != node.id:
            node.to_candidate()
            deliver(await take(), 'abc')
            await run('abc')


async def main():
    a, b, _ = start('abc')
    counter = Replicated('counter')
    await elect(a)
    await asyncio.gather(counter.set(1), run('abc'))
    await elect(b)
    await asyncio.gather(b.set_value('counter', 2), run('abc'))
    await elect(a)
    print('a new object reads:', await Replicated('counter').get())
    print('the first object reads:', await counter.get())


asyncio.run(main())
END

shows "$python" "$program" <<'END'
a new object reads: 2
the first object reads: 1
END
