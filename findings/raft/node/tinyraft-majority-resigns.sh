#!/usr/bin/env bash
# tinyraft 1.0.1 for Node: a leader that reaches a bare majority resigns again and again.
#
# Expected: with `leadershipTimeout`, a leader stays for as long as a quorum answers it. Two nodes
# of three are one, and do elect it.
# Instead: it counts itself among the votes, but not among the answers to its heartbeats.
# Why it matters: with one node of three down there is a new election after every timeout, though
# the other two lose no message.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

node_packages tinyraft@1.0.1
cat >"$work/lead.js" <<'END'
const { setTimeout: sleep } = require('timers/promises');
const TinyRaft = require('tinyraft');

async function run(up) {
  const nodes = new Map();
  const terms = new Set();
  for (const nodeId of up) {
    const node = new TinyRaft({
      nodeId, nodes: [1, 2, 3],
      heartbeatTimeout: 50, leadershipTimeout: 600, electionTimeout: 800,
      send: (to, message) => setImmediate(() => nodes.get(to)?.onReceive(nodeId, message)),
    });
    node.on('change', ({ state, term }) => state === TinyRaft.LEADER && terms.add(term));
    nodes.set(nodeId, node);
  }
  nodes.forEach(node => node.start());
  await sleep(3000);
  terms.clear();
  await sleep(8000);
  return `${up.length} of 3 up, elections in 8 s: ${terms.size > 3 ? 'more than 3' : terms.size}`;
}

Promise.all([run([1, 2, 3]), run([1, 2])]).then(lines => {
  console.log(lines.join('\n'));
  process.exit();
});
END

shows node "$work/lead.js" <<'END'
3 of 3 up, elections in 8 s: 0
2 of 3 up, elections in 8 s: more than 3
END
