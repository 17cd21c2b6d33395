#!/usr/bin/env bash
# antietcd 1.3.1: a transaction that fails over an ended lease keeps its earlier writes, and no
# watcher hears of them.
#
# Expected: this replacement for etcd promises serializable transactions. One that is refused
# changes nothing.
# Instead: it checks a lease only when it gets to the put that names it. What came before stays,
# without an event.
# Why it matters: leases end by themselves. A worker that moves a job from a queue to a key of its
# lease a moment too late deletes the job.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

node_packages antietcd@1.3.1
cat >"$work/claim.js" <<'END'
const AntiEtcd = require('antietcd');

async function main() {
  const store = new AntiEtcd({ ip: '127.0.0.1', port: process.argv[2], use_base64: false });
  await store.start();
  const jobs = { key: '/jobs/', range_end: '/jobs0' };
  await store.create_watch(jobs, ({ result }) => {
    result.events.forEach(({ type, kv }) => console.log('event:', type, kv.key));
  });
  await store.put({ key: '/jobs/waiting', value: 'job' });
  const { ID } = await store.lease_grant({ TTL: 60 });
  await store.lease_revoke({ ID });
  const success = [
    { request_delete_range: { key: '/jobs/waiting' } },
    { request_put: { key: '/jobs/running', value: 'job', lease: ID } },
  ];
  await store.txn({ success }).catch(error => console.log('refused:', error.message.split(':')[0]));
  console.log('jobs left:', (await store.range(jobs)).kvs.length);
  await store.put({ key: '/jobs/later', value: 'job' });
  process.exit();
}

main();
END

free_port
shows node "$work/claim.js" "$port" <<'END'
event: PUT /jobs/waiting
refused: unknown lease
jobs left: 0
event: PUT /jobs/later
END
