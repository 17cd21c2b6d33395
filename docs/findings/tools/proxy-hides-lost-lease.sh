#!/usr/bin/env bash
# `etcd grpc-proxy` 3.7.4 and etcd3 1.1.2 for Node: keep-alives of a revoked lease succeed, and its
# loss is not reported.
#
# Expected: a lease emits `lost` at its next keep-alive after it was revoked.
# Instead: etcd answers such a keep-alive with TTL 0 and the proxy with TTL -1. The client takes
# anything but 0 for a renewal.
# Why it matters: behind a proxy, a service whose registration is gone does not learn that it must
# register again.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

node_packages etcd3@1.1.2
cat >"$work/program.mjs" <<'END'
import { once } from 'events';
import { setTimeout as sleep } from 'timers/promises';
import { Etcd3 } from 'etcd3';

const [direct, proxy] = process.argv.slice(2).map(hosts => new Etcd3({ hosts }));
for (const [name, etcd] of Object.entries({ direct, proxy })) {
  const lease = etcd.lease(3);
  await once(lease, 'keepaliveSucceeded');
  let last;
  lease.on('lost', () => (last = 'lost'));
  lease.on('keepaliveSucceeded', ({ TTL }) => (last = `keepaliveSucceeded with TTL ${TTL}`));
  await direct.leaseClient.leaseRevoke({ ID: await lease.grant() });
  await sleep(9000);
  console.log(`${name}: last event within three TTLs: ${last}`);
}
process.exit();
END

start_etcd 3.7.4
start_proxy 3.7.4
shows node "$work/program.mjs" "$endpoint" "$proxy" <<'END'
direct: last event within three TTLs: lost
proxy: last event within three TTLs: keepaliveSucceeded with TTL -1
END
