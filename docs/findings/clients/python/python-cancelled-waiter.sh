#!/usr/bin/env bash
# etcd3aio 0.3.0 for Python: a lock goes to a waiter that has already given up.
#
# Expected: a waiter that is cancelled leaves the queue, as in etcd's Go client.
# Instead: its key stays until its lease expires, and holds the lock once the real holder has
# released it.
# Why it matters: a timeout is applied by cancelling. Each caller that times out behind the
# abandoned key leaves another, so retries keep an unused lock taken.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages etcd3aio==0.3.0
cat >"$work/program.py" <<'END'
import asyncio
import sys

from etcd3aio import Etcd3Client


async def main():
    async with Etcd3Client([sys.argv[1]]) as etcd:
        async def attempt():
            try:
                async with asyncio.timeout(2), etcd.lock('job'):
                    return 'acquired'
            except TimeoutError:
                return 'timed out'

        print('while free:', await attempt())
        async with etcd.lock('job'):
            print('while held:', await attempt())
        print('after the release:', await attempt())
        print('keys left:', (await etcd.kv.get(b'\0', range_end=b'\0')).count)


asyncio.run(main())
END

start_etcd 3.7.4
shows "$python" "$work/program.py" "$endpoint" <<'END'
while free: acquired
while held: timed out
after the release: timed out
keys left: 2
END
