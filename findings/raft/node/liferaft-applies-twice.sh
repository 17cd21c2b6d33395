#!/usr/bin/env bash
# @markwylde/liferaft 1.4.0 for Node: the leader applies a command once for each follower that
# acknowledges it at the same time.
#
# Expected: `commit` is emitted once for each entry.
# Instead: each acknowledgement that finds a quorum reads the uncommitted entries before an earlier
# one has marked them as committed.
# Why it matters: a counter differs between leader and followers after one command, without any
# fault.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

liferaft_program 1.4.0 <<'END'
import { cluster, settle } from './cluster.mjs';

const [a, b, c] = cluster('abc');
await a.promote();
await settle();
await a.command('increment');
await settle();
for (const node of [a, b, c]) console.log(node.address, 'applied:', ...node.applied);
process.exit();
END

shows node "$program" <<'END'
a applied: increment increment
b applied: increment
c applied: increment
END
