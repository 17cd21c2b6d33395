#!/usr/bin/env bash
# etcd3-async-client 0.3.1 for Python: a watch leaves out the change at its `start_revision`.
#
# Expected: `start_revision` is inclusive, like the field of that name in etcd.
# Instead: the client takes it for the last revision that it has seen, and asks for the one after.
# Why it matters: reading at a revision and watching from the next, the usual way to fill a cache,
# misses a change.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages etcd3-async-client==0.3.1
cat >"$work/program.py" <<'END'
import asyncio
import sys

from etcd_client.async_client import EtcdAsyncClient, EtcdConfig


async def main():
    async with EtcdAsyncClient(EtcdConfig(sys.argv[1], 'root', 'example', insecure=True)) as etcd:
        start = (await etcd.get_prefix('job/')).header.revision + 1
        for key in 'job/first', 'job/second':
            print(key, 'is written at', (await etcd.put(key, 'value')).header.revision)
        event = await anext(etcd.watch_prefix('job/', start_revision=start))
        print('a watch from', start, 'begins with', event.kv.key.decode())


asyncio.run(main())
END

start_etcd 3.7.4
# The client always logs in.
etcd_tool etcdctl 3.7.4
"$tool" --endpoints "$endpoint" user add root:example >/dev/null
"$tool" --endpoints "$endpoint" auth enable >/dev/null 2>&1
shows "$python" "$work/program.py" "$endpoint" <<'END'
job/first is written at 2
job/second is written at 3
a watch from 2 begins with job/second
END
