#!/usr/bin/env bash
# pyraftlog 3.0.0 for Python: the answer to a heartbeat commits an entry that only the leader has.
#
# Expected: an entry is committed once a majority has stored it.
# Instead: any successful answer counts as having the next entry to be sent, even if the request was
# empty. The first request of a new leader always is.
# Why it matters: a committed entry is lost with a single node.
# shellcheck source=findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

pyraftlog_program 3.0.0 <<'END'
from cluster import elect, start

a, b, c = start('abc')
elect(a, b)
a.append_entry('write')
request = a.state.append_entry_message(a, 'b')
print('entries sent:', len(request.data['entries']))
a.on_message(b.on_message(request))
print('commit index:', a.state.commit_index)
print('entries stored:', *(len(node.state.log) for node in (a, b, c)))
END

shows "$python" "$program" <<'END'
entries sent: 0
commit index: 1
entries stored: 1 0 0
END
