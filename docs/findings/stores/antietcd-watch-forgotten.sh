#!/usr/bin/env bash
# antietcd 1.3.1: a watch of a deleted key silently ends when the deletion is compacted.
#
# Expected: compaction does nothing to a watch that is up to date.
# Instead: watches are kept in the tree of keys. Compaction, which runs by itself, removes a deleted
# key together with its watches, and sends no cancellation.
# Why it matters: who watches a leader's key does not hear of the next leader if enough other writes
# come in between. The history is 10 revisions here, to be quick.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

node_packages antietcd@1.3.1
cat >"$work/watch.js" <<'END'
const AntiEtcd = require('antietcd');

async function main() {
  const [port, data] = process.argv.slice(2);
  const store = new AntiEtcd({
    ip: '127.0.0.1', port, data, use_base64: false, compact_revisions: 10,
  });
  await store.start();
  for (const writes of [1, 40]) {
    const key = `/leader/${writes}`;
    const told = [];
    await store.create_watch({ key }, ({ result }) => told.push(result.events[0].type));
    await store.put({ key, value: 'first' });
    await store.deleterange({ key });
    for (let n = 0; n < writes; n++) await store.put({ key: '/other', value: `value ${n}` });
    await store.put({ key, value: 'second' });
    console.log(`other writes in between: ${writes}, events:`, ...told);
  }
  process.exit();
}

main();
END

free_port
shows node "$work/watch.js" "$port" "$work/data.gz" <<'END'
other writes in between: 1, events: PUT DELETE PUT
other writes in between: 40, events: PUT DELETE
END
