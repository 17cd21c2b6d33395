#!/usr/bin/env bash
# etcd3 1.1.2 for Node: a software transaction that has deleted all keys still reads their values.
#
# Expected: a transaction sees its own deletions, as it does after deleting a prefix.
# Instead: the range of all keys ends in a zero byte, which etcd takes as no limit. The client
# compares keys with that byte and finds none in the range.
# Why it matters: a transaction that resets a store computes with the values that it deletes.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

node_packages etcd3@1.1.2
cat >"$work/reset.mjs" <<'END'
import { Etcd3 } from 'etcd3';

const etcd = new Etcd3({ hosts: process.argv[2] });
const serializable = 1;
for (const scope of ['prefix', 'all']) {
  await etcd.put('count').value('7');
  const inside = await etcd.stm({ isolation: serializable }).transact(async tx => {
    await (scope === 'all' ? tx.delete().all() : tx.delete().prefix('c'));
    return tx.get('count').string();
  });
  console.log(`${scope}: read after the deletion: ${inside}, stored: ${await etcd.get('count')}`);
}
etcd.close();
END

start_etcd 3.7.4
shows node "$work/reset.mjs" "$endpoint" <<'END'
prefix: read after the deletion: null, stored: null
all: read after the deletion: 7, stored: null
END
