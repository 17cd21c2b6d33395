#!/usr/bin/env bash
# @markwylde/liferaft 1.4.0 for Node: a former leader applies its uncommitted command in place of
# the committed one.
#
# Expected: a follower replaces an entry whose term differs from the leader's at the same index.
# Instead: only the indexes are compared. A log of the same length passes for the same log, and the
# leader's commit index is applied to it.
# Why it matters: one partition, with one write on each side, makes the replicas diverge.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

liferaft_program 1.4.0 <<'END'
import { cluster, settle } from './cluster.mjs';

let isolated;
const [a, b, c] = cluster('abc', (...ends) => !ends.includes(isolated));
await a.promote();
await settle();
isolated = 'a';
await a.command('from the minority');
await b.promote();
await settle();
await b.command('from the majority');
await settle();
isolated = undefined;
await settle();
for (const node of [a, b, c]) console.log(node.address, 'applied:', ...new Set(node.applied));
process.exit();
END

shows node "$program" <<'END'
a applied: from the minority
b applied: from the majority
c applied: from the majority
END
