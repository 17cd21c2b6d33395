#!/usr/bin/env bash
# etcd3 1.1.2 for Node: a range of one key is empty within a namespace.
#
# Expected: a namespace behaves as the client does, below its prefix. `inRange('key')` means that
# key.
# Instead: the prefix is also put before the empty end that marks a single key. The range then ends
# before it begins, and etcd finds nothing in it.
# Why it matters: code that is moved into a namespace stops reading and deleting these keys, without
# an error.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

node_packages etcd3@1.1.2
cat >"$work/range.js" <<'END'
const { Etcd3 } = require('etcd3');

async function main() {
  const client = new Etcd3({ hosts: process.argv[2] });
  for (const [name, kv] of Object.entries({ client, namespace: client.namespace('app/') })) {
    await kv.put('key').value('value');
    const found = await kv.getAll().inRange('key').count();
    const { deleted } = await kv.delete().inRange('key');
    console.log(`${name}: found ${found}, deleted ${deleted}, left: ${await kv.get('key')}`);
  }
  client.close();
}

main();
END

start_etcd 3.7.4
shows node "$work/range.js" "$endpoint" <<'END'
client: found 1, deleted 1, left: null
namespace: found 0, deleted 0, left: value
END
