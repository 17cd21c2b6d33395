#!/usr/bin/env bash
# @markwylde/liferaft 1.4.0 for Node: a node with an empty log is elected, and a committed command
# is overwritten.
#
# Expected: voters refuse a candidate that lacks a committed entry.
# Instead: an empty log reports the node's current term as the term of its last entry. A candidate
# has just raised that term, so its empty log counts as the newest.
# Why it matters: a node that starts late and campaigns first replaces what the others have
# committed.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

liferaft_program 1.4.0 <<'END'
import { cluster, settle } from './cluster.mjs';

let isolated = 'c';
const [a, b, c] = cluster('abc', (...ends) => !ends.includes(isolated));
await a.promote();
await settle();
await a.command('first');
await settle();
console.log('a and b applied:', a.applied, b.applied);
// Its first campaign reaches nobody; the second has a higher term than the others.
await c.promote();
isolated = 'a';
await c.promote();
await settle();
console.log('c leads:', c.leads(), 'with last index', (await c.log.getLastInfo()).index);
await c.command('second');
await settle();
console.log('entry 1 of b:', (await b.log.get(1)).command);
process.exit();
END

shows node "$program" <<'END'
a and b applied: [ 'first' ] [ 'first' ]
c leads: true with last index 0
entry 1 of b: second
END
