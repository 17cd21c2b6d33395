#!/usr/bin/env bash
# `etcd grpc-proxy` 3.7.4: a watch that requires a leader stays open when the cluster has lost its
# leader.
#
# Expected: a stream with the metadata `hasleader` ends with `no leader`; the proxy has code for
# that.
# Instead: it looks for the flag in the stream's outgoing metadata, while a client's flag arrives in
# the incoming metadata.
# Why it matters: the flag is how a watcher tells a member that is cut off from a key that does not
# change.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

node_packages etcd3@1.1.2
cat >"$work/program.mjs" <<'END'
import { once } from 'events';
import { setTimeout as sleep } from 'timers/promises';
import grpc from '@grpc/grpc-js';
import { Etcd3 } from 'etcd3';

const [direct, proxy] = process.argv.slice(2).map(hosts => new Etcd3({ hosts }));
const metadata = new grpc.Metadata();
metadata.set('hasleader', 'true');
const states = {};
for (const [name, etcd] of Object.entries({ direct, proxy })) {
  const stream = await etcd.pool.withConnection('Watch', ({ client }) => client.watch(metadata));
  stream.write({ create_request: { key: Buffer.from('key') } });
  await once(stream, 'data');
  states[name] = 'open';
  stream.on('data', () => (states[name] = 'answered'));
  stream.on('error', error => (states[name] = error.details));
}
// A second member that is never started takes the quorum away.
await direct.cluster.memberAdd({ peerURLs: ['http://127.0.0.1:1'] });
await sleep(20000);
for (const [name, state] of Object.entries(states)) console.log(`${name}: ${state}`);
process.exit();
END

start_etcd 3.7.4
start_proxy 3.7.4
shows node "$work/program.mjs" "$endpoint" "$proxy" <<'END'
direct: etcdserver: no leader
proxy: open
END
