#!/usr/bin/env bash
# `etcd grpc-proxy` 3.7.4 and aetcd 1.0.0 for Python: refreshing a lease fails through the proxy.
#
# Expected: a keep-alive is answered even if the client has closed its sending side, as etcd does.
# Instead: the proxy cancels the stream at the end of the requests, without waiting for pending
# answers.
# Why it matters: a client that opens one stream for each refresh works until a proxy is put in
# front of the cluster.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

python_packages aetcd==1.0.0
cat >"$work/program.py" <<'END'
import asyncio
import sys

import aetcd


async def main():
    for name, address in zip(('direct', 'proxy'), sys.argv[1:]):
        async with aetcd.Client(*address.split(':'), timeout=10) as etcd:
            outcomes = []
            # A race: the answer can overtake the end of the requests.
            for _ in range(30):
                lease = await etcd.lease(60)
                try:
                    outcomes.append(f'TTL {(await lease.refresh()).TTL}')
                except aetcd.ClientError as error:
                    outcomes.append(f'error: {error}')
            print(f'{name}, most often:', max(outcomes, key=outcomes.count))


asyncio.run(main())
END

start_etcd 3.7.4
start_proxy 3.7.4
shows "$python" "$work/program.py" "$endpoint" "$proxy" <<'END'
direct, most often: TTL 60
proxy, most often: error: context canceled
END
