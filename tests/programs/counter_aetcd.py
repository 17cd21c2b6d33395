"""The counter of README.md with aetcd, which uses asyncio and grpcio.

Its transaction has the shape of Kubernetes' updates, because kine accepts few others.
"""

import asyncio
import sys
from urllib.parse import urlsplit

import aetcd

KEY = b"/counter"


async def increment(client):
    """Returns the new count, or None if somebody else was faster."""
    found, txn = await client.get(KEY), client.transactions
    count, revision = (int(found.value) + 1, found.mod_revision) if found else (1, 0)
    succeeded, _ = await client.transaction(
        [txn.mod(KEY) == revision], [txn.put(KEY, b"%d" % count)], [txn.get(KEY)]
    )
    return count if succeeded else None


async def main(url):
    async with aetcd.Client(url.hostname, url.port, timeout=1) as client:
        events = await client.watch(KEY)
        print("watching", flush=True)
        counts = []
        while len(counts) < 30:
            await asyncio.sleep(0.2)
            try:
                if count := await increment(client):
                    counts.append(count)
            except aetcd.ClientError as error:
                print(repr(error), flush=True)
        async for event in events:
            if int(event.kv.value) >= counts[-1]:
                break
        print("counted to", counts[-1])


asyncio.run(main(urlsplit(sys.argv[1])))
