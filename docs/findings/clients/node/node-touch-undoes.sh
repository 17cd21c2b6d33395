#!/usr/bin/env bash
# etcd3 1.1.2 for Node: touching a key in a software transaction undoes what the transaction wrote
# to it.
#
# Expected: `touch()` gives a key a new revision and leaves its value alone.
# Instead: it replaces the pending put of that key, so the value from before the transaction stays.
# The other writes are committed.
# Why it matters: a transfer commits by half, without an error.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

node_packages etcd3@1.1.2
cat >"$work/transfer.js" <<'END'
const { Etcd3 } = require('etcd3');

async function transfer(kv) {
  await kv.put('from').value(90);
  await kv.put('to').value(10);
  await kv.put('from').touch();
}

async function main() {
  const client = new Etcd3({ hosts: process.argv[2] });
  for (const atomic of [false, true]) {
    await client.put('from').value(100);
    await client.put('to').value(0);
    await (atomic ? client.stm().transact(transfer) : transfer(client));
    console.log(`in a transaction: ${atomic},`, await client.getAll().numbers());
  }
  client.close();
}

main();
END

start_etcd 3.7.4
shows node "$work/transfer.js" "$endpoint" <<'END'
in a transaction: false, { from: 90, to: 10 }
in a transaction: true, { from: 100, to: 10 }
END
