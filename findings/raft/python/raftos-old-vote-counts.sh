#!/usr/bin/env bash
# raftos 0.2.6 for Python: a vote from an earlier term elects a second leader of the current one.
#
# Expected: a candidate ignores answers to its earlier campaigns.
# Instead: only requests are refused for an old term. A late vote is counted, though its sender has
# since voted for another node.
# Why it matters: one datagram that is delayed beyond an election timeout gives a term two leaders,
# without any node voting twice in it.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

raftos_program 0.2.6 <<'END'
import asyncio

from cluster import deliver, run, start, take


async def main():
    a, b, c = start('abc')
    a.to_candidate()
    deliver(await take(), 'b')
    vote = await take()
    print('the delayed vote is of term', vote[0][1]['term'])
    b.to_candidate()
    await run('bc')
    a.to_follower()
    a.to_candidate()
    await run('a')
    deliver(vote, 'a')
    for name, node in zip('abc', (a, b, c)):
        print(name, type(node.state).__name__, 'in term', node.storage.term)


asyncio.run(main())
END

shows "$python" "$program" <<'END'
the delayed vote is of term 1
a Leader in term 2
b Leader in term 2
c Follower in term 2
END
