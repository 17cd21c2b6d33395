#!/usr/bin/env bash
# etcd3 1.1.2 for Node: a software transaction that has asked whether a key exists reads it as
# empty.
#
# Expected: asking `exists()` first changes nothing about what `number()` or `string()` return.
# Instead: `exists()` reads the key without its value, and the transaction answers all later reads
# of the key with that. The revision is right, so the commit succeeds.
# Why it matters: "if the account exists, add 10" replaces the balance with 10, without an error.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

node_packages etcd3@1.1.2
cat >"$work/deposit.js" <<'END'
const { Etcd3 } = require('etcd3');

async function main() {
  const client = new Etcd3({ hosts: process.argv[2] });
  for (const asks of [false, true]) {
    await client.put('account').value(100);
    await client.stm().transact(async tx => {
      if (asks && !(await tx.get('account').exists())) return;
      await tx.put('account').value((await tx.get('account').number()) + 10);
    });
    console.log(`asks whether it exists: ${asks}, 100 + 10 = ${await client.get('account')}`);
  }
  client.close();
}

main();
END

start_etcd 3.7.4
shows node "$work/deposit.js" "$endpoint" <<'END'
asks whether it exists: false, 100 + 10 = 110
asks whether it exists: true, 100 + 10 = 10
END
