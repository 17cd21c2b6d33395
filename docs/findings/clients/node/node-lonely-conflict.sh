#!/usr/bin/env bash
# etcd3 1.1.2 for Node: a software transaction fails with a conflict though nobody else writes.
#
# Expected: `stm().transact()` is retried when somebody else has changed what it read or writes. Its
# documentation moves money between two accounts; this is that example, with one client.
# Instead: keys that are written must be no newer than the oldest key that was read. Two accounts
# that were last written one after the other never are, and each retry fails the same way. Go's
# client compares with the revision of the first read instead.
# Why it matters: it works as long as both keys are only ever written together, which is what a
# small test does. After the first other write to one of them the transaction fails for ever, and
# the error sends one to look for a rival.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

node_packages etcd3@1.1.2
cat >"$work/move.js" <<'END'
const { Etcd3 } = require('etcd3');
const SERIALIZABLE = 1; // An enumeration of its types, which exists in TypeScript only.

async function main() {
  const client = new Etcd3({ hosts: process.argv[2] });
  const move = async (amount, options) => {
    try {
      await client.stm(options).transact(async tx => {
        const from = await tx.get('bank/1').number();
        const to = await tx.get('bank/2').number();
        await tx.put('bank/1').value(from - amount);
        await tx.put('bank/2').value(to + amount);
      });
      return 'moved';
    } catch (error) {
      return error.constructor.name;
    }
  };
  const [first, second] = ['bank/1', 'bank/2'].map(key => client.put(key).value(100));

  await client.if('bank/1', 'Version', '==', 0).then(first, second).commit();
  console.log('accounts written together:', await move(10));
  await client.put('bank/2').value(100);
  console.log('after a deposit to one of them:', await move(10));
  console.log('the same with 50 retries:', await move(10, { retries: 50 }));
  console.log('the same as Serializable:', await move(10, { isolation: SERIALIZABLE }));
  client.close();
}

main();
END

start_etcd 3.6.17
shows node "$work/move.js" "$endpoint" <<'END'
accounts written together: moved
after a deposit to one of them: STMConflictError
the same with 50 retries: STMConflictError
the same as Serializable: moved
END
