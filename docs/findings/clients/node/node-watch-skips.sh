#!/usr/bin/env bash
# etcd3 1.1.2 for Node: a watch from an old revision leaves out what was before a broken connection.
#
# Expected: a watch that is to begin at a revision tells everything from there on. Its documentation
# says that watches survive disconnections, and replay changes when they reconnect.
# Instead: it notes the revision of etcd's first answer, which is the newest one there is and comes
# before the events. If the connection breaks until they have come, it goes on from "now".
# Why it matters: this is how a cache catches up, with a list and a watch from its revision on. The
# longer it was away, the more there is to tell and the likelier a break; and nothing says that
# something is missing.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

node_packages etcd3@1.1.2
cat >"$work/watch.js" <<'END'
const net = require('net');
const { once } = require('events');
const { setTimeout: pause } = require('timers/promises');
const { Etcd3 } = require('etcd3');

const hosts = process.argv[2];
const [host, port] = hosts.split(':');
const connections = new Set();

// A network that can break: everything goes through it to etcd.
const network = net.createServer(client => {
  const etcd = net.connect(port, host);
  client.pipe(etcd).pipe(client);
  for (const [one, other] of [[client, etcd], [etcd, client]]) {
    one.on('error', () => {}).on('close', () => other.destroy());
  }
  connections.add(client);
});

async function main() {
  await once(network.listen(0, host), 'listening');
  const writer = new Etcd3({ hosts });
  const { revision } = (await writer.put('key').value('one')).header;
  await writer.put('key').value('two');

  for (const breaks of [false, true]) {
    const client = new Etcd3({ hosts: `${host}:${network.address().port}` });
    const heard = [];
    const watcher = client.watch().key('key').startRevision(revision).watcher();
    watcher.on('put', kv => heard.push(kv.value.toString()));
    if (breaks) {
      await once(watcher, 'connected');
      connections.forEach(connection => connection.destroy());
    }
    await pause(2000);
    await writer.put('key').value(breaks ? 'four' : 'three');
    await pause(500);
    console.log(breaks ? 'after a break:' : 'without one:', heard.join(', '));
  }
  process.exit();
}

main();
END

start_etcd 3.6.17
shows node "$work/watch.js" "$endpoint" <<'END'
without one: one, two, three
after a break: four
END
