#!/usr/bin/env bash
# @hkube/etcd 5.1.11 for Node: a `singleWatch` goes on handling changes after another client has
# taken over its lock.
#
# Expected: a client that fails to acquire the lock for a change does not handle it.
# Instead: when acquiring fails, the client falls back on the lock object that it remembers, even if
# the lease of that lock has ended.
# Why it matters: after one lost lease, each later change of the key is handled twice.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

node_packages @hkube/etcd@5.1.11 etcd3@1.1.2
cat >"$work/program.mjs" <<'END'
import { setTimeout as sleep } from 'timers/promises';
import Etcd from '@hkube/etcd';
import { Etcd3 } from 'etcd3';

const [host, port] = process.argv[2].split(':');
const clients = [1, 2].map(() => new Etcd({ host, port: Number(port), serviceName: 'web' }));
const etcd = new Etcd3({ hosts: process.argv[2] });
const [first, second] = clients.map(client => client.workers);
const worker = { workerId: 'one' };
const handlers = [];
first.on('change', () => handlers.push('first'));
second.on('change', () => handlers.push('second'));

async function change(when) {
  await first.set(worker);
  await sleep(3000);
  console.log(`${when}:`, ...handlers.splice(0).sort());
}

await first.singleWatch(worker);
await change('alone');
await second.singleWatch(worker);
await change('both watch');

// The first client is away for longer than its lease lasts.
await first.unwatch(worker);
const { kvs } = await etcd.getAll().prefix('locks/').exec();
await etcd.leaseClient.leaseRevoke({ ID: kvs[0].lease });
await change('taken over');
await first.singleWatch(worker);
await change('both watch again');
await sleep(12000);
await change('after the next keep-alive');
process.exit();
END

start_etcd 3.7.4
shows node "$work/program.mjs" "$endpoint" <<'END'
alone: first
both watch: first
taken over: second
both watch again: first second
after the next keep-alive: first second
END
