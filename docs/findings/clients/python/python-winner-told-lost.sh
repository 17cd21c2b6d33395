#!/usr/bin/env bash
# etcd3aio 0.3.0 for Python: a transaction that took effect is reported as not succeeded when its
# answer was lost.
#
# Expected: a write whose connection breaks raises an error, since its outcome is unknown.
# Instead: the client sends it again. The second attempt compares with what the first one wrote, and
# its answer is returned as the only one.
# Why it matters: the only claimant of a key is told that it lost, and a loop around
# compare-and-swap applies its change twice. A checker of the history would blame the server.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages etcd3aio==0.3.0
cat >"$work/claim.py" <<'END'
import asyncio
import sys

from etcd3aio import Etcd3Client

armed = True


async def relay(reader, writer):
    """Passes bytes on, but breaks the connection at the first answer that names the owner."""
    async def copy(source, sink, answers):
        global armed
        while data := await source.read(65536):
            if armed and answers and b'the only client' in data:
                armed = False
                break
            sink.write(data)
        sink.close()

    from_etcd, to_etcd = await asyncio.open_connection(*sys.argv[1].split(':'))
    await asyncio.gather(copy(reader, to_etcd, False), copy(from_etcd, writer, True))


async def main():
    server = await asyncio.start_server(relay, '127.0.0.1', 0)
    async with Etcd3Client([f'127.0.0.1:{server.sockets[0].getsockname()[1]}']) as client:
        kv = client.kv
        for key in ('answer lost', 'answer received'):
            answer = await kv.txn([kv.txn_compare_create_revision(key, 0)],
                                  [kv.txn_op_put(key, 'the only client'), kv.txn_op_get(key)])
            owner = (await kv.get(key)).kvs[0].value.decode()
            print(f'{key}: succeeded: {answer.succeeded}, owner: {owner}')
    await asyncio.sleep(0.5)


asyncio.run(main())
END

start_etcd 3.7.4
shows "$python" "$work/claim.py" "$endpoint" <<'END'
answer lost: succeeded: False, owner: the only client
answer received: succeeded: True, owner: the only client
END
