#!/usr/bin/env bash
# `etcd grpc-proxy` 3.7.4: the lease of a client that has stopped renewing it outlives its TTL by
# more than half.
#
# Expected: a lease expires one TTL after the last keep-alive of its client.
# Instead: while the stream stays open, the proxy sends keep-alives of its own for one more TTL.
# Why it matters: the lock of a stalled holder is freed much later than the failover time that was
# configured.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

node_packages etcd3@1.1.2
cat >"$work/program.mjs" <<'END'
import { once } from 'events';
import { setTimeout as sleep } from 'timers/promises';
import { Etcd3 } from 'etcd3';

const [direct, proxy] = process.argv.slice(2).map(hosts => new Etcd3({ hosts }));
for (const [name, etcd] of Object.entries({ direct, proxy })) {
  const { ID } = await etcd.leaseClient.leaseGrant({ TTL: 12 });
  await etcd.put(name).value('held').lease(ID);
  const stream = await etcd.leaseClient.leaseKeepAlive();
  stream.write({ ID });
  console.log(`${name}: renewed once, TTL`, (await once(stream, 'data'))[0].TTL);
}
await sleep(18500);
console.log('keys after 18 seconds:', await direct.getAll().keys());
await sleep(10000);
console.log('keys after 28 seconds:', await direct.getAll().keys());
process.exit();
END

start_etcd 3.7.4
start_proxy 3.7.4
shows node "$work/program.mjs" "$endpoint" "$proxy" <<'END'
direct: renewed once, TTL 12
proxy: renewed once, TTL 12
keys after 18 seconds: [ 'proxy' ]
keys after 28 seconds: []
END
