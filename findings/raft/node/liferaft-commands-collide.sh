#!/usr/bin/env bash
# @markwylde/liferaft 1.4.0 for Node: of three concurrent commands, two are lost without an error.
#
# Expected: each command that the leader accepts gets its own log index.
# Instead: `command()` reads the last index asynchronously and writes to the next, without a lock.
# Concurrent calls get the same index and overwrite each other.
# Why it matters: a healthy cluster loses writes as soon as two clients use it at once.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

liferaft_program 1.4.0 <<'END'
import { cluster, settle } from './cluster.mjs';

const [a] = cluster('abc');
await a.promote();
await settle();
const calls = await Promise.allSettled(['x', 'y', 'z'].map(command => a.command(command)));
await settle();
console.log('calls:', ...calls.map(call => call.status));
console.log('entries in the log:', (await a.log.getEntriesAfter(0)).length);
console.log('distinct commands applied:', new Set(a.applied).size);
process.exit();
END

shows node "$program" <<'END'
calls: fulfilled fulfilled fulfilled
entries in the log: 1
distinct commands applied: 1
END
