#!/usr/bin/env bash
# etcd3 1.1.2 for Node: an observer takes the second candidate of an election for its leader.
#
# Expected: `observer.leader()` names whom the election has elected, which is the candidate who came
# first.
# Instead: an observer who sees an election begin takes the last candidate of etcd's next message.
# Two who come within a tenth of a second often share one. It stays with its mistake for as long as
# the second candidate waits.
# Why it matters: services that start together elect one of them, and others send it their work.
# These send it to one that knows that it does not lead.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

node_packages etcd3@1.1.2
cat >"$work/observe.js" <<'END'
const { setTimeout: pause } = require('timers/promises');
const { Etcd3 } = require('etcd3');

async function main() {
  const client = new Etcd3({ hosts: process.argv[2] });
  // Whether both share a message is a matter of chance: some elections are tried.
  for (let round = 0; round < 50; round++) {
    const election = client.election(`round-${round}`);
    const observer = await election.observe();
    const candidate = election.campaign('first');
    await candidate.wait();
    election.campaign('second');
    await pause(1000);
    if (observer.leader() !== 'first') {
      console.log('elected:', await election.leader());
      console.log('observed:', observer.leader());
      await pause(3000);
      console.log('observed later:', observer.leader());
      break;
    }
  }
  process.exit();
}

main();
END

start_etcd 3.6.17
shows node "$work/observe.js" "$endpoint" <<'END'
elected: first
observed: second
observed later: second
END
