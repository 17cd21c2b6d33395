#!/usr/bin/env bash
# @markwylde/liferaft 1.4.0 for Node: two candidates that campaign at once both become leader of the
# same term.
#
# Expected: a node grants one vote per term.
# Instead: it checks that it has not voted, awaits a read of its log, and only then records the
# vote. A second request that arrives during the read is granted too.
# Why it matters: simultaneous timeouts are routine in Raft. No message is lost or reordered here.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

liferaft_program 1.4.0 <<'END'
import { cluster, settle } from './cluster.mjs';

const [a, b] = cluster('abc');
const elected = [];
for (const node of [a, b]) {
  node.on('leader', () => elected.push(`${node.address} is elected in term ${node.term}`));
}
await Promise.all([a.promote(), b.promote()]);
await settle();
console.log(elected.sort().join('\n'));
process.exit();
END

shows node "$program" <<'END'
a is elected in term 1
b is elected in term 1
END
