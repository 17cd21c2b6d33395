#!/usr/bin/env bash
# @hkube/etcd 5.1.11 for Node: `discovery.singleWatch` gives each change to all watchers.
#
# Expected: only one of the watchers gets a change, as with `singleWatch` of workers.
# Instead: the option that asks for a lock is dropped on the way, so it is an ordinary watch.
# Why it matters: what should be done once for a new instance is done by every replica.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

node_packages @hkube/etcd@5.1.11 etcd3@1.1.2
cat >"$work/program.mjs" <<'END'
import { setTimeout as sleep } from 'timers/promises';
import Etcd from '@hkube/etcd';

const [host, port] = process.argv[2].split(':');
const clients = [1, 2].map(() => new Etcd({ host, port: Number(port), serviceName: 'web' }));
const records = {
  workers: { workerId: 'one' },
  discovery: { serviceName: 'web', instanceId: 'one', data: {} },
};
for (const [kind, record] of Object.entries(records)) {
  let calls = 0;
  for (const client of clients) {
    client[kind].on('change', () => calls++);
    await client[kind].singleWatch(record);
  }
  await clients[0][kind].set(record);
  await sleep(3000);
  console.log(`${kind}: handled by ${calls} of 2`);
}
process.exit();
END

start_etcd 3.7.4
shows node "$work/program.mjs" "$endpoint" <<'END'
workers: handled by 1 of 2
discovery: handled by 2 of 2
END
